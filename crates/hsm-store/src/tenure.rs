//! The time limit of a failover term, shared by the threads that must respect it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::failover::Epoch;
use coordinatool_system::clock::Clock;

/// The deadline of a term that has ended.
const ENDED: u64 = 0;

/// A term's right to write to redis and to send messages. Once the tenure has ended, it never becomes valid
/// again.
///
/// The daemon compares the tenure's deadline with the clock directly before each write. A process that
/// resumes after a pause therefore cannot act, even before its election has noticed that the lease has
/// expired.
#[derive(Debug, Clone)]
pub struct Tenure(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    epoch: Epoch,
    intact: bool,
    redis_process: String,
    clock: Clock,
    valid_until: AtomicU64,
    /// The highest epoch that a mover has reported, if it is higher than this term's epoch. Otherwise 0.
    superseded_by: AtomicU64,
    store_failure: OnceLock<String>,
}

impl Tenure {
    /// `intact` means that redis has every assignment that a mover has received. `redis_process` identifies
    /// the master that granted the lease.
    pub fn new(epoch: Epoch, intact: bool, redis_process: String, clock: Clock, valid_until: Mono) -> Self {
        let valid_until = AtomicU64::new(valid_until.0);
        Self(Arc::new(Shared {
            epoch,
            intact,
            redis_process,
            clock,
            valid_until,
            superseded_by: AtomicU64::new(0),
            store_failure: OnceLock::new(),
        }))
    }

    pub fn epoch(&self) -> Epoch {
        self.0.epoch
    }

    pub fn began_intact(&self) -> bool {
        self.0.intact
    }

    /// Returns whether the redis server with this `run_id` granted the lease.
    pub fn was_granted_by(&self, run_id: &str) -> bool {
        self.0.redis_process.split('/').next() == Some(run_id)
    }

    /// Returns whether the term may still act. After the first `false`, every later call also returns
    /// `false`. A late [`Self::extend`] on another thread cannot make the term valid again.
    pub fn is_valid(&self) -> bool {
        let valid = self.0.clock.now().mono.0 < self.0.valid_until.load(Ordering::SeqCst);
        if !valid {
            self.end();
        }
        valid
    }

    /// Moves the deadline, unless the term has ended.
    pub fn extend(&self, valid_until: Mono) {
        if self.is_valid() {
            // The update fails only if another thread has just ended the term.
            let _ = self.0.valid_until.try_update(Ordering::SeqCst, Ordering::SeqCst, |old| {
                if old == ENDED { None } else { Some(valid_until.0) }
            });
        }
    }

    pub fn end(&self) {
        self.0.valid_until.store(ENDED, Ordering::SeqCst);
    }

    /// Ends the term because the store cannot keep redis up to date. Records `cause` for
    /// [`Self::store_failure`], unless the term had already ended.
    pub fn end_for_store(&self, cause: String) {
        if self.is_valid() {
            self.0.store_failure.get_or_init(|| cause);
        }
        self.end();
    }

    /// Returns why the store has ended the term, if it has.
    pub fn store_failure(&self) -> Option<&str> {
        self.0.store_failure.get().map(String::as_str)
    }

    /// Handles an epoch that a mover has reported. Ends this term if the epoch belongs to a later term.
    pub fn mover_has_seen(&self, epoch: Epoch) {
        if self.epoch() < epoch && epoch <= Epoch::MAX_FROM_MOVER {
            self.0.superseded_by.fetch_max(epoch.0, Ordering::SeqCst);
            self.end();
        }
    }

    /// Returns the later epoch that a mover has reported.
    pub fn superseded_by(&self) -> Option<Epoch> {
        Epoch::checked(self.0.superseded_by.load(Ordering::SeqCst))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn tenure(valid_until: Mono) -> Tenure {
        Tenure::new(
            Epoch(10),
            true,
            "run/replication".to_owned(),
            Clock::starting(Duration::from_millis(1)),
            valid_until,
        )
    }

    #[test]
    fn an_expired_tenure_cannot_be_extended() {
        let expired = tenure(Mono(1));
        expired.extend(Mono::MAX);
        assert!(!expired.is_valid());
        let ended = tenure(Mono::MAX);
        assert!(ended.is_valid());
        ended.clone().end();
        ended.extend(Mono::MAX);
        assert!(!ended.is_valid());
    }

    #[test]
    fn only_the_master_of_the_lease_has_granted_the_tenure() {
        for (run_id, has_granted) in [("run", true), ("ru", false), ("replication", false), ("", false)] {
            assert_eq!(tenure(Mono::MAX).was_granted_by(run_id), has_granted, "{run_id}");
        }
    }

    #[test]
    fn only_a_plausible_later_epoch_ends_the_tenure() {
        for (seen, ends) in [(9, false), (10, false), (11, true), (u64::MAX, false)] {
            let tenure = tenure(Mono::MAX);
            tenure.mover_has_seen(Epoch(seen));
            assert_eq!((tenure.is_valid(), tenure.superseded_by()), (!ends, ends.then_some(Epoch(seen))));
        }
    }
}
