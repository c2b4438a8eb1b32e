//! The state and event loop of one HA simulation run.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::ids::{CallId, LinkId, ManagerRun, OperationId};
use coordinatool_ha_core::election::etcd::Request;
use coordinatool_ha_model::config::Config;
use coordinatool_sim_common::network::End;
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::streams::Connections;
use coordinatool_sim_common::violation::{CheckId, Violation};

use super::Check;
use super::agents::AgentInput;
use super::checker::Checker;
use super::clock::SECOND;
use super::devices::DeviceStep;
use super::etcd::Etcd;
use super::jobs::{Jobs, TargetedFault};
use super::links::Ends;
use super::machines::Machine;
use super::managers::{MANAGERS, Manager, ManagerInput};
use super::multi_mount::ProtectedDisks;
use super::outages::{Outage, OutageStep};
use super::report::Report;
use super::scenario::Scenario;
use super::scripts::ScriptStep;

/// The cluster must recover within this time after the last fault.
const RECOVERY_TIMEOUT_NS: u64 = 1800 * SECOND;

/// A scheduled event.
#[derive(Debug)]
pub(super) enum Task {
    /// The next piece of a stream arrives.
    Deliver {
        link: u64,
        to: End,
    },
    /// A connection attempt is made or times out.
    Connect {
        manager: usize,
        incarnation: u64,
        link: LinkId,
        host: usize,
        give_up: u64,
    },
    /// An event on a host. It is dropped if the host has rebooted, and deferred while the host hangs.
    OnHost {
        host: usize,
        boot: u64,
        what: HostTask,
    },
    /// A powered-on host finishes booting.
    Boot {
        host: usize,
        boot: u64,
    },
    /// A host finishes shutting down and reboots.
    GoDown {
        host: usize,
        boot: u64,
    },
    /// A hung host resumes.
    Unhang {
        host: usize,
        boot: u64,
    },
    /// An event for a manager process.
    OnManager {
        manager: usize,
        incarnation: u64,
        what: ManagerTask,
    },
    StartManager {
        manager: usize,
    },
    /// A request reaches etcd.
    AtEtcd {
        manager: usize,
        incarnation: Option<u64>,
        run: ManagerRun,
        request: Request,
    },
    /// etcd is restored from its snapshot.
    RestoreEtcd,

    /// A fence device changes its state.
    Device {
        host: usize,
        step: DeviceStep,
    },
    /// A fence agent call completes.
    CallEnds {
        manager: usize,
        incarnation: u64,
        call: CallId,
    },
    /// The path between two nodes is restored in both directions.
    Heal {
        one: usize,
        other: usize,
    },
    Fault,
    Operator,
    /// The operator of the jobs simulator checks progress and takes the next action.
    PlannedJob,
    /// A fault that is timed to hit a running job task.
    TargetedFault {
        host: usize,
        fault: TargetedFault,
    },
    Outage(OutageStep),
    /// The checker inspects the managers' status.
    PeriodicCheck,
    /// Fault injection ends.
    EndFaults,
}

/// A scheduled event on a host.
#[derive(Debug)]
pub(super) enum HostTask {
    StartAgent,
    /// An input reaches the agent process.
    Agent {
        incarnation: u64,
        input: AgentInput,
    },
    /// A paused agent resumes.
    ContinueAgent {
        incarnation: u64,
    },
    WakeAgent {
        incarnation: u64,
    },
    /// The disk has free space again.
    DiskFree,
    /// A script executes its next step.
    Script {
        order: OperationId,
        step: ScriptStep,
    },
    /// The hardware watchdog checks for expiry.
    Watchdog,
}

/// A scheduled event for a manager.
#[derive(Debug)]
pub(super) enum ManagerTask {
    /// An input reaches the manager process.
    Input(ManagerInput),
    Wake,
    /// A paused manager resumes.
    Continue,
    /// The journal is synced up to this length and commit.
    Synced {
        length: usize,
        commit: u64,
    },
}

/// The random number streams, one per component.
#[derive(Debug)]
pub(super) struct Streams {
    pub(super) scripts: Rng,
    pub(super) disks: Rng,
    /// Set only in runs in which the managers' disks sometimes hang.
    pub(super) hangs: Option<Rng>,
    pub(super) devices: Rng,
    pub(super) faults: Rng,
    pub(super) operator: Rng,
    pub(super) hosts: Rng,
    pub(super) managers: Rng,
    pub(super) etcd: Rng,
}

#[derive(Debug)]
pub(super) struct World {
    /// Simulation time, in nanoseconds.
    pub(super) now: u64,
    schedule: BTreeMap<(u64, u64), Task>,
    tasks: u64,
    pub(super) net: Connections<Ends>,
    /// Blocked directions as pairs of source and destination node. The managers are numbered first, then the
    /// hosts.
    pub(super) blocked: BTreeSet<(usize, usize)>,
    pub(super) hosts: Vec<Machine>,
    pub(super) managers: Vec<Manager>,
    /// The manager that receives operator commands: the last elected leader, or else the site's only manager.
    pub(super) leader: usize,
    pub(super) etcd: Etcd,
    /// All configurations of this run. A new leader looks up the stored one by its `source`.
    pub(super) configurations: Vec<Config>,
    pub(super) jobs: Jobs,
    pub(super) protected_disks: ProtectedDisks,
    /// Set in the runs that simulate an outage instead of random faults.
    pub(super) outage: Option<Outage>,
    pub(super) checker: Checker,
    pub(super) scenario: Scenario,
    pub(super) rng: Streams,
    /// Fault injection has ended.
    pub(super) faults_over: bool,
    pub(super) faults_over_since: u64,
    pub(super) report: Report,
    pub(super) trace: bool,
    failure: Option<Violation>,
}

impl World {
    pub(super) fn new(seed: u64, scenario: Scenario, trace: bool) -> Self {
        let stream = |name| Rng::stream(seed, name);
        let rng = Streams {
            scripts: stream("scripts"),
            disks: stream("disks"),
            hangs: (scenario.faults.manager && seed % 8 == 2).then(|| stream("hangs")),
            devices: stream("devices"),
            faults: stream("faults"),
            operator: stream("operator"),
            hosts: stream("hosts"),
            managers: stream("managers"),
            etcd: stream("etcd"),
        };
        let mut world = Self {
            now: SECOND,
            schedule: BTreeMap::new(),
            tasks: 0,
            net: Connections::new(stream("network"), scenario.net_delay),
            blocked: BTreeSet::new(),
            hosts: Machine::all(&scenario),
            managers: (0..MANAGERS).map(|_| Manager::new(&scenario)).collect(),
            leader: 0,
            etcd: Etcd::default(),
            configurations: vec![scenario.config.clone()],
            jobs: Jobs::new(seed),
            protected_disks: ProtectedDisks::new(seed, &scenario.protected_volumes),
            outage: None,
            checker: Checker::new(&scenario),
            scenario,
            rng,
            faults_over: false,
            faults_over_since: 0,
            report: Report::default(),
            trace,
            failure: None,
        };
        if trace {
            println!("{:#?}", world.scenario);
        }
        for host in 0..world.hosts.len() {
            let delay = world.rng.hosts.below(3 * SECOND);
            world.on_host(host, delay, HostTask::StartAgent);
        }
        world.after(0, Task::StartManager { manager: 0 });
        if world.scenario.lease().is_some() {
            for manager in 1..MANAGERS {
                world.managers[manager].clock.wall_offset =
                    (world.rng.etcd.below(1200) as i64 - 600) * SECOND as i64;
                world.after(0, Task::StartManager { manager });
            }
        }
        if world.scenario.faults.mean_interval > 0 {
            world.after(world.scenario.faults.mean_interval, Task::Fault);
        }
        if world.scenario.faults.operator > 0 {
            world.after(world.scenario.faults.operator, Task::Operator);
        }
        world.after(5 * SECOND, Task::PeriodicCheck);
        world.after(world.scenario.fault_period, Task::EndFaults);
        world
    }

    /// Schedules a task after `delay` nanoseconds.
    pub(super) fn after(&mut self, delay: u64, task: Task) {
        self.at(self.now + delay, task);
    }

    /// Schedules a task at simulation time `at`.
    pub(super) fn at(&mut self, at: u64, task: Task) {
        self.tasks += 1;
        self.schedule.insert((at.max(self.now), self.tasks), task);
    }

    /// Schedules a task for the current boot of a host.
    pub(super) fn on_host(&mut self, host: usize, delay: u64, what: HostTask) {
        let boot = self.hosts[host].boot;
        self.after(delay, Task::OnHost { host, boot, what });
    }

    /// Schedules a task for the current process of a manager.
    pub(super) fn on_manager(&mut self, manager: usize, delay: u64, what: ManagerTask) {
        let incarnation = self.managers[manager].incarnation;
        self.after(delay, Task::OnManager { manager, incarnation, what });
    }

    /// Fails the run. Only the first failure is reported.
    pub(super) fn fail(&mut self, check: impl Into<CheckId>, message: String) {
        if self.trace {
            println!("{:>12.6} FAILED: {message}", self.now as f64 / 1e9);
        }
        self.failure.get_or_insert(Violation { check: check.into(), message });
    }

    /// Prints a line if tracing is on.
    pub(super) fn log_trace(&self, what: std::fmt::Arguments<'_>) {
        if self.trace {
            println!("{:>12.6} {what}", self.now as f64 / 1e9);
        }
    }

    /// Runs the event loop until the cluster has converged or a check fails.
    pub(super) fn run(&mut self) -> Result<(), Violation> {
        self.run_until(&|world| world.faults_over && world.has_converged())?;
        Check::ClusterRecovers.reached();
        self.report.seconds = self.now / SECOND;
        Ok(())
    }

    /// Runs the event loop until `is_done` returns true or a check fails.
    pub(super) fn run_until(&mut self, is_done: &dyn Fn(&Self) -> bool) -> Result<(), Violation> {
        loop {
            if let Some(Violation { check, message }) = self.failure.take() {
                let message = format!("after {:.3} s: {message}", self.now as f64 / 1e9);
                return Err(Violation { check, message });
            }
            if is_done(self) {
                return Ok(());
            }
            if self.faults_over && self.now > self.faults_over_since + RECOVERY_TIMEOUT_NS {
                let seconds = RECOVERY_TIMEOUT_NS / SECOND;
                let why = self.describe_problems();
                let message =
                    format!("the cluster has not recovered {seconds} s after the last fault:\n{why}");
                return Err(Violation { check: self.check_that_prevents_recovery(), message });
            }
            let Some(((at, _), task)) = self.schedule.pop_first() else {
                return Err(Check::ClusterRecovers.violated("the simulation is stuck: no event is scheduled"));
            };
            self.now = at;
            self.report.events += 1;
            if self.report.events > 2_000_000 {
                return Err(Check::ClusterRecovers
                    .violated(format!("the run exceeded the event limit:\n{}", self.describe_problems())));
            }
            let kind = self.perform(task);
            self.report.mix(self.now ^ kind.rotate_left(40));
        }
    }

    /// Makes all running scripts take `delay` nanoseconds longer.
    #[cfg(test)]
    pub(super) fn delay_scripts(&mut self, delay: u64) {
        for ((at, number), task) in std::mem::take(&mut self.schedule) {
            let is_script = matches!(task, Task::OnHost { what: HostTask::Script { .. }, .. });
            self.schedule.insert((if is_script { at + delay } else { at }, number), task);
        }
    }

    /// Executes a task and returns a number that identifies its kind in the fingerprint.
    fn perform(&mut self, task: Task) -> u64 {
        match task {
            Task::Deliver { link, to } => {
                self.deliver(link, to);
                1 + link
            }
            Task::Connect { manager, incarnation, link, host, give_up } => {
                self.try_connection(manager, incarnation, link, host, give_up);
                2
            }
            Task::OnHost { host, boot, what } => {
                self.host_task(host, boot, what);
                1000 + host as u64
            }
            Task::Boot { host, boot } => {
                self.boot(host, boot);
                4
            }
            Task::GoDown { host, boot } => {
                if self.is_present(host, boot) {
                    self.reset_host(host, "it was shut down");
                }
                15
            }
            Task::Unhang { host, boot } => {
                self.unhang(host, boot);
                5
            }
            Task::OnManager { manager, incarnation, what } => {
                self.manager_task(manager, incarnation, what);
                2000 + manager as u64
            }
            Task::StartManager { manager } => {
                self.start_manager(manager);
                7
            }
            Task::AtEtcd { manager, incarnation, run, request } => {
                self.at_etcd(manager, incarnation, run, &request);
                3000 + manager as u64
            }
            Task::RestoreEtcd => {
                self.restore_etcd();
                3100
            }
            Task::Device { host, step } => {
                self.device_step(host, step);
                8
            }
            Task::CallEnds { manager, incarnation, call } => {
                self.call_ends(manager, incarnation, call);
                9
            }
            Task::Heal { one, other } => {
                self.heal(one, other);
                10
            }
            Task::Fault => {
                self.fault();
                11
            }
            Task::Operator => {
                self.operator();
                12
            }
            Task::PlannedJob => {
                self.run_planned_jobs();
                16
            }
            Task::TargetedFault { host, fault } => {
                self.inject_fault(host, fault);
                17
            }
            Task::Outage(step) => {
                self.outage_step(step);
                18
            }
            Task::PeriodicCheck => {
                self.periodic_check();
                13
            }
            Task::EndFaults => {
                self.end_faults();
                14
            }
        }
    }

    fn host_task(&mut self, host: usize, boot: u64, what: HostTask) {
        if !self.is_present(host, boot) {
            return;
        }
        if self.hosts[host].is_hung() && !matches!(what, HostTask::Watchdog) {
            // Defer the task until the host resumes, which may never happen.
            self.hosts[host].frozen.push(what);
            return;
        }
        match what {
            HostTask::StartAgent => self.start_agent(host),
            HostTask::Agent { incarnation, input } => self.agent_input(host, incarnation, input),
            HostTask::ContinueAgent { incarnation } => self.continue_agent(host, incarnation),
            HostTask::WakeAgent { incarnation } => self.wake_agent(host, incarnation),
            HostTask::DiskFree => self.hosts[host].disk_full = false,
            HostTask::Script { order, step } => self.script_step(host, order, step),
            HostTask::Watchdog => self.watchdog(host),
        }
    }
}
