//! Reconciles a group: after every relevant event, examines the whole group and decides its next operations.

use std::collections::BTreeMap;

use coordinatool_base::time::Now;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::events::EventKind;
use coordinatool_ha_model::ids::GroupId;
use coordinatool_ha_model::reasons::WaitReason;
use coordinatool_ha_model::status::Phase;

use super::machine::Engine;
use super::steps::GroupPass;
use super::view::location::GroupLocation;

impl Engine {
    /// Examines a group, sends the operations that it needs next, and updates its phase.
    pub(super) fn reconcile(&mut self, now: Now, id: &GroupId) {
        let Some(group) = self.config.groups.get(id).cloned() else { return };
        // A job may be waiting for this group to start or stop.
        if !self.groups.is_steady(id) {
            self.touch_jobs(now);
        }

        let mut waits = Vec::new();
        // `take_next_steps` sets this mark again if the group still has to stop an MDT.
        self.hsm.forget_stop(id);
        // Clear the failures of a member whose disk refused a start, if it is now seen running.
        self.end_explained_refusals(&group);
        let phase = self.take_next_steps(&mut GroupPass { now, group: &group, waits: &mut waits });
        // Schedule an HSM reconciliation for each MDT that has started or moved.
        self.locate_mdts(now, &group);

        // No event marks this group when one of its many hosts or another group stops blocking it, so poll.
        // Only a group with rules, such as `apart_from` or a test, needs this.
        if group.rules != Default::default() && !waits.is_empty() {
            self.reconcile_by(&group, now.mono + self.config.settings.heartbeat_interval);
        }

        let Some(previous) = self.groups.reconciled(id, phase, in_display_order(waits), now) else { return };
        self.follow_instance(now, &group, phase);
        self.touch_shared_dependents(&group);

        if matches!(phase, Phase::Running | Phase::Partial)
            && let Some(host) = self.view().location(&group)
        {
            if phase != previous {
                self.reread_service_nodes_of(now, &group, &host);
                self.schedule_protection_check(now, &host);
            }
            // Clear the destination here as well, because no command tracks the move after a manager restart.
            self.forget_destination(id, &host);
        }

        if phase != previous {
            self.record_phase_change(now, &group, previous, phase);
        }
    }

    /// Sends the operations that a group needs next, and returns its phase. Sends nothing if the group is
    /// unmanaged or active on several hosts, or if this manager may not act.
    fn take_next_steps(&mut self, pass: &mut GroupPass<'_>) -> Phase {
        let GroupPass { now, group, .. } = *pass;
        let location = match self.view().place(group) {
            GroupLocation::Nowhere => None,
            GroupLocation::On(host) => Some(host.clone()),
            GroupLocation::Several => {
                // The manager cannot tell which host is the right one, so an operator must decide.
                pass.waits
                    .push(WaitReason::ActiveOnSeveralHosts { members: self.view().members_by_host(group) });
                return Phase::Frozen;
            }
        };

        // Remember the host only if a member is actually running there, not if a start merely failed there.
        if let Some(host) = &location
            && group.members.iter().any(|member| self.resources.is_running(member, host))
        {
            self.groups.settle_on(&group.id, host.clone());
        }

        if !self.view().acts() || !self.view().is_managed(&group.id) {
            // Stop preferring the last host for a restart, and only track where the group is now.
            self.groups.forget_place(&group.id);
            self.groups.plan_on(&group.id, location.as_ref());
            return self.view().observed_phase(group, location.as_ref());
        }

        self.repeat_tests(now, group, location.as_ref());
        // A group that has failed on a host is still handled there, because it must be stopped there first.
        match location.or_else(|| self.view().location_in_error(group)) {
            Some(host) => self.reconcile_on_host(pass, &host),
            None => self.reconcile_without_host(pass),
        }
    }

    /// Adds a group's new phase to the history, if the group has come up or needs attention.
    fn record_phase_change(&mut self, now: Now, group: &Group, previous: Phase, phase: Phase) {
        let view = self.view();
        let kind = match phase {
            Phase::Frozen => EventKind::Frozen,
            Phase::Failed if view.is_retried(now, group) => EventKind::FailedEverywhere,
            Phase::Failed => EventKind::GaveUp,
            Phase::Running if previous != Phase::Partial => EventKind::Running,
            _ => return,
        };

        let location = view.location(group);
        let comment = Some(view.waits_of(&group.id)).filter(|waits| !waits.is_empty());
        self.record_event(now, kind, group.id.as_str(), location.as_ref(), comment);
    }
}

/// Sorts reasons as they are shown, and removes repetitions. Several members often wait for the same host.
fn in_display_order(reasons: Vec<WaitReason>) -> Vec<WaitReason> {
    let by_text: BTreeMap<String, WaitReason> =
        reasons.into_iter().map(|reason| (reason.to_string(), reason)).collect();
    by_text.into_values().collect()
}
