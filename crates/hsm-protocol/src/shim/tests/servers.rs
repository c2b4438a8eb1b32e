//! Tests of server selection and reconnect timing.

use super::*;

#[test]
fn servers_are_tried_in_turn_and_pauses_grow_to_five_seconds() {
    let mut fixture = Fixture::new(ShimConfig::default());
    assert_eq!(fixture.take_effects(), [Effect::Resolve]);
    fixture.feed(Event::Resolved { servers: 2 });
    let mut starts = Vec::new();
    for _ in 0..12 {
        let (conn, server) = fixture.attempt();
        starts.push((server, fixture.now.since(Mono(SECOND)).as_secs()));
        fixture.feed(Event::Disconnected { conn, reason: "refused" });
        while !fixture.effects.iter().any(|effect| matches!(effect, Effect::Connect { .. })) {
            if fixture.effects.contains(&Effect::Resolve) {
                fixture.effects.clear();
                fixture.feed(Event::Resolved { servers: 2 });
                continue;
            }
            fixture.now = fixture.shim.next_deadline().unwrap().max(fixture.now);
            fixture.feed(Event::Tick);
        }
    }
    let pairs: Vec<_> = starts.chunks(2).map(|pair| (pair[0].0, pair[1].0, pair[0].1, pair[1].1)).collect();
    assert_eq!(
        pairs,
        [(0, 1, 0, 0), (0, 1, 1, 1), (0, 1, 3, 3), (0, 1, 6, 6), (0, 1, 10, 10), (0, 1, 15, 15)]
    );
}

#[test]
fn names_that_cannot_be_resolved_are_tried_again() {
    let mut fixture = Fixture::new(ShimConfig::default());
    for _ in 0..3 {
        assert_eq!(fixture.take_effects(), [Effect::Resolve]);
        fixture.feed(Event::Resolved { servers: 0 });
        assert_eq!(fixture.take_effects(), []);
        fixture.now = fixture.shim.next_deadline().unwrap();
        fixture.feed(Event::Tick);
    }
}

#[test]
fn a_handshake_timeout_switches_to_the_next_server() {
    let mut fixture = Fixture::new(ShimConfig::default());
    fixture.feed(Event::Resolved { servers: 2 });
    let (conn, server) = fixture.connect();
    fixture.take_effects();
    fixture.wait(Duration::from_secs(2));
    assert_eq!((server, fixture.take_effects()), (0, vec![]));
    fixture.wait(Duration::from_secs(1));
    assert_eq!(
        fixture.take_effects(),
        [Effect::Close { conn }, Effect::Connect { conn: conn + 1, server: 1 }]
    );
}
