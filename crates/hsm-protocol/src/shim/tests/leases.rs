//! Tests of leases and refused requests.

use super::*;

#[test]
fn refused_requests_stop_and_may_come_back() {
    let mut fixture = Fixture::running(&[1, 2, 3]);
    fixture.dispatch(vec![item(Action::Archive, 4), item(Action::Archive, 5)]);
    // The server recorded this completion but its acknowledgement was lost, so it refuses the claim and the
    // mover discards the completion.
    fixture.feed(Event::Ended(end(3, 0)));
    fixture.reconnect(Duration::from_secs(60), vec![key(1), key(3), key(4)]);
    let refused: Vec<_> = fixture
        .effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Refused { key } => Some(key.cookie),
            _ => None,
        })
        .collect();
    assert_eq!(refused, [1, 4]);
    assert_eq!(fixture.dones(), []);
    assert!(!fixture.shim.holds(&key(1)) && fixture.shim.holds(&key(2)));
    assert_eq!(fixture.take(), [5]);
    // The result of the stopped attempt is not sent to the server.
    fixture.feed(Event::Ended(end(1, libc::ECANCELED)));
    assert_eq!(fixture.dones(), []);
    fixture.dispatch(vec![item(Action::Archive, 1)]);
    assert!(fixture.take_effects().contains(&Effect::Revived { key: key(1) }));
    assert_eq!(fixture.take(), [1]);
}

#[test]
fn the_lease_counts_from_the_send_time() {
    let lease = Duration::from_secs(60);
    let mut fixture = Fixture::new(ShimConfig::default());
    fixture.feed(Event::Resolved { servers: 1 });
    fixture.connect();
    let sent = fixture.now;
    fixture.now += Duration::from_secs(7);
    fixture.accept_handshake(lease, Vec::new());
    assert_eq!(fixture.shim.lease_until(), Some(sent + lease));
    fixture.sent();
    // The renewal is due a third of the lease after `ehlo` was sent.
    assert_eq!(fixture.shim.next_deadline(), Some(sent + Duration::from_secs(20)));
    fixture.wait(Duration::from_secs(13));
    let renewed = fixture.now;
    let [Message::Lease { serial }] = fixture.sent()[..] else { panic!("expected a lease renewal") };
    fixture.now += Duration::from_secs(10);
    fixture.reply(&Reply::Lease { serial: serial + 1, lease_ms: 60_000 });
    assert_eq!(fixture.shim.lease_until(), Some(sent + lease));
    fixture.reply(&Reply::Lease { serial, lease_ms: 60_000 });
    assert_eq!(fixture.shim.lease_until(), Some(renewed + lease));
}

#[test]
fn an_unconfirmed_renewal_reconnects_before_the_lease_expires() {
    let lease = Duration::from_secs(60);
    let mut fixture = Fixture::ready(ShimConfig::default(), lease);
    fixture.wait(Duration::from_secs(20));
    assert_eq!(fixture.sent().len(), 1);
    fixture.wait(Duration::from_secs(20));
    let effects = fixture.take_effects();
    assert!(effects.contains(&Effect::Close { conn: 1 }), "{effects:?}");
    assert!(fixture.shim.lease_until().unwrap() > fixture.now);
    // Connecting to a server without lease support clears the lease.
    fixture.wait(Duration::from_secs(6));
    fixture.feed(Event::Resolved { servers: 1 });
    fixture.effects.extend(effects);
    fixture.effects.retain(|effect| matches!(effect, Effect::Connect { .. }));
    fixture.connect();
    fixture.accept_handshake(Duration::ZERO, Vec::new());
    assert_eq!(fixture.shim.lease_until(), None);
}

/// Even with a very short lease, the mover renews at most ten times per second.
#[test]
fn a_tiny_lease_does_not_keep_the_mover_busy() {
    let mut fixture = Fixture::ready(ShimConfig::default(), Duration::from_millis(1));
    let mut renewals = 0;
    for _ in 0..1000 {
        fixture.wait(Duration::from_micros(100));
        let sent = fixture.sent();
        renewals += sent.len();
        for message in sent {
            let Message::Lease { serial } = message else { panic!("{message:?}") };
            fixture.reply(&Reply::Lease { serial, lease_ms: 1 });
        }
    }
    assert_eq!(renewals, 1);
    // The longest possible lease does not overflow.
    let fixture = Fixture::ready(ShimConfig::default(), Duration::from_millis(i64::MAX as u64));
    assert!(fixture.shim.lease_until().is_some());
}

#[test]
fn a_mover_that_is_archiving_announces_that_it_outlives_its_connection() {
    let notice = Message::Lease { serial: crate::message::RECONNECT_NOTICE };
    for (lease, running, is_announced) in [(60, &[1, 2][..], true), (60, &[1], false), (0, &[1, 2], false)] {
        let mut fixture = Fixture::ready(ShimConfig::default(), Duration::from_secs(lease));
        fixture.run(running);
        fixture.feed(Event::Abandoned { key: key(1) });
        fixture.wait(Duration::from_millis(500));

        assert_eq!(fixture.shim.conn(), None);
        assert_eq!(fixture.sent().last() == Some(&notice), is_announced, "{lease} {running:?}");
    }
}
