//! The handle through which the API, the notifier and the signal handlers access the running manager.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coordinatool_ha_api::command::{Accepted, Progress};
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::events::{DetailedEvent, Event};
use coordinatool_ha_api::ids::{CommandId, HostId};
use coordinatool_ha_api::status::{CommandStatus, Status};
use coordinatool_ha_core::election::Member;
use coordinatool_ha_core::engine::{AgentQuery, Engine, LATE};
use coordinatool_ha_model::command::{Command, Denied, DeniedKind, DeniedOperation};
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::jobs::task::Query;
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, oneshot, watch};

use crate::configuration::ConfigVersions;

/// The error that all requests return once the manager is shutting down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the manager is stopping")]
pub struct Stopping;

/// A standby's view of the leadership.
#[derive(Debug, Clone, Default)]
pub(crate) struct Leadership {
    /// The leader according to the last response from etcd.
    pub leader: Option<Member>,
    /// The reason why this standby could not take over at the moment.
    pub takeover_obstacle: Option<String>,
}

/// Selects events from the history.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventFilter {
    /// Only events after this wall-clock time, in nanoseconds. `None` selects those since the list was last
    /// cleared.
    pub since: Option<i64>,
    /// Only events about this object, or on the host with this name.
    pub object: Option<String>,
    /// Only events recorded after the manager's event counter had this value. Unlike the clock, the counter
    /// never goes back.
    pub after: Option<u64>,
    /// The maximum number of events. The newest are returned.
    pub limit: usize,
}

/// The cluster status at one moment. It caches its serialized form, so that concurrent requests share the
/// work.
#[derive(Debug)]
pub struct Snapshot<S = Status> {
    pub status: S,
    /// The number of events of each kind since the manager started.
    pub happened: BTreeMap<String, u64>,
    written: OnceLock<Vec<u8>>,
    revision: OnceLock<u32>,
}

impl<S> Snapshot<S> {
    pub(super) fn new(status: S, happened: BTreeMap<String, u64>) -> Self {
        Self { status, happened, written: OnceLock::new(), revision: OnceLock::new() }
    }

    /// Returns the revision number, computing it with `of` on the first call. All callers must pass the same
    /// function.
    pub fn revision(&self, of: impl FnOnce(&S) -> u32) -> u32 {
        *self.revision.get_or_init(|| of(&self.status))
    }

    /// Returns the serialized status, computing it with `write` on the first call. All callers must pass the
    /// same function.
    pub fn written(&self, write: impl FnOnce(&S) -> Vec<u8>) -> &[u8] {
        self.written.get_or_init(|| write(&self.status))
    }
}

/// A request to the manager's event loop.
pub(super) enum LoopRequest {
    Status(oneshot::Sender<Arc<Snapshot<DetailedStatus>>>),
    Events(EventFilter, oneshot::Sender<(Vec<DetailedEvent>, u64)>),
    Read(Box<dyn FnOnce(&Engine) + Send>),
    /// Answered once everything that the engine has decided so far is durable.
    Stored(oneshot::Sender<()>),
    Query(HostId, AgentQuery, oneshot::Sender<Result<String, Denied>>),
    Command(OperatorCommand, oneshot::Sender<Result<Accepted, CommandDenied>>),
}

/// A command from an operator, with the details that the history records.
#[derive(Debug)]
pub struct OperatorCommand {
    pub command: Command,
    /// The user who issued the command.
    pub by: String,
    /// The reason that the user gave.
    pub reason: Option<String>,
    /// Only report the consequences, without executing the command.
    pub dry_run: bool,
}

/// The engine's refusal of an [`OperatorCommand`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommandDenied {
    pub denied: Denied,
    /// Set if the message already names the refused operation.
    pub operation: Option<DeniedOperation>,
}

/// A handle to the running manager. Clones refer to the same manager.
///
/// Methods that return [`Stopping`] fail only when the manager is shutting down.
#[derive(Debug, Clone)]
pub struct Manager {
    requests: mpsc::Sender<LoopRequest>,
    changes: watch::Receiver<u64>,
    versions: Option<Arc<ConfigVersions>>,
}

impl Manager {
    pub(super) fn new(requests: mpsc::Sender<LoopRequest>, changes: watch::Receiver<u64>) -> Self {
        Self { requests, changes, versions: None }
    }

    pub(super) fn with_versions(self, versions: Arc<ConfigVersions>) -> Self {
        Self { versions: Some(versions), ..self }
    }

    /// Returns the object that tracks the versions of the configuration. Every reload must be applied through
    /// this object.
    pub(crate) fn versions(&self) -> Result<Arc<ConfigVersions>, Stopping> {
        self.versions.clone().ok_or(Stopping)
    }

    async fn request<T>(&self, build: impl FnOnce(oneshot::Sender<T>) -> LoopRequest) -> Result<T, Stopping> {
        let (sender, answer) = oneshot::channel();
        self.requests.send(build(sender)).await.map_err(|_| Stopping)?;
        answer.await.map_err(|_| Stopping)
    }

    /// Returns the current status of the cluster.
    pub async fn detailed_status(&self) -> Result<Arc<Snapshot<DetailedStatus>>, Stopping> {
        self.request(LoopRequest::Status).await
    }

    /// Returns the matching events, oldest first, and the current value of the event counter.
    pub async fn detailed_events(&self, filter: EventFilter) -> Result<(Vec<DetailedEvent>, u64), Stopping> {
        self.request(|reply| LoopRequest::Events(filter, reply)).await
    }

    /// Like [`Self::detailed_events`], with only the stored fields of each event.
    pub async fn events(&self, filter: EventFilter) -> Result<(Vec<Event>, u64), Stopping> {
        let (events, counter) = self.detailed_events(filter).await?;
        Ok((events.into_iter().map(|event| event.stored).collect(), counter))
    }

    /// Returns the progress of a command, or `None` if the id is unknown.
    pub async fn command(&self, id: CommandId) -> Result<Option<CommandStatus>, Stopping> {
        self.read(move |engine| engine.command_status(id)).await
    }

    /// If `command` has ended, waits until its end is durable. An operator may power off the manager's host as
    /// soon as a command has ended, and the next manager would otherwise find the command still running.
    ///
    /// Gives up when the store is late, which raises an alert of its own.
    pub(crate) async fn wait_until_stored(&self, command: &CommandStatus) -> Result<(), Stopping> {
        if matches!(command.progress, Progress::Running { .. }) {
            return Ok(());
        }
        tokio::time::timeout(LATE, self.wait_for_store()).await.unwrap_or(Ok(()))
    }

    /// Waits until all decisions so far are durable.
    pub(crate) async fn wait_for_store(&self) -> Result<(), Stopping> {
        self.request(LoopRequest::Stored).await
    }

    /// Returns the active configuration.
    pub async fn config(&self) -> Result<Config, Stopping> {
        self.read(|engine| engine.config().clone()).await
    }

    /// Calls `read` with the engine and returns its result. `read` must be fast, because it blocks the event
    /// loop.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Engine) -> T + Send + 'static,
    ) -> Result<T, Stopping> {
        self.request(|reply| LoopRequest::Read(Box::new(|engine| drop(reply.send(read(engine)))))).await
    }

    /// Sends a query to the agent on a host.
    ///
    /// # Errors
    /// Fails if the host is unknown or not connected, its agent is too old, or the query fails. The message
    /// names the host.
    pub async fn query<T: DeserializeOwned>(&self, host: &HostId, query: Query) -> Result<T, Denied> {
        self.query_agent(host, query.into()).await
    }

    async fn query_agent<T: DeserializeOwned>(&self, host: &HostId, query: AgentQuery) -> Result<T, Denied> {
        let response = self.request(|reply| LoopRequest::Query(host.clone(), query, reply)).await;
        let json = response.map_err(|stopping| conflict(stopping.to_string()))??;
        serde_json::from_str(&json)
            .map_err(|error| conflict(format!("cannot parse the response of the agent on {host}: {error}")))
    }

    /// Sends the same query to the agents on several hosts concurrently. The results are in the order of
    /// `hosts`.
    pub async fn query_all<T: DeserializeOwned + Send + 'static>(
        &self,
        hosts: impl IntoIterator<Item = HostId>,
        query: &Query,
    ) -> Vec<(HostId, Result<T, Denied>)> {
        self.query_all_within(hosts, &query.clone().into(), Duration::MAX).await
    }

    /// Like [`Self::query_all`], with a timeout for callers that cannot wait as long as a query may take.
    pub(crate) async fn query_all_within<T: DeserializeOwned + Send + 'static>(
        &self,
        hosts: impl IntoIterator<Item = HostId>,
        query: &AgentQuery,
        timeout: Duration,
    ) -> Vec<(HostId, Result<T, Denied>)> {
        let mut tasks = Vec::new();
        for host in hosts {
            let manager = self.clone();
            let query = query.clone();
            tasks.push(tokio::spawn(async move {
                let result = tokio::time::timeout(timeout, manager.query_agent(&host, query))
                    .await
                    .unwrap_or_else(|_| Err(conflict(format!("no response within {} s", timeout.as_secs()))));
                (host, result)
            }));
        }

        let mut results = Vec::new();
        for task in tasks {
            results.extend(task.await);
        }
        results
    }

    /// Submits a command, and returns once the engine's decision is durable. The command continues even if
    /// the caller stops waiting.
    pub async fn submit(
        &self,
        command: OperatorCommand,
    ) -> Result<Result<Accepted, CommandDenied>, Stopping> {
        self.request(|reply| LoopRequest::Command(command, reply)).await
    }

    /// Returns a counter that increases with every commit, so that callers can wait for changes.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.clone()
    }
}

fn conflict(message: String) -> Denied {
    Denied { kind: DeniedKind::Conflict, message }
}
