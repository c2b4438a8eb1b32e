//! Finds targets that are kept stopped although their administrator probably expects them to run.
//!
//! A stop by an operator raises no alert. But a command can fail before it lifts the stop, or skip a target that the
//! configuration has lost. A restored backup or a merge of two states can bring an old stop back, and a reload can
//! extend a stop to another target.
//!
//! The manager still applies such a stop, because a start could disturb a repair. It raises an alert until an
//! operator starts the target or repeats the stop.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::ids::{CommandId, HostId, Identity, ResourceId};
use coordinatool_ha_model::command::Goal;
use coordinatool_ha_model::config::{Config, Resource, with_ancestors};
use coordinatool_ha_model::jobs::job::{Job, JobGoal};
use coordinatool_ha_model::jobs::order::JobOrder;
use coordinatool_ha_model::jobs::plan;
use coordinatool_ha_model::state::Record;
use coordinatool_ha_model::storage::{StorageName, is_target_or_pool};

use super::machine::Engine;
use super::parts::resources::DefinitionId;
use super::view::View;
use super::view::marks::Mark;

/// Why a stop is probably unintended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StopDoubt {
    /// A command that should have started the target has failed, was cancelled, or has skipped it.
    StartMissed,
    /// The target was found mounted after the stop, or a reload or a merge has extended the stop to it.
    FoundMounted,
}

impl StopDoubt {
    const ALL: [Self; 2] = [Self::StartMissed, Self::FoundMounted];

    pub(crate) fn mark(self, target: &ResourceId) -> Mark {
        Mark::UnintendedStop { target: target.clone(), doubt: self }
    }
}

/// What operators had stopped before a reload, and what they wanted to run.
#[derive(Default)]
pub(super) struct StopsBeforeReload {
    stopped_devices: BTreeSet<Identity>,
    wanted_devices: BTreeMap<Identity, BTreeSet<HostId>>,
    wanted_names: BTreeSet<ResourceId>,
}

impl StopsBeforeReload {
    fn add_wanted<'a>(
        &mut self,
        name: &ResourceId,
        device: &Identity,
        hosts: impl Iterator<Item = &'a HostId>,
    ) {
        self.wanted_names.insert(name.clone());
        self.wanted_devices.entry(device.clone()).or_default().extend(hosts.cloned());
    }
}

impl View<'_> {
    /// Describes the outage of a target or pool whose stop is probably unintended.
    pub(super) fn describe_unintended_stop(&self, target: &ResourceId) -> Option<String> {
        if !self.has_stop(target) || self.resources.running_on(target).is_some() {
            return None;
        }

        let cause = match self.stop_doubts(target).next()? {
            StopDoubt::StartMissed => "a command has ended without starting it (see `ctool job list`)",
            StopDoubt::FoundMounted => {
                "an earlier stop is still in force, although it may be outdated after a mount, a reload or a \
                 merge of two managers' states"
            }
        };
        Some(format!(
            "{target} is stopped, because {cause}; start it, or confirm with `ctool ha stop {target}`"
        ))
    }

    /// Returns the records with which a new stop of a resource confirms the stops of it and its dependents. A start
    /// leaves the marks in place, because they have no effect until the next stop removes them.
    pub(super) fn confirm_stops(&self, stopped: &ResourceId) -> Vec<Record> {
        self.confirm_stops_in_group(stopped, |member| self.with_ancestors(member).any(|name| name == stopped))
    }

    /// A site shutdown says nothing about the stops that `ctool site start` will leave in force.
    pub(super) fn confirm_stops_with_site(&self, root: &ResourceId) -> Vec<Record> {
        self.confirm_stops_in_group(root, |member| self.starts_with_site(member))
    }

    fn confirm_stops_in_group(
        &self,
        stopped: &ResourceId,
        is_covered: impl Fn(&ResourceId) -> bool,
    ) -> Vec<Record> {
        let group = self.config.resources.get(stopped).and_then(|one| self.config.groups.get(&one.group));
        let members = group.into_iter().flat_map(|group| &group.members);
        members
            .filter(|member| is_covered(member))
            .flat_map(|member| self.stop_doubts(member).map(|doubt| doubt.mark(member).removal()))
            .collect()
    }

    /// Returns the records for a resource that takes over the stop of another one.
    pub(super) fn inherit_stop_doubts(&self, from: &ResourceId, heir: &ResourceId) -> Vec<Record> {
        self.stop_doubts(from).map(|doubt| doubt.mark(heir).addition()).collect()
    }

    /// Returns the records for the stops that a command would lift if `config` had their resources in service. The
    /// alert appears when the configuration is repaired.
    pub(super) fn doubt_skipped_stops(&self, order: &JobOrder, jobs: &[Job], config: &Config) -> Vec<Record> {
        let is_missing = |id: &ResourceId| !config.resources.contains_key(id);

        let mut skipped: BTreeSet<ResourceId> = match order {
            JobOrder::StartSite { .. } => {
                let stopped = self.state.stopped_with_site.iter().map(|name| name.as_str().into());
                stopped
                    .filter(|id| is_missing(id) || plan::starts_with_site(id, config, self.state))
                    .collect()
            }
            JobOrder::Start(file_system) | JobOrder::Nids { file_system, .. } => {
                let targets = config.file_systems.get(file_system).into_iter().flat_map(|one| &one.targets);
                let new: BTreeSet<_> = targets
                    .filter(|target| plan::is_new(target, self.state))
                    .map(|new| &new.resource)
                    .collect();

                // Nothing shows to which file system a missing resource belongs.
                self.stopped_names().filter(|id| is_missing(id) || new.contains(id)).collect()
            }
            _ => return Vec::new(),
        };

        skipped.retain(|id| !self.state.retired.contains(id.as_str()));
        for job in jobs {
            if let JobGoal::Running(started) = &job.goal {
                skipped.remove(started);
            }
        }
        skipped.iter().map(|id| StopDoubt::StartMissed.mark(id).addition()).collect()
    }

    fn stop_doubts(&self, target: &ResourceId) -> impl Iterator<Item = StopDoubt> {
        StopDoubt::ALL.into_iter().filter(|doubt| self.has_mark(&doubt.mark(target)))
    }

    fn is_stopped_target(&self, id: &ResourceId) -> bool {
        self.has_stop(id) && self.is_target(id)
    }

    fn has_stop(&self, id: &ResourceId) -> bool {
        self.config.resources.contains_key(id) && self.with_ancestors(id).any(|name| self.has_own_stop(name))
    }
}

impl Engine {
    /// Call this when a command with jobs has ended.
    pub(super) fn mark_missed_starts(&mut self, command: CommandId) {
        let view = self.view();
        let mut missed = Vec::new();
        for job in self.state.jobs.get(&command).into_iter().flat_map(|all| &all.jobs) {
            let JobGoal::Running(resource) = &job.goal else { continue };
            if job.is_done() {
                continue;
            }

            // The targets of `ha.yaml` have no jobs of their own, and start with their pool.
            missed.push(resource.clone());
            let members =
                self.config.groups.get(resource.as_str()).into_iter().flat_map(|group| &group.members);
            missed.extend(members.filter(|member| !view.is_kept_stopped(member)).cloned());
        }
        missed.iter().for_each(|target| self.doubt_stop(target, StopDoubt::StartMissed));
    }

    /// Call this when a probe finds a resource running that was not known to run.
    pub(super) fn mark_if_found_despite_stop(&mut self, definition: DefinitionId) {
        let view = self.view();
        let Some(id) = self.resources.get(&definition).map(|entry| entry.spec.id.clone()) else { return };
        let Some(group) = view.group_of(definition) else { return };
        if !view.is_stopped_target(&id) {
            return;
        }

        // An operator may mount an unmanaged target at will. A stop that is still in progress is certainly wanted.
        let mut goals = self.commands.goals().values().chain(self.state.goals.values());
        let is_stopping =
            goals.any(|goal| matches!(goal, Goal::Down { group: stopped, .. } if *stopped == group));
        if view.is_managed(&group) && !is_stopping {
            self.doubt_stop(&id, StopDoubt::FoundMounted);
        }
    }

    /// Must run before the stops follow their resources to new names.
    pub(super) fn stops_before_reload(&self, old_config: &Config) -> StopsBeforeReload {
        let mut before = StopsBeforeReload::default();
        for (id, old) in &old_config.resources {
            if with_ancestors(old_config, id).any(|name| plan::has_own_stop(name, old_config, &self.state)) {
                before.stopped_devices.insert(old.identity.clone());
            } else {
                before.add_wanted(id, &old.identity, old_config.hosts_of(old));
            }
        }

        // A resource can also be needed while the configuration lacks it: it still runs, or it has left while in use.
        for removed in self.resources.values().filter(|one| !old_config.resources.contains_key(&one.spec.id))
        {
            let is_dropped = self.view().has_mark(&Mark::DroppedTarget(removed.spec.id.clone()));
            let mut states = removed.candidates.values();
            if is_dropped || states.any(|observed| observed.is_running() && !observed.is_changing()) {
                before.add_wanted(&removed.spec.id, &removed.identity, removed.candidates.keys());
            }
        }
        for mark in self.view().marks() {
            if let Mark::DroppedTarget(name) = mark {
                before.wanted_names.insert(name);
            }
        }
        before
    }

    /// Call this after a reload. A target comes under another one's stop if it gets that one's name or device, or becomes
    /// its dependent. Pools count too, because their targets may be missing now, and return with the next reload.
    pub(super) fn mark_extended_stops(&mut self, before: &StopsBeforeReload) {
        let reused_names = self.config.reused_storage_names();
        let has_wanted_device = |new: &Resource| {
            let Some(wanted_on) = before.wanted_devices.get(&new.identity) else { return false };

            // A name such as `tank` can mean another pool on each pair of servers.
            let may_be_other_device = before.stopped_devices.contains(&new.identity)
                || StorageName::of(&new.spec).is_some_and(|name| reused_names.contains(&name));
            !may_be_other_device || self.config.hosts_of(new).any(|host| wanted_on.contains(host))
        };

        let mut marks = Vec::new();
        for (id, new) in &self.config.resources {
            let was_wanted = before.wanted_names.contains(id) || has_wanted_device(new);
            if was_wanted && is_target_or_pool(&new.spec) && self.view().has_stop(id) {
                marks.push(StopDoubt::FoundMounted.mark(id));
            }
        }
        marks.iter().for_each(|mark| self.state.record(mark.addition()));
    }

    fn doubt_stop(&mut self, target: &ResourceId, doubt: StopDoubt) {
        let mark = doubt.mark(target);

        // A reload may have lost the target while its job was waiting.
        let may_be_stopped =
            self.view().is_stopped_target(target) || !self.config.resources.contains_key(target);
        if may_be_stopped && !self.view().has_mark(&mark) {
            self.state.record(mark.addition());
        }
    }
}
