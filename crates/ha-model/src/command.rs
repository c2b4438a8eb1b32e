//! Commands that an operator can give to the HA engine, and the reasons for denying them.

use std::fmt;
use std::time::Duration;

use coordinatool_ha_api::ids::{CommandId, GroupId, HostId, ReplyToken, ResourceId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::config::Config;
use super::jobs::order::{JobOrder, Steering};

/// An operator's command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Resume managing a group: probe it again, then act on it.
    Manage { group: GroupId },
    /// Stop acting on a group, but keep monitoring it.
    Unmanage { group: GroupId },
    /// Allow a host to run groups again.
    Activate { host: HostId },
    /// Move all groups off a host and keep them off.
    Deactivate {
        host: HostId,
        /// Proceed even if some groups have no other host to run on.
        force: bool,
    },
    /// Stop all resources on a host, including those with no other host, until the host is activated.
    Leave { host: HostId },
    /// Move the groups whose home host is `host` back to it.
    Failback { host: HostId },
    /// Move one group to another host.
    Move {
        group: GroupId,
        /// The destination. `None` selects the best other host.
        to: Option<HostId>,
    },
    /// Start a group, or one resource and its dependencies.
    Start {
        /// A group or resource.
        target: String,
    },
    /// Stop a group, or one resource and its dependents, and keep it stopped.
    Stop {
        /// A group or resource.
        target: String,
    },
    /// Clear the recorded failures of a resource, group or host, and try again.
    Clear {
        /// A resource, group or host. `None` clears all failures.
        target: Option<String>,
    },
    /// Suspend management of a group, a host's groups or the whole cluster for a limited time.
    Maintenance {
        /// A group or host. `None` means the whole cluster.
        target: Option<String>,
        /// The duration of the maintenance. Zero ends it.
        time: Duration,
    },
    /// Power a host off, and start its groups elsewhere.
    Fence {
        host: HostId,
        /// Proceed even if the host was already fenced, or its groups have no other host to run on.
        force: bool,
    },
    /// Allow automatic fencing of a host again.
    Reset { host: HostId },
    /// Power a host on or off, or query its power state.
    Power { host: HostId, action: PowerCommand },
    /// The operator confirms that a host is off. This counts as proof in place of fencing.
    ConfirmOff { host: HostId },
    /// Register this manager with the agents, even if they are registered with another manager.
    Takeover,
    /// Switch to a new configuration.
    Reload { config: Box<Config> },
    /// Hide all earlier events from the event list.
    ClearEvents,
    /// A command that runs as jobs.
    Jobs {
        order: Box<JobOrder>,
        /// A new configuration to apply together with the command, if the command depends on one.
        config: Option<Box<Config>>,
    },
    /// Pause, resume, cancel or retry a command that has jobs.
    Steer { command: CommandId, steering: Steering },
    /// Let the MDTs of a file system stop without waiting any longer for running HSM requests.
    SkipDrain { file_system: String },
}

/// An action on a host's power.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PowerCommand {
    On,
    /// Power off. Once the host is proven off, its managed groups start on other hosts.
    Off,
    /// Only query the power state.
    Status,
}

/// A command together with its origin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Identifies the caller to which the reply is sent.
    pub token: ReplyToken,
    pub command: Command,
    /// The operator, for the history: `root (uid 0)`, `cn=alice`.
    pub by: String,
    /// The reason that the operator gave.
    pub reason: Option<String>,
    /// Only report the consequences, without executing the command.
    pub dry_run: bool,
}

/// The error for a rejected request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Denied {
    pub kind: DeniedKind,
    /// The explanation for the operator.
    pub message: String,
}

/// A rejected request. Unlike [`Denied`], which has a single message, this type keeps the operation and the
/// reason apart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denial {
    pub kind: DeniedKind,
    /// If set, the message begins with the words that HALO uses to reject this operation. If `None`, the
    /// program `halo` adds those words itself.
    pub operation: Option<DeniedOperation>,
    /// The explanation for the operator.
    pub reason: String,
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.operation {
            Some(operation) => write!(f, "{operation}: {}", self.reason),
            None => f.write_str(&self.reason),
        }
    }
}

impl From<Denied> for Denial {
    fn from(denied: Denied) -> Self {
        Self { kind: denied.kind, operation: None, reason: denied.message }
    }
}

impl From<&Denial> for Denied {
    fn from(denial: &Denial) -> Self {
        Self { kind: denial.kind, message: denial.to_string() }
    }
}

/// An operation that HALO also has. `Display` gives the words with which HALO rejects it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum DeniedOperation {
    Fence { host: HostId },
    Failback { host: HostId },
    Reset { host: HostId },
    Deactivate { host: HostId },
}

impl DeniedOperation {
    /// Rejects the operation, because it is not possible in the current state.
    pub fn because(self, reason: impl ToString) -> Denial {
        Denial { kind: DeniedKind::Conflict, operation: Some(self), reason: reason.to_string() }
    }
}

impl fmt::Display for DeniedOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fence { host } => write!(f, "Will not fence '{host}'"),
            Self::Failback { host } => write!(f, "Could not perform failback onto '{host}'"),
            Self::Reset { host } => write!(f, "Could not reset '{host}'"),
            Self::Deactivate { host } => write!(f, "Could not deactivate '{host}'"),
        }
    }
}

/// Classes of rejected requests, which map to HTTP status codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeniedKind {
    /// The named object does not exist (404).
    NotFound,
    /// The request is not possible in the current state, or needs `force` (409).
    Conflict,
    /// The request is invalid in any state (400).
    Invalid,
}

/// The condition that completes a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Goal {
    /// The command completes immediately.
    Instant,
    /// All `groups` are running on `host`.
    On { groups: Vec<GroupId>, host: HostId },
    /// No managed group is on the host.
    Empty(HostId),
    /// The resource is running.
    Up { group: GroupId, resource: ResourceId },
    /// The resource and its dependents are stopped. `was_located` is true if a host had reported it as active.
    Down { group: GroupId, resource: ResourceId, was_located: bool },
    /// The attempt to change the host's power has finished. The engine does not poll this goal: the end of
    /// the attempt gives the command its result.
    Power(HostId),
    /// All of these goals are reached.
    All(Vec<Goal>),
}
