//! Checks that only one mover with a valid lease works on a request or a file at a time.

use std::collections::BTreeSet;

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_sim_common::violation::Result;

use super::mover::Attempt;
use super::world::World;
use super::{Check, Exemption};

/// The initial state of the current daemon process.
#[derive(Debug, Default)]
pub(super) struct BootState {
    /// The start time, in nanoseconds.
    at: u64,
    /// The requests recovered from the store.
    held: BTreeSet<RequestKey>,
}

impl World {
    /// Records the start of a daemon and the requests that it recovered.
    pub(super) fn record_boot(&mut self, held: BTreeSet<RequestKey>) {
        self.boot_state = BootState { at: self.now, held };
    }

    /// Returns the first daemon process whose dispatches the current process has a record of. Without a
    /// store, a new process has no record of the work of movers that have not reconnected yet.
    pub(super) fn known_since(&self) -> u64 {
        if self.scenario.store { self.assignments_lost_boot } else { self.boots }
    }

    /// Checks that no mover with a valid lease is doing conflicting work when `mover` begins `item`.
    pub(super) fn check_exclusive_begin(&self, mover: usize, item: &ActionItem) -> Result {
        let now = self.clock().mono;
        let since = self.known_since();
        for (number, other) in self.movers.iter().enumerate() {
            if !other.lease_holds(now) {
                continue;
            }

            if number != mover && other.has_running_work(since) {
                Check::NoConflictAtBegin.reached();
            }
            let conflict = other.conflicts_with(item, since);
            Exemption::ConflictAfterLostAssignments
                .count_if(conflict.is_none() && other.conflicts_with(item, 0).is_some());
            if let Some(key) = conflict
                && !Exemption::ConflictWithCompletedRequest.count_if(self.is_over(&key))
            {
                return Err(Check::NoConflictAtBegin.violated(format!(
                    "mover{mover} begins {} {} while mover{number} works on {key}",
                    item.action,
                    item.key()
                )));
            }

            if number != mover {
                self.check_settle_time(mover, number, item)?;
            }
        }
        Ok(())
    }

    /// Returns whether the request has completed at the MDT.
    ///
    /// A mover that was paused in the meantime may still claim the request from a restarted daemon. Such a
    /// claim only wastes work, and other requests need not wait for the completed request.
    fn is_over(&self, key: &RequestKey) -> bool {
        let mut entries = self.fs.ledger().filter(|e| e.fid == key.fid && e.cookie == key.cookie).peekable();
        entries.peek().is_some() && entries.all(|entry| entry.status.is_final())
    }

    /// Checks that after redis lost the assignments, the daemon gives movers time to claim a recovered
    /// request before it dispatches the request again.
    fn check_settle_time(&self, mover: usize, other: usize, item: &ActionItem) -> Result {
        let key = item.key();
        let dispatched = self.dispatched_at.get(&key).copied().unwrap_or(0);
        let is_recovered_from_redis = self.scenario.redis && self.boot_state.held.contains(&key);
        if !is_recovered_from_redis || dispatched < self.boot_state.at {
            return Ok(());
        }

        Check::RecoveredRequestWaitsForClaims.reached();
        let settled = self.boot_state.at + self.scenario.config.settle.as_nanos() as u64;
        if dispatched >= settled || self.movers[other].conflicts_with(item, 0) != Some(key) {
            return Ok(());
        }
        Err(Check::RecoveredRequestWaitsForClaims.violated(format!(
            "mover{mover} begins {} {key} while mover{other} works on it: the request was \
                 recovered from the store and dispatched only {} ms after the daemon started",
            item.action,
            (dispatched - self.boot_state.at) / 1_000_000
        )))
    }

    /// Checks that no other mover has begun a request that `mover` continues to work on.
    pub(super) fn check_exclusive_progress(&self, mover: usize, attempt: &Attempt) -> Result {
        let now = self.clock().mono;
        let since = self.known_since();
        if !attempt.begun
            || Exemption::WorkAfterAcknowledgedCancel.count_if(attempt.cancel_acked)
            || Exemption::WorkOfLostAssignment.count_if(attempt.boot < since)
        {
            return Ok(());
        }
        let item = &attempt.item;
        for (number, other) in self.movers.iter().enumerate() {
            if number == mover || !other.lease_holds(now) {
                continue;
            }

            if other.has_running_work(since) {
                Check::NoConflictAtProgress.reached();
            }
            // Compare only the request key, because a restore may overlap an archive of the same file in
            // either order.
            if let Some(key) = other.conflicts_with(item, since).filter(|key| *key == item.key()) {
                return Err(Check::NoConflictAtProgress.violated(format!(
                    "mover{mover} continues {} {key}, which mover{number} has begun",
                    item.action
                )));
            }
        }
        Ok(())
    }
}
