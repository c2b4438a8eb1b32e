//! The event loop around [`coordinatool_ha_core::engine::Engine`]. It feeds events to the engine, stores the
//! resulting records, and executes the effects once the records are durable.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::{Arc, mpsc as threads};
use std::time::SystemTime;

use coordinatool_base::time::Mono;
use coordinatool_ha_core::engine::{
    CommitGate, ConnectError, Effect, Effects, Engine, Event, Released, Start,
};
use coordinatool_ha_model::command::{Accepted, Denied, DeniedKind, Request};
use coordinatool_ha_model::fencing::DeviceAction;
use coordinatool_ha_model::ids::{CallId, LinkId, ReplyToken};
use coordinatool_ha_model::protocol::{ToAgent, frame};
use coordinatool_ha_model::state;
use coordinatool_ha_model::state::{Event as HistoryEvent, Record};
use coordinatool_ha_model::status::{Alert, AlertKind, Status};
use coordinatool_system::clock::Clock;
use coordinatool_system::fence_path::AgentPath;
use coordinatool_tls::pki::Endpoint;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::AbortHandle;

use super::batching::Batching;
use super::etcd::leader::EtcdStore;
use super::handle::{EventFilter, LoopRequest, Manager, Order, Snapshot};
use super::journal::{Job, Report};
use super::links::{Call, Link};
use crate::fence_agent;

/// The maximum number of concurrent fence device checks. Each check runs at least one process, and checks
/// must not delay real fencing.
const MAX_CONCURRENT_CHECKS: usize = 8;
/// The capacity of the request queue. Queued requests are handled as a batch, so that many clients cost
/// little more than one.
const REQUEST_QUEUE_LEN: usize = 256;
/// The length to which an operator's reason is truncated.
const MAX_REASON_CHARS: usize = 1000;
/// The maximum number of decisions that may wait for the store. Beyond it, the manager stops, and restarts
/// from the durable state.
const MAX_HELD_DECISIONS: usize = 200_000;

/// Owns the engine and executes its effects.
pub struct Shell {
    engine: Engine,
    clock: Clock,
    links: HashMap<LinkId, Link>,
    endpoint: Option<Endpoint>,
    agents: Rc<AgentPath>,
    /// Limits the calls that only check whether a fence device works. All devices are checked at startup.
    checks: Rc<Semaphore>,
    /// Fence agents that are running. Aborting a task kills all its processes.
    calls: BTreeMap<CallId, AbortHandle>,
    events: mpsc::Sender<Event>,
    store: Store,
    gate: CommitGate,
    batching: Batching,
    replies: BTreeMap<ReplyToken, oneshot::Sender<Result<Accepted, Denied>>>,
    answers: BTreeMap<ReplyToken, oneshot::Sender<Result<String, Denied>>>,
    last_token: u64,
    /// The number of events recorded since the manager started.
    recorded: u64,
    /// The number of recorded events of each kind.
    happened: BTreeMap<String, u64>,
    changes: watch::Sender<u64>,
}

/// The store that makes records durable.
pub enum Store {
    File(threads::Sender<Job>),
    Etcd(Box<EtcdStore>),
}

/// The inputs for starting a shell.
pub struct Parts {
    /// The engine's initial configuration and state.
    pub start: Start,
    /// The TLS endpoint for connections to agents. Without it, connections are unencrypted and limited to
    /// loopback addresses.
    pub endpoint: Option<Endpoint>,
    /// The search path for fence agents.
    pub agents: AgentPath,
    pub store: Store,
    /// The clock of the engine, which also times the etcd lease.
    pub clock: Clock,
    /// Reports from the store.
    pub reports: mpsc::UnboundedReceiver<Report>,
}

/// Starts the engine. Returns the event loop and a handle to it. The loop resolves to the reason why it had
/// to stop.
pub fn start(parts: Parts) -> (impl Future<Output = String>, Manager) {
    let (events, received) = mpsc::channel(1024);
    let (requests, pending) = mpsc::channel(REQUEST_QUEUE_LEN);
    let (mut shell, effects, reports) = Shell::new(parts, events);
    let changed = shell.changes.subscribe();
    let run = async move {
        shell.commit_effects(effects);
        shell.run(received, pending, reports).await
    };
    (run, Manager::new(requests, changed))
}

impl Shell {
    fn new(parts: Parts, events: mpsc::Sender<Event>) -> (Self, Effects, mpsc::UnboundedReceiver<Report>) {
        let clock = parts.clock;
        let mut effects = Effects::default();
        let engine = Engine::new(clock.now(), parts.start, &mut effects);
        let shell = Self {
            engine,
            clock,
            links: HashMap::new(),
            endpoint: parts.endpoint,
            agents: Rc::new(parts.agents),
            checks: Rc::new(Semaphore::new(MAX_CONCURRENT_CHECKS)),
            calls: BTreeMap::new(),
            events,
            store: parts.store,
            gate: CommitGate::default(),
            batching: Batching::default(),
            replies: BTreeMap::new(),
            answers: BTreeMap::new(),
            last_token: 0,
            recorded: 0,
            happened: BTreeMap::new(),
            changes: watch::channel(0).0,
        };
        (shell, effects, parts.reports)
    }

    async fn run(
        &mut self,
        mut events: mpsc::Receiver<Event>,
        mut requests: mpsc::Receiver<LoopRequest>,
        mut reports: mpsc::UnboundedReceiver<Report>,
    ) -> String {
        let mut pending = Vec::new();
        loop {
            let tick = if self.gate.holds_connections() { Mono::MAX } else { self.engine.next_deadline() };
            let wake = match &mut self.store {
                Store::Etcd(etcd) => tick.min(etcd.drive(self.clock.now().mono, self.engine.state())),
                Store::File(_) => tick,
            };
            if self.gate.held() > MAX_HELD_DECISIONS {
                return "cannot store the state, and too many decisions are waiting to be stored".to_owned();
            }
            tokio::select! {
                biased;
                Some(report) = reports.recv() => {
                    if let Some(why) = self.handle_report(report) {
                        return why;
                    }
                }
                // Process agent messages before timers, because a queued message may have arrived before a
                // timer expired.
                Some(event) = events.recv() => self.handle(event),
                () = self.clock.sleep_until(wake) => {
                    if wake == tick {
                        self.handle(Event::Tick);
                    }
                }
                1.. = requests.recv_many(&mut pending, REQUEST_QUEUE_LEN) => self.answer_all(&mut pending),
            }
        }
    }

    fn handle(&mut self, event: Event) {
        if let Event::Disconnected { link, .. } | Event::ConnectFailed { link, .. } = &event {
            self.links.remove(link);
            if let Store::Etcd(etcd) = &mut self.store {
                etcd.leader.disconnected(*link);
            }
        }
        if let (Event::Received { .. }, Store::Etcd(etcd)) = (&event, &mut self.store) {
            etcd.standbys.monitor.postpone_handover(self.clock.now().mono);
        }
        if let Event::Fenced { call, .. } = &event {
            self.calls.remove(call);
        }
        let mut effects = Effects::default();
        self.engine.handle(self.clock.now(), event, &mut effects);
        self.commit_effects(effects);
    }

    fn commit_effects(&mut self, effects: Effects) {
        let now = self.clock.now();
        let commit = self.gate.begin_step(now, &effects, matches!(self.store, Store::Etcd(_)));
        let Effects { records, effects } = effects;
        for record in &records {
            if let Record::Event(event) = record {
                self.recorded += 1;
                *self.happened.entry(event.event.clone()).or_default() += 1;
                log(event);
            }
        }
        self.batching.stepped(now.mono, self.links.len(), self.engine.config().settings.heartbeat_interval);
        if let Some(commit) = commit {
            self.batching.interrupt(now.mono);
            match &mut self.store {
                // Sending cannot fail, because the journal thread runs until the process exits.
                Store::File(journal) => drop(journal.send(Job::Append(commit, records))),
                Store::Etcd(etcd) => etcd.leader.append(commit, &records),
            }
            self.changes.send_modify(|count| *count += 1);
        }
        for effect in self.gate.submit(now, effects) {
            self.release(Released::InTime(effect));
        }
    }

    /// Handles a report from the store. Returns the reason if this manager must stop.
    fn handle_report(&mut self, report: Report) -> Option<String> {
        let now = self.clock.now();
        match (report, &mut self.store) {
            (Report::Durable(commit), _) => self.gate.stored(now, commit),
            (Report::Failing(why), _) => self.gate.failed(now, why),
            (Report::Deposed(why), _) => return Some(why),
            (Report::Standbys(results), Store::Etcd(etcd)) => {
                etcd.standbys.reported(now, results, &self.engine)
            }
            (Report::Answered(answer), Store::Etcd(etcd)) => {
                if self.gate.holds_connections() {
                    etcd.standbys.monitor.postpone_handover(now.mono);
                } else if answer.is_ok() && etcd.should_hand_over(now, &self.engine) {
                    return Some("it cannot reach any host, so a standby takes over".to_owned());
                }
                etcd.answered(now.mono, answer).into_iter().for_each(|effect| self.execute(effect))
            }
            (Report::Warnings(warnings), Store::Etcd(etcd)) => etcd.warned(now, warnings),
            (Report::NeedsCompaction, Store::File(journal)) => {
                if let Ok(whole) = state::log::file(self.engine.state()) {
                    let _ = journal.send(Job::Compact(whole));
                }
            }
            (
                Report::Answered(_) | Report::Warnings(_) | Report::Standbys(_) | Report::NeedsCompaction,
                _,
            ) => {}
        }
        while let Some(step) = self.gate.release(self.clock.now()) {
            step.into_iter().for_each(|released| self.release(released));
        }
        None
    }

    fn release(&mut self, released: Released) {
        let released = match (released, &mut self.store) {
            (Released::InTime(effect), Store::Etcd(etcd)) => etcd.leader.admit(self.clock.now().mono, effect),
            (released, _) => Some(released),
        };
        match released {
            Some(Released::InTime(effect)) => self.execute(effect),
            Some(Released::TooLate(effect, instead)) => self.drop_late_effect(&effect, instead),
            None => {}
        }
    }

    fn drop_late_effect(&mut self, effect: &Effect, instead: Event) {
        let undone = match effect {
            Effect::CallDevice { host, device, .. } => {
                format!("not calling fence device {} for {host}", device.name)
            }
            _ => "not sending an operation to an agent".to_owned(),
        };
        tracing::warn!("{undone}: the state was stored too late, so the decision may be outdated");
        if let Event::Disconnected { link, .. } = &instead
            && self.links.remove(link).is_none()
        {
            return;
        }
        self.queue_event(instead);
    }

    fn execute(&mut self, effect: Effect) {
        match effect {
            Effect::Connect { link, host, address, port, timeout } => {
                let call = Call { link, host, address, port, timeout };
                self.links.insert(link, Link::open(call, self.endpoint.clone(), self.events.clone()));
            }
            Effect::Send { link, message } => self.send(link, &message),
            Effect::Close { link } => {
                self.links.remove(&link);
            }
            Effect::CallDevice { call, host, device, action, timeout } => {
                let agents = Rc::clone(&self.agents);
                let events = self.events.clone();
                let checks = matches!(action, DeviceAction::Monitor | DeviceAction::Identify);
                let latest = match &self.store {
                    Store::Etcd(etcd) => self.clock.instant(etcd.leader.leads_until()),
                    Store::File(_) => None,
                };
                let turns = checks.then(|| Rc::clone(&self.checks));
                let task = tokio::task::spawn_local(async move {
                    let _turn = match &turns {
                        Some(turns) => turns.acquire().await.ok(),
                        None => None,
                    };
                    let answer =
                        fence_agent::call_before(latest, &agents, &device, &host, action, timeout).await;
                    let _ = events.send(Event::Fenced { call, answer }).await;
                });
                self.calls.insert(call, task.abort_handle());
            }
            Effect::CancelCall { call } => {
                if let Some(task) = self.calls.remove(&call) {
                    task.abort();
                }
            }
            Effect::CallHsm { file_system, daemons, request } => {
                let events = self.events.clone();
                let tls = self.endpoint.clone();
                tokio::task::spawn_local(async move {
                    let answer = crate::hsm::call(&file_system, daemons, request, tls).await;
                    let _ = events.send(Event::HsmAnswered { file_system, request, answer }).await;
                });
            }
            Effect::Reply { token, answer } => {
                if let Some(reply) = self.replies.remove(&token) {
                    // The caller may have disconnected. The decision remains valid.
                    let _ = reply.send(answer);
                }
            }
            Effect::Answer { token, answer } => drop(self.answers.remove(&token).map(|to| to.send(answer))),
        }
    }

    fn send(&mut self, link: LinkId, message: &ToAgent) {
        let Some(connection) = self.links.get(&link) else { return };
        let sent = match frame::encode(message) {
            Ok(frame) => connection.send(frame),
            Err(error) => {
                tracing::error!("cannot encode a message to an agent: {error}");
                false
            }
        };
        if !sent {
            self.links.remove(&link);
            self.queue_event(Event::Disconnected { link, error: ConnectError::TimedOut });
        }
    }

    /// Queues an event for the engine, to be handled after the current step.
    fn queue_event(&self, event: Event) {
        let events = self.events.clone();
        tokio::task::spawn_local(async move {
            let _ = events.send(event).await;
        });
    }

    fn answer_all(&mut self, pending: &mut Vec<LoopRequest>) {
        // All status requests share one snapshot, until a command changes the state.
        let mut now: Option<Arc<Snapshot>> = None;
        for ask in pending.drain(..) {
            if matches!(ask, LoopRequest::Do(..)) {
                now = None;
            }
            self.answer(ask, &mut now);
        }
        self.batching.interrupt(self.clock.now().mono);
    }

    fn answer(&mut self, ask: LoopRequest, now: &mut Option<Arc<Snapshot>>) {
        let make = || Arc::new(Snapshot::new(self.status(), self.happened.clone()));
        let mut snapshot = || Arc::clone(now.get_or_insert_with(make));
        match ask {
            LoopRequest::Status(reply) => {
                let _ = reply.send(snapshot());
            }
            LoopRequest::Events(filter, reply) => {
                let _ = reply.send((self.select(&filter), self.recorded));
            }
            LoopRequest::Read(read) => read(&self.engine),
            LoopRequest::Query(host, query, reply) => {
                self.last_token += 1;
                let token = ReplyToken(self.last_token);
                self.answers.insert(token, reply);
                self.handle(Event::Query { token, host, query });
            }
            LoopRequest::Do(Order { command, by, reason, dry_run }, reply) => {
                if let Some(Alert { text: message, .. }) = self.gate.alert(self.clock.now()) {
                    let _ = reply.send(Err(Denied { kind: DeniedKind::Conflict, message }));
                    return;
                }
                self.last_token += 1;
                let token = ReplyToken(self.last_token);
                self.replies.insert(token, reply);
                let reason = reason.as_deref().map(one_line);
                self.handle(Event::Request(Request { token, command, by, reason, dry_run }));
            }
        }
    }

    fn status(&self) -> Status {
        let mut status = self.engine.status(self.clock.now());
        let mut stalled = self.gate.alert(self.clock.now());
        if let Store::Etcd(etcd) = &self.store {
            etcd.add_to(&mut status);
            status.alerts.extend(etcd.standby_alerts(self.clock.now().mono, &self.engine));
            stalled =
                stalled.map(|alert| Alert { command: Some("ctool ha etcd detach".to_owned()), ..alert });
        }
        status.alerts.splice(..0, stalled);
        status.alerts.extend(self.certificate_alerts());
        status
    }

    fn certificate_alerts(&self) -> Vec<Alert> {
        let since = self.clock.now().wall.0;
        let alert = |object: &str, warning| {
            Alert::new(AlertKind::Certificate, object, format!("certificate: {warning}"), since)
        };
        let own = self.endpoint.iter().flat_map(Endpoint::warnings);
        let mut alerts: Vec<Alert> = own.map(|warning| alert("cluster", warning)).collect();

        let now = SystemTime::now();
        let agents: BTreeMap<_, _> =
            self.links.values().filter_map(|link| link.certificate_warning(now)).collect();
        for (host, warning) in agents {
            let command = Some(format!("ctool cert issue --renew {host}"));
            alerts.push(Alert { command, ..alert(host.as_str(), warning) });
        }
        alerts
    }

    fn select(&self, filter: &EventFilter) -> Vec<HistoryEvent> {
        let state = self.engine.state();
        let since = match (filter.since, filter.after) {
            (Some(since), _) => since,
            (None, Some(_)) => i64::MIN,
            (None, None) => state.events_cleared,
        };
        let new = filter.after.map_or(usize::MAX, |after| {
            usize::try_from(self.recorded.saturating_sub(after)).unwrap_or(usize::MAX)
        });
        let wanted = |event: &&HistoryEvent| {
            let about = |object: &String| {
                event.object == *object || event.host.as_ref().is_some_and(|host| host.as_str() == object)
            };
            event.at > since && filter.object.as_ref().is_none_or(about)
        };
        let mut found: Vec<HistoryEvent> =
            state.events.iter().rev().take(new).filter(wanted).take(filter.limit).cloned().collect();
        found.reverse();
        found
    }
}

/// Sanitizes a user's text for storage and display: replaces control characters, and truncates it.
fn one_line(text: &str) -> String {
    text.chars().map(|letter| if letter.is_control() { ' ' } else { letter }).take(MAX_REASON_CHARS).collect()
}

fn log(event: &HistoryEvent) {
    let HistoryEvent { event, object, host, by, comment, .. } = event;
    let host = host.as_ref().map(tracing::field::display);
    let comment = comment.as_deref().unwrap_or_default();
    tracing::info!(target: coordinatool_system::logging::NOTICE, event, object, host, by, "{comment}");
}

#[cfg(test)]
#[path = "shell_tests.rs"]
mod tests;
