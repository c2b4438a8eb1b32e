//! The state of reconciliation from which the API derives its alerts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use coordinatool_hsm_core::forgotten::foreign_restores::ForeignRestore;

use super::forgotten_restores::StuckRestores;
use super::observers::Address;
use super::predecessors::Predecessor;

/// How long an MDT that an observer has served may be missing before an alert is raised. One failed query is
/// not worth an alert.
const UNSERVED_GRACE: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Default)]
pub(crate) struct Condition {
    /// Whether `observers` or `reconcile_command` is set.
    pub has_listing_source: bool,
    /// Whether the daemon runs on a Lustre mount.
    pub has_lustre: bool,
    /// The error of the latest reconciliation from the configured source.
    pub failure: Option<String>,
    /// The observer at which `hsm.actions` keeps stalling. `failure` is then set too.
    pub blocked_log: Option<String>,
    /// The latest listing had only settings, so it could not recover any request.
    pub lacks_request_list: bool,
    pub predecessors: Vec<Predecessor>,
    pub unadopted: Option<Unadopted>,
    pub stuck_restores: Option<StuckRestores>,
    pub foreign_restore: Option<ForeignRestore>,
    /// The indexes of the MDTs that no observer serves, each with the observer that served it last.
    pub unserved_mdts: Vec<(u32, Option<String>)>,
    /// The errors of the latest queries to the observers.
    pub observer_errors: Vec<String>,
}

/// Why the latest reconciliation did not adopt requests that have no live copytool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Unadopted {
    AdoptionOff,
    OwnUuidUnknown,
    /// The MDT could not be queried about this many requests.
    MdtQueryFailed(u64),
    /// This many requests of a predecessor are for archives that this daemon does not serve.
    OtherArchives(u64),
    /// The copytool with this UUID is not registered, but a second listing must confirm that.
    DepartureUnconfirmed(Box<str>),
    /// `count` requests belong to other clients, and the UUID of the predecessor on `host` is unknown.
    UnknownClient {
        host: String,
        count: u64,
    },
}

/// Tracks the stalls of `hsm.actions`. A coordinator that deadlocks at its start holds the lock of that log for good
/// (`hsm_restore_cb` before LU-15132), and `hsm_control` still shows `enabled`.
#[derive(Debug, Default)]
pub(super) struct LogStalls {
    /// The observer at which the latest reconciliation has stalled.
    observer: Option<Address>,
    is_repeated: bool,
}

impl LogStalls {
    /// Records a reconciliation, with the observer at which it has stalled.
    pub(super) fn record(&mut self, observer: Option<&Address>) {
        self.is_repeated = self.observer.as_ref() == observer;
        self.observer = observer.cloned();
    }

    /// One stall does not count, because it also happens if a server fails during the listing.
    pub(super) fn blocked_observer(&self) -> Option<&Address> {
        if self.is_repeated { self.observer.as_ref() } else { None }
    }
}

/// Tracks which observer serves each MDT.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    /// For each MDT, the observer that served it last, and when.
    last_served: BTreeMap<u32, (String, Instant)>,
    /// When the observers were last queried.
    surveyed_at: Option<Instant>,
    pub errors: Vec<String>,
}

impl Coverage {
    /// Records the results of querying all observers. Returns whether an MDT has appeared, moved or returned.
    pub(super) fn update(
        &mut self,
        served: BTreeMap<u32, String>,
        errors: Vec<String>,
        now: Instant,
    ) -> bool {
        let mut has_changed = false;
        for (index, observer) in served {
            let before = self.last_served.insert(index, (observer.clone(), now));
            if let Some((before, _)) = before.as_ref().filter(|(before, _)| *before != observer) {
                tracing::info!("MDT {index} has moved from {before} to {observer}");
            }
            has_changed |=
                before.is_none_or(|(before, at)| before != observer || Some(at) != self.surveyed_at);
        }
        self.surveyed_at = Some(now);
        self.errors = errors;
        has_changed
    }

    /// Returns the MDTs that no observer has served for at least `UNSERVED_GRACE`, each with its last
    /// observer. `mdts` holds the MDTs of the file system, and is empty if they are not known.
    pub(super) fn unserved(&self, mdts: &BTreeSet<u32>) -> Vec<(u32, Option<String>)> {
        let Some(surveyed_at) = self.surveyed_at else { return Vec::new() };
        // Every file system has MDT 0.
        let expected: BTreeSet<u32> = if mdts.is_empty() {
            self.last_served.keys().copied().chain([0]).collect()
        } else {
            mdts.clone()
        };
        let unserved = |index: u32| match self.last_served.get(&index) {
            Some((_, at)) if surveyed_at.saturating_duration_since(*at) < UNSERVED_GRACE => None,
            last => Some((index, last.map(|(observer, _)| observer.clone()))),
        };
        expected.into_iter().filter_map(unserved).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moves_are_noticed_and_lasting_gaps_are_reported() {
        let start = Instant::now();
        let mut coverage = Coverage::default();
        assert_eq!(coverage.unserved(&[0, 1].into()), []);
        // Columns: seconds, the observers of MDT 0 and 1, whether that is a change, and the MDTs to report.
        for (seconds, observers, has_changed, unserved) in [
            (0, ["a", ""], true, &[1][..]),
            (10, ["a", "b"], true, &[]),
            (20, ["a", "b"], false, &[]),
            (30, ["", "b"], false, &[]),
            (40, ["", "b"], false, &[0]),
            (50, ["a", "b"], true, &[]),
            (60, ["b", "b"], true, &[]),
        ] {
            let served = (0..)
                .zip(observers.map(str::to_owned))
                .filter(|(_, observer)| !observer.is_empty())
                .collect();
            let now = start + Duration::from_secs(seconds);
            assert_eq!(coverage.update(served, Vec::new(), now), has_changed, "at {seconds} s");
            let reported: Vec<u32> =
                coverage.unserved(&[0, 1].into()).iter().map(|(index, _)| *index).collect();
            assert_eq!(reported, unserved, "at {seconds} s");
        }
    }
}
