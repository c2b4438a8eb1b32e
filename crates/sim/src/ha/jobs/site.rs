//! Servers that power themselves off, and what must be true when a file system or the site was stopped or started.

use coordinatool_ha_core::agent::Event;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::jobs::order::JobOrder;
use coordinatool_ha_model::jobs::status::{JobState, JobStatus};

use crate::ha::clock::SECOND;
use crate::ha::devices::DeviceStep;
use crate::ha::world::{Task, World};

impl World {
    /// Whether a shutdown of the site waits for nothing but hosts to be off.
    pub(in crate::ha) fn keeps_hosts_off(&self) -> bool {
        let is_host = |object: &str| self.hosts.iter().any(|host| host.id.as_str() == object);
        let is_left = |job: &JobStatus| !is_host(&job.object) && job.state != JobState::Done;
        self.errand().is_some_and(|errand| matches!(errand.order, JobOrder::ShutDownSite { .. }))
            && self.running_command().is_some_and(|command| !command.jobs.iter().any(is_left))
    }

    /// The operator answers for the hosts that a shutdown has waited for since the faults ended, if they are off.
    pub(super) fn confirm_hosts_off(&mut self) {
        if self.now < self.calm_since + 60 * SECOND || !self.keeps_hosts_off() {
            return;
        }
        let off = self.hosts.iter().filter(|host| !host.is_on()).map(|host| host.id.clone());
        for host in off.collect::<Vec<_>>() {
            self.command(self.leader, Command::ConfirmOff { host });
        }
    }

    /// Whether targets are started and stopped by commands with jobs alone, and scripts tell the truth.
    fn is_undisturbed(&self) -> bool {
        let faults = &self.scenario.faults;
        !self.jobs.story.meddles
            && faults.operator == 0
            && faults.scripts == 0
            && !self.has_had_another_state()
    }

    /// `systemctl poweroff`. All targets are stopped before any server goes.
    pub(super) fn power_off(&mut self, host: usize) {
        let serves = |other: &usize| self.hosts[*other].answers() && !self.hosts[*other].active.is_empty();
        if let Some(other) = (0..self.hosts.len()).find(serves)
            && self.is_undisturbed()
            && self.jobs.story.aim == 0
        {
            self.fail(format!("h{host} is shut down while h{other} has targets mounted"));
        }
        self.tell(format_args!("h{host} powers itself off"));
        self.hosts[host].touched = self.now;
        self.tell_agent(host, Event::Leave);
        let time = self.jobs.rng.between(2, 12) * SECOND;
        self.after(time, Task::Device { host, step: DeviceStep::Switch { device: 0, on: false } });
    }

    /// The operator is told that an order is done.
    pub(super) fn judge_done(&mut self, order: &JobOrder) {
        match order {
            JobOrder::ShutDownSite { .. } => {
                let stayed = |host: &usize| {
                    let machine = &self.hosts[*host];
                    machine.is_on()
                        && machine.boot == self.jobs.facts.boots[*host]
                        && !self.judge.deceived.contains(host)
                        // An operator's confirmation stands until the host answers, even if it was powered on meanwhile.
                        && self.judge.confirmed_off.get(host) != Some(&(machine.boot - 1))
                        // Without a fence device, silence is all that anybody knows.
                        && !self.scenario.config.hosts[&machine.id].fencing.is_empty()
                };
                if let Some(host) = (0..self.hosts.len()).find(stayed) {
                    self.fail(format!("the site counts as shut down, and h{host} has never been off"));
                }
            }
            JobOrder::Stop(_) if self.is_undisturbed() => {
                let serves = |host: &usize| {
                    !self.hosts[*host].active.is_empty() && !self.judge.deceived.contains(host)
                };
                if let Some(host) = (0..self.hosts.len()).find(serves) {
                    self.fail(format!("the file system counts as stopped, and h{host} has targets mounted"));
                }
            }
            JobOrder::StartSite { .. } => {
                self.jobs.report.sites += 1;
                let groups = self.engine().into_iter().flat_map(|engine| &engine.state().groups);
                let stopped = groups.filter(|(_, flags)| flags.stopped).map(|(id, _)| id.clone()).next();
                if let Some(group) = stopped.filter(|_| self.is_undisturbed()) {
                    self.fail(format!("the site counts as started, and {group} is still stopped"));
                }
            }
            _ => {}
        }
    }
}
