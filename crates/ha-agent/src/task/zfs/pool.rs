//! Creates a pool, or finishes an interrupted creation.

use coordinatool_base::error::Result;
use coordinatool_ha_model::file_system::format::Stage;
use coordinatool_ha_model::file_system::zfs::creation::{
    self, MEMBER_SIGNATURE, Member, MemberContent, PoolCondition,
};
use coordinatool_ha_model::file_system::zfs::pool::NewPool;

use super::{imports, members};
use crate::task::step::Step;
use crate::task::{format_intents, signature, survey};

/// Exists if ZFS supports names that are longer than Lustre allows. `mkfs.lustre` disables this feature in
/// the pools that it creates (`ZFS_LONGNAME_FEATURE` in `lustre/utils/libmount_utils_zfs.c`).
const LONG_NAME_FEATURE: &str = "/sys/module/zfs/features.pool/org.zfsonlinux:longname";

/// Creates a pool, unless that could destroy data. Afterwards, the pool is imported on this host.
pub(in crate::task) async fn create(step: &Step<'_>, pool: &NewPool) -> Result {
    let mut members = members::examine(step.paths, pool).await?;
    if let PoolCondition::Refused(why) = creation::examine(&members) {
        return Err(why.into());
    }

    // A partition can be examined only after the kernel has read the disk's partition table.
    if members.iter().any(has_unread_partitions) {
        members = reread(step, pool, &members).await?;
    }

    match creation::examine(&members) {
        PoolCondition::Refused(why) => Err(why.into()),
        PoolCondition::Blank => run_create(step, pool).await,
        PoolCondition::Interrupted => resume(step, pool, &members).await,
        PoolCondition::Created => import(step, pool).await,
    }
}

/// Makes the kernel read the partition tables that another host has written to the disks of a pool.
pub(in crate::task) async fn reread_partitions(step: &Step<'_>, pool: &NewPool) -> Result {
    let members = members::examine(step.paths, pool).await?;
    reread(step, pool, &members).await.map(drop)
}

fn has_unread_partitions(member: &Member) -> bool {
    member.content == MemberContent::UnreadPartitions
}

/// Makes the kernel read the partition tables of `members` that it has not read yet. Then examines the disks
/// again.
async fn reread(step: &Step<'_>, pool: &NewPool, members: &[Member]) -> Result<Vec<Member>> {
    for member in members.iter().filter(|member| has_unread_partitions(member)) {
        step.run("blockdev", &["--rereadpt", &member.path]).await?;
    }

    // udev creates the links to the partitions. If it is slow or absent, their kernel names are used.
    let _ = step.run("udevadm", &["settle", "--timeout=30"]).await;

    let members = members::examine(step.paths, pool).await?;
    if let Some(Member { path, .. }) = members.iter().find(|member| has_unread_partitions(member)) {
        return Err(format!("{path} has a partition table, but the kernel finds no partitions").into());
    }
    Ok(members)
}

/// Continues after an interrupted `zpool create`, which may or may not have committed the pool.
async fn resume(step: &Step<'_>, pool: &NewPool, members: &[Member]) -> Result {
    let name = &pool.name;
    if members.iter().any(|member| member.content == MemberContent::Labelled) {
        // Ignoring a failed import is safe: if the pool is complete, the following `zpool create` refuses its
        // disks.
        let _ = import(step, pool).await;
    }

    let Some(imported) = imports(&step.paths.root).await?.pools.remove(name) else {
        return run_create(step, pool).await;
    };
    if imported.comment != pool.comment() {
        return Err(format!(
            "pool {name} exists, but was not created with the configured vdevs and properties; to use it as \
             it is, remove its `vdevs` from the configuration"
        )
        .into());
    }

    // `zpool create` sets the properties of the root dataset only after it has committed the pool. The
    // interrupted call may therefore not have set `canmount`.
    step.run("zfs", &["set", "canmount=off", name]).await?;
    store(step, pool, Stage::Mounted)
}

/// Imports a pool from its own disks. Without `-f`, ZFS refuses a pool that another host has not exported.
async fn import(step: &Step<'_>, pool: &NewPool) -> Result {
    let root = &step.paths.root;
    if imports(root).await?.pools.contains_key(&pool.name) {
        return Ok(());
    }

    let devices = survey::survey(root, false).await?.survey.devices;
    let mut arguments = vec!["import", "-N", "-o", "cachefile=none"];
    for disk in &pool.disks {
        let partitions = devices.iter().filter(|device| device.is_partition_of(&disk.serial));
        let mut paths: Vec<&str> = partitions.map(|partition| partition.path.as_str()).collect();
        if paths.is_empty() {
            paths.push(&disk.path);
        }
        arguments.extend(paths.into_iter().flat_map(|path| ["-d", path]));
    }
    arguments.push(&pool.name);
    Ok(step.run("zpool", &arguments).await?)
}

async fn run_create(step: &Step<'_>, pool: &NewPool) -> Result {
    check_name_is_free(step, pool).await?;

    let mut arguments = vec!["create".to_owned()];
    let is_configured = pool.layout.iter().any(|argument| argument.starts_with("feature@longname="));
    if step.paths.root.path(LONG_NAME_FEATURE).exists() && !is_configured {
        arguments.extend(["-o", "feature@longname=disabled"].map(String::from));
    }
    arguments.extend(pool.arguments());

    store(step, pool, Stage::Formatting)?;
    if let Err(error) = step.run("zpool", &arguments).await {
        forget_untouched_disks(step, pool).await?;
        return Err(error.into());
    }
    store(step, pool, Stage::Mounted)
}

/// Deletes the intents of the disks that a failed `zpool create` has left blank. Someone else may write data
/// to these disks before the next attempt. If the intents remained, the next attempt would mistake that data
/// for the remains of the failed attempt.
async fn forget_untouched_disks(step: &Step<'_>, pool: &NewPool) -> Result {
    let members = members::examine(step.paths, pool).await?;
    for (disk, member) in pool.disks.iter().zip(members) {
        if member.content == MemberContent::Blank {
            format_intents::delete(&step.paths.state, &disk.serial)?;
        }
    }
    Ok(())
}

/// Checks that no other disk belongs to a pool of the same name. The resource agent imports a pool by its
/// name, and would find two.
async fn check_name_is_free(step: &Step<'_>, pool: &NewPool) -> Result {
    let root = &step.paths.root;
    let name = &pool.name;
    if imports(root).await?.pools.contains_key(name) {
        return Err(format!("a pool named {name} is already imported").into());
    }

    for device in survey::survey(root, false).await?.survey.devices {
        let mut serials = pool.disks.iter().map(|disk| &disk.serial);
        let is_member =
            serials.any(|serial| device.serial.as_ref() == Some(serial) || device.is_partition_of(serial));
        if is_member {
            continue;
        }

        let signature = signature::probe(root, &device.path).await;
        if signature.is_some_and(|found| found.kind == MEMBER_SIGNATURE && found.label == *name) {
            return Err(
                format!("{} belongs to another pool named {name}; choose another name", device.path).into()
            );
        }
    }
    Ok(())
}

fn store(step: &Step<'_>, pool: &NewPool, stage: Stage) -> Result {
    for disk in &pool.disks {
        format_intents::store(&step.paths.state, pool.intent(disk, stage))?;
    }
    Ok(())
}
