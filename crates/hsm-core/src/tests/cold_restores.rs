//! Restores whose copies are in cold storage.

use coordinatool_hsm_protocol::recall::{DeferralCause, DeferredRestore, has_permit};
use coordinatool_hsm_protocol::report::MoverReport;
use libc::ENOMEDIUM;

use super::*;

const LIMIT_BYTES: u64 = 100;
const DAY_NANOS: i64 = 86_400 * SECOND as i64;

fn location(oid: u32) -> String {
    format!("s3://bucket/fs/{oid}")
}

fn cold(oid: u32, bytes: u64) -> DeferredRestore {
    DeferredRestore {
        cookie: oid.into(),
        fid: fid(oid),
        destination: "s3://bucket/fs".to_owned(),
        daily_limit_bytes: LIMIT_BYTES,
        location: location(oid),
        bytes,
        cause: DeferralCause::Cold,
    }
}

fn recalling(oid: u32) -> DeferredRestore {
    DeferredRestore { cause: DeferralCause::Recalling, ..cold(oid, 10) }
}

fn defer(s: &mut Session, conn: u64, restore: DeferredRestore) -> Vec<Effect> {
    let report = MoverReport { cold_restores: vec![restore], ..MoverReport::default() };
    s.message(conn, Message::Report(Box::new(report)))
}

/// Requests work, and returns the files of the reply, each with whether its recall is permitted.
fn permits(s: &mut Session, conn: u64) -> Vec<(u32, bool)> {
    let effects = s.recv(conn, ANY);
    let items = list(&effects, conn).map_or(&[][..], |list| &list.items);
    items.iter().map(|item| (item.fid.oid, has_permit(item, &location(item.fid.oid)))).collect()
}

/// Queues a new restore, and lets the mover on connection 1 report that its copy is in cold storage.
fn find_cold(s: &mut Session, restore_of_copy: DeferredRestore) {
    s.lustre(vec![restore(restore_of_copy.fid.oid, "")]);
    assert!(s.work(1, ANY).contains(&restore_of_copy.cookie));
    defer(s, 1, restore_of_copy);
}

fn reason_kinds(s: &Session, oid: u32) -> Vec<String> {
    let explanation = s.core.explain_for_api(&Find::Request(key(oid)), s.now).remove(0);
    explanation.reasons.into_iter().map(|reason| reason.kind).collect()
}

fn pass_midnight(s: &mut Session) {
    s.pass_ms((DAY_NANOS - s.now.wall.0 % DAY_NANOS) as u64 / 1_000_000 + 1);
}

#[test]
fn a_cold_restore_frees_its_slot_and_is_checked_until_it_succeeds() {
    let mut s = Session::with_mover(with_keepalives());
    find_cold(&mut s, cold(1, 10));
    assert_eq!(permits(&mut s, 1), [(1, true)]);
    defer(&mut s, 1, recalling(1));
    assert_eq!(reason_kinds(&s, 1), ["recall"]);
    assert_eq!(s.core.counters().running, [0; 3]);

    // A recall that takes five hours is counted once against the limit, and the checks become less frequent.
    let mut checks = 0;
    for _minute in 0..300 {
        let effects = s.pass(60);
        if !keepalives(&effects).is_empty() {
            s.alive(1, 0);
        }
        if reason_kinds(&s, 1) != ["recall"] {
            assert_eq!(s.work(1, ANY), [1]);
            defer(&mut s, 1, recalling(1));
            checks += 1;
        }
    }
    assert!((20..40).contains(&checks), "{checks}");
    assert!(keepalives(&s.visible).len() >= 150);
    assert_eq!(s.core.recalls(s.now).permitted, 1);

    s.pass(900);
    assert_eq!(s.work(1, ANY), [1]);
    s.done(1, 1, 1, 0);
    assert_eq!((s.waiting(), s.core.recalls(s.now).recalling), (0, 0));
    assert_eq!(completions(&s.visible), []);
}

#[test]
fn the_limit_holds_for_all_movers_and_after_a_restart() {
    let mut s = Session::with_two_movers(config());
    find_cold(&mut s, cold(1, 60));
    assert_eq!(permits(&mut s, 1), [(1, true)]);
    s.lustre(vec![restore(2, "")]);
    assert_eq!(permits(&mut s, 2), [(2, false)]);
    defer(&mut s, 2, cold(2, 60));
    assert_eq!(reason_kinds(&s, 2), ["recall_limit"]);

    let mut s = Session::with_records(config(), records(&s));
    s.mover(1, "m0");
    find_cold(&mut s, cold(2, 60));
    assert_eq!(reason_kinds(&s, 2), ["recall_limit"]);

    // Another destination has a limit of its own.
    find_cold(&mut s, DeferredRestore { destination: "s3://other/fs".to_owned(), ..cold(3, 60) });
    assert_eq!(permits(&mut s, 1), [(3, true)]);
}

#[test]
fn the_stored_sample_of_the_budget_is_read() {
    let (name, value) =
        include_str!("../../../../tests/data/formats/hsm-recalls-1.txt").split_once(' ').unwrap();
    let s = Session::with_records(config(), vec![(name.to_owned(), value.to_owned())]);
    assert_eq!(s.core.recalls(s.now).used_bytes, [("s3://bucket/fs".to_owned(), 60)]);
}

#[test]
fn a_new_day_serves_the_oldest_restore_first() {
    let mut s = Session::with_mover(config());
    find_cold(&mut s, cold(1, 100));
    assert_eq!(permits(&mut s, 1), [(1, true)]);
    find_cold(&mut s, cold(2, 95));
    find_cold(&mut s, cold(3, 10));
    assert_eq!(s.core.recalls(s.now).over_limit, 2);

    // The check of the younger restore ends first.
    pass_midnight(&mut s);
    assert_eq!(s.work(1, ANY).len(), 2);
    defer(&mut s, 1, cold(3, 10));
    defer(&mut s, 1, cold(2, 95));
    assert_eq!(reason_kinds(&s, 3), ["recall_limit"]);
    s.pass(2);
    assert_eq!(permits(&mut s, 1), [(2, true)]);
}

#[test]
fn a_permit_outlasts_a_failed_attempt_but_not_its_day() {
    let mut s = Session::with_mover(config());
    find_cold(&mut s, cold(1, 60));
    assert_eq!(permits(&mut s, 1), [(1, true)]);
    defer(&mut s, 1, cold(1, 60));
    s.pass(2);
    assert_eq!(permits(&mut s, 1), [(1, true)]);
    assert_eq!(s.core.recalls(s.now).permitted_bytes, 60);

    defer(&mut s, 1, cold(1, 60));
    pass_midnight(&mut s);
    assert_eq!(permits(&mut s, 1), [(1, false)]);
}

#[test]
fn a_clock_that_is_set_back_does_not_begin_a_day_twice() {
    let mut s = Session::with_mover(config());
    find_cold(&mut s, cold(1, 100));
    assert_eq!(permits(&mut s, 1), [(1, true)]);

    for (oid, step) in [(2, -DAY_NANOS), (3, DAY_NANOS), (4, -100 * DAY_NANOS)] {
        s.now.wall.0 += step;
        find_cold(&mut s, cold(oid, 1));
        assert_eq!(reason_kinds(&s, oid), ["recall_limit"]);
    }
}

#[test]
fn a_full_store_permits_no_recall() {
    let mut s = Session::with_mover(config());
    s.event(Event::StoreFull(true));
    find_cold(&mut s, cold(1, 10));
    s.pass(2);
    assert_eq!(permits(&mut s, 1), [(1, false)]);

    s.event(Event::StoreFull(false));
    defer(&mut s, 1, cold(1, 10));
    assert_eq!(permits(&mut s, 1), [(1, true)]);
}

#[test]
fn restore_ahead_starts_no_recall_but_waits_for_a_running_one() {
    let mut s = Session::with_mover(config());
    s.lustre(vec![restore(1, crate::restore_ahead::HINT), restore(2, crate::restore_ahead::HINT)]);
    assert_eq!(s.work(1, ANY), [1, 2]);

    assert_eq!(completions(&defer(&mut s, 1, cold(1, 10))), [(1, ENOMEDIUM)]);
    assert_eq!(completions(&defer(&mut s, 1, recalling(2))), []);
    assert_eq!(reason_kinds(&s, 2), ["recall"]);
    assert_eq!((s.core.recalls(s.now).permitted, s.core.dead_letters().len()), (0, 0));
}

#[test]
fn a_copy_above_the_whole_limit_is_a_failed_request_and_no_lost_data() {
    let mut s = Session::with_mover(config());
    find_cold(&mut s, cold(1, LIMIT_BYTES + 1));
    assert_eq!(completions(&s.visible), [(1, ENOMEDIUM)]);
    assert_eq!((s.core.dead_letters().len(), s.core.missing_copies().count), (1, 0));
}

#[test]
fn a_cancel_ends_the_wait_and_prevents_a_permit() {
    let mut s = Session::with_mover(config());
    find_cold(&mut s, recalling(1));
    s.lustre(vec![cancel(1)]);

    s.runs(restore(2, ""));
    s.lustre(vec![cancel(2)]);
    defer(&mut s, 1, cold(2, 10));
    assert_eq!(completions(&s.visible), [(1, ECANCELED), (2, ECANCELED)]);
    assert_eq!(s.core.recalls(s.now), crate::recalls::RecallSummary::default());
}

#[test]
fn only_the_mover_that_runs_a_restore_can_defer_it() {
    let mut s = Session::with_two_movers(config());
    s.runs(restore(1, ""));
    s.runs(archive(2, ""));
    defer(&mut s, 2, cold(1, 10));
    defer(&mut s, 1, cold(2, 10));
    defer(&mut s, 1, cold(3, 10));
    assert_eq!([s.why(1), s.why(2)], [["running"], ["running"]]);
}

#[test]
fn a_restore_waits_for_its_old_destination_without_a_slot_or_a_permit() {
    let mut s = Session::with_mover(config());
    let deferred = DeferredRestore::without_old_destination(key(1), "not mounted".to_owned());
    find_cold(&mut s, deferred.clone());

    // However long the outage lasts, its end is noticed within a minute.
    for _minute in 0..30 {
        assert_eq!(reason_kinds(&s, 1), ["old_destination"]);
        assert_eq!(s.core.counters().running, [0; 3]);
        assert_eq!(s.core.recalls(s.now), crate::recalls::RecallSummary::default());
        s.pass(60);
        assert_eq!(permits(&mut s, 1), [(1, false)]);
        defer(&mut s, 1, deferred.clone());
    }

    // The destination is back, and its copy is cold.
    s.pass(60);
    assert_eq!(permits(&mut s, 1), [(1, false)]);
    defer(&mut s, 1, cold(1, 10));
    assert_eq!((permits(&mut s, 1), s.core.recalls(s.now).recalling), (vec![(1, true)], 1));
    assert_eq!(completions(&s.visible), []);
}

#[test]
fn a_recall_that_has_expired_unread_is_counted_again() {
    let mut s = Session::with_mover(config());
    find_cold(&mut s, cold(1, 60));
    for cause in [DeferralCause::RecallStarted, DeferralCause::RecallStarted, DeferralCause::Recalling] {
        assert_eq!(permits(&mut s, 1), [(1, true)]);
        defer(&mut s, 1, DeferredRestore { cause, ..cold(1, 60) });
        s.pass(2);
    }

    assert_eq!(permits(&mut s, 1), [(1, false)]);
    defer(&mut s, 1, cold(1, 60));
    assert_eq!(reason_kinds(&s, 1), ["recall_limit"]);
}
