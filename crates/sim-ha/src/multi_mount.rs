//! The multi-mount protection of ldiskfs, and the mistakes that only this protection can catch: mounts
//! outside the cluster, fence devices that lie about an unreachable host, and a wrong `confirm-off`.
//!
//! The MMP block and the kernel's check are models. The agent's conclusion from the block is production code.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinatool_ha_api::ids::OperationId;
use coordinatool_ha_model::config::{Config, Resource};
use coordinatool_ha_model::jobs::task::TASK;
use coordinatool_ha_model::multi_mount::ldiskfs::{self, MmpBlock, SEQUENCE_CLEAN};
use coordinatool_ha_model::multi_mount::{Disk, DiskQuery, Protection, ProtectionReport};
use coordinatool_ha_model::protocol::Operation;
use coordinatool_sim_common::rng::Rng;

use super::clock::SECOND;
use super::devices::{Behaviour, DeviceStep};
use super::machines::Volume;
use super::managers::MANAGERS;
use super::world::{Task, World};

/// The name of a machine that is cabled to the disks, but is not part of the cluster.
const OUTSIDER: &str = "outsider";

/// The state of the disks that have multi-mount protection.
#[derive(Debug)]
pub(super) struct ProtectedDisks {
    rng: Rng,
    /// The MMP block of each volume. The update times in the blocks are simulation times.
    blocks: BTreeMap<Volume, MmpBlock>,
    /// For each volume that the machine outside the cluster has mounted, the time at which that machine loses
    /// power.
    outsider_until: BTreeMap<Volume, u64>,
    /// For each running start, the MMP block that the agent has read before the start began.
    before_start: BTreeMap<OperationId, MmpBlock>,
}

impl ProtectedDisks {
    pub(super) fn new(seed: u64, volumes: &BTreeSet<Volume>) -> Self {
        let clean = MmpBlock { sequence: SEQUENCE_CLEAN, update_time: 0, node: OUTSIDER.to_owned() };
        Self {
            rng: Rng::stream(seed, "multi-mount faults"),
            blocks: volumes.iter().map(|volume| (volume.clone(), clean.clone())).collect(),
            outsider_until: BTreeMap::new(),
            before_start: BTreeMap::new(),
        }
    }
}

/// Turns the resources' volumes into block devices, and returns those that are protected.
pub(super) fn protect_volumes(config: &mut Config, seed: u64) -> BTreeSet<Volume> {
    let mut rng = Rng::stream(seed, "multi-mount protection");
    let mut protected = BTreeSet::new();
    for resource in config.resources.values_mut().map(Arc::make_mut) {
        let Some(target) = resource.spec.parameters.get_mut("target") else { continue };
        let Some(name) = target.strip_prefix("dev-") else { continue };
        *target = format!("/dev/{name}");
        if !rng.one_in(4) {
            protected.insert(target.clone());
        }
        resource.identity = Resource::identify(&resource.spec);
    }
    protected
}

/// The model of the MMP block on a disk, and of the kernel's check of it.
impl World {
    /// Returns the machine that is updating a volume's MMP block. A host that hangs does not update it.
    fn live_user(&self, volume: &str) -> Option<String> {
        let until = self.protected_disks.outsider_until.get(volume);
        if !self.faults_over && until.is_some_and(|until| self.now < *until) {
            return Some(OUTSIDER.to_owned());
        }

        let user = self.hosts.iter().find(|host| host.is_responsive() && host.active.contains_key(volume));
        user.map(|host| host.id.to_string())
    }

    pub(super) fn is_protected(&self, volume: &str) -> bool {
        self.scenario.protected_volumes.contains(volume) || self.was_formatted_with_protection(volume)
    }

    /// Returns the current MMP block of a volume, or `None` if it is not protected.
    pub(super) fn update_mmp_block(&mut self, volume: &str) -> Option<MmpBlock> {
        let user = self.live_user(volume);
        let block = self.protected_disks.blocks.get_mut(volume)?;
        if let Some(node) = user {
            *block = MmpBlock { sequence: block.sequence % 1000 + 1, update_time: self.now, node };
        }
        Some(block.clone())
    }

    /// Returns whether the kernel's check of the MMP block lets a host mount a volume.
    pub(super) fn passes_mmp_check(&mut self, host: usize, volume: &str) -> bool {
        let Some(block) = self.update_mmp_block(volume) else { return true };
        if self.hosts[host].active.contains_key(volume) {
            return true;
        }
        if let Some(user) = self.live_user(volume) {
            self.log_trace(format_args!("h{host}: {volume} refuses the mount, because {user} is using it"));
            self.report.mounts_refused += 1;
            return false;
        }
        if block.sequence == SEQUENCE_CLEAN {
            return true;
        }

        // The block is stale. The kernel writes a new sequence number, and the mount may fail after that.
        self.report.stale_mmp_blocks += 1;
        let disks = &mut self.protected_disks;
        disks.blocks.insert(volume.to_owned(), MmpBlock { sequence: block.sequence + 1, ..block });
        self.faults_over || self.outage.is_some() || !disks.rng.one_in(3)
    }

    /// Marks a volume's MMP block as clean after an unmount.
    pub(super) fn release_mmp_block(&mut self, host: usize, volume: &str) {
        let Some(block) = self.protected_disks.blocks.get_mut(volume) else { return };
        let node = self.hosts[host].id.to_string();
        *block = MmpBlock { sequence: SEQUENCE_CLEAN, update_time: self.now, node };
    }
}

/// The model of the agent's reads of the MMP block.
impl World {
    pub(super) fn read_disk_before_start(&mut self, order: OperationId, volume: &str) {
        if let Some(block) = self.update_mmp_block(volume) {
            self.protected_disks.before_start.insert(order, block);
        }
    }

    /// Describes the other machine that is using a volume, after a start has failed. Returns `None` if no
    /// such machine is found, or if the operation is not a start.
    pub(super) fn describe_other_user(
        &mut self,
        host: usize,
        order: OperationId,
        volume: &str,
    ) -> Option<String> {
        let before = self.protected_disks.before_start.remove(&order)?;
        let after = self.update_mmp_block(volume)?;
        let user = ldiskfs::other_user(Some(&before), &after, self.hosts[host].id.as_str())?;
        self.check_reported_user(host, order, &after);
        Some(user.describe(&Disk::Device(volume.to_owned())))
    }

    /// Returns the answer to an operation that is a [`DiskQuery`].
    pub(super) fn answer_disk_query(&self, operation: &Operation) -> Option<String> {
        let task = operation.resource.parameters.get(TASK)?;
        let DiskQuery::Protection(disks) = serde_json::from_str(task).ok()?;

        let mut report = ProtectionReport::default();
        for disk in disks {
            let is_protected = match &disk {
                Disk::Device(volume) => self.is_protected(volume),
                Disk::Pool(_) => true,
            };
            report.disks.push((disk, if is_protected { Protection::On } else { Protection::Off }));
        }
        serde_json::to_string(&report).ok()
    }
}

/// Faults that make the manager wrongly conclude that a resource is inactive on a host.
impl World {
    /// Injects a fault that makes the manager wrongly conclude that a resource is inactive. This happens only
    /// in runs with protected disks, and in about half of the calls. Returns whether a fault was injected.
    pub(super) fn defeat_proofs(&mut self) -> bool {
        let rng = &mut self.protected_disks.rng;
        if self.scenario.protected_volumes.is_empty() || rng.one_in(2) {
            return false;
        }

        let host = rng.below(self.hosts.len() as u64) as usize;
        let duration = rng.between(30, 60) * SECOND;
        let kind = rng.below(3);
        if !self.hosts[host].is_responsive() {
            return false;
        }

        self.hosts[host].last_fault_at = self.now;
        match kind {
            0 => self.move_to_outsider(host, duration),
            1 => self.isolate(host, Behaviour::Lies, duration),
            _ => {
                self.isolate(host, Behaviour::Fails, duration);
                self.after(duration / 2, Task::Device { host, step: DeviceStep::ConfirmedWithoutCheck });
            }
        }
        true
    }

    /// Simulates an administrator who unmounts a volume and mounts it outside the cluster.
    fn move_to_outsider(&mut self, host: usize, duration: u64) {
        let mut active = self.hosts[host].active.keys();
        let Some(volume) = active.find(|volume| self.scenario.protected_volumes.contains(*volume)).cloned()
        else {
            return;
        };

        self.crash_volume(host, &volume);
        if self.live_user(&volume).is_none() {
            self.log_trace(format_args!("an administrator mounts {volume} outside the cluster"));
            self.report.outside_mounts += 1;
            self.protected_disks.outsider_until.insert(volume, self.now + duration);
        }
    }

    /// Cuts a running host off from all managers, while its fence devices misbehave.
    fn isolate(&mut self, host: usize, behaviour: Behaviour, duration: u64) {
        self.log_trace(format_args!("h{host}: all fence devices now behave as {behaviour:?}"));
        for manager in 0..MANAGERS {
            self.cut_path(manager, MANAGERS + host, true, duration);
        }
        for device in 0..self.hosts[host].devices.len() {
            self.hosts[host].devices[device].behaviour = behaviour;
            self.after(duration, Task::Device { host, step: DeviceStep::Recover { device } });
        }
    }
}
