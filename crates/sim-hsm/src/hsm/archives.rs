//! Simulates archives that are temporarily full or not mounted on a mover, and checks that the daemon pauses
//! dispatch to them.
//!
//! This module has its own random number streams.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_hsm_protocol::action::{Action, ActionItem};
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::violation::Result;
use libc::{EACCES, ENOSPC};

use super::scenario::{SECOND, Scenario};
use super::tasks::Task;
use super::world::World;
use super::{Check, Exemption};

/// The archive faults of a run.
#[derive(Debug)]
pub(super) struct Archives {
    rng: Rng,
    /// Archives that reject writes, on one mover or on all, each with an end time and an errno.
    closed: Vec<Closed>,
    /// The time at which each mover first reported an archive as full, by mover and archive id. An entry is
    /// removed when the pause has expired or any other result is reported for that archive.
    full: BTreeMap<(usize, u32), u64>,
}

#[derive(Debug)]
struct Closed {
    archive_id: u32,
    mover: Option<usize>,
    until: u64,
    errno: i32,
}

impl Archives {
    pub(super) fn new(seed: u64) -> Self {
        Self { rng: Rng::stream(seed, "archives"), closed: Vec::new(), full: BTreeMap::new() }
    }

    /// Forgets all reports of full archives when a mover connects. The daemon may immediately send that mover
    /// a request to test whether an archive has space again, and another mover may take over this request.
    pub(super) fn mover_connected(&mut self) {
        Exemption::FullArchiveAfterConnect.count_if(!self.full.is_empty());
        self.full.clear();
    }

    /// Makes all archives writable again.
    pub(super) fn open(&mut self) {
        self.closed.clear();
    }
}

/// Generates the archive settings of a scenario.
pub(super) fn generate(seed: u64, scenario: &mut Scenario) {
    let mut rng = Rng::stream(seed, "archives, drawn");
    scenario.archives_fill = rng.one_in(3);
    scenario.config.archive_pause = Duration::from_secs(*rng.pick(&[10, 60]).unwrap_or(&60));
}

impl World {
    /// Makes an archive full or unmounted for a while, on one mover or on all, and schedules the next such
    /// fault.
    pub(super) fn close_archive(&mut self) {
        if self.faults_over {
            return;
        }
        let rng = &mut self.archives.rng;
        let mover = rng.one_in(3).then(|| rng.below(self.movers.len() as u64) as usize);
        let errno = if rng.one_in(4) { EACCES } else { ENOSPC };
        let until = self.now + rng.between(10, 200) * SECOND;
        let archive_id = rng.between(1, 2) as u32;
        let delay = rng.between(1, 60) * SECOND;
        self.archives.closed.push(Closed { archive_id, mover, until, errno });
        self.note(format_args!("archive {archive_id} rejects writes with errno {errno} (mover {mover:?})"));
        self.after(delay, Task::CloseArchive);
    }

    /// Returns the errno with which a mover fails to write `item` to its archive, or 0.
    pub(super) fn write_errno(&mut self, mover: usize, item: &ActionItem) -> i32 {
        let now = self.now;
        let of = |closed: &&Closed| {
            closed.until > now
                && closed.archive_id == item.archive_id
                && closed.mover.is_none_or(|only| only == mover)
        };
        let errno = self.archives.closed.iter().find(of).map_or(0, |closed| closed.errno);
        if item.action != Action::Archive || errno == 0 {
            return 0;
        }
        self.report.unwritable += 1;
        errno
    }

    /// Records whether a completed archive request found the archive full.
    pub(super) fn archive_ended(&mut self, mover: usize, item: &ActionItem, status: i32) {
        if item.action != Action::Archive {
            return;
        }
        if status == ENOSPC {
            self.archives.full.entry((mover, item.archive_id)).or_insert(self.now);
        } else {
            self.archives.full.retain(|(_, archive_id), _| *archive_id != item.archive_id);
        }
    }

    /// Checks that a mover receives no request for an archive that it has just reported as full. This applies
    /// only to runs without other faults.
    pub(super) fn check_archive_not_full(&mut self, mover: usize, item: &ActionItem) -> Result {
        let quiet = self.scenario.fault_every == 0 && self.scenario.orders.mean_interval == 0;
        let reported_at = self.archives.full.get(&(mover, item.archive_id)).copied();
        let dispatched = self.dispatched_at.get(&item.key()).copied().unwrap_or(0);
        let pause = self.scenario.config.archive_pause.as_nanos() as u64;
        if item.action != Action::Archive {
            return Ok(());
        }
        let Some(reported_at) = reported_at else { return Ok(()) };
        if Exemption::FullArchiveUnderFaults.count_if(!quiet) {
            return Ok(());
        }

        // The mover's report may still have been in transit at the time of the dispatch.
        if dispatched < reported_at + 3 * SECOND {
            Exemption::FullArchiveReportInTransit.count();
            return Ok(());
        }

        Check::FullArchiveIsPaused.reached();
        if dispatched >= reported_at + pause {
            self.archives.full.remove(&(mover, item.archive_id));
            return Ok(());
        }
        Err(Check::FullArchiveIsPaused.violated(format!(
            "mover{mover} receives ARCHIVE {} only {} s after it reported archive {} as full",
            item.key(),
            (dispatched - reported_at) / SECOND,
            item.archive_id
        )))
    }
}
