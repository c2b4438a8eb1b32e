//! Orderly host shutdowns. The agent announces the shutdown, the manager stops the host's resources, and then
//! the agent may exit. A resource that was seen stopped during the shutdown needs no off-proof, because the
//! agent has guaranteed to start nothing more.

use coordinatool_base::time::Now;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::protocol::ToAgent;

use super::event::Effect;
use super::machine::Engine;
use super::parts::hosts::DepartureStage;
use super::parts::resources::DefinitionId;
use super::timers::Timer;

impl Engine {
    /// Handles an agent's announcement that its host is shutting down.
    pub(super) fn host_leaves(&mut self, now: Now, id: &HostId) {
        self.hosts.begin_departure(id, now.mono);
        self.record_joined(id, None);
        let comment = "the host is shutting down; its resources are being stopped first".to_owned();
        self.record_event(now, "leaving", id.as_str(), None, Some(comment));
        self.assess_host(now, id);
        self.groups.touch_host(id);
    }

    /// Allows the agent of each host that is shutting down to exit, once all managed resources there are seen
    /// stopped.
    pub(super) fn release_hosts(&mut self, now: Now) {
        self.hosts.forget_departures_of_removed_hosts();
        for id in self.hosts.departing().clone() {
            let Some(host) = self.hosts.get(&id) else { continue };
            let Some(departure) =
                host.departure.filter(|departure| departure.stage == DepartureStage::Leaving)
            else {
                continue;
            };
            let (Some(link), true) = (host.link(), host.is_up()) else { continue };
            let ours = |definition: DefinitionId| {
                self.view().acts()
                    && self.view().group_of(definition).is_some_and(|group| self.view().is_managed(&group))
            };
            let there = self
                .resources
                .iter()
                .filter_map(|(definition, entry)| Some((*definition, entry.on.get(&id)?)));
            let left: Vec<(DefinitionId, bool)> = there
                .filter(|(definition, known)| !known.was_seen_stopped(departure.since) && ours(*definition))
                .map(|(definition, known)| {
                    (definition, known.is_quiet() && known.requested_at < departure.since)
                })
                .collect();
            if left.is_empty() {
                self.hosts.release(&id);
                self.record_watchdog(&id, None);
                self.effect(Effect::Send { link, message: ToAgent::Leave });
            }
            for (definition, _) in left.into_iter().filter(|(_, needs_probe)| *needs_probe) {
                self.probe(now, definition, &id);
            }
        }
    }

    /// Handles an agent's confirmation that it will start nothing more before its host goes down.
    pub(super) fn host_left(&mut self, now: Now, id: &HostId) {
        let Some(since) = self.hosts.complete_departure(id) else { return };
        self.resources.host_left(id, since);
        self.store_shutdown(id);
        let comment = "the host has shut down after its managed resources were stopped".to_owned();
        self.record_event(now, "left", id.as_str(), None, Some(comment));
        self.lose_link(now, id, "the host was shut down");
        self.assess_host(now, id);
    }

    /// Clears the shutdown state of a host that responds again.
    pub(super) fn host_returns(&mut self, id: &HostId) {
        let was_stored = self.delete_stored_shutdown(id);
        if self.hosts.end_departure(id) || was_stored {
            self.resources.host_returned(id);
            self.groups.touch_host(id);
        }
    }

    /// Handles a response from a host's kernel. If the host had shut down and gone silent, the response means
    /// that it is booting.
    pub(super) fn notice_reboot(&mut self, now: Now, id: &HostId) {
        if self.hosts.departed_kernel_answered(id, now.mono) {
            self.host_returns(id);
        }
        self.end_stored_shutdown(now, id);
    }

    /// Returns true while a group waits for its previous host to return from a shutdown (`shutdown_wait`).
    pub(super) fn awaits_return(&mut self, now: Now, group: &Group, waits: &mut Vec<String>) -> bool {
        let place = self.groups.get(&group.id).and_then(|entry| entry.place.clone());
        let Some(host) = place else { return false };
        let Some(departure) = self.hosts.get(&host).and_then(|host| host.departure) else { return false };
        let until = departure.since + self.config.settings.shutdown_wait;
        if now.mono >= until {
            return false;
        }
        let seconds = until.since(now.mono).as_secs_f64().ceil();
        waits.push(format!("waiting another {seconds:.0} s for {host} to return from its shutdown"));
        self.timers.set_if_earlier(Timer::Group(group.id.clone()), until);
        true
    }
}
