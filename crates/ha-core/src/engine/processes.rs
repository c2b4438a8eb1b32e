//! Stops process resources that left the configuration because their level, command or group changed. Unlike
//! other removed resources, which keep running, they are stopped before any other action on their group.

use coordinatool_base::time::Now;
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::process::group_of;
use coordinatool_ha_model::protocol::Action;

use super::machine::Engine;
use super::parts::resources::{DefinitionId, KnownState};

impl Engine {
    pub(super) fn stop_retired_processes(&mut self, now: Now) {
        let mut due: Vec<(DefinitionId, HostId)> = Vec::new();
        for (id, definition) in self.resources.retired_processes() {
            let group = group_of(&definition.spec).unwrap_or_default();
            let is_ours = self.view().acts()
                && self.config.groups.get(group).is_none_or(|group| self.view().is_managed(&group.id));
            for (host, known) in
                definition.on.iter().filter(|(host, _)| is_ours && !self.view().in_maintenance(host))
            {
                let is_active = known.state != KnownState::Unknown && !known.is_stopped();
                let is_retry_delayed =
                    known.stop_refused.as_ref().is_some_and(|refused| now.mono < refused.again);
                let is_next = !definition.is_process_root() || self.view().retired_of(group, host).is_none();
                if is_active && is_next && known.is_quiet() && known.failed_stops < 2 && !is_retry_delayed {
                    due.push((*id, host.clone()));
                }
            }
        }
        for (id, host) in due {
            self.order(now, id, &host, Action::Stop);
        }
    }
}
