//! Adds the HSM drains that a command causes to the command's plan, and plans the command that skips a drain.

use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_model::command::Denial;

use super::{CommandPlan, FollowUp};
use crate::engine::view::View;
use crate::engine::view::management::{conflict, not_found};

impl View<'_> {
    /// Adds the HSM drains that `plan` causes to `plan.consequences`.
    pub(super) fn with_drains(&self, mut plan: CommandPlan) -> CommandPlan {
        let jobs = if let FollowUp::Jobs { jobs, .. } = &plan.follow_up { jobs.as_slice() } else { &[] };
        let drains = self.consequences_for_hsm(&plan.goal, jobs);
        plan.consequences.splice(..0, drains);
        plan
    }

    pub(super) fn plan_skip_drain(&self, system: String) -> Result<CommandPlan, Denial> {
        self.require_acting()?;
        if !self.config.file_systems.contains_key(&system) {
            return not_found(format!("There is no file system '{system}' in the configuration."));
        }
        if self.drain_wait_reason(&system).is_none() {
            return conflict(format!("No MDT of {system} is waiting for HSM work to drain."));
        }
        Ok(CommandPlan {
            what: format!("skip the HSM drain of {system}"),
            consequences: vec![format!(
                "the waiting MDTs of {system} will stop although HSM requests may be running"
            )],
            follow_up: FollowUp::SkipDrain(system.clone()),
            ..CommandPlan::new(EventKind::SkipDrain, system)
        })
    }
}
