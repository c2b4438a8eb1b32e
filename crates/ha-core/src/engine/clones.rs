//! Clones, and groups that prefer hosts where a clone runs: that is how a check of LNet has targets leave a server.
//!
//! It is a preference only. What fails on all hosts alike, as a switch or the peer that is pinged, stops and moves nothing.

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::{GroupId, HostId};
use coordinatool_ha_model::status::Phase;

use super::machine::Engine;
use super::placement::Obstacle;
use super::steps::Pass;
use super::timers::Timer;

impl Engine {
    /// Whether a group is an instance of a clone.
    pub(super) fn is_instance(&self, group: &GroupId) -> bool {
        self.config.groups.get(group).is_some_and(|group| group.clone_of.is_some())
    }

    /// An instance that an operator stopped or took over says nothing of its host.
    fn counts(&self, instance: &Group) -> bool {
        self.acts() && self.is_managed(&instance.id) && !self.is_stopped_by_operator(instance)
    }

    /// Instances on a host of the clones that a group prefers.
    fn preferred_on<'a>(&'a self, group: &'a Group, host: &'a HostId) -> impl Iterator<Item = &'a Group> {
        let instances = group.prefers.iter().filter_map(|clone| self.config.groups.get(&clone.on(host)));
        instances.map(AsRef::as_ref).filter(|instance| self.counts(instance))
    }

    /// The one of them that has been down the longest while its host was well, and since when.
    fn down_on<'a>(&'a self, now: Now, group: &'a Group, host: &'a HostId) -> Option<(Mono, &'a Group)> {
        let well = self.hosts.get(host)?.well_since?;
        let down = self.preferred_on(group, host).filter_map(|instance| {
            let entry = self.groups.get(&instance.id).filter(|entry| entry.up_since.is_none())?;
            Some((entry.wanted_since.unwrap_or(now.mono).max(well), instance))
        });
        down.min_by_key(|(since, _)| *since)
    }

    /// Since when a host has been connected, with all that a group prefers running there.
    pub(super) fn healthy_since(&self, group: &Group, host: &HostId) -> Option<Mono> {
        let well = self.hosts.get(host)?.well_since?;
        self.preferred_on(group, host)
            .try_fold(well, |since, instance| Some(since.max(self.groups.get(&instance.id)?.up_since?)))
    }

    /// What a group prefers has been down on a host for `leave_after`.
    pub(super) fn unhealthy(&self, now: Now, group: &Group, host: &HostId) -> Option<Obstacle> {
        let (since, instance) = self.down_on(now, group, host)?;
        (now.mono >= since + self.config.settings.leave_after).then(|| Obstacle::Failed {
            member: instance.root.clone(),
            why: "does not run",
            host: host.clone(),
        })
    }

    /// Whether a group that could be started on a host waits for a clone to come up there. Says for which.
    pub(super) fn awaits_clone(&mut self, pass: &mut Pass<'_>, host: &HostId) -> bool {
        let Pass { now, group, .. } = *pass;
        let Some((since, instance)) = self.down_on(now, group, host) else { return false };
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

    /// Where a group goes whose host is unhealthy: to one that has been healthy for as long.
    pub(super) fn healthier_host(&self, now: Now, group: &Group, location: &HostId) -> Option<HostId> {
        self.unhealthy(now, group, location)?;
        let (down, _) = self.down_on(now, group, location)?;
        // A look from before the trouble does not tell that the other host is spared.
        let is_spared = |host: &HostId| {
            let members = self.preferred_on(group, host).flat_map(|instance| &instance.members);
            let mut known = members.filter_map(|member| self.known(member, host));
            known.all(|known| !known.is_running() || (known.asked >= down && known.doubts == 0))
        };
        let host = self.choose(now, group, Some(location)).ok()?;
        let settled = self.healthy_since(group, &host)? + self.config.settings.leave_after;
        (now.mono >= settled && is_spared(&host)).then_some(host)
    }

    /// While what a group prefers is down where it runs, any moment may be the one to leave.
    pub(super) fn watch_health(&mut self, now: Now, group: &Group, location: &HostId) {
        if self.down_on(now, group, location).is_some() {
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
        let counts = self.counts(instance);
        let Some(entry) = self.groups.get_mut(&instance.id) else { return };
        // Its time begins when it is meant to run, not when an operator stopped it.
        entry.wanted_since = (counts && !is_up).then(|| entry.wanted_since.unwrap_or(now.mono));
        if entry.up_since.is_some() == is_up {
            return;
        }
        entry.up_since = is_up.then_some(now.mono);
        self.touch_groups_of(&instance.home);
        if !is_up {
            return;
        }
        // The trouble may have been everybody's: no host shall look worse only because its next try is later.
        for ((resource, _), at) in self.retries.iter_mut().filter(|(_, at)| **at > now.mono) {
            let group =
                self.config.resources.get(resource).and_then(|one| self.config.groups.get(&one.group));
            if let Some(sibling) = group.filter(|group| group.clone_of == instance.clone_of) {
                *at = now.mono;
                self.touched.insert(sibling.id.clone());
            }
        }
    }

    /// On a host that is shut down, clones are stopped last: groups may need them to stop. True while an instance waits.
    pub(super) fn stops_last(&mut self, instance: &Group) -> bool {
        let waits = instance.clone_of.is_some()
            && self.groups_on(&instance.home).iter().any(|id| self.is_managed(id));
        if waits {
            self.held_back.insert(instance.id.clone());
        }
        waits
    }

    /// The phase of an instance whose host is away. That is the host's trouble, and no alert of its own.
    pub(super) fn phase_without_host(&self, instance: &Group) -> Option<Phase> {
        instance.clone_of.as_ref()?;
        self.can_take(instance, &instance.home).is_err().then(|| self.phase_of_unmanaged(instance, None))
    }
}
