//! Starts and ends the periods (terms) in which this engine is active, applies reloads, and keeps one worker
//! running for each job.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use coordinatool_base::error::Context;
use coordinatool_policy_core::documents::Controls;
use coordinatool_policy_core::ports::{Actions, Error, Index, Result};

use super::engine::{Engine, Role};
use super::job::Job;
use super::settings;
use super::term::{StartOutcome, Term};
use super::worker::{MAX_STEP_TIME, Workers};

const NAME: &str = "engine";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// An engine that cannot read its index for this long releases its claim on the file system, because a
/// standby may be able to read the index.
const MAX_INDEX_OUTAGE: Duration = Duration::from_secs(30);
/// The time between two attempts to load invalid rules. A retry can succeed without an edit, for example if
/// the name service was down at boot.
const RULES_RETRY_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Reload;

struct Active {
    term: Arc<Term>,
    index_failed_since: Option<Instant>,
}

struct Supervisor {
    engine: Arc<Engine>,
    active: Option<Active>,
    workers: Workers,
    rules_tried: Instant,
}

/// The thread stops all workers and ends when the sender of `reloads` is dropped.
pub(super) fn spawn(engine: Arc<Engine>, reloads: Receiver<Reload>) -> io::Result<JoinHandle<()>> {
    coordinatool_system::threads::spawn("supervisor", move || {
        let mut supervisor = Supervisor {
            engine: Arc::clone(&engine),
            active: None,
            workers: Workers::default(),
            rules_tried: Instant::now(),
        };
        loop {
            let result = engine.health.watch(NAME, MAX_STEP_TIME, || supervisor.step());
            engine.health.set_error(NAME, result.err().map(|error| error.to_string()));
            match reloads.recv_timeout(CHECK_INTERVAL) {
                Ok(Reload) => engine.health.watch(NAME, MAX_STEP_TIME, || supervisor.reload()),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return supervisor.workers.stop_all(),
            }
        }
    })
}

impl Supervisor {
    fn step(&mut self) -> coordinatool_base::error::Result {
        if self.active.take_if(|active| active.term.has_ended()).is_some() {
            *self.engine.role.lock() = Role::Inactive;
            self.workers.stop_all();
            return Ok(());
        }

        self.retry_rules();
        if self.active.is_none() {
            self.try_activate().inspect_err(|_| *self.engine.role.lock() = Role::Inactive)?;
        }
        let Some(active) = &mut self.active else { return Ok(()) };

        // The jobs change with the policy and with the set of MDTs.
        let jobs = Job::all(&self.engine, &active.term);
        self.workers.stop_others(&jobs);
        self.workers.start_missing(jobs, &self.engine, &active.term).context("cannot start a thread")?;

        match active.check(&self.engine) {
            Err(error @ Error::Superseded) => active.term.end(error),
            result => result?,
        }
        Ok(())
    }

    fn try_activate(&mut self) -> Result<()> {
        let role = match Term::try_start(&self.engine)? {
            StartOutcome::Started(term) => {
                tracing::info!("this is the active policy engine of {}", self.engine.lustre.fsname());
                let active = self.active.insert(Active { term, index_failed_since: None });
                Role::Active(Arc::downgrade(&active.term))
            }
            StartOutcome::Standby(reason) => {
                if !matches!(self.engine.role(), Role::Standby(previous) if previous == reason) {
                    tracing::info!("waiting as a standby: {reason}");
                }
                Role::Standby(reason)
            }
        };
        *self.engine.role.lock() = role;
        Ok(())
    }

    fn retry_rules(&mut self) {
        if self.engine.rules_error.lock().is_none() || self.rules_tried.elapsed() < RULES_RETRY_INTERVAL {
            return;
        }
        self.rules_tried = Instant::now();
        if settings::reload(&self.engine).is_ok() {
            *self.engine.reload_error.lock() = None;
            tracing::info!("loaded the rules of {}", self.engine.policy_path.display());
        }
    }

    fn reload(&mut self) {
        let error = settings::reload(&self.engine).err().map(|error| settings::single_line(&error));
        self.engine.reload_error.lock().clone_from(&error);
        if let Some(active) = &self.active {
            self.workers.stop_others(&Job::all(&self.engine, &active.term));
        }
        match error {
            None => tracing::info!(reload = "complete", "reloaded {}", self.engine.policy_path.display()),
            Some(error) => {
                tracing::error!(
                    reload = "failed",
                    "cannot reload the policy; keeping the previous one: {error}"
                );
            }
        }
    }
}

impl Active {
    fn check(&mut self, engine: &Engine) -> Result<()> {
        if let Err(error) = self.term.index.document(Controls::KEY) {
            if self.index_failed_since.get_or_insert_with(Instant::now).elapsed() >= MAX_INDEX_OUTAGE {
                self.term.end(&error);
            }
            return Err(error);
        }
        self.index_failed_since = None;
        self.term.claim.confirm_still_active()?;
        self.term.add_mdts(engine.lustre.mdts()?);
        Ok(())
    }
}
