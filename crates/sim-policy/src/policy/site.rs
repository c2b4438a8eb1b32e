//! The state of everything outside the policy engine.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Arguments;

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::documents::Controls;
use coordinatool_policy_core::ports::{Error, Result};
use coordinatool_sim_common::lustre_version::LustreVersion;
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::violation::Violation;

use super::archives::ArchiveCopy;
use super::catalogs::Catalogs;
use super::changelog::Log;
use super::checker::Ledger;
use super::coordinator::Daemon;
use super::database::Database;
use super::scenario::{Rules, Scenario};
use super::{Check, Report};
use crate::file_system::{Inode, Namespace};

const START_SECONDS: i64 = 1_800_000_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProcessId(u32);

pub struct Site {
    pub scenario: Scenario,
    /// The policy file. An engine reads it when it starts.
    pub rules: Rules,
    pub controls: Controls,
    /// The true time since the start.
    pub now_ms: u64,
    /// The error of the engine's system clock. Lustre's clocks are right.
    pub clock_error_seconds: i64,
    pub namespace: Namespace,
    /// A crash of their MDT can bring these files back.
    pub deleted_files: BTreeMap<Fid, Inode>,
    pub renames: u64,
    pub unhealthy_osts: [bool; 4],
    /// The usage that the OSTs report while a snapshot keeps their data.
    pub snapshot_bytes: Option<[u64; 4]>,
    pub logs: [Log; 2],
    pub copies: BTreeMap<Fid, ArchiveCopy>,
    pub catalogs: Catalogs,
    pub daemon: Daemon,
    pub database: Database,
    pub processes: BTreeSet<ProcessId>,
    last_process: ProcessId,
    /// The engine that has last claimed the file system and the index.
    pub claimant: ProcessId,
    /// The earlier claimants.
    pub superseded: BTreeSet<ProcessId>,
    pub has_faults: bool,
    pub ledger: Ledger,
    pub violation: Option<Violation>,
    pub rng: Rng,
    pub report: Report,
    trace: bool,
}

impl Site {
    pub fn new(seed: u64, lustre: LustreVersion, trace: bool) -> Self {
        let mut rng = Rng::stream(seed, "policy scenario");
        let scenario = Scenario::generate(lustre, &mut rng);
        let mut site = Self::without_files(seed, scenario, Rules::generate(&mut rng, &scenario), trace);
        site.rules.placement = super::pools::choose(seed, site.rules.placement);
        if site.catalogs.is_enabled {
            site.scenario.turns *= 3;
        }

        site.note(format_args!("{scenario:?}"));
        site.populate();
        if scenario.has_snapshot {
            site.snapshot_bytes = Some(site.namespace.used_bytes());
        }
        if !scenario.scan_only {
            site.logs.iter_mut().for_each(Log::register);
        }
        site
    }

    pub fn without_files(seed: u64, scenario: Scenario, rules: Rules, trace: bool) -> Self {
        Self {
            scenario,
            rules,
            controls: Controls::default(),
            now_ms: 0,
            clock_error_seconds: 0,
            namespace: Namespace::with_first_directories(&scenario),
            deleted_files: BTreeMap::new(),
            renames: 0,
            unhealthy_osts: [false; 4],
            snapshot_bytes: None,
            logs: std::array::from_fn(|_| Log::new(scenario.has_other_reader)),
            copies: BTreeMap::new(),
            catalogs: Catalogs::generate(seed),
            daemon: Daemon::default(),
            database: Database::default(),
            processes: BTreeSet::new(),
            last_process: ProcessId::default(),
            claimant: ProcessId::default(),
            superseded: BTreeSet::new(),
            has_faults: true,
            ledger: Ledger::default(),
            violation: None,
            rng: Rng::stream(seed, "policy events"),
            report: Report { scan_only: scenario.scan_only.into(), ..Report::default() },
            trace,
        }
    }

    pub fn time(&self) -> Timestamp {
        Timestamp(START_SECONDS + (self.now_ms / 1000) as i64)
    }

    pub fn engine_time(&self) -> Timestamp {
        Timestamp(self.time().0 + self.clock_error_seconds)
    }

    pub fn reported_used_bytes(&self) -> [u64; 4] {
        self.snapshot_bytes.unwrap_or_else(|| self.namespace.used_bytes())
    }

    pub fn start_process(&mut self) -> ProcessId {
        self.last_process.0 += 1;
        self.processes.insert(self.last_process);
        self.last_process
    }

    /// Returns true with the probability 1/`odds`. Always returns false after the faults have stopped.
    pub fn strikes(&mut self, odds: u64) -> bool {
        self.has_faults && self.rng.one_in(odds)
    }

    /// Sometimes fails the part of a call that concerns one file.
    pub fn file_error(&mut self, fid: Fid) -> Result<()> {
        if self.strikes(self.scenario.file_error_odds) {
            self.note(format_args!("I/O error on {fid}"));
            return Err(Error::Lustre("I/O error".to_owned()));
        }
        Ok(())
    }

    pub fn page_len(&mut self) -> usize {
        if self.has_faults && !self.scenario.is_large() { 1 << self.rng.below(6) } else { 100 }
    }

    /// Adds a number to the run's fingerprint.
    pub fn hash(&mut self, number: u64) {
        self.report.fingerprint =
            (self.report.fingerprint.rotate_left(5) ^ number).wrapping_mul(0x0100_0000_01b3);
    }

    /// Prints an event if tracing is on.
    pub fn note(&self, text: Arguments<'_>) {
        if self.trace && self.violation.is_none() {
            println!("{:>11.3} {text}", self.now_ms as f64 / 1e3);
        }
    }

    /// Counts `check` as reached, and fails the run unless `holds` is true.
    pub(super) fn require(&mut self, check: Check, holds: bool, violation: Arguments<'_>) {
        check.reached();
        if !holds {
            self.violation.get_or_insert_with(|| check.violated(violation.to_string()));
        }
    }
}
