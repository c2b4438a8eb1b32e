//! Decides whether a pool may be created on its disks, and how far its creation has progressed.
//!
//! `zpool create` first gives each whole disk a partition table (`make_disks` in OpenZFS's
//! `cmd/zpool/zpool_vdev.c`), then writes labels to all disks, and finally commits the pool. A server can
//! crash between any two of these steps. The agent therefore stores a [`FormatIntent`] for each disk, in the
//! same place as for an ldiskfs target.

use std::fmt;
use std::time::Duration;

use coordinatool_ha_api::file_system::zfs::pool_key;
use coordinatool_ha_api::ids::ResourceId;
use serde::{Deserialize, Serialize};

use super::pool::NewPool;
use crate::file_system::device::DeviceName;
use crate::file_system::format::{Format, FormatIntent, Stage};
use crate::jobs::task;
use crate::protocol::{Action, Operation};

/// The signature that `blkid` reports for a disk or partition with ZFS labels.
pub const MEMBER_SIGNATURE: &str = "zfs_member";

/// A read-only request to an agent, sent like a [`task::Query`]. It needs protocol version
/// [`crate::protocol::CREATES_ZFS`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PoolQuery {
    /// Returns the host's [`super::imports::Imports`].
    PoolImports,
    /// Like [`Self::PoolImports`], but also reads which machine last imported each of the named pools and has
    /// not exported it.
    PoolImportsAndOwners(Vec<String>),
    /// Returns a [`Member`] for each disk of the pool.
    PoolMembers(NewPool),
}

impl PoolQuery {
    /// Wraps the query in an operation. An agent runs only one operation per `name` at a time.
    pub fn operation(&self, name: ResourceId) -> Operation {
        task::operation(name, Action::Query, self, task::QUERY_TIME)
    }
}

/// A job step, sent like a [`task::Change`]. It needs protocol version [`crate::protocol::CREATES_ZFS`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PoolChange {
    /// Create the pool, or finish its creation. Afterwards, the pool is imported on the agent's host.
    CreatePool(NewPool),
    /// Make the kernel read the partition tables that another host has written. Until then, `zpool import`
    /// does not find the pool.
    RereadPartitions(NewPool),
}

impl PoolChange {
    pub fn pool(&self) -> &NewPool {
        let (Self::CreatePool(pool) | Self::RereadPartitions(pool)) = self;
        pool
    }

    /// Wraps the change in an operation, which is named after the pool.
    pub fn operation(&self) -> Operation {
        let name = task::operation_on(&pool_key(&self.pool().name));
        task::operation(name, Action::Change, self, Duration::from_secs(86_400))
    }
}

/// Formats the change as the equivalent command line.
impl fmt::Display for PoolChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreatePool(pool) => write!(f, "zpool create {}", pool.arguments().join(" ")),
            Self::RereadPartitions(pool) => write!(f, "blockdev --rereadpt for the disks of {}", pool.name),
        }
    }
}

/// One disk of a new pool, as one host sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub path: String,
    pub content: MemberContent,
    pub history: MemberHistory,
}

/// The content of a disk of a new pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberContent {
    /// The disk has no signature, and its first MiB is blank.
    Blank,
    /// The disk has no signature, but data in its first MiB.
    UnknownData,
    /// The disk has a partition table that this host's kernel has not read.
    UnreadPartitions,
    /// The disk has the partitions or labels of ZFS, but the labels name no pool. Cache and spare disks
    /// remain in this state after the pool is created.
    Prepared,
    /// The disk has ZFS labels with the name of this pool.
    Labelled,
    /// The disk is missing, is in use or holds something else. The string is the explanation for the
    /// operator.
    Unusable(String),
}

/// How far this agent has come in creating the pool, according to the intent that it has stored for one disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberHistory {
    /// This agent has not used the disk for a pool of this name.
    Unrelated,
    /// `zpool create` was about to run.
    Creating,
    /// The pool was created as it is configured now.
    Created,
    /// The pool was created with other vdevs or properties.
    CreatedDifferently,
}

impl MemberHistory {
    /// Interprets the intent that is stored for a disk of `pool`.
    pub fn of(pool: &NewPool, intent: Option<&FormatIntent>) -> Self {
        match intent {
            Some(FormatIntent { format, stage }) if format.label == pool_key(&pool.name) => {
                if *stage == Stage::Formatting {
                    Self::Creating
                } else if format.arguments == pool.layout {
                    Self::Created
                } else {
                    Self::CreatedDifferently
                }
            }
            _ => Self::Unrelated,
        }
    }
}

impl NewPool {
    /// Returns the intent to store for a disk: with [`Stage::Formatting`] before `zpool create`, and with
    /// [`Stage::Mounted`] after it.
    pub fn intent(&self, disk: &DeviceName, stage: Stage) -> FormatIntent {
        let format = Format {
            device: disk.clone(),
            label: pool_key(&self.name),
            arguments: self.layout.clone(),
            mountpoint: String::new(),
            mount_options: Vec::new(),
        };
        FormatIntent { format, stage }
    }
}

/// How far the creation of a pool has progressed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PoolCondition {
    /// All disks are blank.
    Blank,
    /// This agent began to create the pool. The pool may be complete.
    Interrupted,
    /// This agent has created the pool, so it may hold data.
    Created,
    /// The disks must not be touched, for this reason.
    Refused(String),
}

/// Determines the condition of a pool from its disks, as its home host sees them.
pub fn examine(members: &[Member]) -> PoolCondition {
    // One disk is enough as proof, because an old pool may have lost some of its original disks.
    if members.iter().any(Member::proves_creation) {
        return PoolCondition::Created;
    }

    if let Some(why) = members.iter().find_map(Member::obstacle) {
        return PoolCondition::Refused(why);
    }

    if members.iter().all(|member| member.content == MemberContent::Blank) {
        PoolCondition::Blank
    } else {
        PoolCondition::Interrupted
    }
}

impl Member {
    /// Returns whether this disk holds the pool that this agent has created.
    fn proves_creation(&self) -> bool {
        self.history == MemberHistory::Created && self.content == MemberContent::Labelled
    }
    /// Returns the reason why `zpool create` must not write to this disk, if there is one.
    fn obstacle(&self) -> Option<String> {
        if self.history == MemberHistory::Creating && !matches!(self.content, MemberContent::Unusable(_)) {
            return None;
        }
        self.why_not_blank()
    }

    /// Describes the content of a disk that is not blank.
    pub fn why_not_blank(&self) -> Option<String> {
        let path = &self.path;
        Some(match &self.content {
            MemberContent::Blank => return None,
            MemberContent::Unusable(why) => why.clone(),
            MemberContent::UnknownData => {
                format!("{path} has data in its first MiB; to use the disk, overwrite that MiB with zeros")
            }
            MemberContent::UnreadPartitions => format!("{path} contains a partition table"),
            MemberContent::Prepared => format!("{path} is or was a member of a ZFS pool"),
            MemberContent::Labelled => format!(
                "{path} belongs to an existing pool of this name; to use that pool as it is, remove its \
                 `vdevs` from the configuration"
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::MemberContent::{Blank, Labelled, Prepared, UnknownData, UnreadPartitions, Unusable};
    use super::MemberHistory::{Created, CreatedDifferently, Creating, Unrelated};
    use super::*;

    #[test]
    fn one_disk_with_foreign_content_prevents_the_creation() {
        let used = || Unusable("in use".to_owned());
        for (first, last, expected) in [
            ((Blank, Unrelated), (Blank, Unrelated), "Blank"),
            ((Blank, Created), (Blank, Created), "Blank"),
            ((Blank, Unrelated), (UnknownData, Unrelated), "first MiB"),
            ((Blank, Unrelated), (UnreadPartitions, Unrelated), "partition table"),
            ((Blank, Unrelated), (Prepared, Unrelated), "member of a ZFS pool"),
            ((Labelled, Unrelated), (Labelled, Unrelated), "existing pool"),
            ((Prepared, Creating), (Blank, Creating), "Interrupted"),
            ((Labelled, Creating), (UnknownData, Creating), "Interrupted"),
            ((Prepared, Creating), (used(), Creating), "in use"),
            ((Prepared, Creating), (Prepared, Unrelated), "member of a ZFS pool"),
            ((Labelled, Created), (Prepared, Creating), "Created"),
            ((Labelled, Created), (used(), Created), "Created"),
            ((Labelled, CreatedDifferently), (Blank, Unrelated), "existing pool"),
            // The pool has lost its labels, but may be recoverable.
            ((Prepared, Created), (Blank, Created), "member of a ZFS pool"),
        ] {
            let members = [first, last].map(|(content, history)| Member {
                path: "/dev/a".to_owned(),
                content,
                history,
            });
            let found = format!("{:?}", examine(&members));
            assert!(found.contains(expected), "{members:?}: {found}");
        }
    }
}
