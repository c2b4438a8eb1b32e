//! Chooses the host for a group.

use std::fmt;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::{HostId, ResourceId};
use coordinatool_ha_model::status::HostState;

use super::View;

/// The maximum number of items listed in one message.
pub const MAX_LISTED: usize = 8;

/// Why a group cannot be started on a host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    Deactivated(HostId),
    Maintenance(HostId),
    /// The host is off, and its fence device could power it on.
    Off(HostId, String),
    /// A member of the group has failed on the host.
    Failed {
        member: ResourceId,
        why: &'static str,
        host: HostId,
    },
    /// The host is about to be unfenced.
    AwaitsUnfencing(HostId),
    /// Another group is still being probed on the host, or the host that an operator chose is late with a heartbeat.
    Passing(String),
    /// An obstacle that has its own alert or needs no command.
    Other(String),
}

impl Obstacle {
    /// Returns true if the obstacle will end shortly, so that a group should not go elsewhere because of it.
    pub fn is_brief(&self) -> bool {
        matches!(self, Self::AwaitsUnfencing(_) | Self::Passing(_))
    }

    /// Returns the command that removes the obstacle.
    pub fn command(&self) -> Option<String> {
        let command = match self {
            Self::Deactivated(host) => format!("activate {host}"),
            Self::Maintenance(host) => format!("maintenance {host} --end"),
            Self::Off(host, _) => format!("power on {host}"),
            Self::Failed { member, .. } => format!("clear {member}"),
            Self::AwaitsUnfencing(_) | Self::Passing(_) | Self::Other(_) => return None,
        };
        Some(format!("ctool ha {command}"))
    }
}

pub fn describe_obstacles(obstacles: &[Obstacle]) -> Vec<String> {
    obstacles
        .iter()
        .map(ToString::to_string)
        .chain((obstacles.len() >= MAX_LISTED).then(|| "and possibly more".to_owned()))
        .collect()
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deactivated(host) => write!(f, "{host} is deactivated"),
            Self::Maintenance(host) => write!(f, "{host} is in maintenance"),
            Self::Failed { member, why, host } => write!(f, "{member} {why} on {host}"),
            Self::AwaitsUnfencing(host) => write!(f, "{host} has not been unfenced yet"),
            Self::Off(_, text) | Self::Passing(text) | Self::Other(text) => f.write_str(text),
        }
    }
}

impl View<'_> {
    /// Checks whether a group can be started on a host, taking earlier failures and the host's health into
    /// account.
    pub fn can_run_on(&self, now: Now, group: &Group, id: &HostId) -> Result<(), Obstacle> {
        self.can_take(group, id)?;
        for member in group.members.iter().filter(|member| self.is_wanted(now, group, member)) {
            if let Some(why) = self.is_exhausted(now, member, id) {
                return Err(Obstacle::Failed { member: member.clone(), why, host: id.clone() });
            }
        }
        self.unhealthy(now, group, id).map_or(Ok(()), Err)
    }

    /// Checks whether a group can be started on a host, ignoring earlier failures. Clones also run on
    /// deactivated hosts.
    pub fn can_take(&self, group: &Group, id: &HostId) -> Result<(), Obstacle> {
        self.is_no_service_node(group, id).map_or_else(|| self.is_available(group, id), Err)
    }

    /// Like [`Self::can_take`], but does not check whether clients would find the group's targets on the
    /// host.
    pub fn is_available(&self, group: &Group, id: &HostId) -> Result<(), Obstacle> {
        let Some(host) = self.hosts.get(id) else {
            return Err(Obstacle::Other(format!("host {id} is unknown")));
        };
        let flags = self.state.hosts.get(id);
        if flags.is_some_and(|flags| flags.deactivated && (group.clone_of.is_none() || flags.left)) {
            return Err(Obstacle::Deactivated(id.clone()));
        }
        if flags.is_some_and(|flags| flags.maintenance_until.is_some()) {
            return Err(Obstacle::Maintenance(id.clone()));
        }
        if host.departure.is_some() {
            return Err(Obstacle::Other(format!("{id} is shutting down or has shut down")));
        }
        if let Some(why) = &host.must_fence {
            return Err(Obstacle::Other(format!("{id} must be fenced ({})", why.why)));
        }
        if !host.is_up() || host.state != HostState::Connected {
            let text = format!("{id} is not connected ({})", host.detail);

            // Loaded servers stall for seconds. Within `detection_time`, the host either responds or is lost.
            if host.state == HostState::Suspect && self.wanted_on(group) == Some(id) {
                return Err(Obstacle::Passing(text));
            }

            let off = host.state == HostState::Off && host.can_be_fenced();
            return Err(if off { Obstacle::Off(id.clone(), text) } else { Obstacle::Other(text) });
        }
        if self.is_being_unfenced(id) {
            return Err(Obstacle::AwaitsUnfencing(id.clone()));
        }
        if let Some(why) = self.unfencing_failure(id).or_else(|| self.fails_test(group, id)) {
            return Err(Obstacle::Other(why));
        }
        self.fits_beside_others(group, id)
    }

    fn fails_test(&self, group: &Group, host: &HostId) -> Option<String> {
        self.eligibility
            .failure(&group.id, host)
            .filter(|_| group.rules.test.is_some())
            .map(|why| format!("the group's test failed on {host} ({why})"))
    }

    /// Returns true if a member affects the placement of its group. A member does not if an operator stopped
    /// it, or if it cannot run anywhere and is not the root.
    fn is_wanted(&self, now: Now, group: &Group, member: &ResourceId) -> bool {
        let hopeless = || self.is_given_up(now, member) || self.has_failed_everywhere(now, group, member);
        !self.is_to_be_down(member) && (*member == group.root || !hopeless())
    }

    /// Returns the host that an operator chose for a group, if that is still one of the group's hosts.
    fn wanted_on(&self, group: &Group) -> Option<&HostId> {
        let wanted = self.state.groups.get(&group.id)?.wanted_on.as_ref()?;
        group.hosts().any(|host| host == wanted).then_some(wanted)
    }

    /// Returns the hosts of a group in order of preference.
    fn preferred<'a>(&'a self, group: &'a Group) -> impl Iterator<Item = &'a HostId> {
        let entry = self.groups.get(&group.id);
        let planned = entry.and_then(|entry| entry.planned.as_ref()).filter(|_| group.rules.floats);
        let before = entry.and_then(|entry| entry.place.as_ref()).into_iter().chain(planned);
        let before = before.filter(|place| group.hosts().any(|host| host == *place));
        let all = std::iter::once_with(|| {
            if group.rules.floats { self.by_load(group) } else { group.hosts().collect() }
        });
        self.wanted_on(group).into_iter().chain(before).chain(all.flatten())
    }

    /// Returns the best host for a group, excluding `not` and hosts where it failed too often. Otherwise
    /// returns the reasons why no host qualifies.
    pub fn choose(&self, now: Now, group: &Group, not: Option<&HostId>) -> Result<HostId, Vec<String>> {
        self.best_host(now, group, not).map_err(|obstacles| describe_obstacles(&obstacles))
    }

    fn best_host(&self, now: Now, group: &Group, not: Option<&HostId>) -> Result<HostId, Vec<Obstacle>> {
        let mut obstacles = Vec::new();
        for host in self.preferred(group).filter(|host| Some(*host) != not) {
            match self.can_run_on(now, group, host) {
                Ok(()) => return Ok(host.clone()),
                Err(soon) if soon.is_brief() => return Err(vec![soon]),
                Err(obstacle) if obstacles.len() >= MAX_LISTED || obstacles.contains(&obstacle) => {}
                Err(obstacle) => obstacles.push(obstacle),
            }
        }
        Err(obstacles)
    }

    /// Returns the best host for a group that is not running. As a last resort, this is the host where it
    /// failed least often.
    pub fn choose_any(&self, now: Now, group: &Group) -> Result<HostId, Vec<Obstacle>> {
        self.best_host(now, group, None).or_else(|obstacles| {
            let failures = |host: &&HostId| -> usize {
                group.members.iter().map(|member| self.failures_on(now, member, host)).sum()
            };
            let soon = obstacles.iter().any(Obstacle::is_brief);
            let left = self.preferred(group).filter(|host| !soon && self.can_take(group, host).is_ok());
            left.min_by_key(failures).cloned().ok_or(obstacles)
        })
    }

    /// Returns when a group with `auto_failback` may return to its home host, provided that the host stays
    /// healthy.
    pub fn returns_at(&self, group: &Group) -> Option<Mono> {
        let since = self.healthy_since(group, &group.home)?;
        Some(since + self.config.settings.failback_after)
    }

    /// Decides whether a group should leave its current host. Returns the destination, or the reason why it
    /// should leave but cannot.
    pub fn wants_to_leave(
        &self,
        now: Now,
        group: &Group,
        location: &HostId,
    ) -> Option<Result<HostId, String>> {
        if group.clone_of.is_some() {
            return None;
        }
        let wanted = self.wanted_on(group);
        if let Some(wanted) = wanted.filter(|wanted| *wanted != location) {
            return match self.can_run_on(now, group, wanted) {
                Ok(()) => Some(Ok(wanted.clone())),
                Err(why) => Some(Err(format!("cannot move: {why}"))),
            };
        }
        let deactivated = self.state.hosts.get(location).is_some_and(|flags| flags.deactivated);
        let exhausted = group
            .members
            .iter()
            // Earlier failures do not move a member that is running now.
            .filter(|member| !self.resources.known(member, location).is_some_and(|known| known.is_running()))
            .filter(|member| self.is_wanted(now, group, member))
            .find_map(|member| self.is_exhausted(now, member, location).map(|why| (member, why)));
        let is_unconfigured_host = !group.hosts().any(|host| host == location);
        let why = if deactivated {
            format!("{location} is deactivated")
        } else if let Some((member, why)) = exhausted {
            format!("{member} {why} on {location}")
        } else if is_unconfigured_host {
            format!("{location} is no longer one of the group's hosts")
        } else if let Some(why) = self.fails_test(group, location).or_else(|| self.misplaced(group, location))
        {
            why
        } else if let Some(healthier) = self.healthier_host(now, group, location) {
            return Some(Ok(healthier));
        } else {
            let home = group.auto_failback && group.home != *location && wanted.is_none();
            let is_healthy = self.returns_at(group).is_some_and(|at| now.mono >= at);
            return (home && is_healthy && self.can_run_on(now, group, &group.home).is_ok())
                .then(|| Ok(group.home.clone()));
        };
        Some(
            self.choose(now, group, Some(location))
                .map_err(|reasons| format!("{why}, but the group cannot move: {}", reasons.join(", "))),
        )
    }
}
