//! The messages between the doctor and its child process. The child gets a [`Job`] as an argument, and prints
//! JSON lines.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

/// How long the cleanup waits for a request. It waits at most twice: for a pending step, and for the removal
/// of the copy.
pub(super) const COMPLETION_GRACE: Duration = Duration::from_secs(3);

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Job {
    /// Prints one [`ProbeResult`].
    ProbeMount(PathBuf),
    /// Prints an [`Event`] for each step.
    RoundTrip(Plan),
}

/// The result of [`Job::ProbeMount`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ProbeResult {
    Responds { fsname: String },
    Failed { message: String },
}

/// The parameters that the child needs.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Plan {
    /// The scratch file, which must not exist yet.
    pub path: PathBuf,
    /// 0 selects the MDT's default.
    pub archive_id: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Step {
    Create,
    Archive,
    Release,
    Restore,
    Compare,
    Remove,
}

impl Step {
    /// Returns the operation in a form that can follow "cannot".
    pub(super) fn operation(self) -> &'static str {
        match self {
            Self::Create => "create the scratch file",
            Self::Archive => "archive the scratch file",
            Self::Release => "release the scratch file",
            Self::Restore => "restore the scratch file",
            Self::Compare => "verify the restored data",
            Self::Remove => "remove the archive copy",
        }
    }
}

/// Why a step did not succeed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum StepError {
    /// The MDT rejected the request with this errno.
    Rejected(i32),
    /// The request completed, but the file did not reach the expected state.
    RequestFailed,
    DataDiffers,
    /// The doctor stopped the round trip, after the timeout or a signal.
    Stopped,
    Other(String),
}

/// Something that the cleanup could not remove, or could not confirm as removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Leftover {
    /// The scratch file, with the reason why it was not deleted.
    File(String),
    /// A mover may have written a copy, or a part of one, and no remove request was accepted for it.
    PossibleCopy { fid: String, archive_id: u32 },
    /// A remove request for the copy was accepted, but its completion was not seen.
    RemovalPending { fid: String, archive_id: u32 },
}

/// A message from the child.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Event {
    Started(Step),
    /// The steps have ended. On success, the value is the id of the archive that stored the copy.
    Finished(Result<u32, StepError>),
    CleanedUp(Vec<Leftover>),
}

/// Returns a file name that no other run of the doctor uses.
pub(super) fn unique_name() -> String {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    format!("ctool-doctor-{}-{:x}.tmp", std::process::id(), now.as_nanos())
}

/// Sends a message from the child to the doctor.
pub(super) fn send(message: &impl Serialize) {
    if let Ok(json) = serde_json::to_string(message) {
        // The doctor may have exited, and the cleanup must continue regardless.
        let _ = writeln!(io::stdout(), "{json}");
    }
}
