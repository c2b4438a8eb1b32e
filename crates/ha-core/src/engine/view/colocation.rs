//! The placement rules `apart_from` and `together_with`. Both must hold for a start. A running group is moved
//! to satisfy them, but is never left stopped because of them.

use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::{GroupId, HostId};

use super::View;
use super::placement::Obstacle;
use crate::engine::parts::resources::{KnownState, StateOnHost};

impl View<'_> {
    fn location_of(&self, group: &GroupId) -> Option<HostId> {
        self.location(self.config.groups.get(group)?)
    }

    /// Checks whether the placement of other groups allows a group to start on a host.
    pub fn fits_beside_others(&self, group: &Group, host: &HostId) -> Result<(), Obstacle> {
        if let Some(leader) = &group.rules.together_with {
            match self.location_of(leader) {
                Some(there) if there == *host => {}
                Some(there) => {
                    return Err(Obstacle::Other(format!(
                        "the group must run together with {leader}, which is on {there}"
                    )));
                }
                None => {
                    return Err(Obstacle::Other(format!(
                        "the group must run together with {leader}, which is not running"
                    )));
                }
            }
        }
        for other in group.rules.apart_from.iter().filter_map(|id| self.config.groups.get(id)) {
            let planned = self.groups.get(&other.id).and_then(|entry| entry.planned.as_ref());
            let known = || other.members.iter().filter_map(|member| self.resources.known(member, host));
            if planned == Some(host) || known().any(StateOnHost::may_be_active) {
                return Err(Obstacle::Other(format!(
                    "the group must run apart from {}, which is on {host}",
                    other.id
                )));
            }
            if known().any(|known| known.state == KnownState::Unknown) {
                return Err(Obstacle::Passing(format!(
                    "the group must run apart from {}, which is still being probed on {host}",
                    other.id
                )));
            }
        }
        Ok(())
    }

    /// Returns the reason why a placement rule requires a group to leave its host. If two groups must
    /// separate, the one that comes later in the configuration moves.
    pub fn misplaced(&self, group: &Group, location: &HostId) -> Option<String> {
        if let Some(leader) = &group.rules.together_with {
            return self
                .location_of(leader)
                .filter(|there| there != location)
                .map(|there| format!("the group must run together with {leader}, which is on {there}"));
        }
        let others = group.rules.apart_from.iter().filter_map(|id| self.config.groups.get(id));
        let mut staying =
            others.filter(|other| other.position < group.position || other.rules.together_with.is_some());
        staying
            .find(|other| self.location(other).as_ref() == Some(location))
            .map(|other| format!("the group must run apart from {}, which is also on {location}", other.id))
    }
}
