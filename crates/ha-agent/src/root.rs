//! The files of the server. Where agents of tests play machines of their own, those are below a directory.

use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use super::runner::PATH;

/// For so many seconds after a boot a device may be yet to come: the agent starts before udev, multipath and iSCSI are done.
const BOOT: f64 = 180.0;

/// What the server calls `/`.
#[derive(Debug, Clone)]
pub struct Root(pub PathBuf);

impl Root {
    fn is_played(&self) -> bool {
        self.0 != Path::new("/")
    }

    /// Where a file of the server is.
    pub fn path(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.0.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// The directory of a played machine's own programs.
    pub fn programs(&self) -> Option<PathBuf> {
        self.is_played().then(|| self.path("bin"))
    }

    /// The file of a program. A played machine has its own only: it must never switch the real one off.
    pub fn program(&self, name: &str) -> Result<PathBuf, String> {
        let directories =
            self.programs().map_or_else(|| std::env::split_paths(PATH).collect(), |own| vec![own]);
        let found = directories.iter().map(|directory| directory.join(name)).find(|file| file.is_file());
        found.ok_or_else(|| format!("{name} is not installed"))
    }

    /// The text of `/proc/self/mountinfo`.
    pub fn mountinfo(&self) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(self.path("/proc/self/mountinfo"))?).into_owned())
    }

    /// `MAJOR:MINOR` of a block device, which is not opened. Those of a played machine are files, told by their inodes.
    pub fn device_number(&self, path: &Path) -> Option<String> {
        let file = fs::metadata(self.path(path)).ok().filter(|_| path.is_absolute())?;
        if file.file_type().is_block_device() {
            return Some(format!("{}:{}", rustix::fs::major(file.rdev()), rustix::fs::minor(file.rdev())));
        }
        (self.is_played() && file.is_file()).then(|| format!("inode {}", file.ino()))
    }

    /// Blocks while a server that has just booted has no device of this name, at most for `limit`.
    pub fn await_device(&self, path: &str, limit: Duration) {
        let began = Instant::now();
        let boots = || {
            let uptime = fs::read_to_string(self.path("/proc/uptime")).unwrap_or_default();
            uptime.split(' ').next().and_then(|seconds| seconds.parse().ok()).is_some_and(|up: f64| up < BOOT)
        };
        while path.starts_with("/dev/") && !self.path(path).exists() && began.elapsed() < limit && boots() {
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    /// Makes a directory, if it is not there.
    pub fn make_mountpoint(&self, mountpoint: &str) -> Result<(), String> {
        if !mountpoint.starts_with('/') {
            return Err(format!("the mount point {mountpoint} does not begin with /"));
        }
        fs::create_dir_all(self.path(mountpoint))
            .map_err(|error| format!("the mount point {mountpoint} cannot be made: {error}"))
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
