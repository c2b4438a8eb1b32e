//! The rule for slow targets.

use super::episode::Episode;
use crate::site::interval::Period;

/// A slow target takes this many times as long as its peers, and [`HISTORY_FACTOR`] times as long as usual.
const PEER_FACTOR: f64 = 10.0;
const HISTORY_FACTOR: f64 = 5.0;
/// Below this latency, a large factor can be the mere difference between a cache hit and a disk seek.
const MIN_SLOW_MICROSECONDS: f64 = 50_000.0;
/// From this latency, the comparison with either the peers or the history is sufficient.
const VERY_SLOW_MICROSECONDS: f64 = 250_000.0;
/// A slow target stays slow until its latency falls below this fraction of the threshold.
const CLEAR_FACTOR: f64 = 0.5;
/// The usual latency is known after the first number of intervals, and averages over the second (one hour).
const MIN_HISTORY_INTERVALS: u32 = 3;
const MAX_HISTORY_INTERVALS: u32 = 360;

/// The latencies are compared separately, so that a target that reads is not compared with one that writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Measure {
    Read,
    Write,
    Metadata,
    Disk,
}

impl Measure {
    pub(crate) const ALL: [Self; 4] = [Self::Read, Self::Write, Self::Metadata, Self::Disk];

    pub(crate) fn noun(self) -> &'static str {
        match self {
            Self::Read => "read request",
            Self::Write => "write request",
            Self::Metadata => "metadata request",
            Self::Disk => "disk I/O",
        }
    }
}

/// A target's latency in one interval and its references, all in microseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Comparison {
    pub latency: f64,
    /// The median of the busy peers.
    pub peers: Option<f64>,
    pub usual: Option<f64>,
}

impl Comparison {
    /// Returns the latency from which the target is slow, or `None` if there is no reference.
    pub(crate) fn threshold(self) -> Option<f64> {
        let Some(peers) = self.peers else {
            return Some((self.usual? * PEER_FACTOR).max(VERY_SLOW_MICROSECONDS));
        };
        let unusual = self.usual.map_or(VERY_SLOW_MICROSECONDS, |usual| usual * HISTORY_FACTOR);
        Some((peers * PEER_FACTOR).max(unusual.clamp(MIN_SLOW_MICROSECONDS, VERY_SLOW_MICROSECONDS)))
    }
}

/// Follows one [`Measure`] of one target.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LatencyCheck {
    /// `None` while the target is idle.
    current: Option<(Period, Comparison)>,
    last_slow: Option<Comparison>,
    episode: Episode,
    /// The moving average of the latency's logarithm, which a single spike hardly changes.
    mean_logarithm: f64,
    history_intervals: u32,
}

impl LatencyCheck {
    /// Checks the latency of one interval. `sample` is `None` if the target was idle, and `peers` is the
    /// median latency of its peers.
    pub(crate) fn observe(&mut self, sample: Option<(Period, f64)>, peers: Option<f64>, now: u64) {
        self.episode.expire(now);
        let Some((period, latency)) = sample else {
            self.current = None;
            return;
        };
        // Assessments are more frequent than readings, and each interval must count only once.
        if self.current.is_some_and(|(checked, _)| checked == period) {
            return;
        }

        let mut comparison = Comparison { latency, peers, usual: self.usual() };
        self.current = Some((period, comparison));
        if self.episode != Episode::Healthy {
            // Clients that wait for a slow target often leave its peers idle.
            comparison.peers = peers.or(self.last_slow.and_then(|last| last.peers));
        }

        // `since` is set while the target counts as slow. The threshold is then lower, so that the alert does
        // not come and go.
        let factor = if self.episode.since().is_some() { CLEAR_FACTOR } else { 1.0 };
        let is_slow = comparison.threshold().is_some_and(|threshold| latency >= threshold * factor);
        self.episode.observe(period, is_slow);

        // A slow interval must not raise the usual latency, or a lasting fault would become normal.
        if is_slow {
            self.last_slow = Some(comparison);
        } else {
            self.add_to_usual(latency);
        }
    }

    fn add_to_usual(&mut self, latency: f64) {
        self.history_intervals = (self.history_intervals + 1).min(MAX_HISTORY_INTERVALS);
        self.mean_logarithm += (latency.ln() - self.mean_logarithm) / f64::from(self.history_intervals);
    }

    /// Ends the episode but keeps the history.
    pub(crate) fn restart(&mut self) {
        self.episode = Episode::Healthy;
    }

    pub(crate) fn current(&self) -> Option<Comparison> {
        self.current.map(|(_, comparison)| comparison)
    }

    pub(crate) fn usual(&self) -> Option<f64> {
        if self.history_intervals >= MIN_HISTORY_INTERVALS { Some(self.mean_logarithm.exp()) } else { None }
    }

    /// Returns the onset and the latest evidence if the target is slow.
    pub(crate) fn slow(&self) -> Option<(u64, Comparison)> {
        self.episode.since().zip(self.last_slow)
    }
}
