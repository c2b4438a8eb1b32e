//! The requests that temporary errors have delayed for long enough to raise an alert. Pure: no I/O and no
//! clock.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_archive::Fid;
use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::report::UnavailableDestination;

/// Shorter delays are normal, for example while a server restarts.
const ALERT_DELAY: Duration = Duration::from_secs(10);
/// How long an alert outlasts the last failure. It covers the time in which a request goes back to the
/// daemon, is dispatched again, and fails for [`ALERT_DELAY`] again.
const ALERT_LIFETIME: Duration = Duration::from_secs(30);
/// How long the failure of a deferred restore is remembered. It covers the time for which the daemon
/// postpones such a restore.
const DEFERRAL_LIFETIME: Duration = Duration::from_secs(150);

#[derive(Debug)]
struct Failure {
    at: Mono,
    message: String,
}

/// Holds the latest failure of each delayed file.
#[derive(Debug, Default)]
pub(crate) struct Delays(BTreeMap<Fid, Failure>);

impl Delays {
    pub(crate) fn record_failure(&mut self, now: Mono, fid: Fid, failing_for: Duration, message: String) {
        self.0.retain(|_, failure| now.since(failure.at) < ALERT_LIFETIME);
        if failing_for >= ALERT_DELAY {
            self.0.insert(fid, Failure { at: now, message });
        }
    }

    pub(crate) fn record_success(&mut self, fid: Fid) {
        self.0.remove(&fid);
    }

    /// Returns the text of the alert, if there is one.
    pub(crate) fn alert(&self, now: Mono) -> Option<String> {
        let mut current = self.0.iter().filter(|(_, failure)| now.since(failure.at) < ALERT_LIFETIME);
        let (fid, Failure { message, .. }) = current.next()?;
        let requests = match current.count() {
            0 => format!("the request for {fid} is"),
            others => format!("the request for {fid} and {others} more are"),
        };
        Some(format!("{requests} delayed by repeated errors: {message}"))
    }
}

/// The restores that went back to the daemon after an error, by the location that has failed. There can be
/// millions of such restores, so only the latest one is kept for each location.
#[derive(Debug, Default)]
pub(crate) struct Deferrals(BTreeMap<String, FailureSeries>);

#[derive(Debug)]
struct FailureSeries {
    since: Mono,
    latest_fid: Fid,
    latest: Failure,
}

impl FailureSeries {
    fn has_ended(&self, now: Mono) -> bool {
        now.since(self.latest.at) >= DEFERRAL_LIFETIME
    }
}

impl Deferrals {
    pub(crate) fn record_failure(&mut self, now: Mono, fid: Fid, location: String, message: String) {
        self.0.retain(|_, series| !series.has_ended(now));
        let since = self.0.get(&location).map_or(now, |series| series.since);
        self.0
            .insert(location, FailureSeries { since, latest_fid: fid, latest: Failure { at: now, message } });
    }

    pub(crate) fn record_success(&mut self, fid: Fid) {
        self.0.retain(|_, series| series.latest_fid != fid);
    }

    /// Returns the locations that have failed for long enough to raise an alert.
    pub(crate) fn problems(&self, now: Mono) -> Vec<UnavailableDestination> {
        let mut problems = Vec::new();
        for (location, series) in &self.0 {
            let FailureSeries { since, latest_fid: fid, latest: Failure { at, message } } = series;
            if at.since(*since) >= ALERT_DELAY && !series.has_ended(now) {
                let reason = format!("the restore of {fid} is delayed by repeated errors: {message}");
                problems.push(UnavailableDestination { location: location.clone(), reason });
            }
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_deferrals_raise_an_alert() {
        let fid = Fid::new(0x400, 1, 0);
        let later = Mono(0) + ALERT_DELAY;
        let mut deferrals = Deferrals::default();
        deferrals.record_failure(Mono(0), fid, String::new(), String::new());
        assert_eq!(deferrals.problems(later), []);

        deferrals.record_failure(later, fid, String::new(), String::new());
        assert_eq!(deferrals.problems(later + DEFERRAL_LIFETIME / 2).len(), 1);
        assert_eq!(deferrals.problems(later + DEFERRAL_LIFETIME), []);

        deferrals.record_success(fid);
        deferrals.record_failure(later, fid, String::new(), String::new());
        assert_eq!(deferrals.problems(later), []);
    }

    #[test]
    fn only_a_lasting_error_raises_an_alert_and_it_clears_by_itself() {
        let fid = Fid::new(0x400, 1, 0);
        let mut delays = Delays::default();
        delays.record_failure(Mono(0), fid, ALERT_DELAY / 2, "slow down".to_owned());
        assert_eq!(delays.alert(Mono(0)), None);

        delays.record_failure(Mono(0), fid, ALERT_DELAY, "slow down".to_owned());
        assert!(delays.alert(Mono(0) + ALERT_DELAY * 2).is_some());
        assert_eq!(delays.alert(Mono(0) + ALERT_LIFETIME), None);

        delays.record_success(fid);
        assert_eq!(delays.alert(Mono(0)), None);
    }
}
