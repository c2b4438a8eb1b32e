//! A model of redis with Sentinel: a series of masters, each of which starts from an outdated copy of
//! another.
//!
//! The exchange follows `hsm-store/src/redis/lease.rs`.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_hsm_core::failover::{self, Epoch};
use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::failover::{Exchange, Observation};
use coordinatool_hsm_protocol::store_op::StoreOp;

use super::scenario::TIMEOUT;
use super::world::{ProcessId, Task, TermId, World};

/// One redis process during its time as a master.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct MasterId(pub usize);

/// Identifies the last transaction on the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    pub generation: u64,
    pub term: TermId,
    pub commit: u64,
}

/// The stored requests, each with its mover, and the other records of the coordinator.
#[derive(Debug, Clone, Default)]
pub struct Queue {
    pub requests: BTreeMap<RequestKey, (ActionItem, Option<String>)>,
    pub notes: BTreeMap<String, String>,
    /// For the checker: the requests that a late write of a deposed daemon has changed.
    pub overwritten: BTreeSet<RequestKey>,
    /// For the checker: the movers that the daemon had to list when it wrote this content.
    pub working_movers: BTreeSet<usize>,
}

impl Queue {
    pub fn apply(&mut self, op: StoreOp) {
        match op {
            StoreOp::Put(item) => {
                let mover = self.requests.remove(&item.key()).and_then(|(_, mover)| mover);
                self.requests.insert(item.key(), (item, mover));
            }
            StoreOp::Assign { key, mover } => self.assign(key, Some(mover)),
            StoreOp::Unassign { key } => self.assign(key, None),
            StoreOp::Remove { key } => drop(self.requests.remove(&key)),
            StoreOp::Note { name, value: Some(value) } => drop(self.notes.insert(name, value)),
            StoreOp::Note { name, value: None } => drop(self.notes.remove(&name)),
        }
    }

    fn assign(&mut self, key: RequestKey, mover: Option<String>) {
        if let Some((_, assigned)) = self.requests.get_mut(&key) {
            *assigned = mover;
        }
    }
}

/// The keys of one server.
#[derive(Debug, Clone, Default)]
pub struct Data {
    lease: Option<String>,
    members: BTreeMap<String, String>,
    pub queue: Queue,
    pub stamp: Option<Stamp>,
    /// The master on which the last writer stopped cleanly.
    pub clean_on: Option<MasterId>,
    /// For the checker: the epoch of the last term that began with this lease.
    pub last_epoch: Epoch,
}

#[derive(Debug)]
pub struct Redis {
    /// `None` once a master has failed or was demoted.
    masters: Vec<Option<Data>>,
    /// The master that the Sentinels report.
    pub current: Option<MasterId>,
    /// A replaced master that some daemons still reach.
    pub replaced: Option<MasterId>,
}

impl Redis {
    pub fn new() -> Self {
        Self { masters: vec![Some(Data::default())], current: Some(MasterId(0)), replaced: None }
    }

    pub fn data(&mut self, master: MasterId) -> Option<&mut Data> {
        self.masters[master.0].as_mut()
    }

    pub fn stop(&mut self, master: Option<MasterId>) {
        if let Some(master) = master {
            self.masters[master.0] = None;
            self.current.take_if(|current| *current == master);
            self.replaced.take_if(|replaced| *replaced == master);
        }
    }

    pub fn promote(&mut self, replica: Data) {
        self.current = Some(MasterId(self.masters.len()));
        self.masters.push(Some(replica));
    }
}

impl World {
    /// Returns the master to which a new connection from this node would lead.
    pub fn master_of(&self, node: usize) -> Option<MasterId> {
        let node = &self.nodes[node];
        if self.now < node.redis_cut_until {
            return None;
        }
        if node.uses_replaced_master {
            self.redis.replaced.or(self.redis.current)
        } else {
            self.redis.current
        }
    }

    /// Executes an exchange, and schedules its result.
    pub fn exchange(&mut self, id: ProcessId, sent: u64, exchange: Exchange) {
        let is_poll = exchange.swap.is_none();
        let master = self.master_of(id.node);
        let Some((master, data)) = master.and_then(|master| Some((master, self.redis.data(master)?))) else {
            return self.fail_exchange(id);
        };

        data.members.extend(exchange.member);
        data.members.retain(|name, _| !exchange.forget.contains(name));
        let process = master.0.to_string();
        let swap = exchange.swap.filter(|swap| swap.process == process && swap.expected == data.lease);
        let swapped = swap.is_some();
        if let Some(swap) = swap {
            data.lease = Some(swap.new);
        }

        let observation = Observation {
            process,
            swapped,
            lease: data.lease.clone(),
            members: data.members.clone().into_iter().collect(),
            generation: data.stamp.map_or(0, |stamp| stamp.generation),
        };
        let last_epoch = data.last_epoch;

        if !self.faults_are_over() && self.rng.one_in(100) {
            // The reply is lost.
            return self.fail_exchange(id);
        }

        if let Some(process) = self.nodes[id.node].process.as_mut().filter(|process| process.id == id) {
            process.last_exchange = Some((master, sent, last_epoch));
        }
        let longest = if is_poll { self.scenario.poll_latency } else { self.scenario.redis_latency };
        let delay = self.rng.between(longest / 2, longest);
        self.after(delay, Task::Election(id, Box::new(failover::Event::Exchanged(Ok(observation)))));
    }

    fn fail_exchange(&mut self, id: ProcessId) {
        let delay = self.rng.below(TIMEOUT / 3);
        let event = failover::Event::Exchanged(Err("no reply".to_owned()));
        self.after(delay, Task::Election(id, Box::new(event)));
    }
}
