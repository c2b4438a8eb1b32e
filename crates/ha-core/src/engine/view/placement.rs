//! Chooses the host for a group.

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_api::reasons::{MAX_LISTED, Obstacle, WaitReason};
use coordinatool_ha_api::status::HostState;
use coordinatool_ha_model::config::Group;

use super::View;
use crate::engine::parts::hosts::HostEntry;

/// Whether a group should leave its current host.
pub(crate) enum Relocation {
    Stay,
    MoveTo(HostId),
    /// The group should leave, but cannot.
    Blocked(WaitReason),
}

impl View<'_> {
    /// Checks whether a group can be started on a host, taking earlier failures and the host's health into
    /// account.
    pub(crate) fn can_run_on(&self, now: Now, group: &Group, id: &HostId) -> Result<(), Obstacle> {
        self.can_run_ignoring_failures(group, id)?;
        self.check_absent_hosts_for_move(now, group, id)?;

        for member in group.members.iter().filter(|member| self.affects_placement(now, group, member)) {
            if let Some(cause) = self.failure_limit_reached(now, member, id) {
                return Err(Obstacle::Failed { member: member.clone(), cause, host: id.clone() });
            }
        }
        self.unhealthy(now, group, id).map_or(Ok(()), Err)
    }

    /// Checks whether a group can be started on a host, ignoring earlier failures. Clones also run on
    /// deactivated hosts.
    pub(crate) fn can_run_ignoring_failures(&self, group: &Group, id: &HostId) -> Result<(), Obstacle> {
        if let Some(target) = self.nids.unreachable_target(&group.id, id) {
            return Err(Obstacle::NotServiceNode { host: id.clone(), target: target.clone() });
        }
        for member in &group.members {
            if let Some(error) = self.resources.wrong_disk(member, id) {
                return Err(Obstacle::ProbeFailed { member: member.clone(), host: id.clone(), error });
            }
        }
        self.check_available(group, id)
    }

    /// Like [`Self::can_run_ignoring_failures`], but does not check the disks and service nodes of the group's
    /// targets. Returns the first obstacle. Apart from the host's own state, these are a failed
    /// test of the group there, and the rules `apart_from` and `together_with`.
    pub(crate) fn check_available(&self, group: &Group, id: &HostId) -> Result<(), Obstacle> {
        let Some(host) = self.hosts.get(id) else { return Err(Obstacle::UnknownHost { host: id.clone() }) };

        if let Some(flags) = self.state.hosts.get(id) {
            // Clones also run on a deactivated host, unless the host has left the cluster (`ctool ha leave`).
            if flags.deactivated && (group.clone_of.is_none() || flags.left) {
                return Err(Obstacle::Deactivated { host: id.clone() });
            }
            if flags.maintenance_until.is_some() {
                return Err(Obstacle::Maintenance { host: id.clone() });
            }
        }

        if host.departure.is_some() {
            return Err(Obstacle::ShuttingDown { host: id.clone() });
        }
        if let Some(must_fence) = &host.must_fence {
            return Err(Obstacle::MustBeFenced { host: id.clone(), reason: must_fence.reason.clone() });
        }
        // A host with a connection can still be late with its heartbeats, or be about to lose its power.
        if !host.is_up() || host.state != HostState::Connected {
            return Err(self.disconnection(group, id, host));
        }

        if self.is_being_unfenced(id) {
            return Err(Obstacle::AwaitsUnfencing { host: id.clone() });
        }
        if let Some(error) = self.unfencing_error(id) {
            return Err(Obstacle::UnfencingFailed { host: id.clone(), error: error.to_owned() });
        }

        if let Some(obstacle) = self.failed_test(group, id) {
            return Err(obstacle);
        }
        self.fits_beside_others(group, id)
    }

    /// Returns the obstacle for a host that is not connected, or whose heartbeats are late.
    fn disconnection(&self, group: &Group, id: &HostId, entry: &HostEntry) -> Obstacle {
        let host = id.clone();
        let detail = entry.detail.clone();
        match entry.state {
            // A busy server can stall for seconds, so wait for the host that the operator chose. Within
            // `detection_time`, the host either responds or counts as lost.
            HostState::Suspect if self.wanted_on(group) == Some(id) => {
                Obstacle::LateHeartbeat { host, detail }
            }
            HostState::Off if entry.can_be_fenced() => Obstacle::Off { host, detail },
            _ => Obstacle::NotConnected { host, detail },
        }
    }

    pub(crate) fn failed_test(&self, group: &Group, host: &HostId) -> Option<Obstacle> {
        group.rules.test.as_ref()?;
        let error = self.eligibility.failure(&group.id, host)?;
        Some(Obstacle::TestFailed { host: host.clone(), error: error.clone() })
    }

    /// Returns true if a member affects the placement of its group. A member does not if an operator stopped
    /// it, or if it cannot run anywhere and is not the root.
    fn affects_placement(&self, now: Now, group: &Group, member: &ResourceId) -> bool {
        if self.is_kept_stopped(member) {
            return false;
        }
        *member == group.root
            || !(self.is_given_up(now, member) || self.has_failed_everywhere(now, group, member))
    }

    /// Returns the host that an operator chose for a group, if that is still one of the group's hosts.
    fn wanted_on(&self, group: &Group) -> Option<&HostId> {
        let wanted = self.state.groups.get(&group.id)?.wanted_on.as_ref();
        wanted.filter(|wanted| group.hosts().any(|host| host == *wanted))
    }

    /// Returns the hosts of a group in order of preference. A host may appear more than once.
    pub(super) fn preferred<'a>(&'a self, group: &'a Group) -> impl Iterator<Item = &'a HostId> {
        let entry = self.groups.get(&group.id);
        let last_host = entry.and_then(|entry| entry.last_host.as_ref());
        let planned = if group.rules.floats { entry.and_then(|entry| entry.planned.as_ref()) } else { None };
        let earlier_choices =
            last_host.into_iter().chain(planned).filter(|choice| group.hosts().any(|host| host == *choice));

        // Sorting by load is costly, so it happens only if the search gets this far.
        let all = std::iter::once_with(|| {
            if group.rules.floats { self.by_load(group) } else { group.hosts().collect() }
        });
        self.wanted_on(group).into_iter().chain(earlier_choices).chain(all.flatten())
    }

    /// Returns the best host for a group other than `except`, or else the reasons why no host qualifies.
    pub(crate) fn best_host_except(
        &self,
        now: Now,
        group: &Group,
        except: Option<&HostId>,
    ) -> Result<HostId, Vec<Obstacle>> {
        self.first_usable_host(now, group, self.preferred(group).filter(|host| Some(*host) != except))
    }

    /// Returns the first of `hosts` that can run a group, and on which it has not failed too often.
    fn first_usable_host<'h>(
        &self,
        now: Now,
        group: &Group,
        hosts: impl Iterator<Item = &'h HostId>,
    ) -> Result<HostId, Vec<Obstacle>> {
        let mut obstacles = Vec::new();
        for host in hosts {
            match self.can_run_on(now, group, host) {
                Ok(()) => return Ok(host.clone()),
                // Wait for this host rather than settle for a worse one.
                Err(obstacle) if obstacle.is_brief() => return Err(vec![obstacle]),
                Err(obstacle) if obstacles.len() >= MAX_LISTED || obstacles.contains(&obstacle) => {}
                Err(obstacle) => obstacles.push(obstacle),
            }
        }
        Err(obstacles)
    }

    /// Returns the best host for a group that is not running. As a last resort, this is the host where it
    /// failed least often.
    pub(crate) fn host_to_start_on(&self, now: Now, group: &Group) -> Result<HostId, Vec<Obstacle>> {
        let obstacles = match self.first_usable_host(now, group, self.preferred(group)) {
            Ok(host) => return Ok(host),
            Err(obstacles) => obstacles,
        };
        if obstacles.iter().any(Obstacle::is_brief) {
            return Err(obstacles);
        }

        let available =
            self.preferred(group).filter(|host| self.can_run_ignoring_failures(group, host).is_ok());
        let least_failed = available.min_by_key(|host| {
            group.members.iter().map(|member| self.failures_on(now, member, host)).sum::<usize>()
        });
        least_failed.cloned().ok_or(obstacles)
    }

    /// Returns when a group with `auto_failback` may return to its home host, provided that the host stays
    /// healthy.
    pub(crate) fn failback_time(&self, group: &Group) -> Option<Mono> {
        let since = self.healthy_since(group, &group.home)?;
        Some(since + self.config.settings.failback_after)
    }

    /// Decides whether a group should leave its current host `location`, and for which host.
    pub(crate) fn relocation(&self, now: Now, group: &Group, location: &HostId) -> Relocation {
        // A clone has one instance for each host, so an instance never moves.
        if group.clone_of.is_some() {
            return Relocation::Stay;
        }

        // An operator's choice comes before every other reason.
        let wanted = self.wanted_on(group);
        if let Some(wanted) = wanted
            && wanted != location
        {
            return match self.can_run_on(now, group, wanted) {
                Ok(()) => Relocation::MoveTo(wanted.clone()),
                Err(obstacle) => Relocation::Blocked(WaitReason::DestinationUnusable { obstacle }),
            };
        }

        // The group must not stay, for example because its host is deactivated.
        if let Some(cause) = self.reason_to_leave(now, group, location) {
            return match self.best_host_except(now, group, Some(location)) {
                Ok(destination) => Relocation::MoveTo(destination),
                Err(obstacles) => Relocation::Blocked(WaitReason::CannotLeave { cause, obstacles }),
            };
        }

        // The remaining reasons are preferences: for a host on which the clones in the group's `prefers` are
        // running, and for the home host. If such a move is not possible, that is not reported as a problem.
        if let Some(healthier) = self.healthier_host(now, group, location) {
            return Relocation::MoveTo(healthier);
        }
        if wanted.is_none() && self.is_failback_due(now, group, location) {
            return Relocation::MoveTo(group.home.clone());
        }
        Relocation::Stay
    }

    /// Returns why a group should not stay on its host.
    fn reason_to_leave(&self, now: Now, group: &Group, location: &HostId) -> Option<Obstacle> {
        if !self.is_activated(location) {
            return Some(Obstacle::Deactivated { host: location.clone() });
        }

        // Earlier failures do not move a member that is running now.
        for member in group.members.iter().filter(|member| !self.resources.is_running(member, location)) {
            if self.affects_placement(now, group, member)
                && let Some(cause) = self.failure_limit_reached(now, member, location)
            {
                return Some(Obstacle::Failed { member: member.clone(), cause, host: location.clone() });
            }
        }

        if !group.hosts().any(|host| host == location) {
            return Some(Obstacle::HostRemoved { host: location.clone() });
        }
        self.failed_test(group, location).or_else(|| self.misplaced(group, location))
    }

    fn is_failback_due(&self, now: Now, group: &Group, location: &HostId) -> bool {
        group.auto_failback
            && group.home != *location
            && self.failback_time(group).is_some_and(|at| now.mono >= at)
            && self.can_run_on(now, group, &group.home).is_ok()
    }
}
