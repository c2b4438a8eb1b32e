//! Reconciles a group: after every relevant event, examines the whole group and decides its next operations.

use std::sync::Arc;

use coordinatool_base::time::Now;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::{GroupId, HostId, ResourceId};
use coordinatool_ha_model::status::Phase;

use super::machine::Engine;
use super::steps::Pass;
use super::timers::Timer;
use super::view::location::Place;

impl Engine {
    /// Examines a group, sends the operations that it needs next, and updates its phase.
    pub(super) fn reconcile(&mut self, now: Now, id: &GroupId) {
        let Some(group) = self.config.groups.get(id).cloned() else { return };
        if !self.groups.is_steady(id) {
            self.touch_jobs(now);
        }
        let mut waits = Vec::new();
        self.hsm.forget_stop(id);
        self.end_explained_refusals(&group);
        let phase = self.next_steps(now, &group, &mut waits);
        self.locate_mdts(now, &group);
        // No event marks this group when one of its many hosts or another group stops blocking it, so poll.
        if group.rules != Default::default() && !waits.is_empty() {
            self.timers
                .set_if_earlier(Timer::Group(id.clone()), now.mono + self.config.settings.heartbeat_interval);
        }
        waits.sort();
        waits.dedup();
        let why = waits.join("; ");
        let Some(was) = self.groups.reconciled(id, phase, waits, now) else { return };
        self.follow_instance(now, &group, phase);
        self.touch_shared_dependents(&group);
        if was != phase
            && matches!(phase, Phase::Running | Phase::Partial)
            && let Some(host) = self.view().location(&group)
        {
            self.reread_service_nodes_of(now, &group, &host);
            self.schedule_protection_check(now, &host);
        }
        // Clear the destination here as well, because no command tracks the move after a manager restart.
        if matches!(phase, Phase::Running | Phase::Partial)
            && let Some(host) = self.view().location(&group)
        {
            self.forget_destination(id, &host);
        }
        if was != phase {
            let event = match phase {
                Phase::Frozen => "frozen",
                Phase::Failed if self.view().is_tried_again(now, &group) => "failed_everywhere",
                Phase::Failed => "gave_up",
                Phase::Running if was != Phase::Partial => "running",
                _ => return,
            };
            let location = self.view().location(&group);
            let why = (!why.is_empty()).then_some(why);
            self.record_event(now, event, id.as_str(), location.as_ref(), why);
        }
    }

    fn next_steps(&mut self, now: Now, group: &Arc<Group>, waits: &mut Vec<String>) -> Phase {
        let view = self.view();
        let found = view.place(group);
        if matches!(found, Place::Several) {
            let places: Vec<String> = self
                .view()
                .members_by_host(group)
                .iter()
                .map(|(host, members)| {
                    let names: Vec<&str> = members.iter().map(ResourceId::as_str).collect();
                    format!("{} on {host}", names.join(", "))
                })
                .collect();
            waits.push(format!(
                "active on more than one host ({}); the manager will not act on the group until \
                     you stop it manually on all hosts but one",
                places.join("; ")
            ));
            return Phase::Frozen;
        }
        let location = if let Place::On(host) = found { Some(host.clone()) } else { None };
        // Remember the host only if a member is actually running there, not if a start merely failed there.
        let runs = |host: &HostId| {
            group
                .members
                .iter()
                .any(|member| self.resources.known(member, host).is_some_and(|known| known.is_running()))
        };
        if let Some(location) = location.clone().filter(runs) {
            self.groups.settle_on(&group.id, location);
        }
        if !self.view().acts() || !self.view().is_managed(&group.id) {
            self.groups.forget_place(&group.id);
            self.groups.plan_on(&group.id, location.as_ref());
            return self.view().phase_of_unmanaged(group, location.as_ref());
        }
        self.repeat_tests(now, group, location.as_ref());
        match location.or_else(|| self.view().location_in_error(group)) {
            Some(location) => self.steps_at(&mut Pass { now, group, waits }, &location),
            None => self.steps_from_nowhere(&mut Pass { now, group, waits }),
        }
    }
}
