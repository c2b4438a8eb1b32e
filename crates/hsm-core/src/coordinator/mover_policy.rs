//! Applies changes in the health and the policy of movers.

use coordinatool_hsm_protocol::errno::ENOENT;

use super::Coordinator;
use crate::dispatch::movers::{ArchiveHealth, MoverChange, MoverTimer, MoverTimerResult};
use crate::effect::Effects;
use crate::ids::{Handle, MoverId};
use crate::outcome::ArchiveAtFault;

impl Coordinator {
    pub(super) fn policy_changed(&mut self, name: &str, change: Option<MoverChange>) {
        if let Some(change) = change {
            self.views.mover_changed(&self.cx, name, change);
            self.availability_changed = true;
        }
        self.dispatch.policy_changed(&mut self.cx, name);
    }

    pub(super) fn mover_timer_expired(&mut self, timer: MoverTimer, effects: &mut Effects) {
        while let Some(due) = self.dispatch.movers.timer_expired(&mut self.cx, timer, effects) {
            match due {
                MoverTimerResult::Policy(name, change) => self.policy_changed(&name, change),
                MoverTimerResult::Quarantines => return self.review_quarantines(),
                MoverTimerResult::Unresponsive(mover) => return self.liveness_changed(mover),
                MoverTimerResult::LeaseExpired(mover) => return self.dispatch.evict(&mut self.cx, mover),
                MoverTimerResult::GraceEnded(mover) => return self.grace_ended(mover, effects),
            }
        }
    }

    /// Updates the scheduling after a mover has stopped or resumed renewing its lease.
    pub(super) fn liveness_changed(&mut self, mover: MoverId) {
        self.availability_changed = true;
        self.dispatch.service_changed(&mut self.cx, mover);
        self.review_quarantines();
    }

    /// Ends the quarantine of movers that are needed again because another mover has disconnected or was
    /// drained.
    pub(super) fn review_quarantines(&mut self) {
        for mover in self.dispatch.movers.quarantined() {
            if self.dispatch.release_if_needed(mover) {
                self.policy_changed(&self.dispatch.movers.at(mover).id.clone(), Some(MoverChange::Released));
            }
        }
    }

    /// Updates a mover's error statistics and quarantine with the result of a request that was not cancelled.
    pub(super) fn update_mover_health(
        &mut self,
        handle: Handle,
        errno: i32,
        archive_at_fault: ArchiveAtFault,
    ) {
        let mover = self.cx.table.at(handle).mover;
        if let Some(change) = self.dispatch.update_mover_health(&mut self.cx, handle, errno, archive_at_fault)
        {
            self.policy_changed(&self.dispatch.movers.at(mover).id.clone(), Some(change));
        }
    }

    /// Updates the pause state of an archive with the result of a request. Returns whether the archive is to
    /// blame for an error. A new pause also schedules retries for the earlier failures that led to it.
    pub(super) fn update_archive_health(
        &mut self,
        handle: Handle,
        errno: i32,
        effects: &mut Effects,
    ) -> ArchiveAtFault {
        // ENOENT can mean that the file was deleted. It counts against the archive only if the MDT could be
        // queried to rule that out.
        if errno == ENOENT && !self.mdt.can_investigate(&self.cx) {
            return ArchiveAtFault::No;
        }
        match self.dispatch.movers.update_archive_health(&mut self.cx, handle, errno) {
            ArchiveHealth::NeitherPausedNorResumed(archive_at_fault) => archive_at_fault,
            ArchiveHealth::Paused(requests) => {
                self.mdt.retry_given_up(&self.cx, &requests, effects);
                ArchiveAtFault::Yes
            }
            ArchiveHealth::Resumed(movers) => {
                self.dispatch.capacities_changed(&mut self.cx, movers);
                ArchiveAtFault::No
            }
        }
    }
}
