//! Records and their sum. The engine changes its durable state only by applying records, so what is read back at a start is
//! what was there.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{JobRecord, Lineage, Position};
use crate::command::{Goal, Progress};
use crate::ids::{
    BootId, CommandId, Epoch, FenceId, GroupId, HostId, Identity, ManagerId, ResourceId, StorageName,
};
use crate::jobs::job::Jobs;
use crate::jobs::order::ParameterChange;
use crate::protocol::ResourceSpec;
use crate::status::Failure;

/// How many events are kept.
pub const EVENTS: usize = 10_000;
/// How many failures of a resource are kept.
pub const FAILURES: usize = 100;
/// How many attempts to change a host's power are kept.
pub const ATTEMPTS: usize = 50;
/// How many ended commands are kept.
pub const COMMANDS: usize = 200;

/// For each candidate host of a storage name, the hosts that may see the same device under that name.
pub type StorageScopes = BTreeMap<HostId, BTreeSet<HostId>>;

/// One change of the durable state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "snake_case")]
pub enum Record {
    /// Who this manager is (once), and the epoch that it leads with from now on.
    Reign {
        /// Who.
        manager: ManagerId,
        /// The epoch.
        epoch: Epoch,
    },
    /// A resource may be active on a host from now on.
    Candidate {
        /// What it is.
        identity: Identity,
        /// As it is defined there.
        spec: Arc<ResourceSpec>,
        /// Where.
        host: HostId,
        /// How that host is reached, for when it is no longer in the configuration.
        address: String,
        /// See `address`.
        port: u16,
    },
    /// A resource was proven stopped on a host that is in no configuration any more.
    NoCandidate {
        /// What.
        identity: Identity,
        /// Where.
        host: HostId,
    },
    /// A storage name means different devices on different hosts.
    StorageScopes {
        /// The name.
        storage: StorageName,
        /// All its scopes from now on. Empty: the name means one device everywhere.
        scopes: StorageScopes,
    },
    /// The NIDs at which clients look for a target.
    ServiceNodes {
        /// The target, such as `scratch-OST0003`.
        target: String,
        /// Its NIDs. Empty: they are not known.
        nids: Vec<String>,
    },
    /// A host's power is about to be changed.
    FenceIntent {
        /// The attempt.
        id: FenceId,
        /// Which host.
        host: HostId,
        /// `off` or `on`; `confirm`: no device is asked, an operator answers for it being off.
        action: String,
        /// No device is called before [`Record::FenceCall`] says so; without one there is nothing to wait for.
        until: i64,
        /// It counts against the limit on automatic fencing.
        automatic: bool,
        /// Who or what wanted it, and why.
        reason: String,
        /// When.
        at: i64,
    },
    /// A device is about to be called for it.
    FenceCall {
        /// The attempt.
        id: FenceId,
        /// Which host.
        host: HostId,
        /// The call does not live longer than this (wall clock, nanoseconds): a successor waits until then.
        until: i64,
    },
    /// How that went.
    FenceResult {
        /// The attempt.
        id: FenceId,
        /// Which host.
        host: HostId,
        /// It was seen to be off (or on, if that was wanted).
        success: bool,
        /// In words.
        result: String,
        /// When.
        at: i64,
    },
    /// A host may be fenced automatically again.
    Reset {
        /// Which.
        host: HostId,
    },
    /// A resource failed.
    Failed {
        /// Which.
        resource: ResourceId,
        /// How.
        failure: Failure,
    },
    /// Failures of a resource no longer count.
    Cleared {
        /// Which.
        resource: ResourceId,
    },
    /// An operator's decision about a group.
    GroupFlags {
        /// Which.
        group: GroupId,
        /// All its flags from now on.
        flags: GroupFlags,
    },
    /// An operator's decision about a host.
    HostFlags {
        /// Which.
        host: HostId,
        /// All its flags from now on.
        flags: HostFlags,
    },
    /// An operator stopped a resource, or lets it start again.
    ResourceStopped {
        /// Which.
        resource: ResourceId,
        /// Whether it stays stopped.
        stopped: bool,
    },
    /// Maintenance of the cluster until then (wall clock), `None` when over.
    Maintenance {
        /// The end of it.
        until: Option<i64>,
    },
    /// A host was seen alive by this manager.
    HostSeen {
        /// Which.
        host: HostId,
    },
    /// A host that an operator had confirmed to be off was heard again.
    Alive {
        /// Which.
        host: HostId,
    },
    /// What the fence devices of a host say is not believed any more, until it is reset.
    Distrusted {
        /// Which.
        host: HostId,
        /// Only this one of them, by its name: `None` for all.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        device: Option<String>,
        /// Why.
        why: String,
    },
    /// A command was given, or goes on.
    Command {
        /// Its number.
        id: CommandId,
        /// What, in words.
        what: String,
        /// Who.
        by: String,
        /// Why.
        reason: Option<String>,
        /// When.
        at: i64,
        /// How far it is.
        progress: Progress,
    },
    /// Something happened that people may want to read.
    Event(Event),
    /// The list of events begins anew. They are kept, but not shown.
    EventsCleared {
        /// When.
        at: i64,
    },
    /// What the manager's wall clock shows.
    Clock {
        /// Nanoseconds.
        at: i64,
        /// So many of them did not pass while a manager ran: it was set, or is another machine's. Deadlines move with it.
        shift: i64,
    },
    /// A batch of etcd ends here.
    Batch {
        /// Which.
        position: Position,
        /// It is not in etcd: the manager goes on with its copy alone.
        detached: bool,
    },
    /// The configuration that a successor uses.
    Configuration {
        /// See [`crate::config::Config::source`].
        text: Option<Arc<str>>,
    },
    /// What a successor waits for to end a command.
    Goal {
        /// The command.
        id: CommandId,
        /// What.
        goal: Goal,
    },
    /// A successor may expect a host to answer.
    Joined {
        /// Which.
        host: HostId,
        /// In this boot. `None`: it may not.
        boot: Option<BootId>,
    },
    /// A host resets itself when no leader acknowledges its heartbeats.
    Watchdog {
        /// Which.
        host: HostId,
        /// After which times. `None`: it may not.
        armed: Option<Watchdog>,
    },
    /// etcd has lost records: nothing is done until [`Record::Resumed`].
    WentBack {
        /// How that is known.
        why: String,
        /// The batch that an agent has told of.
        missing: Option<Position>,
    },
    /// An operator lets the manager go on with what it has.
    Resumed,
    /// Something of jobs.
    Job(JobRecord),
}

/// The times of an armed watchdog.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watchdog {
    /// How long it is fed after a heartbeat that was acknowledged.
    pub lease: Duration,
    /// How long the hardware waits then.
    pub timeout: Duration,
}

/// An operator's decisions about a group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupFlags {
    /// It is left alone.
    pub unmanaged: bool,
    /// It stays stopped.
    pub stopped: bool,
    /// Where an operator wants it, until it is there or fails over.
    pub wanted_on: Option<HostId>,
    /// Left alone until then (wall clock).
    pub maintenance_until: Option<i64>,
}

/// An operator's decisions about a host.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostFlags {
    /// It may not run groups.
    pub deactivated: bool,
    /// Nor clones, and its groups are stopped even if they have nowhere else to run.
    pub left: bool,
    /// Its groups are left alone until then (wall clock).
    pub maintenance_until: Option<i64>,
}

/// Something that happened.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When.
    pub at: i64,
    /// What kind, one word: `fence`, `start`, `failed`, `manage`, ...
    pub event: String,
    /// The host, group, resource, or `cluster`.
    pub object: String,
    /// Where, if it happened on a host that is not the object.
    pub host: Option<HostId>,
    /// Who: an operator, or `manager`.
    pub by: String,
    /// What and why, in words.
    pub comment: Option<String>,
}

/// A fence attempt whose end is not recorded, or that still counts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceAttempt {
    /// The attempt.
    pub id: FenceId,
    /// `off` or `on`.
    pub action: String,
    /// See [`Record::FenceIntent`].
    pub until: i64,
    /// See [`Record::FenceIntent`].
    pub automatic: bool,
    /// When it began.
    pub at: i64,
    /// How it ended: success, and words.
    pub result: Option<(bool, String)>,
    /// Added to `at` where its age is counted: see [`Record::Clock`].
    #[serde(default)]
    pub shift: i64,
}

/// Where a resource may be active.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CandidateHost {
    /// As it was defined there.
    pub spec: Arc<ResourceSpec>,
    /// How the host is reached.
    pub address: String,
    /// See `address`.
    pub port: u16,
}

/// The sum of all records.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// Who this manager is. `None`: it has never reigned, or its state is lost.
    pub manager: Option<ManagerId>,
    /// The last epoch.
    pub epoch: Epoch,
    /// Where each resource may be active.
    pub candidates: BTreeMap<Identity, BTreeMap<HostId, CandidateHost>>,
    /// Scopes of the storage names that mean different devices on different hosts.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub storage_scopes: BTreeMap<StorageName, StorageScopes>,
    /// The NIDs at which clients look for each target.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub service_nodes: BTreeMap<String, Vec<String>>,
    /// Attempts to fence each host that count, oldest first.
    pub fences: BTreeMap<HostId, Vec<FenceAttempt>>,
    /// Hosts whose fence devices are not believed, and why.
    pub distrusted: BTreeMap<HostId, String>,
    /// Single devices of hosts that are not believed, and why.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub distrusted_devices: BTreeMap<HostId, BTreeMap<String, String>>,
    /// The highest number of a fence attempt.
    pub last_fence: FenceId,
    /// Failures that were not cleared, oldest first.
    pub failures: BTreeMap<ResourceId, Vec<Failure>>,
    /// Decisions about groups.
    pub groups: BTreeMap<GroupId, GroupFlags>,
    /// Decisions about hosts.
    pub hosts: BTreeMap<HostId, HostFlags>,
    /// Resources that an operator stopped.
    pub stopped: BTreeSet<ResourceId>,
    /// Maintenance of the cluster.
    pub maintenance_until: Option<i64>,
    /// Hosts that were seen alive by this manager, in any of its runs.
    pub seen: BTreeSet<HostId>,
    /// Commands, oldest first.
    pub commands: BTreeMap<CommandId, CommandRecord>,
    /// The highest number of a command.
    pub last_command: CommandId,
    /// Events, oldest first.
    pub events: VecDeque<Event>,
    /// Events up to then are not shown.
    pub events_cleared: i64,
    /// The last time that was recorded. `None`: the version that wrote this did not keep it.
    pub clock: Option<i64>,
    /// Its batches in etcd.
    pub lineage: Lineage,
    /// It has left etcd.
    pub detached: bool,
    /// How it is known that etcd has lost records, until an operator has looked.
    pub went_back: Option<String>,
    /// Batches that are known to be lost.
    pub missing: Lineage,
    /// The configuration in force, with etcd.
    pub configuration: Option<Arc<str>>,
    /// Goals of commands that go on, with etcd.
    pub goals: BTreeMap<CommandId, Goal>,
    /// Hosts that were running last, and their boots, with etcd.
    pub joined: BTreeMap<HostId, BootId>,
    /// Armed watchdogs, with etcd.
    pub watchdogs: BTreeMap<HostId, Watchdog>,
    /// The jobs of commands that have some.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub jobs: BTreeMap<CommandId, Jobs>,
    /// Targets that jobs have made, with the serials of their devices.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub in_service: BTreeMap<String, String>,
    /// Targets that were taken out of their file systems.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub retired: BTreeSet<String>,
    /// Groups that `site shutdown` has stopped.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped_with_site: BTreeSet<GroupId>,
    /// The last changes of the parameters of each file system, oldest first.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<String, Vec<ParameterChange>>,
}

/// A command as it is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandRecord {
    /// What, in words.
    pub what: String,
    /// Who.
    pub by: String,
    /// Why.
    pub reason: Option<String>,
    /// When.
    pub at: i64,
    /// How far it is.
    pub progress: Progress,
}
