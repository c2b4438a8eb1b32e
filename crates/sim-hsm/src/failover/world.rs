//! The state and event loop of one run.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use coordinatool_hsm_core::failover::{self, Epoch};
use coordinatool_hsm_protocol::action::{Action, RequestKey};
use coordinatool_hsm_protocol::failover::Exchange;
use coordinatool_hsm_protocol::shim;
use coordinatool_sim_common::lustre_version::LustreVersion;
use coordinatool_sim_common::network::LinkId;
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::violation::Result;

use super::checker::Checker;
use super::daemon::Node;
use super::faults::Fault;
use super::links::Link;
use super::lustre::Lustre;
use super::movers::Mover;
use super::redis::Redis;
use super::report::Report;
use super::scenario::{SECOND, Scenario};
use super::term::TermTask;
use super::{Check, Exemption};

/// The wall-clock time at which a run starts, in seconds.
pub const START_WALL: i64 = 1_795_216_572;
/// All requests must complete within this time after the last fault. The limit is far below the MDT's
/// timeout, because that timeout would end a lost request.
const LIVENESS_LIMIT: u64 = 300 * SECOND;
/// A run with more events is caught in a loop.
const MAX_EVENTS: u64 = 1_000_000;

/// The result of a step. An error is a violated invariant.
pub type Step = Result;

/// The number of a term within the run, in the order in which the terms began.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TermId(pub usize);

/// One daemon process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProcessId {
    pub node: usize,
    pub run: u64,
}

/// A scheduled event.
#[derive(Debug)]
pub enum Task {
    /// The election receives the result of an exchange with redis, or of a test for other daemons' epoch
    /// locks in Lustre.
    Election(ProcessId, Box<failover::Event>),
    /// An exchange that was sent at this time reaches redis.
    Exchange(ProcessId, u64, Box<Exchange>),
    /// A witness check (a test for other daemons' epoch locks in Lustre) reaches MDT 0. The `u64` is the time
    /// at which the check was sent.
    Witness(ProcessId, u64, Option<Epoch>),
    Term(TermId, TermTask),
    /// The oldest transaction of a term reaches its redis master.
    Write(Box<super::store::Write>),
    /// Data may be ready for delivery on a connection.
    Deliver(LinkId),
    /// A mover's connection attempt reaches a host.
    Connect {
        mover: usize,
        incarnation: u64,
        conn: u64,
        host: usize,
    },
    /// A copytool finishes an attempt.
    Copied {
        mover: usize,
        key: RequestKey,
        attempt: u64,
    },
    User(usize),
    Fault(Fault),
}

/// The source of the next event.
enum Due {
    Task,
    Election(usize),
    Coordinator(usize),
    Mover(usize),
    Mdt,
}

pub struct World {
    /// The true time in nanoseconds.
    pub now: u64,
    pub scenario: Scenario,
    schedule: BTreeMap<(u64, u64), Task>,
    tasks: u64,
    pub nodes: Vec<Node>,
    pub redis: Redis,
    pub lustre: Lustre,
    pub movers: Vec<Mover>,
    pub links: BTreeMap<LinkId, Link>,
    pub last_link: u64,
    pub checker: Checker,
    /// Random numbers for delays.
    pub rng: Rng,
    pub fault_rng: Rng,
    pub report: Report,
    pub trace: bool,
}

impl World {
    pub fn new(seed: u64, lustre: LustreVersion, trace: bool) -> Self {
        let scenario = Scenario::generate(seed, lustre);
        if trace {
            println!("{scenario:#?}");
        }

        // Faults and delays have separate streams, so that a change to one leaves the other as it is.
        let mut fault_rng = Rng::stream(seed, "failover faults");
        let mut world = Self {
            now: 0,
            schedule: BTreeMap::new(),
            tasks: 0,
            nodes: (0..scenario.daemons).map(|_| Node::new(&scenario, &mut fault_rng)).collect(),
            redis: Redis::new(),
            lustre: Lustre::new(seed, &scenario),
            movers: (0..scenario.movers.len()).map(|mover| Mover::new(mover, &scenario)).collect(),
            links: BTreeMap::new(),
            last_link: 0,
            checker: Checker::new(&scenario),
            rng: Rng::stream(seed, "failover delays"),
            fault_rng,
            report: Report { fingerprint: 0xcbf2_9ce4_8422_2325, ..Report::default() },
            scenario,
            trace,
        };

        world.plan_start();
        world
    }

    /// Schedules a task after `delay` nanoseconds.
    pub fn after(&mut self, delay: u64, task: Task) {
        self.at(self.now + delay, task);
    }

    pub fn at(&mut self, time: u64, task: Task) {
        self.tasks += 1;
        self.schedule.insert((time, self.tasks), task);
    }

    /// Adds a number to the run's fingerprint. Hashing the text of each event would double the cost of a run.
    pub fn hash(&mut self, number: u64) {
        self.report.fingerprint =
            (self.report.fingerprint.rotate_left(5) ^ number).wrapping_mul(0x0100_0000_01b3);
    }

    /// Prints an event if tracing is on.
    pub fn note(&self, text: std::fmt::Arguments<'_>) {
        if self.trace {
            println!("{:>11.6} {text}", self.now as f64 / 1e9);
        }
    }

    pub fn faults_are_over(&self) -> bool {
        self.now >= self.scenario.faults_end
    }

    /// Runs the event loop until all work has completed or a check fails.
    pub fn run(mut self) -> Result<Report> {
        let mut next_review = self.scenario.faults_end;
        loop {
            let (at, due) = self.next_due();
            self.now = self.now.max(at);
            self.hash(self.now);
            self.report.events += 1;

            match due {
                Due::Task => self.perform_next()?,
                Due::Election(node) => self.elect(node, failover::Event::Tick)?,
                Due::Coordinator(node) => self.tick_coordinator(node)?,
                Due::Mover(mover) => self.shim(mover, shim::Event::Tick)?,
                Due::Mdt => self.tick_mdt(),
            }

            if self.report.events > MAX_EVENTS {
                return Err(Check::AllWorkCompletes.violated("the run exceeded the event limit"));
            }

            // After the last fault, check twice per second whether all work has completed.
            if self.now >= next_review {
                next_review = self.now + SECOND / 2;
                let is_overdue = self.now > self.scenario.faults_end + LIVENESS_LIMIT;
                if self.is_finished(is_overdue) {
                    Check::AllWorkCompletes.reached();
                    Exemption::RestoreStaysQueued.count_if(!self.is_finished(false));
                    break;
                }
                if is_overdue {
                    return Err(Check::AllWorkCompletes.violated(format!(
                        "work is unfinished long after the last fault: {}",
                        self.outstanding()
                    )));
                }
            }
        }

        self.count_requests();
        self.report.seconds = self.now / SECOND;
        Ok(self.report)
    }

    /// Returns the earliest event. Tasks precede timers, so a daemon that resumes after a pause handles its
    /// input before its election has noticed the time.
    fn next_due(&self) -> (u64, Due) {
        let mut next = (self.schedule.first_key_value().map_or(u64::MAX, |((at, _), _)| *at), Due::Task);
        let mut consider = |at: Option<u64>, due| {
            if let Some(at) = at.map(|at| at.max(self.now)).filter(|at| *at < next.0) {
                next = (at, due);
            }
        };
        for (index, node) in self.nodes.iter().enumerate() {
            let Some(process) = &node.process else { continue };
            let true_time = |at| node.true_time(at).max(process.paused_until);
            let term = process.term.as_ref();
            consider(term.and_then(|term| term.core.next_deadline()).map(true_time), Due::Coordinator(index));
            consider(process.election.next_deadline().map(true_time), Due::Election(index));
        }
        for (index, mover) in self.movers.iter().enumerate() {
            consider(mover.shim.next_deadline().map(|at| at.0), Due::Mover(index));
        }
        consider(self.lustre.fs.next_deadline(), Due::Mdt);
        next
    }

    /// Performs the first scheduled task.
    fn perform_next(&mut self) -> Step {
        let Some((_, task)) = self.schedule.pop_first() else {
            return Err(Check::AllWorkCompletes.violated("the simulation is stuck: no event is scheduled"));
        };

        // A task for a paused daemon waits. If the task's process or term has ended, no node is found, and
        // the task is dropped.
        let node = match &task {
            Task::Election(id, _) => self.node_of_process(*id),
            Task::Term(id, _) => self.node_of_term(*id),
            _ => None,
        };
        if let Some(until) = node.map(|node| self.nodes[node].paused_until()).filter(|at| *at > self.now) {
            self.at(until, task);
            return Ok(());
        }

        match task {
            Task::Election(_, event) => node.map_or(Ok(()), |node| self.elect(node, *event)),
            Task::Term(_, task) => node.map_or(Ok(()), |node| self.perform_in_term(node, task)),

            // A call that a daemon has already sent takes effect, even if the daemon has since been paused
            // or killed.
            Task::Exchange(id, sent, exchange) => {
                self.exchange(id, sent, *exchange);
                Ok(())
            }
            Task::Witness(id, sent, epoch) => {
                self.check_witness(id, sent, epoch);
                Ok(())
            }
            Task::Write(write) => {
                self.execute_write(*write);
                Ok(())
            }

            Task::Deliver(link) => self.deliver(link),
            Task::Connect { mover, incarnation, conn, host } => self.connect(mover, incarnation, conn, host),
            Task::Copied { mover, key, attempt } => self.copied(mover, key, attempt),
            Task::User(file) => self.user(file),
            Task::Fault(fault) => self.inject(fault),
        }
    }

    /// Returns whether one daemon is active, all movers work for that daemon, and all requests have
    /// completed.
    ///
    /// If the run has exceeded its time limit (`is_overdue`), unassigned restores may remain in the queue.
    /// Redis may have lost the completion of such a restore. If the file was released again, the daemon waits
    /// for the MDT to deliver the restore again. This wait lasts until the MDT's timeout, which is longer
    /// than the run.
    fn is_finished(&self, is_overdue: bool) -> bool {
        let mut terms = self.nodes.iter().filter_map(Node::term);
        let (Some(term), None) = (terms.next(), terms.next()) else { return false };
        let is_served = |mover: &Mover| {
            let link = mover.link().and_then(|link| self.links.get(&link));
            mover.is_idle() && link.is_some_and(|link| link.term == Some(term.id))
        };
        term.is_serving()
            && self.redis.current == Some(term.master)
            && self.redis.replaced.is_none()
            && self.movers.iter().all(is_served)
            && self.users_are_satisfied(is_overdue)
            && term
                .queue
                .requests
                .values()
                .all(|(item, mover)| is_overdue && item.action == Action::Restore && mover.is_none())
    }

    /// Describes the unfinished work for a failure report.
    fn outstanding(&self) -> String {
        let mut text = String::new();
        for entry in self.lustre.fs.ledger().filter(|entry| !entry.status.is_final()) {
            let _ = write!(text, "{:?} {} is {:?}; ", entry.action, entry.fid, entry.status);
        }
        for term in self.nodes.iter().filter_map(Node::term) {
            let _ = write!(text, "term {} has {} requests; ", term.id.0, term.queue.requests.len());
        }
        let busy = self.movers.iter().filter(|mover| !mover.is_idle()).count();
        let _ = write!(text, "{busy} movers are busy or not connected");
        text
    }
}
