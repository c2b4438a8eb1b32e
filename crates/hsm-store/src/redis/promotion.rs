//! Lets a starting daemon wait while the Sentinels replace the master.

use std::fmt::Display;
use std::io;
use std::time::{Duration, Instant};

use super::connect_error::ConnectError;
use super::endpoint::Endpoint;
use super::error::RedisError;
use super::lease::LeaseError;
use super::link_threads::SENTINEL_POLL_INTERVAL;
use crate::StoreError;

/// How long to wait for a new master. This is twice the default of `down-after-milliseconds`, the time after
/// which a Sentinel considers a master down.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(60);

/// An error that may come from the loss of the master.
pub trait MasterLoss: Display {
    /// Returns whether the error means that the master has failed or was replaced. The operation may then
    /// succeed on the next master.
    fn is_master_lost(&self) -> bool;
}

impl MasterLoss for ConnectError {
    fn is_master_lost(&self) -> bool {
        match self {
            Self::MasterReplaced(_) => true,
            Self::Master { cause, .. } => matches!(**cause, Self::Io(_) | Self::IsReplica),
            _ => false,
        }
    }
}

impl MasterLoss for RedisError {
    fn is_master_lost(&self) -> bool {
        // `InvalidData` is a reply that cannot be parsed.
        matches!(self, Self::Io(error) if error.kind() != io::ErrorKind::InvalidData)
    }
}

impl MasterLoss for StoreError {
    fn is_master_lost(&self) -> bool {
        let Self::Io { source, .. } = self else { return false };
        source.get_ref().and_then(|cause| cause.downcast_ref()).is_some_and(RedisError::is_master_lost)
    }
}

impl MasterLoss for LeaseError {
    fn is_master_lost(&self) -> bool {
        match self {
            Self::Connect(error) => error.is_master_lost(),
            Self::Redis(error) => error.is_master_lost() || error.code() == Some("READONLY"),
            Self::NotMaster => true,
            Self::NotPermitted(_) | Self::Store(_) => false,
        }
    }
}

/// Tracks how long one operation may still wait for the Sentinels to promote a new master.
#[derive(Debug, Default)]
pub struct PromotionWait {
    /// Set by the first error.
    deadline: Option<Instant>,
}

impl PromotionWait {
    /// Returns whether to repeat the operation that has failed with `error`, and pauses before a retry. An
    /// operation is repeated only if Sentinels are in use and the master was lost, and only for
    /// `PROMOTION_TIMEOUT` after the first error.
    pub fn pause_for_retry(&mut self, server: &Endpoint, error: &impl MasterLoss) -> bool {
        if !server.uses_sentinels() || !error.is_master_lost() {
            return false;
        }

        if self.deadline.is_none() {
            tracing::warn!(
                event = "redis_awaiting_master",
                "{error}; waiting up to {} s for the Sentinels to promote another master",
                PROMOTION_TIMEOUT.as_secs()
            );
        }
        let deadline = *self.deadline.get_or_insert(Instant::now() + PROMOTION_TIMEOUT);

        std::thread::sleep(SENTINEL_POLL_INTERVAL);
        Instant::now() < deadline
    }
}
