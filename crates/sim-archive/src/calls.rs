//! The faults of a single call to Lustre or a destination.
//!
//! To freeze a caller, the simulator runs other events inside its call. A call that times out can take effect
//! at any later time. This adds the orders of events that nested calls alone cannot produce.

use std::time::{Duration, SystemTime};

use coordinatool_archive::{Error, Result};

use super::world::{NANOS_PER_SECOND, Site, World};

const MAX_CALLERS: usize = 4;
const MAX_STEPS_WHILE_FROZEN: u64 = 10;
/// How much less likely a fault is in a minor call.
const MINOR_CALL_DIVISOR: u64 = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Task {
    Archive,
    Restore,
    Remove,
    EmptyTrash,
    Administer,
}

/// What has happened to a caller, in the order of severity.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    Undisturbed,
    Disturbed,
    /// All further calls of this caller fail without an effect.
    Crashed,
}

/// A thread of a mover.
#[derive(Debug)]
pub struct Caller {
    pub task: Task,
    pub condition: Condition,
    pub clock_lead: Duration,
    /// Whether the copy that it has read last was in the trash.
    pub has_read_from_trash: bool,
}

/// A call that has returned an error to its caller, but can still take effect later.
pub struct LateCall {
    name: &'static str,
    effect: Box<dyn FnOnce(&mut World) + Send>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delivery {
    Normal,
    RequestLost,
    ReplyLost,
    Late,
}

impl Site {
    /// Makes a call that changes nothing, or whose change cannot take effect after the call has returned.
    pub fn call<T>(&self, name: &'static str, effect: impl FnOnce(&mut World) -> T) -> Result<T> {
        match self.begin_call(name) {
            Delivery::Normal => return Ok(effect(&mut self.world())),
            Delivery::ReplyLost => drop(effect(&mut self.world())),
            Delivery::RequestLost | Delivery::Late => {}
        }
        Err(timeout(name))
    }

    /// Like [`Self::call`], for the lookups of which a request makes dozens. At the usual rate, they would get
    /// most of the faults, and few requests would reach their later steps.
    pub fn minor_call<T>(&self, name: &'static str, effect: impl FnOnce(&mut World) -> T) -> Result<T> {
        let mut world = self.world();
        if world.condition() != Condition::Crashed && !world.rng.one_in(MINOR_CALL_DIVISOR) {
            return Ok(effect(&mut world));
        }

        drop(world);
        self.call(name, effect)
    }

    /// Makes a call that can also take effect after it has failed.
    pub fn change<T>(
        &self,
        name: &'static str,
        effect: impl FnOnce(&mut World) -> T + Send + 'static,
    ) -> Result<T> {
        match self.begin_call(name) {
            Delivery::Normal => return Ok(effect(&mut self.world())),
            Delivery::ReplyLost => drop(effect(&mut self.world())),
            Delivery::RequestLost => {}
            Delivery::Late => {
                self.world()
                    .late_calls
                    .push(LateCall { name, effect: Box::new(|world| drop(effect(world))) });
            }
        }
        Err(timeout(name))
    }

    fn begin_call(&self, name: &'static str) -> Delivery {
        if self.world().condition() == Condition::Crashed {
            return Delivery::RequestLost;
        }

        let steps = self.world().start_freeze(name);
        for _ in 0..steps {
            self.step();
        }

        let mut world = self.world();
        if !world.is_calm && !world.late_calls.is_empty() && world.rng.one_in(40) {
            world.worsen_condition(Condition::Disturbed);
            world.complete_a_late_call();
        }
        world.report.calls += 1;
        world.nanos += world.rng.between(NANOS_PER_SECOND / 1000, NANOS_PER_SECOND / 20);
        let delivery = world.choose_delivery(name);
        world.log(name, format_args!("({delivery:?})"));
        delivery
    }
}

impl World {
    pub fn condition(&self) -> Condition {
        self.callers.last().map_or(Condition::Undisturbed, |caller| caller.condition)
    }

    pub fn task(&self) -> Option<Task> {
        self.callers.last().map(|caller| caller.task)
    }

    pub fn worsen_condition(&mut self, condition: Condition) {
        if let Some(caller) = self.callers.last_mut() {
            caller.condition = caller.condition.max(condition);
        }
    }

    /// Returns the time on the clock of the running caller.
    pub fn clock(&self) -> SystemTime {
        let lead = self.callers.last().map_or(Duration::ZERO, |caller| caller.clock_lead);
        SystemTime::UNIX_EPOCH + Duration::from_nanos(self.nanos) + lead
    }

    pub fn clock_seconds(&self) -> i64 {
        self.clock().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs() as i64
    }

    /// Returns how many events run before the current call, which is usually none.
    fn start_freeze(&mut self, name: &str) -> u64 {
        let may_freeze = !self.is_calm && self.steps_left > 0 && self.callers.len() < MAX_CALLERS;
        let interval = if name == self.scenario.slow_call { 2 } else { self.scenario.freeze_interval };
        if !may_freeze || !self.rng.one_in(interval * self.callers.len() as u64) {
            return 0;
        }

        self.report.freezes += 1;
        self.worsen_condition(Condition::Disturbed);
        self.rng.between(1, MAX_STEPS_WHILE_FROZEN)
    }

    fn choose_delivery(&mut self, name: &str) -> Delivery {
        if self.is_calm {
            return Delivery::Normal;
        }

        if name == self.scenario.late_call && self.rng.one_in(3) {
            self.worsen_condition(Condition::Disturbed);
            return Delivery::Late;
        }
        if !self.rng.one_in(self.scenario.error_interval) {
            return Delivery::Normal;
        }

        if self.rng.one_in(3) {
            self.report.crashes += 1;
            self.worsen_condition(Condition::Crashed);
        } else {
            self.report.errors += 1;
            self.worsen_condition(Condition::Disturbed);
        }
        match self.rng.below(4) {
            0 => Delivery::RequestLost,
            1 => Delivery::ReplyLost,
            _ => Delivery::Late,
        }
    }

    pub fn complete_a_late_call(&mut self) {
        if self.late_calls.is_empty() {
            return;
        }

        let index = self.rng.below(self.late_calls.len() as u64) as usize;
        let LateCall { name, effect } = self.late_calls.swap_remove(index);
        self.report.late_calls += 1;
        self.log("late effect of", format_args!("{name}"));
        effect(self);
    }

    pub fn complete_late_calls(&mut self) {
        while !self.late_calls.is_empty() {
            self.complete_a_late_call();
        }
    }
}

fn timeout(name: &str) -> Error {
    Error::Unavailable(format!("cannot {name}: timed out"))
}
