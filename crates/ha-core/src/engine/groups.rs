//! Reconciles a group: after every relevant event, examines the whole group and decides its next operations.

use coordinatool_base::time::Now;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::GroupId;
use coordinatool_ha_api::reasons::WaitReason;
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::config::Group;

use super::machine::Engine;
use super::steps::GroupPass;
use super::view::location::GroupLocation;

impl Engine {
    /// Examines a group, sends the operations that it needs next, and updates its phase.
    pub(super) fn reconcile(&mut self, now: Now, id: &GroupId) {
        let Some(group) = self.config.groups.get(id).cloned() else { return };
        // Unless the group is fully running and waits for nothing, a job may be waiting for it to start or
        // stop.
        if !self.groups.is_steady(id) {
            self.schedule_job_pass(now);
        }

        let mut waits = Vec::new();
        // Assume that the group stops no MDT. If it still has to stop one, `take_next_steps` records that
        // again.
        self.hsm.clear_stopping_mdt(id);
        // A disk's multi-mount protection may have refused the start of a member earlier. If the member is
        // running now, clear that refusal.
        self.clear_disk_refusals_of_running_members(&group);
        let phase = self.take_next_steps(&mut GroupPass { now, group: &group, waits: &mut waits });
        // Schedule an HSM reconciliation for each MDT that has started or moved.
        self.note_hosts_of_mdts(now, &group);

        // Another group, or one of this group's many hosts, may stop blocking this group. No event triggers a
        // reconciliation then, so poll. Only a group with rules, such as `apart_from` or a test, needs this.
        let has_rules = group.rules != Default::default() || self.groups.rivals_of(id).next().is_some();
        if has_rules && !waits.is_empty() {
            self.reconcile_no_later_than(&group, now.mono + self.config.settings.heartbeat_interval);
        }

        let is_target_missing = self.view().missing_target(&group).is_some();
        self.groups.track_missing_target(id, is_target_missing, now);

        let Some(previous) = self.groups.store_phase(id, phase, in_display_order(waits), now) else { return };
        self.propagate_phase(now, &group, previous, phase);
    }

    /// Updates everything that depends on the phase of a group: other groups, checks and the history.
    fn propagate_phase(&mut self, now: Now, group: &Group, previous: Phase, phase: Phase) {
        self.track_clone_instance(now, group, phase);
        self.mark_shared_dependents(group);

        if matches!(phase, Phase::Running | Phase::Partial)
            && let Some(host) = self.view().current_host(group)
        {
            // A target that was just mounted may have registered new NIDs, and its disk can now be checked.
            if phase != previous {
                self.reread_service_nodes_of(now, group, &host);
                self.schedule_protection_check(now, &host);
            }
            // Clear the destination here as well, because no command tracks the move after a manager restart.
            self.forget_destination(&group.id, &host);
        }

        if phase != previous {
            self.record_phase_change(now, group, previous, phase);
        }
    }

    /// Sends the operations that a group needs next, and returns its phase. Sends nothing if the group is
    /// unmanaged or active on several hosts, or if this manager may not act.
    fn take_next_steps(&mut self, pass: &mut GroupPass<'_>) -> Phase {
        let GroupPass { now, group, .. } = *pass;
        let location = match self.view().location(group) {
            GroupLocation::Nowhere => None,
            GroupLocation::On(host) => Some(host.clone()),
            GroupLocation::Several => {
                // The manager cannot tell on which of these hosts the group should stay, so an operator must
                // decide.
                pass.waits
                    .push(WaitReason::ActiveOnSeveralHosts { members: self.view().members_by_host(group) });
                return Phase::Frozen;
            }
        };

        // Remember the host only if a member is actually running there, not if a start merely failed there.
        if let Some(host) = &location
            && group.members.iter().any(|member| self.resources.is_running(member, host))
        {
            self.groups.set_last_host(&group.id, host.clone());
        }

        if !self.view().may_act() || !self.view().is_managed(&group.id) {
            // The manager only observes the group now. So it stops preferring the group's last host for a
            // restart, and only tracks where the group is.
            self.groups.forget_last_host(&group.id);
            self.groups.set_planned_host(&group.id, location.as_ref());
            return self.view().observed_phase(group, location.as_ref());
        }

        self.repeat_tests(now, group, location.as_ref());
        // A group that has failed on a host is still handled there, because it must be stopped there first.
        match location.or_else(|| self.view().host_with_failed_member(group)) {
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

        let location = view.current_host(group);
        let comment = Some(view.describe_waits(&group.id)).filter(|waits| !waits.is_empty());
        self.record_event(now, kind, group.id.as_str(), location.as_ref(), comment);
    }
}

/// Sorts reasons as they are shown, and removes repetitions. Several members often wait for the same host.
fn in_display_order(mut reasons: Vec<WaitReason>) -> Vec<WaitReason> {
    reasons.sort_by_cached_key(ToString::to_string);
    reasons.dedup();
    reasons
}
