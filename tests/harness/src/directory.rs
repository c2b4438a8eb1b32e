//! A test's directory for mounts, configuration, state, archives and logs. It is removed if the test passes.
//! If the test fails, it is kept and its path is printed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rustix::process::{Signal, kill_process};

use crate::ha::end_agents_of;
use crate::process::processes_of;
use crate::wait::poll;

/// The directories that this process has created and not yet removed. `None` once the process is shutting
/// down.
static EXISTING_DIRECTORIES: Mutex<Option<Vec<PathBuf>>> = Mutex::new(Some(Vec::new()));

/// Leaves room for the names of Unix sockets, whose paths are limited to 107 bytes.
const MAX_NAME_LENGTH: usize = 40;

/// A temporary directory for one test.
#[derive(Debug)]
pub struct TestDirectory {
    path: PathBuf,
    keep: bool,
}

impl TestDirectory {
    /// Creates a directory in the system's temporary directory, with the start of `name` in its name.
    ///
    /// The build directory is not used, because its path may be too long for a Unix socket.
    pub fn new(name: &str) -> Self {
        let mut existing = EXISTING_DIRECTORIES.lock().unwrap_or_else(PoisonError::into_inner);
        if existing.is_none() {
            drop(existing);
            // The process is shutting down, and a new directory would not be removed.
            loop {
                std::thread::park();
            }
        }

        let name: String = name.chars().take(MAX_NAME_LENGTH).collect();
        let path = tempfile::Builder::new()
            .prefix(&format!("ct-{name}-"))
            .tempdir()
            .expect("cannot create a temporary directory")
            .keep();
        let path = path.canonicalize().expect("cannot resolve the temporary directory");
        existing.iter_mut().for_each(|existing| existing.push(path.clone()));
        Self { path, keep: std::env::var_os("COORDINATOOL_KEEP_LOGS").is_some() }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns a path inside the directory.
    pub fn join(&self, name: impl AsRef<Path>) -> PathBuf {
        self.path.join(name)
    }

    /// Creates a subdirectory and returns its path.
    pub fn subdirectory(&self, name: impl AsRef<Path>) -> PathBuf {
        let path = self.path.join(name);
        fs::create_dir_all(&path).unwrap_or_else(|error| panic!("cannot create {}: {error}", path.display()));
        path
    }

    /// Keeps the directory when this value is dropped.
    pub fn keep(&mut self) {
        self.keep = true;
    }

    /// Sends SIGHUP to the test's processes, kills those that remain after `grace_period`, and removes the
    /// directory.
    pub(crate) fn end(self, grace_period: Duration) {
        for pid in processes_of(&self.path) {
            // The process may already have exited.
            let _ = kill_process(pid, Signal::HUP);
        }
        poll(grace_period, || processes_of(&self.path).is_empty().then_some(()));
        end_agents_of(&self.path);
    }

    /// Unmounts the file systems inside the directory, deepest first.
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

/// Takes all existing test directories for cleanup at process exit. No new directory can be created
/// afterwards.
pub(crate) fn take_existing_directories() -> Vec<TestDirectory> {
    let paths = EXISTING_DIRECTORIES.lock().unwrap_or_else(PoisonError::into_inner).take();
    paths.into_iter().flatten().map(|path| TestDirectory { path, keep: false }).collect()
}

impl Drop for TestDirectory {
    fn drop(&mut self) {
        if let Some(existing) = &mut *EXISTING_DIRECTORIES.lock().unwrap_or_else(PoisonError::into_inner) {
            existing.retain(|path| *path != self.path);
        }
        self.unmount();
        if self.keep || std::thread::panicking() {
            eprintln!("logs and files are kept in {}", self.path.display());
        } else {
            // Retry, because a process that was just killed may still have created a file.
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
    fn drop_removes_the_directory_and_its_content() {
        let directory = TestDirectory::new("self");
        let path = directory.path().to_owned();
        fs::write(directory.subdirectory("a/b").join("c"), "x").unwrap();
        drop(directory);
        assert!(!path.exists());
    }
}
