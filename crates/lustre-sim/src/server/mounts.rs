//! Additional mount points of the embedded Lustre: bind mounts, or symlinks if the server may not mount.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::fs::{AtFlags, StatxFlags};

/// Returns the id of the mount through which a descriptor was opened.
pub fn mount_id(fd: BorrowedFd<'_>) -> u64 {
    /// `STATX_MNT_ID`.
    const MNT_ID: StatxFlags = StatxFlags::from_bits_retain(0x1000);
    rustix::fs::statx(fd, c"", AtFlags::EMPTY_PATH, MNT_ID).map_or(0, |s| s.stx_mnt_id)
}

/// An additional mount point. It is removed on drop, and a bind mount is also removed if the process dies.
#[derive(Debug)]
pub struct Mount {
    dir: PathBuf,
    bound: bool,
    /// A shell process that unmounts `dir` when its standard input is closed. The input is also closed if the
    /// server gets SIGKILL.
    guard: Option<Child>,
}

impl Mount {
    /// Makes `root` available at `dir`. If `dir` exists, it must be an empty directory.
    pub fn new(root: &Path, dir: &Path) -> io::Result<Self> {
        let run = |program: &str, arguments: &[&std::ffi::OsStr]| {
            Command::new(program).args(arguments).stderr(Stdio::null()).status().is_ok_and(|s| s.success())
        };
        if rustix::process::geteuid().is_root() {
            std::fs::create_dir_all(dir)?;
            if run("mount", &["--bind".as_ref(), root.as_os_str(), dir.as_os_str()]) {
                let guard = Command::new("sh")
                    .args(["-c", "trap '' INT TERM HUP; read -r _; umount -l \"$1\" 2>/dev/null", "sh"])
                    .arg(dir)
                    .stdin(Stdio::piped())
                    .stdout(Stdio::null())
                    .stderr(Stdio::null())
                    .spawn()
                    .ok();
                return Ok(Self { dir: dir.canonicalize()?, bound: true, guard });
            }
        }
        match std::fs::remove_dir(dir) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        std::os::unix::fs::symlink(root, dir)?;
        tracing::info!(dir = %dir.display(), "cannot bind-mount, using a symlink instead; set LUSTRE_SIM_CLIENT to distinguish clients");
        Ok(Self { dir: dir.to_path_buf(), bound: false, guard: None })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns true for a bind mount and false for a symlink.
    pub fn bound(&self) -> bool {
        self.bound
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        if self.bound {
            // Closing the guard's standard input makes it unmount.
            if let Some(mut guard) = self.guard.take() {
                drop(guard.stdin.take());
                let _ = guard.wait();
            }
        } else {
            let _ = std::fs::remove_file(&self.dir);
        }
    }
}

/// Returns the mount id of a directory.
pub fn id_of_dir(dir: &Path) -> io::Result<u64> {
    let fd: OwnedFd = super::tree::open_dir(dir)?;
    Ok(mount_id(fd.as_fd()))
}
