//! Why a job has failed.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{GroupActivity, UNKNOWN_REASON, join};
use crate::file_system::zfs::{ProtectionError, pool_key, pool_of};
use crate::ids::{HostId, ResourceId};
use crate::jobs::status::StepEnd;

/// Why a job has failed. The job continues only if an operator retries it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum JobFailure {
    /// A reload has removed this target or resource.
    NotConfigured {
        name: String,
    },
    StepFailed {
        result: StepEnd,
    },
    /// The secrets of a plugin action are not stored, so a later manager process cannot run the action.
    SecretsLost,

    TargetNotInService {
        target: String,
    },
    /// An operator's start of the resource would be rejected with this error.
    StartRejected {
        resource: ResourceId,
        error: String,
    },
    /// The group has failed, or is frozen.
    Group {
        activity: GroupActivity,
    },
    /// An operator has started a resource whose device the job must change.
    StartedMeanwhile {
        resource: ResourceId,
    },

    /// The agent on `host` has found that the device must not be written to.
    DeviceRefused {
        host: HostId,
        why: String,
    },
    DeviceInUse {
        host: HostId,
        path: String,
        how: String,
    },
    DeviceUnchanged,
    /// The home host has formatted the device, but a failover host still sees the device as blank.
    StillBlank {
        host: HostId,
        device: String,
    },
    /// The target is in service on the device with this serial, or in the dataset with this name.
    InServiceOnOtherDevice {
        storage_id: String,
    },
    /// `target` exists already, but its MGS `mgs` is new and would have no record of it.
    TargetOlderThanMgs {
        target: String,
        mgs: String,
    },
    /// The first mount needs `target`, which is the MGS or MDT0000. No job is putting that target into
    /// service.
    PredecessorNotInService {
        target: String,
    },
    IndexInUse {
        target: String,
    },

    PoolNotConfigured {
        pool: String,
    },
    PoolNotInService {
        pool: String,
    },
    PoolStopped {
        pool: ResourceId,
    },
    /// A pool without `vdevs` is imported on none of its hosts.
    PoolNotImported {
        pool: String,
        hosts: Vec<HostId>,
        /// The machine that last imported the pool and has not exported it, if the pool's disks name such a
        /// machine.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        owner: Option<String>,
    },
    /// The job should create the pool, but `host` has imported one of the same name.
    PoolExists {
        host: HostId,
    },
    PoolImportedTwice {
        first: HostId,
        second: HostId,
    },
    /// A failover host does not see the pool that the home host has created on the disk `path`.
    PoolNotVisible {
        host: HostId,
        path: String,
    },
    PoolDisksUnchanged,

    ZfsNotLoaded {
        host: HostId,
    },
    NoHostid {
        host: HostId,
    },
    SameHostid {
        first: HostId,
        second: HostId,
        hostid: u32,
    },
    MultihostOff {
        pool: String,
        host: HostId,
    },
    ImportedAtBoot {
        pool: String,
        host: HostId,
    },

    /// The job's host has accepted the request to shut down, but is still running or has restarted.
    HostStillRunning,
    /// `power` is the last report of the host's fence devices: `on`, `off`, or an error.
    HostDidNotBoot {
        power: Option<String>,
    },
    #[serde(other)]
    Unknown,
}

impl From<ProtectionError> for JobFailure {
    fn from(error: ProtectionError) -> Self {
        match error {
            ProtectionError::ZfsNotLoaded(host) => Self::ZfsNotLoaded { host },
            ProtectionError::NoHostid(host) => Self::NoHostid { host },
            ProtectionError::SameHostid { first, second, hostid } => {
                Self::SameHostid { first, second, hostid }
            }
            ProtectionError::MultihostOff { pool, host } => Self::MultihostOff { pool, host },
            ProtectionError::ImportedAtBoot { pool, host } => Self::ImportedAtBoot { pool, host },
        }
    }
}

/// The part of an error message that explains why a failover host and the home host see different data.
const DIFFERENT_DISK: &str =
    "either that host sees a different disk with the same serial, or it reads stale data from a cache";

impl fmt::Display for JobFailure {
    /// Writes the `detail` of a failed job. The text need not name the job's object, which is displayed next
    /// to it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotConfigured { name } => write!(f, "{name} is no longer in the configuration"),
            Self::StepFailed { result } => result.fmt(f),
            Self::SecretsLost => f.write_str("the manager restarted before the plugin action began"),

            Self::TargetNotInService { target } => write!(f, "{target} is not in service"),
            Self::StartRejected { error, .. } => f.write_str(error),
            Self::Group { activity } => activity.fmt(f),
            Self::StartedMeanwhile { resource } => {
                write!(f, "{resource} was started while the job required it to be stopped")
            }

            Self::DeviceRefused { host, why } => write!(f, "{host}: {why}"),
            Self::DeviceInUse { host, path, how } => {
                write!(f, "the target's device is in use on {host} as {path}: {how}")
            }
            Self::DeviceUnchanged => {
                f.write_str("the job's steps report success, but they have had no effect on the device")
            }
            Self::StillBlank { host, device } => {
                write!(f, "{device} is still blank on {host} after formatting: {DIFFERENT_DISK}")
            }
            Self::InServiceOnOtherDevice { storage_id } => write_other_device(f, storage_id),
            Self::TargetOlderThanMgs { target, mgs } => write!(
                f,
                "{target} may be registered with another MGS; if {target} is new, put {mgs} into service \
                 first, and add {target} afterwards"
            ),
            Self::PredecessorNotInService { target } => {
                write!(
                    f,
                    "this target is formatted, but cannot be mounted because it needs {target}, which is not \
                     in service"
                )
            }
            Self::IndexInUse { target } => {
                write!(f, "{target} is already registered with the MGS; choose another index")
            }

            Self::PoolNotConfigured { pool } => write!(f, "pool {pool} is no longer in the configuration"),
            Self::PoolNotInService { pool } => write!(f, "{} is not in service", pool_key(pool)),
            Self::PoolStopped { pool } => {
                write!(f, "the target's pool is stopped; run `ctool ha start {pool}`")
            }
            Self::PoolNotImported { pool, hosts, owner: None } => write_import_advice(f, pool, hosts),
            Self::PoolNotImported { pool, hosts, owner: Some(owner) } => write!(
                f,
                "the pool is not imported on any of its hosts ({}), and its disks show that {owner} has \
                 imported it and not exported it; unmount the pool's targets on {owner} and run `zpool \
                 export {pool}` there; then run `zpool import -o cachefile=none {pool}` on one of its hosts, \
                 without `-f`, and repeat the command",
                join(hosts, ", ")
            ),
            Self::PoolExists { host } => write!(
                f,
                "a pool of this name is already imported on {host}; to use that pool, remove `vdevs` from \
                 the configuration"
            ),
            Self::PoolImportedTwice { first, second } => {
                write!(f, "both {first} and {second} have imported a pool of this name")
            }
            Self::PoolNotVisible { host, path } => {
                write!(f, "{path} does not show the new pool on {host}: {DIFFERENT_DISK}")
            }
            Self::PoolDisksUnchanged => {
                f.write_str("the job's steps report success, but they have had no effect on the disks")
            }

            Self::ZfsNotLoaded { host } => ProtectionError::ZfsNotLoaded(host.clone()).fmt(f),
            Self::NoHostid { host } => ProtectionError::NoHostid(host.clone()).fmt(f),
            Self::SameHostid { first, second, hostid } => {
                ProtectionError::SameHostid { first: first.clone(), second: second.clone(), hostid: *hostid }
                    .fmt(f)
            }
            Self::MultihostOff { pool, host } => {
                ProtectionError::MultihostOff { pool: pool.clone(), host: host.clone() }.fmt(f)
            }
            Self::ImportedAtBoot { pool, host } => {
                ProtectionError::ImportedAtBoot { pool: pool.clone(), host: host.clone() }.fmt(f)
            }

            Self::HostStillRunning => {
                f.write_str("the host accepted the shutdown request, but is still running or has restarted")
            }
            Self::HostDidNotBoot { power } => {
                let power = power.as_deref().unwrap_or("none");
                write!(f, "the host did not come up; power state reported by its fence devices: {power}")
            }
            Self::Unknown => f.write_str(UNKNOWN_REASON),
        }
    }
}

fn write_other_device(f: &mut fmt::Formatter<'_>, storage_id: &str) -> fmt::Result {
    let (place, key) = match pool_of(storage_id) {
        Some(_) => ("in the dataset", "device"),
        None => ("on the device with serial", "serial"),
    };
    write!(
        f,
        "the target is already in service {place} {storage_id}; set `{key}` back to that value in the file \
         system's configuration file"
    )
}

/// Writes how to import a pool that none of its hosts has imported. Another machine may be using the pool
/// without the manager's knowledge, because the pool's disks may have been unreadable. So the advice excludes
/// a forced import, which would destroy such a pool.
fn write_import_advice(f: &mut fmt::Formatter<'_>, pool: &str, hosts: &[HostId]) -> fmt::Result {
    write!(
        f,
        "the pool is not imported on any of its hosts ({}); run `zpool import -o cachefile=none {pool}` on \
         one of them, without `-f`, and repeat the command; if ZFS reports that another machine is using or \
         has last used the pool, first unmount the pool's targets on that machine and run `zpool export \
         {pool}` there; if the pool does not exist yet, add `vdevs` to create it",
        join(hosts, ", ")
    )
}
