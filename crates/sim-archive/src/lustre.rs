//! A model of Lustre's files, and of the interfaces through which the archive accesses them. The model
//! follows `crates/destinations/src/lustre_files.rs`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::sync::Arc;

use coordinatool_archive::reference::{References, Replacement, Xattrs};
use coordinatool_archive::{
    CopyState, DataVersion, Error, Expected, Fid, FileSystem, FileSystemId, InodeState, LivingFile,
    Residence, Result, Stamp, StoredId, Version,
};

use super::calls::Task;
use super::world::Site;

const SEQUENCE: u64 = 0x2_0000_0401;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Tool {
    #[default]
    Mover,
    /// An earlier version of the mover, which stores no reference in the Lustre file.
    PreviousMover,
    LhsmtoolPosix,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Request {
    pub cookie: u64,
    pub task: Task,
}

#[derive(Debug, Clone, Default)]
pub struct LustreFile {
    /// For a released file, the bytes that a restore must return.
    pub bytes: Vec<u8>,
    pub mtime: i64,
    /// It never goes back, even if a client's clock is behind (`mdd_fix_attr`).
    pub ctime: i64,
    pub data_version: u64,
    /// Present if the file has the flag `archived`.
    pub archived_version: Option<u64>,
    /// Lustre sets this flag only when the writer closes the file.
    pub is_dirty: bool,
    pub is_released: bool,
    pub is_lost: bool,
    pub xattrs: BTreeMap<String, Vec<u8>>,
    pub stamp: Option<Stamp>,
    pub request: Option<Request>,

    /// The tool whose archive request Lustre has accepted last. This field and the following ones exist only
    /// in the model, not in real Lustre.
    pub archiver: Tool,
    /// The data version at that request. A restore or a rebind makes it useless as evidence.
    pub version_of_copy: Option<u64>,
    /// The last write has set a new mtime, so no copy with other content has the same mtime.
    pub has_telling_mtime: bool,
    /// The bytes and mtimes that the file has had.
    pub history: Vec<(Vec<u8>, i64)>,
}

impl LustreFile {
    /// Returns whether the file is released, or whether Lustre would allow its release (`mdt_hsm_release`).
    pub fn is_or_can_be_released(&self) -> bool {
        self.is_released
            || (self.archived_version == Some(self.data_version) && !self.is_dirty && !self.is_lost)
    }

    /// Updates the file after a successful archive request, as Lustre does in `hsm_cdt_request_completed`.
    pub fn accept_archive(&mut self, data_version: u64, archiver: Tool) {
        self.archived_version = Some(data_version);
        self.is_dirty = false;
        self.is_lost = false;
        self.archiver = archiver;
        self.version_of_copy = Some(data_version);
    }

    pub fn note_change(&mut self, time: i64) {
        self.ctime = self.ctime.max(time);
    }

    pub fn inode(&self) -> InodeState {
        InodeState {
            ctime: self.ctime,
            archived_version: self.archived_version.map(DataVersion),
            is_released: self.is_released,
        }
    }

    pub fn size(&self) -> u64 {
        self.bytes.len() as u64
    }

    pub fn holds_only_zeros(&self) -> bool {
        self.bytes.iter().all(|byte| *byte == 0)
    }

    fn copy_state(&self) -> CopyState {
        match self.archived_version {
            _ if self.is_released => CopyState::Current,
            Some(_) if self.is_dirty => CopyState::Outdated,
            Some(_) => CopyState::Current,
            None => CopyState::None,
        }
    }
}

#[derive(Debug, Clone)]
pub struct Lustre {
    /// The id that the file system has, or would invent.
    pub id: FileSystemId,
    pub has_stored_id: bool,
    /// A tool has copied the id of another file system to the root.
    pub has_copied_id: bool,
    pub files: BTreeMap<Fid, LustreFile>,
    /// The files that were released when they were deleted or lost. An administrator may want them back.
    pub lost_files: Vec<(Fid, Vec<u8>)>,
    last_object_id: u32,
}

impl Lustre {
    pub fn format(id: u64) -> Self {
        let id = FileSystemId(id.into());
        Self {
            id,
            has_stored_id: false,
            has_copied_id: false,
            files: BTreeMap::new(),
            lost_files: Vec::new(),
            last_object_id: 0,
        }
    }

    pub fn next_fid(&self) -> Fid {
        Fid::new(SEQUENCE, self.last_object_id + 1, 0)
    }

    pub fn create(&mut self, file: LustreFile) -> Fid {
        let fid = self.next_fid();
        self.last_object_id += 1;
        self.files.insert(fid, file);
        fid
    }

    pub fn delete(&mut self, fid: Fid) {
        if let Some(file) = self.files.remove(&fid)
            && file.is_released
        {
            self.lost_files.push((fid, file.bytes));
        }
    }
}

/// A mover's descriptor of a file.
pub struct FileHandle {
    site: Site,
    fid: Fid,
    /// The volatile file of the mover's thread. The destinations read a file's data from the model instead.
    pub data: Arc<File>,
}

impl Site {
    pub fn file(&self, fid: Fid) -> FileHandle {
        FileHandle { site: self.clone(), fid, data: self.world().volatile_of_caller() }
    }
}

impl FileHandle {
    pub fn call<T>(&self, name: &'static str, effect: impl FnOnce(&mut LustreFile) -> T) -> Result<T> {
        self.system_call(name, effect).map_err(|error| Error::lustre(name, error))
    }

    pub fn system_call<T>(
        &self,
        name: &'static str,
        effect: impl FnOnce(&mut LustreFile) -> T,
    ) -> io::Result<T> {
        let result = self.site.call(name, |world| world.lustre.files.get_mut(&self.fid).map(effect));
        result.ok().flatten().ok_or_else(|| io::Error::from_raw_os_error(libc::EIO))
    }

    fn change<T>(
        &self,
        name: &'static str,
        effect: impl FnOnce(&mut LustreFile) -> T + Send + 'static,
    ) -> io::Result<T> {
        let (fid, time) = (self.fid, self.site.world().clock_seconds());
        let result = self.site.change(name, move |world| {
            let file = world.lustre.files.get_mut(&fid)?;
            file.note_change(time);
            Some(effect(file))
        });
        result.ok().flatten().ok_or_else(|| io::Error::from_raw_os_error(libc::EIO))
    }
}

impl Xattrs for FileHandle {
    fn names(&self) -> io::Result<Vec<OsString>> {
        self.system_call("list the xattrs", |file| file.xattrs.keys().map(OsString::from).collect())
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.system_call("read an xattr", |file| file.xattrs.get(name).cloned())
    }

    fn create(&self, name: &str, value: &[u8]) -> io::Result<()> {
        let task = self.site.world().task();
        if task == Some(Task::Restore) {
            self.site.note_chosen_bytes(self.fid);
        }

        let (name, value) = (name.to_owned(), value.to_vec());
        let result: io::Result<()> = self.change("create an xattr", move |file| {
            if file.xattrs.contains_key(&name) {
                return Err(io::ErrorKind::AlreadyExists.into());
            }
            file.xattrs.insert(name, value);
            Ok(())
        })?;

        let report = &mut self.site.world().report;
        report.new_references += u64::from(task == Some(Task::Restore) && result.is_ok());
        report.repeated_archives += u64::from(task == Some(Task::Archive) && result.is_err());
        result
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let name = name.to_owned();
        self.change("remove an xattr", move |file| drop(file.xattrs.remove(&name)))
    }

    fn clear(&self, name: &str) -> io::Result<()> {
        let name = name.to_owned();
        self.change("clear an xattr", move |file| {
            file.xattrs.entry(name).and_modify(Vec::clear);
        })
    }
}

impl FileSystem for Site {
    fn id(&self) -> Result<StoredId> {
        let lustre = &self.world().lustre;
        if lustre.has_stored_id {
            return Ok(StoredId::Known(lustre.id));
        }
        Ok(if lustre.has_copied_id { StoredId::Copied } else { StoredId::Missing })
    }

    fn store_id(&self, id: Option<FileSystemId>) -> Result<StoredId> {
        self.call("store the id", |world| {
            if !world.lustre.has_stored_id {
                world.lustre.id = id.unwrap_or(world.lustre.id);
                world.lustre.has_stored_id = true;
            }
            StoredId::Known(world.lustre.id)
        })
    }

    fn inspect(&self, fid: Fid) -> Result<Option<LivingFile>> {
        let state =
            self.call("read the flags", |world| world.lustre.files.get(&fid).map(LustreFile::copy_state))?;
        let Some(copy_state) = state else { return Ok(None) };

        let file = self.file(fid);
        let (size, mtime, stamp, inode) =
            file.call("read the attributes", |file| (file.size(), file.mtime, file.stamp, file.inode()))?;
        let size = if copy_state == CopyState::Current { Some(size) } else { None };
        let reference = References::read(&file, fid)?.current();
        Ok(Some(LivingFile {
            copy_state,
            expected: Expected {
                size,
                mtime: Some(mtime),
                stamp,
                reference,
                origin: None,
                inode: Some(inode),
            },
        }))
    }

    fn residence(&self, fid: Fid) -> Result<Option<Residence>> {
        self.call("read the size", |world| {
            let file = world.lustre.files.get(&fid)?;
            Some(Residence { is_released: file.is_released, is_empty: file.size() == 0 })
        })
    }

    fn has_request(&self, fid: Fid) -> Result<bool> {
        self.call("look for a request", |world| {
            world.lustre.files.get(&fid).is_some_and(|file| file.request.is_some())
        })
    }

    fn has_given_up_copy(&self, fid: Fid) -> Result<bool> {
        let file = self.file(fid);
        let request = file.call("look for a request", |file| file.request)?;
        if request.is_none_or(|request| request.task != Task::Remove) {
            return Ok(false);
        }
        file.call("read the flags", |file| {
            (file.is_lost || file.archived_version.is_none()) && !file.is_released
        })
    }

    fn set_reference(&self, fid: Fid, version: Option<Version>) -> Result<()> {
        let file = self.file(fid);
        file.call("remove the stamp", |file| file.stamp = None)?;

        let references = References::read(&file, fid)?;
        let Some(version) = version else { return references.remove(&file) };
        match references.replace_or_fail_if_conflicting(&file, fid, version)? {
            Replacement::Done | Replacement::NotPermitted | Replacement::NoRoom => Ok(()),
            Replacement::Overtaken => Err(Error::Changed),
        }
    }
}
