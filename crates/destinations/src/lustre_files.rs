//! Gives the archive code access to the files and the id of the Lustre file system.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use coordinatool_archive::reference::{References, Replacement, Xattrs};
use coordinatool_archive::{
    CopyState, Error, Expected, Fid, FileSystem, FileSystemId, LivingFile, Residence, Result, Stamp,
    StoredId, Version,
};
use coordinatool_hsm_protocol::action::Action;
use coordinatool_lustre::attributes;
use coordinatool_lustre::mount::{Mount, MountError};
use coordinatool_lustre::transfer;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_LOST};

use crate::file_properties::{self, LustreResult};
use crate::file_system_id::Root;
use crate::packed_size;

/// With this size, `expected_copy` accepts a copy of any length.
const UNKNOWN_SIZE: u64 = 0;

pub struct LustreFiles {
    mount: Mount,
    /// The first id that was read. It stays right, because the open descriptor in `mount` always refers to the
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

    fn root(&self) -> Result<Root<File>> {
        let root = File::from(self.mount.clone_root().or_cannot("open the root directory")?);

        // A server without birth times reports 0.
        let created = root.metadata().or_cannot("read the root's attributes")?.created();
        let birth = created.ok().and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        Ok(Root { xattrs: root, birth: birth.map(|birth| birth.as_nanos()).filter(|nanos| *nanos > 0) })
    }

    fn read_id(&self, root: &Root<File>) -> Result<Option<FileSystemId>> {
        let Some(value) = root.read().or_cannot("read the file system's id")? else { return Ok(None) };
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

    /// Only root sees the id. It belongs on the root of the file system, which is not accessible if only a
    /// subdirectory is mounted.
    fn can_see_id(&self) -> bool {
        rustix::process::geteuid().is_root() && self.mount.path().join(".lustre/fid").exists()
    }
}

/// Returns whether the xattrs could be written.
fn write_id(root: &Root<File>, id: FileSystemId) -> Result<bool> {
    // Sync a new id before an archive records it. Otherwise a crash of the MDT could lose the id.
    let written =
        root.store(id).and_then(|has_changed| if has_changed { root.xattrs.sync_all() } else { Ok(()) });
    match written {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem
            ) =>
        {
            Ok(false)
        }
        result => result.map(|()| true).or_cannot("store the file system's id"),
    }
}

impl FileSystem for LustreFiles {
    /// Also repairs the xattrs, if one of them or this process still has the id.
    fn id(&self) -> Result<StoredId> {
        let root = self.root()?;
        let Some(id) = self.read_id(&root)?.or(self.id.get().copied()) else {
            if root.has_foreign_id().or_cannot("read the file system's id")? {
                return Ok(StoredId::Copied);
            }
            return Ok(if self.can_see_id() { StoredId::Missing } else { StoredId::Hidden });
        };

        if let Err(error) = write_id(&root, id) {
            tracing::warn!("{error}");
        }
        Ok(StoredId::Known(id))
    }

    fn store_id(&self, id: Option<FileSystemId>) -> Result<StoredId> {
        let stored = self.id()?;
        if matches!(stored, StoredId::Known(_) | StoredId::Hidden) {
            return Ok(stored);
        }

        let random = || coordinatool_system::random().map(u128::from).or_cannot("create a random id");
        let id = match id {
            Some(id) => id,
            None => FileSystemId(random()? << 64 | random()?),
        };
        if write_id(&self.root()?, id)? { self.id() } else { Ok(StoredId::Hidden) }
    }

    fn root_xattrs(&self) -> Result<Option<Box<dyn Xattrs + '_>>> {
        let root = File::from(self.mount.clone_root().or_cannot("open the root directory")?);
        Ok(Some(Box::new(root)))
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

    fn data_fits_in(&self, fid: Fid, bytes: u64) -> Result<bool> {
        // Unlike `open_file`, this keeps the atime, which the release rules use.
        let file = transfer::open(&self.mount, fid).or_cannot(&format!("open {fid}"))?;

        // A read would restore a released file.
        if attributes::state(&file).or_cannot("read the HSM state")?.is_released() {
            return Ok(false);
        }
        packed_size::is_at_most(&file, bytes)
    }

    fn has_request(&self, fid: Fid) -> Result<bool> {
        match self.mount.action_of(fid) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            result => Ok(result.or_cannot(&format!("read the requests of {fid}"))?.is_some()),
        }
    }

    fn has_given_up_copy(&self, fid: Fid) -> Result<bool> {
        let request = self.mount.action_of(fid).or_cannot(&format!("read the requests of {fid}"))?;
        if !matches!(request, Some((Action::Remove, _))) {
            return Ok(false);
        }

        let Some(file) = self.open_file(fid)? else { return Ok(false) };
        let state = attributes::state(&file).or_cannot("read the HSM state")?;
        Ok(state.states & (HS_ARCHIVED | HS_LOST) != HS_ARCHIVED && !state.is_released())
    }

    fn set_reference(&self, fid: Fid, version: Option<Version>) -> Result<()> {
        let Some(file) = self.open_file(fid)? else { return Ok(()) };
        if file_properties::stamp(&file, fid) != Ok(None) {
            file.remove(Stamp::XATTR).or_cannot("remove the file's stamp")?;
        }

        let references = References::read(&file, fid)?;
        let Some(version) = version else { return references.remove(&file) };
        match references.replace_or_fail_if_conflicting(&file, fid, version)? {
            Replacement::Done | Replacement::NotPermitted | Replacement::NoRoom => Ok(()),
            Replacement::Overtaken => Err(Error::Changed),
        }
    }
}
