//! Why a group is waiting, frozen or failed.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{FenceWait, Obstacle, UNKNOWN_REASON, describe_obstacles, join, write_instruction};
use crate::ids::{GroupId, HostId, ResourceId};
use crate::reasons::running_requests;
use crate::status::Failure;
use crate::suggestion::SuggestedCommand;

/// One reason why a group is not in the state in which it should be.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum WaitReason {
    /// The group is frozen, because these members are active on each of several hosts.
    ActiveOnSeveralHosts {
        members: BTreeMap<HostId, Vec<ResourceId>>,
    },
    /// The resource cannot be started elsewhere yet, because it is running on `host`.
    Active {
        resource: ResourceId,
        host: HostId,
    },
    /// The resource cannot be started yet. Its probe on `host` has failed, so it may be active there.
    ProbeFailed {
        resource: ResourceId,
        host: HostId,
        error: String,
    },
    /// The host has not yet reported which resources the previous manager started there.
    HostNotRegistered {
        host: HostId,
    },
    /// The group waits until `host` is proven to be powered off.
    Fencing {
        host: HostId,
        wait: FenceWait,
    },

    /// An operation has no result yet, and takes unusually long.
    SlowOperation {
        resource: ResourceId,
        host: HostId,
    },
    /// The group waits for an unfinished operation on the resource. Either processes of the operation are
    /// still running, or the operation was requested by another manager.
    UnfinishedOperation {
        resource: ResourceId,
        host: HostId,
    },
    StopRefused {
        resource: ResourceId,
        host: HostId,
        error: String,
    },

    /// The resource has failed and will be started again.
    Retrying {
        resource: ResourceId,
        on_every_host: bool,
        last_failure: Option<Failure>,
        /// `None` if the next attempt is being made now.
        seconds_left: Option<u64>,
    },
    /// The resource is not started again, because of a fatal error or too many failures.
    GivenUp {
        resource: ResourceId,
    },
    /// The multi-mount protection of the resource's disk has refused a start on this host.
    DiskInUse {
        resource: ResourceId,
        host: HostId,
        user: String,
    },

    /// No host can run the group.
    NoHost {
        obstacles: Vec<Obstacle>,
        suggested_command: Option<SuggestedCommand>,
    },
    /// The best host for the group is about to be unfenced.
    Unfencing {
        host: HostId,
    },
    /// The host on which the group last ran has shut down. The group waits up to `shutdown_wait` for that
    /// host to return.
    HostMayReturn {
        host: HostId,
        seconds_left: u64,
    },
    /// `group` prefers to run together with a clone, and waits a limited time for `instance` of that clone to
    /// start.
    PreferredClone {
        group: GroupId,
        instance: GroupId,
        seconds_left: u64,
    },
    /// The start waits for a resource that must start earlier.
    Predecessor {
        resource: ResourceId,
        predecessor: ResourceId,
        seconds_left: u64,
    },

    Moving {
        destination: HostId,
    },
    /// The group cannot move to the host that an operator chose.
    DestinationUnusable {
        obstacle: Obstacle,
    },
    /// The group should leave its host because of `cause`, but no other host can run it.
    CannotLeave {
        cause: Obstacle,
        obstacles: Vec<Obstacle>,
    },
    HostShuttingDown {
        host: HostId,
    },
    /// An operator has run `ctool ha leave` for the group's host.
    HostLeaving {
        host: HostId,
    },
    /// A process that was removed from the configuration must stop first.
    RemovedProcess {
        process: ResourceId,
    },
    /// `resource` cannot stop until `instance` has stopped. `instance` is an instance of a shared resource
    /// that depends on `resource`.
    SharedDependent {
        resource: ResourceId,
        instance: GroupId,
    },
    /// The planned stop of an MDT waits for the HSM work of its file system.
    DrainingHsm {
        file_system: String,
        progress: DrainProgress,
    },
    #[serde(other)]
    Unknown,
}

impl WaitReason {
    /// Returns the command with which an operator can end the wait.
    pub fn suggested_command(&self) -> Option<SuggestedCommand> {
        match self {
            Self::Fencing { host, wait } => wait.suggested_command(host),
            Self::Retrying { resource, .. }
            | Self::GivenUp { resource }
            | Self::DiskInUse { resource, .. } => Some(SuggestedCommand::clear(resource)),
            Self::NoHost { suggested_command, .. } => suggested_command.clone(),
            _ => None,
        }
    }
}

impl fmt::Display for WaitReason {
    /// Writes the reason for the operator, with the command to run where one helps.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ActiveOnSeveralHosts { members } => write_active_hosts(f, members),
            Self::Active { resource, host } => write!(f, "{resource} is active on {host}"),
            Self::ProbeFailed { resource, host, error } => {
                write!(f, "{resource} may be active on {host}, where its probe failed: {error}")
            }
            Self::HostNotRegistered { host } => {
                write!(f, "waiting for {host} to report its active resources to the new manager")
            }
            Self::Fencing { host, wait } => wait.write(f, host),

            Self::SlowOperation { resource, host } => {
                write!(f, "an operation on {resource} is still running on {host}")
            }
            Self::UnfinishedOperation { resource, host } => {
                write!(f, "waiting for an unfinished operation on {resource} on {host}")
            }
            Self::StopRefused { resource, host, error } => {
                write!(f, "the agent on {host} refused to stop {resource}: {error}")
            }

            Self::Retrying { resource, on_every_host, last_failure, seconds_left } => {
                let place = if *on_every_host { " on every host" } else { "" };
                write!(f, "{resource} failed{place}")?;
                if let Some(Failure { action, host, what, .. }) = last_failure {
                    write!(f, " (last failure: {action} on {host}: {what})")?;
                }
                match seconds_left {
                    Some(seconds) => write!(f, "; retrying in {seconds} s")?,
                    None => f.write_str("; retrying now")?,
                }
                write!(f, "; to retry immediately after fixing the cause, run `ctool ha clear {resource}`")
            }
            Self::GivenUp { resource } => write!(
                f,
                "{resource} remains stopped after a fatal error or too many failures; fix the cause, then \
                 run `ctool ha clear {resource}`"
            ),
            Self::DiskInUse { resource, host, user } => write!(
                f,
                "the disk's multi-mount protection refused the start of {resource} on {host}: {user}; make \
                 sure that nothing else uses the disk, then run `ctool ha clear {resource}`"
            ),

            Self::NoHost { obstacles, suggested_command } => {
                write!(f, "no host can run the group: {}", describe_obstacles(obstacles))?;
                write_instruction(f, suggested_command.as_ref())
            }
            Self::Unfencing { host } => Obstacle::AwaitsUnfencing { host: host.clone() }.fmt(f),
            Self::HostMayReturn { host, seconds_left } => {
                write!(f, "waiting another {seconds_left} s for {host} to return from its shutdown")
            }
            Self::PreferredClone { group, instance, seconds_left } => write!(
                f,
                "{group} is waiting for {instance} to start; it will start regardless in {seconds_left} s"
            ),
            Self::Predecessor { resource, predecessor, seconds_left } => write!(
                f,
                "{resource} is waiting for {predecessor} to start; it will start regardless in \
                 {seconds_left} s"
            ),

            Self::Moving { destination } => write!(f, "moving to {destination}"),
            Self::DestinationUnusable { obstacle } => write!(f, "cannot move: {obstacle}"),
            Self::CannotLeave { cause, obstacles } => {
                write!(f, "{cause}, but the group cannot move: {}", describe_obstacles(obstacles))
            }
            Self::HostShuttingDown { host } => write!(f, "{host} is shutting down"),
            Self::HostLeaving { host } => write!(f, "{host} is leaving the cluster"),
            Self::RemovedProcess { process } => {
                write!(f, "waiting for the removed process {process} to stop")
            }
            Self::SharedDependent { resource, instance } => {
                write!(f, "{resource} is waiting for {instance} to stop")
            }
            Self::DrainingHsm { file_system, progress } => {
                write!(f, "draining the HSM work of {file_system}: {progress}")
            }

            Self::Unknown => f.write_str(UNKNOWN_REASON),
        }
    }
}

fn write_active_hosts(
    f: &mut fmt::Formatter<'_>,
    members: &BTreeMap<HostId, Vec<ResourceId>>,
) -> fmt::Result {
    let places: Vec<String> =
        members.iter().map(|(host, members)| format!("{} on {host}", join(members, ", "))).collect();
    write!(
        f,
        "active on more than one host ({}); the manager will not act on the group until you stop it \
         manually on all hosts but one",
        places.join("; ")
    )
}

/// How far the drain of a file system's HSM work has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum DrainProgress {
    /// The HSM daemon has not responded yet.
    Contacting,
    RequestsRunning {
        count: u64,
    },
    /// The last call to the HSM daemon has failed.
    DaemonUnavailable {
        error: String,
    },
    #[serde(other)]
    Unknown,
}

impl fmt::Display for DrainProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Contacting => f.write_str("contacting the HSM daemon"),
            Self::RequestsRunning { count } => write!(f, "waiting for {}", running_requests(*count)),
            Self::DaemonUnavailable { error } => write!(f, "waiting for the HSM daemon: {error}"),
            Self::Unknown => f.write_str(UNKNOWN_REASON),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::reasons::{FenceBlocker, FenceReason};

    fn blocked(blocker: FenceBlocker) -> WaitReason {
        let reason = FenceReason::StopFailed { resource: "ost1".into() };
        WaitReason::Fencing { host: "h1".into(), wait: FenceWait::Blocked { reason, blocker } }
    }

    #[test]
    fn the_suggested_command_is_the_first_one_in_the_text() {
        let obstacles = vec![Obstacle::Maintenance { host: "h0".into() }];
        for reason in [
            blocked(FenceBlocker::NoFenceDevice),
            blocked(FenceBlocker::UnmanagedGroup { group: "g".into() }),
            blocked(FenceBlocker::NoFailoverHost { obstacles }),
            blocked(FenceBlocker::LastAttemptFailed { error: "timeout".to_owned() }),
            blocked(FenceBlocker::NotReset),
            blocked(FenceBlocker::AttemptLimit { limit: 2 }),
            WaitReason::GivenUp { resource: "ost1".into() },
        ] {
            let text = reason.to_string();
            let command = reason.suggested_command().expect(&text);
            assert_eq!(text.find(&format!("`{command}`")), text.find("`ctool "), "{text}");
        }
    }

    #[test]
    fn reasons_round_trip_and_those_of_a_newer_manager_are_accepted() {
        let mut json = json!(blocked(FenceBlocker::NotReset));
        assert_eq!(WaitReason::deserialize(&json).unwrap(), blocked(FenceBlocker::NotReset));

        json["wait"]["blocker"] = json!({"kind": "added_in_a_later_version", "field": 1});
        assert_eq!(WaitReason::deserialize(&json).unwrap(), blocked(FenceBlocker::Unknown));
    }
}
