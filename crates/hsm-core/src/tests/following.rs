//! Explanations are complete and correct: after any sequence of events, removing the reported obstacles one
//! by one completes every request.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::{Just, ProptestConfig, Strategy, prop};
use proptest::{prop_assert, prop_oneof, proptest};

use super::*;
use crate::config::{Limit, Limits, QuarantineConfig, Rate};
use crate::views::reason::Reason;

const MOVERS: usize = 4;

#[derive(Debug, Clone)]
enum Step {
    Lustre(Vec<(u8, u8, u8, u8)>),
    Cancel(u8),
    Connect(u8, bool),
    Disconnect(u8),
    Recv(u8, u8, bool),
    Done(u8, u8),
    Pass(u32),
    Lock(bool),
    Drain(u8, bool),
    Operator(u8),
    Reconfigure(u8),
}

fn step() -> impl Strategy<Value = Step> {
    let request = (0..3u8, 0..8u8, 0..8u8, 0..3u8);
    let mover = 0..MOVERS as u8;
    prop_oneof![
        6 => prop::collection::vec(request, 1..8).prop_map(Step::Lustre),
        1 => (0..40u8).prop_map(Step::Cancel),
        5 => (mover.clone(), proptest::bool::ANY).prop_map(|(mover, some)| Step::Connect(mover, some)),
        2 => mover.clone().prop_map(Step::Disconnect),
        8 => (mover.clone(), 0..4u8, proptest::bool::ANY)
            .prop_map(|(mover, most, small)| Step::Recv(mover, most, small)),
        6 => (mover.clone(),
              prop_oneof![3 => Just(0u8), 2 => Just(5), 1 => Just(2), 2 => Just(28), 1 => Just(13)])
            .prop_map(|(mover, errno)| Step::Done(mover, errno)),
        3 => (0..20_000u32).prop_map(Step::Pass),
        1 => proptest::bool::ANY.prop_map(Step::Lock),
        2 => (mover, proptest::bool::ANY).prop_map(|(mover, on)| Step::Drain(mover, on)),
        1 => (0..6u8).prop_map(Step::Operator),
        1 => (0..6u8).prop_map(Step::Reconfigure),
    ]
}

fn configured(number: u8) -> HsmConfig {
    let limit = |max| Limit { max, ..Limit::default() };
    let rate = Rate { count: 1, per: Duration::from_secs(2) };
    let limits = match number % 3 {
        1 => Limits {
            movers: vec![("m1".into(), limit(Some(1)))],
            hints: vec![("p=".into(), None, limit(Some(1)))],
            ..Limits::default()
        },
        2 => Limits {
            movers: vec![("*".into(), Limit { rate: Some(rate), ..limit(Some(3)) })],
            hints: vec![("p=".into(), Some("a".into()), Limit { rate: Some(rate), ..limit(None) })],
            ..Limits::default()
        },
        _ => Limits::default(),
    };
    HsmConfig {
        client_grace: Duration::from_secs(5),
        host_mappings: vec![any("tag=n0", &["m0"]), any("tag=n1", &["m1", "m2"])],
        batch: if number >= 3 { batch(3, Some(10), 1) } else { None },
        ask_lustre: number % 2 == 1,
        retry_limit: 1,
        retry_backoff: Duration::from_secs(1),
        quarantine: QuarantineConfig {
            errors: if number.is_multiple_of(2) { 2 } else { 0 },
            window: Duration::from_secs(20),
            time: Duration::from_secs(10),
        },
        limits,
        ..config()
    }
}

struct World {
    s: Session,
    conns: [Option<u64>; MOVERS],
    next_conn: u64,
    /// The requests that each mover runs, with their data FIDs.
    running: [BTreeMap<RequestKey, Fid>; MOVERS],
    known: BTreeSet<RequestKey>,
    cookie: u64,
}

impl World {
    fn new(number: u8) -> Self {
        let mut s = Session::new(configured(number));
        s.connect(1);
        Self {
            s,
            conns: [None; MOVERS],
            next_conn: 10,
            running: Default::default(),
            known: BTreeSet::new(),
            cookie: 100,
        }
    }

    /// Performs an action and simulates the reactions to its effects.
    fn play(&mut self, act: impl FnOnce(&mut Session) -> Vec<Effect>) {
        let effects = act(&mut self.s);
        self.absorb(effects);
    }

    /// Simulates how the movers and the MDT react to `effects`.
    fn absorb(&mut self, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Work { conn, list } => {
                    let Some(mover) = self.conns.iter().position(|of| *of == Some(conn.0)) else { continue };
                    for item in list.items {
                        if item.action == Action::Cancel {
                            if self.running[mover].remove(&item.key()).is_some() {
                                let cookie = item.cookie;
                                let dfid = item.dfid;
                                let done = Message::Done(Done { cookie, dfid, status: 125 });
                                self.play(|s| s.message(conn.0, done));
                            }
                        } else {
                            self.running[mover].insert(item.key(), item.dfid);
                        }
                    }
                }
                Effect::EndAtLustre { item, .. } => {
                    self.play(|s| s.ended(item.key(), 0));
                }
                Effect::AskLustre(call) => {
                    let more = match &call {
                        LustreCall::Request { item, .. } => {
                            self.cookie += 1;
                            let again = ActionItem { cookie: self.cookie, ..(**item).clone() };
                            self.known.insert(again.key());
                            self.play(|s| s.mdt_reply(call.answer(0)));
                            self.s.lustre(vec![again])
                        }
                        LustreCall::State { key, number } => self.s.mdt_reply(LustreAnswer::State {
                            key: *key,
                            number: *number,
                            state: Ok(FileState { states: lustreapi_sys::abi::HS_EXISTS, archive_id: 0 }),
                        }),
                        _ => self.s.mdt_reply(call.answer(0)),
                    };
                    self.absorb(more);
                }
                _ => {}
            }
        }
    }

    fn connect(&mut self, mover: usize, some: bool) {
        if self.conns[mover].is_some() {
            return;
        }
        self.next_conn += 1;
        self.conns[mover] = Some(self.next_conn);
        self.running[mover].clear();
        let ids: &[u32] = if some { &[1, 2] } else { &[] };
        let effects = self.s.mover_for(self.next_conn, &format!("m{mover}"), ids);
        self.absorb(effects);
    }

    fn disconnect(&mut self, mover: usize) {
        if let Some(conn) = self.conns[mover].take() {
            self.play(|s| s.disconnect(conn));
        }
    }

    /// Reconnects a mover without running requests, serving all archives.
    fn reconnect(&mut self, mover: usize) {
        self.disconnect(mover);
        self.connect(mover, false);
    }

    fn recv(&mut self, mover: usize, recv: Recv) {
        if let Some(conn) = self.conns[mover] {
            self.play(|s| s.recv(conn, recv));
        }
    }

    fn done(&mut self, mover: usize, status: i32) {
        let Some(conn) = self.conns[mover] else { return };
        if let Some((key, dfid)) = self.running[mover].pop_first() {
            let done = Message::Done(Done { cookie: key.cookie, dfid, status });
            self.play(|s| s.message(conn, done));
        }
    }

    fn pass_ms(&mut self, ms: u64) {
        // Advance in small steps, so that queries are answered in between.
        for _ in 0..ms.div_ceil(500) {
            self.play(|s| s.pass_ms(500));
        }
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Lustre(requests) => {
                let mut items = Vec::new();
                for &(action, oid, data, archive_id) in requests {
                    let action = [Action::Archive, Action::Restore, Action::Remove][usize::from(action)];
                    self.cookie += 1;
                    let long = format!("x,{}", "y".repeat(60));
                    let data =
                        ["", "tag=n0", "tag=n1", "p=a", "p=b", "tag=n1,p=a", "t=1", &long][usize::from(data)];
                    let archive_id = if action == Action::Remove { archive_id } else { archive_id.max(1) };
                    let new = item(action, u32::from(oid), self.cookie, data);
                    items.push(ActionItem { archive_id: archive_id.into(), ..new });
                }
                self.known.extend(items.iter().map(ActionItem::key));
                self.play(|s| s.lustre(items));
            }
            Step::Cancel(at) => {
                let key = self.known.iter().nth(usize::from(*at)).copied();
                if let Some(key) = key {
                    let cancel = ActionItem { fid: key.fid, ..item(Action::Cancel, 0, key.cookie, "") };
                    self.play(|s| s.lustre(vec![ActionItem { dfid: key.fid, ..cancel }]));
                }
            }
            Step::Connect(mover, some) => self.connect(usize::from(*mover), *some),
            Step::Disconnect(mover) => self.disconnect(usize::from(*mover)),
            Step::Recv(mover, most, small) => {
                let most = Some(u32::from(*most));
                let max_bytes = if *small { 180 } else { 4096 };
                let recv = Recv { max_archive: most, max_restore: most, max_remove: most, max_bytes };
                self.recv(usize::from(*mover), recv);
            }
            Step::Done(mover, errno) => self.done(usize::from(*mover), i32::from(*errno)),
            Step::Pass(ms) => self.pass_ms((*ms).into()),
            Step::Lock(on) => {
                self.play(|s| s.lock(1, if *on { Lock::Locked } else { Lock::Unlocked }));
            }
            Step::Drain(mover, on) => {
                let order = OperatorCommand::Drain { mover: format!("m{mover}"), on: *on };
                self.play(|s| s.order(order).1);
            }
            Step::Operator(what) => {
                let mover = Some(format!("m{what}"));
                let cancel = |select| OperatorCommand::Cancel { select, preview: false, examples: 1 };
                let order = match what {
                    0..=1 => cancel(Select { mover, ..Select::default() }),
                    2 => cancel(Select { hint: Some("p=a".into()), ..Select::default() }),
                    3 => OperatorCommand::Retry { select: Select::default() },
                    4 => OperatorCommand::Forget { select: Select { mover, ..Select::default() } },
                    _ => OperatorCommand::Release { mover: "m0".into() },
                };
                self.play(|s| s.order(order).1);
            }
            Step::Reconfigure(number) => {
                self.play(|s| s.reconfigure(configured(*number)));
            }
        }
    }

    fn mover(&self, name: &str) -> usize {
        name.strip_prefix('m').and_then(|number| number.parse().ok()).unwrap()
    }

    /// Removes one obstacle, using only the information in `reason`.
    fn remove(&mut self, reason: &Reason) {
        let wide = |world: &mut Self, mover: usize| {
            world.recv(mover, Recv { max_bytes: 1 << 16, ..ANY });
        };
        match reason {
            Reason::RemovesHeld => unreachable!("these coordinators have no failover term"),
            Reason::Locked { .. } => self.step(&Step::Lock(false)),
            Reason::NoMover { .. } => {
                // The connected movers serve other archives.
                let mover = self.conns.iter().position(Option::is_none).unwrap_or(3);
                self.reconnect(mover);
            }
            // Any mover that serves the archive helps, so the accompanying `NoMover` reason is enough.
            Reason::Refused { .. } => {}
            Reason::HostAbsent { mover, .. } | Reason::MoverAway { mover, .. } => {
                self.connect(self.mover(mover), false);
            }
            Reason::HostsAbsent { movers } => self.connect(self.mover(&movers[0]), false),
            Reason::NotServed { mover, .. } => {
                let mover = self.mover(mover);
                self.reconnect(mover);
            }
            Reason::Running { mover, .. }
            | Reason::FileBusy { mover, .. }
            | Reason::MoverFull { mover, .. }
            | Reason::OnTrial { mover }
            | Reason::BatchFull { mover, .. } => {
                let mover = self.mover(mover);
                if self.conns[mover].is_none() || self.running[mover].is_empty() {
                    // The mover's own limits are too low, so reconnect it without limits.
                    self.reconnect(mover);
                    return wide(self, mover);
                }
                // The mover may have to receive a cancel first.
                wide(self, mover);
                self.done(mover, 0);
                wide(self, mover);
            }
            Reason::MoverLimit { mover, until, .. } => match until {
                Some(until) => self.until(*until),
                None => self.done(self.mover(mover), 0),
            },
            Reason::Limit { until, .. } => match until {
                Some(until) => self.until(*until),
                None => {
                    (0..MOVERS).for_each(|mover| {
                        self.connect(mover, false);
                        self.done(mover, 0);
                    });
                    // A requeued request may be unable to run. The limit admits the next one a little later.
                    self.pass_ms(1000);
                }
            },
            Reason::ArchivePaused(paused) => {
                // Simulate an administrator who has freed space in the archive.
                self.play(|s| s.run_order(OperatorCommand::Resume { archive_id: paused.archive_id }));
            }
            Reason::Settling { until } | Reason::Quarantined { until, .. } => self.until(*until),
            Reason::TooLarge { .. } => {
                for mover in 0..MOVERS {
                    self.reconnect(mover);
                    wide(self, mover);
                }
            }
            Reason::Draining { mover } => {
                self.step(&Step::Drain(self.mover(mover) as u8, false));
            }
            Reason::MoverNotAsking { mover } => wide(self, self.mover(mover)),
            Reason::SlotHeld { mover, until, .. } => {
                let mover = self.mover(mover);
                wide(self, mover);
                self.done(mover, 0);
                match until {
                    Some(until) => self.until(*until),
                    None => self.pass_ms(1000),
                }
            }
            Reason::FileTurn { key } => {
                let next = self.s.core.explain(&Find::Request(*key)).remove(0);
                self.remove(&next.reasons[0]);
            }
            _ => self.pass_ms(1000),
        }
    }

    fn until(&mut self, until: Wall) {
        let left = until.0.saturating_sub(self.s.now.wall.0).max(0) as u64;
        self.pass_ms(left / 1_000_000 + 1);
    }

    fn follow(&mut self) {
        while let Some(key) = self.known.first().copied() {
            let mut path = Vec::new();
            while let Some(explanation) = self.s.core.explain(&Find::Request(key)).first().cloned() {
                assert!(!explanation.reasons.is_empty());
                path.push(format!("{:?} {:?}", explanation.request.state, explanation.reasons));
                assert!(
                    path.len() < 200,
                    "request {key} never completes:\n{}",
                    path[path.len() - 8..].join("\n")
                );
                // Removing any of the reported obstacles must help, so vary the choice.
                let at = path.len() % explanation.reasons.len();
                let reason = explanation.reasons[at].clone();
                self.remove(&reason);
            }
            self.known.remove(&key);
        }
        let counters = self.s.core.counters();
        assert_eq!((counters.pending, counters.running), ([0; 3], [0; 3]), "no requests may remain");
    }
}

/// The request's batch loses its slot on a mover whose buffer is too small, and gets a slot on a mover that
/// was already waiting.
#[test]
fn an_oversized_request_follows_its_batch_to_another_mover() {
    use Step::{Connect, Drain, Lustre, Recv};
    let mut world = World::new(4);
    for step in [
        Connect(0, false),
        Lustre(vec![(0, 0, 7, 0)]),
        Recv(0, 1, true),
        Connect(1, false),
        Recv(1, 1, false),
        Drain(0, true),
    ] {
        world.step(&step);
    }
    assert_eq!(world.running[1].len(), 1);
}

/// Runs 40 cases unless `PROPTEST_CASES` is set.
fn cases() -> ProptestConfig {
    let usual = ProptestConfig::default();
    let cases = if std::env::var_os("PROPTEST_CASES").is_some() { usual.cases } else { 40 };
    ProptestConfig { cases, max_shrink_iters: 300, failure_persistence: None, ..usual }
}

proptest! {
    #![proptest_config(cases())]

    #[test]
    fn following_explanations_completes_every_request(
        number in 0..6u8,
        steps in prop::collection::vec(step(), 1..60),
    ) {
        let mut world = World::new(number);
        for step in &steps {
            world.step(step);
            for key in &world.known {
                for explanation in world.s.core.explain(&Find::Request(*key)) {
                    prop_assert!(!explanation.reasons.is_empty());
                    prop_assert!(explanation.reasons != [Reason::NextStep], "{:?}", explanation);
                }
            }
        }
        world.follow();
    }
}
