//! Views for operators of the restores that wait for their copy. The copy is in cold storage, or in an
//! unavailable *old destination* (a destination of an earlier file system).

use std::time::Duration;

use coordinatool_base::duration;
use coordinatool_base::time::Wall;
use coordinatool_hsm_api::Reason;
use coordinatool_hsm_protocol::recall::DeferralCause;

/// How far the recall of a cold copy has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecallStage {
    /// The recall would exceed the daily limit of its destination.
    OverLimit,
    /// The daily limit allows the recall, but no mover has reported it as running yet.
    Starting,
    Running,
}

/// A restore that is set aside until a mover checks its cold copy again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecallWait {
    pub stage: RecallStage,
    pub cause: DeferralCause,
    /// The URL of the copy.
    pub location: String,
    pub bytes: u64,
    pub daily_limit_bytes: u64,
    /// The bytes that have been counted against `daily_limit_bytes` today.
    pub used_bytes: u64,
    pub next_day_at: Wall,
    pub next_check_at: Wall,
}

impl RecallWait {
    /// Returns the reason that the API shows.
    pub fn reason(&self, now: Wall) -> Reason {
        let Self { location, bytes, daily_limit_bytes, used_bytes, .. } = self;
        let left = |then: Wall| {
            duration::rough(Duration::from_nanos(then.0.saturating_sub(now.0).max(0).unsigned_abs()))
        };
        let next_check = left(self.next_check_at);

        if let DeferralCause::OldDestinationUnavailable { error } = &self.cause {
            let text = format!(
                "a mover cannot read the old copy of this recovered file: {error}; the next check is in \
                 {next_check}"
            );
            return Reason { kind: "old_destination".to_owned(), text, mover: None, until: None };
        }

        let (kind, state, until) = match self.stage {
            RecallStage::OverLimit => {
                let state = format!(
                    "its recall ({bytes} bytes) would exceed recall_limit: {used_bytes} of \
                     {daily_limit_bytes} bytes are used today, and the next day begins in {}",
                    left(self.next_day_at)
                );
                ("recall_limit", state, Some(self.next_day_at.0))
            }
            RecallStage::Starting => ("recall", "its recall is about to start".to_owned(), None),
            RecallStage::Running => {
                ("recall", "its recall is running, which can take hours".to_owned(), None)
            }
        };
        let text =
            format!("the copy {location} is in cold storage, and {state}; the next check is in {next_check}");
        Reason { kind: kind.to_owned(), text, mover: None, until }
    }
}

/// The numbers of recalls, for metrics and alerts.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RecallSummary {
    /// Restores whose recall is starting or running, or has ended since the last check.
    pub recalling: u64,
    /// Restores that wait because of a daily limit.
    pub over_limit: u64,
    /// The recalls that were permitted since the daemon started.
    pub permitted: u64,
    pub permitted_bytes: u64,
    /// The bytes that count against today's limit, by destination.
    pub used_bytes: Vec<(String, u64)>,
}
