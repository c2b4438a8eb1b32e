//! Runs a munged with a key and a socket of its own.

use std::fs::{self, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::process::{Process, TEST_VARIABLE};
use crate::testbed::Testbed;

#[derive(Debug)]
pub struct Munge {
    socket: PathBuf,
    pub process: Process,
}

impl Munge {
    /// Starts munged, and selects it for all programs that the test bed starts afterwards. The test's
    /// directory becomes open to all users.
    pub fn start(bed: &mut Testbed) -> Self {
        let directory = bed.directory().join("munge");
        fs::create_dir(&directory).expect("cannot create the directory of munged");
        let key = directory.join("key");
        fs::write(&key, [b'k'; 32]).expect("cannot write the key of munged");
        for (path, mode) in [(bed.directory(), 0o755), (&directory, 0o755), (&key, 0o600)] {
            fs::set_permissions(path, Permissions::from_mode(mode)).expect("cannot change a mode");
        }

        // `--force` accepts the permissions of the temporary directory.
        let mut command = Command::new("/usr/sbin/munged");
        command.args(["--foreground", "--force"]).env(TEST_VARIABLE, bed.directory());
        for (option, name) in
            [("socket", "socket"), ("key-file", "key"), ("pid-file", "pid"), ("seed-file", "seed")]
        {
            command.arg(format!("--{option}={}", directory.join(name).display()));
        }
        let process = Process::spawn("munged", command, &bed.log_path("munged"));

        let munge = Self { socket: directory.join("socket"), process };
        bed.wait("munged issues credentials", || !munge.credential(None, b"").is_empty());
        bed.set_variable("COORDINATOOL_MUNGE_SOCKET", &munge.socket);
        munge
    }

    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// Returns a credential from MUNGE's own client, for this user id or that of the test. It is empty after
    /// an error.
    pub fn credential(&self, uid: Option<u32>, payload: &[u8]) -> Vec<u8> {
        let mut command = Command::new("munge");
        command.arg("--socket").arg(&self.socket).stdin(Stdio::piped()).stdout(Stdio::piped());
        if let Some(uid) = uid {
            command.uid(uid);
        }
        let mut child = command.stderr(Stdio::null()).spawn().expect("cannot run munge");
        child
            .stdin
            .take()
            .expect("standard input is a pipe")
            .write_all(payload)
            .expect("cannot write to munge");
        child.wait_with_output().expect("cannot wait for munge").stdout
    }
}
