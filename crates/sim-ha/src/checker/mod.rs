//! The checker of the HA simulator. It sees the actual state of every host and all messages, and shares no
//! logic with the engine.
//!
//! It judges four outcomes: [`safety`], [`availability`], [`restraint`] and [`warning`]. The other modules check
//! the rules on which these outcomes rest.

mod availability;
mod decisions;
mod evidence;
mod fencing;
mod leaders;
mod multi_mount;
mod restraint;
mod safety;
mod warning;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::{
    CallId, CommandId, Epoch, FenceId, GroupId, HostId, LinkId, ManagerId, ManagerRun, OperationId,
    ReplyToken, ResourceId,
};
use coordinatool_ha_core::engine::Effect;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::fencing::DeviceAction;
use coordinatool_ha_model::protocol::{Action, FromAgent, Hello, Operation, ToAgent};
use coordinatool_ha_model::state::FenceAction;

pub(super) use self::availability::{FIRST_CONTACT_TIME, OutcomeFacts, TIME_TO_RUN};
pub(super) use self::evidence::AnswerTruth;
use self::evidence::Evidence;
use self::fencing::{FenceOrigin, StepFacts};
use self::multi_mount::RefusalFacts;
use self::safety::SafetyFacts;
use super::clock::{MILLI, SECOND};
use super::machines::Volume;
use super::scenario::Scenario;
use super::scripts::Cgroup;
use super::world::World;
use super::{Check, Exemption};
use crate::device_names::disk_of;

/// The checker's state.
#[derive(Debug)]
pub(super) struct Checker {
    /// The parent of each volume.
    pub(super) parents: BTreeMap<Volume, Volume>,
    /// The host on which each volume last became active.
    pub(super) last_hosts: BTreeMap<Volume, usize>,
    /// The hosts that a manager has taken for off at some time, although they were running.
    pub(super) ever_falsely_off: BTreeSet<usize>,
    /// The hosts that an operator has confirmed as off while they were running.
    wrongly_confirmed: BTreeSet<usize>,
    /// The resources whose disks have refused a start.
    refused: BTreeSet<ResourceId>,
    safety: SafetyFacts,
    /// For each host that an operator has confirmed to be off, the number of its last boot before that.
    pub(super) confirmed_off: BTreeMap<usize, u64>,
    pub(super) hosts: Vec<HostFacts>,
    pub(super) managers: Vec<ManagerFacts>,
    /// The heartbeat number and action of each operation that a manager has sent.
    orders: BTreeMap<OperationId, SentOperation>,
    /// Operator commands that have not been answered yet.
    pub(super) unanswered: BTreeMap<ReplyToken, Command>,
    pub(super) converged: bool,
    pub(super) etcd: leaders::EtcdFacts,
    /// Managers whose state the simulator has removed, damaged or replaced since their last start.
    pub(super) forget_decisions: BTreeSet<usize>,
    /// Managers for which an operator has confirmed a takeover.
    takeovers: BTreeSet<ManagerId>,
    /// The number of each host.
    numbers: BTreeMap<HostId, usize>,
}

/// The checker's observations of a host.
#[derive(Debug, Default)]
pub(super) struct HostFacts {
    /// The highest epoch that the agent has stored, with the manager run that registered it.
    sealed: Option<(Epoch, ManagerRun)>,
    /// The manager whose operations the agent accepts.
    accepted_manager: Option<ManagerId>,
    /// The send time of each recent heartbeat of the current agent, on the host's clock.
    beats: BTreeMap<u64, Mono>,
    /// The last time that a stop failed, or that a script misbehaved or ended late.
    pub(super) script_trouble: Option<u64>,
}

/// The checker's observations of a manager.
#[derive(Debug, Clone, Default)]
pub(super) struct ManagerFacts {
    /// The time of the last message from each host.
    last_received: BTreeMap<usize, u64>,
    /// Hosts that announced their shutdown. Their silence does not indicate that the manager is partitioned.
    left: BTreeSet<usize>,
    /// For each host, the times of the first and the latest heartbeat of the current uninterrupted series.
    beating: BTreeMap<usize, (u64, u64)>,
    /// The durable intents to switch the power of a host. `unsynced` holds the intents that are not durable
    /// yet.
    intents: Vec<Intent>,
    unsynced: Vec<Intent>,
    /// Each host's automatic fence attempts since an operator last sent the reset command for that host.
    automatic: BTreeMap<HostId, Vec<(FenceId, u64)>>,
    /// Connections on which heartbeat acknowledgements feed a watchdog.
    feeds: BTreeSet<LinkId>,
    /// Fence attempts without a recorded result.
    open: BTreeMap<FenceId, Attempt>,
    /// Unfinished fence attempts of earlier processes of this manager. The current process must wait until
    /// these attempts expire.
    earlier: Vec<Attempt>,
    /// Number of times that each host's fence device reported off while the host's heartbeats were arriving.
    false_offs: BTreeMap<usize, u32>,
    /// The decision time of each operation, fence call and watchdog feed that has not been executed yet.
    pending: BTreeMap<Act, u64>,
    /// Operator decisions that the manager has acknowledged.
    pub(super) decided: Decisions,
    /// Commands that the manager has acknowledged as paused or cancelled.
    pub(super) halted: BTreeSet<CommandId>,
    step: StepFacts,
    refusals: RefusalFacts,
    evidence: Evidence,
}

/// Identifies an effect that can change a host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Act {
    Feed(LinkId, u64),
    Operation(OperationId),
    Call(CallId),
}

fn act(effect: &Effect, feeds: &BTreeSet<LinkId>) -> Option<Act> {
    match effect {
        Effect::Send { link, message: ToAgent::Acknowledge { number } } if feeds.contains(link) => {
            Some(Act::Feed(*link, *number))
        }
        Effect::Send { message: ToAgent::Order(order), .. } => Some(Act::Operation(order.id)),
        Effect::CallDevice { call, .. } => Some(Act::Call(*call)),
        _ => None,
    }
}

/// Returns whether an operation can change the state of a host. The manager has a similar method, with which
/// it decides which effects must wait. The checker does not use that method, so that it does not share its
/// bugs.
pub(super) fn is_change(action: Action) -> bool {
    matches!(action, Action::Start | Action::Stop | Action::Change)
}

/// Returns whether an effect can change the state or the power of a host. See [`is_change`].
fn changes_a_host(effect: &Effect) -> bool {
    match effect {
        Effect::Send { message: ToAgent::Order(order), .. } => is_change(order.operation.action),
        Effect::CallDevice { action, .. } => {
            matches!(action, DeviceAction::Off | DeviceAction::On | DeviceAction::Unfence)
        }
        _ => false,
    }
}

/// A power change in progress.
#[derive(Debug, Clone)]
struct Attempt {
    host: HostId,
    action: FenceAction,
    /// `None` unless the attempt powers the host off.
    origin: Option<FenceOrigin>,
    /// The simulation time at which the last fence call of the attempt ends.
    until: u64,
}

#[derive(Debug, Clone)]
struct Intent {
    id: FenceId,
    commit: u64,
    host: HostId,
    action: FenceAction,
    /// The simulation time at which the intent expires.
    until: u64,
}

/// The operator decisions that a manager must preserve.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Decisions {
    pub(super) unmanaged: BTreeSet<GroupId>,
    pub(super) stopped: BTreeSet<GroupId>,
    pub(super) deactivated: BTreeSet<HostId>,
}

#[derive(Debug)]
struct SentOperation {
    heartbeat: u64,
    action: Action,
}

impl Checker {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let mut checker = Self {
            parents: BTreeMap::new(),
            last_hosts: BTreeMap::new(),
            ever_falsely_off: BTreeSet::new(),
            wrongly_confirmed: BTreeSet::new(),
            refused: BTreeSet::new(),
            safety: SafetyFacts::default(),
            confirmed_off: BTreeMap::new(),
            hosts: scenario.wiring.iter().map(|_| HostFacts::default()).collect(),
            managers: (0..super::managers::MANAGERS).map(|_| ManagerFacts::default()).collect(),
            orders: BTreeMap::new(),
            unanswered: BTreeMap::new(),
            converged: false,
            etcd: Default::default(),
            forget_decisions: BTreeSet::new(),
            takeovers: BTreeSet::new(),
            numbers: scenario.config.hosts.keys().enumerate().map(|(n, id)| (id.clone(), n)).collect(),
        };
        checker.learn(&scenario.config);
        checker
    }

    /// Records the volumes of a configuration and their parents.
    pub(super) fn learn(&mut self, config: &Config) {
        let volume = |id| -> Option<Volume> {
            let resource: &std::sync::Arc<coordinatool_ha_model::config::Resource> =
                config.resources.get(id)?;
            disk_of(&resource.spec)
        };
        for (id, resource) in &config.resources {
            let parent = resource.parent.as_ref().and_then(volume);
            if let Some(own) = volume(id) {
                match parent {
                    Some(parent) => self.parents.insert(own, parent),
                    None => self.parents.remove(&own),
                };
            }
        }
    }
}

impl World {
    /// Checks an operation that an agent is about to execute.
    pub(super) fn check_operation(
        &mut self,
        host: usize,
        order: OperationId,
        operation: &Operation,
        volume: &str,
    ) {
        Check::OperationHasRegisteredEpoch.reached();
        let Some((epoch, run)) = self.checker.hosts[host].sealed else {
            return self.fail(
                Check::OperationHasRegisteredEpoch,
                format!("h{host} executes {order} although no manager has registered an epoch"),
            );
        };
        if order.epoch < epoch || (order.epoch == epoch && order.run != run) {
            return self.fail(
                Check::OperationHasRegisteredEpoch,
                format!("h{host} executes {order} although it has registered the superseding epoch {epoch}"),
            );
        }

        Check::OperationWasSent.reached();
        let Some(recorded) = self.checker.orders.get(&order) else {
            return self
                .fail(Check::OperationWasSent, format!("h{host} executes {order}, which no manager sent"));
        };

        if operation.action == Action::Start {
            self.report.starts += 1;
            if let Some((cause, since)) = self.hosts[host].active.get(volume) {
                self.log_trace(format_args!(
                    "{volume} is already active on this host: {cause:?} since {since}"
                ));
            }
            let fresh = self.scenario.config.settings.fresh_time + Duration::from_millis(20);
            let now = self.hosts[host].clock.mono(self.now);
            let sent = self.checker.hosts[host].beats.get(&recorded.heartbeat).copied();
            Check::StartHasFreshHeartbeat.reached();
            if sent.is_none_or(|sent| now.since(sent) > fresh) {
                return self.fail(
                    Check::StartHasFreshHeartbeat,
                    format!("h{host} starts {volume} although the operation refers to an expired heartbeat"),
                );
            }
            self.check_mount(host, volume);
        }

        if operation.action == Action::Stop {
            self.report.stops += 1;
            self.check_pool_move(host, volume);
            if self.hosts[host].active.contains_key(volume)
                && !Exemption::StopInRunWithStopJob.count_if(self.may_be_unmounted(volume))
            {
                Check::StopHasCause.reached();
                if !Exemption::StopInDisturbedRun.count_if(!self.is_steady(host)) {
                    self.fail(
                        Check::StopHasCause,
                        format!(
                            "{volume} is stopped on h{host} although the host had no fault and no operator \
                         requested a stop"
                        ),
                    );
                }
            }
        }
    }

    /// Returns whether nothing in this run justifies disturbing the resources on a host.
    fn is_steady(&self, host: usize) -> bool {
        let faults = &self.scenario.faults;
        let failback = self.scenario.config.groups.values().any(|group| group.auto_failback);
        faults.operator == 0
            && !self.faults_over
            && !faults.hands
            && !faults.reloads
            && !faults.rival
            && !failback
            && !faults.victims.contains(&host)
            && self.hosts[host].last_fault_at == 0
            // A host's watchdog may reset it when the manager is down.
            && self.hosts[host].watchdog.is_none()
    }

    /// Checks the effects that an engine has just decided on, and records the decision time.
    pub(super) fn check_decided(&mut self, manager: usize, effects: &[Effect]) {
        self.check_rollback_respected(manager, effects);
        self.check_watchdogs(manager);
        self.check_steps(manager, effects);
        self.check_refusals_respected(manager, effects);
        self.observe_decisions(manager, effects);
        self.check_restraint(manager, effects);

        let facts = &mut self.checker.managers[manager];
        for effect in effects {
            if let Effect::Send { link, message: ToAgent::Hello(Hello { lease_ms: Some(_), .. }) } = effect {
                facts.feeds.insert(*link);
            }
            facts.pending.extend(act(effect, &facts.feeds).map(|act| (act, self.now)));
        }
    }

    /// Checks that an effect is executed soon after its decision, so that it is not based on stale
    /// information.
    pub(super) fn check_delay(&mut self, manager: usize, effect: &Effect) {
        let facts = &mut self.checker.managers[manager];
        let Some((act, decided)) = act(effect, &facts.feeds).and_then(|act| facts.pending.remove_entry(&act))
        else {
            return;
        };
        let feeds = matches!(act, Act::Feed(..));
        if feeds || changes_a_host(effect) {
            self.check_leadership(manager, effect, decided);
        }
        if feeds {
            return;
        }

        Check::EffectIsTimely.reached();
        if self.now - decided > 5 * SECOND {
            self.fail(
                Check::EffectIsTimely,
                format!(
                    "manager {manager} executes an effect more than 5 s after deciding on it: {effect:?}"
                ),
            );
        }
    }

    /// Checks and records a message from a manager to an agent.
    pub(super) fn check_to_agent(&mut self, manager: usize, message: &ToAgent) {
        let ToAgent::Order(order) = message else { return };
        if !self.managers[manager].manage {
            Check::ObserverSendsNoChange.reached();
            if is_change(order.operation.action) {
                return self.fail(
                    Check::ObserverSendsNoChange,
                    format!("manager {manager} is in observe mode but sends {:?}", order.operation),
                );
            }
        }

        self.checker
            .orders
            .insert(order.id, SentOperation { heartbeat: order.heartbeat, action: order.operation.action });
    }

    /// Checks and records a message that an agent sends.
    pub(super) fn check_from_agent(&mut self, host: usize, message: &FromAgent) {
        let mono = self.hosts[host].clock.mono(self.now);
        let facts = &mut self.checker.hosts[host];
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
                // A restarted agent treats a start as finished once a probe reports the resource as running.
                // If the start script is still running, the next stop of the resource ends it.
                let adopted = |cgroup: &Cgroup| {
                    cgroup.was_seen_running
                        && started.iter().any(|spec| disk_of(spec).as_ref() == Some(&cgroup.volume))
                };
                let is_listed = |order: &OperationId| unfinished.iter().any(|left| left.order == *order);

                let mut hidden = None;
                for (order, cgroup) in &self.hosts[host].cgroups {
                    if !cgroup.is_changing() {
                        continue;
                    }
                    if adopted(cgroup) {
                        Exemption::AdoptedStartScript.count_if(!is_listed(order));
                    } else {
                        Check::RunningScriptsAreListed.reached();
                        if !is_listed(order) {
                            hidden.get_or_insert(*order);
                        }
                    }
                }
                if let Some(order) = hidden {
                    self.fail(
                        Check::RunningScriptsAreListed,
                        format!(
                            "h{host} confirms an epoch without listing {order}, whose script is still running"
                        ),
                    );
                }
            }
            FromAgent::Finished(finished)
                if finished.action == Action::Stop && !finished.outcome.succeeded() =>
            {
                facts.script_trouble = Some(self.now);
            }
            // Processes of the script were still running after the operation had ended. The manager may fence
            // the host before this message arrives.
            FromAgent::Emptied { order, .. } => {
                let recorded = self.checker.orders.get(order);
                if recorded.is_some_and(|recorded| !matches!(recorded.action, Action::Query | Action::Change))
                {
                    facts.script_trouble = Some(self.now);
                }
            }
            // An agent rejects a stop when its disk is full, for example.
            FromAgent::Refused { order, .. }
                if self.checker.orders.get(order).is_some_and(|recorded| recorded.action == Action::Stop) =>
            {
                facts.script_trouble = Some(self.now);
            }
            _ => {}
        }
    }

    /// Records an epoch that an agent has stored, and checks that a change of manager was confirmed.
    pub(super) fn check_registered_epoch(
        &mut self,
        host: usize,
        epoch: Epoch,
        run: ManagerRun,
        manager: ManagerId,
    ) {
        let facts = &mut self.checker.hosts[host];
        if facts.sealed.is_none_or(|(present, _)| present < epoch) {
            facts.sealed = Some((epoch, run));
            let before = facts.accepted_manager.replace(manager);
            if before.is_none_or(|before| before == manager) {
                return;
            }

            Check::NewManagerWasConfirmed.reached();
            if !self.checker.takeovers.contains(&manager) {
                self.fail(
                    Check::NewManagerWasConfirmed,
                    format!("h{host} accepts a different manager although no operator confirmed a takeover"),
                );
            }
        }
    }

    /// Records that an agent's message has reached the manager's socket.
    pub(super) fn observe_received(&mut self, manager: usize, host: usize, message: &FromAgent) {
        self.observe_message_from(host);
        let now = self.now;
        let facts = &mut self.checker.managers[manager];
        facts.last_received.insert(host, now);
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

    /// Accounts for a pause of `time` nanoseconds, during which the manager could not read messages.
    pub(super) fn observe_pause(&mut self, manager: usize, time: u64) {
        let facts = &mut self.checker.managers[manager];
        facts.false_offs.clear();
        facts.evidence.manager_resumed(self.now);
        for at in facts.last_received.values_mut() {
            *at = (*at + time).min(self.now);
        }
    }

    /// Resets the observations of a manager when its process starts.
    pub(super) fn observe_manager_start(&mut self, manager: usize) {
        self.restart_evidence(manager);
        let facts = &mut self.checker.managers[manager];
        facts.last_received.clear();
        facts.left.clear();
        facts.beating.clear();
        facts.false_offs.clear();
        facts.feeds.clear();
        facts.pending.clear();
        facts.step = StepFacts::default();
        facts.refusals = RefusalFacts::default();

        // A fence attempt whose intent was not durable counts toward the limit only if that intent survived
        // the crash. If an attempt has no stored result, the manager may repeat the attempt after it has
        // expired.
        let state = self.managers[manager].process.as_ref().map(|process| process.engine.state());
        for (host, times) in &mut facts.automatic {
            let stored = || state.and_then(|state| state.fences.get(host)).into_iter().flatten();
            let attempts = times.len();
            times.retain(|(id, _)| {
                facts.intents.iter().any(|intent| intent.id == *id)
                    || stored().any(|attempt| attempt.id == *id)
            });
            if stored().any(|attempt| attempt.is(FenceAction::Off) && attempt.is_open()) {
                times.pop();
            }
            Exemption::FenceAttemptOfCrashedManager.count_if(times.len() < attempts);
        }

        for (_, attempt) in std::mem::take(&mut facts.open) {
            if facts.intents.iter().any(|i| i.host == attempt.host && i.until == attempt.until) {
                // A correct manager rarely switches this host's power again, so the check would rarely be
                // reached. Therefore count it as reached whenever the new process has an earlier attempt to
                // wait for.
                if attempt.until > self.now + SECOND {
                    Check::EarlierAttemptHasExpired.reached();
                }
                facts.earlier.push(attempt);
            }
        }
        facts.unsynced.clear();

        if self.checker.forget_decisions.remove(&manager) {
            self.observe_state_replaced(manager);
        } else {
            self.check_decisions(manager);
        }
    }

    /// Adopts the decisions in a manager's state as the new baseline after the state was replaced.
    pub(super) fn observe_state_replaced(&mut self, manager: usize) {
        Exemption::StateWasReplaced.count();
        let decided = self.decisions_in_force(manager);
        let facts = &mut self.checker.managers[manager];
        facts.decided = decided;
        facts.halted.clear();
        facts.earlier.clear();
        facts.intents.clear();
        facts.automatic.clear();
        facts.evidence.forget_findings();
    }

    /// Returns the time until the next periodic check, in nanoseconds.
    pub(super) fn check_interval(&self) -> u64 {
        if self.faults_over { 3 * SECOND } else { 11 * SECOND + MILLI }
    }
}
