//! The order of events in a run.

use std::cell::{Cell, RefCell, RefMut};
use std::rc::Rc;

use coordinatool_policy_core::Step;
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::policy::{Action, Policy};
use coordinatool_sim_common::violation::Violation;

use super::Check;
use super::Report;
use super::site::Site;
use super::workers::{Role, Worker};

/// The maximum number of calls that can be interrupted at the same time.
const MAX_NESTING: u32 = 2;
/// After the faults, the engine gets this many days to finish, with one run per rule and day. No file is
/// deferred for longer than a day. At a large site whose runs stop at the first error, each run releases only
/// about ten files.
const MAX_SETTLING_DAYS: u32 = 60;
const DAY_MS: u64 = 86_400_000;
const MAX_BUSY_STEPS: u32 = 2000;

pub struct World {
    site: RefCell<Site>,
    pub policy: RefCell<Rc<Policy>>,
    pub workers: RefCell<Vec<Rc<Worker>>>,
    pub undelete_selection: RefCell<Option<Deleted>>,
    nesting: Cell<u32>,
}

impl World {
    pub fn new(site: Site) -> Result<Self, Violation> {
        Ok(Self {
            policy: RefCell::new(site.rules.policy()?.into()),
            site: site.into(),
            workers: RefCell::default(),
            undelete_selection: RefCell::default(),
            nesting: Cell::new(0),
        })
    }

    pub fn site(&self) -> RefMut<'_, Site> {
        self.site.borrow_mut()
    }

    pub fn run(self) -> Result<Report, Violation> {
        if !self.site().rng.one_in(8) {
            self.enable_rules();
        }
        let turns = self.site().scenario.turns;
        for _ in 0..turns {
            self.turn();
            self.verdict()?;
        }
        self.settle()?;
        self.site().lose_and_recover()?;
        Ok(self.site.into_inner().report)
    }

    pub fn verdict(&self) -> Result<(), Violation> {
        self.site().violation.clone().map_or(Ok(()), Err)
    }

    pub fn below(&self, bound: u64) -> u64 {
        self.site().rng.below(bound)
    }

    pub fn is_inside_call(&self) -> bool {
        self.nesting.get() > 0
    }

    /// Sometimes lets other events happen before a call takes effect.
    pub fn interrupt(&self, fault_factor: u64) {
        let nesting = self.nesting.get();
        let odds = (self.site().scenario.interrupt_odds << (2 * nesting)) / fault_factor;
        if nesting == MAX_NESTING || !self.site().strikes(odds) {
            return;
        }
        self.nesting.set(nesting + 1);
        match self.below(40) {
            // The thread stalls.
            0 => (0..15).for_each(|_| self.turn()),
            1..20 => self.turn(),
            _ => self.site().user_acts(),
        }
        self.nesting.set(nesting);
    }

    fn turn(&self) {
        let elapsed_ms = if self.below(300) == 0 { 1_000_000 } else { self.below(3000) };
        self.site().now_ms += elapsed_ms;
        match self.below(100) {
            0..25 => self.site().user_acts(),
            25..37 => self.site().movers_work(),
            37..41 => self.undelete_something(),
            41..48 => self.inject_fault(),
            48..52 => self.site().lose_deletion(),
            _ => self.step_some_worker(),
        }
    }

    /// Starts an engine if none is active, and returns the workers of all living engines.
    pub fn living_workers(&self) -> Vec<Rc<Worker>> {
        let claimant = self.site().claimant;
        if !self.site().processes.contains(&claimant) {
            self.start_engine(false);
        }
        let mut workers = self.workers.borrow_mut();
        workers.retain(|worker| self.site().processes.contains(&worker.process()));
        workers.clone()
    }

    fn gets_turns(&self, role: Role) -> bool {
        let site = self.site();
        match role {
            Role::Reader { mdt: 1 } => {
                site.scenario.reader_lag_ms.is_none_or(|lag| site.now_ms % (2 * lag) < lag)
            }
            Role::Runner { rule } if site.scenario.favors_removal => {
                matches!(self.policy.borrow().rules[rule].action, Action::Remove { .. })
            }
            _ => true,
        }
    }

    fn step_some_worker(&self) {
        let mut workers = self.living_workers();
        workers.retain(|worker| self.gets_turns(worker.role));
        let Some(worker) = self.site().rng.pick(&workers) else { return };
        for _ in 0..=self.below(16) {
            if worker.step(self) == Step::Idle {
                break;
            }
        }
    }

    fn settle(&self) -> Result<(), Violation> {
        self.stop_faults();
        let records: Vec<_> = self.site().database.deleted.values().cloned().collect();
        for file in records.iter().filter(|file| matches!(file.copy, CopyState::Undeleting(_))) {
            self.undelete(file, None);
        }
        let workers = self.living_workers();
        // Run only the readers, because they must clear the changelogs without help from any other worker. In
        // the last pass, the MDTs log no new records.
        for _ in 0..3 {
            self.site().now_ms += 60_000;
            for reader in workers.iter().filter(|worker| matches!(worker.role, Role::Reader { .. })) {
                self.run_until_idle(reader)?;
            }
        }
        self.site().check_changelogs_are_cleared()?;
        self.check_paused_rules(&workers)?;
        let mut result = Ok(());
        for _ in 0..MAX_SETTLING_DAYS {
            self.site().now_ms += DAY_MS;
            for worker in &workers {
                self.run_until_idle(worker)?;
            }
            result = self.site().check_convergence();
            if result.is_ok() {
                break;
            }
        }
        result
    }

    fn check_paused_rules(&self, workers: &[Rc<Worker>]) -> Result<(), Violation> {
        if self.site().rules.watermark.is_none() {
            return Ok(());
        }
        self.site().controls.paused = true;
        self.site().store_controls();
        self.site().now_ms += DAY_MS;
        for runner in workers.iter().filter(|worker| matches!(worker.role, Role::Runner { .. })) {
            self.run_until_idle(runner)?;
        }
        self.enable_rules();
        self.site().check_full_osts_are_reported()
    }

    pub fn run_until_idle(&self, worker: &Worker) -> Result<(), Violation> {
        Check::WorkerBecomesIdle.reached();
        for _ in 0..MAX_BUSY_STEPS {
            if worker.step(self) == Step::Idle && self.site().daemon.pending.is_empty() {
                return self.verdict();
            }
            self.site().movers_work();
        }
        Err(Check::WorkerBecomesIdle.violated(format!("{:?} never becomes idle", worker.role)))
    }
}
