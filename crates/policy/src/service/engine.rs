//! The state that the threads of the service share. No lock is held during I/O.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::probe::ChangelogFault;
use coordinatool_policy_api::protections::EmptyProtection;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::alerts::StartTimes;
use coordinatool_policy_core::config::Config;
use coordinatool_policy_core::ports::{Clock, Error};
use coordinatool_policy_index::PassQueue;
use coordinatool_policy_lustre::Lustre;
use parking_lot::Mutex;

use super::api::Previews;
use super::children::Children;
use super::health::Health;
use super::settings::Clients;
use super::term::Term;
use crate::setup::SystemClock;

/// The timeout for reading the index. It is shorter than the timeouts of the web UI and of Prometheus, so
/// that they receive the alert about an index that hangs.
const QUERY_TIMEOUT: Duration = Duration::from_secs(7);
/// The timeout for storing a command in the index. It is shorter than the timeout of `ctool`.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone)]
pub(super) enum Role {
    /// The engine is starting, or cannot become active.
    Inactive,
    /// Another engine is active. The text names that engine.
    Standby(String),
    Active(Weak<Term>),
}

pub(super) struct Engine {
    pub policy_path: PathBuf,
    pub lustre: Lustre,
    pub clock: SystemClock,
    pub started: Timestamp,
    pub health: Health,
    pub role: Mutex<Role>,
    pub reload_error: Mutex<Option<String>>,
    /// Why the engine runs without rules.
    pub rules_error: Mutex<Option<String>>,
    /// The paths and pools that the policy protects, but that matched nothing when they were last checked.
    pub empty_protections: Mutex<Vec<EmptyProtection>>,
    /// The changelogs whose last probe has failed.
    pub changelog_faults: Mutex<BTreeMap<MdtIndex, ChangelogFault>>,
    /// The files that were last found in the quarantine while the policy had no purge rule.
    pub abandoned_files: Mutex<u64>,
    pub alert_starts: Mutex<StartTimes>,
    pub queries: IndexCalls,
    /// Commands read, change and write one document, so they must not overlap.
    pub commands: IndexCalls,
    /// Reports have their own queue of calls, so that a long report does not delay the status.
    pub reports: IndexCalls,
    pub previews: Previews,
    pub children: Children,
    pub passes: PassQueue,
    /// Watermark rules have their own queue for passes over the index, so that a full OST does not wait for
    /// the passes of all other rules.
    pub watermark_passes: PassQueue,
    /// Held during each step of a purge rule. Otherwise two rules could work at the same time, and each would
    /// purge enough files to reach the watermark.
    pub purge_turn: Mutex<()>,
    config: Mutex<Arc<Config>>,
    clients: Mutex<Arc<Clients>>,
}

impl Engine {
    pub(super) fn new(policy_path: PathBuf, config: Config, lustre: Lustre, clients: Clients) -> Self {
        let clock = SystemClock::default();
        Self {
            policy_path,
            lustre,
            clock,
            started: clock.now().into(),
            health: Health::default(),
            role: Mutex::new(Role::Inactive),
            reload_error: Mutex::default(),
            rules_error: Mutex::default(),
            empty_protections: Mutex::default(),
            changelog_faults: Mutex::default(),
            abandoned_files: Mutex::default(),
            alert_starts: Mutex::default(),
            queries: IndexCalls::new(QUERY_TIMEOUT),
            commands: IndexCalls::new(COMMAND_TIMEOUT),
            reports: IndexCalls::new(COMMAND_TIMEOUT),
            previews: Previews::default(),
            children: Children::default(),
            passes: PassQueue::default(),
            watermark_passes: PassQueue::default(),
            purge_turn: Mutex::default(),
            config: Mutex::new(Arc::new(config)),
            clients: Mutex::new(Arc::new(clients)),
        }
    }

    pub(super) fn role(&self) -> Role {
        self.role.lock().clone()
    }

    pub(super) fn config(&self) -> Arc<Config> {
        Arc::clone(&self.config.lock())
    }

    pub(super) fn clients(&self) -> Arc<Clients> {
        Arc::clone(&self.clients.lock())
    }

    /// Asynchronous code must use this in place of [`Self::clients`]. After a reload, such code could hold
    /// the last reference to the old clients. The S3 clients own async runtimes, which must not be dropped in
    /// asynchronous code.
    pub(super) fn destination_names(&self) -> Vec<String> {
        self.clients.lock().archives.destination_names()
    }

    pub(super) fn reconfigure(&self, config: Config, clients: Clients) {
        *self.config.lock() = Arc::new(config);
        *self.clients.lock() = Arc::new(clients);
    }
}

/// Gives asynchronous code access to the index. Calls run one at a time, so a database that hangs occupies
/// only one thread.
pub(super) struct IndexCalls {
    turn: Arc<tokio::sync::Mutex<()>>,
    timeout: Duration,
}

impl IndexCalls {
    fn new(timeout: Duration) -> Self {
        Self { turn: Arc::default(), timeout }
    }

    /// A call that has started continues after the timeout.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        term: Weak<Term>,
        call: impl FnOnce(&Term) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let result = tokio::time::timeout(self.timeout, async {
            let turn = Arc::clone(&self.turn).lock_owned().await;
            let task = tokio::task::spawn_blocking(move || {
                let _turn = turn;
                call(term.upgrade().ok_or(Error::Superseded)?.as_ref())
            });
            task.await
        });
        match result.await {
            Ok(Ok(result)) => result,
            _ => Err(Error::Index(format!("the index did not respond within {} s", self.timeout.as_secs()))),
        }
    }
}
