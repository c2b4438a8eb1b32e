//! Peers that connect while the store is still being read.

use super::*;
use crate::dispatch::movers::EHLO_TWICE;

fn answered(effects: &[Effect], to: u64) -> bool {
    ehlo_reply(effects, to).is_some()
}

/// Returns a session that is reading its store and has `peers` connections.
fn begin(peers: u64) -> Session {
    let mut s = Session::new(config());
    s.core.read_store_first();
    (1..=peers).for_each(|conn| s.connect(conn));
    s
}

/// Recovers archive requests for these files, with their assigned movers.
fn read(s: &mut Session, requests: &[(u32, Option<&str>)]) {
    let stored =
        |oid: u32| ActionItem { timestamp: 1_795_217_000_000_000_000 + i64::from(oid), ..archive(oid, "") };
    assert_eq!(s.recover(requests.iter().map(|&(oid, mover)| (stored(oid), mover)).collect(), false), []);
}

fn ehlo(id: &str, list: Option<Vec<ActionItem>>, lease: bool) -> Message {
    let features = Features { lease, ..Default::default() };
    Message::Ehlo(Ehlo { id: Some(id.into()), hai_list: list, features, ..Ehlo::default() })
}

#[test]
fn a_mover_is_answered_immediately_and_gets_work_after_recovery() {
    let mut s = begin(1);
    assert!(answered(&s.message(1, ehlo("m0", None, false)), 1));
    assert_eq!(s.recv(1, ANY), [], "the recv must wait");
    read(&mut s, &[(2, None), (3, None)]);
    assert!(s.status(1, 4).contains("\"recovering\": 2"));
    read(&mut s, &[(4, None)]);
    assert_eq!(s.core.next_deadline(), None, "no timer may fire while the store is read");
    let effects = s.event(Event::RecoveryEnded);
    assert!(!answered(&effects, 1), "the ehlo must not be answered twice");
    assert_eq!(cookies(&effects, 1), [2, 3, 4]);
    assert!(!s.status(1, 4).contains("recovering"));
}

/// The claims of a C mover are evaluated against all stored requests, not only those loaded when it connects.
#[test]
fn claims_are_evaluated_after_recovery() {
    let mut s = begin(2);
    assert!(answered(&s.message(1, ehlo("m0", Some(vec![archive(1, "")]), false)), 1));
    assert!(answered(&s.message(2, ehlo("m1", Some(vec![archive(5, "")]), false)), 2));
    s.message(2, Message::Recv(ANY));
    read(&mut s, &[(1, Some("m0")), (2, Some("m0")), (5, Some("m0"))]);
    let effects = s.event(Event::RecoveryEnded);
    assert!(!answered(&effects, 1) && !answered(&effects, 2));
    // m0 keeps request 1. It did not claim 2 and 5, so they are requeued, and m1 then claims 5.
    assert_eq!(cookies(&effects, 2), [2]);
    s.done(2, 5, 5, 0);
    s.done(2, 2, 2, 0);
    s.done(1, 1, 1, 0);
    assert_eq!((s.core.counters().done[2], s.core.counters().running[2]), (3, 0));
}

/// A mover with our library is sent the requests that it must abandon, which are unknown until the store has
/// been read.
#[test]
fn a_mover_of_ours_with_claims_waits_for_its_answer() {
    let mut s = begin(3);
    assert!(answered(&s.message(1, ehlo("m0", Some(vec![]), true)), 1));
    assert!(!answered(&s.message(2, ehlo("m1", Some(vec![archive(1, "")]), true)), 2));
    read(&mut s, &[(1, Some("m2"))]);
    let effects = s.event(Event::RecoveryEnded);
    assert_eq!(ehlo_reply(&effects, 2).unwrap().refused, [key(1)]);
}

#[test]
fn a_second_connection_with_the_same_id_waits() {
    let mut s = begin(3);
    assert!(answered(&s.message(1, ehlo("m0", None, false)), 1));
    assert!(!answered(&s.message(2, ehlo("m0", None, false)), 2));
    let twice = s.message(1, ehlo("m0", None, false));
    assert!(matches!(&twice[..], [Effect::Reply { reply: Reply::Error { error: EHLO_TWICE, .. }, .. }]));
    s.event(Event::Disconnected { conn: ConnId(1) });
    assert!(!answered(&s.message(3, ehlo("m0", None, false)), 3));
    read(&mut s, &[(1, Some("m0"))]);
    let effects = s.event(Event::RecoveryEnded);
    assert!(answered(&effects, 2), "the second connection must succeed after the first has closed");
    assert!(
        effects.contains(&Effect::Probe { conn: ConnId(2) }),
        "the third connection must trigger a probe of the second: {effects:?}"
    );
}

#[test]
fn queued_requests_do_not_overtake_recovered_ones() {
    let mut s = begin(1);
    let queue =
        Message::Queue(Queue { items: Some(vec![archive(1, ""), archive(9, "")]), ..Queue::default() });
    assert!(!s.core.takes_now(&queue) && s.core.takes_now(&Message::Status { verbose: 4 }));
    assert_eq!(s.message(1, queue), []);
    read(&mut s, &[(1, None), (2, None)]);
    let effects = s.event(Event::RecoveryEnded);
    assert!(
        matches!(&effects[..], [Effect::Reply { reply: Reply::Queue { enqueued: 1, skipped: 1, .. }, .. }]),
        "{effects:?}"
    );
    s.mover(2, "m0");
    assert_eq!(s.work(2, ANY), [1, 2, 9]);
}
