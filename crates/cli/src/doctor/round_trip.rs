//! `--round-trip`: archives, releases, restores, compares and removes a scratch file.
//!
//! The [steps](super::steps) run in the doctor's child process. This module starts the child, enforces the
//! timeout and handles signals.

use std::io;
use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};
use std::time::Duration;

use coordinatool_cli_common::progress::Bar;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, Sleep, sleep};

use super::messages::{COMPLETION_GRACE, Event, Job, Leftover, Plan, Step, StepError, unique_name};
use super::worker::Worker;
use crate::options::doctor::DoctorOptions;

/// The facts of a round trip.
#[derive(Debug, Clone)]
pub(super) struct Outcome {
    pub path: PathBuf,
    /// The last step that was started.
    pub last_step: Step,
    pub result: Result<u32, StepError>,
    /// The time until the steps finished or were stopped.
    pub elapsed: Duration,
    pub interrupted: bool,
    /// `None` if the child did not report the end of its cleanup.
    pub leftovers: Option<Vec<Leftover>>,
}

/// Runs a round trip in `directory`. Returns in bounded time, even if Lustre does not respond.
pub(super) async fn run_in_child(directory: &Path, options: &DoctorOptions) -> Outcome {
    let mut outcome = Outcome {
        path: directory.join(unique_name()),
        last_step: Step::Create,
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
async fn follow_child(options: &DoctorOptions, outcome: &mut Outcome) -> io::Result<()> {
    let plan = Plan { path: outcome.path.clone(), archive_id: options.archive.unwrap_or(0) };
    let mut supervisor = Supervisor::start(plan)?;
    let started = Instant::now();

    supervisor.show_progress(outcome.last_step.operation());
    if supervisor.record_events(pin!(sleep(options.timeout)), outcome).await == Milestone::ChildDone {
        return Ok(());
    }
    outcome.elapsed = started.elapsed();

    // A timeout or signal during the cleanup ends the wait. The child still cleans up when Lustre responds
    // again.
    supervisor.show_progress("clean up");
    supervisor.worker.request_stop();
    let mut deadline = pin!(sleep((2 * COMPLETION_GRACE).saturating_add(options.probe_timeout)));
    // A child that is stopped during a step first reports that its steps have ended. Keep waiting after that
    // report, because the cleanup follows.
    while supervisor.record_events(deadline.as_mut(), outcome).await == Milestone::StepsFinished {}
    Ok(())
}

/// The reason why [`Supervisor::record_events`] returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Milestone {
    StepsFinished,
    /// The child has cleaned up or exited.
    ChildDone,
    TimeoutOrSignal,
}

/// The child, and the signals that stop it.
struct Supervisor {
    interrupt: Signal,
    terminate: Signal,
    worker: Worker,
    bar: Option<Bar>,
}

impl Supervisor {
    fn start(plan: Plan) -> io::Result<Self> {
        let interrupt = signal(SignalKind::interrupt())?;
        let terminate = signal(SignalKind::terminate())?;
        let worker = Worker::start(&Job::RoundTrip(plan))?;
        Ok(Self { interrupt, terminate, worker, bar: Bar::start() })
    }

    fn show_progress(&self, operation: &str) {
        if let Some(bar) = &self.bar {
            bar.set_message(&format!("round trip: {operation}"));
        }
    }

    /// Records the child's events in `outcome`, until the steps have finished, the child has cleaned up or
    /// exited, the deadline has passed, or a signal has arrived. It does not stop the child.
    async fn record_events(&mut self, mut deadline: Pin<&mut Sleep>, outcome: &mut Outcome) -> Milestone {
        loop {
            // The futures below borrow these fields separately.
            let Self { interrupt, terminate, worker, .. } = self;
            let signal = async { tokio::select!(_ = interrupt.recv() => (), _ = terminate.recv() => ()) };
            let event = tokio::select! {
                event = worker.receive() => event,
                () = &mut deadline => return Milestone::TimeoutOrSignal,
                () = signal => {
                    outcome.interrupted = true;
                    return Milestone::TimeoutOrSignal;
                }
            };

            match event {
                Some(Event::Started(step)) => {
                    outcome.last_step = step;
                    self.show_progress(step.operation());
                }
                Some(Event::Finished(result)) => {
                    outcome.result = result;
                    return Milestone::StepsFinished;
                }
                Some(Event::CleanedUp(leftovers)) => {
                    outcome.leftovers = Some(leftovers);
                    return Milestone::ChildDone;
                }
                // The child's output has ended before its last message.
                None => {
                    outcome.result =
                        Err(StepError::Other("the child process exited unexpectedly".to_owned()));
                    return Milestone::ChildDone;
                }
            }
        }
    }
}
