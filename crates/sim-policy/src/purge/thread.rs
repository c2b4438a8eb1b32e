//! One thread's view of the world. [`Thread`] implements the ports, and injects events into their calls.

use std::cell::RefCell;
use std::fmt::Debug;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{ArchiveId, Attributes, Details};
use coordinatool_policy_core::ports::{
    Actions, Archives, Clock, Coordinator, CopyCheck, Error, FileRequests, Load, Operation, Outcome, Request,
    Result, StoredCopy,
};
use coordinatool_sim_common::violation::GeneralCheck;

use super::checker::Watch;
use super::site::{ProcessId, Site};
use super::world::World;

/// Makes interruptions and errors this many times more frequent in the few calls that purge files.
const PURGE_FAULT_FACTOR: u64 = 8;

pub struct Thread<'a> {
    pub world: &'a World,
    pub process: ProcessId,
    pub name: &'a str,
    pub watch: &'a RefCell<Watch>,
}

impl Thread<'_> {
    pub fn call<T: Debug>(
        &self,
        name: &str,
        error: fn(String) -> Error,
        effect: impl FnOnce(&mut Site, &mut Watch) -> Result<T>,
    ) -> Result<T> {
        self.call_with_faults(1, name, error, effect)
    }

    pub fn purge_call<T: Debug>(
        &self,
        name: &str,
        effect: impl FnOnce(&mut Site, &mut Watch) -> Result<T>,
    ) -> Result<T> {
        self.call_with_faults(PURGE_FAULT_FACTOR, name, Error::Lustre, effect)
    }

    fn call_with_faults<T: Debug>(
        &self,
        fault_factor: u64,
        name: &str,
        error: fn(String) -> Error,
        effect: impl FnOnce(&mut Site, &mut Watch) -> Result<T>,
    ) -> Result<T> {
        let result = self.run_call(fault_factor, name, error, effect);
        self.watch.borrow_mut().step.failed_calls += u64::from(result.is_err());
        result
    }

    /// Runs a call of a port. After a crash, all calls of the process fail without an effect.
    fn run_call<T: Debug>(
        &self,
        fault_factor: u64,
        name: &str,
        error: fn(String) -> Error,
        effect: impl FnOnce(&mut Site, &mut Watch) -> Result<T>,
    ) -> Result<T> {
        self.world.interrupt(fault_factor);
        let site = &mut *self.world.site();
        if !site.processes.contains(&self.process) {
            return Err(error("the process has died".to_owned()));
        }
        site.report.calls += 1;
        site.hash(site.now_ms + name.len() as u64);
        #[cfg(test)]
        site.run_script(&mut self.watch.borrow_mut(), name)?;

        let fails = site.strikes(site.scenario.error_odds / fault_factor);
        if !fails || site.rng.one_in(2) {
            let result = effect(site, &mut self.watch.borrow_mut());
            site.note(format_args!("{} {}: {name} -> {result:?}", self.process.number, self.name));
            if !fails {
                return result;
            }
        }

        let crashes = site.rng.one_in(3);
        if crashes {
            site.report.crashes += 1;
            site.processes.remove(&self.process);
        } else {
            site.report.errors += 1;
        }
        site.note(format_args!("{} {}: {name} fails; crash: {crashes}", self.process.number, self.name));
        Err(error(format!("{name} failed")))
    }

    /// Fails the run, because a purge rule must not need this call.
    pub fn unexpected<T>(&self, name: &str) -> Result<T> {
        self.world.site().violation.get_or_insert_with(|| {
            GeneralCheck::NoUnexpectedError.violated(format!("{} has called {name}", self.name))
        });
        Err(Error::Lustre(format!("{name} is not available")))
    }
}

impl Clock for Thread<'_> {
    fn now(&self) -> Now {
        // As on a real host, two readings differ in their nanoseconds.
        let mut site = self.world.site();
        site.clock_readings += 1;
        let wall_ms = site.engine_time().0 * 1000 + (site.now_ms % 1000) as i64;
        let wall = Wall(wall_ms * 1_000_000 + site.clock_readings % 1_000_000);
        Now { mono: Mono(site.now_ms * 1_000_000), wall }
    }
}

impl Actions for Thread<'_> {
    fn confirm_still_active(&self) -> Result<()> {
        self.call("confirm_claim", Error::Lustre, |site, watch| {
            watch.step.has_claim = site.claimant == self.process;
            if watch.step.has_claim { Ok(()) } else { Err(Error::Superseded) }
        })
    }

    fn submit(&self, _: &[Request]) -> Vec<Result<()>> {
        vec![self.unexpected("submit")]
    }

    fn perform(&self, _: &[(Fid, Operation)]) -> Vec<Result<Outcome>> {
        vec![self.unexpected("perform")]
    }

    fn restore(&self, _: Fid) -> Result<()> {
        self.unexpected("restore")
    }

    fn mark_dirty(&self, _: Fid) -> Result<()> {
        self.unexpected("mark_dirty")
    }
}

impl Coordinator for Thread<'_> {
    fn query_load(&self) -> Result<Load> {
        self.unexpected("query_load")
    }

    fn requests(&self, _: &[Fid]) -> Result<Vec<FileRequests>> {
        self.unexpected("requests")
    }
}

impl Archives for Thread<'_> {
    fn check(&self, _: &[&Details]) -> Vec<Result<CopyCheck>> {
        vec![self.unexpected("check")]
    }

    fn has_destination(&self, _: ArchiveId) -> bool {
        true
    }

    fn find(&self, _: Fid, _: ArchiveId, _: &Attributes) -> Result<Option<StoredCopy>> {
        self.unexpected("find")
    }

    fn rebind(&self, _: ArchiveId, _: Fid, _: Fid, _: &Attributes) -> Result<()> {
        self.unexpected("rebind")
    }
}
