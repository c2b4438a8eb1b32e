//! Groups that jobs hold. The manager treats a *held* group as unmanaged, except that the group does not
//! prevent the fencing of a host. A group is held while its target is not yet in service, or while a change
//! to its device is unfinished.
//!
//! A ZFS pool may already contain targets that are in service. A new dataset therefore does not cause its
//! group to be held. Instead, the manager starts the group without the new dataset.

use std::collections::BTreeSet;

use coordinatool_base::time::Now;
use coordinatool_ha_api::file_system::zfs::pool_key;
use coordinatool_ha_api::ids::{GroupId, HostId};
use coordinatool_ha_model::file_system::Target;
use coordinatool_ha_model::jobs::{plan, task};
use coordinatool_ha_model::state::JobRecord;

use crate::engine::machine::Engine;
use crate::engine::parts::resources::Definition;
use crate::engine::timers::Timer;

impl Engine {
    pub(super) fn targets(&self) -> impl Iterator<Item = &Target> {
        self.config.file_systems.values().flat_map(|system| &system.targets)
    }

    pub(super) fn new_target_of(&self, group: &GroupId) -> Option<&Target> {
        if !self.groups.is_held_by_job(group) {
            return None;
        }

        let members = &self.config.groups.get(group)?.members;
        let mut own = self.targets().filter(|target| members.contains(&target.resource));
        own.find(|target| self.holds_its_group(target))
    }

    /// Returns whether the group of a target is held until the target or its pool is in service.
    fn holds_its_group(&self, target: &Target) -> bool {
        match self.config.pool_resource(target) {
            Some(pool) => self.groups.is_not_in_service(&pool.spec.id),
            None => plan::is_new(target, &self.state),
        }
    }

    /// Updates the stored target data and the held groups after a configuration change.
    pub(in crate::engine) fn configure_file_systems(&mut self, now: Now) {
        let mut names: BTreeSet<String> = self.targets().map(|target| target.name.clone()).collect();
        names.extend(self.config.zpool_names().map(pool_key));
        let stored = self.state.in_service.keys().chain(&self.state.retired);
        for target in stored.filter(|name| !names.contains(*name)).cloned().collect::<BTreeSet<_>>() {
            self.record_job(JobRecord::Forgotten { target });
        }
        self.answers.forget_conditions();
        self.update_held_groups(now);
        self.schedule_job_pass(now);
    }

    /// Recomputes which groups are held, and which ZFS pools and datasets are not in service. A group that is
    /// affected by a change of either set loses its proofs, and is probed again.
    pub(super) fn update_held_groups(&mut self, now: Now) {
        let not_in_service = self.new_zfs_resources().collect();
        for changed in self.groups.set_not_in_service(not_in_service) {
            if let Some(group) = self.config.resources.get(&changed).map(|resource| resource.group.clone()) {
                self.renew_proofs(now, &group);
                self.groups.mark_for_reconcile(group);
            }
        }

        let held = self.groups_to_hold();
        for changed in self.groups.hold_for_jobs(held) {
            self.renew_proofs(now, &changed);
            self.groups.mark_for_reconcile(changed);
        }
    }

    /// Returns the groups with a target that is not in service, or on whose device or pool a step is
    /// unfinished.
    fn groups_to_hold(&self) -> BTreeSet<GroupId> {
        // The name of a step's operation contains the serial of the device that it changes.
        let changed: BTreeSet<_> = self.operations.changes().values().map(|change| &change.name).collect();

        let mut held = self.groups_on_changed_devices();
        for target in self.targets() {
            let has_step =
                target.serial.as_ref().is_some_and(|serial| changed.contains(&task::operation_on(serial)));
            if (self.holds_its_group(target) || has_step || self.is_pool_being_changed(target))
                && let Some(resource) = self.config.resources.get(&target.resource)
            {
                held.insert(resource.group.clone());
            }
        }
        held
    }

    /// Returns true if a step on the pool of a target, or on one of its datasets, is unfinished. Other
    /// servers may have another pool of the same name.
    fn is_pool_being_changed(&self, target: &Target) -> bool {
        let Some(pool) = target.zpool() else { return false };
        let name = task::operation_on(&pool_key(pool));
        let mut changes = self.operations.changes().values();
        changes.any(|change| change.name == name && target.hosts.contains(&change.host))
    }

    /// Returns true if a change to a resource's device is unfinished on a host. The host then remains a
    /// candidate of the resource.
    pub(in crate::engine) fn is_being_changed(&self, definition: &Definition, host: &HostId) -> bool {
        let mut changes = self.operations.changes().values();
        definition.storage.is_some()
            && changes.any(|change| change.host == *host && change.storage == definition.storage)
    }

    /// Returns the groups whose device has an unfinished change. A group counts if one of its resources uses
    /// the path of the device, or has replaced a resource that used the path.
    fn groups_on_changed_devices(&self) -> BTreeSet<GroupId> {
        if self.operations.changes().is_empty() {
            return BTreeSet::new();
        }
        let changed = self.resources.iter().filter(|(_, definition)| {
            definition.candidates.keys().any(|host| self.is_being_changed(definition, host))
        });
        let same = changed.flat_map(|(id, _)| self.resources.same_resource(*id));
        same.filter_map(|(id, _)| self.view().group_of(*id)).collect()
    }

    /// Discards the proofs of a group and probes it again. Observations from before a job held the group must
    /// not permit a start.
    fn renew_proofs(&mut self, now: Now, group: &GroupId) {
        let members = self.config.groups.get(group).into_iter().flat_map(|group| &group.members);
        let definitions = members.filter_map(|member| self.resources.definition_of(member)).map(|(id, _)| id);
        for definition in definitions.collect::<Vec<_>>() {
            self.resources.close_proof_window(definition);
            for host in self.resources.candidate_hosts(definition) {
                self.timers.set_if_earlier(Timer::Monitor(definition, host), now.mono);
            }
        }
    }
}
