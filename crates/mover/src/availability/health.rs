//! Decides when to probe a destination, and whether it may be called. Pure: no I/O and no clock.
//!
//! Only the probes decide whether a destination is available. Any other call can be slow for a good reason,
//! such as a recall from tape.
//!
//! A probe normally only reads. After a request has stalled while writing, probes also write, because a
//! suspended disk still answers reads from the cache.

use std::time::Duration;

use coordinatool_archive::{Adopt, Error};
use coordinatool_base::time::Mono;

/// A destination hangs if one call of a probe takes this long.
pub(crate) const HANG_TIMEOUT: Duration = Duration::from_secs(15);
/// The limit for a probe's write, which can queue behind the data of other requests.
const WRITE_HANG_TIMEOUT: Duration = Duration::from_secs(45);
/// The time between two probes of an available destination. This plus [`HANG_TIMEOUT`] must stay below one
/// minute, so that a hang raises an alert within that time.
const HEALTHY_PROBE_INTERVAL: Duration = Duration::from_secs(30);
const UNAVAILABLE_PROBE_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_INTERVAL_AFTER_ERROR: Duration = Duration::from_secs(1);
/// While a call has been running for at least this long, the destination is probed at this interval.
pub(crate) const SLOW_CALL: Duration = Duration::from_secs(3);
/// The daemon's permission to adopt an empty destination is outdated after this time.
const PERMISSION_LIFETIME: Duration = Duration::from_secs(2);

/// Why a destination is unavailable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Problem {
    NotProbed,
    Hung,
    Failed(Error),
}

impl Problem {
    pub(crate) fn message(&self, destination: &str) -> String {
        match self {
            Self::NotProbed => format!("the archive {destination} has not responded yet"),
            Self::Hung => format!(
                "the archive {destination} hangs: it has not responded for more than {} seconds; check its \
                 server and the network",
                HANG_TIMEOUT.as_secs()
            ),
            Self::Failed(error) => error.to_string(),
        }
    }
}

/// A call or a probe that has not returned.
#[derive(Debug, Clone, Copy)]
struct Call<Thread> {
    thread: Thread,
    started_at: Mono,
}

#[derive(Debug)]
pub(crate) struct Health<Thread> {
    probe_result: Result<(), Problem>,
    probed_at: Option<Mono>,
    was_available: bool,
    has_error_since_probe: bool,
    adoption_permitted_at: Option<Mono>,
    /// A request has stalled while writing, so probes must write too. This stays set until the write of a
    /// probe has returned.
    has_stalled_write: bool,
    /// The probes that have begun their write.
    writing_probes: Vec<Thread>,
    /// The oldest comes first, as in `calls`.
    probes: Vec<Call<Thread>>,
    calls: Vec<Call<Thread>>,
}

impl<Thread: Copy + Eq> Health<Thread> {
    pub(crate) fn new() -> Self {
        Self {
            probe_result: Err(Problem::NotProbed),
            probed_at: None,
            was_available: false,
            has_error_since_probe: false,
            adoption_permitted_at: None,
            has_stalled_write: false,
            writing_probes: Vec::new(),
            probes: Vec::new(),
            calls: Vec::new(),
        }
    }

    pub(crate) fn problem(&self, now: Mono) -> Option<Problem> {
        // Measure each call to the destination, and not the whole probe. A probe also calls Lustre, and a
        // slow Lustre must not make the destination appear hung.
        let mut overdue = self.calls.iter().take_while(|call| now.since(call.started_at) >= HANG_TIMEOUT);
        if overdue
            .any(|call| self.is_probe(call.thread) && now.since(call.started_at) >= self.time_limit(call))
        {
            return Some(Problem::Hung);
        }
        self.probe_result.clone().err()
    }

    fn is_probe(&self, thread: Thread) -> bool {
        self.probes.iter().any(|probe| probe.thread == thread)
    }

    fn time_limit(&self, call: &Call<Thread>) -> Duration {
        if self.writing_probes.contains(&call.thread) { WRITE_HANG_TIMEOUT } else { HANG_TIMEOUT }
    }

    /// `threads` are the threads whose writes have stalled. If one of them is in a call to this destination,
    /// the next probes also test a write.
    pub(crate) fn note_stalled_writers(&mut self, threads: &[Thread]) {
        self.has_stalled_write |= self.calls.iter().any(|call| threads.contains(&call.thread));
    }

    /// Returns whether the probe on `thread` must also write.
    pub(crate) fn begin_write_test(&mut self, thread: Thread) -> bool {
        if !self.has_stalled_write || !self.is_probe(thread) {
            return false;
        }
        self.writing_probes.push(thread);
        true
    }

    /// Allows one attempt to *adopt* the destination, which means to mark it as an archive, even if it is
    /// empty.
    pub(crate) fn permit_adoption(&mut self, now: Mono) {
        self.adoption_permitted_at = Some(now);
    }

    /// Returns `None` if no probe is due. Otherwise, returns the condition under which the probe may mark the
    /// destination as an archive.
    pub(crate) fn due_probe(&self, now: Mono) -> Option<Adopt> {
        // An earlier probe has not returned. If the destination's mount was detached and replaced, that probe
        // never returns, and only a new probe can reach the new mount. Each hanging probe occupies a thread,
        // so the interval grows with their number.
        if let Some(latest) = self.probes.last() {
            let interval = HEALTHY_PROBE_INTERVAL * self.probes.len() as u32;
            if now.since(latest.started_at) < interval {
                return None;
            }
            return Some(Adopt::IfItHoldsCopies);
        }

        // Never adopt an empty destination that was available before: it is a mount point whose file system
        // is no longer mounted.
        let is_permitted = self.adoption_permitted_at.is_some_and(|at| now.since(at) < PERMISSION_LIFETIME);
        if is_permitted && !self.was_available {
            return Some(Adopt::EvenIfEmpty);
        }
        if self.probed_at.is_some_and(|at| now.since(at) < self.probe_interval(now)) {
            return None;
        }
        Some(Adopt::IfItHoldsCopies)
    }

    fn probe_interval(&self, now: Mono) -> Duration {
        if self.probe_result.is_err() {
            UNAVAILABLE_PROBE_INTERVAL
        } else if self.has_error_since_probe {
            PROBE_INTERVAL_AFTER_ERROR
        } else if self.calls.first().is_some_and(|call| now.since(call.started_at) >= SLOW_CALL) {
            SLOW_CALL
        } else {
            HEALTHY_PROBE_INTERVAL
        }
    }

    pub(crate) fn begin_probe(&mut self, now: Mono, thread: Thread) {
        self.probes.push(Call { thread, started_at: now });
        self.has_error_since_probe = false;
        self.adoption_permitted_at = None;
    }

    /// Ignores the result if a later probe has already returned.
    pub(crate) fn end_probe(&mut self, now: Mono, thread: Thread, result: Result<(), Error>) {
        let Some(index) = self.probes.iter().position(|probe| probe.thread == thread) else { return };

        if self.writing_probes.contains(&thread) {
            self.has_stalled_write = false;
        }

        // Forget this probe and all earlier ones. The earlier probes may never return, and their hanging
        // calls must not cause further probes.
        for probe in self.probes.drain(..=index) {
            self.calls.retain(|call| call.thread != probe.thread);
            self.writing_probes.retain(|writer| *writer != probe.thread);
        }
        self.was_available |= result.is_ok();
        self.probe_result = result.map_err(Problem::Failed);
        self.probed_at = Some(now);
    }

    /// Records the start of a call. If the destination is unavailable, refuses all calls except those of a
    /// probe.
    pub(crate) fn begin_call(&mut self, now: Mono, thread: Thread) -> Result<(), Problem> {
        if !self.is_probe(thread)
            && let Some(problem) = self.problem(now)
        {
            return Err(problem);
        }
        self.calls.push(Call { thread, started_at: now });
        Ok(())
    }

    /// Ends the innermost call of `thread`.
    pub(crate) fn end_call(&mut self, thread: Thread) {
        if let Some(index) = self.calls.iter().rposition(|call| call.thread == thread) {
            self.calls.remove(index);
        }
    }

    pub(crate) fn note_temporary_error(&mut self) {
        self.has_error_since_probe = true;
    }

    /// Records that movers see different directories. The right one may still be mounted here, so probe often, and
    /// allow its adoption as after a start.
    pub(crate) fn note_split(&mut self) {
        self.has_error_since_probe = true;
        self.was_available = false;
    }

    /// If the destination is unavailable, returns the threads that are still in a call to it. Otherwise,
    /// returns no threads.
    pub(crate) fn endangered_threads(&self, now: Mono) -> Vec<Thread> {
        match self.problem(now) {
            Some(_) => self.calls.iter().map(|call| call.thread).collect(),
            None => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORKER: u64 = u64::MAX;

    fn at(seconds: u64) -> Mono {
        Mono(0) + Duration::from_secs(seconds)
    }

    fn available() -> Health<u64> {
        let mut health = Health::new();
        run(&mut health, 0..1, Some(Ok(())));
        health
    }

    /// Starts the probes that are due, and returns their times, which are also their thread ids. Without a
    /// `result`, they hang.
    fn run(
        health: &mut Health<u64>,
        seconds: std::ops::Range<u64>,
        result: Option<Result<(), Error>>,
    ) -> Vec<u64> {
        let mut started = Vec::new();
        for second in seconds {
            if health.due_probe(at(second)).is_none() {
                continue;
            }
            health.begin_probe(at(second), second);
            health.begin_call(at(second), second).unwrap();
            started.push(second);
            if let Some(result) = &result {
                health.end_probe(at(second), second, result.clone());
            }
        }
        started
    }

    #[test]
    fn an_idle_destination_that_hangs_refuses_calls_within_a_minute() {
        let mut health = available();
        let probes = run(&mut health, 1..50, None);
        assert_eq!(health.begin_call(at(50), WORKER), Err(Problem::Hung));
        assert_eq!(health.begin_call(at(50), probes[0]), Ok(()));

        health.end_probe(at(51), probes[0], Ok(()));
        assert_eq!(health.begin_call(at(51), WORKER), Ok(()));
    }

    #[test]
    fn a_long_call_is_endangered_only_after_the_probes_stop_returning() {
        let mut health = available();
        health.begin_call(at(1), WORKER).unwrap();
        run(&mut health, 1..7200, Some(Ok(())));
        assert!(health.endangered_threads(at(7200)).is_empty());

        run(&mut health, 7200..7220, None);
        assert!(health.endangered_threads(at(7220)).contains(&WORKER));
        health.end_call(WORKER);
        assert!(!health.endangered_threads(at(7220)).contains(&WORKER));
    }

    #[test]
    fn a_destination_whose_writes_hang_is_unavailable_until_a_write_returns() {
        let mut health = available();
        health.begin_call(at(1), WORKER).unwrap();
        health.note_stalled_writers(&[WORKER - 1]);
        assert!(!health.has_stalled_write, "that thread uses another destination");

        health.note_stalled_writers(&[WORKER]);
        for second in 1..600 {
            for probe in run(&mut health, second..second + 1, None) {
                assert!(health.begin_write_test(probe));
            }
            assert_eq!(health.problem(at(second)).is_some(), second >= 49, "after {second} s");
        }

        let last = *health.writing_probes.last().unwrap();
        health.end_probe(at(600), last, Ok(()));
        assert_eq!((health.problem(at(600)), health.has_stalled_write), (None, false));
    }

    #[test]
    fn a_replaced_mount_is_found_although_the_earlier_probes_never_return() {
        let mut health = available();
        let hung = run(&mut health, 1..86_400, None);
        assert!(hung.len() < 100, "{} threads after a day", hung.len());

        run(&mut health, 86_400..90_000, Some(Ok(())));
        health.end_probe(at(90_000), hung[0], Err(Error::Unavailable("a late error".to_owned())));
        assert_eq!(health.problem(at(90_000)), None);
    }

    #[test]
    fn a_probe_that_waits_for_lustre_is_no_hang() {
        let mut health = available();
        let probes = run(&mut health, 1..40, None);
        health.end_call(probes[0]);
        assert_eq!(health.problem(at(59)), None);
    }

    #[test]
    fn a_temporary_error_makes_a_probe_due() {
        let mut health = available();
        health.note_temporary_error();
        assert_eq!(run(&mut health, 1..10, Some(Ok(()))), [1]);
    }

    #[test]
    fn only_a_fresh_permission_adopts_an_empty_destination_that_was_never_available() {
        let mut health = Health::<u64>::new();
        health.permit_adoption(at(0));
        assert_eq!(health.due_probe(at(1)), Some(Adopt::EvenIfEmpty));
        assert_eq!(health.due_probe(at(5)), Some(Adopt::IfItHoldsCopies));

        let mut health = available();
        run(&mut health, 1..40, Some(Err(Error::Unavailable("not mounted".to_owned()))));
        health.permit_adoption(at(42));
        assert_eq!(health.due_probe(at(42)), Some(Adopt::IfItHoldsCopies));
    }
}
