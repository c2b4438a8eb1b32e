//! Which stops of MDTs wait for HSM work, which commands they belong to, and the alerts about HSM.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_model::command::Goal;
use coordinatool_ha_model::config::{Config, Group};
use coordinatool_ha_model::file_system::Role;
use coordinatool_ha_model::ids::{CommandId, GroupId, HostId, ResourceId};
use coordinatool_ha_model::jobs::job::{Job, JobGoal};
use coordinatool_ha_model::jobs::status::Control;
use coordinatool_ha_model::status::{Alert, AlertKind, Phase};

use super::View;
use crate::engine::parts::hosts::HostEntry;
use crate::engine::parts::hsm::{Drain, Stage};

/// An MDT of a file system that has HSM daemons.
#[derive(Debug, Clone, Copy)]
pub struct HsmMdt<'a> {
    pub system: &'a str,
    pub resource: &'a ResourceId,
    /// The file system's `hsm_wait`.
    pub wait: Duration,
}

pub fn hsm_mdts(config: &Config) -> impl Iterator<Item = HsmMdt<'_>> {
    let systems = config.file_systems.values().filter_map(|system| Some((system, system.hsm.as_ref()?.wait)));
    systems.flat_map(|(system, wait)| {
        // The OSTs are last, and there can be thousands.
        let targets = system.targets.iter().take_while(|target| target.role != Role::Ost);
        let mdts = targets.filter(|target| target.role == Role::Mdt);
        mdts.map(move |mdt| HsmMdt { system: &system.name, resource: &mdt.resource, wait })
    })
}

/// Returns true if stopping `resource` stops `mdt`.
pub fn stops(config: &Config, resource: &ResourceId, mdt: &ResourceId) -> bool {
    let parent = |of: &&ResourceId| config.resources.get(*of)?.parent.as_ref();
    std::iter::successors(Some(mdt), parent).any(|above| above == resource)
}

pub fn running_requests(count: u64) -> String {
    if count == 1 { "1 running request".to_owned() } else { format!("{count} running requests") }
}

impl View<'_> {
    /// Returns true if a group or its host has a failure. A stop is then part of a failover, and must not wait.
    pub fn is_failing(&self, now: Now, group: &Group, host: &HostId) -> bool {
        let serves =
            |entry: &HostEntry| entry.is_up() && entry.departure.is_none() && entry.must_fence.is_none();
        let has_failed = |member: &ResourceId| {
            let Some((_, definition)) = self.resources.definition_of(member) else { return false };
            let runs = definition.on.get(host).is_some_and(|known| known.is_running());
            definition.is_broken_on(host) || (!runs && self.is_exhausted(now, member, host).is_some())
        };
        !self.hosts.get(host).is_some_and(serves)
            || group.members.iter().any(has_failed)
            || self.unhealthy(now, group, host).is_some()
            || (group.rules.test.is_some() && self.eligibility.failure(&group.id, host).is_some())
    }

    /// Returns true if a group that wants to leave its host does so for a command or by its configuration.
    pub fn is_planned_move(&self, group: &Group, from: &HostId, to: &HostId) -> bool {
        self.state.groups.get(&group.id).is_some_and(|flags| flags.wanted_on.as_ref() == Some(to))
            || !self.is_active(from)
            || !group.hosts().any(|host| host == from)
            || (group.auto_failback && group.home == *to)
    }

    fn group_of_mdt(&self, mdt: &ResourceId) -> Option<&GroupId> {
        self.config.resources.get(mdt).map(|resource| &resource.group)
    }

    /// Returns true while an MDT of the drain is about to stop, is stopping, or is on its way to another host.
    pub fn needs_hold(&self, system: &str, drain: &Drain) -> bool {
        let is_in_transit = |group: &GroupId| {
            let changes = match self.groups.get(group).map(|entry| entry.phase) {
                Some(Phase::Stopping | Phase::Planned | Phase::Starting) => true,
                // A stopped group stays in this phase while one of its hosts is unreachable.
                Some(Phase::Unknown) => {
                    self.config.groups.get(group).is_some_and(|group| !self.is_stopped_by_operator(group))
                }
                _ => false,
            };
            self.is_managed(group) && (changes || self.hsm.is_stopping(group))
        };
        // One hold covers all MDTs of a command, also between its stages.
        let changes_an_mdt = |job: &Job| {
            let (JobGoal::Stopped { resource, .. } | JobGoal::Running(resource)) = &job.goal else {
                return false;
            };
            let mut mdts = hsm_mdts(self.config).filter(|mdt| mdt.system == system);
            job.end.is_none() && mdts.any(|mdt| stops(self.config, resource, mdt.resource))
        };
        let mut commands = self.jobs.keys().filter_map(|id| self.state.jobs.get(id));
        self.acts()
            && (drain.mdts.keys().filter_map(|mdt| self.group_of_mdt(mdt)).any(is_in_transit)
                || commands.any(|all| all.control == Control::Active && all.jobs.iter().any(changes_an_mdt)))
    }

    /// Returns true if a goal requires stopping an MDT that runs on `host`.
    fn goal_stops(&self, goal: &Goal, mdt: &ResourceId, host: &HostId) -> bool {
        match goal {
            Goal::On { groups, host: to } => {
                to != host && self.group_of_mdt(mdt).is_some_and(|group| groups.contains(group))
            }
            Goal::Empty(from) => from == host,
            Goal::Down { resource, .. } => stops(self.config, resource, mdt),
            Goal::All(goals) => goals.iter().any(|goal| self.goal_stops(goal, mdt, host)),
            Goal::Instant | Goal::Up { .. } | Goal::Power(_) => false,
        }
    }

    fn jobs_stop(&self, jobs: &[Job], mdt: &ResourceId) -> bool {
        jobs.iter().any(
            |job| matches!(&job.goal, JobGoal::Stopped { resource, .. } if stops(self.config, resource, mdt)),
        )
    }

    /// Returns the running commands that stop an MDT of the drain.
    pub fn commands_of(&self, drain: &Drain) -> Vec<CommandId> {
        let goals = self.commands.goals().iter();
        let goals =
            goals.filter(|(_, goal)| drain.mdts.iter().any(|(mdt, host)| self.goal_stops(goal, mdt, host)));
        let jobs = self.jobs.keys().filter(|id| {
            let all = self.state.jobs.get(*id);
            all.is_some_and(|all| drain.mdts.keys().any(|mdt| self.jobs_stop(&all.jobs, mdt)))
        });
        goals.map(|(id, _)| id).chain(jobs).copied().collect()
    }

    /// Describes the drains that a command with this goal and these jobs would cause.
    pub fn consequences_for_hsm(&self, goal: &Goal, jobs: &[Job]) -> Vec<String> {
        let is_stopped = |mdt: &HsmMdt<'_>| {
            let Some(host) = self.resources.running_on(mdt.resource) else { return false };
            self.group_of_mdt(mdt.resource).is_some_and(|group| self.is_managed(group))
                && (self.goal_stops(goal, mdt.resource, host) || self.jobs_stop(jobs, mdt.resource))
        };
        let systems: BTreeMap<&str, Duration> =
            hsm_mdts(self.config).filter(is_stopped).map(|mdt| (mdt.system, mdt.wait)).collect();
        let describe = |(system, wait): (&str, Duration)| {
            format!("the manager will first drain the HSM work of {system}, for at most {} s", wait.as_secs())
        };
        systems.into_iter().map(describe).collect()
    }

    /// Describes the progress of a drain, or returns `None` if the MDTs of the file system need not wait.
    pub fn draining(&self, system: &str) -> Option<String> {
        let drain = self.hsm.drain(system).filter(|drain| drain.stage == Stage::Draining)?;
        let state = match (&drain.error, drain.running) {
            (Some(error), _) => format!("waiting for the HSM daemon: {error}"),
            (None, Some(running)) => format!("waiting for {}", running_requests(running)),
            (None, None) => "contacting the HSM daemon".to_owned(),
        };
        Some(format!("draining the HSM work of {system}: {state}"))
    }

    pub fn hsm_alerts(&self, now: Now) -> Vec<Alert> {
        let mut alerts = Vec::new();
        for (system, entry) in self.hsm.iter() {
            let alert = |kind, text: String, since: Now| Alert::new(kind, system, text, since.wall.0);
            if let Some(drain) = &entry.drain {
                if let Some(text) = self.draining(system) {
                    let skip = format!("ctool fs skip-drain {system}");
                    alerts.push(alert(AlertKind::HsmHeld, text, drain.began).with_command(skip));
                } else if drain.stage == Stage::Held && drain.running.is_some() && drain.error.is_none() {
                    let text = "HSM work is held until the MDTs have stopped or moved".to_owned();
                    alerts.push(alert(AlertKind::HsmHeld, text, drain.began));
                }
            }
            if let Some(trouble) = entry.not_drained(now.mono) {
                alerts.push(alert(AlertKind::HsmNotDrained, trouble.text.clone(), trouble.since));
            }
            if let Some(trouble) = &entry.not_reconciled {
                alerts.push(alert(AlertKind::HsmNotReconciled, trouble.text.clone(), trouble.since));
            }
        }
        alerts
    }
}
