//! Gives the archive code access to the files and the id of the Lustre file system.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use coordinatool_archive::reference::{References, Replacement, Xattrs};
use coordinatool_archive::{
    CopyState, Error, Expected, Fid, FileSystem, FileSystemId, LivingFile, Residence, Result, Stamp, Version,
};
use coordinatool_lustre::attributes;
use coordinatool_lustre::mount::{Mount, MountError};
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY};

use crate::file_properties::{self, LustreResult};

/// With this size, `expected_copy` accepts a copy of any length.
const UNKNOWN_SIZE: u64 = 0;

pub struct LustreFiles {
    mount: Mount,
    /// The file system's id. It can be cached, because the open descriptor in `mount` always refers to the
    /// same file system.
    id: OnceLock<FileSystemId>,
}

impl LustreFiles {
    /// `directory` is any directory of the file system.
    pub fn open(directory: &Path) -> std::result::Result<Arc<Self>, MountError> {
        // Find the root directory, which stores the file system's id. Only the root contains `.lustre/fid`.
        let root = directory.ancestors().find(|ancestor| ancestor.join(".lustre/fid").exists());
        Ok(Arc::new(Self { mount: Mount::open(root.unwrap_or(directory), None)?, id: OnceLock::new() }))
    }

    /// Returns `None` if the file is deleted.
    fn open_file(&self, fid: Fid) -> Result<Option<File>> {
        match self.mount.open_file(fid) {
            // The second error means that the FID belongs to a directory or a special file.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::EINVAL)) => Ok(None),
            result => Ok(Some(result.or_cannot(&format!("open {fid}"))?.into())),
        }
    }

    fn read_or_create_id(&self) -> io::Result<Option<Vec<u8>>> {
        let root = File::from(self.mount.clone_root()?);
        if let Some(value) = root.get(FileSystemId::XATTR)? {
            return Ok(Some(value));
        }
        // The id belongs on the root of the file system. If only a subdirectory is mounted, the root is not
        // accessible.
        if !self.mount.path().join(".lustre/fid").exists() {
            return Ok(None);
        }

        let [high, low] = [coordinatool_system::random()?, coordinatool_system::random()?];
        let id = FileSystemId(u128::from(high) << 64 | u128::from(low));
        match root.create(FileSystemId::XATTR, id.to_string().as_bytes()) {
            // Sync the new file system id before an archive records it. Otherwise a crash of the MDT could
            // lose the id.
            Ok(()) => root.sync_all()?,
            Err(error) => match error.kind() {
                io::ErrorKind::AlreadyExists => {}
                io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => return Ok(None),
                _ => return Err(error),
            },
        }
        root.get(FileSystemId::XATTR)
    }
}

impl FileSystem for LustreFiles {
    fn ensure_id(&self) -> Result<Option<FileSystemId>> {
        if let Some(id) = self.id.get() {
            return Ok(Some(*id));
        }

        let Some(value) = self.read_or_create_id().or_cannot("read the file system's id")? else {
            return Ok(None);
        };
        let id = String::from_utf8_lossy(&value).parse().map_err(|error| Error::Lustre {
            errno: libc::EPROTO,
            message: format!(
                "{} of {} is damaged: {error}",
                FileSystemId::XATTR,
                self.mount.path().display()
            ),
        })?;
        Ok(Some(*self.id.get_or_init(|| id)))
    }

    /// Returns whether a file is archived, and the properties that its copy must have. Returns `None` if the
    /// FID is deleted or is not a regular file. A released file always counts as `CopyState::Current`.
    fn inspect(&self, fid: Fid) -> Result<Option<LivingFile>> {
        let Some(file) = self.open_file(fid)? else { return Ok(None) };
        let state = match attributes::state(&file) {
            // The file was deleted after the open.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            result => result.or_cannot("read the HSM state")?,
        };

        let copy_state = if state.is_released() || state.states & (HS_ARCHIVED | HS_DIRTY) == HS_ARCHIVED {
            CopyState::Current
        } else if state.states & HS_ARCHIVED != 0 {
            CopyState::Outdated
        } else {
            CopyState::None
        };

        // Two xattrs can name the archived version: `reference`, and the older `stamp` that earlier releases
        // wrote. The expected size depends on whether the file has one of them, and is filled in below.
        let expected = file_properties::expected_copy(&file, fid, UNKNOWN_SIZE)?;
        let has_reference = expected.reference.is_some() || expected.stamp.is_some();

        let size = match copy_state {
            CopyState::Current if state.is_released() => file_properties::size_of_copy(&file, has_reference)?,
            CopyState::Current => Some(file_properties::current_attributes(&file)?.size),
            // A changed file's size need not match its copy.
            CopyState::Outdated | CopyState::None => None,
        };
        // Accept a copy of any size for an empty file. The file may have been created only to receive another
        // file's copy through `--rebind`.
        let expected = Expected { size: size.filter(|size| *size > 0), ..expected };
        Ok(Some(LivingFile { copy_state, expected }))
    }

    fn residence(&self, fid: Fid) -> Result<Option<Residence>> {
        let Some(file) = self.open_file(fid)? else { return Ok(None) };
        let is_released = attributes::state(&file).or_cannot("read the HSM state")?.is_released();

        let size = if is_released {
            file_properties::cached_attributes(&file)?.size
        } else {
            file.metadata().or_cannot("read the file's size")?.len()
        };
        Ok(Some(Residence { is_released, is_empty: size == 0 }))
    }

    fn has_request(&self, fid: Fid) -> Result<bool> {
        match self.mount.action_of(fid) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            result => Ok(result.or_cannot(&format!("read the requests of {fid}"))?.is_some()),
        }
    }

    fn set_reference(&self, fid: Fid, version: Option<Version>) -> Result<()> {
        let Some(file) = self.open_file(fid)? else { return Ok(()) };
        if file_properties::stamp(&file, fid) != Ok(None) {
            file.remove(Stamp::XATTR).or_cannot("remove the file's stamp")?;
        }

        let references = References::read(&file, fid)?;
        let Some(version) = version else { return references.remove(&file) };
        match references.replace_or_fail_if_conflicting(&file, fid, version)? {
            Replacement::Done | Replacement::NotPermitted => Ok(()),
            Replacement::Overtaken => Err(Error::Changed),
        }
    }
}
