//! Simulates server power-off, and checks the result of stopping or starting a file system or the site.

use coordinatool_ha_api::ids::CommandId;
use coordinatool_ha_api::jobs::status::{JobState, JobStatus};
use coordinatool_ha_core::agent::Event;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::jobs::job::JobGoal;
use coordinatool_ha_model::jobs::order::JobOrder;

use super::{Check, Exemption};
use crate::clock::SECOND;
use crate::device_names::disk_of;
use crate::devices::DeviceStep;
use crate::machines::Cause;
use crate::world::{Task, World};

impl World {
    /// Returns whether a site shutdown is waiting only for hosts to power off.
    pub(crate) fn keeps_hosts_off(&self) -> bool {
        let is_host = |object: &str| self.hosts.iter().any(|host| host.id.as_str() == object);
        let is_left = |job: &JobStatus| !is_host(&job.object) && job.state != JobState::Done;
        self.is_site_shutdown_planned()
            && self.running_command().is_some_and(|command| !command.jobs.iter().any(is_left))
    }

    /// Returns whether the operator's current job is a site shutdown. It need not have been submitted yet.
    pub(super) fn is_site_shutdown_planned(&self) -> bool {
        self.planned_job().is_some_and(|planned| matches!(planned.order, JobOrder::ShutDownSite { .. }))
    }

    /// Sends `confirm-off` for the powered-off hosts if a shutdown is still waiting a minute after the last
    /// fault.
    pub(super) fn confirm_hosts_off(&mut self) {
        if self.now < self.faults_over_since + 60 * SECOND || !self.keeps_hosts_off() {
            return;
        }
        let off = self.hosts.iter().filter(|host| !host.is_on()).map(|host| host.id.clone());
        for host in off.collect::<Vec<_>>() {
            self.command(self.leader, Command::ConfirmOff { host });
        }
    }

    /// Returns whether only jobs start and stop targets in this run, and no script reports a false result.
    fn is_undisturbed(&self) -> bool {
        let faults = &self.scenario.faults;
        !self.jobs.plan.interferes
            && faults.operator == 0
            && faults.scripts == 0
            && !self.was_state_replaced()
    }

    /// Returns whether `volume` is a pool that the administrator has imported, and that holds no target yet.
    fn is_unused_pool(&self, volume: &str, cause: Cause) -> bool {
        let Some(pool) = self.pool_named(volume) else { return false };
        let mut datasets = self.jobs.disks.iter().filter(|disk| disk.dataset_of() == Some(pool));
        cause == Cause::Manual && datasets.all(|dataset| !dataset.in_service)
    }

    /// Simulates `systemctl poweroff`, and checks that all targets were stopped first.
    pub(super) fn power_off(&mut self, host: usize) {
        let serves = |other: &usize| {
            let is_managed = |(volume, (cause, _)): (&String, &(Cause, u64))| {
                !Exemption::ShutdownWithUnusedPool.count_if(self.is_unused_pool(volume, *cause))
            };
            self.hosts[*other].is_responsive() && self.hosts[*other].active.iter().any(is_managed)
        };
        if !Exemption::ShutdownInDisturbedRun
            .count_if(!self.is_undisturbed() || self.jobs.plan.fault_odds > 0)
        {
            Check::TargetsStopBeforeShutdown.reached();
            if let Some(other) = (0..self.hosts.len()).find(serves) {
                self.fail(
                    Check::TargetsStopBeforeShutdown,
                    format!("h{host} is shut down while h{other} has targets mounted"),
                );
            }
        }

        self.log_trace(format_args!("h{host} powers itself off"));
        self.hosts[host].last_fault_at = self.now;
        self.notify_agent(host, Event::Leave);
        let time = self.jobs.rng.between(2, 12) * SECOND;
        self.after(time, Task::Device { host, step: DeviceStep::Switch { device: 0, on: false } });
    }

    pub(crate) fn observe_power_loss(&mut self, host: usize) {
        self.jobs.facts.were_off.insert(host);
    }

    /// Checks that no host has a target or pool active when the job that stops it succeeds.
    ///
    /// The check must run at that moment. A later check would miss a host that has been fenced or has
    /// returned in the meantime. The checker asks the engine only which volume the job stops.
    pub(crate) fn check_stop_job(&mut self, manager: usize, command: CommandId, job: usize) {
        let Some(volume) = self.volume_to_stop(command, job) else { return };

        // A manager cannot know where a volume is active if scripts lie, or if another manager has started
        // the volume.
        if manager != self.leader || self.scenario.faults.scripts > 0 || self.was_state_replaced() {
            Exemption::StopJobInDisturbedRun.count();
            return;
        }

        // Ignore manual mounts, and hosts whose fence device has lied, because the manager cannot detect
        // them.
        let has_volume = |host: &usize| {
            let Some((cause, _)) = self.hosts[*host].active.get(&volume) else { return false };
            !Exemption::StoppedTargetOnFalselyOffHost.count_if(self.counts_falsely_as_off(*host))
                && !Exemption::StoppedTargetMountedByHand.count_if(!matches!(cause, Cause::Operation(_)))
        };
        Check::StoppedTargetIsUnmounted.reached();
        if let Some(host) = (0..self.hosts.len()).find(has_volume) {
            self.fail(
                Check::StoppedTargetIsUnmounted,
                format!("a job reports {volume} as stopped, but it is active on h{host}"),
            );
        }
    }

    /// Returns the volume that one of the leader's jobs stops, or `None` if the job has another goal.
    fn volume_to_stop(&self, command: CommandId, job: usize) -> Option<String> {
        let engine = self.engine()?;
        let job = engine.state().jobs.get(&command)?.jobs.get(job)?;
        let JobGoal::Stopped { resource, .. } = &job.goal else { return None };
        disk_of(&engine.config().resources.get(resource)?.spec)
    }

    /// Checks that a job that the manager reports as done has had its effect.
    pub(super) fn check_done(&mut self, order: &JobOrder) {
        match order {
            JobOrder::ShutDownSite { .. } => {
                for host in 0..self.hosts.len() {
                    self.check_host_was_off(host);
                }
            }
            JobOrder::Stop(_) => {
                if Exemption::ResultInDisturbedRun.count_if(!self.is_undisturbed()) {
                    return;
                }

                let serves = |host: &usize| {
                    let mut volumes = self.hosts[*host].active.keys();
                    volumes.any(|volume| self.pool_named(volume).is_none())
                        && !Exemption::StoppedTargetOnFalselyOffHost
                            .count_if(self.checker.ever_falsely_off.contains(host))
                };
                Check::StoppedFileSystemIsUnmounted.reached();
                if let Some(host) = (0..self.hosts.len()).find(serves) {
                    self.fail(
                        Check::StoppedFileSystemIsUnmounted,
                        format!("the file system is reported as stopped, but h{host} has targets mounted"),
                    );
                }
            }
            JobOrder::StartSite { .. } => {
                self.jobs.report.sites += 1;
                if Exemption::ResultInDisturbedRun.count_if(!self.is_undisturbed()) {
                    return;
                }
                let Some(engine) = self.engine() else { return };

                Check::StartedSiteHasNoStoppedGroup.reached();
                if let Some((group, _)) = engine.state().groups.iter().find(|(_, flags)| flags.stopped) {
                    self.fail(
                        Check::StartedSiteHasNoStoppedGroup,
                        format!("the site is reported as started, but {group} is still stopped"),
                    );
                }
            }
            _ => {}
        }
    }

    /// Checks that a host was off at some time after the shutdown of the site was submitted.
    fn check_host_was_off(&mut self, host: usize) {
        let was_off = self.jobs.facts.were_off.contains(&host);

        // Without a fence device, the manager can only observe that the host stopped responding.
        let machine = &self.hosts[host];
        if self.checker.ever_falsely_off.contains(&host)
            || self.scenario.config.hosts[&machine.id].fencing.is_empty()
        {
            Exemption::ShutdownOfUnobservableHost.count_if(!was_off);
            return;
        }

        // An operator's confirmation stays valid until the host responds, even if the host was powered on in
        // the meantime.
        if let Some(confirmed_boot) = self.checker.confirmed_off.get(&host) {
            let is_first_boot = confirmed_boot + 1 == machine.boot;
            // The host may also have been reset before it could respond.
            let has_rebooted = machine.boot != self.jobs.facts.boots[host];
            if is_first_boot || has_rebooted {
                Exemption::ShutdownOfConfirmedHost.count_if(!was_off);
                return;
            }
        }

        Check::ShutDownHostsWereOff.reached();
        if !was_off {
            self.fail(
                Check::ShutDownHostsWereOff,
                format!("the site is reported as shut down, but h{host} was never off"),
            );
        }
    }
}
