//! Performs the I/O of the election. This code runs on the main thread, so a daemon whose event loop hangs
//! stops renewing its lease. The calls to redis and to Lustre each have a thread, because they block.
//!
//! An *exchange* is one call to redis, which reads the lease and may replace it. The *epoch locks* are locks
//! on one file in Lustre. The election's code calls that file the *witness*.

use std::cell::{Cell, RefCell};
use std::io;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_core::failover::{
    Config, Effect, Election, Epoch, Event, Interruption, SwitchoverError, Term,
};
use coordinatool_hsm_protocol::failover::Exchange;
use coordinatool_hsm_store::Tenure;
use coordinatool_hsm_store::redis::LeaseClient;
use coordinatool_lustre::epoch_locks::EpochLocks;
use coordinatool_system::clock::Clock;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Notify, watch};

use super::View;

/// How long an exiting daemon waits for redis to confirm the release of its lease. If the lease is not
/// released, a standby must wait for the timeout.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// A longer time between two events means that the process was not running.
const PAUSE_THRESHOLD: Duration = Duration::from_secs(2);

/// A decision of the election that the daemon must act on.
#[derive(Debug)]
pub(crate) enum Decision {
    Lead(Term, Tenure),
    AllowRemoves(bool),
    /// The term's tenure has already ended.
    Interrupt(Interruption),
    HandOver(String),
}

/// The receiving ends of an [`Elector`].
pub(crate) struct Receivers {
    /// Pass this to [`Elector::run`].
    pub results: UnboundedReceiver<Event>,
    pub decisions: UnboundedReceiver<Decision>,
}

/// Feeds events to the election and carries out its effects.
pub(crate) struct Elector {
    clock: Clock,
    election: RefCell<Election>,
    last_step: Cell<Mono>,
    /// The tenure of the current or last term.
    tenure: RefCell<Option<Tenure>>,
    exchanges: Sender<Exchange>,
    epoch_checks: Option<Sender<Option<Epoch>>>,
    decisions: UnboundedSender<Decision>,
    view: watch::Sender<View>,
    /// Notified after each event, which may have changed the next deadline.
    has_stepped: Notify,
}

impl Elector {
    /// Starts the threads. `redis_name` describes the server in error messages.
    ///
    /// Also runs the first step of the election. Later steps happen only while `run` is polled with the
    /// returned `results`.
    pub(crate) fn start(
        config: Config,
        clock: Clock,
        mut lease: LeaseClient,
        redis_name: String,
        epoch_locks: Option<EpochLocks>,
    ) -> io::Result<(Self, Receivers)> {
        // One thread renews and reads the lease in redis, and one checks the epoch locks in Lustre. Both
        // report their results as events.
        let (report, results) = unbounded_channel();
        let exchanges = spawn_worker("lease", report.clone(), move |exchange| {
            Event::Exchanged(lease.exchange(&exchange).map_err(|error| format!("{redis_name}: {error}")))
        })?;
        let epoch_checks = match epoch_locks {
            Some(mut epoch_locks) => Some(spawn_worker("witness", report, move |epoch| {
                Event::Witnessed(epoch_locks.lock_and_find_highest(epoch).map_err(|error| error.to_string()))
            })?),
            None => None,
        };

        let (decision_sender, decisions) = unbounded_channel();
        let elector = Self {
            clock,
            election: RefCell::new(Election::new(config, clock.now().mono)),
            last_step: Cell::new(clock.now().mono),
            tenure: RefCell::new(None),
            exchanges,
            epoch_checks,
            decisions: decision_sender,
            view: watch::Sender::default(),
            has_stepped: Notify::new(),
        };

        elector.handle(Event::Tick);
        Ok((elector, Receivers { results, decisions }))
    }

    /// Passes events to the election forever: the results of the worker threads, and a tick at each deadline.
    pub(crate) async fn run(&self, mut results: UnboundedReceiver<Event>) -> ! {
        loop {
            let deadline = self.election.borrow().next_deadline();
            tokio::select! {
                Some(event) = results.recv() => self.handle(event),
                () = self.clock.sleep_until(deadline.unwrap_or(Mono::MAX)) => self.handle(Event::Tick),
                () = self.has_stepped.notified() => {}
            }
        }
    }

    /// Passes an event to the election and carries out its effects.
    pub(crate) fn handle(&self, event: Event) {
        let now = self.clock.now();
        let mut effects = Vec::new();
        // After this process was paused, the peers and Lustre only seem unresponsive, because this daemon was
        // not reading their replies.
        let was_paused = now.mono.since(self.last_step.replace(now.mono)) >= PAUSE_THRESHOLD;

        let mut election = self.election.borrow_mut();
        election.handle(now, event, &mut effects);
        effects.into_iter().for_each(|effect| self.carry_out(effect));

        let new = View { status: election.status(now.mono), other_active: election.other_active(now.mono) };
        self.view.send_if_modified(|view| {
            if !was_paused {
                log_changes(view, &new);
            }
            let changed = *view != new;
            *view = new;
            changed
        });
        self.has_stepped.notify_waiters();
    }

    /// Carries out an effect. Sending on the channels cannot fail, because each receiver lives as long as
    /// this elector is used.
    fn carry_out(&self, effect: Effect) {
        match effect {
            Effect::Exchange(exchange) => drop(self.exchanges.send(exchange)),
            Effect::CheckWitness(epoch) => {
                if let Some(checks) = &self.epoch_checks {
                    let _ = checks.send(epoch);
                }
            }
            Effect::Extend(until) => {
                if let Some(tenure) = &*self.tenure.borrow() {
                    tenure.extend(until);
                }
            }
            Effect::Lead(term) => self.begin_term(term),
            Effect::Interrupt(reason) => self.interrupt_term(reason),
            Effect::AllowRemoves(allowed) => self.send_decision(Decision::AllowRemoves(allowed)),
            Effect::HandOver(standby) => self.send_decision(Decision::HandOver(standby)),
        }
    }

    fn begin_term(&self, term: Term) {
        let tenure =
            Tenure::new(term.epoch, term.intact, term.redis_process.clone(), self.clock, term.valid_until);
        self.tenure.replace(Some(tenure.clone()));
        self.send_decision(Decision::Lead(term, tenure));
    }

    fn interrupt_term(&self, reason: Interruption) {
        // End the term's permission to act here. The term then stops writing and dispatching even before it
        // receives `Decision::Interrupt`.
        if let Some(tenure) = &*self.tenure.borrow() {
            tenure.end();
        }
        self.send_decision(Decision::Interrupt(reason));
    }

    fn send_decision(&self, decision: Decision) {
        let _ = self.decisions.send(decision);
    }

    pub(crate) fn view(&self) -> watch::Receiver<View> {
        self.view.subscribe()
    }

    /// See [`Election::successor`].
    pub(crate) fn successor(&self, wanted: Option<&str>) -> Result<String, SwitchoverError> {
        self.election.borrow().successor(self.clock.now().mono, wanted)
    }

    /// Completes the release of the lease and deletes this daemon's member record. [`Self::run`] must be
    /// running.
    pub(crate) async fn leave(&self) {
        self.handle(Event::Leave);
        let left = async {
            while !self.election.borrow().has_left() {
                self.has_stepped.notified().await;
            }
        };
        if tokio::time::timeout(LEAVE_TIMEOUT, left).await.is_err() {
            tracing::warn!(
                "redis has not confirmed that this daemon is leaving; the other daemons will notice its \
                 exit only after a timeout"
            );
        }
    }
}

/// Starts a thread that reports the result of `work` for each job. It exits when the returned sender is
/// dropped.
fn spawn_worker<Job: Send + 'static>(
    name: &str,
    report: UnboundedSender<Event>,
    mut work: impl FnMut(Job) -> Event + Send + 'static,
) -> io::Result<Sender<Job>> {
    let (jobs, queue) = channel();
    let run = move || queue.into_iter().try_for_each(|job| report.send(work(job)).ok());
    coordinatool_system::threads::spawn(name, run)?;
    Ok(jobs)
}

/// Logs the changes that an administrator needs to reconstruct an incident.
fn log_changes(old: &View, new: &View) {
    match (&old.status.redis_error, &new.status.redis_error) {
        (None, Some(error)) => tracing::error!("failover: cannot access the lease: {error}"),
        (Some(_), None) => tracing::warn!("failover: the lease in redis is accessible again"),
        _ => {}
    }

    if new.status.redis_error.is_some() || new.status.starting {
        return;
    }

    for daemon in &new.status.daemons {
        let before = old.status.daemons.iter().find(|before| before.name == daemon.name);
        let was_healthy = before.is_none_or(|before| before.healthy);
        match &daemon.problem {
            Some(problem) if was_healthy => {
                tracing::warn!("failover: {} is not healthy: {problem}", daemon.name)
            }
            None if !was_healthy => tracing::info!("failover: {} is healthy again", daemon.name),
            _ => {}
        }
    }
}
