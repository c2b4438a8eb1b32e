//! Tracks which destinations are available, adopts new ones, and deletes the leftovers of crashes.
//!
//! Each destination has its own thread, because a probe of a network file system can hang.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use coordinatool_archive::{Adopt, Archive, Destination};
use coordinatool_hsm_protocol::report::UnavailableDestination;
use parking_lot::Mutex;

use crate::destinations::ArchiveLocation;

const HEALTHY_PROBE_INTERVAL: Duration = Duration::from_secs(30);
const UNHEALTHY_PROBE_INTERVAL: Duration = Duration::from_secs(2);
const CLEAN_INTERVAL: Duration = Duration::from_secs(3600);
/// Younger leftovers may belong to a running request of another mover.
const MIN_LEFTOVER_AGE: Duration = Duration::from_secs(24 * 3600);

pub struct ServedArchive {
    pub location: ArchiveLocation,
    pub archive: Archive,
    /// In the order of the destinations.
    health: Vec<Health>,
}

struct Health {
    /// Why the destination is unavailable.
    problem: Mutex<Option<String>>,
    was_available: AtomicBool,
}

impl ServedArchive {
    pub fn new(location: ArchiveLocation, archive: Archive) -> Self {
        let health = archive.destinations().iter().map(|destination| Health {
            problem: Mutex::new(Some(format!("the archive {} has not responded yet", destination.name()))),
            was_available: AtomicBool::new(false),
        });
        Self { location, health: health.collect(), archive }
    }

    /// Returns whether at least one destination is available, which is enough for restores.
    pub fn is_usable(&self) -> bool {
        self.health.iter().any(|health| health.problem.lock().is_none())
    }

    pub fn unavailable(&self) -> impl Iterator<Item = UnavailableDestination> {
        self.archive.destinations().iter().zip(&self.health).filter_map(|(destination, health)| {
            let reason = health.problem.lock().clone()?;
            Some(UnavailableDestination { location: destination.name().to_owned(), reason })
        })
    }

    pub fn probe_all(&self) {
        (0..self.health.len()).for_each(|index| self.probe(index, Adopt::Never));
    }

    fn probe(&self, index: usize, adopt: Adopt) {
        let result = self.archive.probe_destination(index, adopt);
        self.health[index].was_available.fetch_or(result.is_ok(), Ordering::Relaxed);
        *self.health[index].problem.lock() = result.err().map(|error| error.to_string());
    }

    /// Watches one destination. A message on `never_used` allows one attempt to adopt it while empty.
    pub fn watch(&self, index: usize, never_used: &Receiver<()>, probed: impl Fn()) {
        let health = &self.health[index];
        let mut adopt = Adopt::IfItHoldsCopies;
        let mut next_probe = Instant::now();
        let mut next_clean = Instant::now();
        loop {
            let now = Instant::now();
            if now >= next_probe || health.problem.lock().is_some() {
                self.probe(index, adopt);
                next_probe = now + HEALTHY_PROBE_INTERVAL;
                probed();
            }
            if now >= next_clean && health.problem.lock().is_none() {
                clean(&*self.archive.destinations()[index]);
                next_clean = now + CLEAN_INTERVAL;
            }
            // A permission that arrived during a hung probe may be outdated.
            if now.elapsed() > UNHEALTHY_PROBE_INTERVAL {
                let _ = never_used.try_recv();
            }
            adopt = match never_used.recv_timeout(UNHEALTHY_PROBE_INTERVAL) {
                Err(RecvTimeoutError::Disconnected) => return,
                // A destination whose marker has disappeared was unmounted.
                Ok(()) if !health.was_available.load(Ordering::Relaxed) => Adopt::EvenIfEmpty,
                _ => Adopt::IfItHoldsCopies,
            };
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
