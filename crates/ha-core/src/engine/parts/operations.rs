//! Operations that were sent to agents and have not completed: operations on resources, queries and job
//! steps.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::{Epoch, HostId, ManagerRun, OperationId, ReplyToken, ResourceId};
use coordinatool_ha_api::ocf::Outcome;
use coordinatool_ha_model::protocol::{Action, Refusal};
use coordinatool_ha_model::storage::StorageName;

use super::answers::QueryTopic;
use super::resources::DefinitionId;
use super::service_nodes::NidSource;

/// An operation on a resource that has no result yet.
#[derive(Debug, Clone)]
pub(crate) struct PendingOperation {
    pub host: HostId,
    pub definition: DefinitionId,
    pub action: Action,
    pub at: Mono,
}

/// The receiver of a query's answer.
#[derive(Debug)]
pub(crate) enum QueryOrigin {
    Operator(ReplyToken),
    /// The topic of the query, and when it was sent.
    Jobs(QueryTopic, Mono),
    ServiceNodes(NidSource),
    /// The check of the multi-mount protection on the queried host.
    Protection,
}

/// Why a query has no answer.
#[derive(Debug)]
pub(crate) enum QueryError {
    Failed { host: HostId, outcome: Outcome, reason: String },
    Refused { host: HostId, refusal: Refusal },
    Disconnected { host: HostId },
}

impl fmt::Display for QueryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // The exit code of a query carries no information, so it is omitted if there is a message.
            Self::Failed { host, outcome: Outcome::Exited(_), reason } if !reason.is_empty() => {
                write!(f, "{host}: {reason}")
            }
            Self::Failed { host, outcome, reason } => write!(f, "{host}: {}", outcome.with_reason(reason)),
            Self::Refused { host, refusal } => write!(f, "{host}: the agent refused the query: {refusal}"),
            Self::Disconnected { host } => write!(f, "lost the connection to {host} during the query"),
        }
    }
}

/// A job step that may still have processes.
#[derive(Debug)]
pub(crate) struct UnfinishedChange {
    pub host: HostId,
    /// The name of the operation. It holds the serial of the device, if the change has one.
    pub name: ResourceId,
    /// The path of the device. The path still identifies the target after a reload has dropped or changed the
    /// target's serial.
    pub storage: Option<StorageName>,
    /// The serials of the disks of a pool that is being created.
    pub members: Vec<String>,
}

/// All operations on connected hosts. Those of a host are forgotten when its connection ends.
#[derive(Debug, Default)]
pub(crate) struct Operations {
    last_number: u64,
    pending: BTreeMap<OperationId, PendingOperation>,
    queries: BTreeMap<OperationId, (HostId, QueryOrigin)>,
    changes: BTreeMap<OperationId, UnfinishedChange>,
}

/// Read-only accessors.
impl Operations {
    pub(crate) fn pending(&self) -> &BTreeMap<OperationId, PendingOperation> {
        &self.pending
    }

    /// Returns the unfinished job steps, including those that another manager requested.
    pub(crate) fn changes(&self) -> &BTreeMap<OperationId, UnfinishedChange> {
        &self.changes
    }

    /// The number that the next operation will get.
    pub(crate) fn next_number(&self) -> u64 {
        self.last_number + 1
    }
}

/// State transitions.
impl Operations {
    pub(crate) fn allocate_id(&mut self, epoch: Epoch, run: ManagerRun) -> OperationId {
        self.last_number += 1;
        OperationId { epoch, run, number: self.last_number }
    }

    pub(crate) fn operation_sent(&mut self, id: OperationId, sent: PendingOperation) {
        self.pending.insert(id, sent);
    }

    /// Removes a pending operation. Returns it only if it was sent to the host that reports its completion.
    pub(crate) fn take_pending(&mut self, id: OperationId, host: &HostId) -> Option<PendingOperation> {
        self.pending.remove(&id).filter(|sent| sent.host == *host)
    }

    pub(crate) fn abandon_pending(&mut self, host: &HostId) {
        self.pending.retain(|_, sent| sent.host != *host);
    }

    pub(crate) fn query_sent(&mut self, id: OperationId, host: HostId, origin: QueryOrigin) {
        self.queries.insert(id, (host, origin));
    }

    pub(crate) fn end_query(&mut self, id: OperationId) -> Option<(HostId, QueryOrigin)> {
        self.queries.remove(&id)
    }

    /// Removes the queries to a host, and returns their receivers in the order of sending.
    pub(crate) fn abandon_queries(&mut self, host: &HostId) -> Vec<QueryOrigin> {
        let lost = self.queries.iter().filter(|(_, (queried, _))| queried == host);
        let lost: Vec<OperationId> = lost.map(|(id, _)| *id).collect();
        lost.iter().filter_map(|id| self.queries.remove(id)).map(|(_, origin)| origin).collect()
    }

    /// Records a job step that was just sent, or that an agent reported during the epoch registration.
    pub(crate) fn change_begun(&mut self, id: OperationId, change: UnfinishedChange) {
        self.changes.insert(id, change);
    }

    /// Records that a job step has exited but left processes. An existing entry is kept, because it names the
    /// device.
    pub(crate) fn change_left_processes(&mut self, id: OperationId, host: HostId, name: ResourceId) {
        self.changes.entry(id).or_insert(UnfinishedChange { host, name, storage: None, members: Vec::new() });
    }

    /// Removes a job step whose last process has exited. Returns false if the step was not known.
    pub(crate) fn end_change(&mut self, id: OperationId) -> bool {
        self.changes.remove(&id).is_some()
    }

    /// Returns true if the host had unfinished changes.
    pub(crate) fn abandon_changes(&mut self, host: &HostId) -> bool {
        let before = self.changes.len();
        self.changes.retain(|_, change| change.host != *host);
        self.changes.len() < before
    }

    /// Extends the timeouts of pending operations by `length`, the time for which the manager was stalled.
    pub(crate) fn manager_paused(&mut self, length: Duration) {
        for sent in self.pending.values_mut() {
            sent.at += length;
        }
    }
}
