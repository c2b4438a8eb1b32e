//! Tests of the agent's state machine with scripted managers.

mod orphans;
mod tasks;

use std::time::Duration;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_ha_model::ids::{AgentRun, BootId, Epoch, LinkId, ManagerId, ManagerRun, OrderId};
use coordinatool_ha_model::ocf::Outcome;
use coordinatool_ha_model::protocol::{
    Action, Finished, FromAgent, Hello, Isolation, Operation, Order, Refusal, Rejected, ResourceSpec, Seal,
    ToAgent, VERSION,
};

use super::{Agent, Effect, Effects, Event, Identity, IntentRecord};

struct Play {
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

impl Play {
    /// Creates an agent with epoch 1 registered on link 1.
    fn obeying() -> Self {
        let mut play = Self::new();
        play.sealed(1, 1);
        play
    }

    fn new() -> Self {
        Self::after(Vec::new(), Vec::new(), 1)
    }

    fn after(disk: Vec<IntentRecord>, alive: Vec<OrderId>, run: u64) -> Self {
        let mut play = Self {
            agent: Agent::new(identity(run)),
            now: Now { mono: Mono(1_000_000_000), wall: Wall(0) },
            disk: disk.clone(),
            stored: 0,
            disk_works: true,
            effects: Vec::new(),
        };
        play.event(Event::Recovered { records: disk, alive });
        play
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

    fn hear(&mut self, link: u64, message: ToAgent) {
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
        self.hear(link, ToAgent::Hello(hello));
    }

    fn seal(&mut self, link: u64, epoch: u64, takeover: bool) {
        self.hear(link, ToAgent::Seal(Seal { epoch: Epoch(epoch), takeover }));
    }

    /// Connects manager process `link` on connection `link` and registers `epoch`.
    fn sealed(&mut self, link: u64, epoch: u64) {
        self.hello(link, 1, link);
        self.seal(link, epoch, false);
        assert!(self.sent(|message| matches!(message, FromAgent::Sealed { .. })), "{:?}", self.effects);
        self.take();
    }

    fn order(&mut self, link: u64, epoch: u64, number: u64, resource: &str, action: Action) -> OrderId {
        let id = OrderId { epoch: Epoch(epoch), run: ManagerRun(link), number };
        self.order_quoting(self.agent.heartbeats.last, link, id, resource, action);
        id
    }

    fn order_quoting(&mut self, heartbeat: u64, link: u64, id: OrderId, resource: &str, action: Action) {
        let resource =
            ResourceSpec { id: resource.into(), kind: "t/S".to_owned(), parameters: Default::default() };
        let operation = Operation { resource, action, timeout_ms: None };
        let boot = BootId::from("boot 1");
        let agent = self.agent.identity.run;
        self.hear(link, ToAgent::Order(Order { id, boot, agent, heartbeat, operation }));
    }

    fn rejected(&self, why: Rejected) -> bool {
        self.sent(|message| *message == FromAgent::Rejected(why.clone()))
    }

    fn sent(&self, wanted: impl Fn(&FromAgent) -> bool) -> bool {
        self.effects.iter().any(|effect| matches!(effect, Effect::Send { message, .. } if wanted(message)))
    }

    fn ran(&self, order: OrderId) -> bool {
        self.effects.iter().any(|effect| matches!(effect, Effect::Run { order: run, .. } if *run == order))
    }

    fn refused(&self) -> Option<Refusal> {
        self.effects.iter().find_map(|effect| match effect {
            Effect::Send { message: FromAgent::Refused { reason, .. }, .. } => Some(reason.clone()),
            _ => None,
        })
    }

    fn exit(&mut self, order: OrderId, outcome: Outcome, left_behind: bool) {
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
fn only_what_is_sealed_is_obeyed() {
    let mut play = Play::new();
    play.hello(1, 1, 1);
    play.order(1, 1, 1, "r", Action::Probe);
    assert_eq!(play.refused(), Some(Refusal::NotSealed));
    play.seal(1, 1, false);
    play.take();
    let order = play.order(1, 1, 2, "r", Action::Probe);
    assert!(play.ran(order));
}

#[test]
fn an_order_below_the_seal_does_nothing_however_late_it_arrives() {
    let mut play = Play::obeying();
    play.sealed(2, 2);
    // The old connection was closed, so its requests are ignored.
    play.order(1, 1, 1, "r", Action::Start);
    assert!(play.effects.is_empty(), "{:?}", play.effects);
    // A request with the old epoch is refused even on the new connection.
    play.order(2, 1, 2, "r", Action::Start);
    assert!(matches!(play.refused(), Some(Refusal::Sealed(Epoch(2)))));
}

#[test]
fn a_seal_between_intent_and_execution_stops_it() {
    let mut play = Play::obeying();
    play.disk_works = false;
    let order = play.order(1, 1, 1, "r", Action::Start);
    play.hello(2, 1, 2);
    play.seal(2, 2, false);
    play.take();
    // Records are stored in order. If the intent comes first, the operation runs. If the new epoch comes
    // first, it does not.
    play.event(Event::Stored { count: 2, error: None });
    assert!(play.ran(order), "the intent was stored before the new epoch, so the operation must run");
    let mut play = Play::obeying();
    play.hello(2, 1, 2);
    play.disk_works = false;
    play.seal(2, 2, false);
    let order = play.order(1, 1, 1, "r", Action::Start);
    play.event(Event::Stored { count: 3, error: None });
    assert!(!play.ran(order));
}

#[test]
fn a_start_that_quotes_an_old_heartbeat_is_refused() {
    let mut play = Play::obeying();
    let number = play.agent.heartbeats.last;
    play.wait(Duration::from_millis(3500));
    play.take();
    for (action, refused) in [(Action::Start, true), (Action::Stop, false)] {
        let id = OrderId { epoch: Epoch(1), run: ManagerRun(1), number: 1 + u64::from(refused) };
        play.order_quoting(number, 1, id, "r", action);
        assert_eq!(!play.ran(id), refused, "{action:?}");
    }
    assert!(matches!(play.refused(), Some(Refusal::StaleHeartbeat(3500))));
}

#[test]
fn another_manager_is_obeyed_only_after_a_takeover() {
    let mut play = Play::new();
    play.sealed(1, 5);
    play.hello(2, 2, 2);
    play.seal(2, 9, false);
    assert!(play.rejected(Rejected::Manager { obeys: ManagerId(1) }));
    play.hello(3, 2, 3);
    play.seal(3, 5, true);
    assert!(play.rejected(Rejected::Epoch { sealed: Epoch(5) }));
    play.hello(4, 2, 4);
    play.take();
    play.seal(4, 6, true);
    assert!(play.sent(|message| matches!(message, FromAgent::Sealed { .. })));
    assert!(play.effects.contains(&Effect::Close { link: LinkId(1) }));
}

#[test]
fn seals_survive_a_restart() {
    let mut play = Play::new();
    play.sealed(1, 5);
    let mut play = Play::after(play.disk, Vec::new(), 2);
    play.hello(1, 1, 9);
    play.seal(1, 4, false);
    assert!(play.rejected(Rejected::Epoch { sealed: Epoch(5) }));
    play.hello(2, 1, 9);
    play.seal(2, 5, false);
    assert!(play.sent(|message| matches!(message, FromAgent::Rejected(Rejected::Epoch { .. }))));
}

#[test]
fn one_operation_on_a_resource_at_a_time() {
    let mut play = Play::obeying();
    let first = play.order(1, 1, 1, "r", Action::Start);
    play.order(1, 1, 2, "r", Action::Probe);
    assert_eq!(play.refused(), Some(Refusal::Busy(first)));
    let other = play.order(1, 1, 3, "s", Action::Start);
    assert!(play.ran(first) && play.ran(other));
}

#[test]
fn results_are_kept_until_a_manager_has_them() {
    let mut play = Play::obeying();
    let start = play.order(1, 1, 1, "r", Action::Start);
    play.event(Event::Disconnected { link: LinkId(1) });
    play.exit(start, Outcome::Exited(0), false);
    play.take();
    play.hello(2, 1, 1);
    play.seal(2, 1, false);
    assert_eq!(play.finished().map(|finished| finished.order), Some(start));
    play.hear(2, ToAgent::Forget { orders: vec![start] });
    play.event(Event::Disconnected { link: LinkId(2) });
    play.take();
    play.hello(3, 1, 1);
    play.seal(3, 1, false);
    assert_eq!(play.finished(), None);
}

#[test]
fn a_seal_that_is_being_stored_counts_already() {
    for (manager, epoch, run) in [(2, 2, 2), (1, 1, 2), (1, 0, 1)] {
        let mut play = Play::new();
        play.disk_works = false;
        play.hello(1, 1, 1);
        play.hello(2, manager, run);
        play.seal(1, 1, false);
        play.seal(2, epoch, false);
        assert!(play.sent(|message| matches!(message, FromAgent::Rejected(_))), "{manager} {epoch} {run}");
        play.event(Event::Stored { count: 1, error: None });
        assert_eq!((play.agent.sealed(), play.agent.obeyed), (Epoch(1), Some(LinkId(1))));
    }
}

#[test]
fn nothing_is_executed_that_could_not_be_stored() {
    let mut play = Play::obeying();
    play.disk_works = false;
    let order = play.order(1, 1, 1, "r", Action::Start);
    play.event(Event::Stored { count: play.stored + 1, error: Some("no space".to_owned()) });
    assert!(!play.ran(order));
    assert_eq!(play.refused(), Some(Refusal::NotStored("no space".to_owned())));
    assert!(play.agent.unfinished().is_empty());
}

#[test]
fn the_watchdog_is_fed_from_when_the_acknowledged_heartbeat_was_sent() {
    let mut play = Play::obeying();
    let sent = play.now.mono;
    let number = play.agent.heartbeats.last;
    play.wait(Duration::from_secs(5));
    play.take();
    play.hear(1, ToAgent::Acknowledge { number });
    assert_eq!(play.take(), [Effect::FeedWatchdogUntil(sent + Duration::from_secs(20))]);
    // Acknowledgements of an unsent or already acknowledged heartbeat have no effect.
    play.hear(1, ToAgent::Acknowledge { number: number + 100 });
    play.hear(1, ToAgent::Acknowledge { number });
    assert!(play.take().is_empty());
}

#[test]
fn what_was_started_is_remembered_until_it_is_stopped() {
    let asked = |play: &mut Play, epoch| {
        let probe = play.order(1, epoch, 9, "r", Action::Probe);
        play.exit(probe, Outcome::Exited(7), false);
        play.finished().unwrap().unstopped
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
        let mut play = Play::obeying();
        let mut orders = vec![play.order(1, 1, 1, "r", Action::Start)];
        play.exit(orders[0], start.clone(), false);
        if let Some(stop) = &stop {
            orders.push(play.order(1, 1, 2, "r", Action::Stop));
            play.exit(orders[1], stop.clone(), false);
        }
        assert_eq!(asked(&mut play, 1), unstopped, "{start} {stop:?}");
        // The answer is the same after the manager has acknowledged the results and the agent has restarted.
        play.hear(1, ToAgent::Forget { orders });
        let mut play = Play::after(play.disk, Vec::new(), 2);
        play.sealed(1, 2);
        assert_eq!(asked(&mut play, 2), unstopped, "{start} {stop:?}, restarted");
    }
}

#[test]
fn a_machine_goes_down_when_its_manager_has_stopped_what_is_there() {
    let exits = |play: &Play| play.effects.iter().any(|effect| matches!(effect, Effect::Exit));
    let mut play = Play::obeying();
    let started = play.order(1, 1, 1, "r", Action::Start);
    play.event(Event::Leave);
    assert!(play.sent(|message| *message == FromAgent::Leaving) && !exits(&play));
    play.exit(started, Outcome::Exited(0), false);
    play.take();
    // The agent refuses new starts but still executes stops.
    play.order(1, 1, 2, "r", Action::Start);
    assert_eq!(play.refused(), Some(Refusal::OtherRun));
    let stop = play.order(1, 1, 3, "r", Action::Stop);
    play.exit(stop, Outcome::Exited(0), false);
    play.wait(Duration::from_secs(100));
    assert!(!exits(&play), "the agent must wait for a connected manager without a timeout");
    play.hear(1, ToAgent::Leave);
    assert!(play.sent(|message| *message == FromAgent::Left) && !exits(&play));
    play.event(Event::Disconnected { link: LinkId(1) });
    assert!(exits(&play));

    // The agent waits only briefly for an absent manager, and not at all for one whose protocol has no
    // shutdown messages.
    let mut play = Play::obeying();
    play.event(Event::Disconnected { link: LinkId(1) });
    play.event(Event::Leave);
    assert!(!exits(&play) && play.agent.next_deadline() <= play.now.mono + Duration::from_secs(5));
    play.wait(Duration::from_secs(5));
    assert!(exits(&play));
    let mut play = Play::obeying();
    play.agent.sessions.values_mut().for_each(|session| session.speaks(1));
    play.event(Event::Leave);
    assert!(exits(&play) && !play.sent(|message| *message == FromAgent::Leaving));
}
