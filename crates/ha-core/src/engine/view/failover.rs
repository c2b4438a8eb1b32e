//! Alerts for running groups that have no usable failover host, so that operators can fix this before a
//! failure.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_base::time::Now;
use coordinatool_ha_api::alert::DetailedAlert;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_api::reasons::{MAX_LISTED, Obstacle, join};
use coordinatool_ha_api::status::{AlertKind, Phase};
use coordinatool_ha_model::config::Group;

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

    /// Returns true if a group is running, and the manager would choose another host for it after a failure.
    fn expects_failover(&self, group: &Group) -> bool {
        !group.failover.is_empty()
            && group.rules.together_with.is_none()
            && matches!(self.phase(&group.id), Some(Phase::Running | Phase::Partial))
            && self.may_act()
            && self.is_managed(&group.id)
    }

    /// Returns the obstacle on each of a group's other hosts, or `None` if one of them can run the group.
    fn obstacles_on_all_others(&self, now: Now, group: &Group, location: &HostId) -> Option<Vec<Obstacle>> {
        let others = || group.hosts().filter(|host| *host != location);

        // A start needs a proof from every host, so one failing probe is enough to block it.
        let failing_probes: Vec<_> =
            others().filter_map(|host| self.bad_probe(group, host, StateOnHost::is_failed)).collect();
        if !failing_probes.is_empty() {
            return Some(failing_probes);
        }

        let silent_hosts = self.silent_former_hosts(group);
        if !silent_hosts.is_empty() {
            return Some(silent_hosts);
        }

        let is_not_installed = |observed: &StateOnHost| observed.state == ObservedState::NotInstalled;
        let obstacle = |host| {
            self.can_run_on(now, group, host).err().or_else(|| self.bad_probe(group, host, is_not_installed))
        };
        others().map(obstacle).collect()
    }

    /// Returns an obstacle for each removed host that can give no proof any more. It has no fence device, so its last
    /// off-proof cannot be renewed.
    fn silent_former_hosts(&self, group: &Group) -> Vec<Obstacle> {
        let definitions = group.members.iter().filter_map(|member| self.resources.definition_of(member));
        let mut silent = BTreeSet::new();
        for (id, observed) in definitions.flat_map(|(_, definition)| &definition.candidates) {
            let Some(host) = self.hosts.get(id).filter(|host| host.config.is_none() && !host.is_up()) else {
                continue;
            };
            let is_proven_off = host.off_proof.as_ref().is_some_and(|off| off.never_expires());
            if !(is_proven_off || (host.has_left() && observed.stopped_in_shutdown)) {
                silent.insert(id);
            }
        }

        let describe = |host: &HostId| Obstacle::NotConnected {
            host: host.clone(),
            detail: format!(
                "it was removed, but every start waits for it; if it is off, run `ctool ha confirm-off {host}`"
            ),
        };
        silent.into_iter().map(describe).collect()
    }

    fn bad_probe(&self, group: &Group, host: &HostId, is_bad: fn(&StateOnHost) -> bool) -> Option<Obstacle> {
        group.members.iter().find_map(|member| {
            let observed = self.resources.state_of(member, host).filter(|observed| is_bad(observed))?;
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
