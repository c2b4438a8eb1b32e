//! The rules for slow probes and for those that fail again and again. A probe measures the whole way from a
//! client to a target's disks.

use std::collections::{BTreeMap, HashSet};

use coordinatool_observer_api::probe::{ProbeFailure, ProbeResult, ProbeStep, ProbeTiming};
use coordinatool_observer_api::source_name;

use super::Servers;
use super::episode::Condition;
use super::slow::{SLOWDOWN_FACTOR, UsualLatency};
use crate::metrics::ObjectKind;
use crate::site::interval::Period;
use crate::site::target::{Target, split_name};

/// A step is slow if it takes at least its usual time multiplied by this factor, and at least the time in
/// [`Limits`].
const HISTORY_FACTOR: f64 = 5.0;
/// A target counts as busy if it reaches this rate or `BUSY_BYTES_PER_SECOND`. Its load can then explain a
/// longer probe.
const BUSY_REQUESTS_PER_SECOND: f64 = 10.0;
const BUSY_BYTES_PER_SECOND: f64 = 1e6;
/// A recurring failure is reported when a probe has started to fail this many times, with successes in
/// between. A failover causes one such start.
const MIN_FAILURE_STARTS: u32 = 3;
/// Failures are forgotten after this time without a further one.
const FAILURE_MEMORY_SECONDS: u64 = 90;

/// For each step of a probe, the minimum duration in seconds at which the step can count as slow.
#[derive(Debug, Clone, Copy)]
struct Limits {
    request: f64,
    open: f64,
    write: f64,
}

const QUIET_LIMITS: Limits = Limits { request: 0.5, open: 3.0, write: 3.0 };
/// The limits under load. On ZFS, a synchronous write can wait for two commits, and each commit writes all
/// data that the pool has buffered.
const BUSY_LIMITS: Limits = Limits { request: 1.5, open: 15.0, write: 15.0 };
/// If a step takes at least this long, users notice that it is slower than usual. Reaching these limits
/// raises no alert.
const SLOWDOWN_LIMITS: Limits = Limits { request: 0.05, open: 0.25, write: 1.0 };
/// A single attempt confirms a slowdown if one of its steps takes this long. Waiting for a second slow
/// attempt would miss lost or damaged messages, which delay only some attempts.
const STALL_SECONDS: f64 = 8.0;

/// The evidence from one slow attempt.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SlowProbe {
    pub step: ProbeStep,
    pub seconds: f64,
    pub usual_seconds: Option<f64>,
}

/// Failures that are at most [`FAILURE_MEMORY_SECONDS`] apart.
#[derive(Debug, Clone)]
struct RecentFailures {
    period: Period,
    /// How often the probe has started to fail.
    starts: u32,
    /// An attempt has succeeded since `latest`.
    has_recovered: bool,
    latest: ProbeFailure,
}

/// Detects slow attempts and recurring failures in the probes that one client sends to one target.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProbeCheck {
    checked_attempts: u64,
    usual_request: UsualLatency,
    usual_open: UsualLatency,
    usual_write: UsualLatency,
    slow: Condition<SlowProbe>,
    slowdown: Condition<SlowProbe>,
    failures: Option<RecentFailures>,
}

impl ProbeCheck {
    /// Counts how often the probe changes from success to failure. The web UI must count this itself, because
    /// the observer reports only the latest attempt.
    fn observe_failures(&mut self, result: &ProbeResult, read_at: u64, now: u64) {
        if let Some(failure) = &result.failure {
            let (from, starts) = match &self.failures {
                Some(recent) => (recent.period.from, recent.starts + u32::from(recent.has_recovered)),
                None => (read_at, 1),
            };
            let mut latest = failure.clone();
            latest.error += " (some attempts succeed)";
            let period = Period { from, to: read_at };
            self.failures = Some(RecentFailures { period, starts, has_recovered: false, latest });
        } else if let Some(recent) = &mut self.failures {
            recent.has_recovered = true;
        }

        self.failures.take_if(|recent| now.saturating_sub(recent.period.to) > FAILURE_MEMORY_SECONDS);
    }

    fn observe_timing(&mut self, result: &ProbeResult, limits: Limits, read_at: u64, now: u64) {
        self.slow.expire(now);
        self.slowdown.expire(now);
        // A failed attempt has no timing, and raises its own alert. It neither confirms nor ends a series of
        // slow attempts.
        let Some(timing) = result.timing else { return };
        // Reports are more frequent than attempts, and each attempt must count only once.
        if result.attempts == self.checked_attempts {
            return;
        }
        self.checked_attempts = result.attempts;

        let slow = self.find_slow_step(timing, limits, HISTORY_FACTOR);
        let to = read_at.saturating_sub(result.age_seconds.unwrap_or(0));
        let from =
            to.saturating_sub((timing.request_seconds + timing.open_seconds + timing.write_seconds) as u64);
        self.slow.observe(Period { from, to }, slow);

        self.observe_slowdown(timing, Period { from, to });

        // A slow attempt must not raise the usual times, or a lasting fault would become normal.
        if slow.is_none() {
            self.usual_request.add(timing.request_seconds);
            self.usual_open.add(timing.open_seconds);
            self.usual_write.add(timing.write_seconds);
        }
    }

    fn observe_slowdown(&mut self, timing: ProbeTiming, period: Period) {
        let step = self.find_slow_step(timing, SLOWDOWN_LIMITS, SLOWDOWN_FACTOR);
        match step.filter(|step| step.usual_seconds.is_some()) {
            Some(step) if step.seconds >= STALL_SECONDS => self.slowdown.confirm(period, step),
            step => self.slowdown.observe(period, step),
        }
    }

    /// Returns the first step that is slow. The status request is checked first, because a slow network also
    /// delays the other steps. Opening the file is checked last, because it does not involve an OST and so
    /// cannot show that an OST is slow.
    fn find_slow_step(&self, timing: ProbeTiming, limits: Limits, factor: f64) -> Option<SlowProbe> {
        let steps = [
            (ProbeStep::Request, timing.request_seconds, self.usual_request.get(), limits.request),
            (ProbeStep::Write, timing.write_seconds, self.usual_write.get(), limits.write),
            (ProbeStep::Open, timing.open_seconds, self.usual_open.get(), limits.open),
        ];
        steps.into_iter().find_map(|(step, seconds, usual_seconds, limit)| {
            let threshold = limit.max(usual_seconds.unwrap_or(0.0) * factor);
            if seconds >= threshold { Some(SlowProbe { step, seconds, usual_seconds }) } else { None }
        })
    }

    /// Returns the period of the slow attempts, and the latest evidence.
    pub(crate) fn slow(&self) -> Option<(Period, SlowProbe)> {
        self.slow.confirmed()
    }

    /// Returns the period of the failures and the latest failure, if failures and successes alternate.
    pub(crate) fn recurring_failure(&self) -> Option<(Period, &ProbeFailure)> {
        let recent = self.failures.as_ref().filter(|recent| recent.starts >= MIN_FAILURE_STARTS)?;
        Some((recent.period, &recent.latest))
    }
}

/// The checks by the names of the client and of the target.
pub(crate) type ProbeChecks = BTreeMap<(String, String), ProbeCheck>;

/// Updates `checks` with the probe attempts that have ended since the last call, to find the slow ones and
/// recurring failures. Drops the checks of targets that are no longer probed.
pub(super) fn assess(checks: &mut ProbeChecks, servers: &Servers, now: u64) {
    // Load raises the time limits. The targets of a server can share their disks, so one busy target delays
    // writes to all targets of that server. The targets of a file system share the client's network and the
    // MDTs, so one busy target delays requests and opens in the whole file system.
    let mut busy_file_systems = HashSet::new();
    let mut targets_of_busy_servers = HashSet::new();
    for server in servers.values().filter(|server| server.is_fresh(source_name::TARGETS)) {
        if server.targets.values().any(|target| is_busy(target)) {
            busy_file_systems.extend(server.file_systems());
            targets_of_busy_servers.extend(server.targets.keys());
        }
    }

    let mut before = std::mem::take(checks);
    for (name, client) in servers {
        for result in &client.probe.targets {
            let is_file_system_busy =
                split_name(&result.target).is_some_and(|(_, name)| busy_file_systems.contains(name));
            let mut limits = QUIET_LIMITS;
            if is_file_system_busy {
                limits.request = BUSY_LIMITS.request;
                limits.open = BUSY_LIMITS.open;
            }
            if targets_of_busy_servers.contains(&result.target) {
                limits.write = BUSY_LIMITS.write;
            }

            let key = (name.clone(), result.target.clone());
            let mut check = before.remove(&key).unwrap_or_default();
            let read_at = client.read_at(source_name::PROBE);
            check.observe_failures(result, read_at, now);
            check.observe_timing(result, limits, read_at, now);
            checks.insert(key, check);
        }
    }
}

/// Returns the latest evidence for each target whose probe takes much longer than usual on some client.
pub(super) fn slowdowns(checks: &ProbeChecks) -> BTreeMap<String, SlowProbe> {
    let mut found = BTreeMap::new();
    for ((_, target), check) in checks {
        let Some((_, probe)) = check.slowdown.confirmed() else { continue };
        // Opening a file involves only the MDTs, so a slow open does not show that an OST is slow.
        let is_ost = split_name(target).is_some_and(|(kind, _)| kind == ObjectKind::Ost);
        if !(is_ost && probe.step == ProbeStep::Open) {
            found.insert(target.clone(), probe);
        }
    }
    found
}

fn is_busy(target: &Target) -> bool {
    target
        .load()
        .is_some_and(|load| load.requests >= BUSY_REQUESTS_PER_SECOND || load.bytes >= BUSY_BYTES_PER_SECOND)
}
