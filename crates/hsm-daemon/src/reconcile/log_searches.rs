//! The state that lasts from one search for forgotten requests ([`coordinatool_hsm_core::forgotten`]) to the next.
//!
//! Every reconciliation that reads `hsm.actions` includes a search. Readers may be waiting for a forgotten restore,
//! so there are also searches between the reconciliations.

use std::time::{Duration, Instant};

use coordinatool_hsm_core::forgotten::ForgottenRequests;
use coordinatool_hsm_protocol::action::ActionItem;

use super::Reconciler;
use super::forgotten_restores::{RepairThread, SearchedRestores};
use super::schedule::{self, SearchReason};
use super::session::Session;

#[derive(Debug)]
pub(super) struct LogSearches {
    forgotten: ForgottenRequests,
    /// `None` without Lustre.
    repair_thread: Option<RepairThread>,
    pub next_at: Instant,
    next_reason: SearchReason,
    /// The number of predecessors that had been added when all MDTs were last searched.
    searched_predecessors: u64,
    has_failed: bool,
}

impl LogSearches {
    pub(super) fn new(reconciler: &Reconciler, first_at: Instant) -> Self {
        let repair_thread = reconciler.mount.clone().and_then(|mount| {
            RepairThread::start(reconciler.clone(), mount)
                .inspect_err(|error| {
                    tracing::error!("cannot start the thread that repairs restores: {error}")
                })
                .ok()
        });
        Self {
            forgotten: ForgottenRequests::default(),
            repair_thread,
            next_at: first_at,
            next_reason: SearchReason::Routine,
            searched_predecessors: 0,
            has_failed: false,
        }
    }

    /// Returns whether the search that is due has to run. `interval` is `reconcile_interval_sec`.
    ///
    /// `reconcile_command` can be costly, so it runs more often than configured only for a request in doubt.
    pub(super) fn is_needed(&self, reconciler: &Reconciler, interval: Duration) -> bool {
        if self.next_reason == SearchReason::Confirmation || reconciler.state.lock().is_repairing_restores {
            return true;
        }
        // While a predecessor is registered, the reconciliations do not read `hsm.actions` from the observers.
        let has_new_predecessor = reconciler.predecessors.additions() > self.searched_predecessors;
        reconciler.observers().is_some() && (!interval.is_zero() || has_new_predecessor)
    }

    /// Schedules the next search, because the one that is due is not needed.
    pub(super) fn postpone(&mut self) {
        self.next_at = Instant::now() + schedule::MIN_SEARCH_PAUSE;
    }

    /// Takes a listing that was read to its end. Returns the archives to resubmit.
    pub(super) fn record(&mut self, session: &mut Session) -> Vec<ActionItem> {
        let Some(search) = session.finish_search(&mut self.forgotten) else { return Vec::new() };
        self.has_failed = false;
        if let Some(predecessors) = search.searched_predecessors {
            self.searched_predecessors = predecessors;
        }

        // Every listing of a busy MDT has new suspects, so those of a confirmation wait for the next search.
        let was_confirming = self.next_reason == SearchReason::Confirmation && session.began >= self.next_at;
        self.next_reason = if search.findings.has_unconfirmed_suspects && !was_confirming {
            SearchReason::Confirmation
        } else {
            SearchReason::Routine
        };
        self.next_at =
            Instant::now() + schedule::search_pause(self.next_reason, search.records, search.reading_time);

        if let Some(thread) = &self.repair_thread {
            thread.notice(SearchedRestores {
                suspects: search.findings.restores,
                log: search.findings.log,
                loop_period: search.loop_period,
                listing_began: session.began,
            });
        }
        search.findings.archives
    }

    /// Logs the first of several failures in a row. The reconciliations raise the alert for a source that fails.
    pub(super) fn record_failure(&mut self, error: &dyn std::error::Error, reading_time: Duration) {
        if !std::mem::replace(&mut self.has_failed, true) {
            tracing::warn!(
                event = "search_failed",
                "cannot search the MDTs' logs for forgotten requests: {error}"
            );
        }
        self.next_at = Instant::now() + schedule::search_pause(SearchReason::Retry, 0, reading_time);
    }
}
