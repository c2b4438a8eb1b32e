//! The phase and placement of each group, and the queue of groups to reconcile.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::{GroupId, HostId, ResourceId};
use coordinatool_ha_api::reasons::WaitReason;
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::config::{Config, Group};

use super::resources::Resources;
use super::rivals;

/// The part of a group's state that exists only in memory.
#[derive(Debug)]
pub(crate) struct GroupEntry {
    pub phase: Phase,
    /// The reasons why the group is waiting, shown in the status.
    pub waits_for: Vec<WaitReason>,
    /// The host on which the group last ran. It is the first choice for a restart after the whole group has
    /// failed.
    pub last_host: Option<HostId>,
    /// The host on which the group is running or is about to start.
    pub planned: Option<HostId>,
    /// When the group last left the phase `Running`.
    pub down_since: Mono,
    /// Since when a target that should run has not been known to run.
    pub target_missing_since: Option<Now>,
    /// For a clone instance: since when all members that should run have been running.
    pub up_since: Option<Mono>,
    /// For a clone instance: since when it has been down although it should run.
    pub wanted_since: Option<Mono>,
    /// The wall-clock time at which the group entered its phase, or began or stopped waiting.
    pub since: i64,
}

impl GroupEntry {
    fn new(now: Now) -> Self {
        Self {
            phase: Phase::Unknown,
            waits_for: Vec::new(),
            last_host: None,
            planned: None,
            down_since: now.mono,
            target_missing_since: Some(now),
            up_since: None,
            wanted_since: None,
            since: now.wall.0,
        }
    }
}

/// All configured groups. Dereferences to their map for reading.
#[derive(Debug, Default)]
pub(crate) struct Groups {
    entries: BTreeMap<GroupId, GroupEntry>,
    by_host: BTreeMap<HostId, BTreeSet<GroupId>>,
    rivals: BTreeMap<GroupId, BTreeSet<GroupId>>,
    /// Groups to reconcile. With a thousand hosts, reconciling all groups after each of many losses would
    /// take longer than `detection_time`, and healthy hosts would count as lost while their heartbeats wait.
    marked: BTreeSet<GroupId>,
    /// Groups that wait for another group to start or stop.
    held_back: BTreeSet<GroupId>,
    held_by_jobs: BTreeSet<GroupId>,
    /// The resources of ZFS pools and datasets that are not in service.
    not_in_service: BTreeSet<ResourceId>,
    /// When a resource that failed on a host may be started there again.
    retries: BTreeMap<(ResourceId, HostId), Mono>,
}

impl Deref for Groups {
    type Target = BTreeMap<GroupId, GroupEntry>;

    fn deref(&self) -> &Self::Target {
        &self.entries
    }
}

/// Read-only accessors.
impl Groups {
    /// The groups that have a host as a candidate.
    pub(crate) fn of_host(&self, host: &HostId) -> impl Iterator<Item = &GroupId> + use<'_> {
        self.by_host.get(host).into_iter().flatten()
    }

    /// The groups with a target that has the same mount point as one of `group`, or that is an MGS too.
    pub(crate) fn rivals_of(&self, group: &GroupId) -> impl Iterator<Item = &GroupId> + use<'_> {
        self.rivals.get(group).into_iter().flatten()
    }

    /// Returns true if a group is fully running and not waiting. Successful monitors then trigger a
    /// reconciliation only for the group's root resource.
    pub(crate) fn is_steady(&self, group: &GroupId) -> bool {
        self.entries
            .get(group)
            .is_some_and(|entry| entry.phase == Phase::Running && entry.waits_for.is_empty())
    }

    pub(crate) fn is_marked(&self, group: &GroupId) -> bool {
        self.marked.contains(group)
    }

    /// Returns true if jobs hold the group, because its target is not in service or a change to its device is
    /// unfinished.
    pub(crate) fn is_held_by_job(&self, group: &GroupId) -> bool {
        self.held_by_jobs.contains(group)
    }

    /// Returns true for the resource of a ZFS pool or dataset that is not in service. Such a dataset is never
    /// started, although the rest of its group is managed.
    pub(crate) fn is_not_in_service(&self, resource: &ResourceId) -> bool {
        self.not_in_service.contains(resource)
    }

    pub(crate) fn retry_at(&self, resource: &ResourceId, host: &HostId) -> Option<Mono> {
        self.retries.get(&(resource.clone(), host.clone())).copied()
    }
}

/// The queue of groups to reconcile.
impl Groups {
    pub(crate) fn mark_for_reconcile(&mut self, group: GroupId) {
        self.marked.insert(group);
    }

    pub(crate) fn mark_groups_of_host(&mut self, host: &HostId) {
        self.marked.extend(self.by_host.get(host).into_iter().flatten().cloned());
    }

    /// Marks the groups of a host for reconciliation, except those that are running and not waiting.
    pub(crate) fn mark_unsteady_groups_of_host(&mut self, host: &HostId) {
        let unsteady: Vec<GroupId> =
            self.of_host(host).filter(|group| !self.is_steady(group)).cloned().collect();
        self.marked.extend(unsteady);
    }

    pub(crate) fn mark_all_for_reconcile(&mut self) {
        self.marked.extend(self.entries.keys().cloned());
    }

    pub(crate) fn take_marked(&mut self) -> BTreeSet<GroupId> {
        std::mem::take(&mut self.marked)
    }

    /// Defers a group until the next [`Self::mark_held_back_groups`].
    pub(crate) fn hold_back(&mut self, group: GroupId) {
        self.held_back.insert(group);
    }

    pub(crate) fn mark_held_back_groups(&mut self) {
        self.marked.append(&mut self.held_back);
    }
}

/// State transitions.
impl Groups {
    /// Adds and removes groups to match the configuration.
    pub(crate) fn configure(&mut self, config: &Config, now: Now) {
        self.rivals = rivals::find(config);
        self.entries.retain(|id, _| config.groups.contains_key(id));
        for id in config.groups.keys() {
            self.entries.entry(id.clone()).or_insert_with(|| GroupEntry::new(now));
        }
    }

    /// Rebuilds [`Self::of_host`] from the candidates of all definitions of each configured resource.
    pub(crate) fn index_hosts(&mut self, config: &Config, resources: &Resources) {
        self.by_host.clear();
        for (name, resource) in &config.resources {
            let Some((id, _)) = resources.definition_of(name) else { continue };
            for host in resources.same_resource(id).flat_map(|(_, definition)| definition.candidates.keys()) {
                self.add_host(&resource.group, host);
            }
        }
    }

    pub(crate) fn add_host(&mut self, group: &GroupId, host: &HostId) {
        self.by_host.entry(host.clone()).or_default().insert(group.clone());
    }

    /// Stores the result of a reconciliation, and returns the previous phase.
    pub(crate) fn store_phase(
        &mut self,
        group: &GroupId,
        phase: Phase,
        waits_for: Vec<WaitReason>,
        now: Now,
    ) -> Option<Phase> {
        let entry = self.entries.get_mut(group)?;
        let was = std::mem::replace(&mut entry.phase, phase);
        if was != phase || entry.waits_for.is_empty() != waits_for.is_empty() {
            entry.since = now.wall.0;
        }
        entry.waits_for = waits_for;
        if was != phase {
            if was == Phase::Running {
                entry.down_since = now.mono;
            }
            self.mark_held_back_groups();
        }
        Some(was)
    }

    pub(crate) fn track_missing_target(&mut self, group: &GroupId, is_missing: bool, now: Now) {
        let Some(entry) = self.entries.get_mut(group) else { return };
        entry.target_missing_since = if is_missing { entry.target_missing_since.or(Some(now)) } else { None };
    }

    pub(crate) fn set_planned_host(&mut self, group: &GroupId, host: Option<&HostId>) {
        let Some(entry) = self.entries.get_mut(group) else { return };
        entry.planned = host.cloned();
    }

    /// Makes a host the first choice for restarting a group.
    pub(crate) fn set_last_host(&mut self, group: &GroupId, host: HostId) {
        let Some(entry) = self.entries.get_mut(group) else { return };
        entry.last_host = Some(host);
    }

    /// Stops preferring the host on which the group last ran.
    pub(crate) fn forget_last_host(&mut self, group: &GroupId) {
        let Some(entry) = self.entries.get_mut(group) else { return };
        entry.last_host = None;
    }

    /// Records since when a clone instance has been up, or has been down although it should run. Returns true
    /// if it has come up or gone down.
    pub(crate) fn track_instance(
        &mut self,
        instance: &GroupId,
        is_up: bool,
        should_run: bool,
        now: Mono,
    ) -> bool {
        let Some(entry) = self.entries.get_mut(instance) else { return false };
        // Time for which an operator stopped the instance does not count as downtime.
        entry.wanted_since = if should_run && !is_up { entry.wanted_since.or(Some(now)) } else { None };
        let has_changed = entry.up_since.is_some() != is_up;
        if has_changed {
            entry.up_since = if is_up { Some(now) } else { None };
        }
        has_changed
    }

    /// Replaces the set of groups that jobs hold. Returns the groups that have entered or left the set.
    pub(crate) fn hold_for_jobs(&mut self, held: BTreeSet<GroupId>) -> Vec<GroupId> {
        let before = std::mem::replace(&mut self.held_by_jobs, held);
        before.symmetric_difference(&self.held_by_jobs).cloned().collect()
    }

    /// Replaces the set of resources for which [`Self::is_not_in_service`] returns true. Returns the
    /// resources that have entered or left the set.
    pub(crate) fn set_not_in_service(&mut self, new: BTreeSet<ResourceId>) -> Vec<ResourceId> {
        let before = std::mem::replace(&mut self.not_in_service, new);
        before.symmetric_difference(&self.not_in_service).cloned().collect()
    }

    pub(crate) fn delay_retry(&mut self, resource: ResourceId, host: HostId, until: Mono) {
        self.retries.insert((resource, host), until);
    }

    pub(crate) fn forget_retry_delays(&mut self, resource: &ResourceId) {
        self.retries.retain(|(name, _), _| name != resource);
    }

    /// Ends the retry delays of all instances of the same clone, and marks those instances for
    /// reconciliation.
    pub(crate) fn retry_siblings(&mut self, instance: &Group, config: &Config, now: Mono) {
        for ((resource, _), at) in self.retries.iter_mut().filter(|(_, at)| **at > now) {
            let group = config.resources.get(resource).and_then(|one| config.groups.get(&one.group));
            if let Some(sibling) = group.filter(|group| group.clone_of == instance.clone_of) {
                *at = now;
                self.marked.insert(sibling.id.clone());
            }
        }
    }
}
