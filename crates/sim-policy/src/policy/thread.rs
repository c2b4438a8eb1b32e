//! One thread's view of the world. [`Thread`] implements the ports, and injects events into their calls.

use std::cell::RefCell;
use std::fmt::Debug;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_policy_core::ports::{Clock, Error, Result};

use super::checker::Watch;
use super::site::{ProcessId, Site};
use super::world::World;

pub struct Thread<'a> {
    pub world: &'a World,
    pub process: ProcessId,
    pub name: &'a str,
    pub watch: &'a RefCell<Watch>,
    /// Whether the process has mounted the wrong file system, which is empty but has the name of the right
    /// one.
    pub has_foreign_mount: bool,
    /// Makes interruptions and errors this many times more frequent.
    pub fault_factor: u64,
}

impl Thread<'_> {
    /// Runs a call of a port. After a crash, all calls of the process fail without an effect.
    pub fn call<T: Debug>(
        &self,
        name: &str,
        error: fn(String) -> Error,
        effect: impl FnOnce(&mut Site, &mut Watch) -> Result<T>,
    ) -> Result<T> {
        self.world.interrupt(self.fault_factor);
        let site = &mut *self.world.site();
        if !site.processes.contains(&self.process) {
            return Err(error("the process has died".to_owned()));
        }
        site.report.calls += 1;
        site.hash(site.now_ms + name.len() as u64);
        let fails = site.strikes(site.scenario.error_odds / self.fault_factor.pow(2));
        if !fails || site.rng.one_in(2) {
            let result = effect(site, &mut self.watch.borrow_mut());
            site.note(format_args!("{:?} {}: {name} -> {result:?}", self.process, self.name));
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
        site.note(format_args!("{:?} {}: {name} fails; crash: {crashes}", self.process, self.name));
        Err(error(format!("{name} failed")))
    }
}

impl Clock for Thread<'_> {
    fn now(&self) -> Now {
        let site = self.world.site();
        self.watch.borrow_mut().clock_error_seconds.get_or_insert(site.clock_error_seconds);
        let wall_ms = site.engine_time().0 * 1000 + (site.now_ms % 1000) as i64;
        Now { mono: Mono(site.now_ms * 1_000_000), wall: Wall(wall_ms * 1_000_000) }
    }
}
