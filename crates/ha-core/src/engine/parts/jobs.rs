//! The part of each job's progress that exists only in memory.

use std::collections::BTreeMap;
use std::ops::Deref;

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::CommandId;
use coordinatool_ha_api::reasons::{JobFailure, JobWait};
use coordinatool_ha_model::jobs::task::Secrets;

#[derive(Debug)]
pub(crate) struct OpenCommand {
    /// When this manager process began to track the command.
    pub begun: Mono,
    /// `None` if the command was resumed or retried. Secrets are never stored, so they are then unavailable.
    pub secrets: Option<Secrets>,
    pub jobs: BTreeMap<usize, OpenJob>,
    /// The cached result of the check that all hosts have reported their devices. `None` until the current
    /// pass over the jobs has made the check.
    pub surveys: Option<Result<(), JobHalt>>,
    /// The cached result of the check that all failovers have ended. `None` until the current pass over the
    /// jobs has made the check.
    pub failovers: Option<Result<(), JobHalt>>,
}

#[derive(Debug, Default)]
pub(crate) struct OpenJob {
    /// Since when the job has had no step in progress. Only queries sent after this time count as proofs.
    pub proofs_since: Option<Mono>,
    /// The job has requested the power-on of its host.
    pub has_requested_power_on: bool,
    /// The job's current activity or reason for waiting, shown in its status. `None` before its first pass.
    pub wait_reason: Option<JobWait>,
}

/// The reason why a job cannot complete now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum JobHalt {
    /// The job is in progress or waiting.
    Waits(JobWait),
    /// The job has failed for this reason, and continues only if an operator retries it.
    Fails(JobFailure),
}

/// The commands whose jobs are being followed. Dereferences to their map for reading.
#[derive(Debug, Default)]
pub(crate) struct Jobs {
    open: BTreeMap<CommandId, OpenCommand>,
}

impl Deref for Jobs {
    type Target = BTreeMap<CommandId, OpenCommand>;

    fn deref(&self) -> &Self::Target {
        &self.open
    }
}

impl Jobs {
    /// Starts to follow a command, and discards any earlier progress of it.
    pub(crate) fn open(&mut self, command: CommandId, secrets: Option<Secrets>, now: Mono) {
        let open = OpenCommand { begun: now, secrets, jobs: BTreeMap::new(), surveys: None, failovers: None };
        self.open.insert(command, open);
    }

    pub(crate) fn close(&mut self, command: CommandId) {
        self.open.remove(&command);
    }

    /// Begins a pass over the jobs of a command. The checks that they share must be made again.
    pub(crate) fn begin_pass(&mut self, command: CommandId) {
        let Some(open) = self.open.get_mut(&command) else { return };
        open.surveys = None;
        open.failovers = None;
    }

    pub(crate) fn surveys_checked(&mut self, command: CommandId, result: Result<(), JobHalt>) {
        let Some(open) = self.open.get_mut(&command) else { return };
        open.surveys = Some(result);
    }

    pub(crate) fn failovers_checked(&mut self, command: CommandId, result: Result<(), JobHalt>) {
        let Some(open) = self.open.get_mut(&command) else { return };
        open.failovers = Some(result);
    }

    /// Returns the start of a job's proof window, and opens the window if necessary. Call this only while no
    /// step of the job is running.
    pub(crate) fn open_proof_window(&mut self, command: CommandId, index: usize, now: Mono) -> Mono {
        self.job_mut(command, index).map_or(now, |job| *job.proofs_since.get_or_insert(now))
    }

    /// Closes a job's proof window. A step may be changing the device, so earlier answers no longer count.
    pub(crate) fn close_proof_window(&mut self, command: CommandId, index: usize) {
        let Some(job) = self.job_mut(command, index) else { return };
        job.proofs_since = None;
    }

    pub(crate) fn power_on_begun(&mut self, command: CommandId, index: usize) {
        let Some(job) = self.job_mut(command, index) else { return };
        job.has_requested_power_on = true;
    }

    pub(crate) fn set_wait_reason(&mut self, command: CommandId, index: usize, reason: JobWait) {
        let Some(job) = self.job_mut(command, index) else { return };
        job.wait_reason = Some(reason);
    }

    fn job_mut(&mut self, command: CommandId, index: usize) -> Option<&mut OpenJob> {
        Some(self.open.get_mut(&command)?.jobs.entry(index).or_default())
    }
}
