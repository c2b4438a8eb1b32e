//! Examines the disks of a new pool.
//!
//! A *member* is one such disk.

use std::time::Duration;

use coordinatool_base::error::Result;
use coordinatool_ha_api::file_system::device::Signature;
use coordinatool_ha_model::file_system::device::DeviceName;
use coordinatool_ha_model::file_system::zfs::creation::{
    MEMBER_SIGNATURE, Member, MemberContent, MemberHistory,
};
use coordinatool_ha_model::file_system::zfs::pool::NewPool;

use super::disks_of_imported_pools;
use crate::root::Root;
use crate::task::devices::Devices;
use crate::task::signature::Inspection;
use crate::task::{TaskPaths, format_intents, signature};

const MAX_CONCURRENT_READS: usize = 16;
/// The GPT types of the two partitions that ZFS makes on a whole disk (`EFI_USR` and `EFI_RESERVED` in
/// OpenZFS's `include/sys/efi_partition.h`).
const ZFS_PARTITION_TYPES: [&str; 2] =
    ["6a898cc3-1dd2-11b2-99a6-080020736631", "6a945a3b-1dd2-11b2-99a6-080020736631"];

/// Examines the disks from which `pool` is to be created. For each, in the order of `pool.disks`, returns its
/// content and whether this agent has tried to create the pool on it before. A disk that is missing, in use
/// or unreadable is reported as `Unusable`, and does not fail the call.
pub(in crate::task) async fn examine(paths: &TaskPaths, pool: &NewPool) -> Result<Vec<Member>> {
    let root = &paths.root;
    // `Duration::MAX` is safe even if a disk is missing, because the wait always ends a few minutes after the
    // server has booted.
    for disk in &pool.disks {
        root.wait_for_device_after_boot(&disk.path, Duration::MAX);
    }

    // An earlier attempt may have created this pool already. Do not count its own disks as in use.
    let mut disks_of_other_pools = disks_of_imported_pools(root).await?;
    disks_of_other_pools.retain(|disk| disk.pool != pool.name);
    let devices = Devices::read(root)?.with_pools(&disks_of_other_pools);

    // A pool can have many disks, so read them in concurrent batches.
    let mut members = Vec::new();
    for disks in pool.disks.chunks(MAX_CONCURRENT_READS) {
        let mut readings = Vec::new();
        for disk in disks {
            let partitions = partitions_if_unused(&devices, disk);
            let root = root.clone();
            let path = disk.path.clone();
            let name = pool.name.clone();
            readings.push(tokio::spawn(async move { content(&root, &path, &partitions?, &name).await }));
        }

        for (disk, reading) in disks.iter().zip(readings) {
            members.push(with_stored_intent(paths, pool, disk, reading.await?));
        }
    }
    Ok(members)
}

/// Adds the stored intent to a disk's content. The disk is unusable if either cannot be read.
fn with_stored_intent(
    paths: &TaskPaths,
    pool: &NewPool,
    disk: &DeviceName,
    content: Result<MemberContent>,
) -> Member {
    let (intent, content) = match format_intents::load(&paths.state, &disk.serial) {
        Ok(intent) => (intent, content),
        Err(error) => (None, Err(error.into())),
    };
    Member {
        path: disk.path.clone(),
        history: MemberHistory::of(pool, intent.as_ref()),
        content: content.unwrap_or_else(|error| MemberContent::Unusable(error.to_string())),
    }
}

/// Returns the paths of a disk's partitions. Fails if the disk is missing, or if any part of it is in use.
fn partitions_if_unused(devices: &Devices<'_>, disk: &DeviceName) -> Result<Vec<String>> {
    let path = &disk.path;
    let block = devices.find(disk)?;
    if block.is_read_only {
        return Err(format!("{path} is read-only").into());
    }

    // `in_use` reports every disk with partitions as in use, so check the partitions instead. The check of a
    // partition also finds any other use of its disk.
    let partitions = devices.partitions_of(block);
    let parts = if partitions.is_empty() { vec![block] } else { partitions.clone() };
    if let Some(how) = parts.into_iter().find_map(|part| devices.in_use(part)) {
        return Err(format!("{path} is in use: {how}").into());
    }
    Ok(partitions.into_iter().map(|partition| partition.path.clone()).collect())
}

async fn content(root: &Root, path: &str, partitions: &[String], pool: &str) -> Result<MemberContent> {
    let Inspection { signature, is_empty } = signature::inspect_bypassing_cache(root, path).await?;
    let Some(signature) = signature else {
        if !partitions.is_empty() {
            return Err(format!(
                "{path} has no partition table, but the kernel still lists partitions of it; run `blockdev \
                 --rereadpt {path}`"
            )
            .into());
        }
        return Ok(if is_empty { MemberContent::Blank } else { MemberContent::UnknownData });
    };

    // Some versions of `blkid` report the labels of a partition for its disk too.
    match (signature.kind.as_str(), partitions) {
        ("gpt", []) => Ok(MemberContent::UnreadPartitions),
        ("gpt" | MEMBER_SIGNATURE, [_, ..]) => content_of_partitions(root, path, partitions, pool).await,
        _ => content_of_labels(path, &signature, pool),
    }
}

async fn content_of_partitions(
    root: &Root,
    path: &str,
    partitions: &[String],
    pool: &str,
) -> Result<MemberContent> {
    let mut content = MemberContent::Prepared;
    for partition in partitions {
        if let Some(signature) = signature::inspect_bypassing_cache(root, partition).await?.signature
            && content_of_labels(partition, &signature, pool)? == MemberContent::Labelled
        {
            content = MemberContent::Labelled;
        }

        let kind = signature::partition_type(root, partition).await?;
        if !kind.is_some_and(|kind| ZFS_PARTITION_TYPES.contains(&kind.as_str())) {
            return Err(format!("{path} has partitions that were not made by ZFS").into());
        }
    }
    Ok(content)
}

fn content_of_labels(path: &str, signature: &Signature, pool: &str) -> Result<MemberContent> {
    match (signature.kind.as_str(), signature.label.as_str()) {
        (MEMBER_SIGNATURE, "") => Ok(MemberContent::Prepared),
        (MEMBER_SIGNATURE, label) if label == pool => Ok(MemberContent::Labelled),
        _ => Err(format!("{path} contains {signature}").into()),
    }
}
