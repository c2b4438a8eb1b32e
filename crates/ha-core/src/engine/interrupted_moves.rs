//! Moves that a manager restart interrupted. Such a move is stored and continues, but no command tracks it.
//! If its destination cannot run the group, the move is abandoned with an alert, so that the group does not
//! move there unexpectedly much later.

use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::status::HostState;

use super::machine::Engine;
use super::parts::commands::InterruptedMove;

/// How long a newly started manager waits for a destination host that it has not reached yet.
const UNSEEN_HOST_TIMEOUT: Duration = Duration::from_secs(60);

impl Engine {
    /// Abandons interrupted moves that cannot complete. Forgets those that have completed or that a newer
    /// decision has replaced.
    pub(super) fn follow_interrupted_moves(&mut self, now: Now) {
        if self.commands.interrupted_moves().is_empty() || !self.view().acts() {
            return;
        }
        for (id, interrupted) in self.commands.interrupted_moves().clone() {
            let wanted = self.state.groups.get(&id).and_then(|flags| flags.wanted_on.as_ref());
            let group = self.config.groups.get(&id).cloned();
            let is_there = |host: &HostId| {
                group.as_ref().and_then(|group| self.view().location(group)).as_ref() == Some(host)
            };
            match interrupted {
                InterruptedMove::Open(host) if wanted != Some(&host) => {
                    self.commands.forget_move(&id);
                }
                InterruptedMove::Open(host) => {
                    let Some(group) =
                        group.as_ref().filter(|_| self.view().is_managed(&id) && !is_there(&host))
                    else {
                        continue;
                    };
                    let Err(why) = self.view().can_run_on(now, group, &host) else { continue };
                    if self.may_change_soon(now, &host) {
                        continue;
                    }
                    self.forget_destination(&id, &host);
                    let comment =
                        format!("the move was interrupted by a manager restart and cannot continue: {why}");
                    self.record_event(now, "move_given_up", id.as_str(), Some(&host), Some(comment));
                    self.commands.give_up_move(id, host, why.to_string(), now.wall);
                }
                InterruptedMove::GivenUp { destination: host, .. }
                    if wanted.is_some() || group.is_none() || is_there(&host) =>
                {
                    self.commands.forget_move(&id);
                }
                InterruptedMove::GivenUp { .. } => {}
            }
        }
    }

    /// Returns true if a host that cannot run a group now may become able to shortly.
    fn may_change_soon(&self, now: Now, id: &HostId) -> bool {
        let Some(host) = self.hosts.get(id) else { return false };
        match host.state {
            HostState::Connected => !host.is_up() || self.view().is_being_unfenced(id),
            HostState::Suspect | HostState::AgentDown => true,
            HostState::Unseen => now.mono.since(self.leadership.begun()) < UNSEEN_HOST_TIMEOUT,
            HostState::Lost | HostState::Fencing | HostState::Off | HostState::Refused => false,
        }
    }
}
