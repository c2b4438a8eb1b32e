//! The order of the archives and removes of one file.

use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_EXISTS};

use super::*;
use crate::config::{Limit, Limits};
use crate::mdt::RESUBMITTED_LENGTH;

const CLEAN: u32 = HS_EXISTS | HS_ARCHIVED;
const DIRTY: u32 = CLEAN | HS_DIRTY;

fn archive_of_file(cookie: u64) -> ActionItem {
    item(Action::Archive, 1, cookie, "tag=a")
}

fn remove_of_file(cookie: u64) -> ActionItem {
    item(Action::Remove, 1, cookie, "")
}

/// Answers the keepalive and the state query of a request for file 1.
fn answer(s: &mut Session, cookie: u64, alive: i32, states: u32) -> Vec<Effect> {
    let key = of_file(1, cookie);
    [s.alive(key, alive), s.answer_state(key, Ok(states)), s.pass_ms(1)].concat()
}

/// Returns a session in which mover m0 runs REMOVE 10 and waits for more work.
fn removing(config: HsmConfig) -> Session {
    let mut s = Session::with_mover(config);
    s.lustre(vec![remove_of_file(10)]);
    s.recv(1, ANY);
    assert_eq!(cookies(&answer(&mut s, 10, 0, CLEAN), 1), [10]);
    s.recv(1, ANY);
    s
}

fn report_forgotten_remove(s: &mut Session) {
    s.message(1, Message::Unheard(Done { cookie: 10, dfid: fid(1), status: ENOENT }));
    s.pass_ms(1);
}

/// Returns the new request that the MDT delivers for a resubmitted REMOVE of file 1.
fn resubmitted_as(cookie: u64) -> ActionItem {
    ActionItem { extent_length: RESUBMITTED_LENGTH, ..remove_of_file(cookie) }
}

#[test]
fn a_newer_archive_supersedes_a_waiting_remove_without_a_mover() {
    let mut s = Session::new(asking());
    s.lustre(vec![remove_of_file(10), archive_of_file(11)]);
    assert_eq!(completions(&answer(&mut s, 10, 0, DIRTY)), [(10, libc::ENOSYS)]);

    s.mover(1, "m0");
    s.recv(1, ANY);
    assert_eq!(cookies(&answer(&mut s, 11, 0, DIRTY), 1), [0; 0], "the MDT still has the REMOVE");
    s.ended(of_file(1, 10), 0);
    s.pass(2);
    assert_eq!(cookies(&answer(&mut s, 11, 0, DIRTY), 1), [11]);
}

#[test]
fn a_remove_from_the_store_is_superseded_in_either_order_of_arrival() {
    for requests in [[remove_of_file(10), archive_of_file(11)], [archive_of_file(11), remove_of_file(10)]] {
        let mut s = Session::new(asking());
        s.core.read_store_first();
        s.recover(requests.map(|item| (item, None)).into(), false);
        s.event(Event::RecoveryEnded);
        s.mover(1, "m0");
        assert_eq!(s.work(1, ANY), [0; 0]);

        let logged = Ok(Some(Action::Remove));
        s.mdt_reply(LustreAnswer::Logged { key: of_file(1, 10), number: u64::MAX, logged });
        assert_eq!(completions(&answer(&mut s, 10, 0, DIRTY)), [(10, libc::ENOSYS)]);
    }
}

#[test]
fn a_remove_for_another_archive_id_runs_first() {
    let mut s = Session::with_mover(asking());
    s.lustre(vec![ActionItem { archive_id: 2, ..remove_of_file(10) }, archive_of_file(11)]);
    assert_eq!(s.work(1, ANY), [0; 0]);
    assert_eq!(cookies(&answer(&mut s, 10, 0, DIRTY), 1), [10]);
}

#[test]
fn a_remove_waits_for_an_older_archive() {
    let mut s = Session::with_mover(config());
    s.lustre(vec![remove_of_file(11), archive_of_file(10)]);
    assert_eq!(s.work(1, ANY), [10]);
    s.done(1, 10, 1, 0);
    assert_eq!(s.work(1, ANY), [11]);
}

#[test]
fn an_archive_is_replaced_if_a_remove_has_cleared_the_flag_exists() {
    let mut s = removing(asking());
    s.lustre(vec![archive_of_file(11)]);
    s.done(1, 10, 1, 0);

    let effects = answer(&mut s, 11, 0, HS_DIRTY);
    assert_eq!((cookies(&effects, 1), completions(&effects)), (vec![], vec![]));
    assert_eq!(requested(&effects)[0].data, archive_of_file(11).data);
    assert_eq!(completions(&s.answer_request(of_file(1, 11), 0)), [(11, EALREADY)]);

    s.lustre(vec![archive_of_file(12)]);
    assert_eq!(cookies(&answer(&mut s, 12, 0, HS_EXISTS | HS_DIRTY), 1), [12]);
}

#[test]
fn an_archive_is_not_moved_behind_a_newer_remove() {
    let mut s = removing(asking());
    s.lustre(vec![archive_of_file(11), remove_of_file(12)]);
    s.done(1, 10, 1, 0);

    let effects = answer(&mut s, 11, 0, HS_DIRTY);
    assert_eq!((requested(&effects), completions(&effects)), (vec![], vec![(11, EALREADY)]));
}

#[test]
fn a_forgotten_remove_is_not_resubmitted_behind_a_newer_archive() {
    let mut s = removing(with_lustre());
    s.lustre(vec![archive_of_file(11)]);
    report_forgotten_remove(&mut s);
    assert_eq!(requested(&answer(&mut s, 10, ENOENT, DIRTY)), []);

    // The copy is gone, so the ARCHIVE is needed whatever the flags are.
    assert_eq!(cookies(&answer(&mut s, 11, 0, CLEAN), 1), [11]);
}

#[test]
fn a_resubmitted_remove_keeps_its_place_across_a_restart() {
    let mut s = removing(with_lustre());
    report_forgotten_remove(&mut s);
    assert_eq!(resubmitted_cookies(&answer(&mut s, 10, ENOENT, DIRTY)), [10]);
    s.answer_request(of_file(1, 10), 0);

    // The MDT had accepted this ARCHIVE before the resubmission. Its archive id does not matter.
    s.lustre(vec![ActionItem { archive_id: 2, ..archive_of_file(11) }]);
    assert_eq!(cookies(&answer(&mut s, 11, 0, DIRTY), 1), [11]);
    s.done(1, 11, 1, 0);

    let mut s = Session::with_records(with_lustre(), records(&s));
    s.mover(1, "m0");
    s.recv(1, ANY);

    // A resubmission whose reply was lost is repeated, so it can arrive twice.
    for cookie in [12, 13] {
        s.lustre(vec![resubmitted_as(cookie)]);
        assert_eq!(completions(&answer(&mut s, cookie, 0, CLEAN)), [(cookie, libc::ENOSYS)]);
    }

    s.lustre(vec![remove_of_file(14)]);
    assert_eq!(cookies(&answer(&mut s, 14, 0, CLEAN), 1), [14], "the user's next REMOVE must run");
}

#[test]
fn a_resubmitted_remove_is_superseded_by_an_archive_that_arrives_after_it() {
    let mut s = removing(with_lustre());
    report_forgotten_remove(&mut s);
    answer(&mut s, 10, ENOENT, DIRTY);
    s.answer_request(of_file(1, 10), 0);

    s.lustre(vec![resubmitted_as(12), archive_of_file(11)]);
    assert_eq!(completions(&answer(&mut s, 12, 0, DIRTY)), [(12, libc::ENOSYS)]);
}

#[test]
fn a_remove_that_only_a_mover_reports_is_resubmitted_only_if_the_mdt_logs_it() {
    for (logged, resubmissions) in [(None, vec![]), (Some(Action::Remove), vec![10])] {
        let mut s = Session::new(with_lustre());
        s.join(1, ours("frozen", Some(vec![remove_of_file(10)])));
        s.disconnect(1);
        s.join(2, ours("frozen", Some(Vec::new())));
        s.recv(2, ANY);
        assert_eq!(resubmissions_of_unknown_remove(&mut s, logged), resubmissions);
    }
}

#[test]
fn a_failed_remove_that_only_a_mover_reports_is_resubmitted_only_if_the_mdt_logs_it() {
    for (logged, resubmissions) in [(None, vec![]), (Some(Action::Remove), vec![10])] {
        let mut s = Session::new(with_lustre());
        s.join(1, ours("frozen", Some(vec![remove_of_file(10)])));
        s.done(1, 10, 1, ENOENT);
        assert_eq!(resubmissions_of_unknown_remove(&mut s, logged), resubmissions);
    }
}

/// Answers all queries about REMOVE 10: the MDT does not know the request, and the file has a copy.
fn resubmissions_of_unknown_remove(s: &mut Session, logged: Option<Action>) -> Vec<u64> {
    let mut effects = Vec::new();
    for _ in 0..4 {
        effects.extend(answer(s, 10, ENOENT, CLEAN));
        s.mdt_reply(LustreAnswer::Logged { key: of_file(1, 10), number: u64::MAX, logged: Ok(logged) });
        effects.extend(s.pass(30));
    }
    resubmitted_cookies(&effects)
}

#[test]
fn the_record_of_a_resubmitted_remove_is_read_in_its_first_format() {
    let since = Session::new(config()).now.wall.0;
    for (value, is_superseded) in [
        (format!("1 10 {since} true"), true),
        (format!("1 10 {since} false"), false),
        ("1 10 0 true".to_owned(), false),
        (format!("2 10 {since} true"), false),
        (String::new(), false),
    ] {
        let mut s = Session::with_records(asking(), vec![(format!("resubmitted/{}", fid(1)), value.clone())]);
        assert_eq!(!s.lustre(vec![resubmitted_as(12)]).is_empty(), is_superseded, "{value}");
    }
}

#[test]
fn a_failed_remove_is_not_retried_after_a_newer_archive() {
    let mut s = removing(HsmConfig { retry_limit: 3, ..asking() });
    s.done(1, 10, 1, EACCES);
    s.lustre(vec![archive_of_file(11)]);
    assert_eq!(cookies(&answer(&mut s, 11, 0, DIRTY), 1), [11]);
    assert_eq!(requested(&s.pass(600)), []);

    s.done(1, 11, 1, 0);
    assert_eq!(s.core.letter_counts(), (0, 0));
}

#[test]
fn a_remove_that_overlapped_a_newer_archive_leaves_the_copy_in_doubt() {
    let mut s = Session::with_two_movers(with_lustre());
    s.runs(archive_of_file(11));
    s.done(1, 11, 1, 0);
    s.join(3, ours("late", Some(vec![remove_of_file(10)])));
    s.message(3, Message::Unheard(Done { cookie: 10, dfid: fid(1), status: ENOENT }));

    assert_eq!((requested(&s.pass(5)), s.waiting(), s.core.letter_counts()), (vec![], 0, (1, 1)));
    assert!(s.core.file_activities(&[fid(1)]).unwrap()[0].copy_in_doubt);
}

#[test]
fn a_remove_with_a_lower_cookie_is_old_unless_the_mdt_has_restarted() {
    let clock = Session::new(config()).now.wall.0.unsigned_abs() / SECOND;
    for (archive, remove, is_old) in [
        (clock - 5_000, clock - 5_010, true),
        (clock + 90_000, clock + 89_990, true),
        (clock + 90_000, clock + 50, false),
    ] {
        let mut s = Session::with_mover(asking());
        s.runs(archive_of_file(archive));
        s.done(1, archive, 1, 0);
        s.pass(100);

        s.lustre(vec![remove_of_file(remove)]);
        s.recv(1, ANY);
        let effects = answer(&mut s, remove, 0, CLEAN);
        assert_eq!((cookies(&effects, 1).is_empty(), completions(&effects).len()), (is_old, is_old.into()));
    }
}

#[test]
fn an_archive_that_waits_for_a_restore_fills_no_limit() {
    let one = Limit { max: Some(1), ..Limit::default() };
    for limits in [
        Limits { movers: vec![("*".into(), one)], ..Limits::default() },
        Limits { hints: vec![("tag=".into(), None, one)], ..Limits::default() },
    ] {
        let mut s = Session::with_mover(HsmConfig { limits, ..config() });
        s.runs(archive_of_file(10));
        s.recv(1, ANY);
        assert_eq!(cookies(&s.lustre(vec![item(Action::Restore, 1, 11, "tag=a")]), 1), [11]);

        // The limit still applies to all other requests.
        s.done(1, 11, 1, 0);
        s.done(1, 10, 1, 0);
        s.lustre(vec![archive(2, "tag=a"), archive(3, "tag=a")]);
        assert_eq!(s.work(1, ANY), [2]);
    }
}
