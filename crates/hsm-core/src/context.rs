//! State shared by all parts of the coordinator: the configuration, the time, the counters and the request
//! table.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_hsm_protocol::failover::Leadership;
use coordinatool_hsm_protocol::message::Lock;

use super::config::HsmConfig;
use super::counters::Counters;
use super::table::Table;

/// The maximum number of requests that background work handles in one step. Larger work is split into slices
/// of this size.
pub(super) const SLICE_SIZE: usize = 1024;

/// The state that the coordinator passes to each of its components with every call. It gives no access to the
/// other components.
#[derive(Debug)]
pub(super) struct Context {
    pub config: HsmConfig,
    /// Starts at 1 and is incremented by each configuration reload.
    pub config_version: u32,
    /// The value of `active_request_timeout` that was read from Lustre.
    pub lustre_timeout: Option<Duration>,
    pub now: Now,
    /// The operator's lock. Dispatch depends on [`Self::effective_lock`].
    pub lock: Lock,
    /// At least one hold, a named suspension of dispatch, is in effect.
    pub is_held: bool,
    pub store_full: bool,
    /// This daemon's term as the active daemon, if `failover` is on.
    pub leadership: Option<Leadership>,
    /// Remove requests must stay queued, because another active daemon may have dispatched them.
    pub removes_held: bool,
    /// When `removes_held` last changed. A check of a REMOVE that was sent to the MDT before this time is
    /// outdated: while removes were held, a mover of another active daemon may have completed the REMOVE.
    pub hold_changed_at: Mono,
    pub table: Table,
    pub counts: Counters,
    /// Set while background work is unfinished and needs another tick.
    next_slice: Option<Mono>,
    random_state: u64,
    last_timestamp: i64,
}

impl Context {
    pub(crate) fn new(config: HsmConfig, seed: u64, now: Now) -> Self {
        Self {
            config,
            config_version: 1,
            lustre_timeout: None,
            now,
            lock: Lock::Unlocked,
            is_held: false,
            store_full: false,
            leadership: None,
            removes_held: false,
            hold_changed_at: Mono(0),
            table: Table::default(),
            next_slice: None,
            counts: Counters::default(),
            random_state: seed,
            last_timestamp: 0,
        }
    }

    /// Returns the operator's lock, or [`Lock::Locked`] if only a hold suspends dispatch.
    pub(crate) fn effective_lock(&self) -> Lock {
        if self.is_held && self.lock == Lock::Unlocked { Lock::Locked } else { self.lock }
    }

    /// Requests an immediate tick, so that unfinished background work continues.
    pub(crate) fn request_next_step(&mut self) {
        self.next_slice = Some(self.now.mono);
    }

    /// Returns when [`Self::request_next_step`] was last called, if its tick is still pending.
    pub(crate) fn next_slice(&self) -> Option<Mono> {
        self.next_slice
    }

    /// Clears the pending tick that [`Self::request_next_step`] requested.
    pub(crate) fn clear_step_request(&mut self) {
        self.next_slice = None;
    }

    /// Returns the effective `active_request_timeout`, or zero if keepalives are disabled.
    pub(crate) fn request_timeout(&self) -> Duration {
        if self.config.request_timeout.is_zero() {
            return Duration::ZERO;
        }
        self.lustre_timeout.unwrap_or(self.config.request_timeout)
    }

    /// Returns the length of the lease that movers get.
    pub(crate) fn lease(&self) -> Duration {
        self.config.lease.min(self.config.client_grace)
    }

    /// Returns the time between two keepalives for a request, or `None` if keepalives are disabled.
    pub(crate) fn keepalive_interval(&self) -> Option<Duration> {
        let interval = self.request_timeout() / 4;
        (!interval.is_zero()).then_some(interval)
    }

    /// Returns the wall-clock time in nanoseconds, raised if necessary so that timestamps strictly increase.
    pub(crate) fn next_timestamp(&mut self) -> i64 {
        self.last_timestamp = self.now.wall.0.max(self.last_timestamp.saturating_add(1));
        self.last_timestamp
    }

    /// Returns the latest timestamp that was issued or recovered.
    pub(crate) fn last_timestamp(&self) -> i64 {
        self.last_timestamp
    }

    /// Ensures that new timestamps are later than one recovered from the store.
    pub(crate) fn recovered_timestamp(&mut self, timestamp: i64) {
        // Cap the recovered timestamp at one day in the future. New timestamps must exceed it, so without the
        // cap one timestamp from a wrong clock could keep them far ahead of the real time.
        const DAY: i64 = 86_400_000_000_000;
        let latest = self.now.wall.0.saturating_add(DAY);
        self.last_timestamp = self.last_timestamp.max(timestamp.min(latest));
    }

    /// Returns a pseudo-random number below `limit` (splitmix64).
    pub(crate) fn random(&mut self, limit: usize) -> usize {
        self.random_state = self.random_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.random_state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^= z >> 31;
        (z % (limit.max(1) as u64)) as usize
    }
}
