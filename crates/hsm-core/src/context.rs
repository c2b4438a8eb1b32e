//! What all parts of the coordinator work with: the configuration, the time, the requests.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_hsm_protocol::message::Lock;

use super::config::HsmConfig;
use super::counters::Counters;
use super::table::Table;

/// Requests handled in one step of work that is cut into slices.
pub(super) const SLICE: usize = 1024;

/// Lent to a part for each call. It leads to no other part.
#[derive(Debug)]
pub(super) struct Context {
    pub config: HsmConfig,
    /// Counts configurations, from 1.
    pub config_version: u32,
    /// `active_request_timeout` as Lustre has it.
    pub lustre_timeout: Option<Duration>,
    pub now: Now,
    pub lock: Lock,
    pub store_full: bool,
    pub table: Table,
    pub counts: Counters,
    /// Set while work that was cut into slices needs another tick.
    next_slice: Option<Mono>,
    random_state: u64,
    last_timestamp: i64,
}

impl Context {
    pub fn new(config: HsmConfig, seed: u64, now: Now) -> Self {
        Self {
            config,
            config_version: 1,
            lustre_timeout: None,
            now,
            lock: Lock::Unlocked,
            store_full: false,
            table: Table::default(),
            next_slice: None,
            counts: Counters::default(),
            random_state: seed,
            last_timestamp: 0,
        }
    }

    /// Asks for a tick at once.
    pub fn slice_later(&mut self) {
        self.next_slice = Some(self.now.mono);
    }

    /// When [`Self::slice_later`] was last called, if its tick is still to come.
    pub fn next_slice(&self) -> Option<Mono> {
        self.next_slice
    }

    /// The tick that [`Self::slice_later`] requested has come.
    pub fn begin_slice(&mut self) {
        self.next_slice = None;
    }

    /// `active_request_timeout`, zero when nothing is to be kept alive.
    pub fn request_timeout(&self) -> Duration {
        if self.config.request_timeout.is_zero() {
            return Duration::ZERO;
        }
        self.lustre_timeout.unwrap_or(self.config.request_timeout)
    }

    /// How often a request is kept alive; `None` for never.
    pub fn keepalive_interval(&self) -> Option<Duration> {
        let interval = self.request_timeout() / 4;
        (!interval.is_zero()).then_some(interval)
    }

    /// The wall clock, but later than any timestamp before.
    pub fn next_timestamp(&mut self) -> i64 {
        self.last_timestamp = self.now.wall.0.max(self.last_timestamp.saturating_add(1));
        self.last_timestamp
    }

    /// The last timestamp given out or recovered.
    pub fn last_timestamp(&self) -> i64 {
        self.last_timestamp
    }

    /// Notes a timestamp of an earlier run.
    pub fn recovered_timestamp(&mut self, timestamp: i64) {
        // One from a clock that was far ahead must not stop time.
        const DAY: i64 = 86_400_000_000_000;
        let latest = self.now.wall.0.saturating_add(DAY);
        self.last_timestamp = self.last_timestamp.max(timestamp.min(latest));
    }

    /// A number below `limit` (splitmix64).
    pub fn random(&mut self, limit: usize) -> usize {
        self.random_state = self.random_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.random_state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^= z >> 31;
        (z % (limit.max(1) as u64)) as usize
    }
}
