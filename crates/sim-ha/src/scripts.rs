//! Executes simulated resource agent scripts: their timing, effects, exit codes and leftover processes.

use std::time::Duration;

use coordinatool_ha_api::ids::{OperationId, ResourceId};
use coordinatool_ha_api::ocf::Outcome;
use coordinatool_ha_core::agent::Event;
use coordinatool_ha_model::protocol::{Action, Operation};

use super::checker::is_change;
use super::clock::MILLI;
use super::device_names::disk_of;
use super::jobs::Running;
use super::machines::{Cause, Volume};
use super::script_faults::Plan;
use super::world::{HostTask, World};

/// The timeout that the metadata of every script recommends.
const RECOMMENDED_TIMEOUT: Duration = Duration::from_secs(10);

/// The processes of one operation.
#[derive(Debug)]
pub(super) struct Cgroup {
    pub(super) action: Action,
    pub(super) volume: Volume,
    resource: ResourceId,
    /// The main process is running.
    pub(super) main: bool,
    /// Forked child processes are running.
    others: bool,
    /// A process is stuck in the kernel, so signals have no effect until the system call returns.
    pub(super) stuck: bool,
    /// A process has yet to start or stop the resource.
    acts: bool,
    /// The cgroup has received SIGKILL.
    killed: bool,
    /// Whether to notify the agent when the cgroup becomes empty.
    watched: bool,
    pub(super) began: u64,
    /// The agent incarnation that started the operation.
    incarnation: u64,
    pub(super) timed_out: bool,
    /// For a start: a monitor or probe has since reported the resource as running.
    pub(super) was_seen_running: bool,
    /// For a query or a change: its progress.
    pub(super) task: Option<Running>,
    /// The text that the process prints when it exits.
    reason: String,
}

impl Cgroup {
    fn is_empty(&self) -> bool {
        !self.main && !self.others
    }

    /// Returns whether this is a start, stop or change whose main process is running.
    pub(super) fn is_changing(&self) -> bool {
        self.main && is_change(self.action)
    }

    /// Returns whether this is an unfinished start.
    pub(super) fn may_activate(&self) -> bool {
        self.action == Action::Start && (self.main || self.acts)
    }
}

/// A scheduled step of a script run.
#[derive(Debug)]
pub(super) enum ScriptStep {
    /// The script starts or stops its resource.
    Act,
    /// The main process exits with this code. `None` selects the code that matches the actual state.
    Exit(Option<i32>),
    /// The child processes exit.
    OthersEnd,
    /// The operation times out.
    Timeout,
    /// The stuck system call returns. `acts` is whether it took effect.
    Unstick { acts: bool, exit: i32 },
    /// A job task executes its next step.
    Work,
}

impl World {
    /// Starts the script for an operation and schedules its steps.
    pub(super) fn run_script(&mut self, host: usize, order: OperationId, operation: Operation) {
        let volume = disk_of(&operation.resource).unwrap_or_default();
        let resource = operation.resource.id.clone();
        if operation.action == Action::Start || operation.action == Action::Stop {
            self.log_trace(format_args!("h{host}: {:?} {resource} ({volume})", operation.action));
        }
        self.check_operation(host, order, &operation, &volume);
        let disk_answer = self.answer_disk_query(&operation);
        let plan = match operation.action {
            Action::Start => self.plan_start(host, &volume),
            Action::Stop => self.plan_stop(host, &volume),
            Action::Probe | Action::Monitor { .. } => self.plan_monitor(host, &volume),
            Action::Query | Action::Change => {
                let step = if disk_answer.is_some() { ScriptStep::Exit(Some(0)) } else { ScriptStep::Work };
                let steps = vec![(self.task_time(), step)];
                Plan { steps, others: false, stuck: false, acts: false }
            }
        };
        let timeout =
            operation.timeout_ms.map_or(RECOMMENDED_TIMEOUT.as_nanos() as u64, |millis| millis * MILLI);
        let cgroup = Cgroup {
            action: operation.action,
            volume: volume.clone(),
            resource,
            main: true,
            others: plan.others,
            stuck: plan.stuck,
            acts: plan.acts,
            killed: false,
            watched: false,
            began: self.now,
            incarnation: self.hosts[host].agents,
            timed_out: false,
            was_seen_running: false,
            task: Running::of(&operation),
            reason: disk_answer.unwrap_or_default(),
        };
        self.hosts[host].cgroups.insert(order, cgroup);
        let ends = plan.steps.iter().any(|(at, step)| matches!(step, ScriptStep::Exit(_)) && *at < timeout);
        for (at, step) in plan.steps {
            self.on_host(host, at, HostTask::Script { order, step });
        }
        if !ends {
            self.on_host(host, timeout, HostTask::Script { order, step: ScriptStep::Timeout });
        }
        if operation.action == Action::Start {
            self.read_disk_before_start(order, &volume);
            self.check_single_host(host, &volume, Cause::Operation(order));
        }
    }

    /// Returns whether the parent of a volume, if any, is active on the host.
    fn can_be_active(&self, host: usize, volume: &str) -> bool {
        let parent = self.checker.parents.get(volume);
        parent.is_none_or(|parent| self.hosts[host].active.contains_key(parent))
    }

    /// Returns whether an active volume on the host depends on this one.
    pub(super) fn is_in_use(&self, host: usize, volume: &str) -> bool {
        let used = |other: &Volume| self.checker.parents.get(other).is_some_and(|parent| parent == volume);
        self.hosts[host].active.keys().any(used)
    }

    pub(super) fn script_step(&mut self, host: usize, order: OperationId, step: ScriptStep) {
        let Some(cgroup) = self.hosts[host].cgroups.get_mut(&order) else { return };
        match step {
            ScriptStep::Act => {
                if cgroup.stuck || cgroup.is_empty() {
                    return;
                }
                cgroup.acts = false;
                self.act(host, order);
            }
            ScriptStep::Exit(code) => {
                if !cgroup.main || cgroup.stuck {
                    return;
                }
                let code = code.unwrap_or_else(|| self.truthful_exit_code(host, order));
                self.main_ends(host, order, Outcome::Exited(code));
            }
            ScriptStep::OthersEnd => {
                cgroup.others = false;
                self.reap_cgroup(host, order);
            }
            ScriptStep::Timeout => {
                if !cgroup.main {
                    return;
                }
                cgroup.timed_out = true;
                // The main process is killed. A stuck process survives, and child processes may survive too.
                if cgroup.stuck {
                    cgroup.others = true;
                    cgroup.killed = true;
                } else if !cgroup.others || self.rng.scripts.one_in(2) {
                    cgroup.others = false;
                    cgroup.acts = false;
                }
                self.report.timeouts += 1;
                self.jobs.report.timeouts += u64::from(cgroup.task.is_some());
                self.main_ends(host, order, Outcome::TimedOut);
            }
            ScriptStep::Work if cgroup.killed => {
                cgroup.others = false;
                self.finish_system_call(host, order);
                self.reap_cgroup(host, order);
            }
            ScriptStep::Work => self.task_step(host, order),
            ScriptStep::Unstick { acts, exit } => {
                cgroup.stuck = false;
                cgroup.acts = false;
                let alive = cgroup.main;
                let killed = cgroup.killed;
                if acts {
                    self.report.acted_after_kill += u64::from(killed);
                    self.act(host, order);
                }
                if killed {
                    if let Some(cgroup) = self.hosts[host].cgroups.get_mut(&order) {
                        (cgroup.main, cgroup.others) = (false, false);
                    }
                    self.reap_cgroup(host, order);
                } else if alive {
                    self.main_ends(host, order, Outcome::Exited(exit));
                }
            }
        }
    }

    /// Applies the effect of a start or stop.
    fn act(&mut self, host: usize, order: OperationId) {
        let Some(cgroup) = self.hosts[host].cgroups.get(&order) else { return };
        let volume = cgroup.volume.clone();
        let action = cgroup.action;
        match action {
            Action::Start
                if self.can_be_active(host, &volume)
                    && self.can_mount(host, &volume)
                    && self.passes_mmp_check(host, &volume) =>
            {
                self.activate(host, &volume, Cause::Operation(order))
            }
            Action::Stop if !self.is_in_use(host, &volume) => self.stop_volume(host, &volume),
            _ => {}
        }
    }

    /// Deactivates a volume and ends its processes. Sometimes a process is left behind.
    pub(super) fn stop_volume(&mut self, host: usize, volume: &str) {
        self.deactivate(host, volume);
        let left = self.rng.scripts.one_in(8);
        let machine = &mut self.hosts[host];
        let mut over = Vec::new();
        for (order, cgroup) in &mut machine.cgroups {
            if cgroup.action == Action::Start
                && cgroup.volume == volume
                && !cgroup.main
                && !cgroup.acts
                && !left
            {
                cgroup.others = false;
                over.push(*order);
            }
        }
        for order in over {
            self.reap_cgroup(host, order);
        }
    }

    /// Returns the exit code of a script that reports the actual state.
    fn truthful_exit_code(&self, host: usize, order: OperationId) -> i32 {
        let Some(cgroup) = self.hosts[host].cgroups.get(&order) else { return 1 };
        // A host test has no volume, so it fails only through an injected script fault.
        let active = cgroup.volume.is_empty() || self.hosts[host].active.contains_key(&cgroup.volume);
        match (cgroup.action, active) {
            (Action::Start, true) | (Action::Stop, false) => 0,
            (Action::Start, false) | (Action::Stop, true) => 1,
            (_, true) => 0,
            (_, false) => 7,
        }
    }

    /// Ends the process of a job task with an exit code and its output.
    pub(super) fn end_task(&mut self, host: usize, order: OperationId, code: i32, reason: String) {
        let Some(cgroup) = self.hosts[host].cgroups.get_mut(&order) else { return };
        cgroup.reason = reason;
        self.main_ends(host, order, Outcome::Exited(code));
    }

    /// Changes the outcome of a failed start to `DISK_IN_USE` if the MMP block shows that another machine
    /// uses the disk. The real agent does the same.
    fn with_disk_refusal(&mut self, host: usize, order: OperationId, outcome: Outcome) -> Outcome {
        if outcome.succeeded() {
            return outcome;
        }

        let Some(volume) = self.hosts[host].cgroups.get(&order).map(|cgroup| cgroup.volume.clone()) else {
            return outcome;
        };
        let Some(user) = self.describe_other_user(host, order, &volume) else { return outcome };
        self.hosts[host].cgroups.entry(order).and_modify(|cgroup| cgroup.reason = user);
        Outcome::DISK_IN_USE
    }

    fn main_ends(&mut self, host: usize, order: OperationId, outcome: Outcome) {
        let outcome = self.with_disk_refusal(host, order, outcome);
        let now = self.now;
        let machine = &mut self.hosts[host];
        let reports_running = |monitor: &&Cgroup| {
            !matches!(monitor.action, Action::Start | Action::Stop)
                && matches!(outcome, Outcome::Exited(0 | 190))
        };
        if let Some(seen) =
            machine.cgroups.get(&order).filter(reports_running).map(|monitor| monitor.resource.clone())
        {
            let starts = machine
                .cgroups
                .values_mut()
                .filter(|other| other.action == Action::Start && other.resource == seen);
            starts.for_each(|start| start.was_seen_running = true);
        }
        let Some(cgroup) = machine.cgroups.get_mut(&order) else { return };
        cgroup.main = false;
        if cgroup.action == Action::Stop
            && outcome == Outcome::Exited(0)
            && machine.active.contains_key(&cgroup.volume)
        {
            machine.claimed.insert(cgroup.volume.clone());
        }
        // The resource's processes remain only if the resource is active or may still become active.
        if cgroup.action == Action::Start && !cgroup.acts && !cgroup.stuck {
            cgroup.others &= machine.active.contains_key(&cgroup.volume);
        }
        let event = Event::Exited {
            order,
            outcome,
            reason: std::mem::take(&mut cgroup.reason),
            took_ms: (now - cgroup.began) / MILLI,
            left_behind: cgroup.others,
            advised_interval_ms: None,
            unique: Vec::new(),
        };
        if cgroup.incarnation == machine.agents {
            self.notify_agent(host, event);
        }
        self.reap_cgroup(host, order);
        self.notify_lost_exit(host, order);
    }

    /// Notifies an agent that watches an operation of an earlier incarnation. It learns only that the main
    /// process has exited, not the exit code.
    fn notify_lost_exit(&mut self, host: usize, order: OperationId) {
        let agents = self.hosts[host].agents;
        let Some(cgroup) = self.hosts[host].cgroups.get(&order) else { return };
        if cgroup.incarnation != agents && cgroup.watched && !cgroup.killed && !cgroup.main && cgroup.others {
            self.report.lost_ends += 1;
            let event = Event::Exited {
                order,
                outcome: Outcome::Lost,
                reason: String::new(),
                took_ms: 0,
                left_behind: true,
                advised_interval_ms: None,
                unique: Vec::new(),
            };
            self.notify_agent(host, event);
        }
    }

    /// Removes a cgroup if it is empty, and notifies the agent if it watches the cgroup.
    fn reap_cgroup(&mut self, host: usize, order: OperationId) {
        let Some(cgroup) = self.hosts[host].cgroups.get(&order) else { return };
        if !cgroup.is_empty() {
            return;
        }
        if cgroup.watched {
            self.notify_agent(host, Event::Emptied { order });
        }
        self.hosts[host].cgroups.remove(&order);
    }

    /// Sends SIGKILL to all processes of a cgroup.
    pub(super) fn kill_cgroup(&mut self, host: usize, order: OperationId) {
        self.count_kill(host, order);
        let Some(cgroup) = self.hosts[host].cgroups.get_mut(&order) else {
            return self.notify_agent(host, Event::Emptied { order });
        };
        cgroup.watched = true;
        cgroup.killed = true;
        if cgroup.stuck && cgroup.task.is_some() && cgroup.main {
            // The stuck process is a child of the task, so the main process can be killed.
            cgroup.others = true;
            return self.main_ends(host, order, Outcome::Signaled(9));
        }
        if cgroup.stuck {
            return;
        }
        let main = cgroup.main;
        let others = std::mem::replace(&mut cgroup.others, false);
        cgroup.acts = false;
        let volume = cgroup.volume.clone();
        let start = cgroup.action == Action::Start;
        if start && others {
            // The killed child processes were the resource's own processes, so the resource is no longer
            // active.
            self.deactivate(host, &volume);
        }
        if main {
            self.main_ends(host, order, Outcome::Signaled(9));
        } else {
            self.reap_cgroup(host, order);
        }
    }

    pub(super) fn watch_cgroup(&mut self, host: usize, order: OperationId) {
        match self.hosts[host].cgroups.get_mut(&order) {
            Some(cgroup) => cgroup.watched = true,
            None => self.notify_agent(host, Event::Emptied { order }),
        }
        self.notify_lost_exit(host, order);
    }

    /// Simulates the crash of an active resource.
    pub(super) fn crash_volume(&mut self, host: usize, volume: &str) {
        let names: Vec<ResourceId> = self.hosts[host]
            .cgroups
            .values()
            .filter(|cgroup| cgroup.volume == volume)
            .map(|cgroup| cgroup.resource.clone())
            .collect();
        self.log_trace(format_args!("h{host}: {volume} crashes ({names:?})"));
        self.stop_volume(host, volume);
    }
}
