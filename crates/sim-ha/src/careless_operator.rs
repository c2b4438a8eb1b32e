//! An operator who types every command that an alert suggests, and the broadest forms of `clear` and `reset`.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinatool_ha_api::suggestion::SuggestedCommand;
use coordinatool_ha_model::command::{Command, PowerCommand};

use super::world::World;

impl World {
    pub(super) fn act_carelessly(&mut self, manager: usize) {
        let Some(process) = &self.managers[manager].process else { return };
        let status = process.engine.detailed_status(self.managers[manager].clock.now(self.now));
        let suggestions: BTreeSet<_> =
            status.alerts.iter().filter_map(|it| it.suggested_action.clone()).collect();

        // A confirmation makes most other advice unnecessary, so the operator does not always type it.
        let confirms = self.rng.operator.one_in(4);
        let mut commands: Vec<Command> = suggestions.into_iter().filter_map(command_of).collect();
        commands.retain(|command| confirms || !matches!(command, Command::ConfirmOff { .. }));

        if self.rng.operator.one_in(2) {
            commands.push(Command::Clear { target: None });
            for host in &status.hosts {
                commands.push(Command::Clear { target: Some(host.id.to_string()) });
                commands.push(Command::Reset { host: host.id.clone() });
            }
        }

        for command in commands {
            self.report.careless_commands += 1;
            self.command(manager, command);
        }
    }
}

/// Returns `None` for a suggestion that is no command of the manager, or that needs more than typing.
fn command_of(suggestion: SuggestedCommand) -> Option<Command> {
    Some(match suggestion {
        SuggestedCommand::Activate { host } => Command::Activate { host },
        SuggestedCommand::EndMaintenance { host } => {
            Command::Maintenance { target: Some(host.to_string()), time: Duration::ZERO }
        }
        SuggestedCommand::Fence { host, force } => Command::Fence { host, force },
        SuggestedCommand::ConfirmOff { host } => Command::ConfirmOff { host },
        SuggestedCommand::Reset { host } => Command::Reset { host },
        SuggestedCommand::PowerOn { host } => Command::Power { host, action: PowerCommand::On },
        SuggestedCommand::PowerStatus { host } => Command::Power { host, action: PowerCommand::Status },
        SuggestedCommand::Clear { target } => Command::Clear { target: Some(target) },
        SuggestedCommand::Move { group, to } => Command::Move { group, to: Some(to) },
        SuggestedCommand::Takeover => Command::Takeover,
        _ => return None,
    })
}
