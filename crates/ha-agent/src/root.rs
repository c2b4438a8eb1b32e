//! Access to the server's files. In tests, each agent simulates a separate machine whose files are in a
//! subdirectory.

use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use super::runner::PATH;

/// For this long after boot, a missing device may still appear: the agent starts before udev, multipath and
/// iSCSI have finished.
const DEVICE_SETTLE_SECONDS: f64 = 180.0;

/// The server's root directory: `/`, except for a simulated machine.
#[derive(Debug, Clone)]
pub struct Root(pub PathBuf);

impl Root {
    fn is_simulated(&self) -> bool {
        self.0 != Path::new("/")
    }

    /// Resolves a path on the server against the root directory.
    pub fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.0.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Returns the program directory of a simulated machine, or `None` on a real one.
    pub fn programs(&self) -> Option<PathBuf> {
        self.is_simulated().then(|| self.path("bin"))
    }

    /// Finds a program. A simulated machine uses only its own programs, so that it can never power off the
    /// real one.
    pub fn program(&self, name: &str) -> Result<PathBuf, String> {
        let directories =
            self.programs().map_or_else(|| std::env::split_paths(PATH).collect(), |own| vec![own]);
        let found = directories.iter().map(|directory| directory.join(name)).find(|file| file.is_file());
        found.ok_or_else(|| format!("{name} is not installed"))
    }

    /// Reads `/proc/self/mountinfo`.
    pub fn mountinfo(&self) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(self.path("/proc/self/mountinfo"))?).into_owned())
    }

    /// Returns `MAJOR:MINOR` of a block device without opening it. The devices of a simulated machine are
    /// regular files, identified by inode.
    pub fn device_number(&self, path: &Path) -> Option<String> {
        let file = fs::metadata(self.path(path)).ok().filter(|_| path.is_absolute())?;
        if file.file_type().is_block_device() {
            return Some(format!("{}:{}", rustix::fs::major(file.rdev()), rustix::fs::minor(file.rdev())));
        }
        (self.is_simulated() && file.is_file()).then(|| format!("inode {}", file.ino()))
    }

    /// Blocks for up to `limit` until the device exists. Does not wait unless the server has just booted.
    pub fn await_device(&self, path: &str, limit: Duration) {
        let began = Instant::now();
        let is_booting = || {
            let uptime = fs::read_to_string(self.path("/proc/uptime")).unwrap_or_default();
            uptime
                .split(' ')
                .next()
                .and_then(|seconds| seconds.parse().ok())
                .is_some_and(|up: f64| up < DEVICE_SETTLE_SECONDS)
        };
        while path.starts_with("/dev/")
            && !self.path(path).exists()
            && began.elapsed() < limit
            && is_booting()
        {
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Creates the mount point if it does not exist.
    pub fn make_mountpoint(&self, mountpoint: &str) -> Result<(), String> {
        if !mountpoint.starts_with('/') {
            return Err(format!("the mount point {mountpoint} is not an absolute path"));
        }
        fs::create_dir_all(self.path(mountpoint))
            .map_err(|error| format!("cannot create the mount point {mountpoint}: {error}"))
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
        root.await_device("/dev/late", Duration::MAX);

        fs::write(root.path("/proc/uptime"), "12.50 9.00\n").unwrap();
        let began = Instant::now();
        let limit = Duration::from_millis(150);
        root.await_device("/dev/late", limit);
        assert!(began.elapsed() >= limit);
        fs::write(root.path("/dev/late"), "").unwrap();
        root.await_device("/dev/late", Duration::MAX);
    }
}
