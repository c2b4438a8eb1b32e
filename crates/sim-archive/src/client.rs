//! The Lustre client of a mover: the calls with which the shipped workers read a file and end its request.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use coordinatool_archive::{Attributes, Fid, InodeState, Result, Stamp};
use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
use coordinatool_mover::worker::{LustreClient, OpenFile, VolatileFile};
use coordinatool_mover_link::guards::{FileHsmState, HsmFile, LoggedRequest};
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_LOST, HS_RELEASED};
use rustix::io::Errno;

use super::calls::Task;
use super::data::read_whole;
use super::lustre::{FileHandle, LustreFile, Tool};
use super::world::{Site, World};

pub struct Volatile {
    data: Arc<File>,
    is_swapped: AtomicBool,
}

impl VolatileFile for Volatile {
    fn data(&self) -> &File {
        &self.data
    }

    fn finish(&self) -> io::Result<()> {
        Ok(())
    }

    fn flags(&self) -> io::Result<u32> {
        Ok(if self.is_swapped.load(Ordering::Relaxed) { HS_ARCHIVED | HS_RELEASED } else { 0 })
    }

    /// This model's MDT commits each change at once.
    fn commit(&self) -> io::Result<()> {
        Ok(())
    }
}

impl Site {
    /// Makes a call about a request. Fails with ENOENT if the MDT does not have that request.
    fn call_for_request<T>(
        &self,
        name: &'static str,
        key: RequestKey,
        effect: impl FnOnce(&mut World) -> T,
    ) -> io::Result<T> {
        let result = self.call(name, |world| {
            let request = world.lustre.files.get(&key.fid).and_then(|file| file.request);
            if request.is_some_and(|request| request.cookie == key.cookie) {
                Ok(effect(world))
            } else {
                Err(Errno::NOENT)
            }
        });
        Ok(result.unwrap_or(Err(Errno::IO))?)
    }

    /// Ends a request. `effect` takes place if the MDT accepts the completion, even if its reply is lost.
    fn complete(&self, item: &ActionItem, effect: impl FnOnce(&mut World)) -> io::Result<()> {
        let result = self.call_for_request("complete the request", item.key(), |world| {
            world.change_file(item.fid, |file| file.request = None);
            effect(world);
        });

        let is_rejected = result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        self.world().report.rejected_completions += u64::from(is_rejected);
        result
    }

    /// Tells the checker which bytes the running restore has chosen. It is about to store something about them.
    pub fn note_chosen_bytes(&self, fid: Fid) {
        let mut world = self.world();
        if let Ok(bytes) = read_whole(&world.volatile_of_caller()) {
            world.note_chosen_bytes(fid, &bytes);
        }
    }
}

impl World {
    fn change_file(&mut self, fid: Fid, change: impl FnOnce(&mut LustreFile)) {
        if let Some(file) = self.lustre.files.get_mut(&fid) {
            change(file);
        }
    }

    fn complete_restore(&mut self, fid: Fid, bytes: Vec<u8>) {
        let data_version = self.unique_number();
        let mut released_version = None;
        self.change_file(fid, |file| {
            released_version = file.archived_version.replace(data_version);
            file.data_version = data_version;
            file.is_released = false;
        });

        self.report.restores += 1;
        self.report.restores_from_trash +=
            u64::from(self.callers.last().is_some_and(|caller| caller.has_read_from_trash));
        self.check_restored_bytes(fid, bytes, released_version);
    }

    fn complete_remove(&mut self, fid: Fid) {
        self.report.removes += 1;
        self.change_file(fid, |file| {
            file.archived_version = None;
            file.is_lost = false;
        });
    }

    /// Skips released files. The HSM simulator checks that a failed archive request for such a file is never
    /// reported to the MDT.
    fn fail_archive(&mut self, fid: Fid, errno: i32) {
        let dirties = errno != libc::EALREADY && self.scenario.lustre.behaviour().failed_archive_dirties;
        self.change_file(fid, |file| {
            file.is_dirty |= dirties && file.archived_version.is_some() && !file.is_released;
        });
    }
}

impl LustreClient for Site {
    type File = FileHandle;
    type Volatile = Volatile;

    fn open(&self, fid: Fid) -> io::Result<FileHandle> {
        match self.minor_call("open the file", |world| world.lustre.files.contains_key(&fid)) {
            Ok(true) => Ok(self.file(fid)),
            Ok(false) => Err(Errno::NOENT.into()),
            Err(_) => Err(Errno::IO.into()),
        }
    }

    fn open_for_state(&self, fid: Fid) -> io::Result<FileHandle> {
        self.open(fid)
    }

    /// Without a path, a directory destination creates no shadow link.
    fn path_of(&self, _fid: Fid) -> Option<PathBuf> {
        None
    }

    fn create_volatile(
        &self,
        _fid: Fid,
        released: &FileHandle,
        _path: Option<&Path>,
        _layout: Option<&[u8]>,
    ) -> io::Result<Volatile> {
        released.data.set_len(0)?;
        Ok(Volatile { data: Arc::clone(&released.data), is_swapped: false.into() })
    }

    fn layout_generation_would_wrap(&self, _: &Volatile) -> io::Result<bool> {
        Ok(false)
    }

    fn has_released_layout(&self, fid: Fid) -> io::Result<bool> {
        Ok(self.file(fid).flags()? & HS_RELEASED != 0)
    }

    fn progress(&self, key: RequestKey, _bytes: Range<u64>) -> io::Result<()> {
        self.call_for_request("confirm the request", key, |_| ())
    }

    fn start_archive(&self, item: &ActionItem) -> io::Result<u64> {
        let data_version = self.file(item.fid).data_version()?;
        self.progress(item.key(), 0..0).map(|()| data_version)
    }

    /// The real client compares the data version once more, but the file can change right after that.
    fn end_archive(&self, item: &ActionItem, data_version: u64) -> io::Result<()> {
        self.complete(item, |world| {
            world.report.archives += 1;
            let is_version_stored = !world.scenario.lacks_xattrs;
            world.change_file(item.fid, |file| {
                file.accept_archive(data_version, Tool::Mover);
                if !is_version_stored {
                    file.version_of_copy = None;
                }
            });
        })
    }

    fn end_restore(&self, item: &ActionItem, volatile: &Volatile) -> io::Result<()> {
        let bytes = read_whole(&volatile.data).map_err(io::Error::other)?;
        self.complete(item, |world| {
            volatile.is_swapped.store(true, Ordering::Relaxed);
            world.complete_restore(item.fid, bytes);
        })
    }

    /// This model's MDT never delivers a request again that it has forgotten.
    fn end_restore_without_version(&self, _: RequestKey, _: &Volatile) -> io::Result<()> {
        Err(Errno::NOENT.into())
    }

    fn end(&self, item: &ActionItem, errno: i32) -> io::Result<()> {
        self.complete(item, |world| match (item.action, errno) {
            (Action::Remove, 0) => world.complete_remove(item.fid),
            (Action::Archive, _) => world.fail_archive(item.fid, errno),
            _ => {}
        })
    }
}

impl HsmFile for FileHandle {
    fn state(&self) -> io::Result<FileHsmState> {
        self.system_call("read the flags", |file| {
            let flags = [
                (HS_ARCHIVED, file.archived_version.is_some()),
                (HS_DIRTY, file.is_dirty),
                (HS_RELEASED, file.is_released),
                (HS_LOST, file.is_lost),
            ];
            let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).sum();
            FileHsmState { flags, archive_id: crate::mover::ARCHIVE_ID }
        })
    }

    fn archived_version(&self) -> io::Result<u64> {
        self.system_call("read the archived version", |file| file.archived_version.unwrap_or(0))
    }

    /// Only an archived file can be lost (`mdt_hsm_state_set`).
    fn set_flags(&self, flags: u32) -> io::Result<()> {
        self.system_call("set a flag", |file| {
            if flags != HS_LOST || file.archived_version.is_none() {
                return Err(Errno::INVAL.into());
            }
            file.is_lost = true;
            Ok(())
        })?
    }

    fn clear_flags(&self, flags: u32) -> io::Result<()> {
        self.system_call("clear a flag", |file| file.is_lost &= flags & HS_LOST == 0)
    }

    fn first_request(&self) -> io::Result<LoggedRequest> {
        self.system_call("look for a request", |file| match file.request {
            Some(request) if request.task == Task::Archive => LoggedRequest::Archive,
            Some(request) if request.task == Task::Restore => LoggedRequest::RunningRestore,
            Some(_) => LoggedRequest::Other,
            None => LoggedRequest::None,
        })
    }
}

impl OpenFile for FileHandle {
    fn data(&self) -> &File {
        &self.data
    }

    /// A released file has no objects, so its data version is 0.
    fn data_version(&self) -> io::Result<u64> {
        self.system_call("read the data version", |file| if file.is_released { 0 } else { file.data_version })
    }

    fn layout(&self) -> io::Result<Option<Vec<u8>>> {
        Ok(None)
    }

    fn current_attributes(&self) -> Result<Attributes> {
        self.call("read the attributes", |file| Attributes {
            size: file.size(),
            mtime: file.mtime,
            ..Attributes::default()
        })
    }

    fn cached_attributes(&self) -> Result<Attributes> {
        self.current_attributes()
    }

    fn inode_state(&self) -> Result<InodeState> {
        self.call("read the inode", |file| file.inode())
    }

    fn size_of_copy(&self, _has_reference: bool) -> Result<Option<u64>> {
        self.call("read the size at release", |file| file.is_released.then_some(file.size()))
    }

    fn xattrs_to_copy(&self) -> Result<Vec<(OsString, Vec<u8>)>> {
        Ok(Vec::new())
    }

    fn stamp(&self, _fid: Fid) -> Result<Option<Stamp>> {
        self.call("read the stamp", |file| file.stamp)
    }
}
