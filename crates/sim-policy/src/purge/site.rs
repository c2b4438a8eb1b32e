//! The state of everything outside the policy engine.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Arguments, Display};

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::ports::{Change, LostName, Position, Record};
use coordinatool_policy_core::time::RecordTime;
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::violation::Violation;

use super::checker::Evidence;
use super::files::Namespace;
use super::lists::ListDirectory;
use super::scenario::{PolicyFile, Rule, Scenario};
use super::{Check, Report};
use crate::policy::database::Database;

const START_SECONDS: i64 = 1_800_000_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProcessId {
    pub number: u32,
    pub host: usize,
}

/// An index, and the truth about the commands that are stored in it.
#[derive(Debug, Clone, Default)]
pub struct Store {
    pub database: Database,
    /// The engine that has last opened the index.
    pub user: ProcessId,
    pub approved: Vec<Rule>,
    pub is_paused: bool,
}

pub struct Site {
    pub scenario: Scenario,
    /// An engine reads it when it starts.
    pub policy_file: PolicyFile,
    /// The true time since the start.
    pub now_ms: u64,
    /// The error of the engine's system clock. The clocks of the other clients are right.
    pub clock_error_seconds: i64,
    pub clock_readings: i64,
    pub namespace: Namespace,
    /// The inodes, or the percentage of the space, of files outside the namespace.
    pub other_usage: u64,
    pub peak_usage: u64,
    /// Another reader keeps all records from being purged.
    pub changelog: Vec<Record>,
    pub lists: BTreeMap<String, ListDirectory>,
    pub stores: [Store; 2],
    /// Earlier copies of the indexes.
    pub backups: Vec<Store>,
    pub processes: BTreeSet<ProcessId>,
    /// The engine that has last claimed the file system.
    pub claimant: ProcessId,
    /// Removals that wait for an MDT although their calls have failed, with the time at which they are
    /// executed.
    pub late_removals: Vec<(u64, Fid, Evidence)>,
    /// The next removal will be such a late one.
    pub is_mdt_failing_over: bool,
    /// The file that the engine has handled last. Users prefer it.
    pub last_handled: Fid,
    pub has_faults: bool,
    pub violation: Option<Violation>,
    pub rng: Rng,
    pub report: Report,
    trace: bool,
    /// Replaces the random faults in a scripted scenario.
    #[cfg(test)]
    pub script: Option<super::scripted::Script>,
}

impl Site {
    pub fn new(seed: u64, trace: bool) -> Self {
        let mut rng = Rng::stream(seed, "purge scenario");
        let scenario = Scenario::generate(&mut rng);
        let mut site = Self::without_files(seed, scenario, PolicyFile::generate(&scenario, &mut rng), trace);

        site.note(format_args!("{scenario:?}"));
        site.populate();
        site
    }

    pub fn without_files(seed: u64, scenario: Scenario, policy_file: PolicyFile, trace: bool) -> Self {
        Self {
            scenario,
            policy_file,
            now_ms: 0,
            clock_error_seconds: 0,
            clock_readings: 0,
            namespace: Namespace::default(),
            other_usage: 0,
            peak_usage: 0,
            changelog: Vec::new(),
            lists: BTreeMap::new(),
            stores: Default::default(),
            backups: Vec::new(),
            processes: BTreeSet::new(),
            claimant: ProcessId::default(),
            late_removals: Vec::new(),
            is_mdt_failing_over: false,
            last_handled: Fid::default(),
            has_faults: true,
            violation: None,
            rng: Rng::stream(seed, "purge events"),
            report: Report {
                scan_only: scenario.scan_only.into(),
                two_rules: scenario.has_two_rules.into(),
                watermarks: scenario.watermark.is_some().into(),
                ..Report::default()
            },
            trace,
            #[cfg(test)]
            script: None,
        }
    }

    pub fn time(&self) -> Timestamp {
        Timestamp(START_SECONDS + (self.now_ms / 1000) as i64)
    }

    pub fn engine_time(&self) -> Timestamp {
        Timestamp(self.time().0 + self.clock_error_seconds)
    }

    pub fn advance_time(&mut self, milliseconds: u64) {
        self.now_ms += milliseconds;
        let now_ms = self.now_ms;
        for (_, fid, evidence) in
            self.late_removals.extract_if(.., |late| late.0 <= now_ms).collect::<Vec<_>>()
        {
            self.note(format_args!("the MDT executes the late removal of {fid}"));
            self.report.late_removals += 1;
            while self.remove_first_name(fid, &evidence).is_none() {}
        }
    }

    pub fn store(&mut self, host: usize) -> &mut Store {
        &mut self.stores[if self.scenario.has_local_indexes { host } else { 0 }]
    }

    /// Returns the index of the engine that has last claimed the file system.
    pub fn active_store(&self) -> &Store {
        &self.stores[if self.scenario.has_local_indexes { self.claimant.host } else { 0 }]
    }

    pub fn log(&mut self, change: Change, lost_name: Option<LostName>) {
        self.hash(change.fid().oid.into());
        if self.scenario.scan_only {
            return;
        }
        let index = self.changelog.len() as u64 + 1;
        let position = Position { index, time: RecordTime(RecordTime::from(self.time()).0 + index) };
        self.changelog.push(Record {
            position,
            changes: [Some(change), None],
            lost_names: Vec::from_iter(lost_name),
        });
    }

    /// Returns true once in `odds` calls, until the faults stop.
    pub fn strikes(&mut self, odds: u64) -> bool {
        #[cfg(test)]
        if self.script.is_some() {
            return false;
        }
        self.has_faults && self.rng.one_in(odds)
    }

    pub fn page_len(&mut self) -> usize {
        if self.strikes(4) { 1 << self.rng.below(3) } else { 100 }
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

    /// Makes a check, and fails the run unless its invariant holds.
    pub(super) fn require(&mut self, check: Check, holds: bool, violation: impl Display) {
        check.reached();
        if !holds {
            self.violation.get_or_insert_with(|| check.violated(violation.to_string()));
        }
    }
}
