//! Tracks running operator commands. Each has a goal, and completes when the goal is reached or has become
//! unreachable.

use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_model::command::{Goal, Progress};
use coordinatool_ha_model::ids::{CommandId, GroupId, HostId, ResourceId};
use coordinatool_ha_model::state::Record;
use coordinatool_ha_model::state::record::GroupFlags;
use coordinatool_ha_model::status::Phase;

use super::machine::Engine;
use super::parts::fencing::{PowerKind, PowerOutcome};
use super::timers::Timer;
use super::view::shared::Need;

impl Engine {
    /// Updates the progress of every running command.
    pub(super) fn follow_goals(&mut self, now: Now) {
        for (id, goal) in self.commands.goals().clone() {
            match self.progress(now, &goal) {
                Some(progress) => self.set_progress(id, progress),
                None => continue,
            }
        }
    }

    pub(super) fn set_progress(&mut self, id: CommandId, progress: Progress) {
        let progress = self.with_drain_outcomes(id, progress);
        let Some(command) = self.state.commands.get(&id) else {
            self.commands.stop_following(id);
            return;
        };
        if command.progress != progress {
            let what = command.what.clone();
            let by = command.by.clone();
            let reason = command.reason.clone();
            let at = command.at;
            self.state.record(Record::Command { id, what, by, reason, at, progress: progress.clone() });
        }
        if !matches!(progress, Progress::Running { .. }) {
            self.commands.stop_following(id);
        }
    }

    fn progress(&mut self, now: Now, goal: &Goal) -> Option<Progress> {
        let done = |result: &str| Some(Progress::Done { result: result.to_owned() });
        let gone = |name: &str| {
            Some(Progress::Failed { reason: format!("{name} is no longer in the configuration") })
        };
        match goal {
            Goal::Instant => done("done"),
            Goal::Power(_) => None,
            Goal::All(goals) => {
                let mut all = goals.iter().filter_map(|goal| self.progress(now, goal));
                all.find(|progress| !matches!(progress, Progress::Done { .. })).or_else(|| done("done"))
            }
            Goal::On { groups, host } => {
                let mut waiting = Vec::new();
                for id in groups {
                    let Some(group) = self.config.groups.get(id).cloned() else { return gone(id.as_str()) };
                    let phase = self.groups.get(id).map(|entry| entry.phase);
                    let location = self.view().location(&group);
                    if location.as_ref() == Some(host)
                        && matches!(phase, Some(Phase::Running | Phase::Partial))
                    {
                        self.forget_destination(id, host);
                        continue;
                    }
                    let flags = self.state.groups.get(id);
                    if flags.is_none_or(|flags| flags.wanted_on.as_ref() != Some(host)) {
                        let reason =
                            format!("the move of {id} was cancelled by another command or by a failure");
                        return Some(Progress::Failed { reason });
                    }
                    if let Err(why) = self.view().can_run_on(now, &group, host)
                        && !why.is_brief()
                        && location.as_ref() != Some(host)
                    {
                        self.forget_destination(id, host);
                        return Some(Progress::Failed { reason: format!("{id}: {why}") });
                    }
                    if matches!(phase, Some(Phase::Failed | Phase::Frozen)) {
                        self.forget_destination(id, host);
                        return Some(Progress::Failed {
                            reason: format!("{id}: {}", self.view().waits_of(id)),
                        });
                    }
                    waiting.push(self.view().describe_group(id));
                }
                if waiting.is_empty() {
                    done("done")
                } else {
                    Some(Progress::Running { doing: waiting.join("; ") })
                }
            }
            Goal::Empty(host) => {
                if !self.state.hosts.get(host).is_some_and(|flags| flags.deactivated) {
                    return Some(Progress::Failed {
                        reason: format!("{host} was activated again before all its groups had left"),
                    });
                }
                if !self.hosts.is_up(host) {
                    return done("done; the host is not connected");
                }
                let there: Vec<GroupId> = self
                    .config
                    .groups
                    .values()
                    .filter(|group| group.clone_of.is_none() || self.view().must_be_vacated(host))
                    .filter(|group| self.view().is_managed(&group.id) && self.view().may_be_on(group, host))
                    .map(|group| group.id.clone())
                    .collect();
                let moving = self.config.groups.values().filter(|group| {
                    self.view().is_managed(&group.id)
                        && group.clone_of.is_none()
                        && group.hosts().any(|other| other == host)
                        && self.groups.get(&group.id).is_some_and(|entry| {
                            matches!(entry.phase, Phase::Planned | Phase::Starting | Phase::Stopping)
                        })
                });
                let mut doing: Vec<String> =
                    moving.map(|group| self.view().describe_group(&group.id)).collect();
                doing.extend(there.iter().map(|id| self.view().describe_group(id)));
                doing.dedup();
                if there.is_empty() && doing.is_empty() {
                    done("done")
                } else {
                    Some(Progress::Running { doing: doing.join("; ") })
                }
            }
            Goal::Up { group, resource } => {
                let Some(entry) = self.config.groups.get(group).cloned() else { return gone(group.as_str()) };
                let location = self.view().location(&entry);
                let runs = |name: &ResourceId| {
                    location.as_ref().is_some_and(|host| {
                        self.resources.known(name, host).is_some_and(|known| known.is_running())
                    })
                };
                let phase = self.groups.get(group).map(|entry| entry.phase);
                let whole = *resource == entry.root;
                if !self.config.resources.contains_key(resource) {
                    return gone(resource.as_str());
                }
                if runs(resource) && (!whole || phase == Some(Phase::Running)) {
                    return done("running");
                }
                if matches!(phase, Some(Phase::Failed | Phase::Frozen)) {
                    return Some(Progress::Failed {
                        reason: format!("{group}: {}", self.view().waits_of(group)),
                    });
                }
                if !self.view().is_managed(group) {
                    return Some(Progress::Failed { reason: format!("{group} is not managed") });
                }
                if self
                    .view()
                    .need_for(&entry)
                    .is_some_and(|need| matches!(need, Need::Unneeded | Need::Unmanaged))
                {
                    let reason = format!("{group} starts only when a managed parent runs on {}", entry.home);
                    return Some(Progress::Failed { reason });
                }
                Some(Progress::Running { doing: self.view().describe_group(group) })
            }
            Goal::Down { group, resource } => {
                let Some((id, definition)) = self.resources.definition_of(resource) else {
                    return gone(resource.as_str());
                };
                let hosts: Vec<HostId> = definition.on.keys().cloned().collect();
                let running =
                    definition.on.values().any(|known| !known.is_stopped() && known.may_be_active());
                let children = hosts
                    .iter()
                    .all(|host| self.view().children_are_down(resource, host) || !self.hosts.is_up(host));
                // During a start, the latest probe still shows the resource as stopped. The resource may also
                // be running under an older definition.
                let mut definitions =
                    self.resources.same_resource(id).filter(|(other, entry)| **other == id || !entry.current);
                let here = definitions.any(|(_, entry)| !entry.here().is_empty());
                if !running && !here && children {
                    return done("stopped");
                }
                if !self.view().is_managed(group) {
                    return Some(Progress::Failed { reason: format!("{group} is not managed") });
                }
                // The rest of the group may keep running, so the group's phase does not describe this
                // resource.
                let part = resource.as_str() != group.as_str();
                let phase = self.groups.get(group).map(|entry| entry.phase);
                let doing = match phase {
                    _ if part && self.hsm.is_stopping(group) && !self.view().waits_of(group).is_empty() => {
                        self.view().waits_of(group)
                    }
                    Some(Phase::Starting | Phase::Running | Phase::Partial) if part => {
                        format!("{resource} is stopping")
                    }
                    _ => self.view().describe_group(group),
                };
                Some(Progress::Running { doing })
            }
        }
    }

    /// Clears the destination that an operator chose for a group, after the group has reached it or cannot
    /// reach it.
    pub(super) fn forget_destination(&mut self, group: &GroupId, host: &HostId) {
        let Some(flags) = self.state.groups.get(group).filter(|flags| flags.wanted_on.as_ref() == Some(host))
        else {
            return;
        };
        let flags = GroupFlags { wanted_on: None, ..flags.clone() };
        self.state.record(Record::GroupFlags { group: group.clone(), flags });
        self.groups.touch(group.clone());
    }

    /// Completes the operator command that requested a power change or power query.
    pub(super) fn power_command_over(
        &mut self,
        now: Now,
        host: &HostId,
        command: CommandId,
        kind: PowerKind,
        outcome: &PowerOutcome,
    ) {
        let reached = match kind {
            PowerKind::Fence { .. } => *outcome == PowerOutcome::Off,
            PowerKind::On => *outcome == PowerOutcome::On,
            PowerKind::Query | PowerKind::WaitOut | PowerKind::Unfence => {
                matches!(outcome, PowerOutcome::On | PowerOutcome::Off)
            }
        };
        if reached && self.fencing.check(host).is_some_and(|check| !check.problems.is_empty()) {
            // A failing fence device seems to work again. Check it now, so that its alert does not remain
            // until the next regular check.
            self.timers.set_if_earlier(Timer::Devices(host.clone()), now.mono + Duration::from_secs(1));
        }
        let progress = if reached {
            Progress::Done { result: outcome.to_string() }
        } else if matches!(kind, PowerKind::Fence { .. }) {
            Progress::Failed {
                reason: format!("Fence operation failed. The host is not powered off. ({host}: {outcome})"),
            }
        } else {
            Progress::Failed { reason: format!("{host}: {outcome}") }
        };
        self.set_progress(command, progress);
    }

    /// Fails the running commands of a previous manager process that have no stored goal. Their stored flags
    /// still take effect, but their progress can no longer be tracked.
    pub(super) fn end_interrupted_commands(&mut self) {
        let open: Vec<CommandId> = self
            .state
            .commands
            .iter()
            .filter(|(_, command)| matches!(command.progress, Progress::Running { .. }))
            .map(|(id, _)| *id)
            .filter(|id| !self.state.goals.contains_key(id) && !self.state.jobs.contains_key(id))
            .collect();
        for id in open {
            let reason = "the manager restarted and lost track of the command; the requested change remains \
                     in effect, so check `ctool ha status`"
                .to_owned();
            self.set_progress(id, Progress::Failed { reason });
        }
    }
}
