//! Records of jobs and of their effects on file systems.

use coordinatool_ha_api::file_system::parameters::ParameterChange;
use coordinatool_ha_api::ids::{CommandId, GroupId};
use coordinatool_ha_api::jobs::status::{Control, Step};
use serde::{Deserialize, Serialize};

use super::State;
use crate::jobs::job::{Job, Jobs, STEPS};

/// The number of changes that are kept per parameter.
const PARAMETER_CHANGES: usize = 20;

/// A change to the job-related part of the durable state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "change", rename_all = "snake_case")]
pub enum JobRecord {
    /// The jobs of a new command.
    Planned { command: CommandId, jobs: Vec<Job> },
    /// A step is about to be sent to an agent, or has ended.
    Step {
        command: CommandId,
        /// The index of the job within the command.
        job: usize,
        step: Step,
    },
    /// A job has ended.
    Ended {
        command: CommandId,
        /// The index of the job within the command.
        job: usize,
        /// The reason, if the job has failed.
        failure: Option<String>,
    },
    /// A command is paused, resumed or cancelled.
    Control { command: CommandId, control: Control },
    /// The failed jobs of a command are retried.
    Retry { command: CommandId },
    /// A new target or pool is now managed: the manager starts it, and moves it if its host fails.
    InService {
        target: String,
        /// The serial of the target's device, or the name of the dataset or pool.
        serial: String,
    },
    /// A target was removed from its file system.
    Retired { target: String },
    /// A target was removed from the configuration, so its name can be reused.
    Forgotten { target: String },
    /// A site shutdown stopped this group or member of a group, and the next site start starts it.
    StoppedWithSite { group: GroupId },
    /// A parameter was changed.
    Parameter { file_system: String, parameter: ParameterChange },
}

impl State {
    /// Applies one record about jobs, which are the parts of a long command such as `ctool fs create`. It
    /// only updates the state, and runs no job.
    pub(super) fn apply_to_jobs(&mut self, record: &JobRecord) {
        match record {
            // The progress of commands. A command that was dropped from the history has no jobs any more.
            JobRecord::Planned { command, jobs } => {
                self.jobs.insert(*command, Jobs { jobs: jobs.clone(), ..Jobs::default() });
            }
            JobRecord::Step { command, job, step } => self.set_step(*command, *job, step),
            JobRecord::Ended { command, job, failure } => {
                if let Some(job) = self.jobs.get_mut(command).and_then(|all| all.jobs.get_mut(*job)) {
                    job.end = Some(failure.clone().map_or(Ok(()), Err));
                }
            }
            JobRecord::Control { command, control } => {
                if let Some(all) = self.jobs.get_mut(command) {
                    all.control = *control;
                }
            }
            JobRecord::Retry { command } => self.retry_unfinished_jobs(*command),

            // The results of jobs, which outlast their commands.
            JobRecord::InService { target, serial } => {
                self.in_service.insert(target.clone(), serial.clone());
            }
            JobRecord::Retired { target } => {
                self.retired.insert(target.clone());
            }
            // The target was removed from the configuration, so a new one may get its name.
            JobRecord::Forgotten { target } => {
                self.in_service.remove(target);
                self.retired.remove(target);
            }
            JobRecord::StoppedWithSite { group } => {
                self.stopped_with_site.insert(group.clone());
            }
            JobRecord::Parameter { file_system, parameter } => {
                self.add_parameter_change(file_system, parameter)
            }
        }
    }

    /// Adds a step to a job, or replaces the step with the same number.
    fn set_step(&mut self, command: CommandId, job: usize, step: &Step) {
        let Some(all) = self.jobs.get_mut(&command) else { return };
        all.last_step = all.last_step.max(step.number);

        let Some(Job { steps, .. }) = all.jobs.get_mut(job) else { return };
        match steps.iter_mut().find(|known| known.number == step.number) {
            Some(known) => *known = step.clone(),
            None => steps.push(step.clone()),
        }
        steps.drain(..steps.len().saturating_sub(STEPS));
    }

    fn retry_unfinished_jobs(&mut self, command: CommandId) {
        let Some(all) = self.jobs.get_mut(&command) else { return };
        all.control = Control::Active;
        all.retried_after = all.last_step;
        for job in all.jobs.iter_mut().filter(|job| !job.is_done()) {
            job.end = None;
        }
    }

    fn add_parameter_change(&mut self, file_system: &str, change: &ParameterChange) {
        let all = self.parameters.entry(file_system.to_owned()).or_default();
        all.push(change.clone());

        let name = &change.setting.name;
        if all.iter().filter(|other| other.setting.name == *name).count() > PARAMETER_CHANGES
            && let Some(oldest) = all.iter().position(|other| other.setting.name == *name)
        {
            all.remove(oldest);
        }
    }
}
