//! Where groups run, according to the last reports of their hosts.

use std::collections::BTreeMap;

use coordinatool_ha_api::ids::{GroupId, HostId, ResourceId};
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::storage;

use super::View;
use crate::engine::parts::resources::StateOnHost;

/// The location of a group, according to where its members are running, starting or stopping.
#[derive(Debug, Clone, Copy)]
pub(crate) enum GroupLocation<'a> {
    Nowhere,
    On(&'a HostId),
    Several,
}

impl View<'_> {
    /// Returns, for each host, the members of a group that are running, starting or stopping there.
    pub(crate) fn members_by_host(&self, group: &Group) -> BTreeMap<HostId, Vec<ResourceId>> {
        let mut here: BTreeMap<HostId, Vec<ResourceId>> = BTreeMap::new();
        for member in &group.members {
            let Some((definition, _)) = self.resources.definition_of(member) else { continue };
            for (_, entry) in self.resources.same_resource(definition) {
                for host in entry.running_or_changing_on() {
                    let members = here.entry(host.clone()).or_default();
                    if members.last() != Some(member) {
                        members.push(member.clone());
                    }
                }
            }
        }
        here
    }

    /// Returns whether a group is on no host, on one host or on several.
    pub(crate) fn location(&self, group: &Group) -> GroupLocation<'_> {
        if self.is_remote_mount(group) {
            return self.location_of_remote_mount(group);
        }
        let mut location = GroupLocation::Nowhere;
        for member in &group.members {
            let Some((definition, _)) = self.resources.definition_of(member) else { continue };
            for (_, entry) in self.resources.same_resource(definition) {
                for (host, _) in
                    entry.candidates.iter().filter(|(_, observed)| observed.is_running_or_changing())
                {
                    match location {
                        GroupLocation::Nowhere => location = GroupLocation::On(host),
                        GroupLocation::On(other) if other == host => {}
                        GroupLocation::On(_) | GroupLocation::Several => return GroupLocation::Several,
                    }
                }
            }
        }
        location
    }

    /// Returns true if a group consists only of remote file systems, which several hosts may safely mount at
    /// the same time.
    pub(crate) fn is_remote_mount(&self, group: &Group) -> bool {
        let mut members = group.members.iter().filter_map(|member| self.config.resources.get(member));
        members.all(|resource| storage::is_remote(&resource.spec))
    }

    /// Locates a group of remote file systems, which several hosts may have mounted. The group's last host
    /// comes first, and then its home host. The failover hosts count only if the home host is not connected,
    /// or if the group floats.
    fn location_of_remote_mount(&self, group: &Group) -> GroupLocation<'_> {
        let last_host = self.groups.get(&group.id).and_then(|entry| entry.last_host.as_ref());
        let may_be_away = !self.hosts.is_up(&group.home) || group.rules.floats;
        let failover_hosts = if may_be_away { group.failover.as_slice() } else { &[] };

        for host in last_host.into_iter().chain([&group.home]).chain(failover_hosts) {
            let mut states = group.members.iter().filter_map(|member| self.resources.state_of(member, host));
            if states.any(StateOnHost::is_running_or_changing) {
                return self
                    .hosts
                    .get_key_value(host)
                    .map_or(GroupLocation::Nowhere, |(host, _)| GroupLocation::On(host));
            }
        }
        GroupLocation::Nowhere
    }

    /// Returns the host of a group, if it is on exactly one.
    pub(crate) fn current_host(&self, group: &Group) -> Option<HostId> {
        match self.location(group) {
            GroupLocation::On(host) => Some(host.clone()),
            GroupLocation::Nowhere | GroupLocation::Several => None,
        }
    }

    /// Returns the host on which a group has failed or died, if there is exactly one. The group must be
    /// stopped there before it is restarted.
    pub(crate) fn host_with_failed_member(&self, group: &Group) -> Option<HostId> {
        let definitions = group.members.iter().filter_map(|member| self.resources.definition_of(member));
        let mut failed = Vec::new();
        for (_, definition) in definitions {
            failed.extend(definition.candidates.iter().filter(|(host, _)| definition.has_failed_on(host)));
        }

        // After a manual move, the group has also died on its former host. The host that may still have it comes first.
        if failed.iter().any(|(_, observed)| observed.is_failed()) {
            failed.retain(|(_, observed)| observed.is_failed());
        }

        let (first, _) = *failed.first()?;
        if failed.iter().all(|(other, _)| *other == first) { Some(first.clone()) } else { None }
    }

    /// Returns the phase of a group on which the manager takes no action now, from its observed state alone.
    pub(crate) fn observed_phase(&self, group: &Group, location: Option<&HostId>) -> Phase {
        if let Some(host) = location {
            let is_complete = group.members.iter().all(|member| self.resources.is_running(member, host));
            return if is_complete { Phase::Running } else { Phase::Partial };
        }

        let definitions = group.members.iter().filter_map(|member| self.resources.definition_of(member));
        let mut candidates = definitions.flat_map(|(_, definition)| &definition.candidates);
        if candidates.all(|(host, observed)| self.is_down(host, observed)) {
            Phase::Stopped
        } else {
            Phase::Unknown
        }
    }

    /// Returns the last reconciled phase of a group, or `None` if the group does not exist.
    pub(crate) fn phase(&self, group: &GroupId) -> Option<Phase> {
        self.groups.get(group).map(|entry| entry.phase)
    }

    /// Returns true if a resource was reported as not running on a host, or the host is off.
    pub(crate) fn is_down(&self, host: &HostId, observed: &StateOnHost) -> bool {
        observed.is_reported_not_running()
            || self.hosts.get(host).is_some_and(|host| host.off_proof.is_some())
    }

    /// Returns the groups that are or were last seen on a host. Clones are excluded, because they never move.
    pub(crate) fn groups_on(&self, host: &HostId) -> Vec<GroupId> {
        let mut found = Vec::new();
        for group in self.config.groups.values().filter(|group| group.clone_of.is_none()) {
            let mut states = group.members.iter().filter_map(|member| self.resources.state_of(member, host));
            if states.any(|observed| {
                observed.is_running_or_changing() || observed.is_failed() || observed.was_last_active
            }) {
                found.push(group.id.clone());
            }
        }
        found
    }

    /// Returns true if any member of a group may still be on a host. This includes a member whose stop has
    /// failed or has not been confirmed by a probe.
    pub(crate) fn may_be_on(&self, group: &Group, host: &HostId) -> bool {
        group.members.iter().filter_map(|member| self.resources.state_of(member, host)).any(|observed| {
            observed.is_running_or_changing() || (!observed.is_stopped() && observed.may_be_active())
        })
    }

    /// Returns true if all ancestors of a resource are running. Checking only the parent is not enough,
    /// because it may be about to stop for a failure higher up.
    pub(crate) fn ancestors_run(&self, member: &ResourceId, host: &HostId) -> bool {
        self.with_ancestors(member).skip(1).all(|ancestor| {
            self.resources
                .state_of(ancestor, host)
                .is_some_and(|observed| observed.is_running() && !observed.is_changing())
        })
    }

    /// Returns the dependents of a resource that are in the same group. Shared resources are left out,
    /// because each of their instances is a group of its own.
    pub(crate) fn children_in_group(
        &self,
        member: &ResourceId,
    ) -> impl Iterator<Item = &ResourceId> + use<'_> {
        let children = self.config.resources.get(member).into_iter().flat_map(|resource| &resource.children);
        children.filter(|child| !self.config.groups.contains_key(child.as_str()))
    }

    pub(crate) fn children_are_down(&self, member: &ResourceId, host: &HostId) -> bool {
        self.children_in_group(member).all(|child| self.is_proven_stopped(child, host))
    }

    /// Returns true if a resource is stopped on a host under its current and all its former definitions.
    pub(crate) fn is_proven_stopped(&self, resource: &ResourceId, host: &HostId) -> bool {
        let Some((current, _)) = self.resources.definition_of(resource) else { return true };
        self.resources
            .same_resource(current)
            .filter(|(id, other)| **id == current || !other.is_configured)
            .filter_map(|(_, definition)| definition.candidates.get(host))
            .all(|observed| observed.is_stopped() && !observed.has_operation())
    }
}
