//! Clones, and groups that prefer hosts where a clone runs: that is how a check of LNet has targets leave a server.
//!
//! It is a preference only. What fails on all hosts alike, as a switch or the peer that is pinged, stops and moves nothing.

use coordinatool_base::time::Now;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::status::Phase;

use super::machine::Engine;
use super::steps::Pass;
use super::timers::Timer;

impl Engine {
    /// Whether a group that could be started on a host waits for a clone to come up there. Says for which.
    pub(super) fn awaits_clone(&mut self, pass: &mut Pass<'_>, host: &HostId) -> bool {
        let Pass { now, group, .. } = *pass;
        let view = self.view();
        let Some((since, instance)) = view.down_on(now, group, host) else { return false };
        let until = since + self.config.settings.leave_after;
        if now.mono >= until {
            return false;
        }
        let seconds = until.since(now.mono).as_secs_f64().ceil();
        pass.waits.push(format!(
            "{} starts after {}, which does not run yet, or in {seconds:.0} s",
            group.id, instance.id
        ));
        self.timers.by(Timer::Group(group.id.clone()), until);
        true
    }

    /// While what a group prefers is down where it runs, any moment may be the one to leave.
    pub(super) fn watch_health(&mut self, now: Now, group: &Group, location: &HostId) {
        if self.view().down_on(now, group, location).is_some() {
            self.timers
                .by(Timer::Group(group.id.clone()), now.mono + self.config.settings.heartbeat_interval);
        }
    }

    /// Notes whether an instance is up. If that has changed, the groups of its host are looked at.
    pub(super) fn follow_instance(&mut self, now: Now, instance: &Group, phase: Phase) {
        let is_up = matches!(phase, Phase::Running | Phase::Partial);
        if instance.clone_of.is_none() {
            return;
        }
        let should_run = self.view().instance_counts(instance);
        if !self.groups.track_instance(&instance.id, is_up, should_run, now.mono) {
            return;
        }
        self.groups.touch_host(&instance.home);
        if is_up {
            // The cause may have affected all hosts. No host should look worse only because its next try is later.
            self.groups.retry_siblings(instance, &self.config, now.mono);
        }
    }

    /// On a host that is shut down, clones are stopped last: groups may need them to stop. True while an instance waits.
    pub(super) fn stops_last(&mut self, instance: &Group) -> bool {
        let waits = instance.clone_of.is_some()
            && self.view().groups_on(&instance.home).iter().any(|id| self.view().is_managed(id));
        if waits {
            self.groups.hold_back(instance.id.clone());
        }
        waits
    }
}
