//! The state that all threads of the mover share, and the workers' view of it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use coordinatool_archive::{Archive, Control, Result};
use coordinatool_base::time::Mono;
use coordinatool_lustre::mount::Mount;
use coordinatool_mover_link::guards::SearchBudget;

use crate::attempt::Attempt;
use crate::availability::ServedArchive;
use crate::event_fifo::EventFifo;
use crate::lease::Lease;
use crate::worker::{AvailableDestinations, MoverProcess, Observation, WorkerSettings};

pub(crate) struct Shared {
    pub mount: Mount,
    pub archives: Vec<ServedArchive>,
    pub lease: Lease,
    /// Whether the mover may give a restore back to the coordinator if its copy cannot be read yet.
    pub can_defer: AtomicBool,
    pub events: EventFifo,
    pub settings: WorkerSettings,
    pub checksum_failures: AtomicU64,
    pub repaired_copies: AtomicU64,
    pub search_budget: SearchBudget,
}

impl Shared {
    fn served(&self, archive_id: u32) -> impl Iterator<Item = &ServedArchive> {
        self.archives.iter().filter(move |served| archive_id == 0 || served.location.serves(archive_id))
    }
}

impl MoverProcess for Shared {
    type Lustre = Mount;

    fn lustre(&self) -> &Mount {
        &self.mount
    }

    fn settings(&self) -> WorkerSettings {
        self.settings
    }

    fn archives(&self, archive_id: u32) -> impl Iterator<Item = &Archive> {
        self.served(archive_id).map(|served| &served.archive)
    }

    fn archive(&self, archive_id: u32) -> Option<&Archive> {
        self.archives.iter().find(|served| served.location.serves(archive_id)).map(|served| &served.archive)
    }

    fn available_destinations(&self, archive_id: u32) -> AvailableDestinations {
        let availability: Vec<bool> = self.served(archive_id).flat_map(ServedArchive::availability).collect();
        let are_all_available = !availability.contains(&false);
        if are_all_available && self.served(archive_id).any(ServedArchive::is_split) {
            AvailableDestinations::Split
        } else if are_all_available {
            AvailableDestinations::All
        } else if availability.contains(&true) {
            AvailableDestinations::Some
        } else {
            AvailableDestinations::None
        }
    }

    fn has_lease(&self) -> bool {
        self.lease.is_granted()
    }

    fn wait_for_lease(&self, timeout: Duration) -> bool {
        self.lease.wait(timeout)
    }

    fn can_defer(&self) -> bool {
        self.can_defer.load(Ordering::Relaxed)
    }

    fn search_budget(&self) -> &SearchBudget {
        &self.search_budget
    }

    fn now(&self) -> Mono {
        self.lease.clock.now().mono
    }

    fn sleep(&self, duration: Duration, control: &Control) -> Result<()> {
        control.sleep(duration)
    }

    fn observe(&self, attempt: &Attempt, observation: Observation<'_>) {
        let fid = attempt.item.fid;
        let mut archives = self.served(attempt.item.archive_id);
        match observation {
            Observation::Step(step) => self.events.request(attempt, step),
            Observation::Served => archives.for_each(|served| served.record_success(fid)),
            Observation::Delayed { error, failing_for } => {
                if let Some(served) = archives.next() {
                    served.delays.lock().record_failure(self.now(), fid, failing_for, error.to_string());
                }
            }
            Observation::OldDestinationFailed(error) => {
                archives.for_each(|served| served.record_old_destination_error(fid, error.to_string()));
            }
            Observation::RecallFailed { destination, error } => {
                archives.for_each(|served| served.record_failed_recall(fid, destination, error.to_string()));
            }
            Observation::DamagedCopy => _ = self.checksum_failures.fetch_add(1, Ordering::Relaxed),
            Observation::RepairedCopy => _ = self.repaired_copies.fetch_add(1, Ordering::Relaxed),
            // The worker logs the error, and the coordinator counts it.
            Observation::Failed(_) => {}
        }
    }
}
