//! The order of events in a run, the faults, and the administrator's commands.

use std::cell::{Cell, RefCell, RefMut};
use std::rc::Rc;

use coordinatool_policy_core::Step;
use coordinatool_policy_core::deleted::Deleted;
use coordinatool_policy_core::documents::Controls;
use coordinatool_policy_core::policy::Policy;
use coordinatool_policy_core::ports::Change;
use coordinatool_policy_core::purge::undelete::{FromQuarantine, QuarantineUndeleter};
use coordinatool_policy_core::undelete::Refusal;
use coordinatool_sim_common::violation::Violation;

use super::checker::Watch;
use super::scenario::{NO_CAP, PolicyFile, Safeguards};
use super::site::{ProcessId, Site, Store};
use super::thread::Thread;
use super::workers::{Role, Worker};
use super::{Check, Exemption, Report};
use crate::file_system::ROOT;

/// The number of calls that can be interrupted at the same time.
const MAX_NESTING: u32 = 2;
const MAX_SETTLING_DAYS: u32 = 30;
const MAX_BUSY_STEPS: u32 = 2000;
const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 86_400_000;
/// Above every watermark.
const FINAL_OTHER_USAGE: u64 = 30;
/// The number of the process of `ctool undelete`.
const COMMAND_NUMBER: u32 = u32::MAX;

pub struct World {
    site: RefCell<Site>,
    pub workers: RefCell<Vec<Rc<Worker>>>,
    nesting: Cell<u32>,
    /// The last policy file that was parsed.
    policy: RefCell<Option<(PolicyFile, Rc<Policy>)>>,
}

impl World {
    pub fn new(site: Site) -> Self {
        Self {
            site: site.into(),
            workers: RefCell::default(),
            nesting: Cell::new(0),
            policy: RefCell::default(),
        }
    }

    pub fn site(&self) -> RefMut<'_, Site> {
        self.site.borrow_mut()
    }

    /// Returns `None`, and fails the run, if the policy file is invalid.
    pub fn policy(&self) -> Option<Rc<Policy>> {
        let mut site = self.site();
        let mut parsed = self.policy.borrow_mut();
        if parsed.as_ref().is_none_or(|(file, _)| *file != site.policy_file) {
            let policy =
                site.policy_file.parse().map_err(|error| site.violation = Some(error.into())).ok()?;
            *parsed = Some((site.policy_file.clone(), policy.into()));
        }
        parsed.as_ref().map(|(_, policy)| policy.clone())
    }

    pub fn run(self) -> Result<Report, Violation> {
        if self.below(8) != 0 {
            self.approve_rules();
        }
        let turns = self.site().scenario.turns;
        for _ in 0..turns {
            self.turn();
            self.verdict()?;
        }
        self.settle()?;
        Ok(self.site.into_inner().report)
    }

    pub fn verdict(&self) -> Result<(), Violation> {
        self.site().violation.clone().map_or(Ok(()), Err)
    }

    fn below(&self, bound: u64) -> u64 {
        self.site().rng.below(bound)
    }

    /// Sometimes lets other events happen before a call takes effect.
    pub fn interrupt(&self, fault_factor: u64) {
        let nesting = self.nesting.get();
        let odds = (self.site().scenario.interrupt_odds << (2 * nesting)) / fault_factor;
        if nesting == MAX_NESTING || !self.site().strikes(odds) {
            return;
        }

        self.nesting.set(nesting + 1);
        match self.below(60) {
            // The thread stalls, and a standby may take over.
            0 => (0..15).for_each(|_| self.turn()),
            1 => {
                self.start_standby();
                (0..10).for_each(|_| self.turn());
            }
            2..8 => self.turn(),
            8..14 => self.undelete_something(),
            14 => self.site().back_up_index(),
            _ if fault_factor > 1 => self.site().user_acts(true),
            _ => {}
        }
        self.nesting.set(nesting);
    }

    /// Lets an undelete hang until the quarantine has ended, and the deletion waits for an MDT.
    pub fn stall_undelete_sometimes(&self) {
        let nesting = self.nesting.get();
        if nesting > 0 || !self.site().strikes(8) {
            return;
        }

        self.nesting.set(MAX_NESTING);
        self.site().advance_time(90 * MINUTE_MS);
        self.site().is_mdt_failing_over = true;
        self.step_some_worker(Role::is_runner);
        self.nesting.set(nesting);
    }

    fn turn(&self) {
        let elapsed_ms = 1 + self.below(if self.below(5) == 0 { 30 * MINUTE_MS } else { 3000 });
        self.site().advance_time(elapsed_ms);
        let has_crashed = !self.site().has_active_engine();
        let restores_often = self.site().scenario.restores_often;
        match self.below(100) {
            0..30 if has_crashed => self.undelete_after_restart(),
            22..28 if restores_often => self.site().restore_index(),
            28..32 if restores_often => self.site().back_up_index(),
            0..3 if self.nesting.get() == 0 => self.site().evict_writer(),
            0..15 => self.site().user_acts(false),
            15..19 => self.undelete_something(),
            19..22 => self.repair(),
            22..32 => self.inject_fault(),
            32..34 => self.site().back_up_index(),
            34..60 => self.step_some_worker(|role| !role.is_runner()),
            _ => self.step_some_worker(Role::is_runner),
        }
    }

    /// Starts an engine if none is active, and returns the workers of all living engines.
    pub fn living_workers(&self) -> Vec<Rc<Worker>> {
        let claimant = self.site().claimant;
        if !self.site().has_active_engine() {
            self.start_engine(claimant.host);
        }
        let mut workers = self.workers.borrow_mut();
        workers.retain(|worker| self.site().processes.contains(&worker.process()));
        workers.clone()
    }

    fn step_some_worker(&self, is_wanted: impl Fn(Role) -> bool) {
        let mut workers = self.living_workers();
        workers.retain(|worker| is_wanted(worker.role));
        let Some(worker) = self.site().rng.pick(&workers).cloned() else { return };
        // Short turns let other events happen between the steps of a run.
        for _ in 0..=self.below(if self.below(3) == 0 { 6 } else { 32 }) {
            if worker.step(self) == Step::Idle {
                break;
            }
        }
    }

    fn start_standby(&self) {
        let host = 1 - self.site().claimant.host;
        self.start_engine(host);
    }

    fn inject_fault(&self) {
        let odds = self.site().scenario.fault_odds;
        if self.below(odds) != 0 {
            return;
        }

        let claimant = self.site().claimant;
        match self.below(15) {
            0..3 => self.start_standby(),
            3 => self.start_engine(claimant.host),
            4 | 5 => {
                self.site().change_rule();
                self.start_engine(claimant.host);
            }
            6 | 7 => self.site().jump_clock(),
            8 => self.site().lose_index(),
            9 => self.site().change_controls(claimant.host, |store, controls| {
                store.is_paused = true;
                controls.paused = true;
            }),
            10 | 11 => self.site().restore_index(),
            12 => {
                self.site().change_safeguards();
                self.start_engine(claimant.host);
            }
            _ => self.site().request_run(),
        }
    }

    fn repair(&self) {
        self.approve_rules();
        let mut site = self.site();
        site.namespace.inodes.values_mut().for_each(|inode| inode.flush_cached_read());
        if site.clock_error_seconds != 0 && site.rng.one_in(2) {
            site.jump_clock();
        }
    }

    pub fn approve_rules(&self) {
        let Some(policy) = self.policy() else { return };
        let mut site = self.site();
        let rules = site.policy_file.rules.clone();
        for host in 0..site.stores.len() {
            site.change_controls(host, |store, controls| {
                store.approved.clone_from(&rules);
                store.is_paused = false;
                controls.paused = false;
                controls.enabled =
                    policy.rules.iter().map(|rule| (rule.name.clone(), policy.definition(rule))).collect();
            });
        }
    }

    /// Returns the records of the files that still exist, but have no name.
    fn undeletable_files(&self) -> Vec<Deleted> {
        let site = &*self.site();
        let records = site.active_store().database.deleted.values();
        let has_no_name = |fid| site.namespace.living(fid).is_some_and(|inode| !inode.has_link());
        records.filter(|record| has_no_name(record.fid)).cloned().collect()
    }

    fn undelete_something(&self) {
        let records = self.undeletable_files();
        let Some(record) = self.site().rng.pick(&records) else { return };
        if let Some(path) = &record.path {
            self.undelete(record, path);
        }
    }

    /// Undeletes a file as soon as a new engine has recorded it, and before any rule runs.
    fn undelete_after_restart(&self) {
        for role in [Role::Reader, Role::Indexer] {
            self.step_some_worker(|other| other == role);
        }
        self.undelete_something();
    }

    /// Follows the alert about files whose names are taken.
    fn undelete_stranded_files(&self) {
        for record in self.undeletable_files() {
            let is_stranded = self.site().namespace.is_stranded(record.fid);
            if is_stranded {
                Exemption::OperatorUndeletesStrandedFile.count();
                self.undelete(&record, record.fid.to_string().as_bytes());
            }
        }
    }

    /// Does what `ctool undelete` does.
    pub fn undelete(&self, record: &Deleted, path: &[u8]) {
        let mut site = self.site();
        let process = ProcessId { number: COMMAND_NUMBER, host: site.claimant.host };
        let watch = RefCell::new(Watch::new(site.policy_file.rules[0], site.policy_file.safeguards));
        let thread = Thread { world: self, process, name: "undelete", watch: &watch };
        let started_ms = site.now_ms;
        site.processes.insert(process);
        drop(site);

        let undeleter = QuarantineUndeleter {
            index: &thread,
            file_system: &thread,
            rebuilder: &thread,
            quarantine: &thread,
            may_undelete: &|_| true,
            dry_run: false,
        };
        let result = undeleter.undelete(record, path);

        let mut site = self.site();
        site.note(format_args!("undelete of {}: {result:?}", record.fid));
        match result {
            Ok(FromQuarantine::Undeleted { .. }) => site.record_undelete(record.fid, started_ms),
            Ok(FromQuarantine::Refused(Refusal::QuarantineEnded)) => site.report.late_undeletes += 1,
            _ => {}
        }
        // The checker orders an undelete and a list by their times.
        site.advance_time(1);
    }

    pub fn settle(&self) -> Result<(), Violation> {
        self.site().stop_faults();
        self.approve_rules();

        for worker in self.living_workers().iter().filter(|worker| worker.role == Role::Cleanup) {
            self.run_until_idle(worker)?;
        }
        self.site().check_used_files_are_rescued();

        // The first rounds adopt the batches of other indexes, and outlast the wait after a clock jump.
        for day in 0..MAX_SETTLING_DAYS {
            self.site().advance_time(if day < 2 { 61 * MINUTE_MS } else { DAY_MS });
            self.undelete_stranded_files();
            let workers = self.living_workers();
            // The reader and then the indexer also run after the rules, to record their changes.
            let followers =
                workers.iter().rev().filter(|worker| matches!(worker.role, Role::Reader | Role::Indexer));
            for worker in workers.iter().chain(followers) {
                self.run_until_idle(worker)?;
            }

            let mut site = self.site();
            if day >= 2 {
                site.check_quarantine_is_recorded();
            }
            if site.remaining_work().is_none() {
                break;
            }
        }

        let remaining = self.site().remaining_work();
        self.site().require(Check::PurgeCompletes, remaining.is_none(), format_args!("{remaining:?}"));
        self.verdict()
    }

    fn run_until_idle(&self, worker: &Worker) -> Result<(), Violation> {
        Check::WorkerBecomesIdle.reached();
        for _ in 0..MAX_BUSY_STEPS {
            if worker.step(self) == Step::Idle {
                return self.verdict();
            }
            self.site().advance_time(1);
        }
        Err(Check::WorkerBecomesIdle.violated(format!("{:?} never becomes idle", worker.role)))
    }
}

impl Site {
    fn has_active_engine(&self) -> bool {
        self.processes.contains(&self.claimant)
    }

    fn change_rule(&mut self) {
        self.report.rule_changes += 1;
        self.policy_file = PolicyFile::generate(&self.scenario, &mut self.rng);
    }

    fn change_safeguards(&mut self) {
        self.policy_file.safeguards = Safeguards::generate(&mut self.rng);
    }

    /// A jump across a restart is hidden from the engine.
    fn jump_clock(&mut self) {
        self.report.clock_jumps += 1;
        let seconds = match self.rng.below(3) {
            _ if self.clock_error_seconds != 0 => 0,
            // The engine tolerates this much.
            0 => 290,
            _ => 3600 * self.rng.between(1, 48) as i64,
        };
        let is_behind = self.scenario.is_mds_clock_ahead || self.rng.one_in(3);
        self.clock_error_seconds = if is_behind { -seconds } else { seconds };
        self.note(format_args!("the engine's clock is wrong by {} s", self.clock_error_seconds));
        if self.rng.one_in(2) {
            self.processes.remove(&self.claimant);
        }
    }

    fn request_run(&mut self) {
        let rules = self.policy_file.rules.clone();
        self.change_controls(self.claimant.host, |_, controls| {
            for rule in rules {
                *controls.run_requests.entry(rule.name.to_owned()).or_default() += 1;
            }
        });
    }

    fn back_up_index(&mut self) {
        self.note(format_args!("backup {} of the index is made", self.backups.len()));
        self.backups.push(self.active_store().clone());
    }

    fn restore_index(&mut self) {
        if self.backups.is_empty() {
            return;
        }
        let number = self.rng.below(self.backups.len() as u64) as usize;
        self.note(format_args!("backup {number} of the index is restored"));
        self.report.restored_indexes += 1;
        self.processes.clear();
        *self.store(self.claimant.host) = self.backups[number].clone();
    }

    fn lose_index(&mut self) {
        self.note(format_args!("the index is lost"));
        self.report.lost_indexes += 1;
        self.processes.clear();
        *self.store(self.claimant.host) = Store::default();
    }

    fn change_controls(&mut self, host: usize, change: impl FnOnce(&mut Store, &mut Controls)) {
        let store = self.store(host);
        let stored = store.database.documents.get(Controls::KEY);
        let mut controls = stored.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        change(store, &mut controls);

        let text = serde_json::json!(controls).to_string();
        store.database.documents.insert(Controls::KEY.to_owned(), text.clone());
        self.note(format_args!("controls: {text}"));
    }

    fn stop_faults(&mut self) {
        self.note(format_args!("the faults stop"));
        self.has_faults = false;
        self.clock_error_seconds = 0;
        self.processes.retain(|process| *process == self.claimant);
        self.is_mdt_failing_over = false;

        // All old files must now go, so the cap is lifted, the file system becomes full, and the owners may
        // write to their files.
        if std::mem::replace(&mut self.policy_file.safeguards.max_files, NO_CAP) != NO_CAP {
            self.processes.clear();
        }
        self.other_usage = FINAL_OTHER_USAGE;
        self.peak_usage = u64::MAX;
        for inode in self.namespace.inodes.values_mut() {
            inode.attributes.permissions |= 0o200;
        }

        let open = self.namespace.inodes.iter().filter(|(_, inode)| inode.is_open);
        for fid in open.map(|(fid, _)| *fid).collect::<Vec<_>>() {
            self.open_or_close(fid);
        }
        // The reader needs a new record to notice that the clock is right again.
        self.log(Change::ReadAgain(ROOT), None);
    }
}
