//! The rule for slow targets.
//!
//! An interval is the time between two readings. A [`Condition`] is a series of slow intervals, and is
//! confirmed once it has lasted long enough for an alert.

use super::episode::Condition;
use crate::site::interval::Period;
use crate::site::target::Load;

/// A target is slow if its latency is `PEER_FACTOR` times that of its peers, and [`HISTORY_FACTOR`] times its
/// usual latency.
const PEER_FACTOR: f64 = 10.0;
const HISTORY_FACTOR: f64 = 5.0;
/// A slowdown begins at this multiple of the usual latency. The factor is lower than for the alert about a
/// slow target, because a slowdown sends no notification.
pub(super) const SLOWDOWN_FACTOR: f64 = 3.0;
/// A latency below this is never slow, even if it is many times the reference. The reference may be a cache
/// hit, and the latency a normal disk seek.
const MIN_SLOW_MICROSECONDS: f64 = 50_000.0;
/// At or above this latency, one comparison is enough to call a target slow: either with its peers or with
/// its own history.
const VERY_SLOW_MICROSECONDS: f64 = 250_000.0;
/// A slow target stays slow until its latency falls below this fraction of the threshold.
const CLEAR_FACTOR: f64 = 0.5;
/// The usual latency is known after `MIN_HISTORY_INTERVALS` intervals. It is an average over
/// `MAX_HISTORY_INTERVALS` intervals (one hour).
const MIN_HISTORY_INTERVALS: u32 = 3;
const MAX_HISTORY_INTERVALS: u32 = 360;
/// The weight of the latest interval in the averages of [`Recent`], which cover about a minute.
const RECENT_WEIGHT: f64 = 1.0 / 6.0;
/// If a target was idle for longer than this, its earlier load says nothing about its current load.
const MAX_RECENT_AGE_SECONDS: u64 = 120;
/// The load has fallen if both the request rate and the byte rate are below this fraction of their recent
/// averages.
const FALLEN_LOAD_FACTOR: f64 = 0.5;

/// The types of latency. Each type is compared separately, so that a target that reads is not compared with a
/// target that writes.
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

/// A target's latency in one interval, and the latencies that it is compared with. All are in microseconds.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Comparison {
    pub latency: f64,
    /// The median of the busy peers.
    pub peers: Option<f64>,
    pub usual: Option<f64>,
    /// The latency has jumped while the load has fallen. More load cannot be the reason then.
    pub has_load_fallen: bool,
}

impl Comparison {
    /// Returns the lowest latency at which the target counts as slow. Returns `None` if neither its usual
    /// latency nor that of its peers is known.
    pub(crate) fn threshold(self) -> Option<f64> {
        let by_history_alone = self.usual.map(|usual| (usual * PEER_FACTOR).max(VERY_SLOW_MICROSECONDS));
        let Some(peers) = self.peers else { return by_history_alone };

        let unusual = self.usual.map_or(VERY_SLOW_MICROSECONDS, |usual| usual * HISTORY_FACTOR);
        let by_peers =
            (peers * PEER_FACTOR).max(unusual.clamp(MIN_SLOW_MICROSECONDS, VERY_SLOW_MICROSECONDS));

        // A target is normally not called slow if its peers are just as slow, because load can be the reason.
        // If its load has fallen, the comparison with its own history is sufficient.
        match by_history_alone {
            Some(threshold) if self.has_load_fallen => Some(threshold.min(by_peers)),
            _ => Some(by_peers),
        }
    }

    /// Returns the latency of the peers if they are much faster.
    pub(crate) fn faster_peers(self) -> Option<f64> {
        self.peers.filter(|peers| self.latency >= peers * PEER_FACTOR * CLEAR_FACTOR)
    }
}

/// A moving geometric mean, which a single spike hardly changes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct UsualLatency {
    mean_logarithm: f64,
    samples: u32,
}

impl UsualLatency {
    pub(super) fn add(&mut self, latency: f64) {
        // Zero has no logarithm.
        if latency > 0.0 {
            self.samples = (self.samples + 1).min(MAX_HISTORY_INTERVALS);
            self.mean_logarithm += (latency.ln() - self.mean_logarithm) / f64::from(self.samples);
        }
    }

    pub(super) fn get(self) -> Option<f64> {
        if self.samples >= MIN_HISTORY_INTERVALS { Some(self.mean_logarithm.exp()) } else { None }
    }
}

/// One busy interval of a target.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    pub period: Period,
    /// In microseconds.
    pub latency: f64,
    /// The load of the whole target, since its reads and writes delay each other.
    pub load: Option<Load>,
}

/// The averages of the last intervals in which a target was not slow.
#[derive(Debug, Clone, Copy)]
struct Recent {
    latency: f64,
    load: Load,
}

impl Recent {
    fn averaged_with(self, latest: Self) -> Self {
        let average = |old: f64, new: f64| old + (new - old) * RECENT_WEIGHT;
        let load = Load {
            requests: average(self.load.requests, latest.load.requests),
            bytes: average(self.load.bytes, latest.load.bytes),
        };
        Self { latency: average(self.latency, latest.latency), load }
    }

    /// Both rates must fall, because fewer but larger requests are not less load.
    fn shows_fallen_load(self, sample: Sample) -> bool {
        sample.latency >= self.latency * HISTORY_FACTOR
            && sample.load.is_some_and(|load| {
                load.requests < self.load.requests * FALLEN_LOAD_FACTOR
                    && load.bytes <= self.load.bytes * FALLEN_LOAD_FACTOR
            })
    }
}

/// Checks one type of latency (a [`Measure`]) of one target, to detect that the target is slow.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LatencyCheck {
    /// `None` while the target is idle.
    current: Option<Comparison>,
    /// The latest interval in which the target was busy.
    last_checked: Option<Period>,
    slow: Condition<Comparison>,
    /// The intervals that were much slower than usual. Unlike `slow`, this ignores the peers and the load.
    slowdown: Condition<Comparison>,
    usual: UsualLatency,
    recent: Option<Recent>,
}

impl LatencyCheck {
    /// Checks the latency of one interval. `sample` is `None` if the target was idle, and `peers` is the
    /// median latency of its peers.
    pub(crate) fn observe(&mut self, sample: Option<Sample>, peers: Option<f64>, now: u64) {
        self.slow.expire(now);
        self.slowdown.expire(now);
        let Some(sample) = sample else {
            self.current = None;
            return;
        };
        // This function can be called several times with the same sample, which must count only once.
        if self.last_checked == Some(sample.period) {
            return;
        }
        if self.last_checked.is_some_and(|last| sample.period.from.abs_diff(last.to) > MAX_RECENT_AGE_SECONDS)
        {
            self.recent = None;
        }
        self.last_checked = Some(sample.period);

        let mut comparison = Comparison {
            latency: sample.latency,
            peers,
            usual: self.usual(),
            has_load_fallen: self.recent.is_some_and(|recent| recent.shows_fallen_load(sample)),
        };
        self.current = Some(comparison);
        self.observe_slowdown(sample.period, comparison);

        // Clients that wait for a slow target often leave its peers idle. Keep using their last latency.
        if let Some(last_slow) = self.slow.evidence() {
            comparison.peers = peers.or(last_slow.peers);
        }

        // The threshold is lower while the target counts as slow, so that the alert does not come and go.
        let factor = if self.slow.confirmed().is_some() { CLEAR_FACTOR } else { 1.0 };
        let is_slow = comparison.threshold().is_some_and(|threshold| sample.latency >= threshold * factor);
        self.slow.observe(sample.period, if is_slow { Some(comparison) } else { None });

        // A slow interval must not enter the history, or a lasting fault would become normal.
        if !is_slow {
            self.add_to_history(sample);
        }
    }

    /// Checks whether an interval is much slower than usual. Such an interval still updates the usual
    /// latency, so that a lasting load becomes usual. An interval is left out of the usual latency only if it
    /// is slow enough for an alert.
    fn observe_slowdown(&mut self, period: Period, comparison: Comparison) {
        let threshold = comparison.usual.map(|usual| (usual * SLOWDOWN_FACTOR).max(MIN_SLOW_MICROSECONDS));
        let is_slower = threshold.is_some_and(|threshold| comparison.latency >= threshold);
        self.slowdown.observe(period, if is_slower { Some(comparison) } else { None });
    }

    fn add_to_history(&mut self, sample: Sample) {
        self.usual.add(sample.latency);
        if let Some(load) = sample.load {
            let latest = Recent { latency: sample.latency, load };
            self.recent = Some(self.recent.map_or(latest, |recent| recent.averaged_with(latest)));
        }
    }

    /// Forgets that the target was slow, but keeps its usual latency and its recent averages.
    pub(crate) fn restart(&mut self) {
        self.slow = Condition::default();
        self.slowdown = Condition::default();
    }

    pub(crate) fn current(&self) -> Option<Comparison> {
        self.current
    }

    pub(crate) fn usual(&self) -> Option<f64> {
        self.usual.get()
    }

    /// Returns the latest evidence if the target is much slower than usual.
    pub(crate) fn slowdown(&self) -> Option<Comparison> {
        self.slowdown.confirmed().map(|(_, comparison)| comparison)
    }

    /// Returns the onset and the latest evidence if the target is slow.
    pub(crate) fn slow(&self) -> Option<(u64, Comparison)> {
        self.slow.confirmed().map(|(period, comparison)| (period.from, comparison))
    }
}
