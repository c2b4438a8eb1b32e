//! Why a group cannot start or stay on a host.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FenceReason, UNKNOWN_REASON, join};
use crate::ids::{GroupId, HostId, ResourceId};
use crate::suggestion::SuggestedCommand;

/// The maximum number of items listed in one message.
pub const MAX_LISTED: usize = 8;

/// Why a group cannot start or stay on a host. Where a variant has a field `detail`, that field is a copy of
/// the host's `detail` in the status.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Obstacle {
    UnknownHost {
        host: HostId,
    },
    /// A reload has removed the host from the group's hosts.
    HostRemoved {
        host: HostId,
    },
    Deactivated {
        host: HostId,
    },
    Maintenance {
        host: HostId,
    },
    ShuttingDown {
        host: HostId,
    },
    MustBeFenced {
        host: HostId,
        reason: FenceReason,
    },
    NotConnected {
        host: HostId,
        detail: String,
    },
    /// The host is off, and its fence device could power it on.
    Off {
        host: HostId,
        detail: String,
    },
    /// The host that an operator chose for the group is late with a heartbeat.
    LateHeartbeat {
        host: HostId,
        detail: String,
    },
    AwaitsUnfencing {
        host: HostId,
    },
    UnfencingFailed {
        host: HostId,
        error: String,
    },
    /// A member of the group has failed on the host.
    Failed {
        member: ResourceId,
        cause: Exhaustion,
        host: HostId,
    },
    /// The probe of a member fails on the host. That blocks the member's start on all other hosts.
    ProbeFailed {
        member: ResourceId,
        host: HostId,
        error: String,
    },
    TestFailed {
        host: HostId,
        error: String,
    },
    NotServiceNode {
        host: HostId,
        target: String,
    },
    /// The group named in `together_with` is on another host, which is `host`.
    CompanionElsewhere {
        companion: GroupId,
        host: HostId,
    },
    /// The group named in `together_with` is not running.
    CompanionNotRunning {
        companion: GroupId,
    },
    /// A group is on the host, or is about to start there, that is named in `apart_from`, uses the same mount point, or
    /// has an MGS too.
    OccupiedBy {
        other: GroupId,
        host: HostId,
    },
    /// A group named in `apart_from` is still being probed on the host.
    MayBeOccupiedBy {
        other: GroupId,
        host: HostId,
    },
    /// The group is running on the same host as a group named in its `apart_from`.
    SharedWith {
        other: GroupId,
        host: HostId,
    },
    #[serde(other)]
    Unknown,
}

impl Obstacle {
    /// Returns true if the obstacle will end shortly, so that a group should not go elsewhere because of it.
    pub fn is_brief(&self) -> bool {
        matches!(
            self,
            Self::AwaitsUnfencing { .. } | Self::LateHeartbeat { .. } | Self::MayBeOccupiedBy { .. }
        )
    }

    /// Returns the command that removes the obstacle. Returns `None` for an obstacle that has its own alert,
    /// or that needs no command.
    pub fn suggested_command(&self) -> Option<SuggestedCommand> {
        match self {
            Self::Deactivated { host } => Some(SuggestedCommand::Activate { host: host.clone() }),
            Self::Maintenance { host } => Some(SuggestedCommand::EndMaintenance { host: host.clone() }),
            Self::Off { host, .. } => Some(SuggestedCommand::PowerOn { host: host.clone() }),
            // `clear` is safe only after the operator has dealt with the host that uses the disk.
            Self::Failed { cause: Exhaustion::BlockedByDisk, .. } => None,
            Self::Failed { member, .. } => Some(SuggestedCommand::clear(member)),
            _ => None,
        }
    }
}

/// Lists the obstacles that a search for a host has collected. The search keeps at most [`MAX_LISTED`].
pub fn describe_obstacles(obstacles: &[Obstacle]) -> String {
    let mut text = join(obstacles, ", ");
    if obstacles.len() >= MAX_LISTED {
        text.push_str(", and possibly more");
    }
    text
}

impl fmt::Display for Obstacle {
    /// Writes the obstacle as a clause that other messages embed.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownHost { host } => write!(f, "host {host} is unknown"),
            Self::HostRemoved { host } => write!(f, "{host} is no longer one of the group's hosts"),
            Self::Deactivated { host } => write!(f, "{host} is deactivated"),
            Self::Maintenance { host } => write!(f, "{host} is in maintenance"),
            Self::ShuttingDown { host } => write!(f, "{host} is shutting down or has shut down"),
            Self::MustBeFenced { host, reason } => write!(f, "{host} must be fenced ({reason})"),
            Self::NotConnected { host, detail }
            | Self::Off { host, detail }
            | Self::LateHeartbeat { host, detail } => write!(f, "{host} is not connected ({detail})"),
            Self::AwaitsUnfencing { host } => write!(f, "{host} has not been unfenced yet"),
            Self::UnfencingFailed { host, error } => write!(f, "unfencing {host} failed: {error}"),

            Self::Failed { member, cause, host } => write!(f, "{member} {cause} on {host}"),
            Self::ProbeFailed { member, host, error } => {
                write!(f, "the probe of {member} fails on {host} ({error})")
            }
            Self::TestFailed { host, error } => write!(f, "the group's test failed on {host} ({error})"),
            Self::NotServiceNode { host, target } => write!(
                f,
                "{host} is not a service node of {target}, so clients would not find the target there"
            ),

            Self::CompanionElsewhere { companion, host } => {
                write!(f, "the group must run together with {companion}, which is on {host}")
            }
            Self::CompanionNotRunning { companion } => {
                write!(f, "the group must run together with {companion}, which is not running")
            }
            Self::OccupiedBy { other, host } => {
                write!(f, "the group must run apart from {other}, which is on {host}")
            }
            Self::MayBeOccupiedBy { other, host } => {
                write!(f, "the group must run apart from {other}, which is still being probed on {host}")
            }
            Self::SharedWith { other, host } => {
                write!(f, "the group must run apart from {other}, which is also on {host}")
            }

            Self::Unknown => f.write_str(UNKNOWN_REASON),
        }
    }
}

/// How the failures of a resource rule out a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Exhaustion {
    /// The multi-mount protection of the resource's disk has refused a start. This rules out every host.
    BlockedByDisk,
    /// A fatal failure, which rules out every host.
    ConfigurationError,
    /// A hard failure on this host.
    CannotRun,
    /// The resource has failed on this host more often than `retries` allows.
    TooManyFailures,
    /// The group's `prefers` lists a clone. The resource belongs to that clone, and has been down on this
    /// host for at least `leave_after`.
    NotRunning,
    #[serde(other)]
    Unknown,
}

/// Writes a phrase that follows the name of the resource in a sentence, such as "has failed too often".
impl fmt::Display for Exhaustion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::BlockedByDisk => "is blocked by the multi-mount protection of its disk",
            Self::ConfigurationError => "has a configuration error that prevents it from running",
            Self::CannotRun | Self::Unknown => "cannot run",
            Self::TooManyFailures => "has failed too often",
            Self::NotRunning => "is not running",
        })
    }
}
