//! Why a host is fenced, and why a group is still waiting for the proof that a host is off.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Obstacle, UNKNOWN_REASON, join, write_instruction};
use crate::ids::{GroupId, HostId, ResourceId};
use crate::suggestion::SuggestedCommand;

/// Why a host must be powered off.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum FenceReason {
    /// The host is lost. `detail` is the host's `detail` in the status.
    HostLost { detail: String },
    /// Stops of the resource have failed repeatedly, or the agent keeps refusing them.
    StopFailed { resource: ResourceId },
    /// An operation on the resource still has processes after its deadline.
    OperationOverdue { resource: ResourceId },
    /// An operator has requested the fencing, with this optional comment.
    Operator { comment: Option<String> },
    #[serde(other)]
    Unknown,
}

impl fmt::Display for FenceReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HostLost { detail } => f.write_str(detail),
            Self::StopFailed { resource } => write!(f, "{resource} could not be stopped"),
            Self::OperationOverdue { resource } => {
                write!(f, "an operation on {resource} did not finish in time")
            }
            Self::Operator { comment } => {
                f.write_str(comment.as_deref().unwrap_or("requested by an operator"))
            }
            Self::Unknown => f.write_str(UNKNOWN_REASON),
        }
    }
}

/// What a group is waiting for while it needs the proof that a host is off. Where a variant has a field
/// `detail`, that field is a copy of the host's `detail` in the status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum FenceWait {
    PoweringOff,
    /// The fence devices have reported the host as off. The manager is verifying that the devices have not
    /// powered off a different host by mistake.
    VerifyingOtherHosts,
    /// The fence devices have reported the host as off, but it is still connected.
    AwaitingSilence,
    /// The host's watchdog timeout has expired, so the host counts as off.
    WatchdogExpired,
    /// An attempt has failed, and the manager will repeat it.
    AwaitingRetry {
        error: String,
    },
    /// The fence calls of a previous manager process may still be running.
    AwaitingEarlierAttempt,
    PoweringOn,
    Unfencing,
    QueryingPower,

    UnknownHost,
    /// The host was removed from the configuration, together with its fence devices.
    HostRemoved {
        group: GroupId,
    },
    /// This manager has not reached the host yet, so it does not fence the host automatically.
    HostUnseen {
        detail: String,
        last_fence_error: Option<String>,
    },
    /// The host has shut down, but the manager has no proof that the group was stopped there.
    NotProvenStopped {
        group: GroupId,
        detail: String,
    },
    /// The agent responds but cannot be used.
    HostRefused {
        detail: String,
    },
    /// The host may still respond in time.
    HostNotLost {
        detail: String,
    },

    /// The host has just been lost. The manager waits briefly, to see whether other hosts are lost at the
    /// same time.
    JustLost,
    Reconnecting,
    ShuttingDown,
    DevicesDistrusted {
        why: String,
    },
    /// The disk of `resource` has refused a start, and the host may be its user.
    DiskInUse {
        resource: ResourceId,
    },
    /// The host was off, but its fence devices no longer report its power state.
    PowerUnknown {
        error: String,
    },
    TooManyFencings {
        limit: usize,
    },
    /// The host needs fencing, but a rule prevents it.
    Blocked {
        reason: FenceReason,
        blocker: FenceBlocker,
    },
    #[serde(other)]
    Unknown,
}

impl FenceWait {
    /// Returns the command with which an operator can end the wait for `host`.
    pub fn suggested_command(&self, host: &HostId) -> Option<SuggestedCommand> {
        match self {
            Self::AwaitingRetry { .. }
            | Self::AwaitingEarlierAttempt
            | Self::HostRemoved { .. }
            | Self::HostUnseen { last_fence_error: Some(_), .. }
            | Self::NotProvenStopped { .. }
            | Self::PowerUnknown { .. }
            | Self::DevicesDistrusted { .. } => Some(confirm_off(host)),
            Self::HostUnseen { last_fence_error: None, .. } => Some(fence(host)),
            Self::Blocked { blocker, .. } => blocker.suggested_command(host),
            _ => None,
        }
    }

    /// Writes why the group is waiting for `host`, with the command for the operator where one helps.
    pub(super) fn write(&self, f: &mut fmt::Formatter<'_>, host: &HostId) -> fmt::Result {
        let confirm_off_advice = advise_confirm_off(host);
        match self {
            Self::PoweringOff => write!(f, "{host} is being powered off"),
            Self::VerifyingOtherHosts => {
                write!(f, "{host} was powered off; verifying that no other host was affected")
            }
            Self::AwaitingSilence => {
                write!(f, "{host} was reported as off; waiting for its heartbeats to stop")
            }
            Self::WatchdogExpired => {
                write!(f, "{host} is considered off, because its watchdog timeout has expired")
            }
            Self::AwaitingRetry { error } => {
                write!(f, "fencing {host} failed and will be retried: {error}; {confirm_off_advice}")
            }
            Self::AwaitingEarlierAttempt => {
                write!(
                    f,
                    "waiting for a previous manager's attempt to fence {host} to expire; {confirm_off_advice}"
                )
            }
            Self::PoweringOn => write!(f, "{host} is being powered on"),
            Self::Unfencing => write!(f, "{host} is being unfenced"),
            Self::QueryingPower => write!(f, "querying the power state of {host}"),

            Self::UnknownHost => write!(f, "host {host} is unknown"),
            Self::HostRemoved { group } => write!(
                f,
                "{host} is no longer in the configuration, but {group} may still be active there; \
                 {confirm_off_advice}"
            ),
            Self::HostUnseen { detail, last_fence_error } => {
                write!(f, "the group may be running on {host} ({detail}); ")?;
                match last_fence_error {
                    Some(error) => {
                        write!(f, "its fence devices failed to power it off ({error}); {confirm_off_advice}")
                    }
                    None => write!(f, "if the host is dead, run `{}`", fence(host)),
                }
            }
            Self::NotProvenStopped { group, detail } => {
                write!(
                    f,
                    "{host} is down ({detail}), but {group} is not proven to be stopped there; \
                     {confirm_off_advice}"
                )
            }
            Self::HostRefused { detail } => write!(f, "{host} cannot be used: {detail}"),
            Self::HostNotLost { detail } => write!(f, "waiting for {host} ({detail})"),

            Self::JustLost => {
                write!(f, "{host} is lost; waiting briefly before deciding whether to fence it")
            }
            Self::Reconnecting => write!(f, "{host} was lost but is reconnecting"),
            Self::ShuttingDown => write!(f, "{host} is shutting down"),
            Self::DevicesDistrusted { why } => {
                write!(f, "the fence devices of {host} are not trusted: {why}; {confirm_off_advice}")
            }
            Self::DiskInUse { resource } => write!(
                f,
                "{host} may still be running, because the disk of {resource} is in use; find out which host uses \
                 that disk"
            ),
            Self::PowerUnknown { error } => {
                write!(f, "cannot check that {host} is still off: {error}; {confirm_off_advice}")
            }
            Self::TooManyFencings { limit } => {
                write!(f, "waiting to fence {host}: the maximum of {limit} hosts are already being fenced")
            }
            Self::Blocked { reason, blocker } => {
                write!(f, "{host} needs fencing ({reason}), but ")?;
                blocker.write(f, host)
            }
            Self::Unknown => f.write_str(UNKNOWN_REASON),
        }
    }
}

/// The rule that prevents the automatic fencing of a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum FenceBlocker {
    NoFenceDevice,
    /// Fencing would take this unmanaged group down.
    UnmanagedGroup {
        group: GroupId,
    },
    /// The host is in maintenance.
    Maintenance,
    /// No other host could run the group after the fencing.
    NoFailoverHost {
        obstacles: Vec<Obstacle>,
    },
    /// `fence_attempts` allows no further attempt, and the last one has failed.
    LastAttemptFailed {
        error: String,
    },
    /// The host was fenced before, and `fence_attempts` allows no further attempt until an operator runs
    /// `ctool ha reset`.
    NotReset,
    /// The host has reached the `limit` of attempts that `fence_attempts` allows within its time window.
    AttemptLimit {
        limit: u32,
    },
    WidespreadOutage {
        outage: WidespreadOutage,
    },
    /// A widespread outage has just ended, and the hosts reconnect one by one.
    HostsReconnecting,
    #[serde(other)]
    Unknown,
}

impl FenceBlocker {
    fn suggested_command(&self, host: &HostId) -> Option<SuggestedCommand> {
        match self {
            Self::NoFenceDevice | Self::LastAttemptFailed { .. } => Some(confirm_off(host)),
            Self::UnmanagedGroup { .. } | Self::WidespreadOutage { .. } => Some(fence(host)),
            Self::NoFailoverHost { obstacles } => obstacles.iter().find_map(Obstacle::suggested_command),
            Self::NotReset | Self::AttemptLimit { .. } => Some(reset(host)),
            Self::Maintenance | Self::HostsReconnecting | Self::Unknown => None,
        }
    }

    /// Writes why `host` is not fenced automatically, and what the operator can do. The text continues the
    /// sentence "HOST needs fencing, but".
    fn write(&self, f: &mut fmt::Formatter<'_>, host: &HostId) -> fmt::Result {
        let confirm_off_advice = advise_confirm_off(host);
        let fence_command = fence(host);
        let reset_command = reset(host);

        match self {
            Self::NoFenceDevice => write!(f, "has no fence device; {confirm_off_advice}"),
            Self::UnmanagedGroup { group } => write!(
                f,
                "is not fenced automatically because {group} is unmanaged and was active there; to fence it \
                 anyway, run `{fence_command}`"
            ),
            Self::Maintenance => {
                write!(
                    f,
                    "is not fenced during its maintenance; start its agent, or power it off when that is safe"
                )
            }
            Self::NoFailoverHost { obstacles } => {
                write!(
                    f,
                    "is not fenced because no other host can run the group ({})",
                    join(obstacles, ", ")
                )?;
                write_instruction(f, self.suggested_command(host).as_ref())
            }
            Self::LastAttemptFailed { error } => write!(
                f,
                "its fence devices failed to power it off ({error}); {confirm_off_advice}; otherwise repair \
                 the devices and run `{reset_command}`"
            ),
            Self::NotReset => write!(
                f,
                "it has not been reset since it was last fenced; to allow automatic fencing again, run \
                 `{reset_command}`"
            ),
            Self::AttemptLimit { limit } => write!(
                f,
                "it has reached the limit of {limit} automatic fencings (`fence_attempts`); to allow another \
                 one, run `{reset_command}`"
            ),
            Self::WidespreadOutage { outage } => {
                write!(
                    f,
                    "automatic fencing is suspended because {outage}; to fence it anyway, run \
                     `{fence_command}`"
                )
            }
            Self::HostsReconnecting => {
                f.write_str("fencing is delayed so that hosts can reconnect after a widespread outage")
            }
            Self::Unknown => f.write_str(UNKNOWN_REASON),
        }
    }
}

/// So many hosts are lost that the fault is more likely in the network of the manager.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum WidespreadOutage {
    /// Fewer than half of the configured hosts are connected or known to be off.
    MinorityVisible { visible: usize, hosts: usize },
    /// More hosts were lost at the same time than `blast_radius_percent` allows.
    LostTogether { lost: usize, limit: usize },
    #[serde(other)]
    Unknown,
}

impl fmt::Display for WidespreadOutage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::MinorityVisible { visible, hosts } => write!(
                f,
                "only {visible} of {hosts} hosts are reachable or known to be off, so this manager may be \
                 cut off from the network"
            ),
            Self::LostTogether { lost, limit } => {
                write!(f, "{lost} hosts were lost at the same time (the limit is {limit})")
            }
            Self::Unknown => f.write_str(UNKNOWN_REASON),
        }
    }
}

fn fence(host: &HostId) -> SuggestedCommand {
    SuggestedCommand::Fence { host: host.clone(), force: false }
}

fn reset(host: &HostId) -> SuggestedCommand {
    SuggestedCommand::Reset { host: host.clone() }
}

fn confirm_off(host: &HostId) -> SuggestedCommand {
    SuggestedCommand::ConfirmOff { host: host.clone() }
}

fn advise_confirm_off(host: &HostId) -> String {
    format!("if you have verified that {host} is powered off, run `{}`", confirm_off(host))
}
