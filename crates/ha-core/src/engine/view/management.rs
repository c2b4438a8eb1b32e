//! Which groups and hosts the manager may act on, according to its mode and to the decisions of operators.

use coordinatool_ha_api::ids::{GroupId, HostId, ResourceId};
use coordinatool_ha_model::command::{Denial, DeniedKind};
use coordinatool_ha_model::config::{Group, with_ancestors};
use coordinatool_ha_model::jobs::plan;
use coordinatool_ha_model::state::record::{GroupFlags, HostFlags};
use coordinatool_ha_model::storage;

use super::View;
use super::marks::Mark;
use crate::engine::parts::resources::DefinitionId;

const OBSERVE_MODE_MESSAGE: &str = "The specified command can only be used when running in managed mode.";

pub(crate) fn conflict<T>(message: impl Into<String>) -> Result<T, Denial> {
    Err(Denial { kind: DeniedKind::Conflict, operation: None, reason: message.into() })
}

pub(crate) fn not_found<T>(message: impl Into<String>) -> Result<T, Denial> {
    Err(Denial { kind: DeniedKind::NotFound, operation: None, reason: message.into() })
}

impl View<'_> {
    /// Returns true if this manager may start, stop and fence.
    pub(crate) fn may_act(&self) -> bool {
        self.leadership.manages() && self.leadership.superseded().is_none() && self.state.went_back.is_none()
    }

    pub(crate) fn require_acting(&self) -> Result<(), Denial> {
        if let Some(epoch) = self.leadership.superseded() {
            return conflict(format!(
                "Another manager has taken over (epoch {epoch}); this manager is only observing."
            ));
        }
        if self.state.went_back.is_some() {
            return conflict(
                "etcd has lost data. Check `ctool ha status`, then confirm with `ctool ha takeover`.",
            );
        }
        if self.leadership.manages() { Ok(()) } else { conflict(OBSERVE_MODE_MESSAGE) }
    }

    pub(crate) fn require_host(&self, id: &HostId) -> Result<(), Denial> {
        if self.config.hosts.contains_key(id) { Ok(()) } else { not_found(format!("Host '{id}' not found.")) }
    }

    pub(crate) fn group_flags(&self, group: &GroupId) -> GroupFlags {
        self.state.groups.get(group).cloned().unwrap_or_default()
    }

    pub(crate) fn host_flags(&self, host: &HostId) -> HostFlags {
        self.state.hosts.get(host).cloned().unwrap_or_default()
    }

    /// Returns the other hosts that share a group with this host.
    pub(crate) fn partners(&self, host: &HostId) -> Vec<HostId> {
        let mut partners: Vec<HostId> = self
            .config
            .groups
            .values()
            .filter(|group| group.hosts().any(|other| other == host))
            .flat_map(|group| group.hosts().filter(|other| *other != host).cloned())
            .collect();
        partners.sort();
        partners.dedup();
        partners
    }

    pub(crate) fn is_activated(&self, host: &HostId) -> bool {
        !self.state.hosts.get(host).is_some_and(|flags| flags.deactivated)
    }

    pub(crate) fn uses_etcd(&self) -> bool {
        self.config.settings.etcd.is_some()
    }

    /// Returns true if the manager may act on a group. The unmanaged flag overrides everything else, and
    /// maintenance makes a group temporarily unmanaged.
    pub(crate) fn is_managed(&self, group: &GroupId) -> bool {
        if !self.is_managed_apart_from_hosts(group) {
            return false;
        }
        let Some(group) = self.config.groups.get(group) else { return false };

        // Usually no host is in maintenance. Skip the costly lookup of the group's location in that case.
        if self.state.hosts.values().all(|flags| flags.maintenance_until.is_none()) {
            return true;
        }
        if self.members_by_host(group).keys().any(|host| self.in_maintenance(host))
            || self.inherited_maintenance(group).is_some()
        {
            return false;
        }

        // The group's state becomes unknown when its host is lost, as in a forced reboot. The maintenance
        // must still protect that host from fencing.
        !group.hosts().any(|host| self.in_maintenance(host) && self.was_last_active_on(&group.id, host))
    }

    /// Like [`Self::is_managed`], but ignores the maintenance of hosts.
    pub(crate) fn is_managed_apart_from_hosts(&self, group: &GroupId) -> bool {
        let flags = self.state.groups.get(group);
        !flags.is_some_and(|flags| flags.unmanaged || flags.maintenance_until.is_some())
            && self.state.maintenance_until.is_none()
            && !self.groups.is_held_by_job(group)
    }

    /// Returns the end of the maintenance of a host on which a member of the group has stopped during that maintenance.
    /// The operator who has unmounted it may now be using it elsewhere.
    /// That host need not be one of the group's any more.
    pub(crate) fn inherited_maintenance(&self, group: &Group) -> Option<i64> {
        let end_on = |(host, flags): (&HostId, &HostFlags)| {
            let until = flags.maintenance_until?;
            let mark_of =
                |member: &ResourceId| Mark::Unmounted { host: host.clone(), resource: member.clone() };
            group.members.iter().any(|member| self.has_mark(&mark_of(member))).then_some(until)
        };
        self.state.hosts.iter().filter_map(end_on).max()
    }

    /// Returns the probes that must still show where the members of a group are, after `ctool ha manage` or
    /// the end of a maintenance.
    pub(crate) fn awaited_reprobes(&self, group: &Group) -> Vec<(DefinitionId, HostId)> {
        let mut awaited = Vec::new();
        for (id, definition) in group.members.iter().filter_map(|member| self.resources.definition_of(member))
        {
            for (host, observed) in
                definition.candidates.iter().filter(|(_, observed)| observed.reprobe.is_some())
            {
                // Do not wait for a host that cannot be probed, because it may never answer. A start still
                // needs a proof for that host, and fences the host if necessary.
                let can_be_probed = self.hosts.is_up(host)
                    && observed.unfinished.is_empty()
                    && !self.has_removed_process_with_same_name(definition, host);
                if can_be_probed {
                    awaited.push((id, host.clone()));
                }
            }
        }
        awaited
    }

    /// Returns true if a host has announced its shutdown, and has not returned from it.
    pub(crate) fn is_shutting_down(&self, host: &HostId) -> bool {
        self.hosts.get(host).is_some_and(|host| host.departure.is_some())
    }

    /// Returns true if an operator has requested that no group or clone run on a host.
    pub(crate) fn must_be_vacated(&self, host: &HostId) -> bool {
        self.state.hosts.get(host).is_some_and(|flags| flags.left)
    }

    /// Returns true if the manager is responsible for keeping this definition running.
    pub(crate) fn is_definition_managed(&self, definition: DefinitionId) -> bool {
        let current = self.resources.get(&definition).is_some_and(|definition| definition.is_configured);
        current && self.may_act() && self.group_of(definition).is_some_and(|group| self.is_managed(&group))
    }

    /// Returns true if it counts as a failure when this resource stops running on a host. It does not during
    /// a host shutdown, because the service manager unmounts all file systems.
    pub(crate) fn should_run(&self, definition: DefinitionId, host: &HostId) -> bool {
        !self.is_shutting_down(host) && self.is_definition_managed(definition)
    }

    /// Returns true if an operator has stopped this resource or one of its ancestors, or if it is a dataset
    /// that is not in service.
    pub(crate) fn is_kept_stopped(&self, member: &ResourceId) -> bool {
        if self.groups.is_not_in_service(member) && !self.config.groups.contains_key(member.as_str()) {
            return true;
        }

        self.with_ancestors(member).any(|resource| self.state.stopped.contains(resource))
    }

    /// Returns true if no stopped flag keeps a configured resource from running.
    pub(crate) fn is_allowed_to_run(&self, id: &ResourceId) -> bool {
        let Some(resource) = self.config.resources.get(id) else { return false };
        !self.group_flags(&resource.group).stopped && !self.is_kept_stopped(id)
    }

    pub(crate) fn is_target(&self, id: &ResourceId) -> bool {
        self.config.resources.get(id).is_some_and(|resource| storage::is_target(&resource.spec))
    }

    /// Returns a resource, its parent, and so on up to the root of its group.
    pub(crate) fn with_ancestors<'a>(
        &'a self,
        resource: &'a ResourceId,
    ) -> impl Iterator<Item = &'a ResourceId> {
        with_ancestors(self.config, resource)
    }

    pub(crate) fn is_stopped_by_operator(&self, group: &Group) -> bool {
        self.group_flags(&group.id).stopped || self.is_kept_stopped(&group.root) || group.rules.is_stopped()
    }

    pub(crate) fn has_own_stop(&self, id: &ResourceId) -> bool {
        plan::has_own_stop(id, self.config, self.state)
    }

    pub(crate) fn starts_with_site(&self, id: &ResourceId) -> bool {
        plan::starts_with_site(id, self.config, self.state)
    }

    pub(crate) fn in_maintenance(&self, host: &HostId) -> bool {
        self.state.maintenance_until.is_some()
            || self.state.hosts.get(host).is_some_and(|flags| flags.maintenance_until.is_some())
    }

    pub(crate) fn group_of(&self, definition: DefinitionId) -> Option<GroupId> {
        // The old name of a renamed resource can belong to another one by now.
        let entry = self.resources.get(&definition).filter(|entry| !self.resources.is_renamed(entry))?;
        self.config.resources.get(&entry.spec.id).map(|resource| resource.group.clone())
    }
}
