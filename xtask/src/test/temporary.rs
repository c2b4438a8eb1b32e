//! Chooses the directory for the tests' files.
//!
//! The programs under test sync their files all the time. On a shared disk, that costs much CPU time in the kernel,
//! and the syncs of one test delay the heartbeats of another. No test cuts the machine's power, so memory will do.

use std::path::{Path, PathBuf};

use rustix::fs::{StatVfsMountFlags, XattrFlags};

const SHARED_MEMORY: &str = "/dev/shm";
/// The free space that a directory in memory must have. In containers, `/dev/shm` often has only 64 MiB.
const MIN_FREE_BYTES: u64 = 4 << 30;

/// Returns the value of `TMPDIR` for the tests. The user's own value is kept.
pub fn directory() -> PathBuf {
    let shared_memory = Path::new(SHARED_MEMORY);
    if std::env::var_os("TMPDIR").is_none() && is_suitable(shared_memory) {
        return shared_memory.to_owned();
    }
    std::env::temp_dir()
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
