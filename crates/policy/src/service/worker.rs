//! Runs each job in a thread, and starts it again after an error.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use coordinatool_policy_core::ports::{Error, Result};

use super::engine::Engine;
use super::job::Job;
use super::term::Term;

/// A longer step is reported as a hang. The recovery of a Lustre server usually takes less time.
pub(super) const MAX_STEP_TIME: Duration = Duration::from_secs(600);
/// The delay after the last step of a job. The job runs again when its settings change.
pub(super) const FINISHED: Duration = Duration::MAX;
const MIN_RESTART_DELAY: Duration = Duration::from_secs(1);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(30);
/// An error stays in the status until the new worker has run for this long, so that its alert does not flap.
const RECOVERY_TIME: Duration = Duration::from_secs(5);

struct Handle {
    job: Job,
    /// Dropping the sender stops the thread after its current step.
    keep_running: Option<Sender<!>>,
    thread: JoinHandle<()>,
}

/// The threads, by the names of their jobs.
#[derive(Default)]
pub(super) struct Workers(BTreeMap<String, Handle>);

impl Workers {
    /// Does not wait for the threads.
    pub(super) fn stop_others(&mut self, jobs: &[Job]) {
        for handle in self.0.values_mut().filter(|handle| !jobs.contains(&handle.job)) {
            handle.keep_running = None;
        }
    }

    /// Starts a worker for each job that has none. Skips a job while an earlier worker of the same name is
    /// still running, because both workers would write the same document.
    pub(super) fn start_missing(
        &mut self,
        jobs: Vec<Job>,
        engine: &Arc<Engine>,
        term: &Arc<Term>,
    ) -> io::Result<()> {
        self.0.retain(|_, handle| !handle.thread.is_finished());
        for job in jobs {
            let Entry::Vacant(entry) = self.0.entry(job.name()) else { continue };
            let (sender, keep_running) = mpsc::channel();
            let worker =
                Worker { job: job.clone(), engine: Arc::clone(engine), term: Arc::clone(term), keep_running };
            let thread = coordinatool_system::threads::spawn(&job.name(), move || worker.run())?;
            entry.insert(Handle { job, keep_running: Some(sender), thread });
        }
        Ok(())
    }

    pub(super) fn stop_all(&mut self) {
        self.stop_others(&[]);
        for handle in std::mem::take(&mut self.0).into_values() {
            // `join` cannot fail here, because a panic in the thread would have ended the whole process.
            let _ = handle.thread.join();
        }
    }
}

struct Worker {
    job: Job,
    engine: Arc<Engine>,
    term: Arc<Term>,
    keep_running: Receiver<!>,
}

impl Worker {
    fn run(&self) {
        let name = self.job.name();
        let mut delay = Duration::ZERO;
        while self.continues_after(delay) {
            let started = Instant::now();
            match self.step_until_stopped(&name) {
                Ok(()) => break,
                Err(error @ Error::Superseded) => self.term.end(error),
                Err(error) => self.engine.health.set_error(&name, Some(error.to_string())),
            }
            delay = (2 * delay).saturating_sub(started.elapsed()).clamp(MIN_RESTART_DELAY, MAX_RESTART_DELAY);
        }
        self.engine.health.remove(&name);
    }

    fn step_until_stopped(&self, name: &str) -> Result<()> {
        let health = &self.engine.health;
        let mut step = health.watch(name, MAX_STEP_TIME, || self.job.start(&self.engine, &self.term))?;
        let started = Instant::now();
        let mut delay = Duration::ZERO;
        while self.continues_after(delay) {
            delay = health.watch(name, self.job.max_step_time(), &mut step)?;
            if started.elapsed() >= RECOVERY_TIME || delay == FINISHED {
                health.set_error(name, None);
            }
        }
        Ok(())
    }

    fn continues_after(&self, delay: Duration) -> bool {
        self.keep_running.recv_timeout(delay) == Err(RecvTimeoutError::Timeout) && !self.term.has_ended()
    }
}
