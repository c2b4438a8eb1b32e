//! The rules for the redis store of a failover term.
//!
//! A successor can read only redis, so a term must not act on changes that are only on its local disk. The
//! term therefore ends as soon as redis falls behind. The store then saves a snapshot of all requests in the
//! spill and does not write to redis again. If the same daemon serves the next term, that term replays the
//! snapshot.

use std::time::Duration;

use super::error::RedisError;
use super::meta::Meta;
use super::store::RedisStore;
use crate::Tenure;

/// How often an idle store checks whether its tenure has ended.
pub(super) const TENURE_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The reason that is logged when the term ends for a cause outside the store.
pub(super) const TERM_ENDED: &str = "this daemon is no longer active";

impl RedisStore {
    /// Limits the store to a failover term. Call this before the recovery.
    #[must_use]
    pub fn with_tenure(mut self, tenure: Option<Tenure>) -> Self {
        self.tenure = tenure;
        self
    }

    pub(super) fn term_has_ended(&self) -> bool {
        self.tenure.as_ref().is_some_and(|tenure| !tenure.is_valid())
    }

    /// Ends the term unless the redis server with this `run_id` granted the term's lease. The store and the
    /// election use separate connections, so the store can reach a new master while the lease is still from
    /// the old master.
    pub(super) fn check_master_of_lease(&self, run_id: Option<&str>) -> Result<(), RedisError> {
        match &self.tenure {
            Some(tenure) if !run_id.is_some_and(|run_id| tenure.was_granted_by(run_id)) => {
                tenure.end();
                Err(std::io::Error::other(
                    "this redis server is not the master that granted this daemon's lease",
                )
                .into())
            }
            _ => Ok(()),
        }
    }

    /// Returns whether redis has every assignment of the previous term, even if that term did not end
    /// cleanly.
    pub(super) fn previous_term_is_intact(&self, meta: &Meta) -> bool {
        meta.canary && self.tenure.as_ref().is_some_and(Tenure::began_intact)
    }

    /// Returns the lowest generation that this run may use. A failover term uses its epoch, so that its
    /// generation is higher than that of any outdated term.
    pub(super) fn first_generation(&self) -> u64 {
        self.tenure.as_ref().map_or(0, |tenure| tenure.epoch().0)
    }
}
