//! Operator commands. Each is validated and recorded here, and then tracked by [`super::goals`].

mod clones;
mod hsm;
mod jobs;
mod maintenance;
mod moves;
mod power;
mod renewals;
mod resources;

use coordinatool_base::time::Now;
use coordinatool_ha_api::command::{Accepted, Progress};
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::{CommandId, GroupId, HostId, ResourceId};
use coordinatool_ha_api::reasons::FenceReason;
use coordinatool_ha_model::command::{Command, Denial, Denied, Goal, Request};
use coordinatool_ha_model::config::{Config, Group};
use coordinatool_ha_model::jobs::job::Job;
use coordinatool_ha_model::jobs::task::Secrets;
use coordinatool_ha_model::state::Record;
use coordinatool_ha_model::state::record::{GroupFlags, HostFlags};

use super::event::Effect;
use super::machine::Engine;
use super::parts::fencing::{PowerKind, PowerReason, PowerRequest};
use super::view::View;
use super::view::management::{conflict, not_found};

/// A validated command: its immediate changes, and the goal that completes it.
struct CommandPlan {
    /// The event for the history.
    event: EventKind,
    object: String,
    /// The description for the list of commands.
    what: String,
    consequences: Vec<String>,
    records: Vec<Record>,
    follow_up: FollowUp,
    goal: Goal,
}

impl CommandPlan {
    /// Creates a plan that changes nothing and completes immediately.
    fn new(event: EventKind, object: impl std::fmt::Display) -> Self {
        Self {
            event,
            object: object.to_string(),
            what: format!("{event} {object}"),
            consequences: Vec::new(),
            records: Vec::new(),
            follow_up: FollowUp::Nothing,
            goal: Goal::Instant,
        }
    }
}

/// The action that follows immediately after a plan's records are applied.
enum FollowUp {
    Nothing,
    Reprobe(Vec<GroupId>),
    Power(HostId, PowerKind),
    ConfirmOff(HostId),
    ClearFailures(Vec<ResourceId>),
    ResetHost(HostId),
    Takeover,
    Reload(Box<Config>),
    Jobs { jobs: Vec<Job>, secrets: Secrets, config: Option<Box<Config>> },
    Retry(CommandId),
    SkipDrain(String),
}

impl Engine {
    /// Handles an operator's command. Returns the denial if it is rejected.
    pub(in crate::engine) fn requested(&mut self, now: Now, request: Request) -> Option<Denial> {
        let Request { token, command, by, reason, dry_run } = request;
        let plan = self.view().plan(now, command).map(|plan| self.view().with_drains(plan));
        let denial = plan.as_ref().err().cloned();

        let answer = match plan {
            Err(denial) => Err(Denied::from(&denial)),
            Ok(plan) if dry_run => Ok(Accepted { command: None, consequences: plan.consequences }),
            Ok(plan) => {
                let consequences = plan.consequences.clone();
                let command = self.execute_plan(now, plan, by, reason);
                Ok(Accepted { command: Some(command), consequences })
            }
        };
        self.effect(Effect::Reply { token, answer });
        denial
    }

    /// Records a command and its changes, and begins to track it. Also runs the plan's follow-up, which may
    /// begin a fencing, a reload or jobs. Returns the id of the new command.
    fn execute_plan(&mut self, now: Now, plan: CommandPlan, by: String, reason: Option<String>) -> CommandId {
        let id = CommandId(self.state.last_command.0 + 1);
        self.record_event_by(now, plan.event, &plan.object, None, &by, reason.clone());
        for record in plan.records {
            self.state.record(record);
        }
        self.state.record(Record::Command {
            id,
            what: plan.what,
            by: by.clone(),
            reason: reason.clone(),
            at: now.wall.0,
            progress: Progress::Running { doing: "accepted".to_owned() },
        });

        // With etcd, store the goal, so that the next leader can complete the command. An instant command is
        // already complete, and another manager process cannot continue a power command.
        if self.view().uses_etcd() && !matches!(plan.goal, Goal::Instant | Goal::Power(_)) {
            self.state.record(Record::Goal { id, goal: plan.goal.clone() });
        }
        self.commands.follow(id, plan.goal);
        self.run_follow_up(now, id, plan.follow_up, by, reason);

        // A command can affect any job, group or maintenance period.
        self.schedule_job_pass(now);
        self.groups.mark_all_for_reconcile();
        self.schedule_maintenance(now);
        id
    }

    /// Runs the part of a command that its records alone do not accomplish. The records must be applied
    /// first. `by` is the operator, and `comment` is the reason that the operator gave.
    fn run_follow_up(
        &mut self,
        now: Now,
        id: CommandId,
        follow_up: FollowUp,
        by: String,
        comment: Option<String>,
    ) {
        match follow_up {
            FollowUp::Nothing => {}
            FollowUp::Reprobe(groups) => {
                for group in &groups {
                    self.reprobe_group(now, group);
                }
            }
            FollowUp::ClearFailures(resources) => {
                for resource in &resources {
                    self.clear_failures(now, resource);
                }
            }

            FollowUp::Power(host, kind) => {
                // `FenceReason::Operator` also describes an operator's power-on or power query.
                let reason = PowerReason::Fence(FenceReason::Operator { comment });
                self.begin_power(
                    now,
                    &host,
                    PowerRequest { kind, by, reason, command: Some(id), needed_by: None },
                );
            }
            FollowUp::ConfirmOff(host) => self.confirm_off(now, &host, &by),
            FollowUp::ResetHost(host) => self.reset_fencing(now, &host, &by),

            FollowUp::Takeover => self.take_over(now),
            FollowUp::Reload(config) => self.reload(now, *config),

            FollowUp::Jobs { jobs, secrets, config } => {
                // The jobs may work on targets that only this new configuration has.
                if let Some(config) = config {
                    self.reload(now, *config);
                }
                self.begin_jobs(now, id, jobs, secrets);
            }
            FollowUp::Retry(command) => self.reopen_jobs(now, command),
            FollowUp::SkipDrain(system) => self.skip_drain(now, &system),
        }
    }
}

impl View<'_> {
    fn group(&self, id: &GroupId) -> Result<&Group, Denial> {
        if let Some(group) = self.config.groups.get(id) {
            return Ok(group);
        }

        match self.config.resources.get(id.as_str()) {
            Some(child) => not_found(format!(
                "'{id}' belongs to the resource group '{}'. Specify root resource ID.",
                child.group
            )),
            None => not_found("Resource group not found."),
        }
    }

    /// Validates a command, and returns the changes that it would make.
    fn plan(&self, now: Now, command: Command) -> Result<CommandPlan, Denial> {
        // A command that names a clone applies to all its instances.
        if let Some(plan) = self.plan_for_clone(now, &command) {
            return plan;
        }

        match command {
            Command::Manage { group } => self.plan_manage(group),
            Command::Unmanage { group } => self.plan_unmanage(group),
            Command::Start { target } => {
                self.check_no_nid_change_running(&target)?;
                self.plan_withdrawal_of_stop(&target).map_or_else(|| self.plan_start(&target), Ok)
            }
            Command::Stop { target } => self.plan_stop(&target),
            Command::Clear { target } => self.plan_clear(target),
            Command::Maintenance { target, time } => self.plan_maintenance(now, target, time),

            Command::Activate { host } => self.plan_activate(host),
            Command::Deactivate { host, force } => self.plan_deactivate(now, host, force),
            Command::Leave { host } => self.plan_leave(now, host),
            Command::Failback { host } => self.plan_failback(now, host),
            Command::Move { group, to } => self.plan_move(now, &group, to),

            Command::Fence { host, force } => self.plan_fence(&host, force),
            Command::Reset { host } => self.plan_reset(host),
            Command::Power { host, action } => self.plan_power(now, &host, action),
            Command::ConfirmOff { host } => self.plan_confirm_off(host),

            Command::Takeover => Ok(self.plan_takeover()),
            Command::Reload { config } => self.plan_reload(now, config),
            Command::ClearEvents => Ok(CommandPlan {
                what: "clear the events".to_owned(),
                consequences: vec!["existing events will no longer be shown".to_owned()],
                records: vec![Record::EventsCleared { at: now.wall.0 }],
                ..CommandPlan::new(EventKind::Clear, "events")
            }),

            Command::Jobs { order, config } => self.plan_jobs(now, *order, config),
            // Pause, resume, cancel or retry the jobs of an earlier command.
            Command::Steer { command, steering } => self.plan_steering(command, steering),
            Command::SkipDrain { file_system } => self.plan_skip_drain(file_system),
        }
    }

    fn plan_manage(&self, group: GroupId) -> Result<CommandPlan, Denial> {
        self.require_acting()?;
        let configured = self.group(&group)?;
        let inherited_maintenance = self.inherited_maintenance(configured);

        // The group may have been changed manually, so the manager probes it before it acts.
        let flags = GroupFlags { unmanaged: false, ..self.group_flags(&group) };
        let mut consequences = vec![format!("{group} will be probed on all its hosts")];
        if !self.is_stopped_by_operator(configured) {
            consequences.push(format!(
                "if {group} is running, it stays where it is; otherwise it will be started on its home host"
            ));
        }
        for member in configured.members.iter().filter(|member| self.has_own_stop(member)) {
            consequences.push(format!(
                "{member} will be stopped if it is running, because an operator has stopped it"
            ));
        }
        if flags.maintenance_until.or(inherited_maintenance).or(self.state.maintenance_until).is_some() {
            consequences.push(format!("{group} will not be started before its maintenance has ended"));
        }
        Ok(CommandPlan {
            consequences,
            records: renewals::decide_management(&group, flags),
            follow_up: FollowUp::Reprobe(vec![group.clone()]),
            ..CommandPlan::new(EventKind::Manage, group)
        })
    }

    fn plan_unmanage(&self, group: GroupId) -> Result<CommandPlan, Denial> {
        self.require_acting()?;
        self.group(&group)?;

        let flags = GroupFlags { unmanaged: true, ..self.group_flags(&group) };
        Ok(CommandPlan {
            consequences: vec![format!(
                "{group} will only be monitored; its host will not be fenced automatically"
            )],
            records: renewals::decide_management(&group, flags),
            ..CommandPlan::new(EventKind::Unmanage, group)
        })
    }

    fn plan_activate(&self, host: HostId) -> Result<CommandPlan, Denial> {
        self.require_acting()?;
        self.require_host(&host)?;

        let flags = HostFlags { deactivated: false, left: false, ..self.host_flags(&host) };
        Ok(CommandPlan {
            consequences: vec![format!(
                "{host} will be allowed to run groups again; this command does not move any group"
            )],
            records: renewals::decide_activation(&host, flags),
            ..CommandPlan::new(EventKind::Activate, host)
        })
    }

    fn plan_takeover(&self) -> CommandPlan {
        // A takeover also confirms that the manager may continue after etcd has lost data.
        let records = if self.state.went_back.is_some() { vec![Record::Resumed] } else { Vec::new() };

        let mut consequences = vec![
            "all agents will accept operations only from this manager".to_owned(),
            "targets will be probed on their configured hosts; make sure that no target is active on \
             any other host"
                .to_owned(),
        ];
        if self.leadership.manages() {
            consequences.extend(self.consequences_of_stored_commands());
        }

        CommandPlan {
            what: "take over".to_owned(),
            consequences,
            records,
            follow_up: FollowUp::Takeover,
            ..CommandPlan::new(EventKind::Takeover, "cluster")
        }
    }

    fn plan_reload(&self, now: Now, config: Box<Config>) -> Result<CommandPlan, Denial> {
        let is_renamed = config.settings.cluster != self.config.settings.cluster;
        if self.uses_etcd() && (config.source.is_none() || is_renamed) {
            return conflict(
                "Cannot reload: with etcd, renaming the cluster or removing it from etcd requires a restart \
                 of the manager.",
            );
        }

        Ok(CommandPlan {
            what: "reload the configuration".to_owned(),
            consequences: self.consequences_of_reload(now, &config),
            follow_up: FollowUp::Reload(config),
            ..CommandPlan::new(EventKind::Reload, "cluster")
        })
    }
}
