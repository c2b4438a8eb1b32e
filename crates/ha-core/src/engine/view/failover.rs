//! Alerts for running groups that have no usable failover host, so that operators can fix this before a
//! failure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use coordinatool_base::time::Now;
use coordinatool_ha_api::alert::DetailedAlert;
use coordinatool_ha_api::ids::{GroupId, HostId, ResourceId};
use coordinatool_ha_api::reasons::{MAX_LISTED, Obstacle, join};
use coordinatool_ha_api::status::{AlertKind, Phase};
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::protocol::ResourceSpec;
use coordinatool_ha_model::storage;

use super::View;
use crate::engine::parts::resources::{ObservedState, StateOnHost};

impl View<'_> {
    /// Returns the alerts for groups that cannot fail over. Groups share one alert if they run on the same
    /// host and have the same obstacles.
    pub(crate) fn failover_alerts(&self, now: Now) -> Vec<DetailedAlert> {
        let mut stranded: BTreeMap<(HostId, Vec<Obstacle>), Vec<&Group>> = BTreeMap::new();
        for group in self.config.groups.values().filter(|group| self.expects_failover(group)) {
            let Some(location) = self.current_host(group) else { continue };
            if let Some(obstacles) = self.obstacles_on_all_others(now, group, &location) {
                stranded.entry((location, obstacles)).or_default().push(group);
            }
        }

        stranded
            .iter()
            .map(|((host, obstacles), groups)| self.failover_alert(host, groups, obstacles))
            .collect()
    }

    /// Returns true if a group is running, and the manager would start it on another host after a failure.
    fn expects_failover(&self, group: &Group) -> bool {
        !group.failover.is_empty()
            && matches!(self.phase(&group.id), Some(Phase::Running | Phase::Partial))
            && self.may_act()
            && self.is_managed(&group.id)
    }

    /// Returns the obstacle on each of a group's other hosts, or `None` if one of them can run the group.
    fn obstacles_on_all_others(&self, now: Now, group: &Group, location: &HostId) -> Option<Vec<Obstacle>> {
        let others = || group.hosts().filter(|host| *host != location);

        // A start needs a proof from every host, so one failing probe is enough to block it.
        let failing_probes: Vec<_> = others()
            .filter_map(|host| self.bad_probe(group, host, |_, observed| observed.is_failed()))
            .collect();
        if !failing_probes.is_empty() {
            return Some(failing_probes);
        }

        if let Some(companion) = group.rules.together_with.as_ref().and_then(|id| self.config.groups.get(id))
        {
            return self
                .obstacle_for_follower(now, group, companion, location)
                .map(|obstacle| vec![obstacle]);
        }
        others().map(|host| self.obstacle_on(now, group, location, host)).collect()
    }

    /// A follower can go only to the host on which its companion would end up.
    fn obstacle_for_follower(
        &self,
        now: Now,
        group: &Group,
        companion: &Group,
        location: &HostId,
    ) -> Option<Obstacle> {
        let id = companion.id.clone();
        let companion_stays = match self.current_host(companion) {
            Some(host) => Obstacle::CompanionElsewhere { companion: id, host },
            None => Obstacle::CompanionNotRunning { companion: id },
        };
        if self.is_stopped_by_operator(companion) || !self.is_managed(&companion.id) {
            return Some(companion_stays);
        }

        // The companion may stay on any host in its list, up to the first host with all its devices and mount points.
        // A floating companion may end up on any host, because the failover changes the hosts' load.
        let mut can_companion_move = false;
        let others = self.preferred(companion).filter(|host| *host != location);
        for host in others.filter(|host| self.can_run_on(now, companion, host).is_ok()) {
            if let Some(obstacle) = self.obstacle_on(now, group, location, host) {
                return Some(obstacle);
            }
            can_companion_move |= self.obstacle_on(now, companion, location, host).is_none();
            if can_companion_move && !companion.rules.floats {
                break;
            }
        }
        if can_companion_move { None } else { Some(companion_stays) }
    }

    fn obstacle_on(&self, now: Now, group: &Group, location: &HostId, host: &HostId) -> Option<Obstacle> {
        match self.can_run_on(now, group, host) {
            Ok(()) => {}
            // The companion would fail over too.
            Err(Obstacle::CompanionElsewhere { .. } | Obstacle::CompanionNotRunning { .. }) => {
                if let Err(obstacle) = self.check_apart(group, host) {
                    return Some(obstacle);
                }
            }
            Err(obstacle) => return Some(obstacle),
        }

        let failure = |member: &ResourceId, error: &str| {
            Some(Obstacle::ProbeFailed {
                member: member.clone(),
                host: host.clone(),
                error: error.to_owned(),
            })
        };
        if self.hosts.get(host).is_some_and(|host| host.has_unwritable_state) {
            return failure(&group.root, "the agent cannot write to its state directory");
        }
        for member in &group.members {
            let Some((_, definition)) = self.resources.definition_of(member) else { continue };

            // The group's companion may provide a path that the active host has also lacked before the start.
            let lacks = |hosts: &BTreeSet<HostId>| {
                hosts.contains(host) && !(group.rules.together_with.is_some() && hosts.contains(location))
            };
            if lacks(&definition.hosts_without_device) && !self.may_get_device_from_ancestor(member) {
                return failure(member, "its device does not exist");
            }
            if lacks(&definition.hosts_without_mountpoint) && !self.may_get_mountpoint_from_ancestor(member) {
                return failure(member, "its mount point does not exist, or has another target");
            }
        }
        self.bad_probe(group, host, |_, observed| observed.state == ObservedState::NotInstalled)
    }

    fn ancestors_of<'a>(&'a self, member: &'a ResourceId) -> impl Iterator<Item = &'a ResourceSpec> {
        self.with_ancestors(member).skip(1).filter_map(|id| Some(&self.config.resources.get(id)?.spec))
    }

    /// Anything but a target may provide a device, as a volume group does.
    fn may_get_device_from_ancestor(&self, member: &ResourceId) -> bool {
        self.ancestors_of(member).any(|ancestor| !storage::is_target(ancestor))
    }

    /// A mount point can be inside the file system of an ancestor. A pool does not count, because Lustre's pools have
    /// `canmount=off`.
    fn may_get_mountpoint_from_ancestor(&self, member: &ResourceId) -> bool {
        let point =
            self.config.resources.get(member).and_then(|resource| storage::mountpoint(&resource.spec));
        let Some(point) = point.map(Path::new) else { return false };

        self.ancestors_of(member).filter_map(storage::mountpoint).any(|outer| point.starts_with(outer))
    }

    /// A new manager has never seen a member active that had failed before, such as a suspended pool. So any failure
    /// counts while the member runs nowhere.
    pub(super) fn failure_of_active_member(&self, id: &GroupId) -> Option<Obstacle> {
        let group = self.config.groups.get(id)?;
        let is_outage = |member: &ResourceId, observed: &StateOnHost| {
            let is_missing = self.resources.running_on(member).is_none() && !self.is_kept_stopped(member);
            observed.is_failed() && (observed.was_active() || is_missing)
        };
        group.hosts().find_map(|host| self.bad_probe(group, host, is_outage))
    }

    fn bad_probe(
        &self,
        group: &Group,
        host: &HostId,
        is_bad: impl Fn(&ResourceId, &StateOnHost) -> bool,
    ) -> Option<Obstacle> {
        group.members.iter().find_map(|member| {
            let observed =
                self.resources.state_of(member, host).filter(|observed| is_bad(member, observed))?;
            let fallback = if observed.is_failed() { "no reason given" } else { "not installed" };
            let error = observed.comment.as_deref().unwrap_or(fallback).to_owned();
            Some(Obstacle::ProbeFailed { member: member.clone(), host: host.clone(), error })
        })
    }

    fn failover_alert(&self, host: &HostId, groups: &[&Group], obstacles: &[Obstacle]) -> DetailedAlert {
        let mut names: Vec<String> =
            groups.iter().take(MAX_LISTED).map(|group| group.id.to_string()).collect();
        if groups.len() > MAX_LISTED {
            names.push(format!("{} others", groups.len() - MAX_LISTED));
        }
        let reasons = join(&obstacles[..obstacles.len().min(MAX_LISTED)], ", ");
        let text = format!("no failover host is available for {}: {reasons}", names.join(", "));

        // The alert began no earlier than the last state change of any host that could run these groups.
        let hosts = groups.iter().flat_map(|group| group.hosts()).filter_map(|id| self.hosts.get(id));
        let since = hosts.map(|host| host.since.0).max().unwrap_or(self.leadership.started_at_wall());

        DetailedAlert::new(AlertKind::NoFailoverHost, host.as_str(), text, since)
            .with_detail(groups.first().map_or("", |group| group.id.as_str()))
            .with_suggestion(obstacles.iter().find_map(Obstacle::suggested_command))
    }
}
