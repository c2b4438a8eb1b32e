//! Simulated manager processes: the I/O, timers and signals around the engine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::{CallId, LinkId, ManagerId, ManagerRun};
use coordinatool_ha_core::election::{Leader, Standby, etcd};
use coordinatool_ha_core::engine::{
    CommitGate, ConnectError, Effect, Effects, Engine, Event, LostState, Released, Start,
};
use coordinatool_ha_model::command::{Denied, DeniedKind};
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::protocol::{FromAgent, ToAgent, frame};
use coordinatool_ha_model::state::{State, log};
use coordinatool_sim_common::violation::GeneralCheck;

use super::clock::{Clock, MILLI, SECOND};
use super::devices::Call;
use super::journals::File;
use super::links::{AGENT, MANAGER};
use super::scenario::{Scenario, number_of};
use super::world::{ManagerTask, Task, World};

/// The maximum number of managers: the site's manager and a rival, or the managers that share etcd.
pub(super) const MANAGERS: usize = 3;

/// An input to a manager process.
#[derive(Debug, Clone)]
pub(super) enum ManagerInput {
    Event(Event),
    /// The result of an etcd request.
    Etcd(Result<etcd::Response, etcd::Error>),
    /// A message decoded from a connection.
    Message {
        link: LinkId,
        message: FromAgent,
    },
}

/// A manager node with its journal and, while it is running, its process.
#[derive(Debug)]
pub(super) struct Manager {
    pub(super) clock: Clock,
    pub(super) config: Config,
    pub(super) manage: bool,
    /// The manager's journal.
    pub(super) file: File,
    /// Copies of the journal taken at earlier crashes, used to restore an outdated state.
    pub(super) copies: Vec<File>,
    pub(super) process: Option<Process>,
    /// Set instead of `process` while the manager waits to be elected.
    pub(super) standby: Option<Standby>,
    pub(super) run: ManagerRun,
    /// Incremented at each start of the process.
    pub(super) incarnation: u64,
    /// Fence agent calls in progress.
    pub(super) calls: BTreeMap<CallId, Call>,
    /// A restart is already scheduled.
    pub(super) restart_scheduled: bool,
}

/// A running manager that has an engine.
#[derive(Debug)]
pub(super) struct Process {
    pub(super) engine: Engine,
    /// The time since which the process is paused by SIGSTOP.
    stopped: Option<u64>,
    inbox: Vec<ManagerInput>,
    /// An `fsync` of the journal that completed while the process was paused, to be delivered when it
    /// resumes: the synced length of the journal, and the number of the last commit in it.
    synced: Option<(usize, u64)>,
    wake: Option<u64>,
    links: BTreeMap<LinkId, u64>,
    /// Connection attempts in progress.
    dialling: BTreeSet<LinkId>,
    pub(super) gate: CommitGate,
    pub(super) leader: Option<Leader>,
    syncing: bool,
}

impl Process {
    /// Returns whether a commit is waiting to become durable.
    pub(super) fn is_waiting(&self) -> bool {
        self.gate.unstored().is_some()
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.is_some()
    }
}

impl Manager {
    pub(super) fn new(scenario: &Scenario) -> Self {
        Self {
            clock: Clock { ppm: 0, ahead: 7 * SECOND, lost: 0, wall_offset: 0 },
            config: scenario.config.clone(),
            manage: scenario.manage,
            file: File::default(),
            copies: Vec::new(),
            process: None,
            standby: None,
            run: ManagerRun(0),
            incarnation: 0,
            calls: BTreeMap::new(),
            restart_scheduled: false,
        }
    }
}

impl World {
    pub(super) fn start_manager(&mut self, number: usize) {
        let manager = &mut self.managers[number];
        manager.restart_scheduled = false;
        if manager.process.is_some() || manager.standby.is_some() {
            return;
        }
        manager.incarnation += 1;
        let absent = manager.file.length() == 0;
        // Like the real manager, rewrite the journal from the recovered state.
        let (state, lost) = match log::recover(&manager.file.current) {
            _ if absent => (State::default(), LostState::Absent),
            Ok(found) => (found.state, found.damage.map_or(LostState::No, LostState::Damaged)),
            Err(why) => {
                return self.fail(GeneralCheck::NoUnexpectedError, format!("manager {number}: {why}"));
            }
        };
        match log::file(&state) {
            Ok(bytes) => manager.file = File::new(bytes),
            Err(why) => {
                return self.fail(GeneralCheck::NoUnexpectedError, format!("manager {number}: {why}"));
            }
        }
        manager.run = ManagerRun(self.rng.managers.next_u64());
        match (self.scenario.lease(), manager.config.clone()) {
            (Some(lease), _) => self.stand_by(number, lease, &state),
            (None, config) => self.lead(number, config, (state, lost), None),
        }
    }

    /// Starts the engine of a manager.
    pub(super) fn lead(
        &mut self,
        number: usize,
        config: Config,
        (state, lost): (State, LostState),
        leader: Option<Leader>,
    ) {
        let now = self.now;
        let manager = &mut self.managers[number];
        let start = Start {
            config,
            manage: manager.manage,
            state,
            lost: lost.clone(),
            new_manager: ManagerId(self.rng.managers.next_u64()),
            run: manager.run,
        };
        let mut effects = Effects::default();
        let engine = Engine::new(manager.clock.now(now), start, &mut effects);
        manager.process = Some(Process {
            engine,
            stopped: None,
            inbox: Vec::new(),
            synced: None,
            wake: None,
            links: BTreeMap::new(),
            dialling: BTreeSet::new(),
            gate: CommitGate::default(),
            leader,
            syncing: false,
        });
        self.log_trace(format_args!("manager {number}: starts, state lost: {lost:?}"));
        self.observe_manager_start(number);
        self.take_effects(number, effects);
    }

    /// Kills a manager process.
    pub(super) fn kill_manager(&mut self, number: usize) {
        self.managers[number].standby = None;
        let Some(process) = self.managers[number].process.take() else { return };
        self.log_trace(format_args!("manager {number}: is killed"));
        self.count_manager_death();
        for key in process.links.into_values() {
            self.close_link(key, MANAGER);
        }
        // Fence agents die with the manager, but a device may still execute a command that it has received.
        self.managers[number].calls.clear();
        if self.managers[number].file.crash(&mut self.rng.disks) {
            self.report.manager_unsynced += 1;
        }
    }

    /// Pauses a manager for `time` nanoseconds, like SIGSTOP.
    pub(super) fn stop_manager(&mut self, number: usize, time: u64) {
        let now = self.now;
        let Some(process) = self.managers[number].process.as_mut().filter(|process| !process.is_stopped())
        else {
            return;
        };
        process.stopped = Some(now);
        self.log_trace(format_args!("manager {number}: is paused"));
        self.on_manager(number, time, ManagerTask::Continue);
    }

    pub(super) fn manager_task(&mut self, number: usize, incarnation: u64, what: ManagerTask) {
        if self.managers[number].incarnation != incarnation {
            return;
        }
        let now = self.now;
        let Some(process) = &mut self.managers[number].process else {
            return match what {
                ManagerTask::Input(ManagerInput::Etcd(answer)) => self.etcd_answered(number, answer),
                ManagerTask::Wake => self.drive_standby(number),
                _ => {}
            };
        };
        match what {
            ManagerTask::Input(input) => self.manager_input(number, input),
            ManagerTask::Wake => {
                if process.wake.is_some_and(|at| at <= now) {
                    process.wake = None;
                }
                if !process.is_stopped() {
                    self.manager_event(number, Event::Tick);
                }
            }
            ManagerTask::Synced { length, commit } if process.is_stopped() => {
                process.synced = Some((length, commit))
            }
            ManagerTask::Synced { length, commit } => self.journal_synced(number, length, commit),
            ManagerTask::Continue => self.continue_manager(number),
        }
    }

    fn continue_manager(&mut self, number: usize) {
        let tick_first = self.rng.managers.one_in(2);
        let now = self.now;
        let Some(process) = &mut self.managers[number].process else { return };
        let paused = process.stopped.take().map_or(0, |since| now - since);
        let inbox = std::mem::take(&mut process.inbox);
        let synced = process.synced.take();
        self.observe_pause(number, paused);
        self.log_trace(format_args!("manager {number}: resumes with {} pending inputs", inbox.len()));
        if let Some((length, commit)) = synced {
            self.journal_synced(number, length, commit);
        }
        if tick_first {
            self.manager_event(number, Event::Tick);
        }
        for input in inbox {
            self.manager_input(number, input);
        }
        self.manager_event(number, Event::Tick);
    }

    pub(super) fn manager_input(&mut self, number: usize, input: ManagerInput) {
        let Some(process) = &mut self.managers[number].process else { return };
        if process.is_stopped() {
            process.inbox.push(input);
            return;
        }
        match input {
            ManagerInput::Etcd(answer) => self.etcd_answered(number, answer),
            ManagerInput::Event(event) => {
                if let Event::Disconnected { link, .. } = &event {
                    process.links.remove(link);
                }
                self.manager_event(number, event);
            }
            ManagerInput::Message { link, message } => {
                if process.links.contains_key(&link) {
                    self.manager_event(number, Event::Received { link, message });
                }
            }
        }
    }

    pub(super) fn manager_lost_link(
        &mut self,
        number: usize,
        incarnation: u64,
        link: LinkId,
        error: ConnectError,
    ) {
        if self.managers[number].incarnation == incarnation {
            let input = ManagerInput::Event(Event::Disconnected { link, error });
            self.on_manager(number, 0, ManagerTask::Input(input));
        }
    }

    /// Passes an event to the engine and processes the effects.
    pub(super) fn manager_event(&mut self, number: usize, event: Event) {
        self.observe_event(number, &event);
        let now = self.managers[number].clock.now(self.now);
        let Some(process) = &mut self.managers[number].process else { return };
        if event == Event::Tick && process.gate.holds_connections() {
            return self.drive_manager(number);
        }
        if let Event::Request(request) = &event
            && let Some(alert) = process.gate.alert(now)
        {
            return self.observe_reply(
                number,
                request.token,
                Err(Denied { kind: DeniedKind::Conflict, message: alert.text }),
            );
        }
        let mut effects = Effects::default();
        process.engine.handle(now, event, &mut effects);
        process.engine.check();
        self.take_effects(number, effects);
    }

    fn take_effects(&mut self, number: usize, effects: Effects) {
        // A command takes effect before the decisions that follow from it in the same step.
        self.observe_step_for_evidence(number, &effects.effects);

        let manager = &mut self.managers[number];
        let now = manager.clock.now(self.now);
        let Some(process) = &mut manager.process else { return };
        if let Some(commit) = process.gate.begin_step(now, &effects, process.leader.is_some()) {
            match &mut process.leader {
                Some(leader) => leader.append(commit, &effects.records),
                None => manager.file.current.extend(log::lines(&effects.records).unwrap_or_default()),
            }
            effects.records.iter().for_each(|record| self.observe_record(number, commit, record));
        }
        self.check_decided(number, &effects.effects);
        let Some(process) = &mut self.managers[number].process else { return };
        for effect in process.gate.submit(now, effects.effects) {
            self.release(number, Released::InTime(effect));
        }
        self.drive_manager(number);
    }

    /// Starts the next journal sync or etcd request of a manager, and sets its timer.
    pub(super) fn drive_manager(&mut self, number: usize) {
        let now = self.now;
        let manager = &mut self.managers[number];
        let Some(Process { leader, engine, .. }) = &mut manager.process else { return };
        match leader.as_mut().map(|leader| leader.request(manager.clock.mono(now), engine.state())) {
            Some(Some(request)) => self.send_etcd_request(number, request),
            Some(None) => {}
            None => self.begin_sync(number),
        }
        let manager = &mut self.managers[number];
        let Some(process) = &mut manager.process else { return };
        let tick = if process.gate.holds_connections() { Mono::MAX } else { process.engine.next_deadline() };
        let deadline = process.leader.as_ref().map_or(tick, |leader| tick.min(leader.next_deadline()));
        let Some(due) = manager.clock.reaches(deadline) else { return };
        if process.wake.is_none_or(|wake| due < wake) {
            process.wake = Some(due.max(now));
            self.on_manager(number, due.saturating_sub(now), ManagerTask::Wake);
        }
    }

    fn begin_sync(&mut self, number: usize) {
        let longest = self.scenario.sync_delay;
        let length = self.managers[number].file.length();
        let Some(process) = &mut self.managers[number].process else { return };
        let Some(commit) = process.gate.unstored().filter(|_| !process.syncing) else { return };
        process.syncing = true;
        let rng = &mut self.rng.disks;
        let delay = if rng.one_in(100) { rng.below(5 * SECOND) } else { rng.below(longest) };
        let hangs = self.rng.hangs.as_mut().filter(|_| !self.faults_over);
        let hang = hangs.and_then(|rng| rng.one_in(20).then(|| rng.between(5, 30) * SECOND));

        let delay = hang.unwrap_or(delay);
        self.on_manager(number, delay, ManagerTask::Synced { length, commit });
    }

    fn journal_synced(&mut self, number: usize, length: usize, commit: u64) {
        self.managers[number].file.synced(length);
        self.commit_stored(number, commit);
        self.drive_manager(number);
    }

    pub(super) fn commit_stored(&mut self, number: usize, commit: u64) {
        let now = self.managers[number].clock.now(self.now);
        self.observe_sync(number, commit);
        let Some(process) = &mut self.managers[number].process else { return };
        process.syncing = false;
        process.gate.stored(now, commit);
        let ready: Vec<_> = std::iter::from_fn(|| process.gate.release(now)).flatten().collect();
        ready.into_iter().for_each(|released| self.release(number, released));
    }

    fn release(&mut self, number: usize, released: Released) {
        let manager = &mut self.managers[number];
        let released = match (released, manager.process.as_mut().and_then(|process| process.leader.as_mut()))
        {
            (Released::InTime(effect), Some(leader)) => leader.admit(manager.clock.mono(self.now), effect),
            (released, _) => Some(released),
        };
        match released {
            Some(Released::InTime(effect)) => self.manager_effect(number, effect),
            Some(Released::TooLate(_, instead)) => self.replace_late_effect(number, instead),
            None => {}
        }
    }

    /// Delivers the event that replaces an effect whose commit took too long.
    fn replace_late_effect(&mut self, number: usize, event: Event) {
        self.report.too_late += 1;
        if let Event::Disconnected { link, .. } = &event {
            let process = self.managers[number].process.as_mut();
            let Some(key) = process.and_then(|process| process.links.remove(link)) else { return };
            self.close_link(key, MANAGER);
        }
        self.on_manager(number, 0, ManagerTask::Input(ManagerInput::Event(event)));
    }

    pub(super) fn manager_effect(&mut self, number: usize, effect: Effect) {
        self.check_delay(number, &effect);
        let Some(process) = &mut self.managers[number].process else { return };
        match effect {
            Effect::Connect { link, address, timeout, .. } => {
                let give_up =
                    self.now + u64::try_from(timeout.min(Duration::from_secs(60)).as_nanos()).unwrap_or(0);
                process.dialling.insert(link);
                let incarnation = self.managers[number].incarnation;
                let host = number_of(&address);
                let delay = self.net_delay();
                self.after(delay, Task::Connect { manager: number, incarnation, link, host, give_up });
            }
            Effect::Send { link, message } => {
                let Some(key) = process.links.get(&link).copied() else { return };
                if self.trace && !matches!(message, ToAgent::Acknowledge { .. }) {
                    self.log_trace(format_args!("manager {number} -> {key}: {message:?}"));
                }
                self.check_to_agent(number, &message);
                match frame::encode(&message) {
                    Ok(bytes) => self.send_bytes(key, AGENT, bytes),
                    Err(error) => {
                        self.fail(GeneralCheck::NoUnexpectedError, format!("manager {number}: {error}"))
                    }
                }
            }
            Effect::Close { link } => {
                process.dialling.remove(&link);
                if let Some(key) = process.links.remove(&link) {
                    self.close_link(key, MANAGER);
                }
            }
            Effect::CallDevice { call, host, device, action, .. } => {
                self.call_device(number, call, &host, &device, action);
            }
            Effect::CancelCall { call } => self.cancel_call(number, call),
            Effect::Reply { token, answer } => self.observe_reply(number, token, answer),
            Effect::Answer { .. } => {}
            Effect::CallHsm { .. } => unreachable!("no simulated file system has HSM daemons"),
        }
    }

    /// Makes one connection attempt from a manager to a host, and retries until `give_up`.
    pub(super) fn try_connection(
        &mut self,
        number: usize,
        incarnation: u64,
        link: LinkId,
        host: usize,
        give_up: u64,
    ) {
        let dials = |process: &Process| process.dialling.contains(&link);
        if self.managers[number].incarnation != incarnation
            || !self.managers[number].process.as_ref().is_some_and(dials)
        {
            return;
        }
        let node = MANAGERS + host;
        let passes = !self.blocked.contains(&(number, node)) && !self.blocked.contains(&(node, number));
        let is_responsive = self.hosts.get(host).is_some_and(|machine| machine.is_responsive());
        if !passes || !is_responsive {
            if self.now >= give_up {
                let unreachable = self.net.rng.one_in(3);
                let error = if unreachable {
                    ConnectError::Unreachable("no route to host".to_owned())
                } else {
                    ConnectError::TimedOut
                };
                self.dialled(number, Event::ConnectFailed { link, error }, link);
            } else {
                // Retransmit the SYN.
                let wait = (give_up - self.now).clamp(MILLI, SECOND);
                self.after(wait, Task::Connect { manager: number, incarnation, link, host, give_up });
            }
            return;
        }
        let Some(key) = self.open_link(number, link, host) else {
            let error = ConnectError::Refused("connection refused".to_owned());
            return self.dialled(number, Event::ConnectFailed { link, error }, link);
        };
        if let Some(process) = &mut self.managers[number].process {
            process.links.insert(link, key);
        }
        self.agent_connected(host, key);
        self.dialled(number, Event::Connected { link }, link);
    }

    fn dialled(&mut self, number: usize, event: Event, link: LinkId) {
        if let Some(process) = &mut self.managers[number].process {
            process.dialling.remove(&link);
        }
        self.manager_input(number, ManagerInput::Event(event));
    }
}
