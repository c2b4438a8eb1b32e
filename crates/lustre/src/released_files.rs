//! Operations on released files through the daemon's mount: finding their neighbors in a directory, and
//! requesting, checking and cancelling restores.

use std::ffi::CString;
use std::io;
use std::os::fd::AsFd;

use coordinatool_hsm_protocol::action::ActionItem;
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{EXTENT_EOF, HPS_RUNNING, HS_LOST, HS_RELEASED, HUA_CANCEL, HUA_NONE, HUA_RESTORE};
use lustreapi_sys::request::UserRequest;
use rustix::fs::{Dir, FileType, Mode, OFlags, fstat, openat};

use super::call::keepalive_of;
use super::mount::Mount;
use super::sys;

/// Maximum number of entries read from one directory.
const MAX_ENTRIES: usize = 1_000_000;
const OPEN_FLAGS: OFlags =
    OFlags::NONBLOCK.union(OFlags::NOFOLLOW).union(OFlags::NOCTTY).union(OFlags::CLOEXEC);

impl Mount {
    /// Returns the file's directory, relative to the mount point, and its name.
    ///
    /// # Errors
    /// Returns the MDT's error.
    pub fn place_of(&self, file: Fid) -> io::Result<(String, String)> {
        let path = sys::path_of(self.root(), file)?;
        let path = path.to_string_lossy();
        let path = path.trim_start_matches('/');
        let (directory, name) = path.rsplit_once('/').unwrap_or((".", path));
        Ok((directory.to_owned(), name.to_owned()))
    }

    /// Returns up to `max_files` regular files from the directory of `file`, sorted by name. The list starts
    /// at `file` and wraps around.
    ///
    /// # Errors
    /// Fails if the directory cannot be read.
    pub fn files_beside(&self, file: Fid, max_files: usize) -> io::Result<Vec<Fid>> {
        let (path, name) = self.place_of(file)?;
        // Open each component without following links. The owner may have swapped in a symbolic link, and the
        // daemon runs as root.
        let mut directory = openat(self.root(), ".", OPEN_FLAGS, Mode::empty())?;
        for part in path.split('/') {
            directory = openat(&directory, part, OPEN_FLAGS | OFlags::DIRECTORY, Mode::empty())?;
        }
        let mut names: Vec<CString> = Vec::new();
        for entry in Dir::read_from(&directory)?.take(MAX_ENTRIES) {
            let entry = entry?;
            if entry.file_type() == FileType::RegularFile {
                names.push(entry.file_name().to_owned());
            }
        }
        names.sort_unstable();
        let before = names.partition_point(|other| other.as_bytes() < name.as_bytes());
        names.rotate_left(before);
        let fid = |name: &CString| {
            sys::fid_of(openat(&directory, name, OPEN_FLAGS, Mode::empty()).ok()?.as_fd()).ok()
        };
        Ok(names.iter().take(max_files).filter_map(fid).collect())
    }

    /// Returns the size of a file that is released and not marked as lost, and `None` for any other file.
    ///
    /// # Errors
    /// Returns the MDT's error.
    pub fn released_size(&self, file: Fid) -> io::Result<Option<u64>> {
        let file = self.open_file(file)?;
        if sys::state_get(file.as_fd())?.hus_states & (HS_RELEASED | HS_LOST) != HS_RELEASED {
            return Ok(None);
        }
        Ok(u64::try_from(fstat(&file)?.st_size).ok())
    }

    /// Requests a restore, like `lfs hsm_restore --data`.
    ///
    /// # Errors
    /// Returns the MDT's error.
    pub fn restore(&self, file: Fid, data: &[u8]) -> io::Result<()> {
        let files = &[(file, 0, EXTENT_EOF)];
        super::file::submit(
            self.root(),
            &UserRequest { action: HUA_RESTORE, archive_id: 0, flags: 0, files, data },
        )
    }

    /// Cancels the file's latest request, like `lfs hsm_cancel`, but with this archive id.
    ///
    /// # Errors
    /// Returns the MDT's error.
    #[doc(hidden)]
    pub fn cancel(&self, file: Fid, archive_id: u32) -> io::Result<()> {
        let files = &[(file, 0, EXTENT_EOF)];
        super::file::submit(
            self.root(),
            &UserRequest { action: HUA_CANCEL, archive_id, flags: 0, files, data: &[] },
        )
    }

    /// Returns whether the MDT still has a listed restore as started in its log, but not as an active request.
    ///
    /// # Errors
    /// Returns the MDT's error.
    #[doc(hidden)]
    pub fn has_forgotten_restore(&self, restore: &ActionItem) -> io::Result<bool> {
        // Start with a keepalive, which is cheap. For the file's action, the MDT scans its log.
        match sys::progress(self.root(), &mut keepalive_of(restore.key())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) if error.raw_os_error() == Some(libc::ECANCELED) => return Ok(false),
            result => return result.map(|()| false),
        }

        // A reader can still have a deleted file open, and such a file can have no newer restore.
        let file = match self.open_file(restore.fid) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
            result => result?,
        };

        // The MDT reports the file's oldest unfinished request. It replaces the length of an active one by the
        // number of bytes that were copied (mdt_hsm_cdt_client.c `mdt_hsm_get_action`).
        let oldest = sys::current_action(file.as_fd())?;
        let length = oldest.hca_location.length;
        match oldest.hca_action {
            HUA_NONE => Ok(false),
            HUA_RESTORE => Ok(oldest.hca_state == HPS_RUNNING && length == restore.extent_length),
            // An older request, usually a forgotten archive, hides the restore.
            _ => Ok(sys::state_get(file.as_fd())?.hus_states & HS_RELEASED != 0),
        }
    }
}
