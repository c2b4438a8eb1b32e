//! Chooses the next mover to search for a copy that others did not find, and quarantines movers that miss
//! existing copies.

use coordinatool_hsm_protocol::action::Target;

use super::Movers;
use super::quarantine::{Quarantine, QuarantineCause};
use super::registry::MoverChange;
use crate::context::Context;
use crate::dispatch::Dispatch;
use crate::ids::MoverId;
use crate::outcome::UntriedMover;

/// How many existing copies a mover may fail to find in a row if `quarantine_errors` is not set. A single
/// miss can be caused by a stale cache on the mover's host.
const DEFAULT_MAX_MISSES: u32 = 3;

/// Counts how often a mover has reported a copy as missing. The counts are reset when the mover finds a copy,
/// and when its quarantine expires or ends.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct CopyMisses {
    pub(super) reported: u32,
    /// How many of the copies that are counted in `reported` were then found by another mover.
    found_by_others: u32,
}

impl Movers {
    /// Returns whether a mover accepts this kind and archive id, and is not among `tried`. Anonymous movers
    /// never qualify: they have no queue of their own, so a request cannot be directed to them.
    fn is_untried(&self, mover: MoverId, (_, kind, archive_id): Target, tried: &[String]) -> bool {
        let entry = self.entries.at(mover);
        let Some(recv) = entry.last_recv else { return false };
        let max = [recv.max_restore, recv.max_remove, recv.max_archive][kind.array_index()];
        entry.host.is_some()
            && max != Some(0)
            && entry.serves(archive_id)
            && !tried.iter().any(|name| **name == *entry.id)
    }

    fn accepts_requests(&self, mover: MoverId) -> bool {
        !self.is_out_of_service(mover) && self.policy(mover).is_none_or(|policy| policy.most != Some(0))
    }

    /// Returns the next mover to search for the copy. Movers without recent misses are preferred, and then
    /// the least loaded.
    pub(in crate::dispatch) fn next_for_copy(&self, target: Target, tried: &[String]) -> Option<MoverId> {
        let misses_copies = |mover| self.policy(mover).is_some_and(|policy| policy.copy_misses.reported > 0);
        self.connected_movers()
            .filter(|&mover| self.is_untried(mover, target, tried) && self.accepts_requests(mover))
            .min_by_key(|&mover| (misses_copies(mover), self.entries.at(mover).load()))
    }

    /// Returns whether a mover is left that has not searched for the copy.
    pub(crate) fn untried_for_copy(&self, target: Target, tried: &[String]) -> UntriedMover {
        let mut known = self.connected.values().chain(self.disconnected.values());
        if self.next_for_copy(target, tried).is_some() {
            UntriedMover::Available
        } else if known.any(|&mover| self.is_untried(mover, target, tried)) {
            UntriedMover::Unavailable
        } else {
            UntriedMover::NoneLeft
        }
    }
}

impl Dispatch {
    /// Counts a miss against `mover`: it has reported a copy as missing, and another mover has then found
    /// that copy. Too many misses start a quarantine.
    ///
    /// The quarantine covers all actions: a mover whose archive is not mounted would write new copies to its
    /// local disk.
    ///
    /// Returns the change if a quarantine starts. A quarantine starts only if other movers can do all the
    /// work of this mover.
    pub(crate) fn blame_for_missed_copy(&mut self, cx: &mut Context, mover: MoverId) -> Option<MoverChange> {
        let name = self.movers.entries.at(mover).id.clone();
        let policy = self.movers.policies.get_mut(&name);
        let misses = &mut policy.copy_misses;

        // `reported` and `found_by_others` are reset when the mover succeeds, and when its quarantine expires
        // or ends. If `found_by_others` has already reached `reported`, this miss must be from before the
        // reset. Ignore it.
        if misses.found_by_others >= misses.reported {
            return None;
        }
        misses.found_by_others += 1;
        // The miss also counts as one of the mover's recent errors.
        policy.recent_results.add_error(cx.config.quarantine.window, cx.now.mono);

        // Missed copies cause a quarantine even if `quarantine_errors` is 0. In the trial phase, one miss is
        // enough.
        let max_misses = match (policy.quarantine, cx.config.quarantine.errors) {
            // The mover is already in quarantine.
            (Some(Quarantine::Until(_)), _) => return None,
            (Some(Quarantine::Trial(_)), _) => 1,
            (None, 0) => DEFAULT_MAX_MISSES,
            (None, errors) => errors,
        };
        tracing::warn!(
            mover = %name,
            "this mover did not find a copy that another mover found; check that the archive is mounted on \
             this mover's host"
        );

        if misses.found_by_others < max_misses || !self.others_can_replace(mover) {
            return None;
        }
        self.movers.policies.get_mut(&name).quarantine_cause = QuarantineCause::MissedCopies;
        Some(self.movers.begin_quarantine(cx, &name))
    }
}
