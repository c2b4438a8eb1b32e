//! Starts the attempts on all targets, applies the time limit, and keeps the latest results.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use coordinatool_observer_api::probe::{ProbeFailure, ProbeResult, ProbeStep, ProbeTiming};

use super::attempt::{AttemptError, CurrentStep};
use super::targets::Target;

/// Half of `TasksMax` in the systemd unit, so that hung attempts leave room for the other sources.
const MAX_THREADS: usize = 32;

type Attempt = fn(&Target, &CurrentStep) -> Result<ProbeTiming, AttemptError>;
/// The name of a target, and the result of an attempt on it.
type Completion = (String, Result<ProbeTiming, AttemptError>);

#[derive(Default)]
struct Progress {
    running: Option<Arc<CurrentStep>>,
    attempts: u64,
    ended: Option<Instant>,
    last_result: Option<Result<ProbeTiming, ProbeFailure>>,
    /// The start of the first of the consecutive failures that end with `last_result`.
    failing_since: Option<Instant>,
}

pub(super) struct Schedule {
    pause: Duration,
    time_limit: Duration,
    attempt: Attempt,
    targets: Vec<Target>,
    /// The progress of each target, by target name. A target that has disappeared stays here while an attempt
    /// on it hangs.
    progress: BTreeMap<String, Progress>,
    sender: Sender<Completion>,
    completions: Receiver<Completion>,
}

impl Schedule {
    pub(super) fn new(pause: Duration, time_limit: Duration, attempt: Attempt) -> Self {
        let (sender, completions) = channel();
        let progress = BTreeMap::new();
        Self { pause, time_limit, attempt, targets: Vec::new(), progress, sender, completions }
    }

    pub(super) fn set_targets(&mut self, targets: Vec<Target>) {
        let mut before = std::mem::take(&mut self.progress);
        for target in &targets {
            self.progress.insert(target.name.clone(), before.remove(&target.name).unwrap_or_default());
        }
        self.progress.extend(before.into_iter().filter(|(_, progress)| progress.running.is_some()));
        self.targets = targets;
    }

    /// Starts attempts and collects their results until `end`.
    pub(super) fn run_until(&mut self, end: Instant) {
        const MAX_START_DELAY: Duration = Duration::from_millis(500);
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            self.start_due_attempts();
            if let Ok((name, result)) = self.completions.recv_timeout(left.min(MAX_START_DELAY))
                && let Some(progress) = self.progress.get_mut(&name)
            {
                progress.complete(result);
            }
        }
    }

    /// Starts with the targets that have waited longest. A target never has two attempts at once, so threads
    /// do not pile up while it hangs.
    fn start_due_attempts(&mut self) {
        let mut due = Vec::new();
        for target in &self.targets {
            if let Some(progress) = self.progress.get(&target.name)
                && progress.running.is_none()
                && progress.ended.is_none_or(|ended| ended.elapsed() >= self.pause)
            {
                due.push((progress.ended, target));
            }
        }
        due.sort_by_key(|(ended, _)| *ended);

        let threads = self.progress.values().filter(|progress| progress.running.is_some()).count();
        for (_, target) in due.into_iter().take(MAX_THREADS.saturating_sub(threads)) {
            let running = self.start(target.clone());
            self.progress.entry(target.name.clone()).or_default().running = running;
        }
    }

    /// Starts an attempt on a new thread. Returns `None` if no thread can be started. The target then stays
    /// due for an attempt, and keeps its previous result.
    fn start(&self, target: Target) -> Option<Arc<CurrentStep>> {
        let running = Arc::new(CurrentStep::new());
        let step = running.clone();
        let sender = self.sender.clone();
        let attempt = self.attempt;

        let thread = std::thread::Builder::new().spawn(move || {
            let result = attempt(&target, &step);
            // The receiver is gone only while the process exits.
            let _ = sender.send((target.name, result));
        });
        thread.ok().map(|_| running)
    }

    pub(super) fn reports(&self) -> Vec<ProbeResult> {
        let report = |target: &Target| Some(self.progress.get(&target.name)?.report(target, self.time_limit));
        self.targets.iter().filter_map(report).collect()
    }
}

impl Progress {
    fn complete(&mut self, result: Result<ProbeTiming, AttemptError>) {
        let Some(running) = self.running.take() else { return };
        self.attempts += 1;
        self.ended = Some(Instant::now());

        let (step, began) = running.get();
        let since = self.start_of_failures(step, began);
        self.failing_since = Some(since);
        self.last_result = Some(result.map_err(|error| failure_since(step, error.to_string(), since)));
    }

    /// Returns the time since which the target has been failing, assuming that `step`, which started at
    /// `began`, fails. Earlier failures count only if they are of the same kind. For example, a wait for an
    /// MDT does not count against an OST.
    fn start_of_failures(&self, step: ProbeStep, began: Instant) -> Instant {
        match (&self.last_result, self.failing_since) {
            (Some(Err(last)), Some(since)) if last.step.tests_target() == step.tests_target() => since,
            _ => began,
        }
    }

    /// A step that has exceeded the time limit counts as failed while it is still running.
    fn report(&self, target: &Target, time_limit: Duration) -> ProbeResult {
        let result = match self.running.as_ref().map(|running| running.get()) {
            Some((step, began)) if began.elapsed() >= time_limit => {
                let error = format!("no response for {} s", began.elapsed().as_secs());
                Some(Err(failure_since(step, error, self.start_of_failures(step, began))))
            }
            _ => self.last_result.clone(),
        };
        ProbeResult {
            target: target.name.clone(),
            attempts: self.attempts,
            age_seconds: self.ended.map(|ended| ended.elapsed().as_secs()),
            timing: result.clone().and_then(Result::ok),
            failure: result.and_then(Result::err),
        }
    }
}

fn failure_since(step: ProbeStep, error: String, since: Instant) -> ProbeFailure {
    ProbeFailure { step, error, lasted_seconds: since.elapsed().as_secs() }
}

#[cfg(test)]
mod tests {
    use super::super::targets::TargetKind;
    use super::*;

    fn attempt(target: &Target, step: &CurrentStep) -> Result<ProbeTiming, AttemptError> {
        match target.index {
            0 => Ok(ProbeTiming::default()),
            1 => Err(AttemptError::NotConnected),
            _ => loop {
                step.begin(ProbeStep::Write);
                std::thread::park();
            },
        }
    }

    #[test]
    fn a_wait_for_an_mdt_does_not_count_against_an_ost() {
        let earlier = Instant::now();
        let later = earlier + Duration::from_secs(100);
        for (last_step, expected) in [(ProbeStep::Request, earlier), (ProbeStep::Open, later)] {
            let last_result = Some(Err(failure_since(last_step, String::new(), earlier)));
            let progress = Progress { last_result, failing_since: Some(earlier), ..Progress::default() };
            assert_eq!(progress.start_of_failures(ProbeStep::Write, later), expected);
        }
    }

    #[test]
    fn a_hung_target_gets_one_attempt_and_delays_no_other() {
        let targets = [2, 1, 0].map(|index| Target {
            name: index.to_string(),
            kind: TargetKind::Ost,
            index,
            status_file: "".into(),
            directory: "".into(),
        });
        let mut schedule = Schedule::new(Duration::ZERO, Duration::from_millis(50), attempt);

        let start = Instant::now();
        loop {
            schedule.set_targets(targets.to_vec());
            schedule.run_until(Instant::now() + Duration::from_millis(20));
            let reports = schedule.reports();
            let failed_steps = reports.iter().map(|report| Some(report.failure.as_ref()?.step));
            if failed_steps.eq([Some(ProbeStep::Write), Some(ProbeStep::Request), None])
                && reports[2].attempts > 2
            {
                assert_eq!(reports[0].attempts, 0);
                break;
            }
            assert!(start.elapsed() < Duration::from_secs(60), "{reports:?}");
        }

        schedule.set_targets(Vec::new());
        assert!(schedule.reports().is_empty() && schedule.progress["2"].running.is_some());
    }
}
