//! Movers that may be given more, or less, from now on.

use coordinatool_hsm_protocol::errno::ENOENT;

use super::Coordinator;
use crate::dispatch::movers::{ArchiveHealth, MoverChange, MoverDue, MoverTimer};
use crate::effect::Effects;
use crate::ids::Handle;
use crate::outcome::Blame;

impl Coordinator {
    pub(super) fn policy_changed(&mut self, name: &str, change: Option<MoverChange>) {
        if let Some(change) = change {
            self.views.mover_changed(&self.cx, name, change);
            self.availability_changed = true;
        }
        self.dispatch.policy_changed(&mut self.cx, name);
    }

    pub(super) fn movers_due(&mut self, timer: MoverTimer, effects: &mut Effects) {
        while let Some(due) = self.dispatch.movers.due(&mut self.cx, timer, effects) {
            match due {
                MoverDue::Policy(name, change) => self.policy_changed(&name, change),
                MoverDue::Quarantines => return self.review_quarantines(),
                MoverDue::GraceEnded(mover) => return self.grace_ended(mover, effects),
            }
        }
    }

    /// A mover has gone or is drained: those in quarantine that are needed now come back.
    pub(super) fn review_quarantines(&mut self) {
        for mover in self.dispatch.movers.quarantined() {
            if self.dispatch.release_if_needed(mover) {
                self.policy_changed(&self.dispatch.movers.at(mover).id.clone(), Some(MoverChange::Released));
            }
        }
    }

    /// What the end of a request that nobody cancelled says of its mover.
    pub(super) fn judge_mover(&mut self, handle: Handle, errno: i32, blame: Blame) {
        let mover = self.cx.table.at(handle).owner;
        if let Some(change) = self.dispatch.judge_mover(&mut self.cx, handle, errno, blame) {
            self.policy_changed(&self.dispatch.movers.at(mover).id.clone(), Some(change));
        }
    }

    /// What it says of the archive.
    pub(super) fn judge_archive(&mut self, handle: Handle, errno: i32, effects: &mut Effects) -> Blame {
        // Whether the file is there has been looked at before, where that can be known.
        if errno == ENOENT && !self.mdt.can_look_into(&self.cx) {
            return Blame::No;
        }
        match self.dispatch.movers.judge_archive(&mut self.cx, handle, errno) {
            ArchiveHealth::Unchanged(blame) => blame,
            ArchiveHealth::Failed(requests) => {
                self.mdt.retry_given_up(&self.cx, &requests, effects);
                Blame::Yes
            }
            ArchiveHealth::Back(movers) => {
                self.dispatch.capacities_changed(&mut self.cx, movers);
                Blame::No
            }
        }
    }
}
