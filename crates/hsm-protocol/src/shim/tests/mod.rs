//! Tests of the mover state machine against a mock server that uses the daemon's encoder and decoder.

mod completions;
mod deferrals;
mod failover;
mod leases;
mod properties;
mod servers;
mod work;

use std::time::Duration;

use coordinatool_base::time::Mono;
use lustreapi_sys::Fid;
use lustreapi_sys::hal::{ActionList, ItemLength};

use super::{Effect, Event, MoverCompletion, Shim, ShimConfig};
use crate::action::{Action, ActionItem, RequestKey};
use crate::message::{Done, Ehlo, EhloReply, Message, Reply, WorkList};
use crate::wire::{Decoder, Limits, parse_message, write_reply, write_work};

const SECOND: u64 = 1_000_000_000;

fn key(n: u32) -> RequestKey {
    RequestKey { cookie: u64::from(n), fid: Fid::new(0x2_0000_0402, n, 0) }
}

fn item(action: Action, n: u32) -> ActionItem {
    ActionItem {
        data: Box::from(&b"tag"[..]),
        timestamp: 1,
        ..ActionItem::new(action, key(n).fid, key(n).cookie, 1)
    }
}

fn end(n: u32, status: i32) -> MoverCompletion {
    MoverCompletion { key: key(n), dfid: key(n).fid, status, unheard: false, cancel: false }
}

/// Test fixture: a state machine, its clock and the effects that it has emitted.
struct Fixture {
    shim: Shim,
    now: Mono,
    effects: Vec<Effect>,
    decoder: Decoder,
    /// Number of `recv` messages on this connection that have no reply yet.
    unanswered: usize,
}

impl Fixture {
    fn new(config: ShimConfig) -> Self {
        let config = ShimConfig { client_id: String::new(), fsname: "testfs0".into(), ..config };
        let mut fixture = Self {
            shim: Shim::new(config),
            now: Mono(SECOND),
            effects: Vec::new(),
            decoder: Decoder::new(Limits::default()),
            unanswered: 0,
        };
        fixture.feed(Event::Tick);
        fixture
    }

    /// Returns a fixture that has completed the handshake with the given lease (zero for none).
    fn ready(config: ShimConfig, lease: Duration) -> Self {
        let mut fixture = Self::new(config);
        fixture.feed(Event::Resolved { servers: 1 });
        fixture.connect();
        fixture.accept_handshake(lease, Vec::new());
        fixture
    }

    /// Returns a connected fixture without a lease that is running these archive requests.
    fn running(numbers: &[u32]) -> Self {
        let mut fixture = Self::ready(ShimConfig::default(), Duration::ZERO);
        fixture.run(numbers);
        fixture
    }

    fn feed(&mut self, event: Event<'_>) {
        self.shim.handle(self.now, event, &mut self.effects);
    }

    fn wait(&mut self, time: Duration) {
        self.now += time;
        self.feed(Event::Tick);
    }

    /// Removes and returns the emitted effects, except log messages.
    fn take_effects(&mut self) -> Vec<Effect> {
        let effects = std::mem::take(&mut self.effects);
        effects.into_iter().filter(|effect| !matches!(effect, Effect::Log { .. })).collect()
    }

    /// Returns the connection id and server index of the pending connection attempt.
    fn attempt(&mut self) -> (u64, usize) {
        let effects = self.take_effects();
        let found = effects.iter().find_map(|effect| match effect {
            Effect::Connect { conn, server } => Some((*conn, *server)),
            _ => None,
        });
        found.unwrap_or_else(|| panic!("expected a Connect effect, got {effects:?}"))
    }

    /// Completes the pending connection attempt. Returns its connection id and server index.
    fn connect(&mut self) -> (u64, usize) {
        let (conn, server) = self.attempt();
        self.decoder = Decoder::new(Limits::default());
        self.unanswered = 0;
        self.feed(Event::Connected { conn });
        (conn, server)
    }

    fn conn(&self) -> u64 {
        self.shim.conn().unwrap()
    }

    /// Decodes and returns the messages that the mover has sent since the last call.
    fn sent(&mut self) -> Vec<Message> {
        for effect in self.take_effects() {
            if let Effect::Send { bytes, .. } = effect {
                self.decoder.push(&bytes);
            }
        }
        let mut messages = Vec::new();
        while let Some(object) = self.decoder.next_object().unwrap() {
            messages.push(parse_message(object).unwrap());
        }
        self.unanswered += recvs(&messages);
        messages
    }

    fn receive(&mut self, bytes: &[u8]) {
        let conn = self.conn();
        self.feed(Event::Received { conn, bytes });
    }

    fn reply(&mut self, reply: &Reply) {
        let mut bytes = Vec::new();
        write_reply(reply, &mut bytes);
        self.receive(&bytes);
    }

    fn accept_handshake(&mut self, lease: Duration, refused: Vec<RequestKey>) -> Ehlo {
        let ehlo = self.sent().into_iter().find_map(|message| match message {
            Message::Ehlo(ehlo) => Some(ehlo),
            _ => None,
        });
        let lease_ms = lease.as_millis() as u64;
        self.reply(&Reply::Ehlo(EhloReply { lease_ms, refused, leadership: None }));
        ehlo.unwrap()
    }

    fn work(&mut self, items: Vec<ActionItem>) {
        let mut bytes = Vec::new();
        let list = WorkList { archive_id: 1, flags: 0, items, binary_data: true };
        write_work(&list, "testfs0", &mut bytes);
        self.unanswered = self.unanswered.saturating_sub(1);
        self.receive(&bytes);
    }

    /// Simulates the copytool requesting work and the server dispatching `items`.
    fn dispatch(&mut self, items: Vec<ActionItem>) {
        self.feed(Event::WorkWanted);
        self.work(items);
    }

    /// Reads the next list as the copytool does, and returns its cookies in order.
    fn take(&mut self) -> Vec<u64> {
        let bytes = self.shim.take_list(self.now).unwrap_or_default();
        if bytes.is_empty() {
            return Vec::new();
        }
        ActionList::parse(&bytes).unwrap().items.iter().map(|item| item.cookie).collect()
    }

    /// Dispatches and begins these archive requests.
    fn run(&mut self, numbers: &[u32]) {
        self.dispatch(numbers.iter().map(|n| item(Action::Archive, *n)).collect());
        self.take();
        for n in numbers {
            self.feed(Event::Begun { key: key(*n) });
        }
    }

    /// Disconnects and reconnects. Returns the cookies claimed in the new `ehlo`.
    fn reconnect(&mut self, lease: Duration, refused: Vec<RequestKey>) -> Vec<u64> {
        let conn = self.conn();
        self.feed(Event::Disconnected { conn, reason: "test" });
        self.wait(Duration::from_secs(6));
        self.connect();
        let ehlo = self.accept_handshake(lease, refused);
        ehlo.hai_list.unwrap_or_default().iter().map(|item| item.cookie).collect()
    }

    fn dones(&mut self) -> Vec<(u64, i32)> {
        self.sent()
            .into_iter()
            .filter_map(|message| match message {
                Message::Done(Done { cookie, status, .. }) => Some((cookie, status)),
                _ => None,
            })
            .collect()
    }
}

fn recvs(messages: &[Message]) -> usize {
    messages.iter().filter(|message| matches!(message, Message::Recv(_))).count()
}
