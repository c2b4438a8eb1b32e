//! ARCHIVEs that were queued for long enough for their MDT to restart.

use super::*;

const ONE_ARCHIVE: Recv = limits(1, 0, 0);

/// Returns a session in which three ARCHIVEs have been queued for `seconds`, and no mover has requested work
/// yet.
fn queued_for(seconds: u64) -> Session {
    let mut s = Session::with_mover(HsmConfig { request_timeout: Duration::from_secs(86_400), ..asking() });
    s.lustre((1..=3).map(|oid| archive(oid, "")).collect());
    s.pass(seconds);
    s
}

#[test]
fn an_archive_that_its_mdt_has_forgotten_reaches_no_mover() {
    let mut s = queued_for(30);
    let effects = s.recv(1, ONE_ARCHIVE);
    assert_eq!((cookies(&effects, 1), keepalives(&effects)), (vec![], vec![1, 2, 3]));
    for oid in 1..=3 {
        assert_eq!(cookies(&s.alive(oid, ENOENT), 1), [0; 0]);
    }
    assert_eq!(s.core.counters().doubtful, 3);
}

#[test]
fn one_confirmation_covers_later_requests_for_ten_seconds() {
    let mut s = queued_for(1);
    s.lustre((4..=200).map(|oid| archive(oid, "")).collect());
    s.pass(30);
    let checked = keepalives(&s.recv(1, ANY));
    assert!(!checked.contains(&200));
    let mut sent = cookies(&s.alive(1, 0), 1);
    sent.extend(s.work(1, limits(200, 0, 0)));
    sent.extend(s.work(1, limits(200, 0, 0)));
    assert!(sent.contains(&200), "{sent:?}");

    s.lustre(vec![archive(300, "")]);
    s.pass(11);
    assert_eq!(keepalives(&s.recv(1, limits(400, 0, 0))), [300]);
}

#[test]
fn a_rejected_completion_has_young_requests_checked_too() {
    let mut s = queued_for(1);
    assert_eq!(s.work(1, ONE_ARCHIVE), [1]);
    s.message(1, Message::Unheard(Done { cookie: 1, dfid: fid(1), status: ENOENT }));
    let effects = s.recv(1, ONE_ARCHIVE);
    assert_eq!((cookies(&effects, 1), keepalives(&effects)), (vec![], vec![2, 3]));
}
