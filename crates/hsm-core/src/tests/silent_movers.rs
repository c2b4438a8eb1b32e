//! Movers that stay connected but stop renewing their lease, and movers that return requests.

use coordinatool_hsm_protocol::report::MoverReport;

use super::*;

/// Returns a session in which the mover `frozen` runs one request of each kind and waits for more. Mover m1
/// waits too.
fn working() -> Session {
    let mut s = Session::new(config());
    s.join(1, ours("frozen", None));
    s.lustre(vec![restore(1, ""), remove(2, ""), archive(3, "")]);
    assert_eq!(s.work(1, ANY), [1, 2, 3]);
    s.recv(1, ANY);
    s.mover(2, "m1");
    s
}

fn unresponsive(s: &Session) -> Vec<(String, u32)> {
    s.core.unresponsive_movers().into_iter().map(|mover| (mover.id, mover.removes)).collect()
}

fn renew(s: &mut Session) -> Vec<Effect> {
    s.message(1, Message::Lease { serial: 1 })
}

#[test]
fn a_silent_mover_is_reported_and_gets_no_work_until_it_renews() {
    let mut s = working();
    s.pass(40);
    assert_eq!(unresponsive(&s), []);
    s.pass(2);
    assert_eq!(unresponsive(&s), [("frozen".to_owned(), 1)]);
    assert_eq!(cookies(&s.lustre(vec![restore(4, "")]), 1), [0; 0]);

    assert_eq!(cookies(&renew(&mut s), 1), [4]);
    s.pass(40);
    assert_eq!((unresponsive(&s), s.core.counters().requeued), (vec![], 0));
}

#[test]
fn an_expired_lease_moves_archives_and_removes_only_if_old_copies_are_recoverable() {
    for (keeps_removed_copies, moved) in [(false, vec![1]), (true, vec![1, 2, 3])] {
        let mut s = working();
        s.message(
            1,
            Message::Report(Box::new(MoverReport { keeps_removed_copies, ..MoverReport::default() })),
        );
        s.recv(2, ANY);
        assert_eq!(cookies(&s.pass(60), 2), [0; 0], "the lease has not expired yet");
        assert_eq!(cookies(&s.pass(2), 2), moved);
        s.pass(3600);
        assert_eq!(unresponsive(&s), [("frozen".to_owned(), u32::from(!keeps_removed_copies))]);

        // The mover must not get a new lease without learning which requests it has lost.
        assert!(matches!(renew(&mut s)[..], [Effect::Close { conn: ConnId(1), .. }]));
        assert_eq!(renew(&mut s), []);
        s.disconnect(1);
        let claims = vec![restore(1, ""), remove(2, ""), archive(3, "")];
        let reply = ehlo_reply(&s.join(3, ours("frozen", Some(claims))), 3).unwrap();
        assert_eq!(reply.refused.iter().map(|key| key.cookie).collect::<Vec<_>>(), moved);

        s.lustre(vec![restore(4, "")]);
        assert_eq!((s.work(3, ANY), unresponsive(&s)), (vec![4], vec![]));
    }
}

#[test]
fn a_suspended_daemon_takes_no_request_from_a_mover_that_renews() {
    let mut s = working();
    s.now.mono += Duration::from_secs(300);
    assert_eq!(replies(&renew(&mut s), 1).len(), 1);
    s.pass(30);
    assert_eq!((unresponsive(&s), s.core.counters().requeued), (vec![], 0));
}

/// A mover returns a request after a temporary error of its archive, by reconnecting without a claim.
#[test]
fn any_number_of_returns_fails_no_request() {
    for request in [restore(1, ""), archive(1, ""), remove(1, "")] {
        let mut s = Session::new(asking());
        s.lustre(vec![request]);
        // The last round is later than `stranded_timeout` and every other limit.
        for (conn, seconds) in (1..).zip([1; 200].into_iter().chain([500; 600])) {
            let mut effects = [s.join(conn, ours("m0", None)), s.recv(conn, ANY)].concat();
            effects.extend(s.alive(1, 0));
            effects.extend(s.state(1, 0));
            assert_eq!(cookies(&effects, conn), [1], "round {conn}");

            effects.extend(s.disconnect(conn));
            effects.extend(s.pass(seconds));
            assert_eq!((completions(&effects), requested(&effects)), (vec![], vec![]));
            s.visible.clear();
        }
        assert_eq!((s.core.letter_counts(), s.core.missing_copies().count), ((0, 0), 0));
        assert_eq!((s.core.counters().quarantines, s.core.paused_archives()), (0, vec![]));
    }
}
