//! Archives that are full for a while, and movers whose archive is not mounted: what copytools say then, and the oracle for what
//! they may be given.
//!
//! All of it has a random stream of its own.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_hsm_protocol::action::{Action, ActionItem};
use libc::{EACCES, ENOSPC};

use super::scenario::{SECOND, Scenario};
use super::tasks::Task;
use super::world::World;
use crate::rng::Rng;

/// What is wrong with the archives of a run.
#[derive(Debug)]
pub(super) struct Archives {
    rng: Rng,
    /// Archives that take nothing, on one mover or on all, until when and with what error.
    closed: Vec<Closed>,
    /// When a mover first said that an archive is full, since it was given something for it and if nothing else has been said of
    /// that archive since.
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

    /// A mover comes back: it is let try at once, and what it was trying another may.
    pub(super) fn mover_came(&mut self) {
        self.full.clear();
    }

    /// Somebody has made room.
    pub(super) fn open(&mut self) {
        self.closed.clear();
    }
}

/// Draws this part of a run.
pub(super) fn draw(seed: u64, scenario: &mut Scenario) {
    let mut rng = Rng::stream(seed, "archives, drawn");
    scenario.archives_fill = rng.one_in(3);
    scenario.config.archive_pause = Duration::from_secs(*rng.pick(&[10, 60]).unwrap_or(&60));
}

impl World {
    /// An archive is full from now on, or not mounted on one mover.
    pub(super) fn close_archive(&mut self) {
        if self.calm {
            return;
        }
        let rng = &mut self.archives.rng;
        let mover = rng.one_in(3).then(|| rng.below(self.movers.len() as u64) as usize);
        let errno = if rng.one_in(4) { EACCES } else { ENOSPC };
        let until = self.now + rng.between(10, 200) * SECOND;
        let archive_id = rng.between(1, 2) as u32;
        let delay = rng.between(1, 60) * SECOND;
        self.archives.closed.push(Closed { archive_id, mover, until, errno });
        self.note(format_args!("archive {archive_id} takes nothing ({mover:?}: {errno})"));
        self.after(delay, Task::CloseArchive);
    }

    /// With what a copytool cannot write to an archive now; 0 if it can.
    pub(super) fn cannot_write(&mut self, mover: usize, item: &ActionItem) -> i32 {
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

    /// A mover has ended an archive.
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

    /// A mover was given a request. Where nothing else goes wrong it gets none for an archive that it has just found full.
    pub(super) fn not_full(&mut self, mover: usize, item: &ActionItem) -> Result<(), String> {
        let quiet = self.scenario.fault_every == 0 && self.scenario.orders.every == 0;
        let said = self.archives.full.get(&(mover, item.archive_id)).copied();
        let given = self.given_at.get(&item.key()).copied().unwrap_or(0);
        let pause = self.scenario.config.archive_pause.as_nanos() as u64;
        let Some(said) = said.filter(|_| quiet && item.action == Action::Archive) else { return Ok(()) };
        // What was under way then is not yet heard.
        if given < said + 3 * SECOND {
            return Ok(());
        }
        if given >= said + pause {
            self.archives.full.remove(&(mover, item.archive_id));
            return Ok(());
        }
        Err(format!(
            "mover{mover} is given ARCHIVE {} {} s after it said that archive {} is full",
            item.key(),
            (given - said) / SECOND,
            item.archive_id
        ))
    }
}
