//! The order of events in a run, the faults, and the administrator's commands.

use std::cell::{Cell, RefCell, RefMut};
use std::rc::Rc;

use coordinatool_policy_core::Step;
use coordinatool_policy_core::documents::Controls;
use coordinatool_policy_core::policy::Policy;
use coordinatool_policy_core::ports::Change;
use coordinatool_policy_core::purge::undelete::{FromQuarantine, QuarantineUndeleter};
use coordinatool_policy_core::undelete::Refusal;

use super::checker::Watch;
use super::namespace::ROOT;
use super::scenario::{EXEMPT_OWNER, Rule};
use super::site::{ProcessId, Site, Store};
use super::thread::Thread;
use super::workers::{Role, Worker};
use super::{Check, Report};

/// The number of calls that can be interrupted at the same time.
const MAX_NESTING: u32 = 2;
const MAX_SETTLING_DAYS: u32 = 30;
const MAX_BUSY_STEPS: u32 = 2000;
const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 86_400_000;
/// The number of the process of `ctool undelete`.
const COMMAND_NUMBER: u32 = u32::MAX;

pub struct World {
    site: RefCell<Site>,
    pub workers: RefCell<Vec<Rc<Worker>>>,
    nesting: Cell<u32>,
}

impl World {
    pub fn new(seed: u64, trace: bool) -> Self {
        Self { site: Site::new(seed, trace).into(), workers: RefCell::default(), nesting: Cell::new(0) }
    }

    pub fn site(&self) -> RefMut<'_, Site> {
        self.site.borrow_mut()
    }

    /// Returns `None`, and fails the run, if the rule is invalid.
    pub fn policy(&self) -> Option<Policy> {
        let mut site = self.site();
        site.rule.policy().map_err(|error| site.violation = Some(error)).ok()
    }

    pub fn run(self) -> Result<Report, String> {
        if self.below(8) != 0 {
            self.approve_rule();
        }
        let turns = self.site().scenario.turns;
        for _ in 0..turns {
            self.turn();
            self.verdict()?;
        }
        self.settle()?;
        Ok(self.site.into_inner().report)
    }

    fn verdict(&self) -> Result<(), String> {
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
            _ if fault_factor > 1 => self.site().user_acts(true),
            _ => {}
        }
        self.nesting.set(nesting);
    }

    fn turn(&self) {
        let elapsed_ms = 1 + self.below(if self.below(5) == 0 { 30 * MINUTE_MS } else { 3000 });
        self.site().advance_time(elapsed_ms);
        match self.below(100) {
            0..15 => self.site().user_acts(false),
            15..19 => self.undelete_something(),
            19..22 => self.repair(),
            22..32 => self.inject_fault(),
            32..60 => self.step_some_worker(|role| role != Role::Runner),
            _ => self.step_some_worker(|role| role == Role::Runner),
        }
    }

    /// Starts an engine if none is active, and returns the workers of all living engines.
    fn living_workers(&self) -> Vec<Rc<Worker>> {
        let claimant = self.site().claimant;
        if !self.site().processes.contains(&claimant) {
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
        for _ in 0..=self.below(48) {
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
        match self.below(12) {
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
            _ => self.site().request_run(),
        }
    }

    fn repair(&self) {
        self.approve_rule();
        let mut site = self.site();
        site.namespace.inodes.values_mut().for_each(|inode| inode.flush_cached_read());
        if site.clock_error_seconds != 0 && site.rng.one_in(2) {
            site.jump_clock();
        }
    }

    fn approve_rule(&self) {
        let Some(policy) = self.policy() else { return };
        let mut site = self.site();
        let rule = site.rule;
        for host in 0..site.stores.len() {
            site.change_controls(host, |store, controls| {
                store.approved = Some(rule);
                store.is_paused = false;
                controls.paused = false;
                controls.enabled =
                    policy.rules.iter().map(|rule| (rule.name.clone(), policy.definition(rule))).collect();
            });
        }
    }

    /// Undeletes a file to its former path, as `ctool undelete` does.
    fn undelete_something(&self) {
        let mut site = self.site();
        let process = ProcessId { number: COMMAND_NUMBER, host: site.claimant.host };
        let mut records: Vec<_> = site.store(process.host).database.deleted.values().cloned().collect();
        records
            .retain(|record| site.namespace.inodes.get(&record.fid).is_some_and(|inode| !inode.has_link()));
        let Some(record) = site.rng.pick(&records).cloned() else { return };
        let Some(path) = &record.path else { return };

        let watch = RefCell::new(Watch::default());
        let thread = Thread { world: self, process, name: "undelete", rule: site.rule, watch: &watch };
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
        let result = undeleter.undelete(&record, path);

        let mut site = self.site();
        site.note(format_args!("undelete of {}: {result:?}", record.fid));
        match result {
            Ok(FromQuarantine::Undeleted { .. }) => site.record_undelete(record.fid, started_ms),
            Ok(FromQuarantine::Refused(Refusal::QuarantineEnded)) => site.report.late_undeletes += 1,
            _ => {}
        }
    }

    fn settle(&self) -> Result<(), String> {
        self.site().stop_faults();
        self.approve_rule();

        // The first rounds adopt the batches of other indexes, and outlast the wait after a clock jump.
        for day in 0..MAX_SETTLING_DAYS {
            self.site().advance_time(if day < 2 { 61 * MINUTE_MS } else { DAY_MS });
            // Without a changelog, the administrator must confirm a clock that has advanced by days.
            if self.site().scenario.scan_only {
                self.site().request_run();
            }
            let workers = self.living_workers();
            for worker in workers.iter().chain(&workers[..2]) {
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

    fn run_until_idle(&self, worker: &Worker) -> Result<(), String> {
        for _ in 0..MAX_BUSY_STEPS {
            if worker.step(self) == Step::Idle {
                return self.verdict();
            }
            self.site().advance_time(1);
        }
        Err(format!("{:?} never becomes idle", worker.role))
    }
}

impl Site {
    fn change_rule(&mut self) {
        self.report.rule_changes += 1;
        self.rule = Rule::generate(&mut self.rng);
    }

    /// A jump across a restart is hidden from the engine.
    fn jump_clock(&mut self) {
        self.report.clock_jumps += 1;
        let hours = if self.clock_error_seconds == 0 { self.rng.between(1, 48) as i64 } else { 0 };
        self.clock_error_seconds = hours * if self.rng.one_in(3) { -3600 } else { 3600 };
        self.note(format_args!("the engine's clock is wrong by {} s", self.clock_error_seconds));
        if self.rng.one_in(2) {
            self.processes.remove(&self.claimant);
        }
    }

    fn request_run(&mut self) {
        let name = self.rule.name.to_owned();
        self.change_controls(self.claimant.host, |_, controls| {
            *controls.run_requests.entry(name).or_default() += 1
        });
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

        // A protected file whose names are taken would wait for the administrator.
        for inode in self.namespace.inodes.values_mut().filter(|inode| inode.batches().next().is_some()) {
            inode.is_pinned = false;
            inode.attributes.uid = inode.attributes.uid.min(EXEMPT_OWNER - 1);
        }

        let open = self.namespace.inodes.iter().filter(|(_, inode)| inode.is_open);
        for fid in open.map(|(fid, _)| *fid).collect::<Vec<_>>() {
            self.open_or_close(fid);
        }
        // The reader needs a new record to notice that the clock is right again.
        self.log(Change::ReadAgain(ROOT), None);
    }
}
