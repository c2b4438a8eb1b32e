//! Mounts `slow_fs.c`, which delays and counts the calls to an archive.

use std::cell::Cell;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use harness::Process;

const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    pub calls: u64,
    pub syncs: u64,
}

pub struct SlowFileSystem {
    mount_point: PathBuf,
    taken: Cell<Counts>,
    _server: Process,
    _directory: tempfile::TempDir,
}

impl SlowFileSystem {
    /// Mounts a view of `storage`. Returns `None`, after it has printed the reason, if this machine cannot do that.
    pub fn mount(storage: &Path) -> Option<Self> {
        let directory = tempfile::tempdir().unwrap();
        let [source, program, mount_point, log] =
            ["slow_fs.c", "slow_fs", "mount", "log"].map(|name| directory.path().join(name));
        fs::create_dir(&mount_point).unwrap();
        fs::write(&source, include_str!("slow_fs.c")).unwrap();

        let mut compiler = Command::new("cc");
        compiler
            .args(["-O2", "-I/usr/include/fuse3", "-o"])
            .args([&program, &source])
            .args(["-lfuse3", "-pthread"]);
        if !compiler.status().unwrap().success() {
            eprintln!("cannot build slow_fs.c; install libfuse3-dev");
            return None;
        }

        let mut command = Command::new(program);
        command.args([storage, &mount_point]);
        let mut server = Process::spawn("slow_fs", command, &log);
        let device = |path: &Path| path.metadata().map(|stat| stat.dev()).ok();
        while device(&mount_point) == device(directory.path()) {
            if server.wait(POLL_INTERVAL).is_some() {
                eprintln!("cannot mount slow_fs: {}", server.log());
                return None;
            }
        }
        Some(Self { mount_point, taken: Cell::default(), _server: server, _directory: directory })
    }

    pub fn mount_point(&self) -> &Path {
        &self.mount_point
    }

    /// Returns the counts since the previous call.
    pub fn take_counts(&self) -> Counts {
        let total = Counts { calls: self.counter("user.calls"), syncs: self.counter("user.syncs") };
        let before = self.taken.replace(total);
        Counts { calls: total.calls - before.calls, syncs: total.syncs - before.syncs }
    }

    fn counter(&self, name: &str) -> u64 {
        let mut digits = [0; 32];
        let length = rustix::fs::getxattr(&self.mount_point, name, &mut digits).unwrap();
        str::from_utf8(&digits[..length]).unwrap().parse().unwrap()
    }
}

impl Drop for SlowFileSystem {
    fn drop(&mut self) {
        // Unmount now. The exit of the FUSE server would also unmount, but too late for the deletion of the
        // directory.
        let _ = Command::new("fusermount3").arg("-uz").arg(&self.mount_point).status();
    }
}
