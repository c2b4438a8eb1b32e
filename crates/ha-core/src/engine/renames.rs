//! Keeps an operator's decisions about a resource if the configuration gives that resource another name.
//!
//! The decisions are stored by name. Without this, a rename would end a maintenance, and the manager would start a
//! target that the operator has mounted elsewhere.

use coordinatool_ha_api::ids::ResourceId;
use coordinatool_ha_model::config::Resource;
use coordinatool_ha_model::state::Record;
use coordinatool_ha_model::state::record::GroupFlags;

use super::machine::Engine;

impl Engine {
    /// Must run before the stored candidates get the definitions of the new configuration.
    pub(super) fn keep_decisions_about_renamed_resources(&mut self) {
        let mut records = Vec::new();
        for (old, flags) in &self.state.groups {
            let flags = GroupFlags { wanted_on: None, ..flags.clone() };
            if self.config.groups.contains_key(old) || flags == GroupFlags::default() {
                continue;
            }

            // A group has the name of its root.
            let Some(new) = self.successor_of(&old.as_str().into()) else { continue };
            if self.view().group_flags(&new.group) == GroupFlags::default() {
                records.push(Record::GroupFlags { group: new.group.clone(), flags });
                records.push(Record::GroupFlags { group: old.clone(), flags: GroupFlags::default() });
            }
        }

        for old in &self.state.stopped {
            if let Some(new) = self.successor_of(old).filter(|new| new.parent.is_some()) {
                records.push(Record::ResourceStopped { resource: new.spec.id.clone(), stopped: true });
                records.push(Record::ResourceStopped { resource: old.clone(), stopped: false });
            }
        }
        records.into_iter().for_each(|record| self.state.record(record));
    }

    /// Returns the configured resource that controls the storage of the former resource `old`. The two must have a
    /// host in common, because a name such as `tank` can mean another pool on each pair of servers.
    fn successor_of(&self, old: &ResourceId) -> Option<&Resource> {
        // The name is in use again, as for a target that was formatted anew inside a pool.
        if self.config.resources.contains_key(old) {
            return None;
        }

        let identity = self.stored_identity_of(old)?;
        let old_hosts = self.state.candidates.get(identity)?;
        let was_old_host = |host| old_hosts.get(host).is_some_and(|stored| stored.spec.id == *old);

        let mut same = self.config.resources.values().filter(|new| new.identity == *identity);
        let new = same.find(|new| {
            self.config.groups.get(&new.group).is_some_and(|group| group.hosts().any(was_old_host))
        })?;
        Some(new)
    }
}
