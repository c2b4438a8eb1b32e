//! Operations on released files through the daemon's mount: finding their neighbors in a directory, and
//! requesting restores.

use std::ffi::CString;
use std::io;
use std::os::fd::AsFd;

use lustreapi_sys::Fid;
use lustreapi_sys::abi::{EXTENT_EOF, HS_LOST, HS_RELEASED, HUA_RESTORE};
use lustreapi_sys::request::UserRequest;
use rustix::fs::{Dir, FileType, Mode, OFlags, fstat, openat};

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
}
