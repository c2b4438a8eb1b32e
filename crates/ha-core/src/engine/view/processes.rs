//! Processes that are no longer configured, and may still run.

use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::process::group_of;

use super::View;
use crate::engine::parts::resources::Definition;

impl View<'_> {
    /// Returns the removed processes that are not known to be stopped on a host.
    fn removed_processes_on(&self, host: &HostId) -> impl Iterator<Item = &Definition> {
        let all = self.resources.removed_processes().map(|(_, definition)| definition);
        all.filter(move |definition| {
            definition
                .candidates
                .get(host)
                .is_some_and(|observed| !observed.is_stopped() || observed.has_operation())
        })
    }

    /// Returns the first removed process of a group that is not known to be stopped on a host. The group's
    /// root is ignored.
    pub(crate) fn next_removed_process(&self, group: &str, host: &HostId) -> Option<&Definition> {
        self.removed_processes_on(host)
            .find(|definition| group_of(&definition.spec) == Some(group) && !definition.is_process_root())
    }

    /// Returns true if a removed process with the same name may still be running on a host. The agent
    /// identifies processes by name and would mistake the old one for the new one.
    pub(crate) fn has_removed_process_with_same_name(&self, definition: &Definition, host: &HostId) -> bool {
        definition.is_configured
            && self.removed_processes_on(host).any(|other| other.spec.id == definition.spec.id)
    }
}
