//! Keeps an operator's decisions about a resource if the configuration gives it another name or another group.
//!
//! The decisions are stored by name. Without this, such a change would end a maintenance, and the manager would start a
//! target that the operator has mounted elsewhere.

use std::collections::BTreeSet;

use coordinatool_ha_api::ids::{GroupId, HostId, ResourceId};
use coordinatool_ha_model::config::{Config, Resource, with_ancestors};
use coordinatool_ha_model::jobs::plan::starts_with_site;
use coordinatool_ha_model::protocol::ResourceSpec;
use coordinatool_ha_model::state::record::GroupFlags;
use coordinatool_ha_model::state::{JobRecord, Record};
use coordinatool_ha_model::storage::{self, StorageName, is_target_or_pool};

use super::machine::Engine;
use super::view::marks::Mark;

/// A resource of the former configuration about which an operator has made a decision.
struct FormerResource {
    spec: ResourceSpec,
    hosts: BTreeSet<HostId>,
    group: GroupId,
    /// `stopped` is also set if only this resource or an ancestor is stopped.
    flags: GroupFlags,
    starts_with_site: bool,
}

impl Engine {
    /// Must run before the stored candidates get the definitions of the new configuration. After a restart,
    /// `old_config` is unknown or lacks the parameters that look like secrets.
    pub(super) fn keep_decisions_about_renamed_resources(&mut self, old_config: Option<&Config>) {
        let mut former = old_config.map(|old_config| self.decisions_under(old_config)).unwrap_or_default();
        former.extend(self.decisions_about_unconfigured_names());
        self.keep_marks_of_unmounted_resources(old_config);

        let successors: Vec<_> = former.iter().map(|old| self.successor_of(old).cloned()).collect();
        let mut incomplete_groups = BTreeSet::new();
        for (old, successor) in former.iter().zip(&successors) {
            if successor.is_none() && StorageName::of(&old.spec).is_some() {
                incomplete_groups.insert(old.group.clone());
            }
        }

        for (old, successor) in former.into_iter().zip(successors) {
            let Some(new) = successor else {
                // The resource may also have been removed, and may return, so its old name keeps the decisions. A stop
                // is not passed on, because it would keep an unrelated target down, or even unmount it.
                let hands_off = GroupFlags { stopped: false, ..old.flags.clone() };
                let mut possible_successors = self.possible_successors(&old, old_config);
                possible_successors.extend(self.new_users_of_device(&old, old_config));
                for possible in possible_successors {
                    self.apply_decisions(&hands_off, &possible);
                }
                continue;
            };

            let was_stopped = self.view().has_own_stop(&new.spec.id);
            self.apply_decisions(&old.flags, &new);

            // `ctool site start` ends only the stops of `ctool site shutdown`.
            let has_inherited_stop = !was_stopped && self.view().has_own_stop(&new.spec.id);
            if has_inherited_stop && old.starts_with_site {
                let group = new.spec.id.as_str().into();
                self.state.record(Record::Job(JobRecord::StoppedWithSite { group }));
            }
            if old.flags.stopped && old.spec.id != new.spec.id {
                for record in self.view().inherit_stop_doubts(&old.spec.id, &new.spec.id) {
                    self.state.record(record);
                }
            }

            // A later resource with one of the old names must not inherit the decisions. A name that is still in use
            // keeps them, because it may mean the same disk: two devices can swap their names in a reboot.
            let is_group_renamed =
                !self.config.groups.contains_key(&old.group) && !incomplete_groups.contains(&old.group);
            if is_group_renamed && self.state.groups.contains_key(&old.group) {
                self.state.record(Record::GroupFlags { group: old.group, flags: GroupFlags::default() });
            }
            if !self.config.resources.contains_key(&old.spec.id) && self.state.stopped.contains(&old.spec.id)
            {
                self.state.record(Record::ResourceStopped { resource: old.spec.id, stopped: false });
            }
        }
    }

    fn keep_marks_of_unmounted_resources(&mut self, old_config: Option<&Config>) {
        for mark in Vec::from_iter(self.view().marks()) {
            let Mark::Unmounted { host, resource } = &mark else { continue };
            let group = GroupId::from(resource.as_str());
            let Some(old) = self.stored_resource(resource, group, GroupFlags::default()) else { continue };

            let successors = match self.successor_of(&old) {
                Some(new) => vec![new.clone()],
                None => self.possible_successors(&old, old_config),
            };
            for new in successors.iter().filter(|new| new.spec.id != *resource) {
                let renamed = Mark::Unmounted { host: host.clone(), resource: new.spec.id.clone() };
                self.state.record(renamed.addition());
            }
        }
    }

    fn decisions_under(&self, config: &Config) -> Vec<FormerResource> {
        let mut former = Vec::new();
        for resource in config.resources.values() {
            let is_stopped =
                with_ancestors(config, &resource.spec.id).any(|id| self.state.stopped.contains(id));

            if let Some(flags) = self.decisions(&resource.group, is_stopped) {
                let hosts = config.hosts_of(resource).cloned().collect();
                former.push(FormerResource {
                    spec: resource.spec.clone(),
                    hosts,
                    group: resource.group.clone(),
                    flags,
                    starts_with_site: starts_with_site(&resource.spec.id, config, &self.state),
                });
            }
        }
        former
    }

    /// The stored candidates do not show the former groups, but a group has the name of its root.
    fn decisions_about_unconfigured_names(&self) -> Vec<FormerResource> {
        let roots = self.state.groups.keys().map(|group| ResourceId::from(group.as_str()));
        let names: BTreeSet<_> = roots.chain(self.state.stopped.iter().cloned()).collect();

        let mut former = Vec::new();
        for name in names {
            // The name is in use again, as for a target that was formatted anew inside a pool.
            if self.config.resources.contains_key(&name) {
                continue;
            }
            let group = GroupId::from(name.as_str());
            let Some(flags) = self.decisions(&group, self.state.stopped.contains(&name)) else { continue };
            former.extend(self.stored_resource(&name, group, flags));
        }
        former
    }

    fn stored_resource(
        &self,
        name: &ResourceId,
        group: GroupId,
        flags: GroupFlags,
    ) -> Option<FormerResource> {
        let stored = self.state.candidates.values().flatten().filter(|(_, stored)| stored.spec.id == *name);
        let (_, first) = stored.clone().next()?;
        let hosts = stored.map(|(host, _)| host.clone()).collect();
        let starts_with_site = self.state.stopped_with_site.contains(&group);
        Some(FormerResource { spec: (*first.spec).clone(), hosts, group, flags, starts_with_site })
    }

    fn decisions(&self, group: &GroupId, is_resource_stopped: bool) -> Option<GroupFlags> {
        let mut flags = GroupFlags { wanted_on: None, ..self.view().group_flags(group) };
        flags.stopped |= is_resource_stopped;
        (flags != GroupFlags::default()).then_some(flags)
    }

    /// Returns the configured resource that controls the storage of `old`. The two must have a host in common, because
    /// a name such as `tank` can mean another pool on each pair of servers.
    fn successor_of(&self, old: &FormerResource) -> Option<&Resource> {
        let identity = Resource::identify(&old.spec);
        let storage = StorageName::of(&old.spec);
        let is_successor = |new: &&Resource| {
            let has_same_storage = storage.is_some()
                && Resource::is_same_use(&old.spec, &new.spec)
                && StorageName::of(&new.spec) == storage;
            (new.identity == identity || has_same_storage) && self.shares_a_host(old, new)
        };

        // Trying the old name first keeps a reload of a stopped site from taking quadratic time.
        let namesake = self.config.resources.get(&old.spec.id).into_iter();
        namesake.chain(self.config.resources.values()).map(AsRef::as_ref).find(is_successor)
    }

    /// If [`Self::successor_of`] finds nothing, the device may have got another name. Unless the resource keeps its
    /// name and mount point, its successor can then be any target or pool with a new device, on the same hosts or
    /// mount point.
    fn possible_successors(&self, old: &FormerResource, old_config: Option<&Config>) -> Vec<Resource> {
        let namesake = self.config.resources.get(&old.spec.id).map(AsRef::as_ref);
        let in_same_place =
            namesake.filter(|new| storage::mountpoint(&new.spec) == storage::mountpoint(&old.spec));
        if let Some(new) = in_same_place {
            return vec![new.clone()];
        }
        let was_removed_earlier =
            old_config.is_some_and(|config| !config.resources.contains_key(&old.spec.id));
        if !is_target_or_pool(&old.spec) || was_removed_earlier {
            return Vec::new();
        }

        // The stored candidates also have the devices of earlier configurations, which return when a reload is undone.
        let known: BTreeSet<_> = match old_config {
            Some(config) => config.resources.values().map(|resource| resource.identity.clone()).collect(),
            None => self.state.candidates.keys().cloned().collect(),
        };
        let mountpoint = storage::mountpoint(&old.spec);
        let may_be_successor = |new: &&Resource| {
            let is_in_place = mountpoint.is_some() && storage::mountpoint(&new.spec) == mountpoint;
            !known.contains(&new.identity) && (is_in_place || self.shares_a_host(old, new))
        };

        let resources = self.config.resources.values().map(AsRef::as_ref);
        resources.filter(|new| is_target_or_pool(&new.spec)).filter(may_be_successor).cloned().collect()
    }

    /// Returns the resources to which this reload gives the device of `old`, on other hosts.
    fn new_users_of_device(&self, old: &FormerResource, old_config: Option<&Config>) -> Vec<Resource> {
        let Some(old_config) = old_config.filter(|config| config.resources.contains_key(&old.spec.id)) else {
            return Vec::new();
        };

        let identity = Resource::identify(&old.spec);
        let has_device = |resource: &Resource| resource.identity == identity;
        let is_new_user = |new: &&Resource| {
            has_device(new)
                && !old_config.resources.get(&new.spec.id).is_some_and(|before| has_device(before))
        };
        self.config.resources.values().map(AsRef::as_ref).filter(is_new_user).cloned().collect()
    }

    fn shares_a_host(&self, old: &FormerResource, new: &Resource) -> bool {
        self.config.hosts_of(new).any(|host| old.hosts.contains(host))
    }

    /// Adds decisions to those that already apply to a resource.
    fn apply_decisions(&mut self, decisions: &GroupFlags, resource: &Resource) {
        let before = self.view().group_flags(&resource.group);
        let mut flags = before.clone();
        flags.unmanaged |= decisions.unmanaged;
        flags.maintenance_until = flags.maintenance_until.max(decisions.maintenance_until);

        let id = &resource.spec.id;
        let is_stopped =
            before.stopped || self.view().with_ancestors(id).any(|id| self.state.stopped.contains(id));
        if decisions.stopped && !is_stopped {
            match resource.parent {
                Some(_) => self.state.record(Record::ResourceStopped { resource: id.clone(), stopped: true }),
                None => flags.stopped = true,
            }
        }
        if flags != before {
            self.state.record(Record::GroupFlags { group: resource.group.clone(), flags });
        }
    }
}
