//! A model of the redis store in a failover term.
//!
//! It follows `term.rs`, `recovery.rs`, `replay.rs` and `store.rs` in `hsm-store/src/redis`.

use std::collections::BTreeSet;

use coordinatool_hsm_core::Event;
use coordinatool_hsm_core::failover::Finish;
use coordinatool_hsm_protocol::store_op::{SETTLING, StoreOp};

use super::presence::WorkingMovers;
use super::redis::{MasterId, Queue, Stamp};
use super::scenario::TIMEOUT;
use super::term::{Phase, TermTask};
use super::world::{Step, Task, World};

/// The snapshot that an interrupted term has saved on its own disk.
#[derive(Debug)]
pub struct Spill {
    pub generation: u64,
    /// For the checker: the master that the term used.
    pub master: MasterId,
    pub queue: Queue,
}

/// A transaction on its way to redis. It is executed even if its daemon has died in the meantime.
#[derive(Debug)]
pub struct Write {
    master: MasterId,
    expected: Stamp,
    stamp: Stamp,
    ops: Vec<StoreOp>,
    /// For the checker: the movers that the store must list after this transaction.
    working_movers: BTreeSet<usize>,
}

impl World {
    /// Reads the queue from redis, and marks the redis keys as owned by this term.
    pub fn recover(&mut self, node: usize) -> Step {
        let reached = self.master_of(node);
        let is_valid = self.enforce_tenure(node);
        let Some(term) = self.nodes[node].term() else { return Ok(()) };
        let (id, master, epoch, intact) = (term.id, term.master, term.elected.epoch, term.elected.intact);
        let data = if is_valid && reached == Some(master) { self.redis.data(master) } else { None };
        let Some(data) = data else {
            let failed = Finish::Failed("cannot read the queue".to_owned());
            return self
                .finish_term(node, if is_valid && reached.is_none() { failed } else { Finish::Interrupted });
        };
        let found = data.stamp.map_or(0, |stamp| stamp.generation);
        let spill = self.nodes[node].spill.take().filter(|spill| found <= spill.generation);
        let is_intact = data.clean_on.take() == Some(master) || (intact && data.stamp.is_some());
        let generation = (found.max(spill.as_ref().map_or(0, |spill| spill.generation)) + 1).max(epoch.0);
        let replayed_from = spill.as_ref().map(|spill| spill.master);
        if let Some(spill) = spill {
            data.queue = spill.queue;
        }
        let stamp = Stamp { generation, term: id, commit: 0 };
        data.stamp = Some(stamp);
        let queue = data.queue.clone();
        let suspect = !is_intact || replayed_from.is_some() || queue.notes.contains_key(SETTLING);
        self.note(format_args!(
            "daemon{node}: recovers, suspect={suspect}, spill={replayed_from:?}: {queue:?}"
        ));
        self.report.replayed_spills += u64::from(replayed_from.is_some());
        self.checker.recovered(self.now, id, &queue, replayed_from);
        self.count_lost_assignments(&queue);

        let Some(term) = self.nodes[node].term_mut() else { return Ok(()) };
        let mut requests: Vec<_> = queue.requests.values().cloned().collect();
        requests.sort_by_key(|(item, _)| item.timestamp);
        let notes = queue.notes.clone().into_iter().collect();
        term.stamp = Some(stamp);
        term.working_movers = WorkingMovers::inherit(self.now, &queue.working_movers, &self.scenario);
        term.queue = queue;
        term.phase = Phase::Recovered { suspect: suspect && !requests.is_empty() };
        if !requests.is_empty() {
            self.feed(node, Event::Recovered { requests, suspect })?;
        }
        self.feed(node, Event::RecoveredNotes(notes))?;
        self.feed(node, Event::RecoveryEnded)?;
        self.deliver_all();
        self.advance_phase(node)
    }

    /// Sends the term's changes to redis, unless a transaction is in flight.
    pub fn begin_write(&mut self, node: usize) {
        let is_valid = self.enforce_tenure(node);
        let reached_at = self.nodes[node].redis_cut_until.max(self.now);
        let Some(term) = self.nodes[node].term_mut() else { return };
        if !is_valid || term.is_writing || term.unsent.is_empty() {
            return;
        }
        let Some(expected) = term.stamp else { return };

        term.is_writing = true;
        let id = term.id;
        let stamp = Stamp { commit: term.gate.last(), ..expected };
        let write = Write {
            master: term.master,
            expected,
            stamp,
            ops: std::mem::take(&mut term.unsent),
            working_movers: term.queue.working_movers.clone(),
        };
        let times_out = reached_at > self.now + TIMEOUT;
        if times_out {
            self.after(TIMEOUT, Task::Term(id, TermTask::Written(None)));
        }
        // The kernel can still deliver the data of a connection that has timed out.
        if !times_out || self.rng.one_in(2) {
            let delay = self.rng.below(self.scenario.redis_latency);
            self.at(reached_at + delay, Task::Write(Box::new(write)));
        }
    }

    pub fn execute_write(&mut self, Write { master, expected, stamp, ops, working_movers }: Write) {
        let mut confirmed = None;
        if let Some(data) = self.redis.data(master) {
            let found = data.stamp.replace(stamp);
            let is_late = self.checker.has_successor(stamp.term);
            self.report.late_writes += u64::from(is_late);
            for op in ops {
                if let StoreOp::Assign { key, .. } | StoreOp::Unassign { key } | StoreOp::Remove { key } = &op
                    && is_late
                {
                    data.queue.overwritten.insert(*key);
                }
                data.queue.apply(op);
            }

            if found == Some(expected) {
                confirmed = Some(stamp);
                data.queue.working_movers = working_movers;
            } else {
                // Redis now holds changes from two terms. Each term may have deleted a mover from the stored
                // list of working movers.
                data.queue.working_movers.retain(|mover| working_movers.contains(mover));
            }
        }
        self.note(format_args!("redis{}: executes {stamp:?}, confirmed={}", master.0, confirmed.is_some()));
        let delay = self.rng.below(self.scenario.redis_latency);
        self.after(delay, Task::Term(stamp.term, TermTask::Written(confirmed)));
    }

    /// Handles the result of a transaction. Any failure ends the term.
    pub fn written(&mut self, node: usize, confirmed: Option<Stamp>) -> Step {
        let Some(term) = self.nodes[node].term_mut() else { return Ok(()) };
        let Some(stamp) = confirmed else {
            self.end_tenure(node);
            return Ok(());
        };
        term.is_writing = false;
        term.stamp = confirmed;
        term.gate.stored(stamp.commit);
        self.begin_write(node);
        self.flush(node)?;
        self.advance_phase(node)
    }

    /// Ends the term of an idle store if redis no longer has its last transaction.
    pub fn watch_store(&mut self, node: usize) {
        let Some(term) = self.nodes[node].term().filter(|term| !term.is_writing) else { return };
        if self.redis.data(term.master).is_none_or(|data| data.stamp != term.stamp) {
            self.end_tenure(node);
        }
    }
}
