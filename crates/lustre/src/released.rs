//! Released files as the daemon sees them through its mount: what lies beside one, and asking for it back.

use std::ffi::CString;
use std::io;
use std::os::fd::AsFd;

use lustreapi_sys::Fid;
use lustreapi_sys::abi::{EXTENT_EOF, HS_LOST, HS_RELEASED, HUA_RESTORE};
use lustreapi_sys::request::UserRequest;
use rustix::fs::{Dir, FileType, Mode, OFlags, fstat, openat};

use super::mount::Mount;
use super::sys;

/// So many entries of a directory are read.
const MAX_ENTRIES: usize = 1_000_000;
const LOOK: OFlags = OFlags::NONBLOCK.union(OFlags::NOFOLLOW).union(OFlags::NOCTTY).union(OFlags::CLOEXEC);

impl Mount {
    /// The directory of a file below the mount, and its name there.
    ///
    /// # Errors
    /// The MDT's answer.
    pub fn place_of(&self, file: Fid) -> io::Result<(String, String)> {
        let path = sys::path_of(self.root(), file)?;
        let path = path.trim_start_matches('/');
        let (directory, name) = path.rsplit_once('/').unwrap_or((".", path));
        Ok((directory.to_owned(), name.to_owned()))
    }

    /// Up to `most` regular files of a file's directory, by name: from this one on, then those before it.
    ///
    /// # Errors
    /// When the directory cannot be read.
    pub fn files_beside(&self, file: Fid, most: usize) -> io::Result<Vec<Fid>> {
        let (path, name) = self.place_of(file)?;
        // Step by step: its owner may have put a link in the way since, and root is not to open what that leads to.
        let mut directory = openat(self.root(), ".", LOOK, Mode::empty())?;
        for part in path.split('/') {
            directory = openat(&directory, part, LOOK | OFlags::DIRECTORY, Mode::empty())?;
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
        let fid =
            |name: &CString| sys::fid_of(openat(&directory, name, LOOK, Mode::empty()).ok()?.as_fd()).ok();
        Ok(names.iter().take(most).filter_map(fid).collect())
    }

    /// The bytes of a file that is released and not known to be lost; `None` for any other.
    ///
    /// # Errors
    /// The MDT's answer.
    pub fn released_size(&self, file: Fid) -> io::Result<Option<u64>> {
        let file = self.open_file(file)?;
        if sys::state_get(file.as_fd())?.hus_states & (HS_RELEASED | HS_LOST) != HS_RELEASED {
            return Ok(None);
        }
        Ok(u64::try_from(fstat(&file)?.st_size).ok())
    }

    /// Asks for a file as `lfs hsm_restore --data` does.
    ///
    /// # Errors
    /// The MDT's answer.
    pub fn restore(&self, file: Fid, data: &[u8]) -> io::Result<()> {
        let files = &[(file, 0, EXTENT_EOF)];
        super::file::hand_in(
            self.root(),
            &UserRequest { action: HUA_RESTORE, archive_id: 0, flags: 0, files, data },
        )
    }
}
