//! Placement of groups that may run on any of many hosts.

use std::collections::BTreeMap;

use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::config::Group;

use super::View;
use crate::engine::parts::resources::DefinitionId;

impl View<'_> {
    /// Returns the hosts of a group, ordered by the number of other groups on them, fewest first.
    pub(crate) fn by_load<'a>(&self, group: &'a Group) -> Vec<&'a HostId> {
        let mut load: BTreeMap<&HostId, usize> = BTreeMap::new();
        let others = self.groups.iter().filter(|(id, _)| **id != group.id && !self.is_instance(id));
        others
            .filter_map(|(_, entry)| entry.planned.as_ref())
            .for_each(|host| *load.entry(host).or_default() += 1);
        let mut hosts: Vec<&HostId> = group.hosts().collect();
        hosts.sort_by_cached_key(|host| load.get(host));
        hosts
    }

    /// Returns true if it is too early to choose a host for a floating group. After a manager start, the
    /// first host to respond must not get all groups. A group that is still being probed on its previous host
    /// is probably running there.
    pub(crate) fn is_too_early_to_float(&self, group: &Group) -> bool {
        if !group.rules.floats {
            return false;
        }
        if self.leadership.awaited_by_succession().is_some() {
            return true;
        }

        let has_no_host = self.groups.get(&group.id).is_some_and(|entry| entry.planned.is_none());
        let mut definitions = group.members.iter().filter_map(|member| self.resources.definition_of(member));
        has_no_host && definitions.any(|(_, definition)| definition.is_being_probed())
    }

    /// Returns true if a resource belongs to a floating group and was never started or seen running on the
    /// host since its last stop.
    pub(crate) fn is_unused_floating_candidate(&self, definition: DefinitionId, host: &HostId) -> bool {
        let group = self.group_of(definition).and_then(|group| self.config.groups.get(&group));
        let observed = self.resources.state_of_definition(definition, host);
        group.is_some_and(|group| group.rules.floats) && observed.is_some_and(|observed| !observed.needs_stop)
    }
}
