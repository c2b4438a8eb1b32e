//! Tracks the investigation of requests that the MDT may have forgotten.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::index::Near;
use lustreapi_sys::Fid;

use super::queries::OpenQueries;
use crate::collections::{Deadlines, Recent, Window};
use crate::ids::Handle;

/// The maximum number of requests under investigation. Further requests stay queued until their next
/// keepalive.
const MAX_INVESTIGATIONS: usize = 16_384;
/// How long a resubmission or completion is retried while the MDT cannot accept it.
const GIVE_UP_AFTER: Duration = Duration::from_secs(7 * 86_400);

/// The current step in the investigation of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InvestigationStage {
    /// The MDT did not know the request. Query the file's state to see whether the action is still needed.
    CheckFileBeforeConfirming,
    /// The MDT did not know a request from a saved list. Check whether it is in the MDT's log.
    CheckLogForUnconfirmed,
    /// Send another keepalive to confirm that the MDT does not know the request.
    ConfirmLoss,
    /// The loss is confirmed. Query the file's state again to see whether the action is still needed.
    CheckFileAfterLoss,
    /// With failover, check that the MDT's log has a REMOVE for the file before resubmitting one.
    CheckLogBeforeResubmit,
    /// Wait for the MDT to deliver a restore again, until a timeout.
    AwaitRedelivery,
    /// The mover reported an error such as ENOENT that may have come from the MDT. Query the file's state to
    /// see whether the action is still needed.
    CheckFileAfterAttempt,
    /// A mover failed a restore. Send keepalives to see whether the MDT received the completion or still has
    /// the request.
    ConfirmErrorArrived,
    /// Resubmit the request.
    Resubmit,
    /// Resubmit an ARCHIVE that the MDT still has, and then end the old request.
    ReplaceArchive,
    /// Report success to the MDT for a REMOVE whose copy is gone.
    ReportRemoval,
}

/// The stages whose query is a keepalive.
pub(super) const KEEPALIVE_STAGES: [InvestigationStage; 3] = [
    InvestigationStage::ConfirmLoss,
    InvestigationStage::AwaitRedelivery,
    InvestigationStage::ConfirmErrorArrived,
];

/// The stages whose query is for the file's HSM state.
pub(super) const FILE_STATE_STAGES: [InvestigationStage; 3] = [
    InvestigationStage::CheckFileBeforeConfirming,
    InvestigationStage::CheckFileAfterLoss,
    InvestigationStage::CheckFileAfterAttempt,
];

/// The investigation of one request.
#[derive(Debug)]
pub(crate) struct Investigation {
    pub(super) stage: InvestigationStage,
    pub(super) since: Mono,
    pub(super) tries: u32,
    /// The MDT delivered the request again during a resubmission or a state query.
    pub(super) was_redelivered: bool,
    /// In the stage `ConfirmErrorArrived`, the MDT has already reported the request as unknown once.
    pub(super) was_unknown_once: bool,
    /// The errno that the mover reported.
    pub(super) status: i32,
    /// The mover that reported that error.
    pub(super) mover: String,
    /// This is the second failed attempt at the restore. If the MDT still has the restore, the coordinator
    /// itself reports the error to the MDT.
    pub(super) is_last_attempt: bool,
    /// The MDT did not know the restore when its mover completed it, so `status` does not show whether the
    /// file's copy exists.
    pub was_rejected: bool,
}

impl Investigation {
    /// Starts the investigation of a request that the MDT has probably forgotten.
    pub(crate) fn forgotten() -> Self {
        Self::new(InvestigationStage::CheckFileBeforeConfirming)
    }

    pub(super) fn new(stage: InvestigationStage) -> Self {
        Self {
            stage,
            since: Mono(0),
            tries: 0,
            was_redelivered: false,
            was_unknown_once: false,
            status: 0,
            mover: String::new(),
            is_last_attempt: false,
            was_rejected: false,
        }
    }
}

/// All requests under investigation.
#[derive(Debug, Default)]
pub(crate) struct Investigations {
    pub(super) by_request: BTreeMap<Handle, Investigation>,
    pub(super) next_query: Deadlines<Handle>,
    pub(super) open_queries: OpenQueries<Handle>,
    pub(super) recent_investigations: RecentInvestigations,
    pub(super) second_copytool: SecondCopytoolDetector,
}

/// An error that a mover has reported, and for which an investigation was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct InvestigatedError {
    pub fid: Fid,
    pub kind: Kind,
    /// If `true`, the suspected cause of the error is that the MDT evicted the mover. If `false`, the
    /// suspected cause is that the MDT did not know the request.
    pub may_be_evicted: bool,
}

impl Near for InvestigatedError {
    fn near(&self) -> u64 {
        self.fid.near()
    }
}

/// Errors that were investigated recently. If such an error occurs again, it is final. Otherwise a copytool
/// that always returns the error would be retried forever.
#[derive(Debug, Default)]
pub(crate) struct RecentInvestigations(Recent<InvestigatedError, Mono>);

impl RecentInvestigations {
    /// Records an error unless it was investigated within the last day. Returns whether it is new.
    pub(super) fn insert(&mut self, error: InvestigatedError, now: Mono) -> bool {
        const RETENTION: Duration = Duration::from_secs(86_400);
        let is_new = self.0.get(&error).is_none_or(|at| now.since(at) >= RETENTION);
        if is_new {
            self.0.add(error, now);
        }
        is_new
    }
}

/// Detects a second copytool on the same mount, by counting requests that were already done when one of our
/// movers started or completed them. Lustre sends every request to all copytools of a mount and does not
/// report their existence (obdclass/kernelcomm.c `libcfs_kkuc_group_put`).
#[derive(Debug, Default)]
pub(crate) struct SecondCopytoolDetector {
    recent: Window,
    last_warning: Option<Mono>,
}

impl SecondCopytoolDetector {
    /// Counts a request whose work had already been done when a mover tried to run it. Logs an error if there
    /// are many such requests.
    pub(super) fn count_request_done_elsewhere(&mut self, now: Mono) {
        if self.add(now) {
            tracing::error!(
                "several requests were already done when movers reached them; check whether another copytool \
                 is registered on the same mount. Lustre sends every request to both copytools, and \
                 unregisters both when one exits"
            );
        }
    }

    /// Counts a request whose work had already been done when a mover tried to run it. Returns whether to log
    /// a message. A message needs several such requests, because an MDT restart also causes a few.
    fn add(&mut self, now: Mono) -> bool {
        const COUNT_WINDOW: Duration = Duration::from_secs(600);
        const WARNING_THRESHOLD: u32 = 10;
        const WARNING_INTERVAL: Duration = Duration::from_secs(3600);
        self.recent.add(COUNT_WINDOW, now, true);
        let warned_recently = self.last_warning.is_some_and(|at| now.since(at) < WARNING_INTERVAL);
        let should_warn = !warned_recently && self.recent.counts(COUNT_WINDOW, now).1 >= WARNING_THRESHOLD;
        if should_warn {
            self.last_warning = Some(now);
        }
        should_warn
    }
}

impl Investigations {
    pub(super) fn is_full(&self) -> bool {
        self.by_request.len() >= MAX_INVESTIGATIONS
    }

    /// Returns whether the investigation is recent enough to keep retrying.
    pub(super) fn may_keep_retrying(&self, handle: Handle, now: Mono) -> bool {
        self.by_request
            .get(&handle)
            .is_some_and(|investigation| now.since(investigation.since) < GIVE_UP_AFTER)
    }

    pub(super) fn remove(&mut self, handle: Handle) {
        self.by_request.remove(&handle);
        self.next_query.clear(&handle);
        self.open_queries.withdraw(&handle);
    }

    /// Returns whether the MDT may have delivered the request again during the last query, and clears that
    /// mark.
    pub(super) fn take_redelivery(&mut self, handle: Handle) -> bool {
        self.by_request
            .get_mut(&handle)
            .is_some_and(|investigation| std::mem::take(&mut investigation.was_redelivered))
    }

    /// Closes the open query of a request if it is in one of `stages`, and returns its stage. Returns `None`
    /// if the reply belongs to another or an older query.
    pub(super) fn close_query(
        &mut self,
        handle: Handle,
        number: u64,
        stages: &[InvestigationStage],
    ) -> Option<InvestigationStage> {
        let stage = self
            .by_request
            .get(&handle)
            .map(|investigation| investigation.stage)
            .filter(|stage| stages.contains(stage))?;
        self.open_queries.take(&handle, number).map(|()| stage)
    }

    pub(super) fn check(&self) {
        assert!(
            self.by_request
                .keys()
                .all(|handle| self.next_query.is_set(handle) != self.open_queries.get(handle).is_some()),
            "each investigated request must have either a timer or an open query"
        );
        assert_eq!(
            self.by_request.len(),
            self.next_query.len() + self.open_queries.len(),
            "number of timers and open queries"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_copytool_is_detected_and_reported_once_per_hour() {
        let mut second_copytool = SecondCopytoolDetector::default();
        let mut at = |second: u64| second_copytool.add(Mono(second * 1_000_000_000));
        assert!((0..9).all(|second| !at(second)));
        assert!(!at(700), "the earlier requests have left the window");
        let warnings: Vec<u64> = (701..720).filter(|second| at(*second)).collect();
        assert_eq!(warnings, [709]);
        assert_eq!((4400..4420).filter(|second| at(*second)).count(), 1);
    }
}
