//! The child process that makes all system calls on a Lustre mount.
//!
//! Such a call blocks while a server is down, and cannot always be interrupted. A blocked thread would keep
//! the doctor from exiting, whereas a blocked child can be left behind.

use std::io;
use std::path::Path;
use std::process::{ExitCode, Stdio};

use coordinatool_base::error::{Context, Result};
use coordinatool_lustre::mount::Mount;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::messages::{Job, ProbeResult, send, unique_name};
use super::report::Exit;
use super::steps;

/// The doctor's handle to its child. Dropping the handle does not kill the child.
#[derive(Debug)]
pub(super) struct Worker {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Worker {
    pub(super) fn start(job: &Job) -> io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg0("ctool").args(["doctor", "--worker", &serde_json::to_string(job)?]);
        // A blocked child must not hold the doctor's own output open: a pipeline that reads it would never
        // finish.
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        // Ctrl-C goes to the terminal's foreground process group, and the child has to survive it to clean
        // up.
        let mut child = command.process_group(0).spawn()?;
        let output = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        Ok(Self { child, output: BufReader::new(output).lines() })
    }

    /// Returns the child's next message, or `None` if it has exited. Cancelling this future loses no message.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        serde_json::from_str(&self.output.next_line().await.ok()??).ok()
    }

    /// Closes the child's standard input, which makes a round trip stop and clean up. The kernel does the
    /// same if the doctor is killed.
    pub(super) fn request_stop(&mut self) {
        self.child.stdin = None;
    }

    pub(super) fn kill(mut self) {
        // This fails only if the child has already exited.
        let _ = self.child.start_kill();
    }
}

/// Runs a job in the child.
pub(super) fn main(job: &str) -> ExitCode {
    match serde_json::from_str(job) {
        Ok(Job::ProbeMount(path)) => send(&match probe_mount(&path) {
            Ok(fsname) => ProbeResult::Responds { fsname },
            Err(error) => ProbeResult::Failed { message: error.to_string() },
        }),
        Ok(Job::RoundTrip(plan)) => steps::perform(&plan),
        Err(_) => return Exit::Usage.into(),
    }
    ExitCode::SUCCESS
}

/// Returns the name of the file system that contains `path`, if its MDT responds.
fn probe_mount(path: &Path) -> Result<String> {
    let mount = Mount::open(path, None)?;
    // Opening the directory does not prove that the MDT responds, because the client may use its cache. So
    // look up a new name, which needs a reply from the MDT.
    match path.join(unique_name()).symlink_metadata() {
        Err(error) if !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
            Err(error).context(format!("cannot look up a name in {}", path.display()))
        }
        _ => Ok(mount.fsname().to_owned()),
    }
}
