//! Runs the jobs of operator commands. As with groups, each job is examined as a whole to find its next step.
//! The decision depends only on the stored state and on current answers from agents, so a successor can
//! continue any job.
//!
//! A job never causes a host to be fenced. It waits instead, and reports the reason.

mod answers;
mod goals;
mod holds;
mod new_pools;
mod new_targets;
mod proofs;
mod steps;

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::events::{EventDetail, EventKind};
use coordinatool_ha_api::file_system::parameters::ParameterChange;
use coordinatool_ha_api::ids::{CommandId, HostId};
use coordinatool_ha_api::jobs::status::{Control, StepEnd};
use coordinatool_ha_api::reasons::{JobFailure, JobWait};
use coordinatool_ha_model::jobs::job::{Fact, Job, JobGoal};
use coordinatool_ha_model::jobs::task::Secrets;
use coordinatool_ha_model::state::{JobRecord, Record};

use super::machine::Engine;
use super::parts::jobs::JobHalt;
use super::timers::Timer;
use super::view::jobs::current_stage;

/// The delay between an event and the next pass over the jobs, so that one pass handles many events. The
/// delay grows by this amount per 100 jobs, so that a large command leaves the manager time for its hosts.
const JOB_BATCH_DELAY: Duration = Duration::from_millis(20);

/// The context of one evaluation of a job.
#[derive(Debug)]
struct JobContext {
    now: Now,
    command: CommandId,
    index: usize,
    object: String,
    /// The start of the job's proof window. Only probes and queries sent since then count as proofs. Earlier
    /// ones do not, because a step may have changed the device after them.
    proofs_since: Mono,
    /// The results of the job's steps since the last retry, oldest first.
    step_results: Vec<StepEnd>,
    is_paused: bool,
}

impl JobContext {
    /// Returns the object of a job whose goal concerns a host.
    fn host(&self) -> HostId {
        self.object.as_str().into()
    }

    /// Makes the job wait if its command is paused. Must be called before any change.
    fn await_unpaused(&self) -> Result<(), JobHalt> {
        if self.is_paused { Err(JobHalt::Waits(JobWait::Paused)) } else { Ok(()) }
    }
}

impl Engine {
    /// Resumes the running commands of a previous manager process.
    pub(super) fn resume_jobs(&mut self, now: Now) {
        for id in self.state.jobs.keys().copied().collect::<Vec<_>>() {
            if self.state.commands.get(&id).is_some_and(|command| command.is_running()) {
                self.reopen_jobs(now, id);
            }
        }
    }

    /// Starts to track the jobs of a new command.
    pub(super) fn open_jobs(&mut self, now: Now, id: CommandId, secrets: Secrets) {
        self.jobs.open(id, Some(secrets), now.mono);
        self.schedule_job_pass(now);
    }

    /// Tracks the jobs of a stored command again. This discards what is not stored, including its secrets.
    pub(super) fn reopen_jobs(&mut self, now: Now, id: CommandId) {
        self.jobs.open(id, None, now.mono);
        self.schedule_job_pass(now);
    }

    /// Schedules a pass over the jobs, after an event that they may be waiting for.
    pub(super) fn schedule_job_pass(&mut self, now: Now) {
        if !self.jobs.is_empty() {
            let jobs: usize = self.jobs.values().map(|open| open.jobs.len()).sum();
            self.timers.set_if_earlier(
                Timer::Jobs,
                now.mono + JOB_BATCH_DELAY.saturating_mul(1 + jobs as u32 / 100),
            );
        }
    }

    /// Advances every job that can make progress, and updates the progress of their commands.
    pub(super) fn follow_jobs(&mut self, now: Now) {
        for id in self.jobs.keys().copied().collect::<Vec<_>>() {
            let progress = self.follow_command(now, id);
            if !matches!(progress, Progress::Running { .. }) {
                self.jobs.close(id);
                self.mark_missed_starts(id);
            }
            self.set_progress(id, progress);
        }
        if self.jobs.is_empty() {
            self.answers.forget_all();
        } else {
            self.timers.set_if_earlier(Timer::Jobs, now.mono + self.config.settings.heartbeat_interval);
        }
    }

    /// Makes one pass over the jobs of a command: advances those of the current stage, and records those that
    /// end. For a cancelled command, it has the running steps killed instead. Returns the command's progress.
    fn follow_command(&mut self, now: Now, id: CommandId) -> Progress {
        self.mark_lost_steps(now, id);
        self.jobs.begin_pass(id);
        let Some(stored_jobs) = self.state.jobs.get(&id) else {
            return Progress::Failed {
                reason: "the command's jobs are missing from the stored state".to_owned(),
            };
        };
        if stored_jobs.control == Control::Cancelled {
            return self.kill_steps_of_cancelled_command(id);
        }

        // Only the jobs of the lowest unfinished stage run.
        let stage = current_stage(&stored_jobs.jobs);
        let open_jobs = stored_jobs
            .jobs
            .iter()
            .enumerate()
            .filter(|(_, job)| Some(job.stage) == stage && job.end.is_none());
        for index in open_jobs.map(|(index, _)| index).collect::<Vec<_>>() {
            match self.follow_job(now, id, index) {
                Ok(()) => self.end_job(now, id, index, Ok(())),
                Err(JobHalt::Fails(why)) => self.end_job(now, id, index, Err(why)),
                Err(JobHalt::Waits(reason)) => self.jobs.set_wait_reason(id, index, reason),
            }
        }
        self.view().progress_of_jobs(id)
    }

    /// Advances one job, unless its last step is still running. Returns `Ok` once the job has reached its
    /// goal. Otherwise returns why it waits or has failed.
    fn follow_job(&mut self, now: Now, command: CommandId, index: usize) -> Result<(), JobHalt> {
        let stored_jobs = self.state.jobs.get(&command);
        let Some((stored_jobs, job)) =
            stored_jobs.and_then(|stored_jobs| Some((stored_jobs, stored_jobs.jobs.get(index)?)))
        else {
            return Ok(());
        };

        // A shutdown job does not wait for its step, because the host may go down before it reports the
        // result.
        if job.goal != JobGoal::Off
            && let Some(step) = self.step_under_way(job)
        {
            let obstacle = self.view().task_obstacle(&step.host);
            return Err(JobHalt::Waits(JobWait::StepRunning {
                host: step.host.clone(),
                what: step.what.clone(),
                obstacle,
            }));
        }
        if !self.view().may_act() {
            return Err(JobHalt::Waits(JobWait::ManagerObserving));
        }

        // A retry starts afresh, so the steps before it do not count.
        let steps_since_retry = job.steps.iter().filter(|step| step.number > stored_jobs.retried_after);
        let context = JobContext {
            now,
            command,
            index,
            object: job.object.clone(),
            proofs_since: self.jobs.open_proof_window(command, index, now.mono),
            step_results: steps_since_retry.filter_map(|step| step.end.clone()).collect(),
            is_paused: stored_jobs.control == Control::Paused,
        };
        let goal = job.goal.clone();

        self.advance_to_goal(&context, &goal)
    }

    /// Records that a job has succeeded, or why it has failed. After a success, this also stores the job's
    /// lasting effect (`Job::then`), if it has one: a retired target or a changed parameter.
    fn end_job(&mut self, now: Now, command: CommandId, index: usize, result: Result<(), JobFailure>) {
        let failure = result.as_ref().err().map(ToString::to_string);
        let job = self.state.jobs.get(&command).and_then(|stored_jobs| stored_jobs.jobs.get(index));
        let Some((Job { object, then, .. }, stored)) = job.cloned().zip(self.state.commands.get(&command))
        else {
            return;
        };

        match (result, then) {
            (Err(reason), _) => {
                self.record_event(now, EventKind::JobFailed, &object, None, failure.clone());
                self.detail_last_event(EventDetail::JobFailure { command, job: index, reason });
            }
            (Ok(()), Some(Fact::Retired)) => self.record_job(JobRecord::Retired { target: object }),
            (Ok(()), Some(Fact::Parameter(file_system, setting))) => {
                let by = stored.by.clone();
                let reason = stored.reason.clone();
                let parameter = ParameterChange { setting, by, reason, at: now.wall.0 };
                self.record_job(JobRecord::Parameter { file_system, parameter });
            }
            (Ok(()), None) => {}
        }

        // A job that shuts a host down can end before the result of its step has arrived. No other job can.
        self.mark_step_as_lost(now, command, index, "the host was shut down before it reported the result");
        self.record_job(JobRecord::Ended { command, job: index, failure });
        self.schedule_job_pass(now);
    }

    pub(super) fn record_job(&mut self, record: JobRecord) {
        self.state.record(Record::Job(record));
    }
}
