//! Restores and removes whose copy a mover does not find.

use libc::EBADMSG;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_RELEASED};

use super::*;

/// Creates a session with the movers m1, m2, ... on the connections 1, 2, ... They use our library and are
/// waiting for work.
fn site(movers: u32) -> Session {
    let mut s = Session::new(with_lustre());
    for number in 1..=movers {
        add_mover(&mut s, number);
    }
    s
}

fn add_mover(s: &mut Session, number: u32) -> Vec<Effect> {
    s.join(number.into(), ours(&format!("m{number}"), None));
    s.recv(number.into(), ANY)
}

/// Returns the only connection to which these effects send work, and lets that mover request more.
#[track_caller]
fn taker(s: &mut Session, effects: &[Effect]) -> u64 {
    let takers: Vec<u64> = (1..=9).filter(|&conn| !cookies(effects, conn).is_empty()).collect();
    assert_eq!(takers.len(), 1, "{effects:?}");
    s.recv(takers[0], ANY);
    takers[0]
}

fn withhold(s: &mut Session, conn: u64, oid: u32, status: i32) -> Vec<Effect> {
    s.message(conn, Message::Withheld(Done { cookie: oid.into(), dfid: fid(oid), status }))
}

fn still_released(s: &mut Session, key: RequestKey) -> Vec<Effect> {
    s.mdt_reply(LustreAnswer::Released { key, number: u64::MAX, released: Ok(Some("dir/file".to_owned())) })
}

fn lost_and_unconfirmed(s: &Session) -> (u64, u64) {
    (s.core.missing_copies().count, s.core.unconfirmed_copies().count)
}

fn drain(s: &mut Session, mover: &str, on: bool) -> Vec<Effect> {
    s.run_order(OperatorCommand::Drain { mover: mover.into(), on })
}

#[test]
fn a_copy_is_lost_only_after_every_mover_has_tried() {
    for status in [ENOENT, EBADMSG] {
        let mut s = site(3);
        let mut effects = s.lustre(vec![restore(1, "")]);
        let mut tried = Vec::new();
        for _ in 0..3 {
            assert_eq!(completions(&effects), [], "readers keep waiting");
            let conn = taker(&mut s, &effects);
            tried.push(conn);
            effects = withhold(&mut s, conn, 1, status);
        }
        tried.sort_unstable();
        assert_eq!((tried, completions(&effects)), (vec![1, 2, 3], vec![(1, status)]));
        still_released(&mut s, key(1));
        assert_eq!(lost_and_unconfirmed(&s), (1, 0));
        assert_eq!(s.core.counters().quarantines, 0);
    }
}

#[test]
fn a_restore_from_another_archive_ends_the_report_of_a_lost_copy() {
    let mut s = site(1);
    for oid in [1, 2] {
        let effects = s.lustre(vec![restore(oid, "")]);
        let conn = taker(&mut s, &effects);
        withhold(&mut s, conn, oid, ENOENT);
        still_released(&mut s, key(oid));
    }
    assert_eq!(lost_and_unconfirmed(&s), (2, 0));

    let effects = s.lustre(vec![ActionItem { archive_id: 2, ..item(Action::Restore, 1, 7, "") }]);
    let conn = taker(&mut s, &effects);
    s.done(conn, 7, 1, 0);
    let failed: Vec<_> = s.core.dead_letters().iter().map(|failed| failed.key.fid).collect();
    assert_eq!((failed, lost_and_unconfirmed(&s)), (vec![fid(2)], (1, 0)));
}

#[test]
fn a_restore_that_the_mdt_has_forgotten_says_nothing_about_its_copy() {
    let mut s = site(1);
    s.lustre(vec![restore(1, "")]);
    s.message(1, Message::Unheard(Done { cookie: 1, dfid: fid(1), status: ENOENT }));
    for _ in 0..10 {
        s.pass(2);
        s.alive(1, ENOENT);
        s.state(1, HS_ARCHIVED | HS_RELEASED);
    }
    assert!(!calls(&s.visible).any(|call| matches!(call, LustreCall::Released { .. })));

    // The MDT has finished its restart.
    s.lustre(vec![restore(1, "")]);
    assert_eq!((s.work(1, ANY), s.core.letter_counts()), (vec![1], (0, 0)));
}

#[test]
fn a_restore_that_a_restarted_mdt_has_sent_again_is_repeated_before_its_copy_is_lost() {
    let mut s = site(1);
    let effects = s.lustre(vec![restore(1, "")]);
    taker(&mut s, &effects);
    s.lustre(vec![restore(1, "")]);

    let effects = withhold(&mut s, 1, 1, ENOENT);
    assert_eq!((completions(&effects), cookies(&effects, 1)), (vec![], vec![1]), "readers keep waiting");
    assert_eq!(s.core.letter_counts(), (0, 0));

    assert_eq!(completions(&withhold(&mut s, 1, 1, ENOENT)), [(1, ENOENT)]);
    still_released(&mut s, key(1));
    assert_eq!(lost_and_unconfirmed(&s), (1, 0));
}

#[test]
fn a_mover_that_has_just_reconnected_is_tried_before_a_copy_is_lost() {
    let mut s = site(2);
    let effects = s.lustre(vec![restore(1, "")]);
    let first = taker(&mut s, &effects);
    let other = 3 - first;
    s.disconnect(other);
    s.join(5, ours(&format!("m{other}"), None));

    assert_eq!(completions(&withhold(&mut s, first, 1, ENOENT)), [], "readers keep waiting");
    assert_eq!(s.work(5, ANY), [1]);
}

/// The C library reports the error to the MDT, so the restore must be resubmitted.
#[test]
fn a_restore_that_failed_at_the_mdt_is_submitted_again_for_another_mover() {
    let mut s = site(2);
    let effects = s.lustre(vec![restore(1, "")]);
    let first = taker(&mut s, &effects);
    s.done(first, 1, 1, ENOENT);
    for _ in 0..2 {
        assert_eq!(keepalives(&s.pass(1)), [1]);
        s.alive(1, ENOENT);
    }
    still_released(&mut s, key(1));
    assert_eq!((resubmitted_cookies(&s.pass(1)), lost_and_unconfirmed(&s)), (vec![1], (0, 0)));
    s.answer_request(1, 0);
    // The first mover has waited longer when the second one reconnects, and would be preferred.
    let second = 3 - first;
    s.disconnect(second);
    add_mover(&mut s, second as u32);
    let effects = s.lustre(vec![item(Action::Restore, 1, 50, "")]);
    assert_eq!(taker(&mut s, &effects), second);
    s.done(second, 50, 1, 0);
    assert_eq!(s.core.counters().letters, 0);
}

#[test]
fn a_mover_that_misses_three_copies_is_put_into_quarantine() {
    let mut s = site(1);
    let effects = s.lustre((1..=6).map(|oid| restore(oid, "")).collect());
    taker(&mut s, &effects);
    add_mover(&mut s, 2);
    for oid in 1..=6 {
        let effects = withhold(&mut s, 1, oid, ENOENT);
        assert_eq!(taker(&mut s, &effects), 2);
    }
    for oid in 1..=3 {
        assert_eq!(s.core.counters().quarantines, 0);
        s.done(2, oid.into(), oid, 0);
    }
    assert_eq!(s.core.counters().quarantines, 1);
    let effects = s.lustre(vec![archive(7, "")]);
    assert_eq!(taker(&mut s, &effects), 2);

    // Misses that the mover reported before its quarantine ended do not count against it.
    s.run_order(OperatorCommand::Release { mover: "m1".into() });
    (4..=6).for_each(|oid| drop(s.done(2, oid.into(), oid, 0)));
    assert_eq!(s.core.counters().quarantines, 1);
}

#[test]
fn a_quarantine_for_missed_copies_survives_restarts_without_quarantine_errors() {
    let mut s = site(1);
    assert_eq!(with_lustre().quarantine.errors, 0);
    let effects = s.lustre((1..=3).map(|oid| restore(oid, "")).collect());
    taker(&mut s, &effects);
    add_mover(&mut s, 2);
    for oid in 1..=3 {
        let effects = withhold(&mut s, 1, oid, ENOENT);
        assert_eq!(taker(&mut s, &effects), 2);
    }
    for oid in 1..=3 {
        s.done(2, oid.into(), oid, 0);
    }

    let quarantines = records(&s).into_iter().filter(|(name, _)| name.starts_with("quarantine/"));
    let mut s = Session::with_records(with_lustre(), quarantines.collect());
    s.lustre(vec![archive(9, "")]);
    s.mover(1, "m1");
    assert_eq!(s.work(1, ANY), [0; 0]);
    assert_eq!(s.why(9), ["quarantined"]);
}

/// Returns a session in which m1 has found no copy of file 1 while m2 is drained.
fn with_unconfirmed_copy() -> Session {
    let mut s = site(2);
    drain(&mut s, "m2", true);
    let effects = s.lustre(vec![restore(1, "")]);
    assert_eq!(taker(&mut s, &effects), 1);
    assert_eq!(completions(&withhold(&mut s, 1, 1, ENOENT)), [(1, ENOENT)]);
    s.ended(1, 0);
    still_released(&mut s, key(1));
    assert_eq!(lost_and_unconfirmed(&s), (0, 1));
    s
}

#[test]
fn the_search_continues_when_an_untried_mover_is_available_again() {
    let mut s = with_unconfirmed_copy();
    assert_eq!(resubmitted_cookies(&s.pass(60)), [0; 0]);
    s.message(2, Message::Lease { serial: 1 });
    drain(&mut s, "m2", false);
    assert_eq!(resubmitted_cookies(&s.pass(1)), [1]);
    let effects = s.lustre(vec![item(Action::Restore, 1, 50, "")]);
    assert_eq!(taker(&mut s, &effects), 2);
}

#[test]
fn the_search_survives_a_restart_of_the_daemon() {
    let letters =
        records(&with_unconfirmed_copy()).into_iter().filter(|(name, _)| name.starts_with("letter/"));
    let mut s = Session::with_records(with_lustre(), letters.collect());
    add_mover(&mut s, 1);
    assert_eq!((resubmitted_cookies(&s.pass(1)), lost_and_unconfirmed(&s)), (vec![], (0, 1)));
    add_mover(&mut s, 2);
    assert_eq!(resubmitted_cookies(&s.pass(1)), [1]);
}

#[test]
fn a_copy_is_lost_when_the_last_untried_mover_is_gone_and_a_new_mover_is_still_tried() {
    let mut s = with_unconfirmed_copy();
    s.disconnect(2);
    assert_eq!(lost_and_unconfirmed(&s), (0, 1));
    s.pass(700);
    assert_eq!(lost_and_unconfirmed(&s), (1, 0));
    add_mover(&mut s, 3);
    assert_eq!(resubmitted_cookies(&s.pass(1)), [1]);
    assert_eq!(lost_and_unconfirmed(&s), (0, 0));
    s.answer_request(1, 0);
    let effects = s.lustre(vec![item(Action::Restore, 1, 50, "")]);
    assert_eq!(taker(&mut s, &effects), 3);
    s.done(3, 50, 1, 0);
    assert_eq!(lost_and_unconfirmed(&s), (0, 0));
}

#[test]
fn a_request_does_not_wait_for_a_chosen_mover_that_is_drained() {
    let mut s = site(1);
    let effects = s.lustre(vec![restore(1, "")]);
    taker(&mut s, &effects);
    // m2 is busy and requests no more work.
    s.lustre(vec![ActionItem { archive_id: 2, ..restore(2, "") }]);
    s.lustre(vec![ActionItem { archive_id: 2, ..restore(3, "") }]);
    assert_eq!(cookies(&add_mover(&mut s, 2), 2), [3]);
    s.recv(1, ANY);
    assert_eq!(cookies(&withhold(&mut s, 1, 1, ENOENT), 1), [0; 0]);
    assert_eq!(cookies(&drain(&mut s, "m2", true), 1), [1]);
}

#[test]
fn movers_that_cannot_restore_from_the_archive_are_not_waited_for() {
    let mut s = site(1);
    s.mover_for(2, "other-archive", &[2]);
    s.recv(2, ANY);
    s.mover(3, "archives-only");
    s.recv(3, limits(5, 0, 0));
    s.lustre(vec![restore(1, "")]);
    withhold(&mut s, 1, 1, ENOENT);
    still_released(&mut s, key(1));
    assert_eq!(lost_and_unconfirmed(&s), (1, 0));
}

#[test]
fn a_cancelled_restore_whose_error_was_withheld_is_ended_at_the_mdt() {
    let mut s = site(2);
    let effects = s.lustre(vec![restore(1, "")]);
    let conn = taker(&mut s, &effects);
    s.lustre(vec![cancel(1)]);
    assert_eq!(completions(&withhold(&mut s, conn, 1, ENOENT)), [(1, ECANCELED)]);
    assert_eq!(s.waiting(), 0);
}

#[test]
fn a_remove_is_tried_once_on_every_mover() {
    let mut s = site(3);
    let mut tried = Vec::new();
    for cookie in [10, 11, 12] {
        let key = of_file(1, cookie);
        s.lustre(vec![item(Action::Remove, 1, cookie, "")]);
        s.alive(key, 0);
        let effects = s.state(key, HS_ARCHIVED);
        let conn = taker(&mut s, &effects);
        tried.push(conn);
        s.done(conn, cookie, 1, ENOENT);
        if cookie < 12 {
            s.pass(1);
            s.state(key, HS_ARCHIVED);
            assert_eq!(resubmitted_cookies(&s.pass(1)), [cookie]);
            s.answer_request(key, 0);
        }
    }
    tried.sort_unstable();
    assert_eq!((tried, s.waiting(), s.core.counters().letters), (vec![1, 2, 3], 0, 0));
}

#[test]
fn a_remove_is_not_repeated_on_movers_that_were_tried_before_the_last_one_was_drained() {
    let mut s = site(3);
    let mut untried = vec![1, 2, 3];
    for cookie in [10, 11, 12] {
        let key = of_file(1, cookie);
        if cookie == 12 {
            drain(&mut s, &format!("m{}", untried[0]), true);
        }
        s.lustre(vec![item(Action::Remove, 1, cookie, "")]);
        s.alive(key, 0);
        let effects = s.state(key, HS_ARCHIVED);
        let conn = taker(&mut s, &effects);
        untried.retain(|other| *other != conn);
        s.done(conn, cookie, 1, ENOENT);
        s.pass(1);
        s.state(key, HS_ARCHIVED);
        let expected: &[u64] = if cookie < 12 { &[cookie] } else { &[] };
        assert_eq!(resubmitted_cookies(&s.pass(1)), expected);
        s.answer_request(key, 0);
    }
}
