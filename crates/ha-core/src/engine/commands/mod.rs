//! Operator commands. Each is validated and recorded here, and then tracked by [`super::goals`].

mod clones;
mod hsm;
mod jobs;
mod maintenance;
mod moves;
mod power;
mod resources;

use coordinatool_base::time::Now;
use coordinatool_ha_model::command::{Accepted, Command, Denied, Goal, Progress, Request};
use coordinatool_ha_model::config::{Config, Group};
use coordinatool_ha_model::ids::{CommandId, GroupId, HostId, ResourceId};
use coordinatool_ha_model::jobs::job::Job;
use coordinatool_ha_model::jobs::task::Secrets;
use coordinatool_ha_model::state::Record;
use coordinatool_ha_model::state::record::{GroupFlags, HostFlags};

use super::event::Effect;
use super::machine::Engine;
use super::parts::fencing::{PowerKind, PowerRequest};
use super::view::View;
use super::view::management::{conflict, not_found};

/// A validated command: its immediate changes, and the goal that completes it.
struct Plan {
    /// The event name for the history.
    event: &'static str,
    object: String,
    /// The description for the list of commands.
    what: String,
    consequences: Vec<String>,
    records: Vec<Record>,
    then: Then,
    goal: Goal,
}

impl Plan {
    /// Creates a plan that changes nothing and completes immediately.
    fn new(event: &'static str, object: impl std::fmt::Display) -> Self {
        Self {
            event,
            object: object.to_string(),
            what: format!("{event} {object}"),
            consequences: Vec::new(),
            records: Vec::new(),
            then: Then::Nothing,
            goal: Goal::Instant,
        }
    }
}

/// The action that follows immediately after a plan's records are applied.
enum Then {
    Nothing,
    Reprobe(Vec<GroupId>),
    Power(HostId, PowerKind),
    ConfirmOff(HostId),
    ClearFailures(Vec<ResourceId>),
    ClearHost(HostId),
    Takeover,
    Reload(Box<Config>),
    Jobs { jobs: Vec<Job>, secrets: Secrets, config: Option<Box<Config>> },
    Retry(CommandId),
    SkipDrain(String),
}

impl Engine {
    pub(in crate::engine) fn requested(&mut self, now: Now, request: Request) {
        let Request { token, command, by, reason, dry_run } = request;
        let answer = match self.view().plan(now, command).map(|plan| self.view().with_drains(plan)) {
            Err(denied) => Err(denied),
            Ok(plan) if dry_run => Ok(Accepted { command: None, consequences: plan.consequences }),
            Ok(plan) => {
                let consequences = plan.consequences.clone();
                let command = self.carry_out(now, plan, by, reason);
                Ok(Accepted { command: Some(command), consequences })
            }
        };
        self.effect(Effect::Reply { token, answer });
    }

    fn carry_out(&mut self, now: Now, plan: Plan, by: String, reason: Option<String>) -> CommandId {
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
        if self.view().uses_etcd() && !matches!(plan.goal, Goal::Instant | Goal::Power(_)) {
            self.state.record(Record::Goal { id, goal: plan.goal.clone() });
        }
        self.commands.follow(id, plan.goal);
        match plan.then {
            Then::Nothing => {}
            Then::Reprobe(groups) => groups.iter().for_each(|group| self.reprobe_group(now, group)),
            Then::Power(host, kind) => {
                let why = reason.unwrap_or_else(|| "requested by an operator".to_owned());
                self.begin_power(now, &host, PowerRequest { kind, by, why, command: Some(id) });
            }
            Then::ConfirmOff(host) => self.confirm_off(now, &host, &by),
            Then::ClearFailures(resources) => {
                for resource in &resources {
                    self.clear_failures(now, resource);
                }
            }
            Then::ClearHost(host) => self.hosts.reset(&host),
            Then::Takeover => self.take_over(now),
            Then::Reload(config) => self.reload(now, *config),
            Then::Jobs { jobs, secrets, config } => {
                if let Some(config) = config {
                    self.reload(now, *config);
                }
                self.begin_jobs(now, id, jobs, secrets);
            }
            Then::Retry(command) => self.open_jobs(now, command, None),
            Then::SkipDrain(system) => self.skip_drain(now, &system),
        }
        self.touch_jobs(now);
        self.groups.touch_all();
        self.schedule_maintenance(now);
        id
    }
}

impl View<'_> {
    fn group(&self, id: &GroupId) -> Result<&Group, Denied> {
        match self.config.groups.get(id) {
            Some(group) => Ok(group),
            None => {
                let child = self.config.resources.get(id.as_str()).map(|resource| &resource.group);
                not_found(match child {
                    Some(group) => {
                        format!("'{id}' belongs to the resource group '{group}'. Specify root resource ID.")
                    }
                    None => "Resource group not found.".to_owned(),
                })
            }
        }
    }

    fn located(&self, group: &Group) -> String {
        self.location(group).map_or_else(|| "(not running)".to_owned(), |host| host.to_string())
    }

    fn plan(&self, now: Now, command: Command) -> Result<Plan, Denied> {
        if let Some(plan) = self.plan_for_clone(now, &command) {
            return plan;
        }
        match command {
            Command::Manage { group } => {
                self.require_acting()?;
                self.group(&group)?;
                let flags = GroupFlags { unmanaged: false, ..self.group_flags(&group) };
                Ok(Plan {
                    consequences: vec![format!(
                        "{group} will be probed on all its hosts, then kept running on its current \
                             host or started on its home host"
                    )],
                    records: vec![Record::GroupFlags { group: group.clone(), flags }],
                    then: Then::Reprobe(vec![group.clone()]),
                    ..Plan::new("manage", group)
                })
            }
            Command::Unmanage { group } => {
                self.require_acting()?;
                self.group(&group)?;
                let flags = GroupFlags { unmanaged: true, ..self.group_flags(&group) };
                Ok(Plan {
                    consequences: vec![format!(
                        "{group} will only be monitored; its host will not be fenced automatically"
                    )],
                    records: vec![Record::GroupFlags { group: group.clone(), flags }],
                    ..Plan::new("unmanage", group)
                })
            }
            Command::Activate { host } => {
                self.require_acting()?;
                self.require_host(&host)?;
                let flags = HostFlags { deactivated: false, left: false, ..self.host_flags(&host) };
                Ok(Plan {
                    consequences: vec![format!(
                        "{host} will be allowed to run groups again; this command does not move any group"
                    )],
                    records: vec![Record::HostFlags { host: host.clone(), flags }],
                    ..Plan::new("activate", host)
                })
            }
            Command::Deactivate { host, force } => self.plan_deactivate(now, host, force),
            Command::Leave { host } => self.plan_leave(now, host),
            Command::Failback { host } => self.plan_failback(now, host),
            Command::Move { group, to } => self.plan_move(now, &group, to),
            Command::Start { target } => {
                self.check_no_new_addresses(&target).and_then(|()| self.plan_start(&target))
            }
            Command::Stop { target } => self.plan_stop(&target),
            Command::Clear { target } => self.plan_clear(target),
            Command::Maintenance { target, time } => self.plan_maintenance(now, target, time),
            Command::Fence { host, force } => self.plan_fence(&host, force),
            Command::Reset { host } => {
                self.require_acting()?;
                self.require_host(&host)?;
                let distrusted = self
                    .hosts
                    .get(&host)
                    .is_some_and(|host| host.distrust.is_some() || host.must_fence.is_some());
                let distrusted = distrusted || self.state.distrusted_devices.contains_key(&host);
                if !self.is_fenced(&host) && !self.state.fences.contains_key(&host) && !distrusted {
                    return conflict(format!("Could not reset '{host}': Host has not been fenced."));
                }
                Ok(Plan {
                    consequences: vec![format!("automatic fencing of {host} will be enabled again")],
                    records: vec![Record::Reset { host: host.clone() }],
                    then: Then::ClearHost(host.clone()),
                    ..Plan::new("reset", host)
                })
            }
            Command::Power { host, action } => self.plan_power(&host, action),
            Command::ConfirmOff { host } => self.plan_confirm_off(host),
            Command::Takeover => Ok(Plan {
                what: "take over".to_owned(),
                consequences: vec![
                    "all agents will accept operations only from this manager".to_owned(),
                    "targets will be probed on their configured hosts; make sure that none is \
                         active on any other host"
                        .to_owned(),
                ],
                records: self.state.went_back.iter().map(|_| Record::Resumed).collect(),
                then: Then::Takeover,
                ..Plan::new("takeover", "cluster")
            }),
            Command::Reload { config }
                if self.uses_etcd()
                    && (config.source.is_none()
                        || config.settings.cluster != self.config.settings.cluster) =>
            {
                conflict(
                    "Cannot reload: with etcd, renaming the cluster or removing it from etcd \
                         requires a restart of the manager.",
                )
            }
            Command::Reload { config } => Ok(Plan {
                what: "reload the configuration".to_owned(),
                consequences: self.consequences_of_reload(now, &config),
                then: Then::Reload(config),
                ..Plan::new("reload", "cluster")
            }),
            Command::Jobs { order, config } => self.plan_jobs(now, *order, config),
            Command::Steer { command, steering } => self.plan_steering(command, steering),
            Command::SkipDrain { file_system } => self.plan_skip_drain(file_system),
            Command::ClearEvents => Ok(Plan {
                what: "clear the events".to_owned(),
                consequences: vec!["existing events will no longer be shown".to_owned()],
                records: vec![Record::EventsCleared { at: now.wall.0 }],
                ..Plan::new("clear", "events")
            }),
        }
    }
}
