//! Defers a restore whose copy cannot be read yet: gives the request back to the daemon, without a reconnect.
//!
//! A deferral needs no acknowledgment. If the connection breaks, the next `ehlo` does not claim the request,
//! and the daemon takes the request back for that reason. An older daemon ignores deferrals. The mover
//! detects such a daemon from its reply to the report, and then reconnects.

use coordinatool_base::time::Mono;

use super::{RECONNECT_DELAY, Shim};
use crate::action::RequestKey;
use crate::recall::DeferredRestore;

/// The deferrals since the last `ehlo`.
#[derive(Debug, Default)]
pub(super) struct Deferrals {
    unsent: Vec<DeferredRestore>,
    has_sent_any: bool,
    are_ignored_by_daemon: bool,
}

impl Deferrals {
    /// Drops the deferral of a request that the daemon has taken away. Otherwise the deferral would apply to
    /// the request's next attempt.
    pub(super) fn forget(&mut self, key: &RequestKey) {
        self.unsent.retain(|restore| restore.key() != *key);
    }

    pub(super) fn are_all_sent(&self) -> bool {
        self.unsent.is_empty()
    }
}

impl Shim {
    /// Returns whether the daemon takes deferred restores back, as far as the mover knows.
    pub fn can_defer(&self) -> bool {
        self.lease.until().is_some() && !self.deferrals.are_ignored_by_daemon
    }

    /// Ends the attempt at a restore whose copy cannot be read yet. The caller must send a report with
    /// [`Self::take_deferrals`] as soon as [`Self::has_deferrals_to_send`] is true.
    pub fn defer(&mut self, now: Mono, restore: DeferredRestore) {
        if !self.can_defer() {
            return self.return_to_daemon(now, restore.key());
        }
        if self.in_flight.forget(&restore.key()).is_some() {
            self.deferrals.unsent.push(restore);
        }
    }

    pub fn has_deferrals_to_send(&self) -> bool {
        self.is_ready() && !self.deferrals.are_all_sent()
    }

    /// Returns the `cold_restores` of the next report.
    pub fn take_deferrals(&mut self) -> Vec<DeferredRestore> {
        if !self.has_deferrals_to_send() {
            return Vec::new();
        }
        self.deferrals.has_sent_any = true;
        std::mem::take(&mut self.deferrals.unsent)
    }

    /// Handles a reply which shows that the daemon ignores deferrals. The mover reconnects to give back the
    /// deferred requests, which that daemon still counts as running.
    pub(super) fn daemon_ignores_deferrals(&mut self, now: Mono) {
        let ignored = Deferrals { are_ignored_by_daemon: true, ..Deferrals::default() };
        let earlier = std::mem::replace(&mut self.deferrals, ignored);
        if earlier.has_sent_any || !earlier.are_all_sent() {
            self.reconnect_at = self.reconnect_at.or(Some(now + RECONNECT_DELAY));
        }
    }
}
