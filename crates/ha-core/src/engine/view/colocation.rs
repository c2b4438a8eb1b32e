//! `apart_from` and `together_with`: both must hold for a start. What runs is moved for them, but never stopped.

use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::{GroupId, HostId};

use super::View;
use super::placement::Obstacle;
use crate::engine::parts::resources::{Known, KnownState};

impl View<'_> {
    fn location_of(&self, group: &GroupId) -> Option<HostId> {
        self.location(self.config.groups.get(group)?)
    }

    /// Whether other groups let a group start on a host.
    pub fn fits_beside_others(&self, group: &Group, host: &HostId) -> Result<(), Obstacle> {
        if let Some(leader) = &group.rules.together_with {
            match self.location_of(leader) {
                Some(there) if there == *host => {}
                Some(there) => {
                    return Err(Obstacle::Other(format!("it follows {leader}, which is on {there}")));
                }
                None => return Err(Obstacle::Other(format!("it follows {leader}, which runs nowhere"))),
            }
        }
        for other in group.rules.apart_from.iter().filter_map(|id| self.config.groups.get(id)) {
            let planned = self.groups.get(&other.id).and_then(|entry| entry.planned.as_ref());
            let known = || other.members.iter().filter_map(|member| self.resources.known(member, host));
            if planned == Some(host) || known().any(Known::may_be_active) {
                return Err(Obstacle::Other(format!("{} is on {host}", other.id)));
            }
            if known().any(|known| known.state == KnownState::Unknown) {
                return Err(Obstacle::Passing(format!("{} is being looked for on {host}", other.id)));
            }
        }
        Ok(())
    }

    /// Why a group should leave its host for the sake of others. Of two that must part, the later in the file goes.
    pub fn misplaced(&self, group: &Group, location: &HostId) -> Option<String> {
        if let Some(leader) = &group.rules.together_with {
            return self
                .location_of(leader)
                .filter(|there| there != location)
                .map(|there| format!("{leader} is on {there}"));
        }
        let others = group.rules.apart_from.iter().filter_map(|id| self.config.groups.get(id));
        let mut staying =
            others.filter(|other| other.position < group.position || other.rules.together_with.is_some());
        staying
            .find(|other| self.location(other).as_ref() == Some(location))
            .map(|other| format!("{} is on {location} too", other.id))
    }
}
