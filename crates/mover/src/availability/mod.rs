//! Tracks which destinations are available, adopts new ones, and deletes the leftovers of crashes.
//!
//! Every call to a destination can hang, and a thread cannot be taken out of such a call. Each probe
//! therefore has its own thread, and no lock is held during a call.

mod delays;
mod health;
mod mount_points;
mod watched;

use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::Duration;

use coordinatool_archive::{Adopt, Archive, Destination, Fid};
use coordinatool_base::time::Mono;
use coordinatool_destinations::ArchiveLocation;
use coordinatool_hsm_protocol::report::UnavailableDestination;
use coordinatool_system::clock::Clock;
use parking_lot::Mutex;

use self::delays::{Deferrals, Delays};
use self::health::Health;
pub(crate) use self::health::{HANG_TIMEOUT, SLOW_CALL};
use self::watched::Watched;

const CLEAN_INTERVAL: Duration = Duration::from_secs(3600);
const AVAILABILITY_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The minimum age at which the leftovers of a crash are deleted from a destination. Newer files may belong
/// to a running request of another mover.
const MIN_LEFTOVER_AGE: Duration = Duration::from_secs(24 * 3600);
/// The name that an alert uses if the failing old destination is unknown. It is unknown if no probe has found
/// a problem with an old destination, or if the configuration lacks the `old_destination` line.
const UNKNOWN_OLD_DESTINATION: &str = "an old_destination";

pub(crate) struct ServedArchive {
    pub location: ArchiveLocation,
    /// The archive. Its calls to an unavailable destination fail at once.
    pub archive: Archive,
    /// In the order of the destinations, followed by the old destinations.
    pub health: Vec<Arc<Mutex<Health<ThreadId>>>>,
    pub delays: Mutex<Delays>,
    deferrals: Mutex<Deferrals>,
    clock: Clock,
}

impl ServedArchive {
    pub(crate) fn new(location: ArchiveLocation, archive: Archive, clock: Clock) -> Self {
        let mut all_health = Vec::new();
        let archive = archive.map_destinations(|inner| {
            let health = Arc::new(Mutex::new(Health::new()));
            all_health.push(Arc::clone(&health));
            Box::new(Watched { inner, health, clock })
        });
        Self {
            location,
            archive,
            health: all_health,
            delays: Mutex::default(),
            deferrals: Mutex::default(),
            clock,
        }
    }

    fn now(&self) -> Mono {
        self.clock.now().mono
    }

    /// Returns for each destination whether it is available. The old destinations are left out.
    pub(crate) fn availability(&self) -> impl Iterator<Item = bool> {
        let own = &self.health[..self.archive.destinations().len()];
        own.iter().map(|health| health.lock().problem(self.now()).is_none())
    }

    /// Returns whether movers see different directories under one of the destinations.
    pub(crate) fn is_split(&self) -> bool {
        (0..self.archive.destinations().len()).any(|index| self.archive.split(index).is_some())
    }

    /// Records that a restore has failed because of an old destination. Does nothing if a probe has already
    /// found a problem with an old destination.
    pub(crate) fn record_old_destination_error(&self, fid: Fid, message: String) {
        let now = self.now();
        let old = &self.health[self.archive.destinations().len()..];
        if old.iter().all(|health| health.lock().problem(now).is_none()) {
            self.deferrals.lock().record_failure(now, fid, UNKNOWN_OLD_DESTINATION.to_owned(), message);
        }
    }

    pub(crate) fn record_failed_recall(&self, fid: Fid, destination: &str, message: String) {
        self.deferrals.lock().record_failure(
            self.now(),
            fid,
            format!("the recall from {destination}"),
            message,
        );
    }

    pub(crate) fn record_success(&self, fid: Fid) {
        self.delays.lock().record_success(fid);
        self.deferrals.lock().record_success(fid);
    }

    /// Returns whether at least one destination is available, which is enough for restores.
    pub(crate) fn is_usable(&self) -> bool {
        self.availability().any(|is_available| is_available)
    }

    /// Returns the problems for which the daemon raises an alert.
    pub(crate) fn problems(&self) -> Vec<UnavailableDestination> {
        let now = self.now();
        let names = self.archive.destinations().iter().map(|destination| destination.name());
        let old_names = self.archive.old_destinations().all().map(Destination::name);
        let mut problems = Vec::new();
        for (index, name) in names.clone().chain(old_names).enumerate() {
            let problem = self.health[index].lock().problem(now).map(|problem| problem.message(name));
            if let Some(reason) = problem.or_else(|| Some(self.archive.split(index)?.to_string())) {
                problems.push(UnavailableDestination { location: name.to_owned(), reason });
            }
        }

        // Report delayed requests only if all destinations are available. An unavailable destination has its
        // own alert, which explains the delays.
        if self.availability().all(|is_available| is_available)
            && !self.is_split()
            && let Some(reason) = self.delays.lock().alert(now)
        {
            problems.push(UnavailableDestination { location: names.collect::<Vec<_>>().join(", "), reason });
        }
        problems.extend(self.deferrals.lock().problems(now));
        problems
    }

    /// Runs a probe that [`Health::begin_probe`] has recorded for this thread. `index` is the position of the
    /// destination in `self.health`.
    pub(crate) fn probe(&self, index: usize, adopt: Adopt) {
        let thread = thread::current().id();
        let old_index = index.checked_sub(self.archive.destinations().len());
        if let Some(old) = old_index.and_then(|index| self.archive.old_destinations().all().nth(index)) {
            let result = old.probe(Adopt::Never);
            return self.health[index].lock().end_probe(self.now(), thread, result);
        }

        let result = self.archive.probe_destination(index, adopt);

        // The write test only looks for a hang, so its errors are ignored. An archive that is full or
        // read-only still serves restores.
        let must_test_write = result.is_ok() && self.health[index].lock().begin_write_test(thread);
        if must_test_write && let Err(error) = self.archive.destinations()[index].test_write() {
            tracing::debug!("{error}");
        }

        let mut health = self.health[index].lock();
        health.end_probe(self.now(), thread, result);
        if self.archive.split(index).is_some() {
            health.note_split();
        }
    }

    pub(crate) fn wait_until_available(&self, index: usize) {
        while self.health[index].lock().problem(self.now()).is_some() {
            thread::sleep(AVAILABILITY_POLL_INTERVAL);
        }
    }

    pub(crate) fn clean_forever(&self, index: usize) -> ! {
        loop {
            self.wait_until_available(index);
            clean(&*self.archive.destinations()[index]);
            thread::sleep(CLEAN_INTERVAL);
        }
    }
}

fn clean(destination: &dyn Destination) {
    let name = destination.name();
    match destination.clean(MIN_LEFTOVER_AGE) {
        Ok(count) => tracing::info!("deleted {count} leftovers of interrupted requests in {name}"),
        Err(error) => {
            tracing::warn!("cannot delete the leftovers of interrupted requests in {name}: {error}")
        }
    }
}
