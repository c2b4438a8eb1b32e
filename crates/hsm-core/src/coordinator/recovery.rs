//! Recovers requests and records from the store after a restart.
//!
//! A mover *claims* a request by listing it in its `ehlo` as one that it is still running. The *claim period*
//! is the time after the start (`settle_ms`) that movers get to do so.

use coordinatool_hsm_protocol::action::{ActionItem, Kind};
use coordinatool_hsm_protocol::message::Lock;
use coordinatool_hsm_protocol::store_op::{SETTLING, StoreOp};

use super::Coordinator;
use super::operator_commands::LOCKED;
use super::persistence::take_unconfirmed_mark;
use super::timers::CoordinatorTimer;
use crate::dispatch::QueuePosition;
use crate::effect::Effects;
use crate::ids::Handle;
use crate::table::{ASSIGNMENT_STORED, CLAIMED_BY_MOVER, MAY_PREDATE_DAEMON, STORED, UNCONFIRMED_BY_MDT};

impl Coordinator {
    /// Admits requests from the store. An assigned request stays with its mover, which gets a full grace
    /// period to reconnect. The other requests are queued in their original order.
    ///
    /// `may_be_outdated` means that movers may be running requests that the store lists as unassigned. Those
    /// requests are then held back for `settle_ms` instead of being queued, so that their movers can claim
    /// them.
    pub(super) fn recover_requests(
        &mut self,
        requests: Vec<(ActionItem, Option<String>)>,
        may_be_outdated: bool,
        effects: &mut Effects,
    ) {
        // The requests got no keepalives while the daemon was down.
        self.mdt.keep_alive_soon(&self.cx);

        // An outdated store can lack assignments, so a mover may be running a request that the store lists as
        // unassigned. That request would run twice if it were dispatched before the mover has had time to
        // claim it.
        let must_await_claims = may_be_outdated && !self.cx.config.settle.is_zero();
        if must_await_claims && !requests.is_empty() {
            self.begin_claim_period(effects);
        }

        for (item, mover) in requests {
            let Some(handle) = self.insert_recovered(item, effects) else { continue };

            // The request may have completed long ago, and a restarted MDT may have reused its cookie.
            if may_be_outdated {
                self.mdt.distrust_cookie(&self.cx, handle);
            }

            match mover {
                Some(mover) if !mover.is_empty() => self.recovered_running(handle, &mover),
                _ if must_await_claims => self.cx.table.hold_for_claims(handle),
                _ => self.queue_again(handle, QueuePosition::Back, effects),
            }
        }
    }

    /// Adds a request from the store to the table, without queuing it. Returns `None` for a cancel or a
    /// duplicate.
    ///
    /// A cancel is also deleted from the store.
    fn insert_recovered(&mut self, mut item: ActionItem, effects: &mut Effects) -> Option<Handle> {
        let key = item.key();
        let Some(kind) = Kind::of(item.action) else {
            tracing::error!(
                %key,
                "dropping a cancel found in the store: the store should contain only requests"
            );
            effects.store.push(StoreOp::Remove { key });
            return None;
        };
        if self.cx.table.find(key).is_some() {
            tracing::warn!(%key, "store contains this request twice; ignoring the duplicate");
            self.cx.counts.duplicates += 1;
            return None;
        }

        // Keep the stored time of admission if there is one. New requests must get later timestamps.
        if item.timestamp <= 0 {
            item.timestamp = self.cx.next_timestamp();
        }
        self.cx.recovered_timestamp(item.timestamp);
        // The stored item also records whether the MDT has yet to confirm that the request exists.
        let is_unconfirmed = take_unconfirmed_mark(&mut item);

        // Look for another request with this cookie before `insert`. Afterwards, the lookup would return the
        // new request.
        let earlier = self.cx.table.find_by_cookie(key);
        let handle = self.insert(&item, kind);
        self.cx.table.set_flags(handle, STORED | MAY_PREDATE_DAEMON);
        self.cx.table.assign_flags(handle, UNCONFIRMED_BY_MDT, is_unconfirmed);

        // A restarted MDT may have given the cookie of `earlier` to the new request. If the new request is a
        // restore, a completion of `earlier` would swap the data of the two files.
        self.take_over_cookie(handle, earlier, effects);
        Some(handle)
    }

    /// Starts the period in which movers can claim recovered requests, unless it is running or disabled.
    pub(super) fn begin_claim_period(&mut self, effects: &mut Effects) {
        if !self.cx.config.settle.is_zero() && !self.timers.is_set(&CoordinatorTimer::ClaimPeriod) {
            self.timers.set(CoordinatorTimer::ClaimPeriod, self.cx.now.mono + self.cx.config.settle);
            effects.record(SETTLING.to_owned(), Some("1".to_owned()));
        }
    }

    fn recovered_running(&mut self, handle: Handle, name: &str) {
        let mover = self.dispatch.await_named(&mut self.cx, name);
        // Discard the effects: the store already has this assignment.
        self.start_on_mover(handle, mover, &mut Effects::default());
        self.cx.table.set_flags(handle, ASSIGNMENT_STORED);
        // The request was dispatched before the restart. The flag exempts it from the invariant that no
        // conflicting requests run for one file.
        self.cx.table.set_flags(handle, CLAIMED_BY_MOVER);
    }

    /// Returns whether a recovered request must be held back, because the store's assignments are unreliable
    /// and a mover may still claim it.
    pub(super) fn must_hold_for_claims(&self, handle: Handle) -> bool {
        self.timers.is_set(&CoordinatorTimer::ClaimPeriod) && self.cx.table.at(handle).has(MAY_PREDATE_DAEMON)
    }

    /// Ends the period in which movers can claim recovered requests.
    pub(super) fn end_claim_period(&mut self, effects: &mut Effects) {
        effects.record(SETTLING.to_owned(), None);
        self.cx.request_next_step();
    }

    /// Queues the recovered requests that were held back. Each goes to the front, newest first, so that they
    /// keep their order and precede later arrivals.
    pub(super) fn queue_unclaimed_slice(&mut self, budget: &mut usize, effects: &mut Effects) {
        if self.cx.table.awaiting_claim().is_empty() || self.timers.is_set(&CoordinatorTimer::ClaimPeriod) {
            return;
        }
        while *budget > 0 && !self.cx.table.awaiting_claim().is_empty() {
            *budget -= 1;
            let handle = self.cx.table.awaiting_claim().tail;
            self.detach_waiting(handle);
            self.queue_again(handle, QueuePosition::Front, effects);
        }
    }

    /// Loads the records that an earlier daemon process has stored. An unknown record was written by a newer
    /// version and stays in the store.
    pub(super) fn recovered_records(&mut self, records: Vec<(String, String)>) {
        for (name, value) in records {
            if let Some(mover) = self.dispatch.movers.recover_policy(&self.cx, &name, &value) {
                self.policy_changed(mover, None);
            } else if let Some(hold) = name.strip_prefix(super::holds::HOLD) {
                self.recover_hold(hold, &value);
            } else if name == LOCKED {
                tracing::warn!(
                    "dispatch is still locked from before the restart; run `ctool hsm unlock` to \
                         resume"
                );
                self.cx.lock = Lock::Locked;
            } else if name == SETTLING {
                self.inherit_hold();
            } else if !self.listed_movers.recover(&name)
                && !self.archive_usage.recover(&name)
                && !self.dispatch.recover_recall_budget(&name, &value)
                && !self.mdt.recover(&self.cx, &name, &value)
                && !self.dispatch.movers.recover(&self.cx, &name, &value)
            {
                tracing::warn!(name, value, "ignoring a store record that this version does not recognize");
            }
        }
    }
}
