//! Access to the server's files. In tests, each agent simulates a separate machine whose files are in a
//! subdirectory.

use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use super::runner::PATH;

/// For this long after boot, a missing device may still appear: udev, multipath and iSCSI keep adding
/// devices after their units have started.
const DEVICE_SETTLE_SECONDS: f64 = 180.0;

#[derive(Debug, thiserror::Error)]
#[error("{program} is not installed")]
pub(crate) struct NotInstalled {
    program: String,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot read /proc/self/mountinfo: {0}")]
pub(crate) struct MountTableError(#[from] io::Error);

#[derive(Debug, thiserror::Error)]
pub(crate) enum MountpointError {
    #[error("the mount point {0} is not an absolute path")]
    Relative(String),
    #[error("cannot create the mount point {mountpoint}: {source}")]
    Create { mountpoint: String, source: io::Error },
    #[error("the target on {device} is mounted on {mountpoint}; stop it, or choose another mount point")]
    Occupied { mountpoint: String, device: String },
    #[error(transparent)]
    MountTable(#[from] MountTableError),
}

/// The server's root directory: `/`, except for a simulated machine.
#[derive(Debug, Clone)]
pub(crate) struct Root(pub PathBuf);

impl Root {
    fn is_simulated(&self) -> bool {
        self.0 != Path::new("/")
    }

    /// Resolves a path on the server against the root directory.
    pub(crate) fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.0.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Returns the program directory of a simulated machine, or `None` on a real one.
    pub(crate) fn programs(&self) -> Option<PathBuf> {
        if self.is_simulated() { Some(self.path("bin")) } else { None }
    }

    /// Finds a program. A simulated machine uses only its own programs, so that it can never power off the
    /// real one.
    pub(crate) fn program(&self, name: &str) -> Result<PathBuf, NotInstalled> {
        let directories =
            self.programs().map_or_else(|| std::env::split_paths(PATH).collect(), |own| vec![own]);
        let found = directories.iter().map(|directory| directory.join(name)).find(|file| file.is_file());
        found.ok_or_else(|| NotInstalled { program: name.to_owned() })
    }

    /// Reads `/proc/self/mountinfo`.
    pub(crate) fn mountinfo(&self) -> Result<String, MountTableError> {
        Ok(String::from_utf8_lossy(&fs::read(self.path("/proc/self/mountinfo"))?).into_owned())
    }

    /// Returns `MAJOR:MINOR` of a block device without opening it. The devices of a simulated machine are
    /// regular files, identified by inode.
    pub(crate) fn device_number(&self, path: &Path) -> Option<String> {
        if !path.is_absolute() {
            return None;
        }

        let file = fs::metadata(self.path(path)).ok()?;
        if file.file_type().is_block_device() {
            Some(format!("{}:{}", rustix::fs::major(file.rdev()), rustix::fs::minor(file.rdev())))
        } else if self.is_simulated() && file.is_file() {
            Some(format!("inode {}", file.ino()))
        } else {
            None
        }
    }

    /// Blocks for up to `limit` until the device exists. Does not wait unless the server has just booted.
    pub(crate) fn wait_for_device_after_boot(&self, path: &str, limit: Duration) {
        if !path.starts_with("/dev/") {
            return;
        }

        let began = Instant::now();
        while !self.path(path).exists() && began.elapsed() < limit && self.has_just_booted() {
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn has_just_booted(&self) -> bool {
        let uptime = fs::read_to_string(self.path("/proc/uptime")).unwrap_or_default();
        let seconds = uptime.split(' ').next().and_then(|seconds| seconds.parse::<f64>().ok());
        seconds.is_some_and(|seconds| seconds < DEVICE_SETTLE_SECONDS)
    }

    /// Creates the mount point if it does not exist.
    pub(crate) fn make_mountpoint(&self, mountpoint: &str) -> Result<(), MountpointError> {
        if !mountpoint.starts_with('/') {
            return Err(MountpointError::Relative(mountpoint.to_owned()));
        }
        fs::create_dir_all(self.path(mountpoint))
            .map_err(|source| MountpointError::Create { mountpoint: mountpoint.to_owned(), source })
    }
}

#[cfg(test)]
impl Root {
    /// Creates a simulated machine with an imported pool, no block device, and a `zpool` that runs `script`.
    pub(crate) fn with_mock_zpool(directory: &Path, script: &str) -> Self {
        let root = Self(directory.to_owned());
        for path in ["/bin", "/proc/self", "/proc/spl/kstat/zfs/tank"] {
            fs::create_dir_all(root.path(path)).unwrap();
        }
        fs::write(root.path("/proc/self/mountinfo"), "").unwrap();

        // Let a child process write the script. If this process wrote it, a child of another test could
        // inherit the open file descriptor, and the script could then not be executed.
        let mut install = std::process::Command::new("sh");
        install.args(["-c", r#"printf '#!/bin/sh\n%s\n' "$1" > "$0" && chmod +x "$0""#]);
        assert!(install.arg(root.path("/bin/zpool")).arg(script).status().unwrap().success());
        root
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_is_waited_for_only_just_after_a_boot() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root(directory.path().to_owned());
        ["proc", "dev"].iter().for_each(|name| fs::create_dir(root.path(name)).unwrap());
        fs::write(root.path("/proc/uptime"), "86400.12 9.00\n").unwrap();
        root.wait_for_device_after_boot("/dev/late", Duration::MAX);

        fs::write(root.path("/proc/uptime"), "12.50 9.00\n").unwrap();
        let began = Instant::now();
        let limit = Duration::from_millis(150);
        root.wait_for_device_after_boot("/dev/late", limit);
        assert!(began.elapsed() >= limit);
        fs::write(root.path("/dev/late"), "").unwrap();
        root.wait_for_device_after_boot("/dev/late", Duration::MAX);
    }
}
