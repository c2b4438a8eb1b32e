//! How others talk to the running manager: the API, signals.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coordinatool_ha_core::election::Member;
use coordinatool_ha_core::engine::Engine;
use coordinatool_ha_model::command::{Accepted, Command, Denied, DeniedKind};
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::ids::{CommandId, HostId};
use coordinatool_ha_model::jobs::task::Query;
use coordinatool_ha_model::state::Event;
use coordinatool_ha_model::status::{CommandStatus, Status};
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, oneshot, watch};

/// The manager does not answer any more: it is stopping.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the manager is stopping")]
pub struct Stopping;

/// What a standby knows.
#[derive(Debug, Clone, Default)]
pub(crate) struct Leadership {
    /// Who led when etcd answered last.
    pub leader: Option<Member>,
    /// Why it could not take over now.
    pub trouble: Option<String>,
}

/// Which events are wanted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventFilter {
    /// Later than this (wall clock, nanoseconds). `None`: since the list was last cleared.
    pub since: Option<i64>,
    /// Of this object, or on this host.
    pub object: Option<String>,
    /// Recorded after the loop had recorded so many. Clocks may be set back; this number only grows.
    pub after: Option<u64>,
    /// The newest so many.
    pub limit: usize,
}

/// Everything at one moment, and the same as it goes to clients: made once for all who ask at that moment.
#[derive(Debug)]
pub struct Snapshot {
    /// Everything.
    pub status: Status,
    /// How often each kind of event was recorded since the manager began.
    pub happened: BTreeMap<String, u64>,
    written: OnceLock<Vec<u8>>,
    revision: OnceLock<u32>,
}

impl Snapshot {
    pub(super) fn new(status: Status, happened: BTreeMap<String, u64>) -> Self {
        Self { status, happened, written: OnceLock::new(), revision: OnceLock::new() }
    }

    /// The number that `of` gives it, which must be the same for all.
    pub fn revision(&self, of: impl FnOnce(&Status) -> u32) -> u32 {
        *self.revision.get_or_init(|| of(&self.status))
    }

    /// What `write` makes of it, which must be the same for all.
    pub fn written(&self, write: impl FnOnce(&Status) -> Vec<u8>) -> &[u8] {
        self.written.get_or_init(|| write(&self.status))
    }
}

/// A question to the loop.
pub(super) enum Ask {
    Status(oneshot::Sender<Arc<Snapshot>>),
    Events(EventFilter, oneshot::Sender<(Vec<Event>, u64)>),
    Read(Box<dyn FnOnce(&Engine) + Send>),
    Query(HostId, Box<Query>, oneshot::Sender<Result<String, Denied>>),
    Do(Order, oneshot::Sender<Result<Accepted, Denied>>),
}

/// What an operator wants done.
#[derive(Debug)]
pub struct Order {
    /// What.
    pub command: Command,
    /// Who wants it.
    pub by: String,
    /// Why.
    pub reason: Option<String>,
    /// Only say what would happen.
    pub dry_run: bool,
}

/// A way to the running manager. Clones are the same way.
#[derive(Debug, Clone)]
pub struct Manager {
    asks: mpsc::Sender<Ask>,
    changes: watch::Receiver<u64>,
}

impl Manager {
    pub(super) fn new(asks: mpsc::Sender<Ask>, changes: watch::Receiver<u64>) -> Self {
        Self { asks, changes }
    }

    async fn ask<T>(&self, question: impl FnOnce(oneshot::Sender<T>) -> Ask) -> Result<T, Stopping> {
        let (sender, answer) = oneshot::channel();
        self.asks.send(question(sender)).await.map_err(|_| Stopping)?;
        answer.await.map_err(|_| Stopping)
    }

    /// Everything at this moment.
    ///
    /// # Errors
    /// When the manager is stopping; so for all of these.
    pub async fn status(&self) -> Result<Arc<Snapshot>, Stopping> {
        self.ask(Ask::Status).await
    }

    /// Events, oldest first, and how many the loop has recorded.
    ///
    /// # Errors
    /// See [`Manager::status`].
    pub async fn events(&self, filter: EventFilter) -> Result<(Vec<Event>, u64), Stopping> {
        self.ask(|answer| Ask::Events(filter, answer)).await
    }

    /// How far a command is.
    ///
    /// # Errors
    /// See [`Manager::status`].
    pub async fn command(&self, id: CommandId) -> Result<Option<CommandStatus>, Stopping> {
        self.read(move |engine| engine.command_status(id)).await
    }

    /// The configuration in force.
    ///
    /// # Errors
    /// See [`Manager::status`].
    pub async fn config(&self) -> Result<Config, Stopping> {
        self.read(|engine| engine.config().clone()).await
    }

    /// What `read` makes of the engine. It must be quick: the loop waits for it.
    ///
    /// # Errors
    /// See [`Manager::status`].
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Engine) -> T + Send + 'static,
    ) -> Result<T, Stopping> {
        self.ask(|answer| Ask::Read(Box::new(|engine| drop(answer.send(read(engine)))))).await
    }

    /// Asks the agent of a host.
    ///
    /// # Errors
    /// When there is no such host, it is not connected, its agent is too old, or the query fails. The message names the host.
    pub async fn query<T: DeserializeOwned>(&self, host: &HostId, query: Query) -> Result<T, Denied> {
        let denied = |message| Denied { kind: DeniedKind::Conflict, message };
        let answer = self.ask(|answer| Ask::Query(host.clone(), Box::new(query), answer)).await;
        let answer = answer.map_err(|stopping| denied(stopping.to_string()))??;
        serde_json::from_str(&answer).map_err(|error| denied(format!("the answer of {host}: {error}")))
    }

    /// Asks the agents of several hosts the same, side by side. The answers are in the order of the hosts.
    pub async fn query_all<T: DeserializeOwned + Send + 'static>(
        &self,
        hosts: impl IntoIterator<Item = HostId>,
        query: &Query,
    ) -> Vec<(HostId, Result<T, Denied>)> {
        self.query_all_within(hosts, query, Duration::MAX).await
    }

    /// The same for who cannot wait as long as a query may take.
    pub async fn query_all_within<T: DeserializeOwned + Send + 'static>(
        &self,
        hosts: impl IntoIterator<Item = HostId>,
        query: &Query,
        patience: Duration,
    ) -> Vec<(HostId, Result<T, Denied>)> {
        let ask = |host: HostId| {
            let manager = self.clone();
            let query = query.clone();
            tokio::spawn(async move {
                let answer = tokio::time::timeout(patience, manager.query(&host, query)).await;
                let late = |_| {
                    let message = format!("no answer within {} s", patience.as_secs());
                    Err(Denied { kind: DeniedKind::Conflict, message })
                };
                (host, answer.unwrap_or_else(late))
            })
        };
        let asked: Vec<_> = hosts.into_iter().map(ask).collect();
        let mut answers = Vec::new();
        for one in asked {
            answers.extend(one.await);
        }
        answers
    }

    /// Has something done. The answer comes when what was decided is durable; the command goes on whether anybody waits
    /// for it or not.
    ///
    /// # Errors
    /// See [`Manager::status`].
    pub async fn order(&self, order: Order) -> Result<Result<Accepted, Denied>, Stopping> {
        self.ask(|answer| Ask::Do(order, answer)).await
    }

    /// Counts what happens, for those who wait for something.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.clone()
    }
}
