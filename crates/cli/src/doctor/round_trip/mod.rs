//! `--round-trip`: archives, releases, restores, compares and removes a scratch file.
//!
//! The steps run in the doctor's child process (`steps`). This module starts the child, enforces the timeout and handles
//! signals.

mod steps;

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use coordinatool_cli_common::progress::Bar;
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

pub(super) use self::steps::perform;
use super::Options;
use super::worker::{Job, Worker};

/// How long the cleanup waits for a request. It waits at most twice: for a pending step, and for the removal of the copy.
const COMPLETION_GRACE: Duration = Duration::from_secs(3);

/// The parameters that the child needs.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Plan {
    /// The scratch file, which must not exist yet.
    path: PathBuf,
    /// 0 selects the MDT's default.
    archive_id: u32,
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
    pub fn operation(self) -> &'static str {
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
    /// The steps are over. On success this has the id of the archive that stored the copy.
    Finished(Result<u32, StepError>),
    CleanedUp(Vec<Leftover>),
}

/// The facts of a round trip.
#[derive(Debug, Clone)]
pub(super) struct Outcome {
    pub path: PathBuf,
    /// The last step that was started.
    pub step: Step,
    pub result: Result<u32, StepError>,
    /// The time until the steps finished or were stopped.
    pub elapsed: Duration,
    pub interrupted: bool,
    /// `None` if the child did not report the end of its cleanup.
    pub leftovers: Option<Vec<Leftover>>,
}

/// Returns a file name that no other run of the doctor uses.
pub(super) fn unique_name() -> String {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    format!("ctool-doctor-{}-{:x}.tmp", std::process::id(), now.as_nanos())
}

/// Runs a round trip in `directory`. Returns in bounded time, even if Lustre does not respond.
pub(super) async fn supervise(directory: &Path, options: &Options) -> Outcome {
    let mut outcome = Outcome {
        path: directory.join(unique_name()),
        step: Step::Create,
        result: Err(StepError::Stopped),
        elapsed: Duration::ZERO,
        interrupted: false,
        leftovers: None,
    };
    if let Err(error) = follow_child(options, &mut outcome).await {
        outcome.result = Err(StepError::Other(format!("cannot start the child process: {error}")));
        outcome.leftovers = Some(Vec::new());
    }
    outcome
}

/// Starts the child and records its events in `outcome`.
async fn follow_child(options: &Options, outcome: &mut Outcome) -> io::Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let plan = Plan { path: outcome.path.clone(), archive_id: options.archive.unwrap_or(0) };
    let mut worker = Worker::start(&Job::RoundTrip(plan))?;
    let started = Instant::now();
    let mut deadline = Box::pin(sleep(options.timeout));
    let mut cleaning_up = false;
    let bar = Bar::start();
    let show_progress = |operation: &str| {
        if let Some(bar) = &bar {
            bar.set_message(&format!("round trip: {operation}"));
        }
    };
    show_progress(outcome.step.operation());
    loop {
        let signal = async { tokio::select!(_ = interrupt.recv() => (), _ = terminate.recv() => ()) };
        tokio::select! {
            event = worker.receive() => match event {
                Some(Event::Started(step)) => {
                    outcome.step = step;
                    show_progress(step.operation());
                    continue;
                }
                Some(Event::Finished(result)) => {
                    outcome.result = result;
                    if cleaning_up {
                        continue;
                    }
                }
                Some(Event::CleanedUp(leftovers)) => {
                    outcome.leftovers = Some(leftovers);
                    break;
                }
                None => {
                    outcome.result = Err(StepError::Other("the child process exited unexpectedly".to_owned()));
                    break;
                }
            },
            () = signal => outcome.interrupted = true,
            () = &mut deadline => {}
        }
        // A timeout or signal during the cleanup ends the wait. The child still cleans up when Lustre responds again.
        if cleaning_up {
            break;
        }
        cleaning_up = true;
        outcome.elapsed = started.elapsed();
        show_progress("clean up");
        worker.request_stop();
        deadline.set(sleep((2 * COMPLETION_GRACE).saturating_add(options.probe_timeout)));
    }
    Ok(())
}
