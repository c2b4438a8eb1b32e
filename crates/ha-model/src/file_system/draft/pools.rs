//! Arranges free devices in ZFS pools, and writes the YAML for the pools and their targets.

use std::fmt;
use std::str::FromStr;

use coordinatool_ha_api::ids::HostId;

use super::free::FreeDevice;
use super::from_devices::describe;
use super::text::{Text, scalar};
use crate::file_system::zfs::pool::{InvalidVdevType, Redundancy, check_name};

/// `SPA_MINDEVSIZE` in OpenZFS's `include/sys/fs/zfs.h`, plus the room for the partitions of a whole disk.
pub(super) const MIN_DISK_BYTES: u64 = 80 << 20;
/// The most disks that a RAID-Z or dRAID vdev can have.
const MAX_DISKS: usize = 255;

/// The single vdev of a drafted pool, written as `raidz2:10`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolLayout {
    redundancy: Redundancy,
    disks: usize,
}

/// The reason why a text is not a [`PoolLayout`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidLayout {
    #[error("expected a vdev type and a number of disks, such as raidz2:10")]
    Malformed,
    #[error(transparent)]
    VdevType(#[from] InvalidVdevType),
    #[error("a {0} vdev has {min} to {MAX_DISKS} disks", min = .0.min_disks())]
    DiskCount(Redundancy),
}

/// The free devices do not fill the pools that a draft needs.
#[derive(Debug, thiserror::Error)]
pub(super) enum TooFewDevices {
    #[error(
        "the smallest free device is chosen for MDT0000, which needs a mirror, but no other free device has \
         the same size and the same hosts"
    )]
    ForMdt,
    #[error("the layout {0} needs more free devices that have the same size and the same hosts")]
    ForOst(PoolLayout),
}

impl FromStr for PoolLayout {
    type Err = InvalidLayout;

    fn from_str(text: &str) -> Result<Self, InvalidLayout> {
        let (redundancy, disks) = text.rsplit_once(':').ok_or(InvalidLayout::Malformed)?;
        let disks: usize = disks.parse().map_err(|_| InvalidLayout::Malformed)?;
        let redundancy: Redundancy = redundancy.parse()?;

        if !(redundancy.min_disks()..=MAX_DISKS).contains(&disks) {
            return Err(InvalidLayout::DiskCount(redundancy));
        }
        Ok(Self { redundancy, disks })
    }
}

impl fmt::Display for PoolLayout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.redundancy, self.disks)
    }
}

/// A pool of a draft.
pub(super) struct DraftedPool<'a> {
    redundancy: Redundancy,
    /// Never empty.
    pub disks: Vec<FreeDevice<'a>>,
}

/// Arranges devices in pools whose disks have the same size and the same hosts. With `needs_mdt_pool`, the
/// first device goes into the first pool, which is for the MDT. Adds a line to `skipped` for each device that
/// is left over.
pub(super) fn arrange<'a>(
    mut free: Vec<FreeDevice<'a>>,
    layout: &PoolLayout,
    needs_mdt_pool: bool,
    skipped: &mut Vec<String>,
) -> Result<Vec<DraftedPool<'a>>, TooFewDevices> {
    let small = free.extract_if(.., |one| one.device.size < MIN_DISK_BYTES);
    skipped.extend(small.map(|one| skipped_line(&one, "it is too small for ZFS")));

    let mut pools = Vec::new();
    if needs_mdt_pool {
        // An MDT reads and writes small blocks, for which RAID-Z is slow and wastes space.
        let mdt_layout = match layout.redundancy {
            Redundancy::Stripe => PoolLayout { redundancy: Redundancy::Stripe, disks: 1 },
            _ => PoolLayout { redundancy: Redundancy::Mirror, disks: 2 },
        };
        pools.push(take_pool_of_first_device(&mut free, &mdt_layout).ok_or(TooFewDevices::ForMdt)?);
    }

    while !free.is_empty() {
        match take_pool_of_first_device(&mut free, layout) {
            Some(pool) => pools.push(pool),
            None => skipped.push(skipped_line(
                &free.remove(0),
                &format!("too few devices with the same size and hosts are left for {layout}"),
            )),
        }
    }
    if pools.is_empty() {
        return Err(TooFewDevices::ForOst(layout.clone()));
    }
    Ok(pools)
}

/// Builds a pool from the first device in `free` and further devices with the same size and hosts, and
/// removes these devices from `free`. Returns `None` if there are too few of them.
fn take_pool_of_first_device<'a>(
    free: &mut Vec<FreeDevice<'a>>,
    layout: &PoolLayout,
) -> Option<DraftedPool<'a>> {
    let first = free.first()?.clone();
    if free.iter().filter(|other| are_alike(&first, other)).count() < layout.disks {
        return None;
    }

    let disks = free.extract_if(.., |other| are_alike(&first, other)).take(layout.disks).collect();
    Some(DraftedPool { redundancy: layout.redundancy.clone(), disks })
}

fn are_alike(one: &FreeDevice<'_>, other: &FreeDevice<'_>) -> bool {
    one.hosts == other.hosts && one.device.size == other.device.size
}

fn skipped_line(free: &FreeDevice<'_>, why: &str) -> String {
    let hosts: Vec<&str> = free.hosts.iter().map(|host| host.as_str()).collect();
    format!("{} on {}: {why}", free.device.path, hosts.join(", "))
}

/// Writes the YAML of a draft's `zpools` and `targets`. Each target is a dataset in a pool of its own, and
/// the dataset has the target's name in lower case. The arguments `targets`, `pools` and `hosts` each have
/// one element per target.
pub(super) fn write(
    text: &mut Text,
    system: &str,
    targets: &[String],
    pools: &[DraftedPool<'_>],
    hosts: &[Vec<HostId>],
    first_is_mgs: bool,
) {
    text.line("zpools:");
    for ((target, pool), hosts) in targets.iter().zip(pools).zip(hosts) {
        let comment = format!("{} x {}", pool.disks.len(), describe(pool.disks[0].device, hosts));
        text.begin_pool(&pool_name(system, target), Some(&comment), hosts);
        text.line("  vdevs:");
        text.line(&format!("  - type: {}", scalar(&pool.redundancy.to_string())));
        text.line("    disks:");
        for FreeDevice { serial, device, .. } in &pool.disks {
            text.line(&format!("    - {{device: {}, serial: {}}}", scalar(&device.path), scalar(serial)));
        }
    }

    text.line("targets:");
    for (number, target) in targets.iter().take(pools.len()).enumerate() {
        text.begin_target(target, None, first_is_mgs && number == 0);
        text.key_of_entry(
            "device",
            &format!("{}/{}", pool_name(system, target), target.to_ascii_lowercase()),
        );
        text.line("  format: true");
    }
}

/// Returns a name such as `scratch-ost0003-pool`, which cannot be mistaken for the name of its target.
fn pool_name(system: &str, target: &str) -> String {
    let name = format!("{system}-{}-pool", target.to_ascii_lowercase());
    if check_name(&name).is_ok() { name } else { format!("fs-{name}") }
}
