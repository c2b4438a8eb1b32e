//! Applies a command that names a clone to each instance of the clone.

use coordinatool_base::time::Now;
use coordinatool_ha_api::ids::GroupId;
use coordinatool_ha_model::command::{Command, Denial, Goal};
use coordinatool_ha_model::config::Group;

use super::{CommandPlan, FollowUp};
use crate::engine::view::View;
use crate::engine::view::shared::SharedNeed;

impl View<'_> {
    /// Plans a command for all instances of a clone. Returns `None` if the command does not name a clone.
    pub(super) fn plan_for_clone(&self, now: Now, command: &Command) -> Option<Result<CommandPlan, Denial>> {
        let (name, for_instance): (&str, fn(GroupId) -> Command) = match command {
            Command::Start { target } => (target, |id| Command::Start { target: id.to_string() }),
            Command::Stop { target } => (target, |id| Command::Stop { target: id.to_string() }),
            Command::Clear { target: Some(target) } => {
                (target, |id| Command::Clear { target: Some(id.to_string()) })
            }
            Command::Manage { group } => (group.as_str(), |group| Command::Manage { group }),
            Command::Unmanage { group } => (group.as_str(), |group| Command::Unmanage { group }),
            _ => return None,
        };

        let groups = self.config.groups.values();
        let instances =
            groups.filter(|group| group.clone_of.as_ref().is_some_and(|clone| clone.as_str() == name));
        let plans = instances
            .map(|instance| self.plan_for_instance(now, name, instance, for_instance(instance.id.clone())));
        plans.reduce(|merged, next| Ok(merged?.and(next?)))
    }

    /// Plans a command for one instance, as a part of the command for the whole `clone`.
    fn plan_for_instance(
        &self,
        now: Now,
        clone: &str,
        instance: &Group,
        command: Command,
    ) -> Result<CommandPlan, Denial> {
        let plan = self.plan(now, command)?;

        // Do not wait for an unavailable host. The command takes effect there when the host returns.
        // Likewise, a shared resource starts on a host only when one of its parents arrives there.
        let takes_effect_later = self.phase_without_host(instance).is_some()
            || self.need_of_shared_resource(instance) == Some(SharedNeed::Unneeded);
        let goals = if takes_effect_later { Vec::new() } else { vec![plan.goal] };

        Ok(CommandPlan {
            object: clone.to_owned(),
            what: format!("{} {clone}", plan.event),
            goal: Goal::All(goals),
            ..plan
        })
    }
}

impl CommandPlan {
    /// Merges two plans of the same kind.
    fn and(mut self, other: Self) -> Self {
        self.consequences.extend(other.consequences);
        self.consequences.dedup();
        self.records.extend(other.records);
        match (&mut self.follow_up, other.follow_up) {
            (FollowUp::Reprobe(all), FollowUp::Reprobe(more)) => all.extend(more),
            (FollowUp::ClearFailures(all), FollowUp::ClearFailures(more)) => all.extend(more),
            _ => {}
        }
        if let Goal::All(goals) = &mut self.goal {
            goals.push(other.goal);
        }
        self
    }
}
