//! Tracks running operator commands. Each has a goal, and completes when the goal is reached or has become
//! unreachable.

use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::ids::{CommandId, GroupId, HostId, ResourceId};
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::command::Goal;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::state::Record;
use coordinatool_ha_model::state::record::GroupFlags;

use super::machine::Engine;
use super::parts::fencing::{PowerKind, PowerOutcome};
use super::timers::Timer;
use super::view::View;
use super::view::shared::SharedNeed;

impl Engine {
    /// Updates the progress of every running command.
    pub(super) fn follow_goals(&mut self, now: Now) {
        for (id, goal) in self.commands.goals().clone() {
            if let Some(progress) = self.follow_goal(now, &goal) {
                self.set_progress(id, progress);
            }
        }
    }

    pub(super) fn set_progress(&mut self, id: CommandId, progress: Progress) {
        let progress = self.with_drain_outcomes(id, progress);
        let Some(command) = self.state.commands.get(&id) else {
            self.commands.stop_following(id);
            return;
        };

        if !matches!(progress, Progress::Running { .. }) {
            self.commands.stop_following(id);
        }
        if command.progress != progress {
            let record = command.with_progress(id, progress);
            self.state.record(record);
        }
    }

    /// Returns the progress toward a goal, and clears the destination of each move that has ended. Returns
    /// `None` for a power command, because its power run reports the result.
    fn follow_goal(&mut self, now: Now, goal: &Goal) -> Option<Progress> {
        Some(match goal {
            Goal::Instant => Progress::plain_success(),
            Goal::Power(_) => return None,
            Goal::All(goals) => {
                let mut parts = goals.iter().filter_map(|goal| self.follow_goal(now, goal));
                parts
                    .find(|part| !matches!(part, Progress::Done { .. }))
                    .unwrap_or_else(Progress::plain_success)
            }
            Goal::On { groups, host } => self.follow_moves(now, groups, host),
            Goal::Empty(host) => self.view().progress_of_emptying(host),
            Goal::Up { group, resource } => self.view().progress_of_start(group, resource),
            Goal::Down { group, resource, was_located } => {
                self.view().progress_of_stop(group, resource, *was_located)
            }
        })
    }

    /// Follows the moves of several groups to one host. The first move that fails ends the command.
    fn follow_moves(&mut self, now: Now, groups: &[GroupId], host: &HostId) -> Progress {
        let mut under_way = Vec::new();
        for id in groups {
            let Some(group) = self.config.groups.get(id) else { return not_configured(id) };

            // Clear the destination once the move has ended, even if it has failed. Otherwise the group could
            // move unexpectedly much later.
            let progress = self.view().progress_of_move(now, group, host);
            if !matches!(progress, Progress::Running { .. }) {
                self.forget_destination(id, host);
            }

            match progress {
                Progress::Done { .. } => {}
                Progress::Running { doing } => under_way.push(doing),
                Progress::Failed { .. } => return progress,
            }
        }
        running_unless_empty(&under_way)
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
        self.groups.mark_for_reconcile(group.clone());
    }

    /// Completes the operator command that requested a power change or power query. A query succeeds whether
    /// the host is on or off.
    pub(super) fn complete_power_command(
        &mut self,
        now: Now,
        host: &HostId,
        command: CommandId,
        kind: PowerKind,
        outcome: &PowerOutcome,
    ) {
        let has_succeeded = match kind {
            PowerKind::Fence { .. } => *outcome == PowerOutcome::Off,
            PowerKind::On => *outcome == PowerOutcome::On,
            // Of these three kinds of run, only a query can come from a command.
            PowerKind::Query | PowerKind::AwaitEarlierAttempt(_) | PowerKind::Unfence => {
                matches!(outcome, PowerOutcome::On | PowerOutcome::Off)
            }
        };

        // A failing fence device seems to work again. Check it now, so that its alert does not remain until
        // the next regular check.
        if has_succeeded && self.fencing.check(host).is_some_and(|check| !check.problems.is_empty()) {
            self.timers.set_if_earlier(Timer::Devices(host.clone()), now.mono + Duration::from_secs(1));
        }

        let progress = if has_succeeded {
            Progress::Done { result: outcome.to_string() }
        } else if matches!(kind, PowerKind::Fence { .. }) {
            failed(format!("Fence operation failed. The host is not powered off. ({host}: {outcome})"))
        } else {
            failed(format!("{host}: {outcome}"))
        };
        self.set_progress(command, progress);
    }

    /// Fails the running commands of a previous manager process that have no stored goal. Their stored flags
    /// still take effect, but their progress can no longer be tracked.
    pub(super) fn end_interrupted_commands(&mut self) {
        let running = self.state.commands.iter().filter(|(_, command)| command.is_running());
        let untracked: Vec<CommandId> = running
            .map(|(id, _)| *id)
            .filter(|id| !self.state.goals.contains_key(id) && !self.state.jobs.contains_key(id))
            .collect();

        for id in untracked {
            let reason = "the manager restarted and lost track of the command; the change may or may not have \
                          happened, so check `ctool ha status`, and repeat the command if necessary";
            self.set_progress(id, failed(reason.to_owned()));
        }
    }
}

/// The progress toward each kind of goal.
impl View<'_> {
    fn progress_of_move(&self, now: Now, group: &Group, destination: &HostId) -> Progress {
        let id = &group.id;
        let phase = self.phase(id);
        let is_there = self.current_host(group).as_ref() == Some(destination);
        if is_there && matches!(phase, Some(Phase::Running | Phase::Partial)) {
            return Progress::plain_success();
        }

        if self.group_flags(id).wanted_on.as_ref() != Some(destination) {
            return failed(format!("the move of {id} was cancelled by another command or by a failure"));
        }
        if !is_there
            && let Err(obstacle) = self.can_run_on(now, group, destination)
            && !obstacle.is_brief()
        {
            return failed(format!("{id}: {obstacle}"));
        }
        if matches!(phase, Some(Phase::Failed | Phase::Frozen)) {
            return failed(format!("{id}: {}", self.describe_waits(id)));
        }

        Progress::Running { doing: self.describe_group(id) }
    }

    /// Returns the progress of `deactivate` or `leave`, which move the groups off `host`. Only managed groups
    /// are awaited. A host that is not connected counts as empty at once, even if its groups have not failed
    /// over yet.
    fn progress_of_emptying(&self, host: &HostId) -> Progress {
        if self.is_activated(host) {
            return failed(format!("{host} was activated again before all its groups had left"));
        }
        if !self.hosts.is_up(host) {
            return done("done; the host is not connected");
        }

        // Also wait for a group that has already stopped on the host, until it runs elsewhere.
        let managed = self.config.groups.values().filter(|group| self.is_managed(&group.id));
        let moving = managed.clone().filter(|group| {
            group.clone_of.is_none()
                && group.hosts().any(|other| other == host)
                && matches!(self.phase(&group.id), Some(Phase::Planned | Phase::Starting | Phase::Stopping))
        });

        // Clones stay on a host that is only deactivated.
        let remaining = managed
            .filter(|group| group.clone_of.is_none() || self.must_be_vacated(host))
            .filter(|group| self.may_be_on(group, host));

        let mut under_way: Vec<String> =
            moving.chain(remaining).map(|group| self.describe_group(&group.id)).collect();
        under_way.dedup();
        running_unless_empty(&under_way)
    }

    /// Returns the progress of an operator's start of `resource`, which is a member of the group `id`.
    fn progress_of_start(&self, id: &GroupId, resource: &ResourceId) -> Progress {
        let Some(group) = self.config.groups.get(id) else { return not_configured(id) };
        if !self.config.resources.contains_key(resource) {
            return not_configured(resource);
        }

        // Starting the root means starting the whole group.
        let phase = self.phase(id);
        let is_running =
            self.current_host(group).is_some_and(|host| self.resources.is_running(resource, &host));
        let awaits_other_members = *resource == group.root && phase != Some(Phase::Running);
        if is_running && !awaits_other_members {
            return done("running");
        }

        if matches!(phase, Some(Phase::Failed | Phase::Frozen)) {
            return failed(format!("{id}: {}", self.describe_waits(id)));
        }
        if !self.is_managed(id) {
            return failed(format!("{id} is not managed"));
        }
        if self.is_stopped_by_operator(group) {
            return failed(format!("{id} was stopped by an operator"));
        }
        // An instance of a shared resource runs only while one of its parents needs it.
        if matches!(self.need_of_shared_resource(group), Some(SharedNeed::Unneeded | SharedNeed::Unmanaged)) {
            return failed(format!(
                "{id} depends on other resources, and starts only when one of them is managed and is \
                 running on {}",
                group.home
            ));
        }

        Progress::Running { doing: self.describe_group(id) }
    }

    /// Returns the progress of an operator's stop. It is done when no report suggests that the resource is
    /// active on any host, and its children are proven stopped on the connected hosts.
    ///
    /// A resource that was not located before the stop can be active on any host that has not reported, so it needs a
    /// report from all. The operator may take the success as permission to repair the disk.
    fn progress_of_stop(&self, group: &GroupId, resource: &ResourceId, was_located: bool) -> Progress {
        let Some((id, definition)) = self.resources.definition_of(resource) else {
            return not_configured(resource);
        };

        let may_be_active =
            definition.candidates.values().any(|observed| !observed.is_stopped() && observed.may_be_active());
        let are_children_down = definition
            .candidates
            .keys()
            .all(|host| self.children_are_down(resource, host) || !self.hosts.is_up(host));
        // During a start, the latest probe still shows the resource as stopped. The resource may also be
        // running under an older definition.
        let is_running_or_changing = self.resources.same_resource(id).any(|(other, entry)| {
            (*other == id || !entry.is_configured) && !entry.running_or_changing_on().is_empty()
        });
        let unreported = definition.candidates.iter().find(|(host, observed)| {
            !was_located && !self.is_down(host, observed) && !observed.stopped_in_shutdown
        });
        if !may_be_active && !is_running_or_changing && are_children_down {
            return match unreported {
                None => done("stopped"),
                Some((host, _)) => Progress::Running {
                    doing: format!(
                        "{resource} may be active on {host}; waiting until {host} reports or is known to be off"
                    ),
                },
            };
        }

        if !self.is_managed(group) {
            return failed(format!("{group} is not managed"));
        }
        Progress::Running { doing: self.describe_stop(group, resource) }
    }

    fn describe_stop(&self, group: &GroupId, resource: &ResourceId) -> String {
        if resource.as_str() == group.as_str() {
            return self.describe_group(group);
        }

        // The rest of the group may keep running, so the group's phase does not describe this resource.
        let is_waiting = self.groups.get(group).is_some_and(|entry| !entry.waits_for.is_empty());
        if self.hsm.is_stopping_mdt(group) && is_waiting {
            self.describe_waits(group)
        } else if matches!(self.phase(group), Some(Phase::Starting | Phase::Running | Phase::Partial)) {
            format!("{resource} is stopping")
        } else {
            self.describe_group(group)
        }
    }
}

fn done(result: &str) -> Progress {
    Progress::Done { result: result.to_owned() }
}

fn failed(reason: String) -> Progress {
    Progress::Failed { reason }
}

fn not_configured(name: impl std::fmt::Display) -> Progress {
    failed(format!("{name} is no longer in the configuration"))
}

fn running_unless_empty(activities: &[String]) -> Progress {
    if activities.is_empty() {
        Progress::plain_success()
    } else {
        Progress::Running { doing: activities.join("; ") }
    }
}
