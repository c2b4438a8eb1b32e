//! Checks that acknowledged operator decisions stay in effect.

use coordinatool_ha_api::command::Accepted;
use coordinatool_ha_api::ids::{GroupId, ReplyToken};
use coordinatool_ha_model::command::{Command, Denied};

use super::Decisions;
use crate::world::World;
use crate::{Check, Exemption};

impl World {
    pub(super) fn decisions_in_force(&self, manager: usize) -> Decisions {
        let mut found = Decisions::default();
        let Some(process) = &self.managers[manager].process else { return found };
        let state = process.engine.state();
        for (group, flags) in &state.groups {
            if flags.unmanaged {
                found.unmanaged.insert(group.clone());
            }
            if flags.stopped {
                found.stopped.insert(group.clone());
            }
        }
        let hosts = state.hosts.iter().filter(|(_, flags)| flags.deactivated);
        found.deactivated = hosts.map(|(host, _)| host.clone()).collect();
        found
    }

    /// Checks that the manager's state contains all decisions that it has acknowledged.
    pub fn check_decisions(&mut self, manager: usize) {
        let found = self.decisions_in_force(manager);
        let decided = &self.checker.managers[manager].decided;
        // A command without a reply may already have reversed a decision.
        if *decided == Decisions::default()
            || Exemption::DecisionsWithOpenCommand.count_if(!self.checker.unanswered.is_empty())
        {
            return;
        }

        Check::DecisionsAreKept.reached();
        // The state may also contain decisions that are not acknowledged yet.
        let kept = decided.unmanaged.is_subset(&found.unmanaged)
            // Jobs may start groups that an operator stopped.
            && (decided.stopped.is_subset(&found.stopped) || Exemption::StopDecisionInJobsRun.count_if(self.jobs.are_simulated()))
            && decided.deactivated.is_subset(&found.deactivated);
        if !kept {
            let why = format!(
                "manager {manager} lost acknowledged decisions: expected {decided:?}, found {found:?}"
            );
            self.fail(Check::DecisionsAreKept, why);
        }
    }

    /// Records a command that an operator has sent. A takeover counts from now on, because the manager may store
    /// it and crash before it replies.
    pub fn observe_request(&mut self, manager: usize, token: ReplyToken, command: &Command) {
        self.checker.unanswered.insert(token, command.clone());
        if *command == Command::Takeover {
            let state = self.managers[manager].process.as_ref().map(|process| process.engine.state());
            self.checker.takeovers.extend(state.and_then(|state| state.manager));
        }
    }

    /// Records the manager's reply to an operator command.
    pub fn observe_reply(&mut self, manager: usize, token: ReplyToken, answer: Result<Accepted, Denied>) {
        let Some(command) = self.checker.unanswered.remove(&token) else { return };
        match &answer {
            Ok(_) => self.report.commands += 1,
            Err(denied) => {
                self.report.denied += 1;
                self.log_trace(format_args!("command rejected: {denied}"));
                return;
            }
        }

        if self.scenario.lease().is_some() && manager != self.leader {
            // This is a late reply from a former leader. Its successor started with this decision already in
            // effect.
            Exemption::DecisionsAfterLateReply.count();
            self.checker.managers[self.leader].decided = Decisions::default();
        }

        let decided = &mut self.checker.managers[manager].decided;
        match command {
            Command::Manage { group } => {
                decided.unmanaged.remove(&group);
            }
            Command::Unmanage { group } => {
                decided.unmanaged.insert(group);
            }
            Command::Activate { host } => {
                decided.deactivated.remove(&host);
            }
            Command::Deactivate { host, .. } | Command::Leave { host } => {
                decided.deactivated.insert(host);
            }
            Command::Stop { target } => {
                let group = GroupId::from(target);
                if self.managers[manager].config.groups.contains_key(&group) {
                    self.checker.managers[manager].decided.stopped.insert(group);
                }
            }
            Command::Start { target } => {
                // The manager may not have loaded the present file yet.
                let manager_of_reply = &self.managers[manager];
                let loaded = manager_of_reply.process.as_ref().map(|process| process.engine.config());
                let mut configs = loaded.into_iter().chain([&manager_of_reply.config]);
                let resource = configs.find_map(|config| config.resources.get(target.as_str()));
                let group = resource.map(|resource| resource.group.clone());
                if let Some(group) = group {
                    self.checker.managers[manager].decided.stopped.remove(&group);
                }
            }
            Command::ConfirmOff { host } => self.check_confirmed_off(manager, &host),
            Command::Steer { command, steering } => self.observe_steering(manager, token, command, steering),
            _ => {}
        }
    }
}
