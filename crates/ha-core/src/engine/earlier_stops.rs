//! Ends a stop that an operator has ordered for an earlier resource of the same name.
//!
//! A stop is stored by name, and outlives the removal of its resource. That keeps a target stopped whose file was
//! missing from `ha.d` for a while. But the name can also return for a new file system, which must neither be unmounted
//! nor wait forever.

use std::collections::BTreeSet;

use coordinatool_ha_api::ids::{GroupId, ResourceId};
use coordinatool_ha_model::state::Record;
use coordinatool_ha_model::storage::StorageName;

use super::machine::Engine;
use super::parts::resources::DefinitionId;
use super::view::View;
use super::view::marks::Mark;

impl View<'_> {
    /// Returns the records that a new stop in a group needs, so that no probe takes it for an earlier one.
    pub(super) fn renew_earlier_stops(&self, group: &GroupId) -> Vec<Record> {
        let members = self.config.groups.get(group).into_iter().flat_map(|group| &group.members);
        let marks = members.map(|member| Mark::EarlierStop(member.clone()));
        marks.filter(|mark| self.has_mark(mark)).map(|mark| mark.removal()).collect()
    }
}

impl Engine {
    /// Must run before the resources of a new configuration get their stored candidates.
    pub(super) fn mark_earlier_stops(&mut self) {
        let stored = self.state.candidates.values().flatten();
        let tracked: BTreeSet<_> = stored.map(|(_, stored)| &stored.spec.id).collect();

        // A stopped floating group has no candidates, even if it was configured all the time.
        let floats = |group: &GroupId| self.config.groups.get(group).is_some_and(|group| group.rules.floats);
        let returned = self.config.resources.values().filter(|resource| {
            !tracked.contains(&resource.spec.id)
                && !floats(&resource.group)
                && StorageName::of(&resource.spec).is_some()
        });

        let stopped = returned.filter(|resource| self.view().has_own_stop(&resource.spec.id));
        let marks: Vec<_> = stopped.map(|resource| Mark::EarlierStop(resource.spec.id.clone())).collect();
        marks.iter().for_each(|mark| self.state.record(mark.addition()));
    }

    /// Call this after each probe. An earlier stop ends if someone has started the resource in the meantime. Otherwise
    /// the stop stays in force.
    pub(super) fn settle_earlier_stop(&mut self, definition: DefinitionId) {
        let Some(entry) = self.resources.get(&definition).filter(|entry| entry.is_configured) else { return };
        let id = entry.spec.id.clone();
        let mark = Mark::EarlierStop(id.clone());
        if !self.view().has_mark(&mark) {
            return;
        }

        if entry.candidates.values().any(|observed| observed.is_running()) {
            self.state.record(mark.removal());
            self.forget_earlier_stop(&id);
        } else if entry.candidates.values().all(|observed| observed.is_reported_not_running()) {
            self.state.record(mark.removal());
        }
    }

    pub(super) fn forget_earlier_stop(&mut self, id: &ResourceId) {
        let Some(resource) = self.config.resources.get(id) else { return };
        let Some(group) = self.config.groups.get(&resource.group) else { return };
        let view = self.view();
        if view.group_flags(&group.id).stopped || self.state.stopped.contains(id) {
            for record in view.flags_for_start(group, resource) {
                self.state.record(record);
            }
        }
    }
}
