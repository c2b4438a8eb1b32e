//! The state of one seed, and the choice of its events.

use std::fmt;
use std::fs::File;
use std::sync::Arc;

use coordinatool_archive::Fid;
use coordinatool_sim_common::lustre_version::LustreVersion;
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::violation::Violation;
use parking_lot::{Mutex, MutexGuard};

use super::Report;
use super::calls::{Caller, LateCall};
use super::checker::Checker;
use super::lustre::Lustre;
use super::mover::Mover;
use super::scenario::Scenario;
use super::storage::{Kind, Storage};
use super::xattr_tools::XattrBackup;

pub const NANOS_PER_SECOND: u64 = 1_000_000_000;
const START_SECONDS: u64 = 1_700_000_000;

pub struct World {
    pub scenario: Scenario,
    pub rng: Rng,
    pub report: Report,
    pub checker: Checker,
    pub is_traced: bool,
    /// The true time since 1970.
    pub nanos: u64,
    pub steps_left: u64,
    /// While this is set, no call freezes or fails.
    pub is_calm: bool,
    next_number: u64,

    pub lustre: Lustre,
    pub mdt_backup: Option<Lustre>,
    pub xattr_backups: Vec<XattrBackup>,
    pub storages: Vec<Storage>,
    /// The active mover threads. The last one is running, and the others are frozen.
    pub callers: Vec<Caller>,
    /// Each position in `callers` has its own mover, which lives until it crashes.
    pub movers: Vec<Option<Arc<Mover>>>,
    pub volatile_files: Vec<Arc<File>>,
    pub late_calls: Vec<LateCall>,
    /// The files of a running rebind. Users and faults leave them alone.
    pub rebinding: Vec<Fid>,
}

impl World {
    /// Adds an event to the fingerprint and the trace.
    pub fn log(&mut self, event: &'static str, details: fmt::Arguments<'_>) {
        self.add_to_fingerprint(event.as_bytes());
        if self.is_traced {
            self.print(event, details);
        }
    }

    pub fn print(&self, event: &'static str, details: fmt::Arguments<'_>) {
        let seconds = (self.nanos - START_SECONDS * NANOS_PER_SECOND) as f64 / NANOS_PER_SECOND as f64;
        println!("{seconds:8.3} {:indent$}{event} {details}", "", indent = 4 * self.callers.len());
    }

    pub fn add_to_fingerprint(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.report.fingerprint =
                (self.report.fingerprint ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    pub fn unique_number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    /// Returns an mtime that no file has had.
    pub fn new_mtime(&mut self) -> i64 {
        self.nanos += NANOS_PER_SECOND;
        (self.nanos / NANOS_PER_SECOND) as i64
    }

    /// Returns a random living file that is not being rebound.
    pub fn pick_file(&mut self) -> Option<Fid> {
        let fids: Vec<Fid> =
            self.lustre.files.keys().copied().filter(|fid| !self.rebinding.contains(fid)).collect();
        self.rng.pick(&fids).copied()
    }

    /// Returns whether a new file system is still empty, so that placeholders would get the first FIDs.
    fn awaits_recovery(&self) -> bool {
        self.lustre.files.is_empty() && self.checker.foreign_contents.is_some()
    }

    /// Returns whether no mover is working, and no call can take effect later.
    pub fn is_idle(&self) -> bool {
        self.callers.is_empty() && self.late_calls.is_empty()
    }
}

/// A handle to the world. Nobody holds its lock while the product's code runs.
#[derive(Clone)]
pub struct Site(Arc<Mutex<World>>);

impl Site {
    pub fn new(seed: u64, lustre: LustreVersion, is_traced: bool) -> Self {
        let scenario = Scenario::new(seed, lustre);
        let storages = scenario.destinations.iter().enumerate().map(|(index, &kind)| {
            let is_cold = kind == Kind::Bucket && scenario.has_cold_objects;
            Storage::new(kind, if is_cold { Some(index) } else { None })
        });

        Self(Arc::new(Mutex::new(World {
            rng: Rng::stream(seed, "world"),
            report: Report::default(),
            checker: Checker::default(),
            is_traced,
            nanos: START_SECONDS * NANOS_PER_SECOND,
            steps_left: scenario.steps,
            is_calm: false,
            next_number: 0,
            lustre: Lustre::format(0),
            mdt_backup: None,
            xattr_backups: Vec::new(),
            storages: storages.collect(),
            callers: Vec::new(),
            movers: Vec::new(),
            volatile_files: Vec::new(),
            late_calls: Vec::new(),
            rebinding: Vec::new(),
            scenario,
        })))
    }

    pub fn world(&self) -> MutexGuard<'_, World> {
        self.0.lock()
    }

    pub fn run(&self) -> Result<Report, Violation> {
        let scenario = self.world().scenario.clone();
        self.world().log("scenario", format_args!("{scenario:?}"));

        self.mark_destinations();
        while self.step() {}
        if self.world().checker.violation.is_none() {
            self.finish();
        }

        // Drop the movers, because they hold handles to the world and would keep it alive.
        let mut world = self.world();
        world.movers.clear();
        world.checker.violation.take().map_or_else(|| Ok(world.report.clone()), Err)
    }

    /// Runs one random event. Returns `false` if the run has used up its steps, or if a check has failed.
    pub fn step(&self) -> bool {
        let choice = {
            let mut world = self.world();
            if world.steps_left == 0 || world.checker.violation.is_some() {
                return false;
            }
            world.steps_left -= 1;
            world.rng.below(100)
        };

        match choice {
            0..30 if self.world().awaits_recovery() => self.administer(),
            0..10 if self.world().scenario.edits_xattrs => self.world().run_xattr_tool(),
            0..52 => self.use_file(),
            52..54 => self.administer(),
            54..68 => self.empty_a_trash(),
            68..75 => self.remove_without_request(),
            75..80 => self.world().complete_a_late_call(),
            80..83 => self.administer(),
            _ => self.world().inject_fault(),
        }
        self.world().check_copies();
        true
    }

    /// Stops the faults, deletes everything that is due from the trash, and restores every file that can be
    /// released.
    fn finish(&self) {
        self.world().calm_down();
        self.adopt();

        // Empty the trash twice. The first pass can move a copy back out of the trash, and the second pass
        // then deletes its duplicates.
        let destinations = self.world().storages.len();
        for _ in 0..2 {
            (0..destinations).for_each(|index| self.empty_trash(index));
        }
        self.world().check_copies();
        self.world().check_trash_is_emptied();

        let fids: Vec<Fid> = self.world().lustre.files.keys().copied().collect();
        for fid in fids {
            if self.world().release(fid) {
                self.restore(fid);
            }
        }
    }
}
