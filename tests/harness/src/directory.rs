//! The directory of one test: mounts, configuration, state, archives and logs. It goes when the test passes, and is
//! kept and named when it fails.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rustix::process::{Signal, kill_process};

use crate::ha::end_agents_of;
use crate::process::processes_of;
use crate::wait::poll;

/// All that this process has made and not yet removed; `None` once it ends.
static LIVING: Mutex<Option<Vec<PathBuf>>> = Mutex::new(Some(Vec::new()));

/// A directory of its own for one test.
#[derive(Debug)]
pub struct TestDirectory {
    path: PathBuf,
    keep: bool,
}

impl TestDirectory {
    /// Makes a directory below the system's one for temporary files; its name begins with `name`.
    ///
    /// It is not below the build directory because paths of unix sockets are limited to 107 bytes.
    pub fn new(name: &str) -> Self {
        let mut living = LIVING.lock().unwrap_or_else(PoisonError::into_inner);
        if living.is_none() {
            drop(living);
            // Nobody would remove another one.
            loop {
                std::thread::park();
            }
        }
        let path = tempfile::Builder::new()
            .prefix(&format!("ct-{name}-"))
            .tempdir()
            .expect("a directory for temporary files can be made")
            .keep();
        let path = path.canonicalize().expect("a directory just made exists");
        living.iter_mut().for_each(|living| living.push(path.clone()));
        Self { path, keep: std::env::var_os("COORDINATOOL_KEEP_LOGS").is_some() }
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// A path below it.
    pub fn join(&self, name: impl AsRef<Path>) -> PathBuf {
        self.path.join(name)
    }

    /// Makes a directory below it and gives its path.
    pub fn subdirectory(&self, name: impl AsRef<Path>) -> PathBuf {
        let path = self.path.join(name);
        fs::create_dir_all(&path).unwrap_or_else(|error| panic!("cannot make {}: {error}", path.display()));
        path
    }

    /// Leaves it in place at the end.
    pub fn keep(&mut self) {
        self.keep = true;
    }

    /// Ends everything that was started for it, the polite way first, and removes it.
    pub(crate) fn end(self, politeness: Duration) {
        for pid in processes_of(&self.path) {
            // It may have ended; then there is nobody to signal.
            let _ = kill_process(pid, Signal::HUP);
        }
        poll(politeness, || processes_of(&self.path).is_empty().then_some(()));
        end_agents_of(&self.path);
    }

    /// Detaches file systems still mounted below it, deepest first.
    fn unmount(&self) {
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let below: Vec<&str> = mounts
            .lines()
            .filter_map(|line| line.split(' ').nth(4))
            .filter(|point| Path::new(point).starts_with(&self.path))
            .collect();
        for point in below.into_iter().rev() {
            let _ = Command::new("umount").arg("--lazy").arg(point).status();
        }
    }
}

/// The directories that there are, for who ends the whole process: no other is made from now on.
pub(crate) fn living_directories() -> Vec<TestDirectory> {
    let paths = LIVING.lock().unwrap_or_else(PoisonError::into_inner).take();
    paths.into_iter().flatten().map(|path| TestDirectory { path, keep: false }).collect()
}

impl Drop for TestDirectory {
    fn drop(&mut self) {
        if let Some(living) = &mut *LIVING.lock().unwrap_or_else(PoisonError::into_inner) {
            living.retain(|path| *path != self.path);
        }
        self.unmount();
        if self.keep || std::thread::panicking() {
            eprintln!("logs and files are kept in {}", self.path.display());
        } else {
            // A process that has just been killed may still have made a file.
            poll(Duration::from_secs(1), || {
                let _ = fs::remove_dir_all(&self.path);
                (!self.path.exists()).then_some(())
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_goes_with_what_is_in_it() {
        let directory = TestDirectory::new("self");
        let path = directory.path().to_owned();
        fs::write(directory.subdirectory("a/b").join("c"), "x").unwrap();
        drop(directory);
        assert!(!path.exists());
    }
}
