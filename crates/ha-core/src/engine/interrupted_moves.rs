//! Moves that a manager restart interrupted. Such a move is stored and continues, but no command tracks it.
//! If its destination cannot run the group, the move is abandoned with an alert, so that the group does not
//! move there unexpectedly much later.

use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::{GroupId, HostId};
use coordinatool_ha_api::status::HostState;

use super::machine::Engine;
use super::parts::commands::InterruptedMove;

/// How long a newly started manager waits for a destination host that it has not reached yet.
const UNSEEN_HOST_TIMEOUT: Duration = Duration::from_secs(60);

impl Engine {
    /// Abandons interrupted moves that cannot complete. Forgets those that have completed or that a newer
    /// decision has replaced.
    pub(super) fn follow_interrupted_moves(&mut self, now: Now) {
        if self.commands.interrupted_moves().is_empty() || !self.view().may_act() {
            return;
        }

        for (id, interrupted) in self.commands.interrupted_moves().clone() {
            let stored_destination = self.view().group_flags(&id).wanted_on;
            match interrupted {
                InterruptedMove::Open(destination) if stored_destination.as_ref() == Some(&destination) => {
                    self.abandon_move_if_impossible(now, id, destination);
                }
                // The group has arrived, or a newer command has replaced the destination.
                InterruptedMove::Open(_) => self.commands.forget_move(&id),
                InterruptedMove::GivenUp { destination, .. } => {
                    // The alert ends when a new move begins, when the group is removed, or when the group
                    // reaches the destination.
                    let is_resolved = match self.config.groups.get(&id) {
                        Some(group) => {
                            stored_destination.is_some()
                                || self.view().current_host(group) == Some(destination)
                        }
                        None => true,
                    };
                    if is_resolved {
                        self.commands.forget_move(&id);
                    }
                }
            }
        }
    }

    fn abandon_move_if_impossible(&mut self, now: Now, id: GroupId, destination: HostId) {
        let view = self.view();
        let Some(group) = self.config.groups.get(&id) else { return };
        if !view.is_managed(&id) || view.current_host(group).as_ref() == Some(&destination) {
            return;
        }
        let Err(obstacle) = view.can_run_on(now, group, &destination) else { return };
        if self.may_change_soon(now, &destination) {
            return;
        }

        self.forget_destination(&id, &destination);
        let comment =
            format!("the move was interrupted by a manager restart and cannot continue: {obstacle}");
        self.record_event(now, EventKind::MoveGivenUp, id.as_str(), Some(&destination), Some(comment));
        self.commands.give_up_move(id, destination, obstacle, now.wall);
    }

    /// Returns true if a host that cannot run a group now may become able to shortly.
    fn may_change_soon(&self, now: Now, id: &HostId) -> bool {
        let Some(host) = self.hosts.get(id) else { return false };
        match host.state {
            HostState::Connected => !host.is_up() || self.view().is_being_unfenced(id),
            HostState::Suspect | HostState::AgentDown => true,
            HostState::Unseen => now.mono.since(self.leadership.started_at()) < UNSEEN_HOST_TIMEOUT,
            HostState::Lost | HostState::Fencing | HostState::Off | HostState::Refused => false,
        }
    }
}
