//! Injects the faults. Most of them hit an active daemon, and a redis failover often comes with a second
//! fault.

use super::daemon::wall_error;
use super::redis::{Data, MasterId};
use super::scenario::{MILLI, SECOND, TIMEOUT};
use super::term::TermTask;
use super::world::{Step, Task, World};

/// A pause, a partition or a downtime may outlast the fault period by this time.
const MAX_OVERRUN: u64 = 4 * TIMEOUT;

#[derive(Debug)]
pub enum Fault {
    /// Injects a random fault and schedules the next one.
    Random,
    /// Injects a fault that accompanies another one.
    Companion,
    /// The master fails or is cut off. The replica has this data.
    LoseMaster(Box<Data>),
    Promote(Box<Data>),
    /// Sentinel turns a replaced master into a replica.
    Demote(MasterId),
    Start(usize),
    /// A daemon's process ends, and is started again later.
    Exit(usize),
    SwitchOver(usize),
    /// A pause or a partition ends.
    Heal,
}

impl World {
    /// Schedules the first events of a run.
    pub fn plan_start(&mut self) {
        for node in 0..self.nodes.len() {
            let delay = self.fault_rng.below(SECOND);
            self.after(delay, Task::Fault(Fault::Start(node)));
        }
        for file in 0..self.scenario.files {
            let is_archived = !self.rng.one_in(3);
            self.create_file(is_archived);
            let delay = self.scenario.faults_begin.saturating_sub(self.rng.below(4 * SECOND));
            self.after(delay, Task::User(file));
        }
        let delay = self.scenario.faults_begin + self.fault_rng.below(2 * SECOND);
        self.after(delay, Task::Fault(Fault::Random));
    }

    /// Injects a fault, or performs one of the steps that an earlier fault has scheduled.
    pub fn inject(&mut self, fault: Fault) -> Step {
        match fault {
            Fault::Random | Fault::Companion if self.faults_are_over() => {}
            Fault::Random => {
                let delay = self.fault_rng.below(self.scenario.fault_interval);
                self.after(delay, Task::Fault(Fault::Random));
                if self.fault_rng.one_in(2) { self.stall_replication() } else { self.disturb() }
            }
            Fault::Companion => self.disturb(),

            // The steps of a failover of redis.
            Fault::LoseMaster(replica) => self.lose_master(replica),
            Fault::Promote(replica) => {
                self.redis.promote(*replica);
                self.note_lost_resubmissions();
                self.note(format_args!("fault: Sentinel promotes {:?}", self.redis.current));
            }
            Fault::Demote(master) => {
                self.note(format_args!("fault: Sentinel demotes {master:?}"));
                self.redis.stop(Some(master));
            }

            Fault::Start(node) => self.start_daemon(node),
            Fault::Exit(node) => self.kill_and_restart(node, false),
            Fault::SwitchOver(node) => self.switch_over(node),
            Fault::Heal => self.deliver_all(),
        }
        Ok(())
    }

    /// Returns the end time of a fault that begins now. Nearly half of all faults are shorter than the
    /// failover timeout.
    fn end_of_fault(&mut self) -> u64 {
        let longest = if self.fault_rng.one_in(2) { TIMEOUT * 4 / 3 } else { 8 * TIMEOUT };
        let last = self.scenario.faults_end + MAX_OVERRUN;
        (self.now + self.fault_rng.below(longest)).min(last.max(self.now))
    }

    fn heal_later(&mut self) -> u64 {
        let end = self.end_of_fault();
        self.at(end, Task::Fault(Fault::Heal));
        end
    }

    fn pick_node(&mut self) -> usize {
        let active: Vec<usize> =
            (0..self.nodes.len()).filter(|node| self.nodes[*node].term().is_some()).collect();
        match self.fault_rng.pick(&active) {
            Some(node) if !self.fault_rng.one_in(4) => *node,
            _ => self.fault_rng.below(self.nodes.len() as u64) as usize,
        }
    }

    /// Injects a fault that is not a change of the redis master.
    fn disturb(&mut self) {
        let node = self.pick_node();
        let mover = self.fault_rng.below(self.movers.len() as u64) as usize;

        match self.fault_rng.below(16) {
            // A daemon crashes or pauses.
            0..=2 => {
                let is_silent = self.fault_rng.one_in(2);
                self.kill_and_restart(node, is_silent);
            }
            3 | 4 => self.pause(node),

            // A network partition.
            5 | 6 => {
                let end = self.end_of_fault();
                self.note(format_args!("fault: daemon{node} is cut off from redis until {end}"));
                self.nodes[node].redis_cut_until = end.max(self.nodes[node].redis_cut_until);
            }
            7 | 8 => {
                let end = self.end_of_fault();
                self.cut_from_lustre(node, end);
            }
            9..=11 => {
                let end = self.heal_later();
                let from_all = self.fault_rng.one_in(2);
                self.note(format_args!(
                    "fault: mover{mover} is cut off from daemon{node} (all={from_all}) until {end}"
                ));
                for (host, until) in self.movers[mover].cut_until.iter_mut().enumerate() {
                    if from_all || host == node {
                        *until = end.max(*until);
                    }
                }
            }

            12 | 13 => self.switch_over(node),
            14 if self.fault_rng.one_in(2) => {
                self.note(format_args!("fault: mover{mover} restarts"));
                self.restart_mover(mover);
            }
            14 if self.scenario.has_wrong_clocks => {
                self.nodes[node].wall_error = wall_error(&mut self.fault_rng)
            }
            _ => {
                self.note(format_args!("fault: daemon{node} reaches the other redis master"));
                self.nodes[node].uses_replaced_master ^= true;
            }
        }
    }

    fn kill_and_restart(&mut self, node: usize, is_silent: bool) {
        if self.nodes[node].process.is_some() {
            self.kill_daemon(node, is_silent);
            let end = self.end_of_fault();
            self.at(end, Task::Fault(Fault::Start(node)));
        }
    }

    fn pause(&mut self, node: usize) {
        let end = self.heal_later();
        let Some(process) =
            self.nodes[node].process.as_mut().filter(|process| process.paused_until <= self.now)
        else {
            return;
        };
        process.paused_until = end;
        if let Some(term) = &process.term {
            self.report.pauses += 1;
            self.checker.paused(term.id, self.now, end);
        }
        self.note(format_args!("fault: daemon{node} is paused until {end}"));
    }

    fn cut_from_lustre(&mut self, node: usize, end: u64) {
        let end = end.max(self.nodes[node].lustre_cut_until);
        self.nodes[node].lustre_cut_until = end;
        let is_evicted = self.fault_rng.one_in(4);
        if is_evicted {
            self.nodes[node].lock = None;
        }
        self.checker.cut_from_lustre(node, self.now, end);
        self.note(format_args!(
            "fault: daemon{node} is cut off from Lustre until {end}, evicted={is_evicted}"
        ));
    }

    /// Cuts the busiest mover off from the daemons that could take over, so that the mover cannot claim its
    /// requests there.
    fn hide_mover_from_standbys(&mut self) {
        let Some(mover) = (0..self.movers.len()).max_by_key(|mover| self.movers[*mover].shim.in_flight())
        else {
            return;
        };
        let end = self.now + self.fault_rng.between(TIMEOUT, 8 * TIMEOUT);
        self.at(end, Task::Fault(Fault::Heal));
        self.note(format_args!("fault: mover{mover} is cut off from the standbys until {end}"));
        for (node, until) in self.nodes.iter().zip(&mut self.movers[mover].cut_until) {
            if node.term().is_none() {
                *until = end.max(*until);
            }
        }
    }

    /// Sometimes ends a term that has just begun, so that the next term must continue the waiting periods
    /// that this one has started.
    pub fn aim_at_new_term(&mut self, node: usize) {
        let is_in_period =
            (self.scenario.faults_begin..self.scenario.faults_end + TIMEOUT).contains(&self.now);
        if is_in_period && self.fault_rng.one_in(4) {
            let delay = self.fault_rng.below(SECOND);
            let fault = if self.fault_rng.one_in(2) { Fault::Exit(node) } else { Fault::SwitchOver(node) };
            self.after(delay, Task::Fault(fault));
        }
    }

    /// Runs `ctool hsm switchover`, or stops the daemon.
    fn switch_over(&mut self, node: usize) {
        let clock = self.nodes[node].clock(self.now);
        let Some(process) = &self.nodes[node].process else { return };
        let Some(term) = &process.term else { return };

        // One time in three, the operator names no successor.
        let mut successor = process.election.successor(clock.mono, None).ok();
        if successor.is_some() && self.fault_rng.one_in(3) {
            successor = None;
        }
        self.note(format_args!("operator: daemon{node} hands over to {successor:?}"));
        self.after(0, Task::Term(term.id, TermTask::HandOver(successor)));
    }

    /// Takes the copy of the data with which the next redis master will start. The writes from now until the
    /// failover are lost.
    fn stall_replication(&mut self) {
        let Some(data) = self.redis.current.and_then(|master| self.redis.data(master)) else { return };
        let replica = if self.fault_rng.one_in(6) { Data::default() } else { data.clone() };
        let lag = if self.fault_rng.one_in(4) { 0 } else { self.fault_rng.below(2 * TIMEOUT) };
        let lag = lag.min(self.scenario.faults_end - self.now);
        self.after(lag, Task::Fault(Fault::LoseMaster(Box::new(replica))));
    }

    /// Makes Sentinel replace the redis master with `replica`, which may lack the latest writes.
    fn lose_master(&mut self, replica: Box<Data>) {
        let Some(old) = self.redis.current.take() else { return };
        self.redis.stop(self.redis.replaced);
        let keeps_running = self.fault_rng.one_in(2);
        self.note(format_args!("fault: {old:?} is lost, keeps_running={keeps_running}"));

        // If the old master keeps running, redis has two masters. In most cases, the active daemon stays with
        // the old master while the standbys follow the new one.
        if keeps_running {
            self.redis.replaced = Some(old);
            for node in &mut self.nodes {
                node.uses_replaced_master = node.term().is_some() != self.fault_rng.one_in(5);
            }
            if self.fault_rng.one_in(3) {
                let node = self.pick_node();
                let end = self.now + self.fault_rng.between(2, 8) * TIMEOUT;
                self.cut_from_lustre(node, end);
            }
            let end = self.now + self.fault_rng.between(2, 8) * TIMEOUT;
            self.at(end, Task::Fault(Fault::Demote(old)));
        } else {
            self.redis.stop(Some(old));
            if self.fault_rng.one_in(2) {
                let node = self.pick_node();
                self.kill_and_restart(node, true);
            }
        }

        let delay = self.fault_rng.between(MILLI, TIMEOUT);
        self.after(delay, Task::Fault(Fault::Promote(replica)));

        // Make the failover harder by adding further faults.
        if self.fault_rng.one_in(2) {
            self.hide_mover_from_standbys();
        }
        for _ in 0..self.fault_rng.below(3) {
            let delay = self.fault_rng.below(TIMEOUT);
            self.after(delay, Task::Fault(Fault::Companion));
        }
    }
}
