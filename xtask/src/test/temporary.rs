//! Chooses the directory for the tests' files.
//!
//! The programs under test sync their files all the time. On a shared disk, that costs much CPU time in the kernel,
//! and the syncs of one test delay the heartbeats of another. No test cuts the machine's power, so memory will do.

use std::path::{Path, PathBuf};

use rustix::fs::{StatVfsMountFlags, XattrFlags};

use crate::Result;

/// The path of a socket has at most 107 bytes, and even the shortest ones of the tests add 30.
const MAX_PATH_BYTES: usize = 77;
const SHARED_MEMORY: &str = "/dev/shm";
/// The free space that a directory in memory must have. In containers, `/dev/shm` often has only 64 MiB.
const MIN_FREE_BYTES: u64 = 4 << 30;

/// Returns the value of `TMPDIR` for the tests. The user's own value is kept.
pub fn directory() -> Result<PathBuf> {
    let shared_memory = Path::new(SHARED_MEMORY);
    if std::env::var_os("TMPDIR").is_none() && is_suitable(shared_memory) {
        return Ok(shared_memory.to_owned());
    }

    let directory = std::env::temp_dir();
    match defect_of(&directory) {
        Some(defect) => {
            Err(format!("TMPDIR={} {defect}; choose another directory", directory.display()).into())
        }
        None => Ok(directory),
    }
}

fn defect_of(directory: &Path) -> Option<&'static str> {
    let text = directory.to_string_lossy();
    if text.contains([' ', ':']) {
        Some("has a space or a colon, at which LD_PRELOAD is split")
    } else if text.len() > MAX_PATH_BYTES {
        Some("is too long for the paths of sockets")
    } else if !directory.is_dir() {
        Some("is not a directory")
    } else {
        None
    }
}

fn is_suitable(directory: &Path) -> bool {
    let Ok(file_system) = rustix::fs::statvfs(directory) else { return false };
    let has_room = file_system.f_bavail * file_system.f_frsize >= MIN_FREE_BYTES;
    let runs_programs = !file_system.f_flag.contains(StatVfsMountFlags::NOEXEC);

    has_room && runs_programs && stores_user_xattrs(directory)
}

/// Returns whether the directory supports `user.*` xattrs, which archives use. tmpfs supports them since
/// Linux 6.6.
fn stores_user_xattrs(directory: &Path) -> bool {
    let path = directory.join(format!("ct-probe-{}", std::process::id()));
    let Ok(file) = std::fs::File::create_new(&path) else { return false };
    let stored = rustix::fs::fsetxattr(&file, "user.probe", b"1", XattrFlags::empty());

    std::fs::remove_file(path).is_ok() && stored.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_no_test_can_use_is_rejected() {
        assert_eq!(defect_of(Path::new("/")), None);
        for (path, defect) in
            [("/t d", "space"), ("/no/such/directory", "not a directory"), (&"/.".repeat(50), "too long")]
        {
            assert!(defect_of(Path::new(path)).is_some_and(|text| text.contains(defect)), "{path}");
        }
    }
}
