//! The health of hosts, as shown by the clones that a group prefers.

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::{GroupId, HostId};
use coordinatool_ha_api::reasons::{Exhaustion, Obstacle};
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::config::Group;

use super::View;

impl View<'_> {
    /// Returns true if a group is an instance of a clone.
    pub(crate) fn is_instance(&self, group: &GroupId) -> bool {
        self.config.groups.get(group).is_some_and(|group| group.clone_of.is_some())
    }

    /// Returns true if a clone instance indicates the health of its host. An instance that is stopped by an
    /// operator or unmanaged does not.
    pub(crate) fn instance_counts(&self, instance: &Group) -> bool {
        self.may_act() && self.is_managed(&instance.id) && !self.is_stopped_by_operator(instance)
    }

    /// Returns the instances, on one host, of the clones that a group prefers.
    fn preferred_on<'a>(&'a self, group: &'a Group, host: &'a HostId) -> impl Iterator<Item = &'a Group> {
        let instances = group.prefers.iter().filter_map(|clone| self.config.groups.get(&clone.on(host)));
        instances.map(AsRef::as_ref).filter(|instance| self.instance_counts(instance))
    }

    /// Returns the preferred clone instance that has been down the longest on a connected host, and since
    /// when.
    pub(crate) fn down_on<'a>(
        &'a self,
        now: Now,
        group: &'a Group,
        host: &'a HostId,
    ) -> Option<(Mono, &'a Group)> {
        let connected_since = self.hosts.get(host)?.connected_since?;
        let down = self.preferred_on(group, host).filter_map(|instance| {
            let entry = self.groups.get(&instance.id).filter(|entry| entry.up_since.is_none())?;
            Some((entry.wanted_since.unwrap_or(now.mono).max(connected_since), instance))
        });
        down.min_by_key(|(since, _)| *since)
    }

    /// Returns since when a host has been connected with all of a group's preferred clones running.
    pub(crate) fn healthy_since(&self, group: &Group, host: &HostId) -> Option<Mono> {
        let connected_since = self.hosts.get(host)?.connected_since?;
        self.preferred_on(group, host).try_fold(connected_since, |since, instance| {
            Some(since.max(self.groups.get(&instance.id)?.up_since?))
        })
    }

    /// Returns an obstacle if one of a group's preferred clones has been down on a host for `leave_after`.
    pub(crate) fn unhealthy(&self, now: Now, group: &Group, host: &HostId) -> Option<Obstacle> {
        let (since, instance) = self.down_on(now, group, host)?;
        if now.mono < since + self.config.settings.leave_after {
            return None;
        }
        Some(Obstacle::Failed {
            member: instance.root.clone(),
            cause: Exhaustion::NotRunning,
            host: host.clone(),
        })
    }

    /// Returns a destination for a group whose host is unhealthy. The destination must have been healthy for
    /// `leave_after`.
    pub(crate) fn healthier_host(&self, now: Now, group: &Group, location: &HostId) -> Option<HostId> {
        self.unhealthy(now, group, location)?;
        let (down_since, _) = self.down_on(now, group, location)?;

        let host = self.best_host_except(now, group, Some(location)).ok()?;
        let settled_at = self.healthy_since(group, &host)? + self.config.settings.leave_after;
        if now.mono >= settled_at && self.is_spared(group, &host, down_since) { Some(host) } else { None }
    }

    /// Returns true if the preferred clones that run on `host` have passed a monitor since `failure_began`,
    /// the time at which a clone failed on another host. An earlier monitor does not show that `host` is
    /// unaffected.
    fn is_spared(&self, group: &Group, host: &HostId, failure_began: Mono) -> bool {
        let members = self.preferred_on(group, host).flat_map(|instance| &instance.members);
        members
            .filter_map(|member| self.resources.state_of(member, host))
            .filter(|observed| observed.is_running())
            .all(|observed| observed.requested_at >= failure_began && observed.failed_monitors == 0)
    }

    /// Returns the phase of a clone instance whose host is unavailable. The host has its own alert, so the
    /// instance gets none.
    pub(crate) fn phase_without_host(&self, instance: &Group) -> Option<Phase> {
        if instance.clone_of.is_none() || self.can_run_ignoring_failures(instance, &instance.home).is_ok() {
            return None;
        }
        Some(self.observed_phase(instance, None))
    }
}
