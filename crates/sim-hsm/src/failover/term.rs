//! The I/O around one term of the active daemon: its coordinator, its tenure (the time for which it may
//! act), and its start and end.
//!
//! It follows `daemon/{failover,term,stop}.rs` and `shell` in `hsm-daemon/src`, and
//! `hsm-store/src/tenure.rs`.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::commit::Gate;
use coordinatool_base::time::Mono;
use coordinatool_hsm_core::adoption::Departures;
use coordinatool_hsm_core::commit::Peers;
use coordinatool_hsm_core::failover::{self, Epoch, Finish};
use coordinatool_hsm_core::{ConnId, Coordinator, Effect, Effects, Event};
use coordinatool_hsm_protocol::failover::Leadership;
use coordinatool_hsm_protocol::store_op::StoreOp;
use coordinatool_hsm_protocol::wire::outbox::{Next, Outbox};
use coordinatool_sim_common::network::LinkId;
use coordinatool_sim_common::violation::GeneralCheck;

use super::Check;
use super::presence::WorkingMovers;
use super::redis::{MasterId, Queue, Stamp};
use super::scenario::{FSNAME, MILLI, SECOND, TIMEOUT};
use super::store::Spill;
use super::world::{Step, Task, TermId, World};

/// The interval at which a term checks that redis still has its last transaction, and reads the MDT's
/// listing.
const REVIEW_INTERVAL: u64 = 2 * SECOND;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Phase {
    Recovering,
    /// The queue is recovered, but the changes that the recovery has made to it are not stored yet.
    Recovered {
        suspect: bool,
    },
    Serving {
        since: u64,
    },
    /// The term stops cleanly, and waits until its changes are stored. If no successor is named, the process
    /// then exits.
    Stopping {
        successor: Option<String>,
    },
}

/// A scheduled event of one term. It waits while the daemon is paused.
#[derive(Debug)]
pub enum TermTask {
    Recover,
    /// The [`Stamp`] that identifies the new transaction. It is `None` if the transaction failed, or if redis
    /// held an unexpected stamp.
    Written(Option<Stamp>),
    /// An event from Lustre.
    Feed(Box<Event>),
    /// A call to the MDT.
    Call(Box<Effect>),
    /// The probe of a connection has a result.
    Probed(LinkId),
    Review,
    HandOver(Option<String>),
    /// The daemon notices that its tenure has ended.
    Stop,
}

pub struct Term {
    pub id: TermId,
    pub elected: failover::Term,
    /// The master that granted the lease.
    pub master: MasterId,
    pub phase: Phase,
    /// `None` once the tenure has ended.
    pub valid_until: Option<Mono>,
    /// The higher epoch that a mover has reported.
    pub superseded_by: Option<Epoch>,
    pub core: Coordinator,
    pub gate: Gate<Effect>,
    pub outboxes: Outboxes,
    /// The store's content after all changes so far.
    pub queue: Queue,
    pub unsent: Vec<StoreOp>,
    /// Identifies the last transaction that redis confirmed.
    pub stamp: Option<Stamp>,
    pub is_writing: bool,
    pub departures: Departures,
    /// For the checker: the movers that this term must list in its store.
    pub working_movers: WorkingMovers,
}

/// A term's connections, and those that it is probing.
#[derive(Default)]
pub struct Outboxes {
    pub of: BTreeMap<LinkId, Outbox>,
    probes: Vec<LinkId>,
}

impl Peers for Outboxes {
    fn post(&mut self, conn: ConnId, _commit: u64, push: impl FnOnce(&mut Outbox)) -> bool {
        self.of.get_mut(&LinkId(conn.0)).map(push).is_some()
    }

    fn probe(&mut self, conn: ConnId) {
        self.probes.push(LinkId(conn.0));
    }
}

impl Term {
    pub fn is_serving(&self) -> bool {
        matches!(self.phase, Phase::Serving { .. }) && self.valid_until.is_some()
    }
}

impl World {
    pub fn begin_term(&mut self, node: usize, elected: failover::Term) -> Step {
        let is_active = |other: &usize| self.nodes[*other].term().is_some();
        let others: Vec<usize> = (0..self.nodes.len()).filter(is_active).collect();
        self.report.two_active += u64::from(others.into_iter().any(|other| self.is_valid(other)));
        let clock = self.nodes[node].clock(self.now);
        let Some(process) = &mut self.nodes[node].process else { return Ok(()) };

        Check::TermBeginsWithLease.reached();
        let Some((master, sent, _)) = process.last_exchange else {
            return Err(Check::TermBeginsWithLease
                .violated(format!("daemon{node} begins a term without a reply from redis")));
        };
        let id = self.checker.term_began(self.now, node, master, sent, elected.epoch, &mut self.report)?;
        if let Some(data) = self.redis.data(master) {
            data.last_epoch = elected.epoch;
        }
        self.report.intact_takeovers += u64::from(elected.intact && !elected.predecessors.is_empty());
        let mut core = Coordinator::new(self.scenario.hsm_config(), process.id.run, clock);
        core.lead(
            Leadership { epoch: elected.epoch, timeout: Duration::from_nanos(TIMEOUT) },
            elected.intact,
        );
        core.read_store_first();
        let epoch = elected.epoch;
        process.term = Some(Term {
            id,
            master,
            phase: Phase::Recovering,
            valid_until: Some(elected.valid_until),
            superseded_by: None,
            elected,
            core,
            gate: Gate::default(),
            outboxes: Outboxes::default(),
            queue: Queue::default(),
            unsent: Vec::new(),
            stamp: None,
            is_writing: false,
            departures: Departures::default(),
            working_movers: WorkingMovers::default(),
        });
        self.hash(epoch.0);
        self.aim_at_new_term(node);
        self.note(format_args!("daemon{node}: term {} begins on redis{}", id.0, master.0));
        let delay = self.rng.below(300 * MILLI);
        self.after(delay, Task::Term(id, TermTask::Recover));
        self.close_links(|link| link.host == node && link.forwarded.is_some());
        self.deliver_all();
        Ok(())
    }

    fn is_valid(&self, node: usize) -> bool {
        let node = &self.nodes[node];
        node.term().and_then(|term| term.valid_until).is_some_and(|until| node.clock(self.now).mono < until)
    }

    /// Checks the tenure against the clock, as the daemon does before each write, and ends it if it has
    /// expired. Returns whether it is still valid.
    pub fn enforce_tenure(&mut self, node: usize) -> bool {
        let is_valid = self.is_valid(node);
        if !is_valid {
            self.end_tenure(node);
        }
        is_valid
    }

    pub fn end_tenure(&mut self, node: usize) {
        let Some(term) = self.nodes[node].term_mut() else { return };
        let id = term.id;
        if term.valid_until.take().is_some() {
            let delay = self.rng.below(50 * MILLI);
            self.after(delay, Task::Term(id, TermTask::Stop));
        }
    }

    /// Performs a task of the node's term.
    pub fn perform_in_term(&mut self, node: usize, task: TermTask) -> Step {
        match task {
            TermTask::Recover => self.recover(node),
            TermTask::Written(confirmed) => self.written(node, confirmed),
            TermTask::Feed(event) => self.feed(node, *event),
            TermTask::Call(effect) => self.call_for_term(node, *effect),
            TermTask::Probed(link) => self.probed(node, link),

            TermTask::Review => {
                if let Some(id) = self.nodes[node].term().map(|term| term.id) {
                    self.after(REVIEW_INTERVAL, Task::Term(id, TermTask::Review));
                }
                self.watch_store(node);
                self.reconcile(node)
            }

            // A clean stop first deregisters from Lustre, and then waits until all changes are stored.
            TermTask::HandOver(successor) => {
                let Some(term) = self.nodes[node].term_mut().filter(|term| term.is_serving()) else {
                    return Ok(());
                };
                term.phase = Phase::Stopping { successor };
                self.unregister(node);
                self.advance_phase(node)
            }
            TermTask::Stop => self.finish_term(node, Finish::Interrupted),
        }
    }

    /// Continues a start or a clean stop once all changes are stored.
    pub fn advance_phase(&mut self, node: usize) -> Step {
        let is_valid = self.enforce_tenure(node);
        let Some(term) = self.nodes[node].term_mut().filter(|term| is_valid && term.gate.all_stored()) else {
            return Ok(());
        };

        let (id, master) = (term.id, term.master);
        match term.phase.clone() {
            Phase::Recovering | Phase::Serving { .. } => Ok(()),
            Phase::Recovered { suspect } => {
                term.phase = Phase::Serving { since: self.now };
                self.register(node);
                self.after(0, Task::Term(id, TermTask::Review));
                self.elect(node, failover::Event::Serving { may_lack_assignments: suspect })
            }

            // Mark the store as cleanly closed, unless another term has written to it since.
            Phase::Stopping { successor } => {
                let stamp = term.stamp;
                if let Some(data) = self.redis.data(master).filter(|data| data.stamp == stamp) {
                    data.clean_on = Some(master);
                }
                self.report.clean_stops += 1;
                let exits = successor.is_none();
                self.finish_term(node, Finish::Clean { successor })?;
                if exits { self.leave(node) } else { Ok(()) }
            }
        }
    }

    /// Closes the term's connections, and reports its end to the election.
    pub fn finish_term(&mut self, node: usize, finish: Finish) -> Step {
        let Some(term) = self.nodes[node].process.as_mut().and_then(|process| process.term.take()) else {
            return Ok(());
        };
        self.note(format_args!("daemon{node}: term {} ends: {finish:?}", term.id.0));
        term.core.check();
        self.report.adopted += term.core.counters().adopted;
        self.checker.term_ended(self.now, term.id);
        self.unregister(node);
        self.close_links(|link| link.term == Some(term.id));
        if let (Finish::Interrupted, Some(Stamp { generation, .. })) = (&finish, term.stamp) {
            self.nodes[node].spill = Some(Spill { generation, master: term.master, queue: term.queue });
        }
        if let Some(epoch) = term.superseded_by {
            self.report.reported += 1;
            self.elect(node, failover::Event::MoverReported(epoch))?;
        }
        self.elect(node, failover::Event::Finished(finish))
    }

    pub fn tick_coordinator(&mut self, node: usize) -> Step {
        self.feed(node, Event::Tick)?;
        // If the timer is still due, the coordinator is in the middle of a longer job. Advance the clock
        // slightly, because that work takes time.
        self.now += 1000;
        Ok(())
    }

    /// Passes an event to a term's coordinator. The resulting effects wait until the coordinator's changes
    /// are stored.
    pub fn feed(&mut self, node: usize, event: Event) -> Step {
        if !matches!(event, Event::Tick | Event::Message { .. }) {
            self.note(format_args!("daemon{node}: {event:?}"));
        }
        let clock = self.nodes[node].clock(self.now);
        let Some(term) = self.nodes[node].term_mut() else { return Ok(()) };
        let mut effects = Effects::default();
        term.core.handle(clock, event, &mut effects);
        let commit = if effects.store.is_empty() { 0 } else { term.gate.begin() };
        for op in effects.store {
            term.queue.apply(op.clone());
            term.unsent.push(op);
        }
        term.queue.working_movers = term.working_movers.must_list(self.now);

        let id = term.id;
        let may_send = term.valid_until.is_some_and(|until| clock.mono < until);
        for effect in effects.visible {
            if may_send
                && let Effect::Work { conn, list } = &effect
                && let Some(link) = self.links.get(&LinkId(conn.0))
            {
                for item in &list.items {
                    self.checker.dispatched(self.now, id, link.mover, item)?;
                }
            }
            if let Some(status) = term.gate.route(commit, effect, FSNAME, &mut term.outboxes) {
                term.core.status_drop(status);
            }
        }
        for link in std::mem::take(&mut term.outboxes.probes) {
            self.after(SECOND, Task::Term(id, TermTask::Probed(link)));
        }
        self.begin_write(node);
        self.flush(node)
    }

    /// Releases the messages and calls whose commits are stored, if the tenure is valid.
    pub fn flush(&mut self, node: usize) -> Step {
        if !self.enforce_tenure(node) {
            return Ok(());
        }
        let Some(term) = self.nodes[node].term_mut() else { return Ok(()) };

        let id = term.id;
        let mut messages = Vec::new();
        let mut closed = Vec::new();
        for (link, outbox) in &mut term.outboxes.of {
            loop {
                match outbox.next(term.gate.durable()) {
                    Next::Write(bytes) => {
                        let bytes = bytes.to_vec();
                        outbox.wrote(bytes.len());
                        messages.push((*link, bytes));
                    }
                    Next::Wait => break,
                    Next::Close(_) => break closed.push(*link),
                    Next::Produce(_) => {
                        return Err(GeneralCheck::NoUnexpectedError
                            .violated(format!("daemon{node} sends a status to a mover")));
                    }
                }
            }
        }
        let calls: Vec<Effect> = std::iter::from_fn(|| term.gate.release(|_| true)).collect();
        for call in calls {
            let delay = self.rng.below(2 * MILLI);
            self.after(delay, Task::Term(id, TermTask::Call(Box::new(call))));
        }
        for (link, bytes) in messages {
            self.checker.sent(self.now, id)?;
            self.send_to_mover(link, bytes);
        }
        closed.into_iter().for_each(|link| self.close_link(link));
        Ok(())
    }
}
