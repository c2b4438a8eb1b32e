//! Orderly host shutdowns. The agent announces the shutdown, the manager stops the host's resources, and then
//! the agent may exit. A resource that was seen stopped during the shutdown needs no off-proof, because the
//! agent has guaranteed to start nothing more.
//!
//! *Departure* is the name of such a shutdown in the engine's state.

use coordinatool_base::time::{Mono, Now};

use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_api::reasons::WaitReason;
use coordinatool_ha_model::protocol::ToAgent;

use super::event::Effect;
use super::machine::Engine;
use super::parts::hosts::DepartureStage;
use super::parts::resources::DefinitionId;
use super::steps::GroupPass;

impl Engine {
    /// Handles an agent's announcement that its host is shutting down.
    pub(super) fn shutdown_announced(&mut self, now: Now, id: &HostId) {
        self.hosts.begin_departure(id, now.mono);
        self.record_joined(id, None);
        let comment = "the host is shutting down; its resources are being stopped first";
        self.record_host_event(now, EventKind::Leaving, id, comment);
        self.assess_host(now, id);
        self.groups.mark_groups_of_host(id);
    }

    /// Allows the agent of each host that is shutting down to exit, once all managed resources there are seen
    /// stopped.
    pub(super) fn allow_agent_exits(&mut self, now: Now) {
        self.hosts.forget_departures_of_removed_hosts();
        for id in self.hosts.departing().clone() {
            self.allow_agent_exit_if_all_stopped(now, &id);
        }
    }

    /// Tells the agent of a host that is shutting down that it may exit, if probes have found all managed
    /// resources stopped there since the shutdown began. Otherwise sends the probes that are missing. It
    /// stops nothing: the reconciliation of each group does that.
    fn allow_agent_exit_if_all_stopped(&mut self, now: Now, id: &HostId) {
        let Some(host) = self.hosts.get(id).filter(|host| host.is_up()) else { return };
        let (Some(link), Some(departure)) = (host.link(), host.departure) else { return };
        // In every stage after `Leaving`, the agent has already been allowed to exit.
        if departure.stage != DepartureStage::Leaving {
            return;
        }

        let remaining = self.not_seen_stopped(id, departure.since);
        if remaining.is_empty() {
            self.hosts.allow_agent_exit(id);
            // The agent disarms its watchdog before it exits, so no manager may rely on the watchdog any
            // more.
            self.record_watchdog(id, None);
            self.effect(Effect::Send { link, message: ToAgent::Leave });
        }

        // Probe the remaining resources. Only a probe that is sent after the shutdown was announced can prove
        // that a resource is stopped.
        for definition in remaining {
            let observed = self.resources.state_of_definition(definition, id);
            if observed
                .is_some_and(|observed| !observed.has_operation() && observed.requested_at < departure.since)
            {
                self.probe(now, definition, id);
            }
        }
    }

    /// Returns the definitions of the managed resources that no probe has found stopped on `host` since the
    /// shutdown of `host` began.
    fn not_seen_stopped(&self, host: &HostId, shutdown_began: Mono) -> Vec<DefinitionId> {
        let view = self.view();
        let mut remaining = Vec::new();
        for (id, definition) in self.resources.iter() {
            let Some(observed) = definition.candidates.get(host) else { continue };
            if !observed.was_seen_stopped(shutdown_began)
                && view.may_act()
                && view.group_of(*id).is_some_and(|group| view.is_managed(&group))
            {
                remaining.push(*id);
            }
        }
        remaining
    }

    /// Handles an agent's confirmation that it will start nothing more before its host goes down.
    pub(super) fn shutdown_completed(&mut self, now: Now, id: &HostId) {
        let Some(since) = self.hosts.complete_departure(id) else { return };
        self.resources.shutdown_completed(id, since);
        self.store_shutdown(id);
        let comment = "the host has shut down after its managed resources were stopped";
        self.record_host_event(now, EventKind::Left, id, comment);
        self.close_and_reconnect(now, id, "the host was shut down");
        self.assess_host(now, id);
    }

    /// Clears the shutdown state of a host that responds again.
    pub(super) fn end_shutdown_of_returned_host(&mut self, id: &HostId) {
        let was_stored = self.delete_stored_shutdown(id);
        if self.hosts.end_departure(id) || was_stored {
            self.resources.host_returned(id);
            self.groups.mark_groups_of_host(id);
        }
    }

    /// Handles a response from a host's kernel. A host that responds after it has shut down and gone silent
    /// is booting.
    pub(super) fn notice_reboot(&mut self, now: Now, id: &HostId) {
        if self.hosts.departed_kernel_answered(id, now.mono) {
            self.end_shutdown_of_returned_host(id);
        }
        self.end_stored_shutdown(now, id);
    }

    /// Returns true while a group waits for its previous host to return from a shutdown (`shutdown_wait`).
    pub(super) fn wait_for_host_to_return(&mut self, pass: &mut GroupPass<'_>) -> bool {
        let GroupPass { now, group, .. } = *pass;
        let Some(host) = self.groups.get(&group.id).and_then(|entry| entry.last_host.clone()) else {
            return false;
        };
        let Some(departure) = self.hosts.get(&host).and_then(|host| host.departure) else { return false };
        let until = departure.since + self.config.settings.shutdown_wait;
        if now.mono >= until {
            return false;
        }

        pass.waits.push(WaitReason::HostMayReturn { host, seconds_left: pass.seconds_until(until) });
        self.reconcile_no_later_than(group, until);
        true
    }
}
