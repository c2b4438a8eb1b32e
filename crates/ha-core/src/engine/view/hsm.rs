//! Decides which stops of MDTs must wait for HSM work, and finds the commands that cause these stops. Also
//! builds the alerts about HSM.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_api::alert::DetailedAlert;
use coordinatool_ha_api::file_system::Role;
use coordinatool_ha_api::ids::{CommandId, GroupId, HostId, ResourceId};
use coordinatool_ha_api::jobs::status::Control;
use coordinatool_ha_api::reasons::{DrainProgress, WaitReason};
use coordinatool_ha_api::status::{AlertKind, Phase};
use coordinatool_ha_api::suggestion::SuggestedCommand;
use coordinatool_ha_model::command::Goal;
use coordinatool_ha_model::config::{Config, Group};
use coordinatool_ha_model::jobs::job::{Job, JobGoal};

use super::View;

use crate::engine::parts::hsm::{Drain, DrainStage};

/// An MDT of a file system that has HSM daemons.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HsmMdt<'a> {
    pub system: &'a str,
    pub resource: &'a ResourceId,
    /// The file system's `hsm_wait`.
    pub wait: Duration,
}

pub(crate) fn hsm_mdts(config: &Config) -> impl Iterator<Item = HsmMdt<'_>> {
    let systems = config.file_systems.values().filter_map(|system| Some((system, system.hsm.as_ref()?.wait)));
    systems.flat_map(|(system, wait)| {
        // Stop at the first OST. The OSTs come last in the list, and there can be thousands.
        let targets = system.targets.iter().take_while(|target| target.role != Role::Ost);
        let mdts = targets.filter(|target| target.role == Role::Mdt);
        mdts.map(move |mdt| HsmMdt { system: &system.name, resource: &mdt.resource, wait })
    })
}

/// Returns true if stopping `resource` stops `mdt`.
pub(crate) fn stop_includes(config: &Config, resource: &ResourceId, mdt: &ResourceId) -> bool {
    let mut with_ancestors =
        std::iter::successors(Some(mdt), |child| config.resources.get(*child)?.parent.as_ref());
    with_ancestors.any(|ancestor| ancestor == resource)
}

impl View<'_> {
    /// Returns true if a group or its host has a failure. A stop is then part of a failover, and must not
    /// wait.
    pub(crate) fn is_failing(&self, now: Now, group: &Group, host: &HostId) -> bool {
        let is_serving = self
            .hosts
            .get(host)
            .is_some_and(|entry| entry.is_up() && entry.departure.is_none() && entry.must_fence.is_none());

        !is_serving
            || group.members.iter().any(|member| self.has_member_failed_on(now, member, host))
            || self.unhealthy(now, group, host).is_some()
            || self.failed_test(group, host).is_some()
    }

    fn has_member_failed_on(&self, now: Now, member: &ResourceId, host: &HostId) -> bool {
        let Some((_, definition)) = self.resources.definition_of(member) else { return false };
        definition.has_failed_on(host)
            || (!self.resources.is_running(member, host)
                && self.failure_limit_reached(now, member, host).is_some())
    }

    /// Returns true if the move of a group is planned, rather than caused by a failure. A move is planned if
    /// an operator's command, a changed list of hosts or `auto_failback` requires it.
    pub(crate) fn is_planned_move(&self, group: &Group, from: &HostId, to: &HostId) -> bool {
        self.state.groups.get(&group.id).is_some_and(|flags| flags.wanted_on.as_ref() == Some(to))
            || !self.is_activated(from)
            || !group.hosts().any(|host| host == from)
            || (group.auto_failback && group.home == *to)
    }

    fn group_of_mdt(&self, mdt: &ResourceId) -> Option<&GroupId> {
        self.config.resources.get(mdt).map(|resource| &resource.group)
    }

    /// Returns true while an MDT of the drain is about to stop, is stopping, or is on its way to another
    /// host.
    pub(crate) fn needs_hold(&self, system: &str, drain: &Drain) -> bool {
        if !self.may_act() {
            return false;
        }

        let mut groups = drain.mdts.keys().filter_map(|mdt| self.group_of_mdt(mdt));
        if groups.any(|group| self.is_in_transit(group)) {
            return true;
        }

        // HSM work stays held until the command has stopped or started all its MDTs, even between two stages
        // of the command.
        let commands = self.jobs.keys().filter_map(|id| self.state.jobs.get(id));
        let mut jobs = commands.filter(|all| all.control == Control::Active).flat_map(|all| &all.jobs);
        jobs.any(|job| job.end.is_none() && self.stops_or_starts_an_mdt(job, system))
    }

    /// Returns true if a managed group is about to stop an MDT, is stopping, or is on its way to a host.
    fn is_in_transit(&self, id: &GroupId) -> bool {
        let is_changing = match self.phase(id) {
            Some(Phase::Stopping | Phase::Planned | Phase::Starting) => true,
            // A group that has stopped has the phase `Unknown` while one of its hosts is unreachable.
            Some(Phase::Unknown) => {
                self.config.groups.get(id).is_some_and(|group| !self.is_stopped_by_operator(group))
            }
            _ => false,
        };
        self.is_managed(id) && (is_changing || self.hsm.is_stopping_mdt(id))
    }

    fn stops_or_starts_an_mdt(&self, job: &Job, system: &str) -> bool {
        let (JobGoal::Stopped { resource, .. } | JobGoal::Running(resource)) = &job.goal else {
            return false;
        };
        hsm_mdts(self.config)
            .any(|mdt| mdt.system == system && stop_includes(self.config, resource, mdt.resource))
    }

    /// Returns true if a goal requires stopping an MDT that runs on `host`.
    fn goal_stops(&self, goal: &Goal, mdt: &ResourceId, host: &HostId) -> bool {
        match goal {
            Goal::On { groups, host: to } => {
                to != host && self.group_of_mdt(mdt).is_some_and(|group| groups.contains(group))
            }
            Goal::Empty(from) => from == host,
            Goal::Down { resource, .. } => stop_includes(self.config, resource, mdt),
            Goal::All(goals) => goals.iter().any(|goal| self.goal_stops(goal, mdt, host)),
            Goal::Instant | Goal::Up { .. } | Goal::Power(_) => false,
        }
    }

    fn jobs_stop(&self, jobs: &[Job], mdt: &ResourceId) -> bool {
        jobs.iter().any(|job| match &job.goal {
            JobGoal::Stopped { resource, .. } => stop_includes(self.config, resource, mdt),
            _ => false,
        })
    }

    /// Returns the running commands that stop an MDT of the drain.
    pub(crate) fn commands_of(&self, drain: &Drain) -> Vec<CommandId> {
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
    pub(crate) fn consequences_for_hsm(&self, goal: &Goal, jobs: &[Job]) -> Vec<String> {
        let mut drained: BTreeMap<&str, Duration> = BTreeMap::new();
        for mdt in hsm_mdts(self.config) {
            let Some(host) = self.resources.running_on(mdt.resource) else { continue };
            let is_managed = self.group_of_mdt(mdt.resource).is_some_and(|group| self.is_managed(group));
            if is_managed && (self.goal_stops(goal, mdt.resource, host) || self.jobs_stop(jobs, mdt.resource))
            {
                drained.insert(mdt.system, mdt.wait);
            }
        }

        drained
            .into_iter()
            .map(|(system, wait)| {
                format!(
                    "the manager will first drain the HSM work of {system}, for at most {} s",
                    wait.as_secs()
                )
            })
            .collect()
    }

    /// Returns the progress of a drain, or `None` if the MDTs of the file system need not wait.
    pub(crate) fn drain_wait_reason(&self, system: &str) -> Option<WaitReason> {
        let drain = self.hsm.drain(system).filter(|drain| drain.stage == DrainStage::Draining)?;
        let progress = match (&drain.error, drain.running) {
            (Some(error), _) => DrainProgress::DaemonUnavailable { error: error.clone() },
            (None, Some(count)) => DrainProgress::RequestsRunning { count },
            (None, None) => DrainProgress::Contacting,
        };
        Some(WaitReason::DrainingHsm { file_system: system.to_owned(), progress })
    }

    pub(crate) fn hsm_alerts(&self, now: Now) -> Vec<DetailedAlert> {
        let mut alerts = Vec::new();
        for (system, entry) in self.hsm.iter() {
            alerts.extend(self.hold_alert(system));

            for (kind, problem) in [
                (AlertKind::HsmNotDrained, entry.not_drained(now.mono)),
                (AlertKind::HsmNotReconciled, entry.not_reconciled.as_ref()),
            ] {
                if let Some(problem) = problem {
                    alerts.push(DetailedAlert::new(kind, system, &problem.text, problem.since.wall.0));
                }
            }
        }
        alerts
    }

    fn hold_alert(&self, system: &str) -> Option<DetailedAlert> {
        let drain = self.hsm.drain(system)?;
        let since = drain.began.wall.0;

        if let Some(wait) = self.drain_wait_reason(system) {
            let skip = SuggestedCommand::SkipDrain { file_system: system.to_owned() };
            return Some(
                DetailedAlert::new(AlertKind::HsmHeld, system, wait.to_string(), since).with_suggestion(skip),
            );
        }

        // Only a response from the daemon confirms that it has stopped dispatching requests.
        let is_confirmed = drain.running.is_some() && drain.error.is_none();
        if drain.stage != DrainStage::Held || !is_confirmed {
            return None;
        }
        let text = "no HSM request is dispatched until the MDTs have stopped or moved";
        Some(DetailedAlert::new(AlertKind::HsmHeld, system, text, since))
    }
}
