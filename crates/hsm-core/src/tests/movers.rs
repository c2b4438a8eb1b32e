//! Connections, mover ids, grace periods, leases and the ownership of requests.

use super::*;

fn leased(id: &str, items: Vec<ActionItem>) -> Ehlo {
    let features = Features { binary_data: true, lease: true, ..Features::default() };
    Ehlo { id: Some(id.into()), hai_list: Some(items), features, ..Ehlo::default() }
}

/// In the C coordinatool, a half-open connection keeps its mover's id, so the mover cannot reconnect.
#[test]
fn a_second_connection_takes_over_when_the_first_is_dead() {
    let mut s = Session::with_mover(config());
    s.lustre(vec![archive(1, ""), archive(2, "")]);
    assert_eq!(s.work(1, limits(1, 0, 0)), [1]);
    s.connect(2);
    let claim = || Ehlo { id: Some("m0".into()), hai_list: Some(vec![archive(1, "")]), ..Ehlo::default() };
    assert_eq!(s.ehlo(2, claim()), [Effect::Probe { conn: ConnId(1) }]);
    // A third connection is refused immediately, and the second cannot repeat its `ehlo`.
    s.connect(3);
    let taken = Some(("ehlo", 17, "id already used by another client"));
    assert_eq!(error(&s.ehlo(3, claim()), 3), taken);
    assert_eq!(error(&s.ehlo(2, claim()), 2), Some(("ehlo", 22, "Client cannot send EHLO twice")));
    let text = "Client must send EHLO first and not already be in RECV";
    assert_eq!(error(&s.recv(2, ANY), 2), Some(("recv", 22, text)));
    let effects = s.disconnect(1);
    assert!(ehlo_reply(&effects, 2).is_some());
    assert_eq!(s.work(2, limits(1, 0, 0)), [0; 0], "the mover is still running the first request");
    assert_eq!(cookies(&s.done(2, 1, 1, 0), 2), [2]);
    // If the existing connection is alive, the new one gets EEXIST (17) after 3 s and may try again.
    assert_eq!(s.ehlo(3, claim()), [Effect::Probe { conn: ConnId(2) }]);
    assert_eq!(s.pass_ms(2999), []);
    assert_eq!(error(&s.pass_ms(1), 3), taken);
    assert_eq!(s.ehlo(3, claim()), [Effect::Probe { conn: ConnId(2) }]);
    // The new connection closes during the probe.
    assert_eq!(s.disconnect(3), []);
    assert_eq!(s.pass(5), []);
}

/// In the C coordinatool, `done` has no ownership check, so it completes other movers' requests and a counter
/// wraps to 4294967295.
#[test]
fn only_the_owner_completes_a_request() {
    let mut s = Session::with_two_movers(config());
    s.lustre(vec![archive(1, ""), archive(2, "")]);
    assert_eq!(s.work(1, limits(1, 0, 0)), [1]);
    for (conn, cookie, oid) in [(2, 1, 1), (1, 2, 2), (1, 7, 7)] {
        assert_eq!(s.done(conn, cookie, oid, 0), [Effect::Reply { conn: ConnId(conn), reply: Reply::Done }]);
    }
    let counters = s.core.counters();
    assert_eq!((counters.foreign_dones, counters.running[2], counters.pending[2]), (3, 1, 1));
    s.done(1, 1, 1, 0);
    // Send a duplicate `done`.
    s.done(1, 1, 1, 0);
    let counters = s.core.counters();
    assert_eq!((counters.done[2], counters.ended, counters.running[2]), (1, 1, 0));
}

/// In the C coordinatool, a request stays running forever if its cookie is at least 2^32, or at least 2^31
/// and sign-extended.
#[test]
fn truncated_cookies_of_c_movers_are_understood() {
    let cases = [
        (0xf_692f_08f6u64, 0x692f_08f6u64),
        (0xf_f92f_08f6, 0xffff_ffff_f92f_08f6),
        (0x9000_0000, 0xffff_ffff_9000_0000),
    ];
    for (cookie, sent) in cases {
        for dfid in [1, 50] {
            let mut s = Session::with_two_movers(config());
            s.runs(ActionItem { dfid: fid(dfid), ..item(Action::Archive, 1, cookie, "") });
            s.done(2, sent, dfid, 0);
            assert_eq!(s.core.counters().running[2], 1, "another mover must not complete the request");
            s.done(1, sent, dfid, 0);
            assert_eq!(s.core.counters().done[2], 1, "{cookie:#x} as {sent:#x}");
        }
    }
}

/// `done` may use the data FID of a repeated delivery.
#[test]
fn a_later_data_fid_is_an_alias() {
    let mut s = Session::with_mover(config());
    s.runs(restore(1, ""));
    s.lustre(vec![ActionItem { dfid: fid(60), ..restore(1, "") }]);
    s.done(1, 1, 60, 0);
    assert_eq!(s.core.counters().done[0], 1);
}

/// In the C coordinatool, a reconnect loses `current_*`, so the mover gets twice its maximum and a counter
/// drops to -16.
#[test]
fn limits_hold_across_reconnects() {
    let mut s = Session::with_mover(config());
    s.lustre((1..=6).map(|oid| archive(oid, "")).collect());
    assert_eq!(s.work(1, limits(3, 0, 0)), [1, 2, 3]);
    s.disconnect(1);
    s.mover_with(2, "m0", vec![archive(1, ""), archive(2, ""), archive(3, "")]);
    assert_eq!(s.work(2, limits(3, 0, 0)), [0; 0]);
    assert_eq!(cookies(&s.done(2, 2, 2, 0), 2), [4]);
    let client = &s.clients(2)[0];
    assert_eq!((&client["current_archive"], &client["done_archive"]), (&3.into(), &1.into()));
}

#[test]
fn unclaimed_requests_of_a_reconnected_mover_are_requeued() {
    for hai_list in [None, Some(Vec::new())] {
        let mut s = Session::with_mover(config());
        s.lustre((1..=4).map(|oid| archive(oid, "")).collect());
        assert_eq!(s.work(1, limits(3, 0, 0)), [1, 2, 3]);
        s.disconnect(1);
        s.join(2, Ehlo { id: Some("m0".into()), hai_list, ..Ehlo::default() });
        assert_eq!(s.work(2, ANY), [4, 1, 2, 3]);
        assert_eq!(s.core.counters().requeued, 3);
    }
}

#[test]
fn a_mover_may_claim_unknown_requests() {
    let mut s = Session::new(config());
    let stranger = ActionItem { timestamp: 1_700_000_000_000_000_000, ..archive(1, "tag=a") };
    let nowhere = ActionItem { archive_id: 0, ..archive(2, "") };
    s.mover_with(1, "m0", vec![stranger.clone(), nowhere]);
    let want = [StoreOp::Put(stranger), StoreOp::Assign { key: key(1), mover: "m0".into() }];
    assert_eq!(s.store, want);
    s.done(1, 1, 1, 0);
    assert_eq!(s.core.counters().done[2], 1);
    // A claim does not revive a completed request, as it does in the C version.
    s.disconnect(1);
    s.mover_with(2, "m0", vec![archive(1, "tag=a")]);
    assert_eq!(s.core.counters().running, [0; 3]);
}

/// Regression test from the simulator: two movers ran two restores of one file.
#[test]
fn a_claim_waits_for_another_request_of_its_file() {
    let second = || item(Action::Archive, 1, 9, "");
    for known in [true, false] {
        let mut s = Session::with_mover(config());
        s.runs(archive(1, ""));
        if known {
            s.lustre(vec![second()]);
        }
        let reply = ehlo_reply(&s.join(2, leased("m1", vec![second()])), 2).unwrap();
        assert_eq!(reply.refused, [second().key()]);
        assert_eq!(s.core.counters().running, [0, 0, 1]);
        // The refused request is kept. A mover without lease support cannot be stopped, so its claim is
        // accepted.
        s.mover_with(3, "m2", vec![second()]);
        assert_eq!(s.core.counters().running, [0, 0, 2]);
    }
}

/// The daemon has lost its store, and so has dispatched the file's next ARCHIVE while the mover was away.
#[test]
fn a_claim_to_an_overtaken_archive_is_refused() {
    for is_known in [true, false] {
        let mut s = Session::with_mover(config());
        s.runs(item(Action::Archive, 1, 9, ""));
        s.done(1, 9, 1, 0);
        s.pass(1);
        if is_known {
            s.lustre(vec![archive(1, "")]);
        }

        let reply = ehlo_reply(&s.join(2, leased("m1", vec![archive(1, ""), archive(2, "")])), 2).unwrap();
        assert_eq!(reply.refused, [key(1)], "{is_known}");
        assert_eq!(s.work(2, ANY), [1], "the refused request must stay in the queue");
    }
}

#[test]
fn an_earlier_archive_of_the_file_does_not_prevent_a_claim() {
    let mut s = Session::with_mover(config());
    let second = || item(Action::Archive, 1, 9, "");
    s.runs(archive(1, ""));
    s.done(1, 1, 1, 0);
    s.runs(second());
    s.disconnect(1);
    s.pass(601);

    assert_eq!(ehlo_reply(&s.join(2, leased("m0", vec![second()])), 2).unwrap().refused, []);
}

#[test]
fn a_claim_to_the_request_of_another_mover_is_refused() {
    let mut s = Session::with_mover(config());
    s.lustre(vec![archive(1, ""), archive(2, "")]);
    assert_eq!(s.work(1, limits(1, 0, 0)), [1]);
    let reply = ehlo_reply(&s.join(2, leased("m1", vec![archive(1, ""), archive(2, "")])), 2).unwrap();
    assert_eq!(reply, EhloReply { lease_ms: 60_000, refused: vec![key(1)], leadership: None });
    assert_eq!(s.core.counters().running[2], 2, "the claim to the queued request must succeed");
    // A C mover cannot be notified of the refusal, so its `done` is ignored.
    let effects = s.mover_with(3, "m2", vec![archive(1, "")]);
    assert_eq!(ehlo_reply(&effects, 3).unwrap(), EhloReply::default());
    s.done(3, 1, 1, 0);
    assert_eq!(s.core.counters().foreign_dones, 1);
}

/// In the C coordinatool, a grace period under 1 s becomes 1 s, and the wall clock is used.
#[test]
fn grace_is_exact_and_on_the_monotonic_clock() {
    let mut s = Session::with_two_movers(HsmConfig { client_grace: Duration::from_millis(250), ..config() });
    s.runs(archive(1, ""));
    assert_eq!(s.work(2, ANY), [0; 0]);
    s.disconnect(1);
    s.now.wall = Wall(s.now.wall.0 + 3_600_000_000_000);
    assert_eq!(s.pass_ms(249), []);
    assert_eq!(cookies(&s.pass_ms(1), 2), [1]);
    assert_eq!(s.clients(2).len(), 1, "the expired mover must be removed");
}

/// A mover that has lost only its connection to the coordinator may keep working until its lease expires.
#[test]
fn work_of_a_leased_mover_waits_for_the_lease() {
    for id in [Some("m0".to_owned()), None] {
        let mut s = Session::new(HsmConfig {
            client_grace: Duration::from_secs(10),
            lease: Duration::from_secs(10),
            ..config()
        });
        s.join(1, Ehlo { id: id.clone(), ..leased("", Vec::new()) });
        s.mover(2, "m1");
        s.runs(archive(1, ""));
        assert_eq!(s.work(2, ANY), [0; 0]);
        s.pass(8);
        let effects = s.message(1, Message::Lease { serial: 7 });
        assert_eq!(replies(&effects, 1), [&Reply::Lease { serial: 7, lease_ms: 10_000 }]);
        s.pass_ms(10);
        s.disconnect(1);
        assert_eq!(s.pass(10), [], "{id:?}");
        assert_eq!(cookies(&s.pass(1), 2), [1], "{id:?}");
    }
}

#[test]
fn an_anonymous_mover_gets_no_grace_period() {
    let mut s = Session::new(config());
    s.join(1, Ehlo::default());
    s.lustre((1..=3).map(|oid| archive(oid, "")).collect());
    assert_eq!(s.work(1, limits(2, 0, 0)), [1, 2]);
    s.disconnect(1);
    s.join(2, Ehlo::default());
    assert_eq!(s.work(2, ANY), [3, 1, 2]);
    assert_eq!(s.clients(2).len(), 1);
    assert!(!s.store.iter().any(|op| matches!(op, StoreOp::Assign { .. })));
}

/// A large number of requests is requeued in slices without losing any.
#[test]
fn many_requests_are_requeued_in_slices() {
    let mut s = Session::with_mover(HsmConfig { client_grace: Duration::from_secs(1), ..config() });
    s.lustre((1..=3000).map(|oid| archive(oid, "")).collect());
    for _ in 0..30 {
        s.recv(1, ANY);
    }
    assert_eq!(s.core.counters().running[2], 3000);
    s.disconnect(1);
    s.now.mono += Duration::from_secs(1);
    s.event(Event::Tick);
    let after = s.core.counters().running[2];
    assert!((1..3000).contains(&after), "{after} left after one step");
    // A mover that reconnects in the middle keeps the remaining requests that it claims.
    s.mover_with(2, "m0", vec![archive(3000, "")]);
    s.pass(1);
    assert_eq!(s.core.counters().running[2], 1);
    assert_eq!(s.core.counters().pending[2], 2999);
}

#[test]
fn redelivery_runs_a_failed_attempt_again() {
    let cases = [(0, 0), (5, 1)];
    for (status, pending) in cases {
        let mut s = Session::with_mover(config());
        s.runs(archive(1, ""));
        s.lustre(vec![archive(1, "")]);
        s.done(1, 1, 1, status);
        assert_eq!(s.core.counters().pending[2], pending);
        assert_eq!(s.core.counters().running[2], 0);
    }
}

/// While the daemon is stopped, a mover gives up one connection after another. They all wait in the listen
/// queue.
#[test]
fn abandoned_connections_of_one_mover_are_not_reported_as_duplicate_ids() {
    let mut s = Session::with_mover(config());
    s.mover(2, "m0");
    s.mover(3, "m0");
    // The daemon is stopped again before it has read that the connections are closed.
    s.now.mono += Duration::from_secs(120);
    (1..=3).for_each(|conn| drop(s.disconnect(conn)));
    assert!(ehlo_reply(&s.mover(4, "m0"), 4).is_some());
    s.pass(10);
    assert_eq!(s.core.refused_movers(s.now), []);

    s.mover(5, "m0");
    s.pass(10);
    assert_eq!(s.core.refused_movers(s.now).len(), 1, "a second live copytool is still reported");
}
