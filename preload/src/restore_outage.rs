//! Limits how long the readers of released files wait while Lustre fails the temporary files of their restores.
//!
//! A restarted MDT refuses new files with ERANGE until one OST is back (lod_qos.c `lod_qos_prep_create`), which happens in
//! each failover of a server that has both. A client also loses its temporary files when it is evicted. In both
//! cases, the copytool would fail the user's read.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coordinatool_base::time::Mono;

/// The pause before a failed restore goes back to the daemon.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(2);
/// After this time the restores fail, because a copytool can have another reason for ERANGE. It is longer than Lustre's
/// recovery of an OST with default timeouts.
const MAX_OUTAGE: Duration = Duration::from_secs(1200);
/// A fault after a pause of this length starts a new outage.
const MIN_PAUSE: Duration = Duration::from_secs(300);

/// The times of the first and the last fault, in nanoseconds since boot. All zeros is the initial state.
#[derive(Debug, Default)]
#[repr(C)]
pub(crate) struct RestoreOutage {
    first: AtomicU64,
    last: AtomicU64,
}

impl RestoreOutage {
    /// Records a failed restore, and returns whether it may be tried again.
    pub(crate) fn record_fault(&self, now: Mono) -> bool {
        // `first` is stored before `last`, so that no other thread sees the start of the previous outage.
        let last = self.last.load(Ordering::Acquire);
        if last == 0 || now.since(Mono(last)) >= MIN_PAUSE {
            self.first.store(now.0, Ordering::Release);
        }
        self.last.store(now.0, Ordering::Release);
        now.since(Mono(self.first.load(Ordering::Acquire))) < MAX_OUTAGE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_outage_has_a_time_limit() {
        let outage = RestoreOutage::default();
        let at = |minute: u64| outage.record_fault(Mono(1) + Duration::from_secs(minute * 60));
        assert!((0..20).all(at));
        assert!(!(20..60).any(at));
        assert!(at(70));
    }
}
