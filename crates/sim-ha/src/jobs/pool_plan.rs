//! Moves the targets of some runs to ZFS.

use std::collections::BTreeMap;

use coordinatool_ha_api::file_system::Role;
use coordinatool_ha_model::file_system::device::DeviceName;
use coordinatool_ha_model::file_system::zfs::pool::{Redundancy, Vdev, VdevClass, Zpool};
use coordinatool_ha_model::file_system::{FileSystem, Target};
use coordinatool_ha_model::jobs::order::JobOrder;
use coordinatool_sim_common::rng::Rng;

use super::disks::Disk;
use super::incidents::Incident;
use super::plan::{FS_NAME, JobPlan, Obstacle};
use super::pools::{MemberDisk, MemberProgress, Pool, ZfsRole};

/// In about a third of the runs, turns the disks of the targets into datasets, and returns their pools.
///
/// `targets` and `disks` are in the same order. If the plan's obstacle or incident affects the disk of the
/// last target, it affects a random disk of that target's pool instead.
pub(super) fn move_to_zfs(
    plan: &mut JobPlan,
    targets: &[Target],
    disks: &mut Vec<Disk>,
    rng: &mut Rng,
) -> Vec<Pool> {
    let obstacle = plan.obstacle.as_ref().map(|(_, obstacle)| *obstacle);
    let is_supported = obstacle != Some(Obstacle::LiveTarget)
        && matches!(
            plan.incident,
            None | Some(Incident::Outage | Incident::NotCabled | Incident::TakenMeanwhile)
        );
    if !is_supported || !rng.one_in(3) {
        return Vec::new();
    }

    let concerns_disk = match obstacle {
        Some(Obstacle::ForeignData) => !rng.one_in(3),
        Some(Obstacle::HeldAtHome | Obstacle::HeldElsewhere) => true,
        _ => matches!(plan.incident, Some(Incident::NotCabled | Incident::TakenMeanwhile)),
    };

    let mut pools: Vec<Pool> = Vec::new();
    for (number, target) in targets.iter().enumerate() {
        let is_affected = concerns_disk && number == targets.len() - 1;
        let shares_pool =
            number > 0 && !is_affected && rng.one_in(if target.role == Role::Mdt { 2 } else { 3 });
        if !shares_pool {
            let mut pool = new_pool(pools.len(), target, number, disks, rng);
            if is_affected {
                plan.affected_member = Some(affect_pool(&mut pool, number, obstacle, disks, rng));
            } else if target.format.is_none() || rng.one_in(5) {
                make_existing(&mut pool, disks);
            }
            pools.push(pool);
        }

        let pool = pools.len() - 1;
        let disk = &mut disks[number];
        disk.paths = vec![format!("{}/t{number}", pools[pool].config.name)];
        disk.seen_by.clear();
        disk.zfs = ZfsRole::Dataset { pool, has_lost_intent: false };
    }

    for planned in &mut plan.planned_jobs {
        // ZFS has no offline check.
        if matches!(planned.order, JobOrder::Check { .. }) {
            planned.order = JobOrder::Nids { file_system: FS_NAME.to_owned(), writeconf: false };
        }
    }
    pools
}

/// Gives the targets of a file system the datasets and hosts that [`move_to_zfs`] has chosen.
pub(super) fn use_datasets(system: &mut FileSystem, disks: &[Disk], pools: &[Pool]) {
    for (target, disk) in system.targets.iter_mut().zip(disks) {
        let Some(pool) = disk.dataset_of() else { continue };
        target.device.clone_from(&disk.paths[0]);
        target.hosts.clone_from(&pools[pool].config.hosts);
        target.serial = None;
    }
    system.mgs = system.targets[0].clone();
}

/// Adds the blank disks of a pool, which has a mirror and possibly vdevs of other classes.
fn new_pool(pool: usize, target: &Target, dataset: usize, disks: &mut Vec<Disk>, rng: &mut Rng) -> Pool {
    let mut seen_by = disks[dataset].seen_by.clone();
    seen_by.extend(target.hosts.iter().filter_map(|host| host.as_str()[1..].parse::<usize>().ok()));

    let mut members = Vec::new();
    let mut vdevs = Vec::new();
    for class in VdevClass::ALL {
        let (redundancy, count) = match class {
            VdevClass::Data => (Redundancy::Mirror, 2),
            _ if rng.one_in(3) => (Redundancy::Stripe, 1),
            _ => continue,
        };

        let mut vdev = Vdev { class, redundancy, disks: Vec::new() };
        for _ in 0..count {
            let name =
                DeviceName { serial: format!("s{}", disks.len()), path: format!("/dev/d{}", disks.len()) };
            let is_named = !matches!(class, VdevClass::Cache | VdevClass::Spare);
            let member = MemberDisk {
                pool,
                is_named,
                progress: MemberProgress::Untouched,
                unread_by: BTreeMap::new(),
            };
            members.push(disks.len());
            disks.push(Disk {
                serial: name.serial.clone(),
                paths: vec![name.path.clone()],
                seen_by: seen_by.clone(),
                zfs: ZfsRole::Member(member),
                ..Disk::default()
            });
            vdev.disks.push(name);
        }
        vdevs.push(vdev);
    }

    let config =
        Zpool { name: format!("p{pool}"), hosts: target.hosts.clone(), vdevs, properties: BTreeMap::new() };
    Pool { config, members, comment: None, is_foreign: false, abandoned_by: None }
}

/// Turns a pool into one that an administrator has created.
fn make_existing(pool: &mut Pool, disks: &mut [Disk]) {
    pool.config.vdevs.clear();
    pool.comment = Some(String::new());
    for disk in &pool.members {
        let disk = &mut disks[*disk];
        (disk.has_data, disk.in_service) = (true, true);
        if let ZfsRole::Member(member) = &mut disk.zfs {
            member.progress = MemberProgress::Labelled;
        }
    }
}

/// Moves the planned fault, such as foreign data or missing cabling, from the disk `dataset` to a random disk
/// of `pool`. Returns that disk.
fn affect_pool(
    pool: &mut Pool,
    dataset: usize,
    obstacle: Option<Obstacle>,
    disks: &mut [Disk],
    rng: &mut Rng,
) -> usize {
    let member = pool.members[rng.below(pool.members.len() as u64) as usize];
    let blank = Disk { serial: disks[dataset].serial.clone(), ..Disk::default() };
    let old = std::mem::replace(&mut disks[dataset], blank);

    if obstacle == Some(Obstacle::ForeignData) && rng.one_in(4) {
        make_existing(pool, disks);
        pool.is_foreign = true;
        return member;
    }

    let disk = &mut disks[member];
    (disk.seen_by, disk.twin_on, disk.held_by, disk.has_data) =
        (old.seen_by, old.twin_on, old.held_by, old.has_data);
    // Some foreign data has no signature.
    if rng.one_in(2) {
        disk.label = old.label;
    }
    member
}
