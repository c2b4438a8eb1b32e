//! The child process that makes all system calls on a Lustre mount.
//!
//! Such a call blocks while a server is down, and cannot always be interrupted. A blocked thread would keep the doctor from
//! exiting, whereas a blocked child can be left behind. The child gets its [`Job`] as an argument and prints JSON lines.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};

use coordinatool_lustre::mount::Mount;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::report::Exit;
use super::round_trip::{self, Plan};

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Job {
    /// Prints one [`ProbeResult`].
    ProbeMount(PathBuf),
    /// Prints a [`round_trip::Event`] for each step.
    RoundTrip(Plan),
}

/// The name of the mounted file system, or an error message.
pub(super) type ProbeResult = Result<String, String>;

/// The doctor's handle to its child. Dropping the handle does not kill the child.
#[derive(Debug)]
pub(super) struct Worker {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Worker {
    pub fn start(job: &Job) -> io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg0("ctool").args(["doctor", "--worker", &serde_json::to_string(job)?]);
        // A blocked child must not hold the doctor's own output open: a pipeline that reads it would never finish.
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        // Ctrl-C goes to the terminal's foreground process group, and the child has to survive it to clean up.
        let mut child = command.process_group(0).spawn()?;
        let output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Self { child, output: BufReader::new(output).lines() })
    }

    /// Returns the child's next message, or `None` if it has exited. Cancelling this future loses no message.
    pub async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        serde_json::from_str(&self.output.next_line().await.ok()??).ok()
    }

    /// Closes the child's standard input, which makes a round trip stop and clean up. The kernel does the same if the doctor
    /// is killed.
    pub fn request_stop(&mut self) {
        self.child.stdin = None;
    }

    pub fn kill(mut self) {
        // This fails only if the child has already exited.
        let _ = self.child.start_kill();
    }
}

/// Sends a message from the child to the doctor.
pub(super) fn send(message: &impl Serialize) {
    if let Ok(json) = serde_json::to_string(message) {
        // The doctor may have exited, and the cleanup must continue regardless.
        let _ = writeln!(io::stdout(), "{json}");
    }
}

/// Runs a job in the child.
pub(super) fn main(job: &str) -> ExitCode {
    match serde_json::from_str(job) {
        Ok(Job::ProbeMount(path)) => send(&probe_mount(&path)),
        Ok(Job::RoundTrip(plan)) => round_trip::perform(&plan),
        Err(_) => return Exit::Usage.into(),
    }
    ExitCode::SUCCESS
}

fn probe_mount(path: &Path) -> ProbeResult {
    let mount = Mount::open(path, None).map_err(|error| error.to_string())?;
    // The client can open a directory from its cache. Looking up a name that it has never seen needs a reply from the MDT.
    match path.join(round_trip::unique_name()).symlink_metadata() {
        Err(error) if !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
            Err(format!("cannot look up a name in {}: {error}", path.display()))
        }
        _ => Ok(mount.fsname().to_owned()),
    }
}
