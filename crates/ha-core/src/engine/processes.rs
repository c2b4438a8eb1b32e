//! Stops process resources that left the configuration because their level, command or group changed. Unlike
//! other removed resources, which keep running, they are stopped before any other action on their group.

use coordinatool_base::time::Now;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::process::group_of;
use coordinatool_ha_model::protocol::Action;

use super::machine::Engine;
use super::parts::resources::{Definition, DefinitionId, MAX_FAILED_STOPS, ObservedState, StateOnHost};

impl Engine {
    pub(super) fn stop_removed_processes(&mut self, now: Now) {
        let mut due: Vec<(DefinitionId, HostId)> = Vec::new();
        for (id, definition) in self.resources.removed_processes() {
            for (host, observed) in &definition.candidates {
                if is_ready_for_stop(now, observed) && self.may_stop_removed_process(definition, host) {
                    due.push((*id, host.clone()));
                }
            }
        }

        for (id, host) in due {
            self.send_operation(now, id, &host, Action::Stop);
        }
    }

    fn may_stop_removed_process(&self, definition: &Definition, host: &HostId) -> bool {
        let view = self.view();
        let group = group_of(&definition.spec).unwrap_or_default();
        let is_managed = self.config.groups.get(group).is_none_or(|group| view.is_managed(&group.id));

        // The root of a removed group stops after the group's processes.
        let is_next = !definition.is_process_root() || view.next_removed_process(group, host).is_none();
        view.may_act() && is_managed && !view.in_maintenance(host) && is_next
    }
}

/// Returns true if a process is known to need a stop, and nothing delays that stop.
fn is_ready_for_stop(now: Now, observed: &StateOnHost) -> bool {
    let is_active = observed.state != ObservedState::Unknown && !observed.is_stopped();
    let is_retry_delayed = observed.stop_refused.as_ref().is_some_and(|refused| now.mono < refused.retry_at);
    is_active && !observed.has_operation() && observed.failed_stops < MAX_FAILED_STOPS && !is_retry_delayed
}
