//! Restores that the mover gives back because their copies are cold.

use super::*;
use crate::recall::{DeferralCause, DeferredRestore};
use crate::report::{MoverReport, UsedArchives};
use crate::wire::client::write_report;

const LEASE: Duration = Duration::from_secs(60);

fn cold(n: u32) -> DeferredRestore {
    DeferredRestore {
        cookie: key(n).cookie,
        fid: key(n).fid,
        destination: "s3://bucket/fs".to_owned(),
        daily_limit_bytes: 100,
        location: "s3://bucket/fs/copy".to_owned(),
        bytes: 10,
        cause: DeferralCause::Cold,
    }
}

/// Returns a mover that is running the restores 1 and 2.
fn restoring() -> Fixture {
    let mut fixture = Fixture::ready(ShimConfig::default(), LEASE);
    fixture.dispatch(vec![item(Action::Restore, 1), item(Action::Restore, 2)]);
    fixture.take();
    fixture.take_effects();
    fixture
}

fn reconnects(fixture: &mut Fixture) -> bool {
    fixture.wait(Duration::from_secs(1));
    fixture.take_effects().iter().any(|effect| matches!(effect, Effect::Close { .. }))
}

#[test]
fn a_deferral_reaches_the_daemon_without_a_reconnect() {
    let mut fixture = restoring();
    fixture.shim.defer(fixture.now, cold(1));
    assert!(!fixture.shim.holds(&key(1)));

    let report = MoverReport { cold_restores: fixture.shim.take_deferrals(), ..MoverReport::default() };
    let mut bytes = Vec::new();
    write_report(&report, &mut bytes);
    let Message::Report(received) = parse_message(&bytes).unwrap() else { panic!("not a report") };
    assert_eq!(received.cold_restores, [cold(1)]);

    fixture.reply(&Reply::Report(UsedArchives::default()));
    assert!(!reconnects(&mut fixture) && fixture.shim.can_defer());
}

#[test]
fn an_older_daemon_gets_a_deferred_restore_back_by_a_reconnect() {
    for reply in [r#"{"command":"report","used_archive_ids":[]}"#, r#"{"command":"lease","serial":0}"#] {
        let mut fixture = restoring();
        fixture.shim.defer(fixture.now, cold(1));
        fixture.shim.take_deferrals();
        fixture.receive(reply.as_bytes());
        assert!(!fixture.shim.can_defer() && reconnects(&mut fixture), "{reply}");

        // Without a deferral, there is nothing to give back.
        let mut fixture = restoring();
        fixture.receive(reply.as_bytes());
        assert!(!fixture.shim.can_defer() && !reconnects(&mut fixture), "{reply}");
    }
}

#[test]
fn a_deferral_does_not_outlast_its_connection() {
    let mut fixture = restoring();
    fixture.shim.defer(fixture.now, cold(1));
    assert_eq!(fixture.reconnect(LEASE, Vec::new()), [2]);
    assert_eq!(fixture.shim.take_deferrals(), []);
}

#[test]
fn a_deferral_during_the_handshake_is_dropped_if_the_claim_is_refused() {
    let mut fixture = restoring();
    let conn = fixture.conn();
    fixture.feed(Event::Disconnected { conn, reason: "test" });
    fixture.wait(Duration::from_secs(6));
    fixture.connect();
    fixture.shim.defer(fixture.now, cold(1));
    fixture.shim.defer(fixture.now, cold(2));
    assert_eq!(fixture.shim.take_deferrals(), []);

    fixture.accept_handshake(LEASE, vec![key(1)]);
    assert_eq!(fixture.shim.take_deferrals(), [cold(2)]);
}
