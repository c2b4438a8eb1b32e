//! Sends job steps to agents, and processes their results.
//!
//! A step is *open* until its result is stored, and *lost* if that result will never arrive.

use coordinatool_base::time::Now;
use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::ids::{CommandId, HostId, LinkId, OperationId};
use coordinatool_ha_api::jobs::status::{Step, StepEnd};
use coordinatool_ha_api::ocf::Outcome;
use coordinatool_ha_api::reasons::JobWait;
use coordinatool_ha_model::file_system::device::DeviceName;
use coordinatool_ha_model::file_system::zfs::creation::PoolChange;
use coordinatool_ha_model::jobs::job::Job;
use coordinatool_ha_model::jobs::task;
use coordinatool_ha_model::jobs::task::{Change, Secrets};
use coordinatool_ha_model::protocol::{Finished, Operation, Refusal, ResourceSpec, ToAgent, Unfinished};
use coordinatool_ha_model::state::JobRecord;
use coordinatool_ha_model::storage::StorageName;

use super::JobContext;
use crate::engine::event::Effect;
use crate::engine::machine::Engine;
use crate::engine::parts::jobs::JobHalt;
use crate::engine::parts::operations::UnfinishedChange;

/// The maximum number of concurrent steps on one host. The host must also keep serving its targets.
const MAX_STEPS_PER_HOST: usize = 8;

impl Engine {
    /// Sends the next step of a job and makes the job wait for it. The step is stored before it is sent, so
    /// that a successor can match its result.
    pub(super) fn send_step_if_allowed(
        &mut self,
        context: &JobContext,
        host: &HostId,
        change: &Change,
    ) -> Result<(), JobHalt> {
        self.may_send_step(context, host)?;
        if change.device().is_some_and(DeviceName::is_dataset) {
            self.await_zfs_agent(host)?;
        }

        let secrets = self.jobs.get(&context.command).and_then(|open| open.secrets.as_ref());
        let name = format!("job {}-{}", context.command, context.index);
        let operation = change.operation(&name, secrets.unwrap_or(&Secrets::new()));
        let sent = self.send_step(context, host, operation, change.to_string());
        self.forget_rewritten_nids(context.now, change);
        sent
    }

    /// Like [`Self::send_step_if_allowed`], for a step on a pool.
    pub(super) fn send_pool_step_if_allowed(
        &mut self,
        context: &JobContext,
        host: &HostId,
        change: &PoolChange,
    ) -> Result<(), JobHalt> {
        self.may_send_step(context, host)?;
        self.await_zfs_agent(host)?;
        self.send_step(context, host, change.operation(), change.to_string())
    }

    /// Records a step and sends it, without any checks. `what` describes it for the operator. This always
    /// returns `JobHalt::Waits`, because the result arrives later. If the host is not connected, nothing is
    /// recorded or sent.
    fn send_step(
        &mut self,
        context: &JobContext,
        host: &HostId,
        operation: Operation,
        what: String,
    ) -> Result<(), JobHalt> {
        let unfinished = unfinished_change(host, &operation.resource);
        let doing =
            JobHalt::Waits(JobWait::StepRunning { host: host.clone(), what: what.clone(), obstacle: None });
        let Some(operation_id) = self.send_unchecked(host, operation) else { return Err(doing) };

        let number = self.state.jobs.get(&context.command).map_or(0, |all| all.last_step) + 1;
        let step = Step {
            number,
            what,
            host: host.clone(),
            order: operation_id,
            began: context.now.wall.0,
            end: None,
        };
        self.record_job(JobRecord::Step { command: context.command, job: context.index, step });

        // The step may change the device. So the job's proofs no longer count, and the manager must leave the
        // device's group alone until the step has ended.
        self.jobs.close_proof_window(context.command, context.index);
        self.operations.change_begun(operation_id, unfinished);
        self.update_held_groups(context.now);
        Err(doing)
    }

    /// Checks whether any step may be sent to a host now. This is also checked before proofs are gathered.
    pub(super) fn may_send_step(&self, context: &JobContext, host: &HostId) -> Result<(), JobHalt> {
        context.await_unpaused()?;
        if let Some(obstacle) = self.view().task_obstacle(host) {
            return Err(JobHalt::Waits(JobWait::HostCannotRunTasks { obstacle }));
        }
        if self.operations.changes().values().filter(|change| change.host == *host).count()
            >= MAX_STEPS_PER_HOST
        {
            return Err(JobHalt::Waits(JobWait::TooManySteps {
                host: host.clone(),
                limit: MAX_STEPS_PER_HOST,
            }));
        }

        let again = context.proofs_since + self.config.settings.heartbeat_interval;
        match context.step_results.last() {
            Some(end) if !end.outcome.succeeded() && context.now.mono < again => {
                Err(JobHalt::Waits(JobWait::RetryingStep { last_result: end.clone() }))
            }
            _ => Ok(()),
        }
    }

    /// Returns the last step of a job if it has no result yet or still has processes.
    pub(super) fn step_under_way<'a>(&self, job: &'a Job) -> Option<&'a Step> {
        job.steps
            .last()
            .filter(|step| step.end.is_none() || self.operations.changes().contains_key(&step.order))
    }

    /// Waits while any change to a device is unfinished, whichever job or manager began it.
    pub(super) fn await_no_step_on_device(
        &mut self,
        context: &JobContext,
        serial: &str,
    ) -> Result<(), JobHalt> {
        let name = task::operation_on(serial);
        let mut changes = self.operations.changes().values();
        let earlier = changes
            .find(|change| change.name == name || change.members.iter().any(|member| member == serial));
        let Some(change) = earlier else { return Ok(()) };

        // The unfinished change may still alter the device, so nothing that is known about the device counts
        // as a proof.
        let host = change.host.clone();
        self.jobs.close_proof_window(context.command, context.index);
        Err(JobHalt::Waits(JobWait::EarlierStepRunning { host }))
    }

    /// Handles the result of a job step.
    pub(in crate::engine) fn step_finished(&mut self, now: Now, host: &HostId, link: LinkId, end: Finished) {
        self.end_step(now, end.order, end.outcome, end.reason);
        self.effect(Effect::Send { link, message: ToAgent::Forget { orders: vec![end.order] } });
        if end.unfinished {
            self.operations.change_left_processes(end.order, host.clone(), end.resource);
            self.update_held_groups(now);
        } else {
            self.step_processes_exited(now, end.order);
        }
    }

    /// Handles the exit of an operation's last process.
    pub(in crate::engine) fn step_processes_exited(&mut self, now: Now, operation_id: OperationId) {
        if self.operations.end_change(operation_id) {
            self.update_held_groups(now);
        }
        self.schedule_job_pass(now);
    }

    pub(in crate::engine) fn step_refused(&mut self, now: Now, operation_id: OperationId, why: &Refusal) {
        if !self.operations.changes().contains_key(&operation_id) {
            return;
        }
        match why {
            Refusal::Unacceptable(why) | Refusal::NotStored(why) => {
                self.end_step(now, operation_id, Outcome::NotRun(why.clone()), String::new());
            }
            passing => self.end_step(
                now,
                operation_id,
                Outcome::Lost,
                format!("the agent refused the step: {passing}"),
            ),
        }
        self.step_processes_exited(now, operation_id);
    }

    /// Records an unfinished job step that an agent reports during the epoch registration.
    pub(in crate::engine) fn note_unfinished_step(&mut self, now: Now, host: &HostId, left: &Unfinished) {
        self.operations.change_begun(left.order, unfinished_change(host, &left.resource));
        self.update_held_groups(now);
    }

    /// Discards a host's answers to queries, and its running job steps. The host then provides no proofs
    /// until its agent has registered this manager's epoch again, or until it is proven off.
    pub(in crate::engine) fn forget_steps_on(&mut self, now: Now, host: &HostId) {
        self.answers.outdate(host);
        if self.operations.abandon_changes(host) {
            self.update_held_groups(now);
        }
        self.schedule_job_pass(now);
    }

    fn end_step(&mut self, now: Now, operation_id: OperationId, outcome: Outcome, reason: String) {
        let mut jobs = self
            .state
            .jobs
            .iter()
            .rev()
            .flat_map(|(id, all)| (0..).zip(&all.jobs).map(move |job| (*id, job)));
        let found = jobs.find_map(|(id, (index, job))| {
            Some((id, index, job.open_step().filter(|step| step.order == operation_id)?))
        });
        let Some((command, job, step)) = found else { return };
        let step = Step { end: Some(StepEnd { at: now.wall.0, outcome, reason }), ..step.clone() };
        self.record_job(JobRecord::Step { command, job, step });
    }

    /// Marks the open step of a job as lost, because its result will never arrive.
    pub(super) fn mark_step_as_lost(&mut self, now: Now, command: CommandId, index: usize, why: &str) {
        let job = self.state.jobs.get(&command).and_then(|all| all.jobs.get(index));
        if let Some(step) = job.and_then(Job::open_step) {
            self.end_step(now, step.order, Outcome::Lost, why.to_owned());
        }
    }

    /// Marks steps as lost if their host is off or removed, or if its agent has no record of them. An agent
    /// sends all its retained results before its first heartbeat.
    pub(super) fn mark_lost_steps(&mut self, now: Now, command: CommandId) {
        let jobs = self.state.jobs.get(&command).into_iter().flat_map(|all| all.jobs.iter().enumerate());
        let open = jobs.filter_map(|(index, job)| Some((index, job.open_step()?)));
        let open = open.filter(|(_, step)| !self.operations.changes().contains_key(&step.order));
        for (index, id) in open.map(|(index, step)| (index, step.host.clone())).collect::<Vec<_>>() {
            match self.hosts.get(&id) {
                None => {
                    self.mark_step_as_lost(now, command, index, "the host is no longer in the configuration")
                }
                Some(host) if host.off_proof.is_some() => {
                    self.mark_step_as_lost(now, command, index, "the host is off")
                }
                Some(host) if host.is_up() && host.heartbeat > 0 => {
                    self.mark_step_as_lost(now, command, index, "the agent has no record of the step");
                }
                Some(_) => self.query_power_if_allowed(now, &id),
            }
        }
    }

    /// Requests that the agents kill the steps of a cancelled command. The command finishes when their
    /// processes are gone.
    pub(super) fn kill_steps_of_cancelled_command(&mut self, command: CommandId) -> Progress {
        let jobs = self.state.jobs.get(&command).into_iter().flat_map(|all| &all.jobs);
        let left: Vec<Step> = jobs.filter_map(|job| self.step_under_way(job)).cloned().collect();
        for step in &left {
            let host = self.hosts.get(&step.host).filter(|host| host.is_up() && self.view().may_act());
            if let Some(link) = host.and_then(|host| host.link()) {
                self.effect(Effect::Send { link, message: ToAgent::Abandon { order: step.order } });
            }
        }
        match left.first() {
            Some(Step { host, what, .. }) => Progress::Running {
                doing: format!("cancelling; waiting for a step to exit on {host}: {what}"),
            },
            None => Progress::Failed { reason: "cancelled".to_owned() },
        }
    }
}

/// Describes which devices a job step writes to. `step` is the step in the form in which it is sent to the
/// agent.
fn unfinished_change(host: &HostId, step: &ResourceSpec) -> UnfinishedChange {
    let task = step.parameters.get(task::TASK).map_or("", String::as_str);
    let mut unfinished =
        UnfinishedChange { host: host.clone(), name: step.id.clone(), storage: None, members: Vec::new() };

    if let Ok(change) = serde_json::from_str::<Change>(task) {
        unfinished.storage = change.device().map(|device| StorageName::of_device(&device.path));
    } else if let Ok(change) = serde_json::from_str::<PoolChange>(task) {
        unfinished.members = change.pool().disks.iter().map(|disk| disk.serial.clone()).collect();
    }
    unfinished
}
