//! The daemons' nodes and processes, and the I/O around the election's state machine.
//!
//! It follows `failover/elector.rs` and `daemon/failover.rs` in `hsm-daemon/src`, and
//! `lustre/src/witness.rs`.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_hsm_core::failover::records::Identity;
use coordinatool_hsm_core::failover::{Config, Effect, Election, Epoch, Event, Interruption};
use coordinatool_sim_common::rng::Rng;

use super::Check;
use super::faults::Fault;
use super::redis::MasterId;
use super::scenario::{MAX_DRIFT_PERCENT, MILLI, SECOND, Scenario, TIMEOUT};
use super::store::Spill;
use super::term::{Term, TermTask};
use super::world::{ProcessId, START_WALL, Step, Task, TermId, World};

/// The host of a daemon.
pub struct Node {
    pub process: Option<Process>,
    /// The rate of the monotonic clock, in percent.
    clock_rate: u64,
    /// The error of the wall clock, in nanoseconds.
    pub wall_error: i64,
    pub spill: Option<Spill>,
    /// The epoch that this node has locked in Lustre, so that other daemons can see it. If the node fails
    /// without sending any packets, the lock stays after the process has died.
    pub lock: Option<Epoch>,
    /// The node has failed and sends no packets.
    pub is_silent: bool,
    pub redis_cut_until: u64,
    pub lustre_cut_until: u64,
    pub uses_replaced_master: bool,
}

pub struct Process {
    pub id: ProcessId,
    pub election: Election,
    pub term: Option<Term>,
    pub paused_until: u64,
    /// The epoch of the current or last term. The daemon locks this epoch in Lustre whenever it tests for
    /// other daemons' epoch locks.
    own_epoch: Option<Epoch>,
    /// For the checker, about the last exchange with redis: the master that answered, the time at which the
    /// request was sent, and the last epoch that the master had stored.
    pub last_exchange: Option<(MasterId, u64, Epoch)>,
    /// For the checker: when the last test for other daemons' epoch locks was sent, and the epoch that this
    /// daemon locked in that test.
    last_check: (u64, Option<Epoch>),
}

impl Node {
    pub fn new(scenario: &Scenario, rng: &mut Rng) -> Self {
        Self {
            process: None,
            clock_rate: rng.between(100 - MAX_DRIFT_PERCENT, 100 + MAX_DRIFT_PERCENT),
            wall_error: if scenario.has_wrong_clocks { wall_error(rng) } else { 0 },
            spill: None,
            lock: None,
            is_silent: false,
            redis_cut_until: 0,
            lustre_cut_until: 0,
            uses_replaced_master: false,
        }
    }

    pub fn clock(&self, now: u64) -> Now {
        let wall = START_WALL * SECOND as i64 + now as i64 + self.wall_error;
        Now { mono: Mono(now * self.clock_rate / 100), wall: Wall(wall) }
    }

    /// Returns the true time at which this node's clock reaches `at`.
    pub fn true_time(&self, at: Mono) -> u64 {
        at.0.saturating_mul(100).div_ceil(self.clock_rate)
    }

    pub fn term(&self) -> Option<&Term> {
        self.process.as_ref()?.term.as_ref()
    }

    pub fn term_mut(&mut self) -> Option<&mut Term> {
        self.process.as_mut()?.term.as_mut()
    }

    pub fn paused_until(&self) -> u64 {
        self.process.as_ref().map_or(0, |process| process.paused_until)
    }
}

/// Returns a clock error of up to an hour in either direction.
pub fn wall_error(rng: &mut Rng) -> i64 {
    (rng.below(7200) as i64 - 3600) * SECOND as i64
}

/// Returns the name of a daemon, which is also the UUID of its Lustre client.
pub fn name_of(node: usize) -> String {
    format!("daemon{node}")
}

impl World {
    pub fn node_of_process(&self, id: ProcessId) -> Option<usize> {
        self.nodes[id.node].process.as_ref().filter(|process| process.id == id).map(|_| id.node)
    }

    pub fn node_of_term(&self, id: TermId) -> Option<usize> {
        self.nodes.iter().position(|node| node.term().is_some_and(|term| term.id == id))
    }

    /// Starts a daemon as a standby, unless the node already runs one.
    pub fn start_daemon(&mut self, node: usize) {
        if self.nodes[node].process.is_some() {
            return;
        }
        if std::mem::take(&mut self.nodes[node].is_silent) {
            self.release_host(node);
        }

        // The last three digits of `run` become part of the epoch. If all daemons have the same three digits,
        // two daemons can choose the same epoch.
        let random = self.fault_rng.next_u64() / 2;
        let run = if self.scenario.has_equal_spread { random / 1000 * 1000 } else { random };
        let config = Config {
            name: name_of(node),
            run,
            identity: Identity { lustre_client: Some(name_of(node)), ..Identity::default() },
            timeout: Duration::from_nanos(TIMEOUT),
            mover_lease: Duration::from_nanos(self.scenario.lease),
            has_epoch_locks: self.scenario.has_epoch_locks,
        };

        self.note(format_args!("daemon{node}: starts"));
        self.checker.process_started(node);
        self.nodes[node].process = Some(Process {
            id: ProcessId { node, run },
            election: Election::new(config, self.nodes[node].clock(self.now).mono),
            term: None,
            paused_until: 0,
            own_epoch: None,
            last_exchange: None,
            last_check: (0, None),
        });
    }

    /// Ends a daemon's process. A silent node keeps its connections, its lock and its registration until it
    /// starts again.
    pub fn kill_daemon(&mut self, node: usize, is_silent: bool) {
        let Some(process) = self.nodes[node].process.take() else { return };
        self.note(format_args!("daemon{node}: is gone, silent={is_silent}"));
        if let Some(term) = process.term {
            self.report.kills += 1;
            self.checker.term_ended(self.now, term.id);
        }
        self.nodes[node].is_silent = is_silent;
        if !is_silent {
            self.release_host(node);
        }
    }

    fn release_host(&mut self, node: usize) {
        self.nodes[node].lock = None;
        self.close_pipe(node);
        self.close_links(|link| link.host == node || link.target == node);
        self.deliver_all();
    }

    /// Passes an event to a daemon's election and carries out the effects.
    pub fn elect(&mut self, node: usize, event: Event) -> Step {
        let clock = self.nodes[node].clock(self.now);
        let Some(process) = &mut self.nodes[node].process else { return Ok(()) };
        let id = process.id;

        // Pass the epochs that this daemon receives to the checker, which judges the daemon only by what it
        // could know.
        match (&event, process.last_exchange) {
            (Event::Exchanged(Ok(observation)), Some((_, sent, epoch))) => {
                self.checker.shown(node, epoch);
                if observation.swapped
                    && let Some(term) = &process.term
                {
                    self.checker.renewed(term.id, sent);
                }
            }
            (Event::Witnessed(Ok(found)), _) => {
                let term = process.term.as_ref().map(|term| term.id);
                self.checker.witnessed(node, term, process.last_check, *found);
            }
            (Event::MoverReported(epoch), _) => self.checker.shown(node, *epoch),
            _ => {}
        }

        let has_observed = matches!(event, Event::Exchanged(_));
        let mut effects = Vec::new();
        process.election.handle(clock, event, &mut effects);
        for effect in effects {
            self.election_effect(id, effect)?;
        }
        if has_observed {
            self.stand_by(node);
        }
        Ok(())
    }

    /// Carries out an effect of a daemon's election.
    fn election_effect(&mut self, id: ProcessId, effect: Effect) -> Step {
        let node = id.node;
        if !matches!(effect, Effect::Exchange(_) | Effect::CheckWitness(_) | Effect::Extend(_)) {
            self.note(format_args!("daemon{node}: {effect:?}"));
        }

        let term = self.nodes[node].term().map(|term| term.id);
        match (effect, term) {
            // Calls to redis, and tests for epoch locks in Lustre. Among the calls to redis, only writes are
            // delayed on their way.
            (Effect::Exchange(exchange), _) if exchange.swap.is_none() => {
                self.exchange(id, self.now, exchange)
            }
            (Effect::Exchange(exchange), _) => {
                let delay = self.rng.below(self.scenario.redis_latency);
                self.after(delay, Task::Exchange(id, self.now, Box::new(exchange)));
            }
            (Effect::CheckWitness(epoch), _) => self.check_witness(id, self.now, epoch),

            // Changes of the term.
            (Effect::Lead(elected), None) => return self.begin_term(node, elected),
            (Effect::Lead(_), Some(_)) => {
                return Err(
                    Check::TermBeginsWithLease.violated(format!("daemon{node} begins a term within a term"))
                );
            }
            (Effect::Extend(until), _) => {
                if self.enforce_tenure(node)
                    && let Some(term) = self.nodes[node].term_mut()
                {
                    term.valid_until = Some(until);
                }
            }
            (Effect::Interrupt(reason), _) => {
                self.report.expired += u64::from(reason == Interruption::Expired);
                self.report.redis_changed += u64::from(reason == Interruption::RedisChanged);
                self.report.superseded += u64::from(matches!(reason, Interruption::Superseded(_)));
                self.end_tenure(node);
            }

            // These effects apply only during a term, which may have ended since they were produced.
            (Effect::AllowRemoves(allowed), Some(_)) => {
                return self.feed(node, coordinatool_hsm_core::Event::AllowRemoves(allowed));
            }
            (Effect::HandOver(standby), Some(term)) => {
                self.after(0, Task::Term(term, TermTask::HandOver(Some(standby))));
            }
            (Effect::AllowRemoves(_) | Effect::HandOver(_), None) => {}
        }
        Ok(())
    }

    /// Does a standby's work after it has read the lease.
    fn stand_by(&mut self, node: usize) {
        let state = &self.nodes[node];
        let has_peers = || self.links.values().any(|link| link.host == node || link.target == node);
        let Some(process) = state.process.as_ref().filter(|process| process.term.is_none()) else { return };
        if state.spill.is_none() && !has_peers() && !self.lustre.stale_pipes.contains_key(&node) {
            return;
        }
        let Some(active) = process.election.other_active(state.clock(self.now).mono) else { return };
        if active.serving {
            self.nodes[node].spill = None;
            self.end_stale_registration(node);
        }
        self.close_links(|link| {
            link.host == node && link.forwarded.is_some_and(|epoch| epoch != active.epoch)
        });
        self.deliver_where(|link| link.target == node);
    }

    /// Locks the daemon's epoch in Lustre, and looks for the epoch locks of other daemons. Schedules the
    /// delivery of the result to the election.
    pub fn check_witness(&mut self, id: ProcessId, sent: u64, epoch: Option<Epoch>) {
        let others = self.nodes.iter().enumerate().filter(|(other, _)| *other != id.node);
        let highest_other = others.filter_map(|(_, other)| other.lock).max();
        let node = &mut self.nodes[id.node];
        let Some(process) = node.process.as_mut().filter(|process| process.id == id) else { return };
        let result = if node.lustre_cut_until <= self.now {
            process.own_epoch = epoch.or(process.own_epoch);
            process.last_check = (sent, epoch);
            node.lock = process.own_epoch;
            Ok(highest_other)
        } else if self.rng.one_in(2) {
            // The call blocks until the MDT is reachable again.
            let until = node.lustre_cut_until;
            return self.at(until, Task::Witness(id, sent, epoch));
        } else {
            self.report.witness_failures += 1;
            Err("the MDT is unreachable".to_owned())
        };
        let delay = self.rng.below(20 * MILLI);
        self.after(delay, Task::Election(id, Box::new(Event::Witnessed(result))));
    }

    /// Lets a daemon that has finished its term inform its peers, and then exit.
    pub fn leave(&mut self, node: usize) -> Step {
        let delay = self.rng.below(SECOND);
        self.after(delay, Task::Fault(Fault::Exit(node)));
        self.elect(node, Event::Leave)
    }
}
