//! Movers that may be given more, or less, from now on.

use coordinatool_hsm_protocol::errno::ENOENT;

use super::Coordinator;
use crate::effect::Effects;
use crate::movers::{ArchiveHealth, MoverChange, PolicyDue};
use crate::outcome::Blame;
use crate::table::Handle;
use crate::timers::Timer;

impl Coordinator {
    pub(super) fn policy_changed(&mut self, name: &str, change: Option<MoverChange>) {
        if let Some(change) = change {
            self.views.mover_changed(&self.cx, name, change);
            self.availability_changed = true;
        }
        if let Some(mover) = self.movers.mover_named(name) {
            self.movers.review_pauses_later();
            self.dispatch.capacities_changed(&mut self.cx, &mut self.movers, [mover]);
        }
    }

    pub(super) fn movers_due(&mut self, timer: Timer, effects: &mut Effects) {
        while let Some(due) = self.movers.due(&mut self.cx, timer, effects) {
            match due {
                PolicyDue::Of(name, change) => self.policy_changed(&name, change),
                PolicyDue::Quarantines => return self.review_quarantines(),
            }
        }
    }

    /// A mover has gone or is drained: those in quarantine that are needed now come back.
    pub(super) fn review_quarantines(&mut self) {
        for mover in self.movers.quarantined() {
            if self.movers.release_if_needed(mover, self.dispatch.own_queue(&self.movers, mover) > 0) {
                self.policy_changed(&self.movers.at(mover).id.clone(), Some(MoverChange::Released));
            }
        }
    }

    /// What the end of a request that nobody cancelled says of its mover.
    pub(super) fn judge_mover(&mut self, mover: u32, handle: Handle, errno: i32, blame: Blame) {
        let size = self.dispatch.size_of(&self.cx, handle);
        let needed = self.dispatch.own_queue(&self.movers, mover) > 0;
        if let Some(change) = self.movers.judge_mover(&mut self.cx, handle, errno, size, blame, needed) {
            self.policy_changed(&self.movers.at(mover).id.clone(), Some(change));
        }
    }

    /// What it says of the archive.
    pub(super) fn judge_archive(&mut self, handle: Handle, errno: i32, effects: &mut Effects) -> Blame {
        // Whether the file is there has been looked at before, where that can be known.
        if errno == ENOENT && !self.mdt.can_look_into(&self.cx) {
            return Blame::No;
        }
        match self.movers.judge_archive(&mut self.cx, handle, errno) {
            ArchiveHealth::Unchanged(blame) => blame,
            ArchiveHealth::Failed(requests) => {
                self.mdt.retry_given_up(&mut self.cx, &requests, effects);
                Blame::Yes
            }
            ArchiveHealth::Back(movers) => {
                self.dispatch.capacities_changed(&mut self.cx, &mut self.movers, movers);
                Blame::No
            }
        }
    }
}
