//! The judge: it knows the truth on every host and what went over every wire, and shares no rule with the engine.

mod decisions;
mod fencing;
mod leaders;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_core::engine::{Effect, LostState};
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::ids::{
    CallId, CommandId, Epoch, FenceId, GroupId, HostId, LinkId, ManagerId, ManagerRun, OrderId, ReplyToken,
};
use coordinatool_ha_model::protocol::{Action, FromAgent, Hello, Operation, ToAgent};

use super::clock::{MILLI, SECOND};
use super::machines::{Cause, Thing};
use super::scenario::Scenario;
use super::scripts::Cgroup;
use super::world::World;
use crate::ha::device_names::disk_of;

/// What the judge knows.
#[derive(Debug)]
pub(super) struct Judge {
    /// What each thing depends on.
    pub(super) parents: BTreeMap<Thing, Thing>,
    /// Hosts whose devices said "off" although they were on: nobody could know better.
    pub(super) deceived: BTreeSet<usize>,
    /// For each host that an operator has confirmed to be off, the number of its last boot before that.
    pub(super) confirmed_off: BTreeMap<usize, u64>,
    pub(super) hosts: Vec<HostFacts>,
    pub(super) managers: Vec<ManagerFacts>,
    /// What each order promised, and who gave it.
    orders: BTreeMap<OrderId, Promise>,
    /// Commands whose answer is open.
    pub(super) asked: BTreeMap<ReplyToken, Command>,
    pub(super) well: bool,
    pub(super) etcd: leaders::EtcdFacts,
    /// Managers whose state was replaced.
    pub(super) forget_decisions: BTreeSet<usize>,
    /// Managers that an operator let take over.
    takeovers: BTreeSet<ManagerId>,
    /// A host is named by its number.
    numbers: BTreeMap<HostId, usize>,
}

/// What is known of a host.
#[derive(Debug, Default)]
pub(super) struct HostFacts {
    /// The highest seal that its agent stored.
    sealed: Option<(Epoch, ManagerRun)>,
    /// The manager that its agent obeys.
    obeys: Option<ManagerId>,
    /// When each heartbeat of the present agent was sent, by its own clock.
    beats: BTreeMap<u64, Mono>,
    /// When a stop last went wrong.
    pub(super) stop_trouble: Option<u64>,
}

/// What is known of a manager.
#[derive(Debug, Clone, Default)]
pub(super) struct ManagerFacts {
    /// When it last heard anything of each host.
    heard: BTreeMap<usize, u64>,
    /// Hosts that have told it that they go down: their silence is no sign that it is cut off.
    left: BTreeSet<usize>,
    /// Since when it has heard the heartbeats of each host without a gap, and when the last one.
    beating: BTreeMap<usize, (u64, u64)>,
    /// Intents to change power: those that are certain, and those that are not yet.
    intents: Vec<Intent>,
    unsynced: Vec<Intent>,
    /// Automatic attempts since the last reset.
    automatic: BTreeMap<HostId, Vec<(FenceId, u64)>>,
    /// Connections over which acknowledgements feed a watchdog.
    feeds: BTreeSet<LinkId>,
    /// Attempts whose end was not recorded.
    open: BTreeMap<FenceId, Attempt>,
    /// Those of earlier processes of it that are to be waited out.
    earlier: Vec<Attempt>,
    /// How often the device of each host called it off while its heartbeats arrived.
    false_offs: BTreeMap<usize, u32>,
    /// Orders and calls of fence devices that were not carried out yet: when each was decided.
    pending: BTreeMap<Act, u64>,
    /// Decisions that were acknowledged.
    pub(super) decided: Decisions,
    /// Commands of which it has said that they are paused or cancelled.
    pub(super) halted: BTreeSet<CommandId>,
}

/// What changes something on a host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Act {
    Feed(LinkId, u64),
    Order(OrderId),
    Call(CallId),
}

fn act(effect: &Effect, feeds: &BTreeSet<LinkId>) -> Option<Act> {
    match effect {
        Effect::Send { link, message: ToAgent::Acknowledge { number } } if feeds.contains(link) => {
            Some(Act::Feed(*link, *number))
        }
        Effect::Send { message: ToAgent::Order(order), .. } => Some(Act::Order(order.id)),
        Effect::CallDevice { call, .. } => Some(Act::Call(*call)),
        _ => None,
    }
}

/// A change of power that is under way.
#[derive(Debug, Clone)]
struct Attempt {
    host: HostId,
    action: String,

    /// True time at which its last call ends.
    until: u64,
}

#[derive(Debug, Clone)]
struct Intent {
    commit: u64,
    host: HostId,
    action: String,
    /// True time at which it ends.
    until: u64,
}

/// What operators decided.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Decisions {
    pub(super) unmanaged: BTreeSet<GroupId>,
    pub(super) stopped: BTreeSet<GroupId>,
    pub(super) deactivated: BTreeSet<HostId>,
}

#[derive(Debug)]
struct Promise {
    heartbeat: u64,
    action: Action,
}

impl Judge {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let mut judge = Self {
            parents: BTreeMap::new(),
            deceived: BTreeSet::new(),
            confirmed_off: BTreeMap::new(),
            hosts: scenario.wiring.iter().map(|_| HostFacts::default()).collect(),
            managers: (0..super::managers::MANAGERS).map(|_| ManagerFacts::default()).collect(),
            orders: BTreeMap::new(),
            asked: BTreeMap::new(),
            well: false,
            etcd: Default::default(),
            forget_decisions: BTreeSet::new(),
            takeovers: BTreeSet::new(),
            numbers: scenario.config.hosts.keys().enumerate().map(|(n, id)| (id.clone(), n)).collect(),
        };
        judge.learn(&scenario.config);
        judge
    }

    /// Things and what they depend on, of another configuration.
    pub(super) fn learn(&mut self, config: &Config) {
        let thing = |id| -> Option<Thing> {
            let resource: &std::sync::Arc<coordinatool_ha_model::config::Resource> =
                config.resources.get(id)?;
            disk_of(&resource.spec)
        };
        for (id, resource) in &config.resources {
            let parent = resource.parent.as_ref().and_then(thing);
            if let Some(own) = thing(id) {
                match parent {
                    Some(parent) => self.parents.insert(own, parent),
                    None => self.parents.remove(&own),
                };
            }
        }
    }
}

impl World {
    /// Something is active on a host, or is being started there: then it must be nowhere else.
    pub(super) fn judge_presence(&mut self, host: usize, thing: &str, cause: Cause) {
        if cause == Cause::Hand || self.judge.deceived.contains(&host) {
            return;
        }
        for (other, machine) in self.hosts.iter().enumerate() {
            if other == host || self.judge.deceived.contains(&other) {
                continue;
            }
            let active = machine.active.get(thing);
            if matches!(active, Some((Cause::Hand, _))) {
                continue;
            }
            if active.is_some() || machine.is_starting(thing) {
                let how = if active.is_some() { "is active" } else { "is being started" };
                return self.fail(format!(
                    "double start: {thing} on h{host} by {cause:?}, while it {how} on h{other}"
                ));
            }
        }
    }

    /// An agent executes an order.
    pub(super) fn judge_run(&mut self, host: usize, order: OrderId, operation: &Operation, thing: &str) {
        let Some((epoch, run)) = self.judge.hosts[host].sealed else {
            return self.fail(format!("h{host} executes {order} although nobody sealed it"));
        };
        if order.epoch < epoch || (order.epoch == epoch && order.run != run) {
            return self.fail(format!("h{host} executes {order} below its seal {epoch}"));
        }
        let Some(promise) = self.judge.orders.get(&order) else {
            return self.fail(format!("h{host} executes {order}, which nobody gave"));
        };
        if operation.action == Action::Start {
            self.report.starts += 1;
            if let Some((cause, since)) = self.hosts[host].active.get(thing) {
                self.tell(format_args!("{thing} is active here already: {cause:?} since {since}"));
            }
            let fresh = self.scenario.config.settings.fresh_time + Duration::from_millis(20);
            let now = self.hosts[host].clock.mono(self.now);
            let sent = self.judge.hosts[host].beats.get(&promise.heartbeat).copied();
            if sent.is_none_or(|sent| now.since(sent) > fresh) {
                return self.fail(format!("h{host} starts {thing} by an order that quotes an old heartbeat"));
            }
        }
        if operation.action == Action::Start {
            self.judge_mount(host, thing);
        }
        if operation.action == Action::Stop {
            self.report.stops += 1;
            if self.is_steady(host)
                && !self.may_be_unmounted(thing)
                && self.hosts[host].active.contains_key(thing)
            {
                self.fail(format!(
                    "{thing} is stopped on h{host}, where nothing went wrong and nobody asked for it"
                ));
            }
        }
    }

    /// Whether there is no reason in this run to touch what runs on a host.
    fn is_steady(&self, host: usize) -> bool {
        let faults = &self.scenario.faults;
        let failback = self.scenario.config.groups.values().any(|group| group.auto_failback);
        faults.operator == 0
            && !self.calm
            && !faults.hands
            && !faults.reloads
            && !faults.rival
            && !failback
            && !faults.victims.contains(&host)
            && self.hosts[host].touched == 0
            // Its own watchdog may reset it when the manager is gone.
            && self.hosts[host].watchdog.is_none()
    }

    /// An engine wants these done.
    pub(super) fn judge_decided(&mut self, manager: usize, effects: &[Effect]) {
        self.judge_awareness(manager, effects);
        self.judge_steps(manager, effects);
        let facts = &mut self.judge.managers[manager];
        for effect in effects {
            if let Effect::Send { link, message: ToAgent::Hello(Hello { lease_ms: Some(_), .. }) } = effect {
                facts.feeds.insert(*link);
            }
            facts.pending.extend(act(effect, &facts.feeds).map(|act| (act, self.now)));
        }
    }

    /// One of them is done now: not on what was known long ago.
    pub(super) fn judge_delay(&mut self, manager: usize, effect: &Effect) {
        let facts = &mut self.judge.managers[manager];
        let Some((act, decided)) = act(effect, &facts.feeds).and_then(|act| facts.pending.remove_entry(&act))
        else {
            return;
        };
        let feeds = matches!(act, Act::Feed(..));
        if feeds || effect.changes_a_host() {
            self.judge_lead(manager, effect, decided);
        }
        if !feeds && self.now - decided > 5 * SECOND {
            self.fail(format!("manager {manager} does what it decided more than 5 s ago: {effect:?}"));
        }
    }

    /// A manager tells an agent something.
    pub(super) fn judge_to_agent(&mut self, manager: usize, message: &ToAgent) {
        let ToAgent::Order(order) = message else { return };
        let changes = order.operation.action.changes();
        if changes && !self.managers[manager].manage {
            return self.fail(format!("manager {manager} only observes, but orders {:?}", order.operation));
        }
        self.judge
            .orders
            .insert(order.id, Promise { heartbeat: order.heartbeat, action: order.operation.action });
    }

    /// An agent tells something.
    pub(super) fn judge_from_agent(&mut self, host: usize, message: &FromAgent) {
        let mono = self.hosts[host].clock.mono(self.now);
        let facts = &mut self.judge.hosts[host];
        match message {
            FromAgent::Heartbeat { number } => {
                if *number == 1 {
                    facts.beats.clear();
                }
                facts.beats.insert(*number, mono);
                if facts.beats.len() > 64 {
                    facts.beats.pop_first();
                }
            }
            FromAgent::Sealed { unfinished, started, .. } => {
                // A restarted agent counts a start as over once a look says that it runs; its script ends with the next stop.
                let adopted = |cgroup: &Cgroup| {
                    cgroup.was_seen_running
                        && started.iter().any(|spec| disk_of(spec).as_ref() == Some(&cgroup.thing))
                };
                let told = |order: &OrderId| unfinished.iter().any(|left| left.order == *order);
                let hidden = self.hosts[host]
                    .cgroups
                    .iter()
                    .find(|(order, cgroup)| cgroup.is_changing() && !told(order) && !adopted(cgroup))
                    .map(|(order, _)| *order);
                if let Some(order) = hidden {
                    self.fail(format!("h{host} answers a seal without {order}, whose script still runs"));
                }
            }
            FromAgent::Finished(finished)
                if finished.action == Action::Stop && !finished.outcome.succeeded() =>
            {
                facts.stop_trouble = Some(self.now);
            }
            // Its disk is full, for instance.
            FromAgent::Refused { order, .. }
                if self.judge.orders.get(order).is_some_and(|promise| promise.action == Action::Stop) =>
            {
                facts.stop_trouble = Some(self.now);
            }
            _ => {}
        }
    }

    /// An agent stored a seal.
    pub(super) fn judge_sealed(&mut self, host: usize, epoch: Epoch, run: ManagerRun, manager: ManagerId) {
        let facts = &mut self.judge.hosts[host];
        if facts.sealed.is_none_or(|(present, _)| present < epoch) {
            facts.sealed = Some((epoch, run));
            let before = facts.obeys.replace(manager);
            if before.is_some_and(|before| before != manager) && !self.judge.takeovers.contains(&manager) {
                self.fail(format!("h{host} obeys another manager although nobody confirmed a takeover"));
            }
        }
    }

    /// A manager's kernel has a message of an agent.
    pub(super) fn judge_heard(&mut self, manager: usize, host: usize, message: &FromAgent) {
        let now = self.now;
        let facts = &mut self.judge.managers[manager];
        facts.heard.insert(host, now);
        match message {
            FromAgent::Left => drop(facts.left.insert(host)),
            FromAgent::Welcome(_) => drop(facts.left.remove(&host)),
            _ => {}
        }
        if matches!(message, FromAgent::Heartbeat { .. }) {
            let beat =
                u64::try_from(self.scenario.config.settings.heartbeat_interval.as_nanos()).unwrap_or(0);
            let (since, last) = facts.beating.entry(host).or_insert((now, now));
            if now - *last > 2 * beat + SECOND {
                *since = now;
            }
            *last = now;
        }
    }

    /// A manager's process was stopped for some time: it could not hear anything.
    pub(super) fn judge_pause(&mut self, manager: usize, time: u64) {
        let facts = &mut self.judge.managers[manager];
        facts.false_offs.clear();
        for at in facts.heard.values_mut() {
            *at = (*at + time).min(self.now);
        }
    }

    /// A manager's process begins.
    pub(super) fn judge_manager_start(&mut self, manager: usize, lost: &LostState) {
        let facts = &mut self.judge.managers[manager];
        facts.heard.clear();
        facts.left.clear();
        facts.beating.clear();
        facts.false_offs.clear();
        facts.feeds.clear();
        facts.pending.clear();
        // What was not stored was never begun. What has no stored end may be done again, after its time.
        let state = self.managers[manager].process.as_ref().map(|process| process.engine.state());
        for (host, times) in &mut facts.automatic {
            let stored = || state.and_then(|state| state.fences.get(host)).into_iter().flatten();
            times.retain(|(id, _)| stored().any(|attempt| attempt.id == *id));
            if stored().any(|attempt| attempt.action == "off" && attempt.result.is_none()) {
                times.pop();
            }
        }
        for (_, attempt) in std::mem::take(&mut facts.open) {
            if facts.intents.iter().any(|i| i.host == attempt.host && i.until == attempt.until) {
                facts.earlier.push(attempt);
            }
        }
        facts.unsynced.clear();
        if self.judge.forget_decisions.remove(&manager) | (*lost != LostState::No) {
            self.judge_state_replaced(manager);
        } else {
            self.judge_decisions(manager);
        }
    }

    /// Its state is another one than before: what was decided is what it says.
    pub(super) fn judge_state_replaced(&mut self, manager: usize) {
        let decided = self.decisions_in_force(manager);
        let facts = &mut self.judge.managers[manager];
        facts.decided = decided;
        facts.halted.clear();
        facts.earlier.clear();
        facts.intents.clear();
        facts.automatic.clear();
    }

    /// How long after the last fault the judge looks whether all is well, in nanoseconds.
    pub(super) fn look_interval(&self) -> u64 {
        if self.calm { 3 * SECOND } else { 11 * SECOND + MILLI }
    }
}
