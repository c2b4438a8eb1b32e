//! Resource agents as scripts: how long they take, what they do and when, how they end, and what they leave behind.

use std::time::Duration;

use coordinatool_ha_core::agent::Event;
use coordinatool_ha_model::ids::{OrderId, ResourceId};
use coordinatool_ha_model::ocf::Outcome;
use coordinatool_ha_model::protocol::{Action, Operation};

use super::clock::MILLI;
use super::device_names::disk_of;
use super::jobs::Running;
use super::machines::{Cause, Thing};
use super::script_faults::Plan;
use super::world::{HostTask, World};

/// What the meta-data of every script advises.
const ADVISED: Duration = Duration::from_secs(10);

/// The processes of one operation.
#[derive(Debug)]
pub(super) struct Cgroup {
    pub(super) action: Action,
    pub(super) thing: Thing,
    resource: ResourceId,
    /// Its own process lives.
    pub(super) main: bool,
    /// Others that it forked live.
    others: bool,
    /// Something in it is stuck in the kernel: no signal helps before that ends.
    pub(super) stuck: bool,
    /// Something in it will still act.
    acts: bool,
    /// It was killed.
    killed: bool,
    /// Somebody wants to know when it is empty.
    watched: bool,
    began: u64,
    /// Which life of the agent began it.
    life: u64,
    pub(super) timed_out: bool,
    /// Of a start: a look has said meanwhile that it runs.
    pub(super) was_seen_running: bool,
    /// Of a query or a change: how far it is.
    pub(super) task: Option<Running>,
    /// What its process says at its end.
    reason: String,
}

impl Cgroup {
    fn is_empty(&self) -> bool {
        !self.main && !self.others
    }

    /// A start, stop or change whose own process lives.
    pub(super) fn is_changing(&self) -> bool {
        self.main && self.action.changes()
    }

    /// A start that is not over.
    pub(super) fn may_activate(&self) -> bool {
        self.action == Action::Start && (self.main || self.acts)
    }
}

/// A moment in the life of a script.
#[derive(Debug)]
pub(super) enum ScriptStep {
    /// It does what it is for.
    Act,
    /// Its own process ends. `None`: with what it sees.
    Exit(Option<i32>),
    /// The others end.
    OthersEnd,
    /// Its time is over.
    Timeout,
    /// The kernel lets go of it, and what it had asked for has happened or not.
    Unstick { acts: bool, exit: i32 },
    /// A task does the next thing.
    Work,
}

impl World {
    /// An agent runs an operation.
    pub(super) fn run_script(&mut self, host: usize, order: OrderId, operation: Operation) {
        let thing = disk_of(&operation.resource).unwrap_or_default();
        let resource = operation.resource.id.clone();
        if operation.action == Action::Start || operation.action == Action::Stop {
            self.tell(format_args!("h{host}: {:?} {resource} ({thing})", operation.action));
        }
        self.judge_run(host, order, &operation, &thing);
        let plan = match operation.action {
            Action::Start => self.plan_start(host, &thing),
            Action::Stop => self.plan_stop(host, &thing),
            Action::Probe | Action::Monitor { .. } => self.plan_monitor(host, &thing),
            Action::Query | Action::Change => {
                let steps = vec![(self.task_time(), ScriptStep::Work)];
                Plan { steps, others: false, stuck: false, acts: false }
            }
        };
        let timeout = operation.timeout_ms.map_or(ADVISED.as_nanos() as u64, |millis| millis * MILLI);
        let cgroup = Cgroup {
            action: operation.action,
            thing: thing.clone(),
            resource,
            main: true,
            others: plan.others,
            stuck: plan.stuck,
            acts: plan.acts,
            killed: false,
            watched: false,
            began: self.now,
            life: self.hosts[host].agents,
            timed_out: false,
            was_seen_running: false,
            task: Running::of(&operation),
            reason: String::new(),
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
            self.judge_presence(host, &thing, Cause::Order(order));
        }
    }

    /// Whether what it depends on is there.
    fn can_be_active(&self, host: usize, thing: &str) -> bool {
        let parent = self.judge.parents.get(thing);
        parent.is_none_or(|parent| self.hosts[host].active.contains_key(parent))
    }

    /// Whether something depends on it here.
    pub(super) fn is_in_use(&self, host: usize, thing: &str) -> bool {
        let used = |other: &Thing| self.judge.parents.get(other).is_some_and(|parent| parent == thing);
        self.hosts[host].active.keys().any(used)
    }

    /// A moment in the life of a script.
    pub(super) fn script_step(&mut self, host: usize, order: OrderId, step: ScriptStep) {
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
                let code = code.unwrap_or_else(|| self.what_it_sees(host, order));
                self.main_ends(host, order, Outcome::Exited(code));
            }
            ScriptStep::OthersEnd => {
                cgroup.others = false;
                self.look_at_cgroup(host, order);
            }
            ScriptStep::Timeout => {
                if !cgroup.main {
                    return;
                }
                cgroup.timed_out = true;
                // Its own process is killed; what is stuck stays, and so may its children.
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
                self.look_at_cgroup(host, order);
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
                    self.look_at_cgroup(host, order);
                } else if alive {
                    self.main_ends(host, order, Outcome::Exited(exit));
                }
            }
        }
    }

    /// It does what it is for.
    fn act(&mut self, host: usize, order: OrderId) {
        let Some(cgroup) = self.hosts[host].cgroups.get(&order) else { return };
        let thing = cgroup.thing.clone();
        let action = cgroup.action;
        match action {
            Action::Start if self.can_be_active(host, &thing) && self.can_mount(host, &thing) => {
                self.activate(host, &thing, Cause::Order(order))
            }
            Action::Stop if !self.is_in_use(host, &thing) => self.end_thing(host, &thing),
            _ => {}
        }
    }

    /// Something stops being active, with its processes; now and then one stays.
    pub(super) fn end_thing(&mut self, host: usize, thing: &str) {
        self.deactivate(host, thing);
        let left = self.rng.scripts.one_in(8);
        let machine = &mut self.hosts[host];
        let mut over = Vec::new();
        for (order, cgroup) in &mut machine.cgroups {
            if cgroup.action == Action::Start
                && cgroup.thing == thing
                && !cgroup.main
                && !cgroup.acts
                && !left
            {
                cgroup.others = false;
                over.push(*order);
            }
        }
        for order in over {
            self.look_at_cgroup(host, order);
        }
    }

    /// The code of a script that tells the truth.
    fn what_it_sees(&self, host: usize, order: OrderId) -> i32 {
        let Some(cgroup) = self.hosts[host].cgroups.get(&order) else { return 1 };
        // A test looks at no thing, and fails only where scripts misbehave.
        let active = cgroup.thing.is_empty() || self.hosts[host].active.contains_key(&cgroup.thing);
        match (cgroup.action, active) {
            (Action::Start, true) | (Action::Stop, false) => 0,
            (Action::Start, false) | (Action::Stop, true) => 1,
            (_, true) => 0,
            (_, false) => 7,
        }
    }

    /// The process of a task ends by itself.
    pub(super) fn end_task(&mut self, host: usize, order: OrderId, code: i32, reason: String) {
        let Some(cgroup) = self.hosts[host].cgroups.get_mut(&order) else { return };
        cgroup.reason = reason;
        self.main_ends(host, order, Outcome::Exited(code));
    }

    fn main_ends(&mut self, host: usize, order: OrderId, outcome: Outcome) {
        let now = self.now;
        let machine = &mut self.hosts[host];
        let saw = |look: &&Cgroup| {
            !matches!(look.action, Action::Start | Action::Stop)
                && matches!(outcome, Outcome::Exited(0 | 190))
        };
        if let Some(seen) = machine.cgroups.get(&order).filter(saw).map(|look| look.resource.clone()) {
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
            && machine.active.contains_key(&cgroup.thing)
        {
            machine.claimed.insert(cgroup.thing.clone());
        }
        // Processes of the resource are only there if it is, or still may be.
        if cgroup.action == Action::Start && !cgroup.acts && !cgroup.stuck {
            cgroup.others &= machine.active.contains_key(&cgroup.thing);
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
        if cgroup.life == machine.agents {
            self.tell_agent(host, event);
        }
        self.look_at_cgroup(host, order);
        self.tell_lost(host, order);
    }

    /// An agent that did not begin an operation, and watches it, learns no more than that its own process is gone.
    fn tell_lost(&mut self, host: usize, order: OrderId) {
        let agents = self.hosts[host].agents;
        let Some(cgroup) = self.hosts[host].cgroups.get(&order) else { return };
        if cgroup.life != agents && cgroup.watched && !cgroup.killed && !cgroup.main && cgroup.others {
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
            self.tell_agent(host, event);
        }
    }

    /// Removes a cgroup that is empty, and tells who watches it.
    fn look_at_cgroup(&mut self, host: usize, order: OrderId) {
        let Some(cgroup) = self.hosts[host].cgroups.get(&order) else { return };
        if !cgroup.is_empty() {
            return;
        }
        if cgroup.watched {
            self.tell_agent(host, Event::Emptied { order });
        }
        self.hosts[host].cgroups.remove(&order);
    }

    /// SIGKILL to all of it.
    pub(super) fn kill_cgroup(&mut self, host: usize, order: OrderId) {
        self.count_kill(host, order);
        let Some(cgroup) = self.hosts[host].cgroups.get_mut(&order) else {
            return self.tell_agent(host, Event::Emptied { order });
        };
        cgroup.watched = true;
        cgroup.killed = true;
        if cgroup.stuck && cgroup.task.is_some() && cgroup.main {
            // What is stuck is a program that the task has started.
            cgroup.others = true;
            return self.main_ends(host, order, Outcome::Signaled(9));
        }
        if cgroup.stuck {
            return;
        }
        let main = cgroup.main;
        let others = std::mem::replace(&mut cgroup.others, false);
        cgroup.acts = false;
        let thing = cgroup.thing.clone();
        let start = cgroup.action == Action::Start;
        if start && others {
            // Those were the resource itself.
            self.deactivate(host, &thing);
        }
        if main {
            self.main_ends(host, order, Outcome::Signaled(9));
        } else {
            self.look_at_cgroup(host, order);
        }
    }

    pub(super) fn watch_cgroup(&mut self, host: usize, order: OrderId) {
        match self.hosts[host].cgroups.get_mut(&order) {
            Some(cgroup) => cgroup.watched = true,
            None => self.tell_agent(host, Event::Emptied { order }),
        }
        self.tell_lost(host, order);
    }

    /// A resource that is active dies by itself.
    pub(super) fn crash_thing(&mut self, host: usize, thing: &str) {
        let names: Vec<ResourceId> = self.hosts[host]
            .cgroups
            .values()
            .filter(|cgroup| cgroup.thing == thing)
            .map(|cgroup| cgroup.resource.clone())
            .collect();
        self.tell(format_args!("h{host}: {thing} dies ({names:?})"));
        self.end_thing(host, thing);
    }
}
