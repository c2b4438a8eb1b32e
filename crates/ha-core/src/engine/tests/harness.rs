//! The test harness: mock hosts, agents and fence devices on virtual time. All mocks respond immediately
//! unless a test changes that.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_ha_api::command::Accepted;
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::ids::{CallId, HostId, LinkId, ManagerId, ManagerRun, ReplyToken, ResourceId};
use coordinatool_ha_api::reasons::{FenceBlocker, FenceWait, WaitReason};
use coordinatool_ha_api::status::{AlertKind, GroupStatus, HostState, HostStatus, Phase};
use coordinatool_ha_api::suggestion::SuggestedCommand;
use coordinatool_ha_model::command::{Command, Denied, Request};
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer};
use coordinatool_ha_model::hsm::{HsmAnswer, HsmError, HsmRequest};
use coordinatool_ha_model::protocol::{Action, FromAgent};
use coordinatool_ha_model::state::State;

pub(super) use super::configs::{add_group, add_host, pair};
pub(super) use super::mock_host::{MockHost, finished};
use crate::engine::{ConnectError, Effect, Effects, Engine, Event, LostState, Start};

/// An engine with a mock cluster.
#[derive(Debug)]
pub(super) struct Harness {
    pub(super) engine: Engine,
    pub(super) now: Now,
    pub(super) hosts: BTreeMap<HostId, MockHost>,
    /// All starts and stops in order, such as `start ost0 h1`.
    pub(super) log: Vec<String>,
    /// The calls of fence devices, such as `off h1`.
    pub(super) calls: Vec<String>,
    /// Fence devices, by host, that give this answer to every call and switch nothing.
    pub(super) device_answers: BTreeMap<HostId, DeviceAnswer>,
    /// Hosts whose fence devices report success and "off" without switching anything.
    pub(super) lying_devices: BTreeSet<HostId>,
    /// Miswired fence devices: maps the configured host to the host that is actually switched.
    pub(super) plugs: BTreeMap<HostId, HostId>,
    /// The answer to an unfencing, by host. Devices without an entry do not support unfencing.
    pub(super) unfencing: BTreeMap<HostId, DeviceAnswer>,
    /// Calls with these actions stay pending until [`Harness::answer`] is called.
    pub(super) hold: BTreeSet<DeviceAction>,
    pub(super) held: Vec<(CallId, HostId, DeviceAction)>,
    pub(super) replies: VecDeque<Result<Accepted, Denied>>,
    /// The response of the HSM daemons to every call. `None` leaves calls unanswered.
    pub(super) hsm_answer: Option<Result<HsmAnswer, HsmError>>,
    pub(super) hsm_calls: Vec<HsmRequest>,
    dials: BTreeMap<LinkId, HostId>,
    pub(super) config: Config,
    manage: bool,
    beat: Mono,
    /// The state that results from applying all records so far.
    pub(super) stored: State,
}

impl Harness {
    pub(super) fn new(config: Config) -> Self {
        Self::with(config, true, State::default(), LostState::Absent)
    }

    /// Creates a cluster and waits until both groups of a pair are running on their home hosts.
    pub(super) fn at_home(config: Config) -> Self {
        let mut harness = Self::new(config);
        harness.runs_on("h0", "h1");
        harness
    }

    pub(super) fn with(config: Config, manage: bool, state: State, lost: LostState) -> Self {
        let now = Now { mono: Mono(1_000_000_000), wall: Wall(1_700_000_000_000_000_000) };
        let hosts = config.hosts.keys().map(|id| (id.clone(), MockHost::new())).collect();
        let mut effects = Effects::default();
        let stored = state.clone();
        let engine = begin(now, &config, manage, state, lost, 1, &mut effects);
        let mut harness = Self {
            engine,
            now,
            hosts,
            log: Vec::new(),
            calls: Vec::new(),
            device_answers: BTreeMap::new(),
            lying_devices: BTreeSet::new(),
            plugs: BTreeMap::new(),
            unfencing: BTreeMap::new(),
            hold: BTreeSet::new(),
            held: Vec::new(),
            replies: VecDeque::new(),
            hsm_answer: Some(Ok(HsmAnswer::default())),
            hsm_calls: Vec::new(),
            dials: BTreeMap::new(),
            config,
            manage,
            beat: now.mono,
            stored,
        };
        harness.stored(&effects);
        harness.carry_out(effects);
        harness
    }

    /// Replaces the manager with a new process that loads `state`.
    pub(super) fn restart(&mut self, state: State, lost: LostState) {
        for host in self.hosts.values_mut() {
            host.link = None;
        }
        self.dials.clear();
        let mut effects = Effects::default();
        let run = self.now.mono.0;
        self.stored = state.clone();
        self.engine = begin(self.now, &self.config, self.manage, state, lost, run, &mut effects);
        self.stored(&effects);
        self.carry_out(effects);
    }

    pub(super) fn host(&mut self, id: &str) -> &mut MockHost {
        self.hosts.get_mut(id).expect("the host exists in the test cluster")
    }

    /// Gives each host a UUID, which its agent and its fence device report. Call this before the hosts connect.
    pub(super) fn give_uuids(&mut self) {
        for (number, host) in self.hosts.values_mut().enumerate() {
            host.uuid = Some(format!("00112233-4455-6677-8899-{number:012}"));
        }
    }

    /// Advances virtual time, delivering heartbeats and ticks.
    pub(super) fn run(&mut self, time: Duration) {
        let end = self.now.mono + time;
        while self.now.mono < end {
            let next = self.engine.next_deadline().min(self.beat).max(self.now.mono).min(end);
            let step = next.since(self.now.mono);
            self.now.mono = next;
            self.now.wall.0 += step.as_nanos() as i64;
            if self.now.mono >= self.beat {
                self.beat = self.now.mono + Duration::from_secs(1);
                let live: Vec<(LinkId, u64)> = self
                    .hosts
                    .values_mut()
                    .filter(|host| host.alive && !host.silent && !host.mute)
                    .filter_map(|host| {
                        host.heartbeat += 1;
                        Some((host.link?, host.heartbeat))
                    })
                    .collect();
                for (link, number) in live {
                    self.event(Event::Received { link, message: FromAgent::Heartbeat { number } });
                }
            }
            self.event(Event::Tick);
        }
    }

    /// Advances time until a condition holds. Panics after five minutes of virtual time.
    pub(super) fn until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        for _ in 0..3000 {
            if condition(self) {
                return;
            }
            self.run(Duration::from_millis(100));
        }
        panic!("timed out waiting until {what}: {:#?}\n{:?}\n{:?}", self.status(), self.log, self.calls);
    }

    pub(super) fn status(&self) -> DetailedStatus {
        self.engine.detailed_status(self.now)
    }

    pub(super) fn has_alert(&self, kind: AlertKind, object: &str) -> bool {
        self.status().alerts.iter().any(|alert| alert.kind == kind && alert.object == object)
    }

    pub(super) fn waits(&self, group: &str) -> Vec<WaitReason> {
        self.status().wait_reasons.remove(group).unwrap_or_default()
    }

    /// Returns what a group is waiting for while it needs the proof that a host is off.
    pub(super) fn fence_wait(&self, group: &str) -> Option<FenceWait> {
        self.waits(group).into_iter().find_map(|reason| match reason {
            WaitReason::Fencing { wait, .. } => Some(wait),
            _ => None,
        })
    }

    /// Returns the rule that prevents the fencing that a group needs.
    pub(super) fn fence_blocker(&self, group: &str) -> Option<FenceBlocker> {
        match self.fence_wait(group)? {
            FenceWait::Blocked { blocker, .. } => Some(blocker),
            _ => None,
        }
    }

    /// Returns the first command that the reasons of a waiting group suggest.
    pub(super) fn suggestion(&self, group: &str) -> Option<SuggestedCommand> {
        self.waits(group).iter().find_map(WaitReason::suggested_command)
    }

    pub(super) fn group(&self, id: &str) -> GroupStatus {
        self.status()
            .groups
            .into_iter()
            .find(|group| group.id.as_str() == id)
            .expect("the group exists in the test cluster")
    }

    pub(super) fn host_status(&self, id: &str) -> HostStatus {
        self.status()
            .hosts
            .into_iter()
            .find(|host| host.id.as_str() == id)
            .expect("the host exists in the test cluster")
    }

    pub(super) fn is_on(&self, group: &str, host: &str) -> bool {
        let group = self.group(group);
        group.phase == Phase::Running && group.location.is_some_and(|at| at.as_str() == host)
    }

    /// Waits until pool0 is running on `first` and pool1 on `second`.
    pub(super) fn runs_on(&mut self, first: &str, second: &str) {
        let first = first.to_owned();
        let second = second.to_owned();
        self.until(&format!("pool0 on {first}, pool1 on {second}"), |harness| {
            harness.is_on("pool0", &first) && harness.is_on("pool1", &second)
        });
    }

    pub(super) fn submit(&mut self, command: Command) -> Result<Accepted, Denied> {
        self.submit_with(command, false)
    }

    pub(super) fn submit_with(&mut self, command: Command, dry_run: bool) -> Result<Accepted, Denied> {
        if let (Command::Reload { config }, false) = (&command, dry_run) {
            self.config = (**config).clone();
        }
        let request = Request {
            token: ReplyToken(1),
            command,
            by: "tester".to_owned(),
            reason: Some("test".to_owned()),
            dry_run,
        };
        self.event(Event::Request(request));
        self.replies.pop_front().expect("the engine replies to every request immediately")
    }

    /// Simulates a stall of the manager process.
    pub(super) fn pause(&mut self, time: Duration) {
        self.now.mono += time;
        self.now.wall.0 += time.as_nanos() as i64;
        self.event(Event::Tick);
    }

    /// Breaks the connection to a host.
    pub(super) fn cut(&mut self, id: &str) {
        if let Some(link) = self.host(id).link.take() {
            self.event(Event::Disconnected { link, error: ConnectError::Refused("reset".to_owned()) });
        }
    }

    /// Restarts a host's agent. Its unfinished operations continue.
    pub(super) fn restart_agent(&mut self, id: &str) {
        self.host(id).run += 1;
        self.host(id).heartbeat = 0;
        self.cut(id);
    }

    /// Delivers a message from a host's agent to the engine.
    pub(super) fn receive_from(&mut self, id: &str, message: FromAgent) {
        let link = self.host(id).link.expect("the host is connected");
        self.event(Event::Received { link, message });
    }

    /// Completes the oldest hanging operation on a host with this exit code.
    pub(super) fn end(&mut self, id: &str, code: i32) {
        let left = self.host(id).unfinished.remove(0);
        self.host(id).hung.clear();
        if code == 0 {
            match left.action {
                Action::Start => self.host(id).active.insert(left.resource.id.clone()),
                Action::Stop => self.host(id).active.remove(&left.resource.id),
                _ => false,
            };
        }
        self.receive_from(id, finished(left.order, left.resource.id, left.action, code));
    }

    /// Answers the oldest held fence call.
    pub(super) fn answer(&mut self, answer: DeviceAnswer) {
        let (call, ..) = self.held.remove(0);
        self.event(Event::Fenced { call, answer });
    }

    /// Gives `answer` to all held fence calls, and holds no later ones.
    pub(super) fn stop_holding(&mut self, answer: &DeviceAnswer) {
        self.hold.clear();
        while !self.held.is_empty() {
            self.answer(answer.clone());
        }
    }

    /// Lets h1 reconnect while its fencing waits for the answer to `action`.
    pub(super) fn reconnect_during(&mut self, action: DeviceAction, answer: &DeviceAnswer) {
        self.host("h1").silent = true;
        self.hold.insert(action);
        self.until("h1 is being fenced", |harness| {
            harness.host_status("h1").state == HostState::Fencing && !harness.held.is_empty()
        });

        self.host("h1").silent = false;
        self.run(Duration::from_secs(4));
        self.stop_holding(answer);
    }

    /// Crashes a host: its resources stop, and its address no longer responds.
    pub(super) fn crash(&mut self, id: &str) {
        let host = self.host(id);
        host.alive = false;
        host.active.clear();
        host.link = None;
    }

    /// Boots a host with a new boot id and no active resources.
    pub(super) fn boot(&mut self, id: &str) {
        let host = self.host(id);
        host.alive = true;
        host.silent = false;
        host.refuses = false;
        host.boot += 1;
        host.heartbeat = 0;
        host.active.clear();
        host.unfinished.clear();
    }

    pub(super) fn event(&mut self, event: Event) {
        let mut effects = Effects::default();
        self.engine.handle(self.now, event, &mut effects);
        self.stored(&effects);
        self.carry_out(effects);
    }

    /// Checks that the engine's records reproduce its state, and that its invariants hold.
    fn stored(&mut self, effects: &Effects) {
        self.engine.check_records(&mut self.stored, &effects.records);
        self.engine.check();
    }

    fn carry_out(&mut self, effects: Effects) {
        let mut queue: VecDeque<Effect> = effects.effects.into();
        while let Some(effect) = queue.pop_front() {
            for event in self.effect(effect) {
                let mut effects = Effects::default();
                self.engine.handle(self.now, event, &mut effects);
                self.stored(&effects);
                queue.extend(effects.effects);
            }
            self.no_resource_is_active_twice();
        }
    }

    fn no_resource_is_active_twice(&self) {
        let mut seen: BTreeMap<&ResourceId, &HostId> = BTreeMap::new();
        for (id, host) in &self.hosts {
            for resource in &host.active {
                if let Some(other) = seen.insert(resource, id)
                    && self.log.iter().any(|line| {
                        *line == format!("start {resource} {id}")
                            || *line == format!("start {resource} {other}")
                    })
                    && !self.log.iter().any(|line| line == "by hand")
                {
                    panic!("{resource} is active on {other} and {id}: {:?}", self.log);
                }
            }
        }
    }

    fn effect(&mut self, effect: Effect) -> Vec<Event> {
        match effect {
            Effect::Connect { link, host: id, .. } => {
                let Some(host) = self.hosts.get_mut(&id) else {
                    return vec![Event::ConnectFailed {
                        link,
                        error: ConnectError::Unreachable("gone".into()),
                    }];
                };
                if host.refuses {
                    let error = ConnectError::Refused("refused".to_owned());
                    return vec![Event::ConnectFailed { link, error }];
                }
                if !host.alive || host.silent {
                    return vec![Event::ConnectFailed { link, error: ConnectError::TimedOut }];
                }
                host.link = Some(link);
                self.dials.insert(link, id);
                vec![Event::Connected { link }]
            }
            Effect::Close { link } => {
                for host in self.hosts.values_mut().filter(|host| host.link == Some(link)) {
                    host.link = None;
                }
                Vec::new()
            }
            Effect::Send { link, message } => {
                let Some(id) = self.dials.get(&link).cloned() else { return Vec::new() };
                let host = self.hosts.get_mut(&id).expect("dialled");
                if !host.alive || host.silent || host.mute || host.link != Some(link) {
                    return Vec::new();
                }
                let answers = host.receive(&id, message, &mut self.log);
                answers.into_iter().map(|message| Event::Received { link, message }).collect()
            }
            Effect::CallDevice { call, host: id, action, .. } => {
                let regular = action == DeviceAction::Status && !self.engine.fencing.runs().contains_key(&id);
                let quiet = action == DeviceAction::Monitor
                    || regular
                    || action == DeviceAction::Unfence && !self.unfencing.contains_key(&id);
                if !quiet {
                    self.calls.push(format!("{action:?} {id}").to_lowercase());
                }
                if self.hold.contains(&action) {
                    self.held.push((call, id, action));
                    return Vec::new();
                }
                let plug = self.plugs.get(&id).unwrap_or(&id);
                let host = self.hosts.get_mut(plug).expect("the host exists in the test cluster");
                let answer = match (self.device_answers.get(&id), action) {
                    (_, DeviceAction::Unfence) => {
                        self.unfencing.get(&id).cloned().unwrap_or(DeviceAnswer::Unsupported)
                    }
                    (Some(answer), _) => answer.clone(),
                    (None, DeviceAction::Status) if self.lying_devices.contains(&id) => DeviceAnswer::Off,
                    (None, DeviceAction::Status) if host.alive => DeviceAnswer::On,
                    (None, DeviceAction::Status) => DeviceAnswer::Off,
                    (None, DeviceAction::Off) => {
                        if !self.lying_devices.contains(&id) {
                            host.alive = false;
                            host.refuses = false;
                            host.active.clear();
                        }
                        DeviceAnswer::Done
                    }
                    (None, DeviceAction::On) => {
                        host.alive = true;
                        host.boot += 1;
                        DeviceAnswer::Done
                    }
                    (None, DeviceAction::Monitor) => DeviceAnswer::Done,
                    (None, _) => host.uuid.clone().map_or(DeviceAnswer::Unsupported, DeviceAnswer::Uuid),
                };
                vec![Event::Fenced { call, answer }]
            }
            Effect::CancelCall { call } => {
                self.held.retain(|(held, ..)| *held != call);
                Vec::new()
            }
            Effect::Answer { .. } => Vec::new(),
            Effect::CallHsm { file_system, request, .. } => {
                self.hsm_calls.push(request);
                let answered = |answer| Event::HsmAnswered { file_system, request, answer };
                self.hsm_answer.clone().map(answered).into_iter().collect()
            }
            Effect::Reply { answer, .. } => {
                self.replies.push_back(answer);
                Vec::new()
            }
        }
    }
}

fn begin(
    now: Now,
    config: &Config,
    manage: bool,
    state: State,
    lost: LostState,
    run: u64,
    effects: &mut Effects,
) -> Engine {
    let start = Start {
        config: config.clone(),
        manage,
        state,
        lost,
        new_manager: ManagerId(7 + run),
        run: ManagerRun(run),
    };
    Engine::new(now, start, effects)
}
