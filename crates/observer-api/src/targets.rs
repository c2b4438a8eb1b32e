//! The facts of the source `targets`.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Targets {
    pub targets: Vec<Target>,
    pub has_mgs: bool,
    pub mgs_of: Vec<String>,
    pub restrictions: Vec<Restriction>,
    pub backlogs: Vec<Backlog>,
    pub pools: Pools,
}

/// The OSTs of each pool, by `FSNAME.POOL`.
pub type Pools = BTreeMap<String, Arc<[String]>>;

/// The JSON representation of a target.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Target {
    pub name: String,
    /// `ost`, `mdt` or `mgt`.
    #[serde(default)]
    pub component: String,
    /// `ldiskfs` or `zfs`.
    pub backend: Option<String>,
    /// The block device or ZFS dataset.
    pub device: Option<String>,
    pub mounted_on: Option<String>,
    pub size_kilobytes: Option<u64>,
    /// Includes the space that is reserved for root. Older observers do not report this field.
    pub free_kilobytes: Option<u64>,
    pub available_kilobytes: Option<u64>,
    pub inodes: Option<u64>,
    pub free_inodes: Option<u64>,
    pub exports: Option<u64>,
    pub evictions: Option<u64>,
    /// The sample count and the sum (bytes or microseconds) of each operation, by name.
    pub operations: Option<BTreeMap<String, [u64; 2]>>,
    pub recovery: Option<Recovery>,
    /// Data that clients have cached and not yet sent.
    pub dirty_bytes: Option<u64>,
    /// Writes that the target has accepted and not yet committed.
    pub pending_bytes: Option<u64>,
    #[serde(default)]
    pub flags: Flags,
    pub bulk_io: Option<BulkIo>,
    pub changelog: Option<Changelog>,
    /// The state of an MDT's HSM coordinator, such as `enabled` or `stopped`.
    pub hsm_control: Option<String>,
}

/// The flags that a target reports about itself, as in `lfs df -v`. A flag is `None` if it is unreadable or
/// this Lustre version lacks it.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Flags {
    pub degraded: Option<bool>,
    pub no_create: Option<bool>,
    /// Set by an operator.
    pub read_only: Option<bool>,
    /// The backing file system is read-only, usually after an I/O error.
    pub disk_read_only: Option<bool>,
    pub flash: Option<bool>,
}

/// The JSON representation of `brw_stats`. A bucket is its upper bound, its reads and its writes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BulkIo {
    pub request_pages: Vec<[u64; 3]>,
    pub disk_bytes: Vec<[u64; 3]>,
    /// An estimate of the total time that writes have waited for the disk. The `write` time in `stats` ends
    /// before that wait begins (`ofd_commitrw`, lustre/ofd/ofd_io.c).
    pub write_wait_microseconds: u64,
}

/// The recovery status of a target. Lustre prints different fields in each state, so most are optional.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// `INACTIVE`, `WAITING`, `WAITING_FOR_CLIENTS`, `RECOVERING` or `COMPLETE`.
    pub status: String,
    /// The Unix time at which the first client reconnected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<u64>,
    /// Duration of the completed recovery, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration: Option<u64>,
    /// Seconds until recovery times out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_remaining: Option<u64>,
    /// Clients that have reconnected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connected_clients: Option<u64>,
    /// Clients that have completed recovery.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub completed_clients: Option<u64>,
    /// Clients that were evicted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub evicted_clients: Option<u64>,
    /// Clients that were connected before recovery started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total_clients: Option<u64>,
    /// The indexes of the MDTs whose update logs this MDT still needs, such as `0002`. They can include its
    /// own (`lod_show_update_logs_retrievers`, lustre/lod/lod_dev.c).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited_mdts: Vec<String>,
    /// Seconds for which the MDT has waited for `awaited_mdts`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub time_waited: Option<u64>,
}

/// The state of an MDT's changelog.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Changelog {
    /// Index of the latest record.
    pub current_index: Option<u64>,
    pub users: Vec<ChangelogUser>,
}

/// A registered consumer. The MDT keeps a record until all consumers have cleared it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ChangelogUser {
    pub id: String,
    /// Index of the last record that this user has cleared.
    pub index: u64,
    pub idle_seconds: Option<u64>,
}

impl Changelog {
    /// Returns each consumer with the number of records that it has not cleared.
    pub fn backlogs(&self) -> impl Iterator<Item = (&ChangelogUser, Option<u64>)> {
        self.users.iter().map(|user| (user, self.current_index.map(|index| index.saturating_sub(user.index))))
    }
}

/// An OST for which an MDT of this server has at least [`Backlog::MIN_CHANGES`] unsent changes. Most of them destroy the
/// objects of deleted files.
#[derive(Debug, Serialize, Deserialize)]
pub struct Backlog {
    pub target: String,
    pub changes: u64,
}

impl Backlog {
    /// The deletion of a large tree can queue a few million changes.
    pub const MIN_CHANGES: u64 = 10_000_000;
}

/// A target on which an MDT of this server creates no objects.
#[derive(Debug, Serialize, Deserialize)]
pub struct Restriction {
    pub target: String,
    /// The MDT's device for the target, such as `testfs0-OST0001-osc-MDT0000`.
    #[serde(default)]
    pub osp: String,
    pub reason: RestrictionReason,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RestrictionReason {
    Deactivated,
    NoCreate,
    NoSpace,
    /// The OST has rejected the request for new objects with another error.
    CreateFails,
    /// A reason that a newer observer reports.
    #[serde(other)]
    Unknown,
}
