//! A daemon's observation of the lease record in redis.

use std::time::Duration;

use coordinatool_base::time::Mono;

use super::records::{self, Lease};

/// The longest time that is accepted from a record, so that a damaged record cannot block a takeover forever.
const MAX_RECORDED_TIME: Duration = Duration::from_secs(24 * 3600);

/// The lease record as it was last read.
#[derive(Debug, Clone)]
pub(super) struct SeenLease {
    pub process: String,
    pub text: Option<String>,
    /// `None` if the record is missing or cannot be parsed. Another daemon may still be active in that case,
    /// so the lease does not count as released.
    pub lease: Option<Lease>,
    /// When this content of the record was first read from this redis process. The record was written before
    /// that time.
    pub first_seen: Mono,
    /// The record was written after this time. It is unknown for the first record that is read from a redis
    /// process.
    pub written_after: Option<Mono>,
    /// When the latest read was sent.
    last_read: Mono,
}

impl SeenLease {
    /// Combines the previous observation with the result of a read that was sent at `sent`.
    pub(crate) fn update(
        old: Option<Self>,
        process: String,
        text: Option<String>,
        sent: Mono,
        now: Mono,
    ) -> Self {
        let old = old.filter(|old| old.process == process);
        match old {
            Some(old) if old.text == text => Self { last_read: sent, ..old },
            old => Self {
                lease: text.as_deref().and_then(records::parse),
                written_after: old.map(|old| old.last_read),
                first_seen: now,
                last_read: sent,
                process,
                text,
            },
        }
    }

    /// Returns the lease if its holder wrote it to this redis process. Any other process has only a copy, and
    /// may lack the holder's later writes.
    pub(crate) fn written_to_this_redis(&self) -> Option<&Lease> {
        self.lease.as_ref().filter(|lease| lease.redis_process == self.process)
    }

    /// Returns the time by which the holder will have stopped serving if it does not renew the lease.
    pub(crate) fn expiry(&self, own_timeout: Duration) -> Mono {
        let holders_timeout =
            self.lease.as_ref().map_or(Duration::ZERO, |lease| recorded_time(lease.timeout_ms));
        self.first_seen + own_timeout.max(holders_timeout)
    }
}

/// Converts milliseconds from a record.
pub(super) fn recorded_time(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds).min(MAX_RECORDED_TIME)
}
