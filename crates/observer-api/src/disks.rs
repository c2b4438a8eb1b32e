//! The facts of the source `disks`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, Serializer};

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Disks {
    /// By target name.
    pub disks: BTreeMap<String, Disk>,
    /// The pool of each ZFS target, by target name.
    pub pools: BTreeMap<String, PoolActivity>,
    /// On a server with ZFS targets, all block devices by kernel name.
    #[serde(serialize_with = "without_journals")]
    pub devices: BTreeMap<String, Disk>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct PoolActivity {
    pub name: String,
    /// As in `zpool list` (`spa_state_to_name`, module/zfs/spa_misc.c of OpenZFS).
    pub state: Option<String>,
    /// The number of the transaction group that ZFS is writing to the disks.
    pub syncing_txg: Option<u64>,
}

/// The I/O counters of a block device.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    pub completed: u64,
    /// Total duration of the completed requests. Some drivers always report 0.
    pub wait_ms: u64,
    pub in_flight: u64,
    /// The time during which any request was in flight.
    #[serde(default)]
    pub busy_ms: u64,
    pub journal_blocked: Option<bool>,
}

/// Leaves out `journal_blocked`, because only the disk of an ldiskfs target has a journal.
fn without_journals<S: Serializer>(
    devices: &BTreeMap<String, Disk>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Counters {
        completed: u64,
        wait_ms: u64,
        in_flight: u64,
        busy_ms: u64,
    }

    serializer.collect_map(devices.iter().map(|(name, disk)| {
        let Disk { completed, wait_ms, in_flight, busy_ms, journal_blocked: _ } = *disk;
        (name, Counters { completed, wait_ms, in_flight, busy_ms })
    }))
}
