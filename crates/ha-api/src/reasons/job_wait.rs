//! What a job is doing, or what it is waiting for.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{GroupActivity, Obstacle, UNKNOWN_REASON, WaitReason, join};
use crate::file_system::zfs::pool_key;
use crate::ids::{GroupId, HostId, ResourceId};
use crate::jobs::status::StepEnd;

/// Why a job has not reached its goal yet. The job continues by itself when the cause is gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum JobWait {
    /// An operator has paused the job's command.
    Paused,
    ManagerObserving,
    ClusterInMaintenance,

    /// A step is running. `what` is its command line. `obstacle`, if set, is the reason why the step's result
    /// cannot currently reach the manager.
    StepRunning {
        host: HostId,
        what: String,
        obstacle: Option<TaskObstacle>,
    },
    HostCannotRunTasks {
        obstacle: TaskObstacle,
    },
    TooManySteps {
        host: HostId,
        limit: usize,
    },
    RetryingStep {
        last_result: StepEnd,
    },
    /// A step of any job or manager is still changing the device.
    EarlierStepRunning {
        host: HostId,
    },

    ListingDevices {
        host: HostId,
    },
    ExaminingDevice {
        host: HostId,
        path: String,
    },
    ListingPools {
        host: HostId,
    },
    ExaminingPoolDisks {
        host: HostId,
    },
    RunningLctl {
        host: HostId,
        arguments: Vec<String>,
    },
    /// The query will be repeated. `error` names the host.
    QueryFailed {
        host: HostId,
        error: String,
    },
    LctlFailed {
        host: HostId,
        code: i32,
        errors: String,
    },
    UnreadableAnswer {
        host: HostId,
        error: String,
    },

    /// The manager has yet to start or stop the group.
    Group {
        activity: GroupActivity,
    },
    GroupUnmanaged {
        group: GroupId,
    },
    /// The manager does not act on the group while a step changes its device.
    GroupHeldByStep {
        group: GroupId,
    },
    DrainingHsm {
        reasons: Vec<WaitReason>,
    },
    NotRunning {
        resource: ResourceId,
    },
    NoHost {
        resource: ResourceId,
    },
    HostUnusable {
        obstacle: Obstacle,
    },

    /// The resource cannot be stopped, because its host is not connected.
    MayRunOnDisconnectedHost {
        resource: ResourceId,
        host: HostId,
    },
    /// The host has not yet reported which resources the previous manager started there.
    HostNotRegistered {
        host: HostId,
    },
    /// The resource may be active on `host`: a probe has either failed or found the resource running.
    /// `comment` is the resource agent's message.
    MayBeActive {
        resource: ResourceId,
        host: HostId,
        comment: Option<String>,
    },
    /// The host may be using the device, because it is neither connected nor proven to be off.
    NoOffProof {
        host: HostId,
    },
    CheckingStopped {
        resource: ResourceId,
        host: HostId,
    },

    /// The new target has been put into service, but is not running yet.
    TargetStarting,
    /// A first mount was interrupted, and has left the target mounted.
    UnmountingTarget,
    /// The first mount waits for the MGS or MDT0000.
    Predecessor {
        target: String,
    },
    /// The first mount of the job's target waits, because another target, `target`, is failing over.
    Failover {
        target: String,
    },
    /// The new pool has been put into service, but its group is not running yet.
    PoolStarting,
    /// Another job is putting the pool of the job's target into service.
    PoolNotInService {
        pool: String,
    },
    PoolNotImported {
        pool: String,
        host: HostId,
    },

    /// An administrator must configure these NIDs on the job's host.
    Nids {
        wanted: Vec<String>,
        current: Vec<String>,
    },
    HostPoweringOff,
    HostNotProvenOff {
        host: HostId,
    },
    /// An operator has confirmed that the job's host is off. The job accepts the confirmation only after all
    /// other hosts are off.
    OtherHostsPoweringOff,
    /// The job's host has no fence device, so an operator must power it on.
    ManualPowerOn,
    OtherPowerOperation,
    HostBooting,
    #[serde(other)]
    Unknown,
}

impl fmt::Display for JobWait {
    /// Writes the `detail` of a running job. The text need not name the job's object, which is displayed next
    /// to it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Paused => f.write_str("paused"),
            Self::ManagerObserving => f.write_str("this manager is only observing and cannot run jobs"),
            Self::ClusterInMaintenance => f.write_str("the cluster is in maintenance"),

            Self::StepRunning { host, what, obstacle: None } => write!(f, "on {host}: {what}"),
            Self::StepRunning { host, what, obstacle: Some(obstacle) } => {
                write!(f, "on {host}: {what}; {obstacle}")
            }
            Self::HostCannotRunTasks { obstacle } => obstacle.fmt(f),
            Self::TooManySteps { host, limit } => {
                write!(f, "{host} is already running the maximum of {limit} steps")
            }
            Self::RetryingStep { last_result } => {
                write!(f, "waiting to retry after a failed step: {last_result}")
            }
            Self::EarlierStepRunning { host } => {
                write!(f, "an earlier operation on the target's device is still running on {host}")
            }

            Self::ListingDevices { host } => write!(f, "listing the devices of {host}"),
            Self::ExaminingDevice { host, path } => write!(f, "examining {path} on {host}"),
            Self::ListingPools { host } => write!(f, "listing the pools of {host}"),
            Self::ExaminingPoolDisks { host } => write!(f, "examining the pool's disks on {host}"),
            Self::RunningLctl { host, arguments } => write!(f, "on {host}: lctl {}", arguments.join(" ")),
            Self::QueryFailed { error, .. } => f.write_str(error),
            Self::LctlFailed { host, code, errors } => {
                write!(f, "lctl on {host} failed with exit code {code}: {errors}")
            }
            Self::UnreadableAnswer { host, error } => {
                write!(f, "cannot parse the answer from {host}: {error}")
            }

            Self::Group { activity } => activity.fmt(f),
            Self::GroupUnmanaged { group } => write!(f, "{group} is unmanaged or in maintenance"),
            Self::GroupHeldByStep { .. } => {
                f.write_str("waiting for an operation on the target's device to finish")
            }
            Self::DrainingHsm { reasons } => f.write_str(&join(reasons, "; ")),
            Self::NotRunning { resource } => write!(f, "{resource} is not running"),
            Self::NoHost { resource } => write!(f, "no host can run {resource}"),
            Self::HostUnusable { obstacle } => obstacle.fmt(f),

            Self::MayRunOnDisconnectedHost { resource, host } => write!(
                f,
                "{resource} may be running on {host}, which is not connected; to power off the host, run \
                 `ctool ha fence {host}`"
            ),
            Self::HostNotRegistered { host } => WaitReason::HostNotRegistered { host: host.clone() }.fmt(f),
            Self::MayBeActive { resource, host, comment } => {
                let evidence = comment.as_deref().unwrap_or("the probe found it running");
                write!(f, "{resource} may be active on {host}: {evidence}")
            }
            Self::NoOffProof { host } => write!(
                f,
                "{host} may be using the target's device: the host is neither connected nor proven to be off"
            ),
            Self::CheckingStopped { resource, host } => {
                write!(f, "checking that {resource} is stopped on {host}")
            }

            Self::TargetStarting => {
                f.write_str("the target has been put into service; waiting for the manager to start it")
            }
            Self::UnmountingTarget => f.write_str(
                "the first mount was interrupted; unmounting the target in order to mount it again",
            ),
            Self::Predecessor { target } => {
                write!(f, "the target is formatted; its first mount is waiting for {target} to start")
            }
            Self::Failover { target } => {
                write!(f, "the target is formatted; its first mount is waiting for {target} to run again")
            }
            Self::PoolStarting => {
                f.write_str("the pool has been put into service; waiting for the manager to start its group")
            }
            Self::PoolNotInService { pool } => write!(f, "waiting for {}", pool_key(pool)),
            Self::PoolNotImported { pool, host } => write!(f, "pool {pool} is not imported on {host}"),

            Self::Nids { wanted, current } => {
                let wanted = wanted.join(", ");
                let current = if current.is_empty() { "none".to_owned() } else { current.join(", ") };
                write!(
                    f,
                    "waiting for you to configure the NIDs {wanted} on the host; current NIDs: {current}"
                )
            }
            Self::HostPoweringOff => f.write_str("waiting for the host to power off"),
            Self::HostNotProvenOff { host } => write!(
                f,
                "the host is not yet proven to be off; if you have verified that it is powered off, run \
                 `ctool ha confirm-off {host}`"
            ),
            Self::OtherHostsPoweringOff => {
                f.write_str("confirmed off; waiting for the other hosts to power off")
            }
            Self::ManualPowerOn => f.write_str("the host has no fence device; power it on manually"),
            Self::OtherPowerOperation => {
                f.write_str("waiting for another power operation on the host to finish")
            }
            Self::HostBooting => f.write_str("waiting for the host to boot"),
            Self::Unknown => f.write_str(UNKNOWN_REASON),
        }
    }
}

/// Why a host cannot run a query or a job's step now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum TaskObstacle {
    UnknownHost {
        host: HostId,
    },
    /// `detail` is the host's `detail` in the status.
    NotConnected {
        host: HostId,
        detail: String,
    },
    AgentTooOld {
        host: HostId,
    },
    AgentTooOldForZfs {
        host: HostId,
    },
    #[serde(other)]
    Unknown,
}

impl fmt::Display for TaskObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownHost { host } => write!(f, "host {host} does not exist"),
            Self::NotConnected { host, detail } => write!(f, "{host} is not connected ({detail})"),
            Self::AgentTooOld { host } => {
                write!(f, "the agent on {host} is too old to run queries and jobs; upgrade and restart it")
            }
            Self::AgentTooOldForZfs { host } => {
                write!(f, "the agent on {host} is too old to run jobs on ZFS; upgrade and restart it")
            }
            Self::Unknown => f.write_str(UNKNOWN_REASON),
        }
    }
}
