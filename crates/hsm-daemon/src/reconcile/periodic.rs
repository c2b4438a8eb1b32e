//! Reconciles from the configured source: at startup, at intervals, on request, and quickly after a takeover.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_hsm_core::{Event, OperatorReply};
use coordinatool_hsm_protocol::reconcile::{Reconcile, Reconciled};
use coordinatool_lustre::tunables::Tunables;
use tokio::time::timeout;

use super::observers::{List, Observers, Survey};
use super::predecessors::Watch;
use super::schedule::{self, Previous};
use super::session::{Plan, Session};
use super::{Intake, NoSource, Settings, command, stored_predecessors};
use crate::shell::Shell;

/// Interval between reads of the tunables of MDTs on this host.
const SYSFS_POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between reads of the settings from the observers.
const SURVEY_INTERVAL: Duration = Duration::from_secs(10);
/// How long a fast watch may rely on the counters in `hsm.agents` alone. An MDT can skip entries of a list that changes
/// while it is read, so the list is read again even if the counters stay the same.
const MAX_COUNTER_AGE: Duration = Duration::from_secs(30);
/// How often a due listing checks whether an administrator's upload has finished.
const UPLOAD_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The task that runs periodic reconciliation.
#[derive(Debug)]
pub struct Periodic {
    shell: Rc<Shell>,
    intake: Intake,
}

/// Where one listing comes from.
#[derive(Debug, Clone, Copy)]
enum Source<'a> {
    Command(&'a [String]),
    Observers { observers: &'a Observers, survey: &'a Survey, lists: &'a [List] },
}

/// The circumstances of one run.
#[derive(Debug)]
struct Round {
    settings: Settings,
    is_settled: bool,
    /// New requests may be going to a predecessor, so the long list `actions` is read only on request.
    is_urgent: bool,
}

/// A completed reconciliation.
#[derive(Debug)]
struct Done {
    report: Reconciled,
    needs_follow_up: bool,
}

/// The state that one run passes to the next.
#[derive(Debug, Default)]
struct History {
    /// The time that the latest run spent reading lists.
    took: Duration,
    /// See [`Previous::unfinished`].
    unfinished: u32,
    /// The predecessors' request counters before the latest listing that left nothing to do, and when they were read.
    counters: Option<(Vec<u64>, Instant)>,
}

impl Periodic {
    pub fn new(shell: Rc<Shell>, intake: Intake) -> Self {
        Self { shell, intake }
    }

    /// Runs until the task is dropped. `first` is the time that movers get to reconnect and claim their running requests.
    /// Until then, only requests that no mover can have are adopted.
    pub async fn run(self, first: Duration) {
        tokio::select! {
            () = self.reconcile_when_due(Instant::now() + first) => {}
            () = self.follow_observers() => {}
            () = self.follow_local_tunables() => {}
            () = stored_predecessors::follow(&self.intake) => {}
        }
    }

    async fn reconcile_when_due(&self, mut settled_at: Instant) {
        let predecessors = &self.intake.predecessors;
        let mut settings = self.intake.settings.clone();
        let mut history = History::default();
        let mut next = Some(settled_at);
        loop {
            self.intake.collect_claims();
            tokio::select! {
                () = sleep_until(next) => {}
                () = predecessors.added() => history.counters = None,
                () = self.intake.wake.notified() => {
                    history.counters = None;
                    if Instant::now() < settled_at {
                        next = Some(next.map_or(settled_at, |at| at.min(settled_at)));
                        continue;
                    }
                }
                changed = settings.changed() => {
                    if changed.is_err() {
                        // The daemon is stopping.
                        return;
                    }
                    history.counters = None;
                    settled_at = settled_at.min(Instant::now());
                }
            }
            // A new listing would abort the upload.
            if self.intake.has_upload() {
                next = Some(Instant::now() + UPLOAD_POLL_INTERVAL);
                continue;
            }
            let now = Instant::now();
            let round = Round {
                settings: settings.borrow_and_update().clone(),
                is_settled: now >= settled_at,
                is_urgent: predecessors.watch(now) == Watch::Fast,
            };
            if !self.intake.has_source() {
                self.intake.state.lock().failure = None;
                self.intake
                    .take_waiters()
                    .into_iter()
                    .for_each(|waiter| drop(waiter.send(Err(NoSource.to_string()))));
                next = None;
                continue;
            }
            self.run_round(&round, &mut history).await;

            let now = Instant::now();
            let watch = predecessors.watch(now);
            let previous = Previous { took: history.took, unfinished: history.unfinished };
            next = schedule::pause(previous, watch, round.settings.interval).map(|pause| now + pause);
            if !round.is_settled {
                next = Some(next.map_or(settled_at, |at| at.min(settled_at)));
            } else if round.is_urgent && watch != Watch::Fast && self.intake.observers().is_some() {
                // Count the requests that wait at the MDTs, which the fast listings left out.
                next = Some(now);
            }
        }
    }

    /// Reconciles once, and reports the result to the log, the alerts and the callers that wait for it.
    async fn run_round(&self, round: &Round, history: &mut History) {
        let waiters = if round.is_settled { self.intake.take_waiters() } else { Vec::new() };
        let is_requested = !waiters.is_empty();
        if is_requested {
            history.counters = None;
        }
        history.took = Duration::ZERO;
        let command = Source::Command(&round.settings.command);
        let result = match self.intake.observers() {
            None => self.reconcile(command, round, history).await,
            Some(observers) => {
                match self.reconcile_from_observers(&observers, round, is_requested, history).await {
                    None => return,
                    Some(Err(error)) if !round.settings.command.is_empty() => {
                        let result = self.reconcile(command, round, history).await;
                        result.map_err(|second| format!("{error}; reconcile_command: {second}"))
                    }
                    Some(result) => result,
                }
            }
        };
        let is_finished = result.as_ref().is_ok_and(|done| !done.needs_follow_up);
        history.unfinished = if is_finished { 0 } else { history.unfinished.saturating_add(1) };
        let result = result.map(|done| done.report);
        let failure = result.as_ref().err().cloned();
        let previous = std::mem::replace(&mut self.intake.state.lock().failure, failure.clone());
        if let (Some(failure), None) = (failure, previous) {
            tracing::warn!("cannot reconcile with the MDTs' request listing: {failure}");
        }
        // A caller may have disconnected.
        waiters.into_iter().for_each(|waiter| drop(waiter.send(result.clone())));
    }

    /// Returns `None` if no list needs to be read, because the predecessors have got no new request.
    async fn reconcile_from_observers(
        &self,
        observers: &Arc<Observers>,
        round: &Round,
        is_requested: bool,
        history: &mut History,
    ) -> Option<Result<Done, String>> {
        let (survey, _) = self.survey(observers).await;
        if survey.servers.is_empty() {
            let errors: String = survey.errors.iter().take(3).map(|error| format!("; {error}")).collect();
            return Some(Err(format!("no observer serves an MDT of {}{errors}", self.intake.fsname)));
        }
        let counters = self.intake.predecessors.sent_counts(&survey.copytools).filter(|_| round.is_urgent);
        if let Some((before, at)) = &history.counters
            && counters.as_ref() == Some(before)
            && at.elapsed() < MAX_COUNTER_AGE
        {
            return None;
        }
        history.counters = None;
        let active = Source::Observers { observers, survey: &survey, lists: &[List::ActiveRequests] };
        let all =
            Source::Observers { observers, survey: &survey, lists: &[List::ActiveRequests, List::Actions] };
        if round.is_urgent {
            // Up to Lustre 2.17.0, a dead predecessor stays registered until an MDT sends it a request. That can take
            // days, so an administrator's request must not depend on it.
            let source = if is_requested { all } else { active };
            let result = self.reconcile(source, round, history).await;
            if round.is_settled && result.as_ref().is_ok_and(|done| !done.needs_follow_up) {
                history.counters = counters.zip(Some(Instant::now()));
            }
            return Some(result);
        }
        let result = self.reconcile(all, round, history).await;
        if result.is_err() {
            // A request log that is too long to read must not prevent adoption. The first error is reported.
            let _ = self.reconcile(active, round, history).await;
        }
        Some(result)
    }

    /// Streams one listing to the core, and waits for its report.
    async fn reconcile(
        &self,
        source: Source<'_>,
        round: &Round,
        history: &mut History,
    ) -> Result<Done, String> {
        let (name, survey) = match source {
            Source::Command(_) => ("reconcile_command", None),
            Source::Observers { survey, .. } => ("observers", Some(survey)),
        };
        let plan = Plan {
            source: name.to_owned(),
            all_mdts: survey.is_some_and(|survey| self.intake.covers_all_mdts(survey.copytools.mdts())),
            whose: None,
            is_settled: round.is_settled,
            has_active_requests: survey.is_some(),
        };
        let (listing, mut session) = Session::begin(&self.intake, plan);
        let (ask, reply) = self.shell.reconcile(listing);
        let step = async |step| {
            self.shell.reconcile_step(ask, step);
            // Let other tasks run between steps.
            tokio::task::yield_now().await;
        };
        let limit = round.settings.timeout;
        let began = Instant::now();
        let mut result = read(source, limit, async |bytes: &[u8]| {
            for part in session.push(bytes) {
                step(part).await;
            }
        })
        .await;
        history.took += began.elapsed();
        let mut surveyed = survey.into_iter().flat_map(|survey| survey.copytools.mdts());
        if let (Ok(()), Some(index)) = (&result, surveyed.find(|index| !session.has_mdt(**index))) {
            result = Err(format!("MDT {index} was unmounted before its lists could be read"));
        }
        if let Err(error) = result {
            step(Reconcile::Abort(error.clone())).await;
            return Err(error);
        }
        let (steps, tunables) = session.end();
        for last in steps {
            step(last).await;
        }
        self.learn(&tunables);
        match timeout(limit, reply).await {
            Ok(Ok(OperatorReply::Reconciled(report))) => {
                Ok(Done { needs_follow_up: session.conclude(&report), report: *report })
            }
            Ok(Ok(OperatorReply::Refused(reason))) => Err(reason),
            Ok(_) => Err("the daemon is stopping".to_owned()),
            Err(_) => Err(format!("an MDT did not confirm the differences within {} s", limit.as_secs())),
        }
    }

    /// Keeps the MDTs' locations and settings up to date, and requests a listing when they change.
    async fn follow_observers(&self) {
        let mut previous = Tunables::default();
        loop {
            if let Some(observers) = self.intake.observers() {
                let (survey, has_moved) = self.survey(&observers).await;
                let control = |tunables: &Tunables| -> Vec<_> {
                    tunables.mdts().values().map(|mdt| (mdt.control, mdt.max_requests)).collect()
                };
                if has_moved || control(&previous) != control(&survey.tunables) {
                    self.intake.wake.notify_one();
                }
                previous = survey.tunables;
            }
            tokio::time::sleep(SURVEY_INTERVAL).await;
        }
    }

    /// Reads the settings from all observers. Also returns whether an MDT has appeared or moved.
    async fn survey(&self, observers: &Arc<Observers>) -> (Survey, bool) {
        let survey = observers.survey().await;
        let now = Instant::now();
        self.learn(&survey.tunables);
        self.intake.predecessors.update_retired(&survey.copytools, now);
        let has_moved = self.intake.state.lock().coverage.update(survey.served(), survey.errors.clone(), now);
        (survey, has_moved)
    }

    async fn follow_local_tunables(&self) {
        loop {
            let fsname = self.intake.fsname().to_owned();
            // Reading sysfs takes kernel locks and may block.
            match tokio::task::spawn_blocking(move || Tunables::read_here(&fsname)).await {
                Ok(Ok(found)) => self.learn(&found),
                Ok(Err(error)) => tracing::debug!("cannot read the tunables of local MDTs: {error}"),
                Err(_) => {}
            }
            tokio::time::sleep(SYSFS_POLL_INTERVAL).await;
        }
    }

    fn learn(&self, found: &Tunables) {
        if let Some(timeout) = self.intake.learn(found) {
            self.shell.handle(Event::RequestTimeout(timeout));
        }
    }
}

async fn sleep_until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time.into()).await,
        None => std::future::pending().await,
    }
}

/// Passes a listing to `take` in parts. After an error, the parts must not be trusted.
async fn read(source: Source<'_>, limit: Duration, mut take: impl AsyncFnMut(&[u8])) -> Result<(), String> {
    let (observers, survey, lists) = match source {
        Source::Command(argv) => {
            return command::run(argv, limit, take).await.map_err(|error| error.to_string());
        }
        Source::Observers { observers, survey, lists } => (observers, survey, lists),
    };
    let deadline = tokio::time::Instant::now() + limit;
    for list in lists {
        for (address, _) in &survey.servers {
            let read = tokio::time::timeout_at(deadline, observers.read(address, *list, &mut take)).await;
            let timed_out = |_| {
                Err(format!("the lists were not read within {} s (reconcile_timeout_sec)", limit.as_secs()))
            };
            read.unwrap_or_else(timed_out).map_err(|error| format!("observer {address}: {error}"))?;
        }
    }
    Ok(())
}
