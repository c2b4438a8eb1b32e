//! The placement rules `apart_from` and `together_with`. Both must hold for a start. A running group is moved
//! to satisfy them, but is never left stopped because of them.

use coordinatool_ha_api::ids::{GroupId, HostId};
use coordinatool_ha_api::reasons::Obstacle;
use coordinatool_ha_model::config::Group;

use super::View;

use crate::engine::parts::resources::{ObservedState, StateOnHost};

impl View<'_> {
    fn location_of(&self, group: &GroupId) -> Option<HostId> {
        self.current_host(self.config.groups.get(group)?)
    }

    /// Checks whether the placement of other groups allows a group to start on a host.
    pub(crate) fn fits_beside_others(&self, group: &Group, host: &HostId) -> Result<(), Obstacle> {
        if let Some(companion) = group.rules.together_with.clone() {
            match self.location_of(&companion) {
                Some(there) if there == *host => {}
                Some(there) => return Err(Obstacle::CompanionElsewhere { companion, host: there }),
                None => return Err(Obstacle::CompanionNotRunning { companion }),
            }
        }
        self.check_apart(group, host)
    }

    /// Checks that no group is on a host with which `group` cannot share it.
    pub(super) fn check_apart(&self, group: &Group, host: &HostId) -> Result<(), Obstacle> {
        for other in &group.rules.apart_from {
            self.check_is_absent(other, host, StateOnHost::may_be_active)?;
        }

        // A failing probe alone does not count for a rival, because it would keep this group from its own home host.
        let is_there = |observed: &StateOnHost| observed.is_running_or_changing() || observed.was_active();
        for rival in self.groups.rivals_of(&group.id) {
            self.check_is_absent(rival, host, is_there)?;
        }
        Ok(())
    }

    /// Checks that a group is neither on a host nor about to start there.
    fn check_is_absent(
        &self,
        id: &GroupId,
        host: &HostId,
        is_there: fn(&StateOnHost) -> bool,
    ) -> Result<(), Obstacle> {
        let planned = self.groups.get(id).and_then(|entry| entry.planned.as_ref());
        let members = self.config.groups.get(id).into_iter().flat_map(|group| &group.members);
        let mut states = members.filter_map(|member| self.resources.state_of(member, host));

        if planned == Some(host) || states.clone().any(is_there) {
            return Err(Obstacle::OccupiedBy { other: id.clone(), host: host.clone() });
        }
        if states.any(|observed| observed.state == ObservedState::Unknown) {
            return Err(Obstacle::MayBeOccupiedBy { other: id.clone(), host: host.clone() });
        }
        Ok(())
    }

    /// Returns the reason why a placement rule requires a group to leave its host. If two groups must
    /// separate, the one that comes later in the configuration moves.
    pub(crate) fn misplaced(&self, group: &Group, location: &HostId) -> Option<Obstacle> {
        if let Some(companion) = &group.rules.together_with {
            let there = self.location_of(companion).filter(|there| there != location)?;
            return Some(Obstacle::CompanionElsewhere { companion: companion.clone(), host: there });
        }

        // A group with `together_with` only follows its companion, so it never moves away for another group.
        let others = group.rules.apart_from.iter().filter_map(|id| self.config.groups.get(id));
        let mut staying =
            others.filter(|other| other.position < group.position || other.rules.together_with.is_some());
        let other = staying.find(|other| self.current_host(other).as_ref() == Some(location))?;
        Some(Obstacle::SharedWith { other: other.id.clone(), host: location.clone() })
    }
}
