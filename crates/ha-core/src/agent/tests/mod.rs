//! Tests of the agent's state machine with scripted managers.

mod orphans;
mod tasks;

use std::time::Duration;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_ha_api::ids::{AgentRun, BootId, Epoch, LinkId, ManagerId, ManagerRun, OperationId};
use coordinatool_ha_api::ocf::Outcome;
use coordinatool_ha_api::status::Isolation;
use coordinatool_ha_model::protocol::{
    Action, AgentOperation, Finished, FromAgent, Hello, Operation, Refusal, Rejected, ResourceSpec, Seal,
    ToAgent, VERSION,
};

use super::{Agent, Effect, Effects, Event, Identity, IntentRecord};

struct Harness {
    agent: Agent,
    now: Now,
    /// The records on the simulated disk.
    disk: Vec<IntentRecord>,
    stored: u64,
    /// If true, every record is stored immediately.
    disk_works: bool,
    effects: Vec<Effect>,
}

fn identity(run: u64) -> Identity {
    Identity {
        host: "h0".into(),
        boot: BootId::from("boot 1"),
        run: AgentRun(run),
        program: "test".to_owned(),
        system_uuid: None,
        isolation: Isolation::Cgroup,
        watchdog_ms: Some(10_000),
    }
}

impl Harness {
    /// Creates an agent with epoch 1 registered on link 1.
    fn registered() -> Self {
        let mut harness = Self::new();
        harness.sealed(1, 1);
        harness
    }

    fn new() -> Self {
        Self::after(Vec::new(), Vec::new(), 1)
    }

    fn after(disk: Vec<IntentRecord>, alive: Vec<OperationId>, run: u64) -> Self {
        let mut harness = Self {
            agent: Agent::new(identity(run)),
            now: Now { mono: Mono(1_000_000_000), wall: Wall(0) },
            disk: disk.clone(),
            stored: 0,
            disk_works: true,
            effects: Vec::new(),
        };
        harness.event(Event::Recovered { records: disk, alive });
        harness
    }

    fn event(&mut self, event: Event) {
        let mut effects = Effects::new();
        self.agent.handle(self.now, event, &mut effects);
        for effect in effects {
            if let Effect::Store(record) = &effect
                && self.disk_works
            {
                self.disk.push(record.clone());
                self.stored += 1;
                self.effects.push(effect);
                self.event(Event::Stored { count: self.stored, error: None });
            } else {
                self.effects.push(effect);
            }
        }
    }

    fn receive(&mut self, link: u64, message: ToAgent) {
        self.event(Event::Received { link: LinkId(link), message });
    }

    fn wait(&mut self, time: Duration) {
        self.now.mono += time;
        self.event(Event::Tick);
    }

    fn take(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    fn hello(&mut self, link: u64, manager: u64, run: u64) {
        self.hello_as(VERSION, link, manager, run);
    }

    fn hello_as(&mut self, version: u32, link: u64, manager: u64, run: u64) {
        self.event(Event::Connected { link: LinkId(link) });
        let hello = Hello {
            version,
            cluster: "c".to_owned(),
            host: "h0".into(),
            manager: ManagerId(manager),
            run: ManagerRun(run),
            heartbeat_ms: 1000,
            fresh_ms: 3000,
            lease_ms: Some(20_000),
        };
        self.receive(link, ToAgent::Hello(hello));
    }

    fn seal(&mut self, link: u64, epoch: u64, takeover: bool) {
        self.receive(link, ToAgent::Seal(Seal { epoch: Epoch(epoch), takeover }));
    }

    /// Connects manager process `link` on connection `link` and registers `epoch`.
    fn sealed(&mut self, link: u64, epoch: u64) {
        self.hello(link, 1, link);
        self.seal(link, epoch, false);
        assert!(self.sent(|message| matches!(message, FromAgent::Sealed { .. })), "{:?}", self.effects);
        self.take();
    }

    fn order(&mut self, link: u64, epoch: u64, number: u64, resource: &str, action: Action) -> OperationId {
        let id = OperationId { epoch: Epoch(epoch), run: ManagerRun(link), number };
        self.order_quoting(self.agent.heartbeats.last, link, id, resource, action);
        id
    }

    fn order_quoting(&mut self, heartbeat: u64, link: u64, id: OperationId, resource: &str, action: Action) {
        let resource =
            ResourceSpec { id: resource.into(), kind: "t/S".to_owned(), parameters: Default::default() };
        let operation = Operation { resource, action, timeout_ms: None };
        let boot = BootId::from("boot 1");
        let agent = self.agent.identity.run;
        self.receive(link, ToAgent::Order(AgentOperation { id, boot, agent, heartbeat, operation }));
    }

    fn rejected(&self, why: Rejected) -> bool {
        self.sent(|message| *message == FromAgent::Rejected(why.clone()))
    }

    fn sent(&self, wanted: impl Fn(&FromAgent) -> bool) -> bool {
        self.effects.iter().any(|effect| matches!(effect, Effect::Send { message, .. } if wanted(message)))
    }

    fn ran(&self, order: OperationId) -> bool {
        self.effects.iter().any(|effect| matches!(effect, Effect::Run { order: run, .. } if *run == order))
    }

    fn refused(&self) -> Option<Refusal> {
        self.effects.iter().find_map(|effect| match effect {
            Effect::Send { message: FromAgent::Refused { reason, .. }, .. } => Some(reason.clone()),
            _ => None,
        })
    }

    fn exit(&mut self, order: OperationId, outcome: Outcome, left_behind: bool) {
        self.event(Event::Exited {
            order,
            outcome,
            reason: String::new(),
            took_ms: 1,
            left_behind,
            advised_interval_ms: None,
            unique: Vec::new(),
        });
    }

    fn finished(&self) -> Option<Finished> {
        self.effects.iter().rev().find_map(|effect| match effect {
            Effect::Send { message: FromAgent::Finished(finished), .. } => Some(finished.clone()),
            _ => None,
        })
    }
}

#[test]
fn operations_require_a_registered_epoch() {
    let mut harness = Harness::new();
    harness.hello(1, 1, 1);
    harness.order(1, 1, 1, "r", Action::Probe);
    assert_eq!(harness.refused(), Some(Refusal::NotSealed));
    harness.seal(1, 1, false);
    harness.take();
    let order = harness.order(1, 1, 2, "r", Action::Probe);
    assert!(harness.ran(order));
}

#[test]
fn an_operation_with_an_old_epoch_is_never_executed() {
    let mut harness = Harness::registered();
    harness.sealed(2, 2);
    // The old connection was closed, so its requests are ignored.
    harness.order(1, 1, 1, "r", Action::Start);
    assert!(harness.effects.is_empty(), "{:?}", harness.effects);
    // A request with the old epoch is refused even on the new connection.
    harness.order(2, 1, 2, "r", Action::Start);
    assert!(matches!(harness.refused(), Some(Refusal::Sealed(Epoch(2)))));
}

#[test]
fn a_new_epoch_between_intent_and_execution_cancels_the_operation() {
    let mut harness = Harness::registered();
    harness.disk_works = false;
    let order = harness.order(1, 1, 1, "r", Action::Start);
    harness.hello(2, 1, 2);
    harness.seal(2, 2, false);
    harness.take();
    // Records are stored in order. If the intent comes first, the operation runs. If the new epoch comes
    // first, it does not.
    harness.event(Event::Stored { count: 2, error: None });
    assert!(harness.ran(order), "the intent was stored before the new epoch, so the operation must run");
    let mut harness = Harness::registered();
    harness.hello(2, 1, 2);
    harness.disk_works = false;
    harness.seal(2, 2, false);
    let order = harness.order(1, 1, 1, "r", Action::Start);
    harness.event(Event::Stored { count: 3, error: None });
    assert!(!harness.ran(order));
}

#[test]
fn a_start_that_quotes_an_old_heartbeat_is_refused() {
    let mut harness = Harness::registered();
    let number = harness.agent.heartbeats.last;
    harness.wait(Duration::from_millis(3500));
    harness.take();
    for (action, refused) in [(Action::Start, true), (Action::Stop, false)] {
        let id = OperationId { epoch: Epoch(1), run: ManagerRun(1), number: 1 + u64::from(refused) };
        harness.order_quoting(number, 1, id, "r", action);
        assert_eq!(!harness.ran(id), refused, "{action:?}");
    }
    assert!(matches!(harness.refused(), Some(Refusal::StaleHeartbeat(3500))));
}

#[test]
fn another_manager_is_accepted_only_after_a_takeover() {
    let mut harness = Harness::new();
    harness.sealed(1, 5);
    harness.hello(2, 2, 2);
    harness.seal(2, 9, false);
    assert!(harness.rejected(Rejected::Manager { obeys: ManagerId(1) }));
    harness.hello(3, 2, 3);
    harness.seal(3, 5, true);
    assert!(harness.rejected(Rejected::Epoch { sealed: Epoch(5) }));
    harness.hello(4, 2, 4);
    harness.take();
    harness.seal(4, 6, true);
    assert!(harness.sent(|message| matches!(message, FromAgent::Sealed { .. })));
    assert!(harness.effects.contains(&Effect::Close { link: LinkId(1) }));
}

#[test]
fn the_registered_epoch_survives_a_restart() {
    let mut harness = Harness::new();
    harness.sealed(1, 5);
    let mut harness = Harness::after(harness.disk, Vec::new(), 2);
    harness.hello(1, 1, 9);
    harness.seal(1, 4, false);
    assert!(harness.rejected(Rejected::Epoch { sealed: Epoch(5) }));
    harness.hello(2, 1, 9);
    harness.seal(2, 5, false);
    assert!(harness.sent(|message| matches!(message, FromAgent::Rejected(Rejected::Epoch { .. }))));
}

#[test]
fn one_operation_on_a_resource_at_a_time() {
    let mut harness = Harness::registered();
    let first = harness.order(1, 1, 1, "r", Action::Start);
    harness.order(1, 1, 2, "r", Action::Probe);
    assert_eq!(harness.refused(), Some(Refusal::Busy(first)));
    let other = harness.order(1, 1, 3, "s", Action::Start);
    assert!(harness.ran(first) && harness.ran(other));
}

#[test]
fn results_are_kept_until_a_manager_has_them() {
    let mut harness = Harness::registered();
    let start = harness.order(1, 1, 1, "r", Action::Start);
    harness.event(Event::Disconnected { link: LinkId(1) });
    harness.exit(start, Outcome::Exited(0), false);
    harness.take();
    harness.hello(2, 1, 1);
    harness.seal(2, 1, false);
    assert_eq!(harness.finished().map(|finished| finished.order), Some(start));
    harness.receive(2, ToAgent::Forget { orders: vec![start] });
    harness.event(Event::Disconnected { link: LinkId(2) });
    harness.take();
    harness.hello(3, 1, 1);
    harness.seal(3, 1, false);
    assert_eq!(harness.finished(), None);
}

#[test]
fn a_registration_counts_while_it_is_being_stored() {
    for (manager, epoch, run) in [(2, 2, 2), (1, 1, 2), (1, 0, 1)] {
        let mut harness = Harness::new();
        harness.disk_works = false;
        harness.hello(1, 1, 1);
        harness.hello(2, manager, run);
        harness.seal(1, 1, false);
        harness.seal(2, epoch, false);
        assert!(harness.sent(|message| matches!(message, FromAgent::Rejected(_))), "{manager} {epoch} {run}");
        harness.event(Event::Stored { count: 1, error: None });
        assert_eq!(
            (harness.agent.registered_epoch(), harness.agent.active_link),
            (Epoch(1), Some(LinkId(1)))
        );
    }
}

#[test]
fn an_operation_is_refused_if_its_intent_cannot_be_stored() {
    let mut harness = Harness::registered();
    harness.disk_works = false;
    let order = harness.order(1, 1, 1, "r", Action::Start);
    harness.event(Event::Stored { count: harness.stored + 1, error: Some("no space".to_owned()) });
    assert!(!harness.ran(order));
    assert_eq!(harness.refused(), Some(Refusal::NotStored("no space".to_owned())));
    assert!(harness.agent.unfinished().is_empty());
}

#[test]
fn the_watchdog_is_fed_from_when_the_acknowledged_heartbeat_was_sent() {
    let mut harness = Harness::registered();
    let sent = harness.now.mono;
    let number = harness.agent.heartbeats.last;
    harness.wait(Duration::from_secs(5));
    harness.take();
    harness.receive(1, ToAgent::Acknowledge { number });
    assert_eq!(harness.take(), [Effect::FeedWatchdogUntil(sent + Duration::from_secs(20))]);
    // Acknowledgements of an unsent or already acknowledged heartbeat have no effect.
    harness.receive(1, ToAgent::Acknowledge { number: number + 100 });
    harness.receive(1, ToAgent::Acknowledge { number });
    assert!(harness.take().is_empty());
}

#[test]
fn a_started_resource_is_tracked_until_it_is_stopped() {
    let probe_unstopped = |harness: &mut Harness, epoch| {
        let probe = harness.order(1, epoch, 9, "r", Action::Probe);
        harness.exit(probe, Outcome::Exited(7), false);
        harness.finished().unwrap().unstopped
    };
    // Columns: outcome of the start, outcome of a following stop, whether the resource then counts as not
    // stopped.
    for (start, stop, unstopped) in [
        (Outcome::Exited(0), None, true),
        (Outcome::Exited(1), None, true),
        (Outcome::TimedOut, None, true),
        (Outcome::Exited(5), None, false),
        (Outcome::Exited(0), Some(Outcome::Exited(1)), true),
        (Outcome::Exited(0), Some(Outcome::Exited(0)), false),
    ] {
        let mut harness = Harness::registered();
        let mut orders = vec![harness.order(1, 1, 1, "r", Action::Start)];
        harness.exit(orders[0], start.clone(), false);
        if let Some(stop) = &stop {
            orders.push(harness.order(1, 1, 2, "r", Action::Stop));
            harness.exit(orders[1], stop.clone(), false);
        }
        assert_eq!(probe_unstopped(&mut harness, 1), unstopped, "{start} {stop:?}");
        // The answer is the same after the manager has acknowledged the results and the agent has restarted.
        harness.receive(1, ToAgent::Forget { orders });
        let mut harness = Harness::after(harness.disk, Vec::new(), 2);
        harness.sealed(1, 2);
        assert_eq!(probe_unstopped(&mut harness, 2), unstopped, "{start} {stop:?}, restarted");
    }
}

#[test]
fn shutdown_waits_until_the_manager_has_stopped_the_resources() {
    let exits = |harness: &Harness| harness.effects.iter().any(|effect| matches!(effect, Effect::Exit));
    let mut harness = Harness::registered();
    let started = harness.order(1, 1, 1, "r", Action::Start);
    harness.event(Event::Leave);
    assert!(harness.sent(|message| *message == FromAgent::Leaving) && !exits(&harness));
    harness.exit(started, Outcome::Exited(0), false);
    harness.take();
    // The agent refuses new starts but still executes stops.
    harness.order(1, 1, 2, "r", Action::Start);
    assert_eq!(harness.refused(), Some(Refusal::OtherRun));
    let stop = harness.order(1, 1, 3, "r", Action::Stop);
    harness.exit(stop, Outcome::Exited(0), false);
    harness.wait(Duration::from_secs(100));
    assert!(!exits(&harness), "the agent must wait for a connected manager without a timeout");
    harness.receive(1, ToAgent::Leave);
    assert!(harness.sent(|message| *message == FromAgent::Left) && !exits(&harness));
    harness.event(Event::Disconnected { link: LinkId(1) });
    assert!(exits(&harness));

    // The agent waits only briefly for an absent manager, and not at all for one whose protocol has no
    // shutdown messages.
    let mut harness = Harness::registered();
    harness.event(Event::Disconnected { link: LinkId(1) });
    harness.event(Event::Leave);
    assert!(!exits(&harness) && harness.agent.next_deadline() <= harness.now.mono + Duration::from_secs(5));
    harness.wait(Duration::from_secs(5));
    assert!(exits(&harness));
    let mut harness = Harness::registered();
    harness.agent.sessions.values_mut().for_each(|session| session.set_version(1));
    harness.event(Event::Leave);
    assert!(exits(&harness) && !harness.sent(|message| *message == FromAgent::Leaving));
}
