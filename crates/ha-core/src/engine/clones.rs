//! Clones, and groups that prefer hosts on which a clone is running. This is how an LNet health check moves
//! targets off a server.
//!
//! This is only a preference. A failure that affects all hosts, such as a dead switch or ping peer, neither
//! stops nor moves a group.

use coordinatool_base::time::Now;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_api::reasons::WaitReason;
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::config::Group;

use super::machine::Engine;
use super::steps::GroupPass;

impl Engine {
    /// Returns true if a group's start on `host` must wait until a clone in the group's `prefers` runs there.
    /// In that case, also adds the reason to the status.
    pub(super) fn wait_for_clone(&mut self, pass: &mut GroupPass<'_>, host: &HostId) -> bool {
        let GroupPass { now, group, .. } = *pass;
        let view = self.view();
        let Some((down_since, instance)) = view.down_on(now, group, host) else { return false };
        let until = down_since + self.config.settings.leave_after;
        if now.mono >= until {
            return false;
        }

        pass.waits.push(WaitReason::PreferredClone {
            group: group.id.clone(),
            instance: instance.id.clone(),
            seconds_left: pass.seconds_until(until),
        });
        self.reconcile_no_later_than(group, until);
        true
    }

    /// Schedules frequent reconciliation of a group while one of the clones in its `prefers` is down on the
    /// group's host. The group may then have to move at any time.
    pub(super) fn poll_while_preferred_clone_is_down(&mut self, now: Now, group: &Group, location: &HostId) {
        if self.view().down_on(now, group, location).is_some() {
            self.reconcile_no_later_than(group, now.mono + self.config.settings.heartbeat_interval);
        }
    }

    /// Records whether a clone instance is up. If that has changed, marks the groups of its host for
    /// reconciliation.
    pub(super) fn track_clone_instance(&mut self, now: Now, instance: &Group, phase: Phase) {
        if instance.clone_of.is_none() {
            return;
        }

        let is_up = matches!(phase, Phase::Running | Phase::Partial);
        let should_run = self.view().instance_counts(instance);
        let has_changed = self.groups.track_instance(&instance.id, is_up, should_run, now.mono);
        if !has_changed {
            return;
        }

        self.groups.mark_groups_of_host(&instance.home);
        if is_up {
            // The failure may have affected all hosts. Retry the other instances of the clone now. Otherwise
            // a host could appear less healthy than this host, only because the retry of its instance is due
            // later.
            self.groups.retry_siblings(instance, &self.config, now.mono);
        }
    }

    /// Returns true while a clone instance must keep running on a host that is being vacated. Clones stop
    /// last, because other groups may need them in order to stop.
    pub(super) fn hold_clone_until_host_is_empty(&mut self, instance: &Group) -> bool {
        let waits = instance.clone_of.is_some()
            && self.view().groups_on(&instance.home).iter().any(|id| self.view().is_managed(id));
        if waits {
            self.groups.hold_back(instance.id.clone());
        }
        waits
    }
}
