//! Property test: connection failures never lose a request or a completion.

use proptest::prelude::*;

use super::*;

#[derive(Debug, Clone)]
enum Step {
    Work(u8),
    Take,
    Begin(u8),
    MoverCompletion(u8),
    Acknowledge,
    Lose,
    Wait(u16),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (1..4u8).prop_map(Step::Work),
        Just(Step::Take),
        any::<u8>().prop_map(Step::Begin),
        any::<u8>().prop_map(Step::MoverCompletion),
        Just(Step::Acknowledge),
        Just(Step::Lose),
        (0..8000u16).prop_map(Step::Wait),
    ]
}

proptest! {
    /// For any sequence of connection failures, each `ehlo` claims every request that the server considers
    /// running, and every completion reaches the server.
    #[test]
    fn no_request_or_completion_is_lost(steps in prop::collection::vec(step(), 1..200)) {
        let mut fixture = Fixture::ready(ShimConfig { eager: true, ..ShimConfig::default() }, Duration::ZERO);
        let mut dispatched = 0u32;
        let mut taken = Vec::new();
        let mut running = Vec::new();
        // Model of the server: the requests that it considers running, and the completions that it has not
        // acknowledged.
        let mut server_running = std::collections::BTreeSet::new();
        let mut unanswered = 0;
        let mut ended = std::collections::BTreeSet::new();
        for step in steps.into_iter().chain([Step::Lose, Step::Wait(9000), Step::Lose, Step::Wait(9000)]) {
            match step {
                Step::Work(n) if fixture.shim.is_ready() && fixture.unanswered > 0 => {
                    let items = (0..u32::from(n)).map(|i| item(Action::Archive, dispatched + i)).collect();
                    server_running.extend((0..u64::from(n)).map(|i| u64::from(dispatched) + i));
                    dispatched += u32::from(n);
                    fixture.work(items);
                }
                Step::Take => taken.extend(fixture.take()),
                Step::Begin(n) if !taken.is_empty() => {
                    let cookie = taken.remove(usize::from(n) % taken.len());
                    fixture.feed(Event::Begun { key: key(cookie as u32) });
                    running.push(cookie);
                }
                Step::MoverCompletion(n) if !running.is_empty() => {
                    let cookie = running.remove(usize::from(n) % running.len());
                    fixture.feed(Event::Ended(end(cookie as u32, 0)));
                    ended.insert(cookie);
                }
                Step::Acknowledge if fixture.shim.is_ready() && unanswered > 0 => {
                    unanswered -= 1;
                    fixture.reply(&Reply::Done);
                }
                Step::Lose if fixture.shim.is_ready() => {
                    let conn = fixture.conn();
                    fixture.feed(Event::Disconnected { conn, reason: "test" });
                    unanswered = 0;
                }
                Step::Wait(ms) => {
                    fixture.wait(Duration::from_millis(u64::from(ms)));
                    if fixture.effects.contains(&Effect::Resolve) {
                        fixture.feed(Event::Resolved { servers: 1 });
                    }
                    if fixture.effects.iter().any(|effect| matches!(effect, Effect::Connect { .. })) {
                        fixture.connect();
                        let ehlo = fixture.accept_handshake(Duration::ZERO, Vec::new());
                        let claims: std::collections::BTreeSet<u64> =
                            ehlo.hai_list.unwrap_or_default().iter().map(|item| item.cookie).collect();
                        prop_assert!(server_running.is_subset(&claims), "{server_running:?} {claims:?}");
                        server_running.extend(claims);
                    }
                }
                _ => {}
            }
            for (cookie, _) in fixture.dones() {
                prop_assert!(ended.contains(&cookie));
                server_running.remove(&cookie);
                unanswered += 1;
            }
        }
        prop_assert!(fixture.shim.is_ready());
        prop_assert!(ended.is_disjoint(&server_running), "{ended:?} {server_running:?}");
        prop_assert_eq!(fixture.shim.in_flight() + ended.len(), dispatched as usize);
    }
}
