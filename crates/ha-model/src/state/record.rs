//! Records, and the state that results from them. The engine changes its durable state only by applying
//! records, so replaying them at startup reproduces that state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::events::Event;
use coordinatool_ha_api::file_system::parameters::ParameterChange;
use coordinatool_ha_api::ids::{
    BootId, CommandId, Epoch, FenceId, GroupId, HostId, Identity, ManagerId, ResourceId,
};
use coordinatool_ha_api::status::Failure;
use serde::{Deserialize, Serialize};

use super::{AbsentHost, DecisionVersions, JobRecord, Lineage, Position};
use crate::command::Goal;
use crate::jobs::job::Jobs;
use crate::protocol::ResourceSpec;
use crate::storage::StorageName;

/// The number of failures that are kept per resource.
pub const FAILURES: usize = 100;
/// The number of power change attempts that are kept per host.
pub const ATTEMPTS: usize = 50;
/// If there are more commands than this, the oldest finished commands are dropped.
pub const COMMANDS: usize = 200;

/// Records on which hosts a storage name refers to the same device. Each key is a host on which the storage
/// may be in use. Its value lists the hosts on which the name may refer to the same device as on that host.
pub type StorageScopes = BTreeMap<HostId, BTreeSet<HostId>>;

/// One change of the durable state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "snake_case")]
pub enum Record {
    /// Sets the manager's identity, which never changes, and the epoch of its new leadership.
    Reign { manager: ManagerId, epoch: Epoch },
    /// A resource may be active on a host from now on.
    Candidate {
        identity: Identity,
        /// The resource's definition for that host.
        spec: Arc<ResourceSpec>,
        host: HostId,
        /// The agent's address, which is needed if the host is later removed from the configuration.
        address: String,
        /// The agent's port.
        port: u16,
    },
    /// A resource was proven stopped on a host for which it is no longer configured.
    NoCandidate { identity: Identity, host: HostId },
    /// A storage name means different devices on different hosts.
    StorageScopes {
        storage: StorageName,
        /// The new scopes. If empty, the name means the same device on all hosts.
        scopes: StorageScopes,
    },
    /// Sets the NIDs at which clients try to reach a target.
    ServiceNodes {
        /// The target, such as `scratch-OST0003`.
        target: String,
        /// Empty if the NIDs are unknown.
        nids: Vec<String>,
    },
    /// A host's power is about to be changed.
    FenceIntent {
        id: FenceId,
        host: HostId,
        /// The name of a [`super::FenceAction`].
        action: String,
        /// The initial deadline of the attempt. Before each call to a fence device, a [`Record::FenceCall`]
        /// extends the deadline. If no such record follows, no device was called, and a new leader need not
        /// wait.
        until: i64,
        /// The attempt counts toward the limit on automatic fencing.
        automatic: bool,
        /// The initiator and the reason.
        reason: String,
        at: i64,
    },
    /// A fence device is about to be called for an attempt.
    FenceCall {
        id: FenceId,
        host: HostId,
        /// The call ends by this time at the latest (wall clock, nanoseconds). A new leader waits until then.
        until: i64,
    },
    /// The result of an attempt to change a host's power.
    FenceResult {
        id: FenceId,
        host: HostId,
        /// The host was verified to be in the requested power state.
        success: bool,
        /// A description of the result.
        result: String,
        at: i64,
    },
    /// A host may be fenced automatically again.
    Reset { host: HostId },
    /// A resource failed.
    Failed { resource: ResourceId, failure: Failure },
    /// The failures of a resource were cleared.
    Cleared { resource: ResourceId },
    /// An operator's decision about a group.
    GroupFlags {
        group: GroupId,
        /// Replaces all earlier flags.
        flags: GroupFlags,
    },
    /// An operator's decision about a host.
    HostFlags {
        host: HostId,
        /// Replaces all earlier flags.
        flags: HostFlags,
    },
    /// An operator stopped a resource, or allowed it to start again.
    ResourceStopped { resource: ResourceId, stopped: bool },
    /// Starts or ends cluster-wide maintenance.
    Maintenance {
        /// The wall-clock time at which maintenance ends. `None` ends it now.
        until: Option<i64>,
    },
    /// A host was seen alive by this manager.
    HostSeen { host: HostId },
    /// Replaces the facts about a host that is not connected.
    AbsentHost { host: HostId, facts: AbsentHost },
    /// A host that an operator had confirmed as off has responded again.
    Alive { host: HostId },
    /// The reports of a host's fence devices are not trusted until the host is reset.
    Distrusted {
        host: HostId,
        /// The name of the distrusted device, or `None` for all devices of the host.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        device: Option<String>,
        why: String,
    },
    /// A command was given, or its progress has changed.
    Command {
        id: CommandId,
        /// A description of the command.
        what: String,
        /// The operator who gave the command.
        by: String,
        /// The reason that the operator gave.
        reason: Option<String>,
        at: i64,
        progress: Progress,
    },
    /// An entry for the event history.
    Event(Event),
    /// Events up to `at` are hidden from the event list, but are kept.
    EventsCleared { at: i64 },
    /// A reading of the manager's wall clock.
    Clock {
        /// Nanoseconds since the Unix epoch.
        at: i64,
        /// The part of the clock's change that does not count as elapsed time, in nanoseconds: no manager was
        /// running, the clock was set, or the previous reading is from another machine. All deadlines move by
        /// this amount.
        shift: i64,
    },
    /// Marks the end of a batch of records in etcd.
    Batch {
        position: Position,
        /// The batch is not in etcd, because the manager is running from its local copy only.
        detached: bool,
    },
    /// The configuration for the next leader.
    Configuration {
        /// See [`crate::config::Config::source`].
        text: Option<Arc<str>>,
    },
    /// The goal of a running command, so that the next leader can complete it.
    Goal { id: CommandId, goal: Goal },
    /// Whether the next leader can expect a host to respond.
    Joined {
        host: HostId,
        /// The host's current boot, or `None` if the host is not expected to respond.
        boot: Option<BootId>,
    },
    /// Whether a host resets itself when no leader acknowledges its heartbeats.
    Watchdog {
        host: HostId,
        /// The watchdog's timing, or `None` if a reset cannot be relied on.
        armed: Option<Watchdog>,
    },
    /// etcd has lost records. The manager does not act until [`Record::Resumed`].
    WentBack {
        /// The evidence for the loss.
        why: String,
        /// The position of a batch of records that etcd has lost, if an agent has reported such a position.
        missing: Option<Position>,
    },
    /// After etcd has lost records, an operator allows the manager to act again with the state that is left.
    Resumed,
    /// A change to jobs or their results.
    Job(JobRecord),
}

/// The timing of an armed watchdog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watchdog {
    /// How long the agent keeps feeding the watchdog after an acknowledged heartbeat.
    pub lease: Duration,
    /// The time from the last feed until the hardware resets the host.
    pub timeout: Duration,
}

/// An operator's decisions about a group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupFlags {
    /// The manager does not act on the group.
    pub unmanaged: bool,
    /// The group is kept stopped.
    pub stopped: bool,
    /// The destination of an operator's move. It is cleared when the group arrives or fails over.
    pub wanted_on: Option<HostId>,
    /// The manager does not act on the group until this wall-clock time.
    pub maintenance_until: Option<i64>,
}

/// An operator's decisions about a host.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostFlags {
    /// The host may not run groups.
    pub deactivated: bool,
    /// Stricter than `deactivated`: the host may run neither groups nor clones. Its groups are stopped even
    /// if they have no other host.
    pub left: bool,
    /// The manager does not act on the host's groups until this wall-clock time.
    pub maintenance_until: Option<i64>,
}

/// An attempt to change a host's power. `ctool ha reset` deletes the attempts on a host, except those that
/// have no result yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceAttempt {
    pub id: FenceId,
    /// See [`Record::FenceIntent`].
    pub action: String,
    /// See [`Record::FenceIntent`].
    pub until: i64,
    /// See [`Record::FenceIntent`].
    pub automatic: bool,
    /// When the attempt started.
    pub at: i64,
    /// Whether the attempt succeeded, and a description. `None` while the result is unknown.
    pub result: Option<(bool, String)>,
    /// Added to `at` when the attempt's age is computed; see [`Record::Clock`].
    #[serde(default)]
    pub shift: i64,
}

/// A host on which a resource may be active.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CandidateHost {
    /// The resource's definition for that host.
    pub spec: Arc<ResourceSpec>,
    /// The address of the host's agent.
    pub address: String,
    /// The port of the host's agent.
    pub port: u16,
}

/// The durable state: the result of applying all records.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// The manager's identity. `None` if the manager has never been the leader, or has lost its state.
    pub manager: Option<ManagerId>,
    /// The last epoch.
    pub epoch: Epoch,
    /// The hosts on which each resource may be active.
    pub candidates: BTreeMap<Identity, BTreeMap<HostId, CandidateHost>>,
    /// Scopes of the storage names that mean different devices on different hosts.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub storage_scopes: BTreeMap<StorageName, StorageScopes>,
    /// The NIDs at which clients try to reach each target.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub service_nodes: BTreeMap<String, Vec<String>>,
    /// The retained fence attempts of each host, oldest first.
    pub fences: BTreeMap<HostId, Vec<FenceAttempt>>,
    /// Hosts whose fence devices are not trusted, with the reasons.
    pub distrusted: BTreeMap<HostId, String>,
    /// Individual fence devices that are not trusted, by host and device name, with the reasons.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub distrusted_devices: BTreeMap<HostId, BTreeMap<String, String>>,
    /// The highest fence attempt id used so far.
    pub last_fence: FenceId,
    /// Failures that were not cleared, oldest first.
    pub failures: BTreeMap<ResourceId, Vec<Failure>>,
    /// Operators' decisions about groups.
    pub groups: BTreeMap<GroupId, GroupFlags>,
    /// Operators' decisions about hosts.
    pub hosts: BTreeMap<HostId, HostFlags>,
    /// Resources that an operator stopped.
    pub stopped: BTreeSet<ResourceId>,
    /// The end of cluster-wide maintenance.
    pub maintenance_until: Option<i64>,
    /// Hosts that this manager has seen alive, including before its restarts.
    pub seen: BTreeSet<HostId>,
    /// For each host that is not connected: whether it has shut down cleanly, and which managers were
    /// replaced during its absence.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub absent_hosts: BTreeMap<HostId, AbsentHost>,
    /// The version of each operator decision. When two diverged states are merged, the later version wins.
    #[serde(skip_serializing_if = "DecisionVersions::is_empty")]
    pub decisions: DecisionVersions,
    /// Commands, oldest first.
    pub commands: BTreeMap<CommandId, CommandRecord>,
    /// The highest command id used so far.
    pub last_command: CommandId,
    /// Events, oldest first.
    pub events: VecDeque<Event>,
    /// Events up to this time are hidden.
    pub events_cleared: i64,
    /// The last recorded wall-clock time. `None` if the state was written by a version without this field.
    pub clock: Option<i64>,
    /// The etcd batches that this state contains.
    pub lineage: Lineage,
    /// The manager is running without etcd, from its local copy.
    pub detached: bool,
    /// The evidence that etcd has lost records. It is cleared when an operator resumes the manager.
    pub went_back: Option<String>,
    /// The batches of records that etcd is known to have lost.
    pub missing: Lineage,
    /// The active configuration. Stored only with etcd.
    pub configuration: Option<Arc<str>>,
    /// The goals of running commands. Stored only with etcd.
    pub goals: BTreeMap<CommandId, Goal>,
    /// The hosts that were last known to be running, each with its boot id.
    pub joined: BTreeMap<HostId, BootId>,
    /// The armed watchdog of each host. Stored only with etcd.
    pub watchdogs: BTreeMap<HostId, Watchdog>,
    /// The jobs of each command that has any.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub jobs: BTreeMap<CommandId, Jobs>,
    /// Targets that jobs have created, with the serials of their devices.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub in_service: BTreeMap<String, String>,
    /// Targets that were removed from their file systems.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub retired: BTreeSet<String>,
    /// Groups that `ctool site shutdown` has stopped. After the start of a part of such a group, the set has the members
    /// that have inherited the stop.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped_with_site: BTreeSet<GroupId>,
    /// The recent parameter changes of each file system, oldest first.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<String, Vec<ParameterChange>>,
}

/// The stored form of a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandRecord {
    /// A description of the command.
    pub what: String,
    /// The operator who gave the command.
    pub by: String,
    /// The reason that the operator gave.
    pub reason: Option<String>,
    /// When the command was given.
    pub at: i64,
    pub progress: Progress,
}
