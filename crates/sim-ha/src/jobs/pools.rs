//! The ground truth of ZFS pools, and the agent's tasks on them.
//!
//! The members and the datasets of a pool are [`Disk`]s, so the checks for disks apply to each of them. An
//! imported pool is an active volume with the pool's name.

use std::collections::BTreeMap;

use coordinatool_ha_api::file_system::device::Device;
use coordinatool_ha_api::ids::OperationId;
use coordinatool_ha_model::file_system::format::{Content, Format, FormatIntent, Stage};
use coordinatool_ha_model::file_system::zfs::creation::{
    self, Member, MemberContent, MemberHistory, PoolChange, PoolCondition,
};
use coordinatool_ha_model::file_system::zfs::dataset;
use coordinatool_ha_model::file_system::zfs::imports::{ImportedPool, Imports};
use coordinatool_ha_model::file_system::zfs::pool::{NewPool, Zpool};

use super::disks::Disk;
use super::tasks::{Next, Window, refusal};
use crate::machines::{Cause, Kernel};
use crate::world::World;

/// Takes the place of a host in the key of a format intent that is stored in a dataset.
pub(super) const IN_DATASET: usize = usize::MAX;

#[derive(Debug, Clone)]
pub(super) struct Pool {
    pub(super) config: Zpool,
    /// The indexes of the pool's disks.
    pub(super) members: Vec<usize>,
    /// The pool's comment, once its creation is committed.
    pub(super) comment: Option<String>,
    /// A machine outside the cluster has imported the pool, without `multihost`.
    pub(super) is_foreign: bool,
    /// The host that went down without exporting the pool.
    pub(super) abandoned_by: Option<usize>,
}

/// The role that a [`Disk`] has in ZFS.
#[derive(Debug, Clone, Default)]
pub(super) enum ZfsRole {
    #[default]
    None,
    Member(MemberDisk),
    Dataset {
        pool: usize,
        /// `mkfs.lustre --reformat` has destroyed the dataset, and with it the record of a failed mount.
        has_lost_intent: bool,
    },
}

#[derive(Debug, Clone)]
pub(super) struct MemberDisk {
    pub(super) pool: usize,
    /// The labels of cache and spare disks do not name their pool.
    pub(super) is_named: bool,
    pub(super) progress: MemberProgress,
    /// The hosts whose kernels have not read the partition table. Each entry has the host's boot number, and
    /// applies only until the host reboots.
    pub(super) unread_by: BTreeMap<usize, u64>,
}

/// What `zpool create` has written to a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MemberProgress {
    Untouched,
    Partitioned,
    Labelled,
}

impl Disk {
    pub(super) fn member(&self) -> Option<&MemberDisk> {
        if let ZfsRole::Member(member) = &self.zfs { Some(member) } else { None }
    }

    /// Returns the pool of a dataset.
    pub(super) fn dataset_of(&self) -> Option<usize> {
        if let ZfsRole::Dataset { pool, .. } = self.zfs { Some(pool) } else { None }
    }
}

/// The model of the pools' disks, and of what each host's kernel knows about them.
impl World {
    pub(super) fn pool_named(&self, name: &str) -> Option<usize> {
        self.jobs.pools.iter().position(|pool| pool.config.name == name)
    }

    pub(super) fn has_imported(&self, host: usize, pool: usize) -> bool {
        self.hosts[host].active.contains_key(&self.jobs.pools[pool].config.name)
    }

    /// Returns whether a disk is a dataset whose pool the host has not imported.
    pub(super) fn lacks_pool(&self, host: usize, disk: usize) -> bool {
        self.jobs.disks[disk].dataset_of().is_some_and(|pool| !self.has_imported(host, pool))
    }

    /// Returns whether a host's kernel has partitions for a disk.
    fn has_partitions(&self, host: usize, disk: usize) -> bool {
        let disk = &self.jobs.disks[disk];
        let Some(member) = disk.member() else { return false };
        member.progress != MemberProgress::Untouched
            && disk.twin_on != Some(host)
            && member.unread_by.get(&host) != Some(&self.hosts[host].boot)
    }

    /// Returns whether `zpool import` finds a pool on a host.
    pub(super) fn finds_pool(&self, host: usize, pool: usize) -> bool {
        let pool = &self.jobs.pools[pool];
        let is_found =
            |disk: &usize| self.jobs.disks[*disk].seen_by.contains(&host) && self.has_partitions(host, *disk);
        pool.comment.is_some() && pool.members.iter().all(is_found)
    }

    pub(super) fn import_pool(&mut self, host: usize, pool: usize, cause: Cause) {
        self.jobs.pools[pool].abandoned_by = None;
        let name = self.jobs.pools[pool].config.name.clone();
        self.activate(host, &name, cause);
    }

    pub(super) fn pools_lose_host(&mut self, host: usize) {
        for pool in 0..self.jobs.pools.len() {
            if self.has_imported(host, pool) {
                self.jobs.pools[pool].abandoned_by = Some(host);
            }
        }
    }

    /// If the host sees partitions on a pool's disk, marks the survey entry `whole` as in use, and returns an
    /// entry for the first partition.
    pub(super) fn survey_partitions(&self, host: usize, disk: usize, whole: &mut Device) -> Option<Device> {
        let pool = self.jobs.disks[disk].member()?.pool;
        if !self.has_partitions(host, disk) {
            return None;
        }

        let mut partition = whole.clone();
        partition.serial = Some(format!("{}-part1", self.jobs.disks[disk].serial));
        if self.has_imported(host, pool) {
            partition.in_use = Some("it belongs to an imported pool".to_owned());
        }
        whole.in_use.get_or_insert_with(|| "it has partitions".to_owned());
        Some(partition)
    }

    /// Returns the content and the intent of a dataset, which the agent's code derives from its properties.
    pub(super) fn inspect_dataset(
        &self,
        host: usize,
        disk: usize,
        wanted: &Format,
    ) -> (Content, Option<FormatIntent>) {
        let found = &self.jobs.disks[disk];
        let intent = self.jobs.intents.get(&(IN_DATASET, disk));
        if intent.is_none() && found.label.is_none() && !found.has_data {
            return (Content::default(), None);
        }

        let own =
            intent.map(|intent| dataset::intent_property(&intent.format, intent.stage).replace('=', "\t"));
        let label = found.label.as_ref().map(|label| format!("lustre:svname\t{label}"));
        let lines: Vec<String> = own.into_iter().chain(label).collect();
        let mounted_on = self.mounted_as(host, disk).map(|_| wanted.mountpoint.as_str());
        dataset::inspect(wanted, &dataset::parse_properties(&lines.join("\n")), mounted_on)
    }
}

/// The model of the agent's tasks on pools and datasets.
impl World {
    pub(super) fn pool_imports(&self, host: usize) -> Imports {
        let mut imports = Imports { hostid: Some(host as u32 + 1), ..Imports::default() };
        for (number, pool) in self.jobs.pools.iter().enumerate() {
            if self.has_imported(host, number) {
                let comment = pool.comment.clone().unwrap_or_default();
                let imported = ImportedPool { has_multihost: true, is_cached: false, comment };
                imports.pools.insert(pool.config.name.clone(), imported);
            }
        }
        imports
    }

    pub(super) fn pool_members(&self, host: usize, pool: &NewPool) -> Vec<Member> {
        let mut members = Vec::new();
        for device in &pool.disks {
            let disk = self.find(host, device);
            let intent = disk.and_then(|disk| self.jobs.intents.get(&(host, disk)));
            let missing = MemberContent::Unusable("no such device".to_owned());
            members.push(Member {
                path: device.path.clone(),
                content: disk.map_or(missing, |disk| self.member_content(host, disk)),
                history: MemberHistory::of(pool, intent),
            });
        }
        members
    }

    fn member_content(&self, host: usize, disk: usize) -> MemberContent {
        let found = &self.jobs.disks[disk];
        if found.twin_on == Some(host) {
            return MemberContent::Blank;
        }
        if let Some(what) = self.use_of(host, disk).or_else(|| found.label.clone()) {
            return MemberContent::Unusable(what);
        }

        match found.member().map(|member| (member.progress, member.is_named)) {
            None | Some((MemberProgress::Untouched, _)) if found.has_data => MemberContent::UnknownData,
            None | Some((MemberProgress::Untouched, _)) => MemberContent::Blank,
            Some(_) if !self.has_partitions(host, disk) => MemberContent::UnreadPartitions,
            Some((MemberProgress::Labelled, true)) => MemberContent::Labelled,
            Some(_) => MemberContent::Prepared,
        }
    }

    /// Examines the pool's disks and stores the format intents, as an agent does before it runs
    /// `zpool create`.
    pub(super) fn begin_pool_change(&mut self, host: usize, order: OperationId, change: &PoolChange) -> Next {
        let wanted = change.pool();
        let Some(pool) = self.pool_named(&wanted.name) else { return refusal("no such pool") };
        if let PoolChange::RereadPartitions(_) = change {
            self.jobs.report.rereads += 1;
            self.read_partitions(host, pool);
            return Next::Exit(0, String::new());
        }

        match creation::examine(&self.pool_members(host, wanted)) {
            PoolCondition::Refused(why) => refusal(why),
            PoolCondition::Created => self.import_without_force(host, order, pool),
            PoolCondition::Interrupted if self.jobs.pools[pool].comment.is_some() => {
                let next = self.import_without_force(host, order, pool);
                if self.has_imported(host, pool) {
                    self.jobs.report.pools_adopted += 1;
                    self.store_members(host, wanted, Stage::Mounted);
                }
                next
            }
            PoolCondition::Blank | PoolCondition::Interrupted => {
                self.check_pool_access(host, pool, change);
                self.store_members(host, wanted, Stage::Formatting);
                Next::Window(self.jobs.pools[pool].members[0], Window::Formatting)
            }
        }
    }

    fn import_without_force(&mut self, host: usize, order: OperationId, pool: usize) -> Next {
        if self.has_imported(host, pool) {
            return Next::Exit(0, String::new());
        }

        let is_imported = (0..self.hosts.len()).any(|other| self.has_imported(other, pool));
        let is_abandoned = self.jobs.pools[pool].abandoned_by.is_some_and(|other| other != host);
        if is_imported || is_abandoned || !self.finds_pool(host, pool) {
            return refusal("cannot import the pool");
        }
        self.import_pool(host, pool, Cause::Operation(order));
        Next::Exit(0, String::new())
    }

    /// Executes the next part of `zpool create`. Unlike the real program, it overwrites anything.
    pub(super) fn advance_pool_creation(
        &mut self,
        host: usize,
        order: OperationId,
        wanted: &NewPool,
        window: Window,
    ) -> Next {
        let Some(pool) = self.pool_named(&wanted.name) else { return refusal("no such pool") };
        if self.program_fails() {
            return refusal("zpool create failed");
        }

        let members = self.jobs.pools[pool].members.clone();
        let some = &members[..=self.jobs.rng.below(members.len() as u64) as usize];
        let next = match window {
            Window::Formatting => {
                self.write_members(host, some, MemberProgress::Partitioned);
                Window::Wiped
            }
            Window::Wiped => {
                self.write_members(host, &members, MemberProgress::Partitioned);
                self.write_members(host, some, MemberProgress::Labelled);
                Window::Labelled
            }
            Window::Labelled => {
                self.write_members(host, &members, MemberProgress::Labelled);
                for disk in &members {
                    let disk = &mut self.jobs.disks[*disk];
                    (disk.has_data, disk.in_service) = (true, true);
                }
                self.jobs.report.pools += 1;
                self.jobs.pools[pool].comment = Some(wanted.comment());
                self.import_pool(host, pool, Cause::Operation(order));
                Window::Formatted
            }
            _ => {
                self.store_members(host, wanted, Stage::Mounted);
                return Next::Exit(0, String::new());
            }
        };
        Next::Window(members[0], next)
    }

    fn write_members(&mut self, host: usize, disks: &[usize], progress: MemberProgress) {
        // A host that is off or booting reads the partition table by itself.
        let others = self.hosts.iter().enumerate().filter(|(other, machine)| {
            *other != host && !matches!(machine.kernel, Kernel::Off | Kernel::Booting)
        });
        let unread_by: BTreeMap<usize, u64> = others.map(|(other, machine)| (other, machine.boot)).collect();

        for disk in disks {
            self.check_wipe(*disk);
            let ZfsRole::Member(member) = &mut self.jobs.disks[*disk].zfs else { continue };
            if member.progress == MemberProgress::Untouched {
                member.unread_by.clone_from(&unread_by);
            }
            member.progress = progress;
        }
    }

    fn read_partitions(&mut self, host: usize, pool: usize) {
        for disk in &self.jobs.pools[pool].members {
            if let ZfsRole::Member(member) = &mut self.jobs.disks[*disk].zfs {
                member.unread_by.remove(&host);
            }
        }
    }

    fn store_members(&mut self, host: usize, pool: &NewPool, stage: Stage) {
        for device in &pool.disks {
            if let Some(disk) = self.find(host, device) {
                self.jobs.intents.insert((host, disk), pool.intent(device, stage));
            }
        }
    }

    /// Executes the next part of `mkfs.lustre` on a dataset. The format intent in the new dataset gets the
    /// stage `stage`.
    pub(super) fn advance_dataset(
        &mut self,
        disk: usize,
        format: &Format,
        (window, stage): (Window, Stage),
    ) -> Option<Window> {
        let key = (IN_DATASET, disk);
        let next = match window {
            Window::Formatting => {
                self.check_wipe(disk);
                self.jobs.intents.remove(&key);
                let found = &mut self.jobs.disks[disk];
                (found.label, found.mountdata) = (None, None);
                found.registered.clear();
                Window::Wiped
            }
            Window::Wiped => {
                self.jobs.intents.insert(key, FormatIntent { format: format.clone(), stage });
                Window::Labelled
            }
            Window::Labelled => {
                let found = &mut self.jobs.disks[disk];
                found.label = Some(format.label.replace('-', ":"));
                found.mountdata = Some(format.arguments.clone());
                self.jobs.report.datasets += 1;
                self.check_formatted(disk);
                Window::Formatted
            }
            _ => return None,
        };

        if let ZfsRole::Dataset { has_lost_intent, .. } = &mut self.jobs.disks[disk].zfs
            && stage == Stage::MountFailed
        {
            *has_lost_intent = next == Window::Wiped;
        }
        Some(next)
    }
}
