//! The coordinator's part in a takeover (`failover on`): it delays the dispatch of recovered requests only
//! while a mover may be running them.
//!
//! Each mover that asks for work is listed in the store. If the store may have lost assignments, the
//! recovered requests are held until every listed mover has reconnected and claimed its requests, and at most
//! for `settle_ms`.

use std::collections::BTreeSet;
use std::sync::Arc;

use coordinatool_hsm_protocol::failover::Leadership;

use super::Coordinator;
use super::timers::CoordinatorTimer;
use crate::effect::Effects;
use crate::ids::MoverId;

/// The name prefix of the store records that list the movers.
const RECORD_PREFIX: &str = "mover/";

/// The movers that the store lists.
#[derive(Debug, Default)]
pub(super) struct ListedMovers {
    stored: BTreeSet<Arc<str>>,
    /// The movers of the previous term that have not reconnected yet.
    awaited: BTreeSet<Arc<str>>,
    /// The store may have lost the assignments of requests to movers, for example during a failover.
    store_is_suspect: bool,
}

impl ListedMovers {
    /// Loads a store record. Returns `false` if it is of another kind.
    pub(super) fn recover(&mut self, name: &str) -> bool {
        let Some(id) = name.strip_prefix(RECORD_PREFIX) else { return false };
        self.stored.insert(id.into());
        self.awaited.insert(id.into());
        true
    }

    /// Deletes the record of a mover that can no longer have requests.
    pub(super) fn forget(&mut self, id: &str, effects: &mut Effects) {
        if self.stored.remove(id) {
            effects.record(format!("{RECORD_PREFIX}{id}"), None);
        }
    }

    /// Deletes the records of the movers that have not reconnected.
    pub(super) fn forget_awaited(&mut self, effects: &mut Effects) {
        for id in std::mem::take(&mut self.awaited) {
            self.forget(&id, effects);
        }
    }
}

impl Coordinator {
    /// Makes this the coordinator of the active daemon for one term (`failover on`). Remove requests are held
    /// until [`crate::Event::AllowRemoves`]. `intact` means that the store has every assignment that a mover
    /// has received. Must be called before the first event, along with [`Self::read_store_first`].
    pub fn lead(&mut self, leadership: Leadership, intact: bool) {
        self.cx.leadership = Some(leadership);
        self.cx.removes_held = true;
        self.listed_movers.store_is_suspect = !intact;
    }

    /// Handles the store record which shows that the previous daemon stopped before its movers had claimed
    /// their requests. With failover, the movers then get a new claim period. They get it even if the store
    /// has no requests, because lost requests are adopted from the MDTs later.
    pub(super) fn inherit_hold(&mut self) {
        self.listed_movers.store_is_suspect |= self.cx.leadership.is_some();
    }

    /// Starts to wait until the movers that the store lists have reconnected. Called after the store has been
    /// read.
    pub(super) fn await_listed_movers(&mut self, effects: &mut Effects) {
        // The store may have lost not only assignments, but also requests. When those requests are adopted
        // from an MDT's listing, they must also wait for the movers' claims.
        if self.listed_movers.store_is_suspect {
            self.begin_claim_period(effects);
        }
        if !self.listed_movers.awaited.is_empty() {
            self.timers.set(CoordinatorTimer::ListedMovers, self.cx.now.mono + self.cx.config.settle);
        }
    }

    /// Ends the wait of the recovered requests if this mover was the last one that had not reconnected. The
    /// mover's claims must have been processed.
    pub(super) fn mover_has_claimed(&mut self, mover: MoverId, effects: &mut Effects) {
        let awaited = &mut self.listed_movers.awaited;
        let was_last = awaited.remove(&self.dispatch.movers.at(mover).id) && awaited.is_empty();
        // End the claim period early only with failover. A daemon without failover does not maintain the list
        // of movers, so the list may be incomplete.
        if was_last && self.cx.leadership.is_some() && self.timers.is_set(&CoordinatorTimer::ClaimPeriod) {
            self.timers.clear(&CoordinatorTimer::ClaimPeriod);
            self.end_claim_period(effects);
        }
    }

    /// Lists a mover in the store before it gets its first request.
    pub(super) fn list_mover(&mut self, mover: MoverId, effects: &mut Effects) {
        let entry = self.dispatch.movers.at(mover);
        if self.cx.leadership.is_some()
            && entry.host.is_some()
            && self.listed_movers.stored.insert(entry.id.clone())
        {
            effects.record(format!("{RECORD_PREFIX}{}", entry.id), Some("1".to_owned()));
        }
    }

    pub(super) fn allow_removes(&mut self, allowed: bool) {
        self.cx.removes_held = !allowed;
        self.cx.hold_changed_at = self.cx.now.mono;
        self.dispatch.wake_everyone();
    }
}
