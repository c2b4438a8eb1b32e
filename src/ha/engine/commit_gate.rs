//! Between the engine and the world: effects wait until all records before them are durable. When the disk was too slow,
//! nobody is fenced and no order is given on what was known that long ago, and operators are refused until it answers.

use std::time::Duration;

use super::event::{Effect, Event, LATE};
use crate::commit::Gate;
use crate::ha::protocol::ToAgent;
use crate::ha::status::{Alert, Severity};
use crate::time::{Mono, Now};

/// Holds the engine's effects back while the journal is written.
#[derive(Debug, Default)]
pub struct CommitGate {
    /// The effects of each step, and when they were decided.
    gate: Gate<(Mono, Vec<Effect>)>,
    /// Since when the disk has owed an answer.
    asked: Option<Now>,
    /// Why nothing can be stored, and since when.
    failing: Option<(String, i64)>,
}

/// What becomes of an effect that has waited.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Released {
    /// It is carried out.
    InTime(Effect),
    /// It is not; the engine is given the event. For [`Event::Disconnected`] the link is closed first, and if it is gone
    /// already, the engine is told nothing.
    TooLate(Effect, Event),
}

impl CommitGate {
    /// The number of a commit whose records go to the journal now.
    pub fn begin(&mut self, now: Now) -> u64 {
        self.asked.get_or_insert(now);
        self.gate.begin()
    }

    /// Takes the effects of a step, after its commit was begun. Returns those that need not wait.
    pub fn submit(&mut self, now: Now, effects: Vec<Effect>) -> Vec<Effect> {
        if self.gate.all_stored() {
            return effects;
        }
        // A slow disk must not make agents believe that they are cut off.
        let overtakes =
            |effect: &_| matches!(effect, Effect::Send { message: ToAgent::Acknowledge { .. }, .. });
        let (at_once, later): (Vec<_>, Vec<_>) = effects.into_iter().partition(overtakes);
        if !later.is_empty() {
            self.gate.hold(self.gate.last(), (now.mono, later));
        }
        at_once
    }

    /// All commits up to this one are durable.
    pub fn stored(&mut self, now: Now, upto: u64) {
        if self.failing.take().is_some() {
            tracing::warn!("the state can be stored again");
        }
        self.gate.stored(upto);
        self.asked = self.unstored().map(|_| now);
    }

    /// The effects of the next step that waits no more.
    pub fn release(&mut self, now: Now) -> Option<Vec<Released>> {
        let (decided, effects) = self.gate.release(|_| true)?;
        Some(effects.into_iter().map(|effect| after(now.mono.since(decided), effect)).collect())
    }

    /// The journal cannot be written, and goes on trying.
    pub fn failed(&mut self, now: Now, why: String) {
        if self.failing.is_none() {
            tracing::error!("the state cannot be stored, so nothing is done until it can: {why}");
            self.failing = Some((why, now.wall.0));
        }
    }

    /// The last commit, unless it is durable.
    pub fn unstored(&self) -> Option<u64> {
        (!self.gate.all_stored()).then(|| self.gate.last())
    }

    /// How many steps wait.
    pub fn held(&self) -> usize {
        self.gate.held()
    }

    /// There while the disk fails or hangs. Commands of operators are refused with its text.
    pub fn alert(&self, now: Now) -> Option<Alert> {
        let hangs = || {
            let asked = self.asked?;
            let waited = now.mono.since(asked.mono);
            let why = || format!("the disk has not answered for {} s", waited.as_secs());
            (waited > LATE).then(|| (why(), asked.wall.0))
        };
        let (why, since) = self.failing.clone().or_else(hangs)?;
        let text = format!("the state cannot be stored, so nothing is done: {why}");
        Some(Alert { severity: Severity::Critical, object: "cluster".to_owned(), text, command: None, since })
    }
}

fn after(waited: Duration, mut effect: Effect) -> Released {
    if let Some(instead) = effect.too_late(waited) {
        return Released::TooLate(effect, instead);
    }
    if let Effect::CallDevice { timeout, .. } = &mut effect {
        // What is recorded says until when it may go on.
        *timeout = timeout.saturating_sub(waited);
    }
    Released::InTime(effect)
}
