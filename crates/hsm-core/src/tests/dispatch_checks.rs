//! Pre-dispatch checks: the queries that are sent to the MDTs, and the effects of their replies.

use lustreapi_sys::abi::{HS_ARCHIVED, HS_EXISTS, HS_RELEASED};

use super::*;

/// Returns a session in which a mover waits for the REMOVE of file 1, whose check is in progress.
fn with_pending_check() -> Session {
    let mut s = Session::with_mover(asking());
    s.lustre(vec![remove(1, "")]);
    s.recv(1, ANY);
    s
}

#[test]
fn a_remove_is_sent_once_the_mdt_has_confirmed_it() {
    let mut s = Session::with_mover(asking());
    assert_eq!(questions(&s.lustre(vec![remove(1, "")])), [], "no check starts before a mover requests work");
    let effects = s.recv(1, ANY);
    assert_eq!(questions(&effects), [("alive", 1), ("state", 1)]);
    assert_eq!(cookies(&effects, 1), [0; 0]);
    assert_eq!(cookies(&s.alive(1, 0), 1), [0; 0], "the check needs both replies");
    assert_eq!(cookies(&s.state(1, HS_ARCHIVED), 1), [1]);
    assert_eq!(s.core.counters().asking, 0);
}

#[test]
fn a_remove_of_a_released_file_fails() {
    let mut s = Session::with_mover(asking());
    s.lustre(vec![remove(1, ""), remove(2, "")]);
    s.recv(1, ANY);
    s.state(1, HS_ARCHIVED | HS_RELEASED);
    let effects = s.alive(1, 0);
    assert_eq!(completions(&effects), [(1, EBUSY)]);
    assert_eq!(cookies(&effects, 1), [0; 0]);
    assert!(s.store.contains(&StoreOp::Remove { key: key(1) }), "the refused request must leave the store");
    s.alive(2, 0);
    assert_eq!(
        cookies(&s.answer_state(2, Err(ENOENT)), 1),
        [2],
        "the REMOVE for a deleted file must be dispatched"
    );
    s.ended(1, 0);
    let counters = s.core.counters();
    assert_eq!((counters.refused_removes, counters.done_cancel), (1, 0));
}

#[test]
fn the_second_restore_of_a_file_is_sent_only_if_the_file_is_still_released() {
    let state = |states| Ok(FileState { states: states | HS_EXISTS | HS_ARCHIVED, archive_id: 1 });
    for (reply, sent, ended) in [
        (state(HS_RELEASED), vec![100], vec![]),
        (state(0), vec![], vec![(100, ECANCELED)]),
        (Err(EIO), vec![], vec![]),
    ] {
        let mut s = Session::with_mover(asking());
        s.lustre(vec![restore(1, ""), item(Action::Restore, 1, 100, "")]);
        assert_eq!(s.work(1, ANY), [1]);
        s.recv(1, ANY);
        assert_eq!(questions(&s.done(1, 1, 1, 0)), [("state", 100)]);

        let effects = s.file_state(of_file(1, 100), reply);
        assert_eq!((cookies(&effects, 1), completions(&effects)), (sent, ended), "{reply:?}");
    }
}

#[test]
fn requests_are_not_checked_without_lustre() {
    let mut s = Session::with_mover(config());
    s.lustre(vec![remove(1, "")]);
    let effects = s.recv(1, ANY);
    assert_eq!((questions(&effects), cookies(&effects, 1)), (vec![], vec![1]));
}

#[test]
fn an_unanswered_check_delays_only_its_own_request() {
    let mut s = Session::with_mover(asking());
    s.lustre(vec![remove(1, ""), remove(2, ""), archive(3, ""), restore(4, "")]);
    assert_eq!(s.work(1, ANY), [4, 3], "restores and archives need no check");
    assert_eq!(questions(&s.recv(1, ANY)), [], "open queries must not be repeated");
    s.alive(1, EAGAIN);
    s.answer_state(1, Err(EAGAIN));
    s.alive(2, 0);
    assert_eq!(cookies(&s.state(2, 0), 1), [2], "the other REMOVE must proceed");
    s.recv(1, ANY);
    assert_eq!(questions(&s.pass(1)), [("alive", 1), ("state", 1)], "the queries must be repeated");
    s.alive(1, EAGAIN);
    s.state(1, 0);
    assert_eq!(questions(&s.pass_ms(1900)), [], "the second retry must wait longer");
    assert_eq!(questions(&s.pass_ms(200)), [("alive", 1), ("state", 1)]);
    s.alive(1, 0);
    assert_eq!(cookies(&s.state(1, 0), 1), [1]);
}

#[test]
fn unanswered_queries_are_repeated() {
    let mut s = with_pending_check();
    s.state(1, 0);
    assert_eq!(questions(&s.pass(599)), []);
    assert_eq!(questions(&s.pass(2)), [("alive", 1), ("state", 1)]);
    assert_eq!(cookies(&s.alive(1, 0), 1), [0; 0], "the earlier file state is stale");
    assert_eq!(cookies(&s.state(1, 0), 1), [1]);
}

#[test]
fn check_results_expire() {
    for (seconds, sent) in [(9, true), (11, false)] {
        let mut s = Session::with_mover(asking());
        s.lustre(vec![remove(1, ""), remove(2, "")]);
        s.recv(1, limits(0, 0, 1));
        for oid in [1, 2] {
            s.alive(oid, 0);
            s.state(oid, 0);
        }
        s.pass(seconds);
        s.done(1, 1, 1, 0);
        let effects = s.recv(1, limits(0, 0, 1));
        assert_eq!(cookies(&effects, 1), if sent { vec![2] } else { vec![] }, "after {seconds} s");
        assert_eq!(questions(&effects).is_empty(), sent);
        if !sent {
            s.state(2, HS_RELEASED);
            assert_eq!(completions(&s.alive(2, 0)), [(2, EBUSY)]);
        }
    }
}

/// Requests are checked in advance, so that the MDT's latency does not limit throughput.
#[test]
fn removes_are_checked_in_advance() {
    let mut s = Session::with_mover(asking());
    s.lustre((1..=200).map(|oid| remove(oid, "")).collect());
    let effects = s.recv(1, limits(0, 0, 4));
    assert_eq!(questions(&effects).len(), 2 * 64, "only part of the queue is checked in advance");
    for oid in 1..=64 {
        s.alive(oid, 0);
        s.state(oid, 0);
    }
    let mut sent = vec![1];
    sent.extend(s.work(1, limits(0, 0, 4)));
    for done in 1..=60 {
        s.done(1, done, done as u32, 0);
        let work = s.work(1, limits(0, 0, 4));
        assert!(!work.is_empty(), "the remove after {done} had to wait");
        sent.extend(work);
    }
    assert_eq!(sent, (1..=64).collect::<Vec<u64>>(), "removes must be dispatched in order");
    assert!(questions(&s.visible).len() > 2 * 100, "checks must continue ahead of dispatch");
}

#[test]
fn a_request_can_be_cancelled_during_its_check() {
    let mut s = with_pending_check();
    s.state(1, 0);
    assert_eq!(completions(&s.alive(1, ECANCELED)), [(1, ECANCELED)]);

    s.lustre(vec![remove(2, "")]);
    s.lustre(vec![cancel(2)]);
    assert_eq!(cookies(&s.alive(2, 0), 1), [0; 0]);
    s.state(2, 0);
    assert_eq!(s.core.counters().pending, [0; 3]);
}

/// The request is not dispatched. Its investigation decides later whether it is resubmitted.
#[test]
fn a_remove_that_its_mdt_does_not_know_is_not_sent() {
    let mut s = with_pending_check();
    s.state(1, 0);
    let effects = s.alive(1, ENOENT);
    assert_eq!(cookies(&effects, 1), [0; 0]);
    assert_eq!(completions(&effects), []);
    assert_eq!(s.core.counters().doubtful, 1);
}

/// No mover has requested work yet, and a keepalive finds that the MDT does not know the duplicate.
#[test]
fn a_duplicate_of_a_completed_request_is_never_resubmitted() {
    let mut s = Session::with_mover(asking());
    s.runs(archive(1, ""));
    s.done(1, 1, 1, 0);
    s.lustre(vec![archive(1, ""), archive(2, "")]);
    s.alive(1, ENOENT);
    s.alive(2, ENOENT);
    let counters = s.core.counters();
    assert_eq!(
        (counters.late_deliveries, counters.doubtful),
        (1, 1),
        "only the duplicate is dropped; the new request is investigated"
    );
}

/// An archive whose completion was lost waits behind a newer remove. It may run afterwards only if the MDT
/// still knows it.
#[test]
fn an_archive_older_than_a_remove_runs_only_if_the_mdt_knows_it() {
    for known in [true, false] {
        let mut s = Session::with_mover(asking());
        s.lustre(vec![item(Action::Remove, 1, 3, "")]);
        assert_eq!(s.work(1, ANY), [0; 0]);
        s.alive(of_file(1, 3), 0);
        assert_eq!(cookies(&s.state(of_file(1, 3), HS_ARCHIVED), 1), [3]);
        s.lustre(vec![item(Action::Archive, 1, 2, "")]);
        s.done(1, 3, 1, 0);
        assert_eq!(s.work(1, ANY), [0; 0], "{known}");
        s.state(of_file(1, 2), 0);
        let effects = s.alive(of_file(1, 2), if known { 0 } else { ENOENT });
        assert_eq!(cookies(&effects, 1), if known { vec![2] } else { vec![] });
        assert_eq!(s.waiting(), 0, "{known}");
        assert_eq!(s.core.counters().doubtful, 0, "{known}");
    }
}

#[test]
fn a_restore_needs_no_check_and_does_not_wait_for_an_archive() {
    let mut s = Session::with_mover(asking());
    s.runs(archive(1, ""));
    s.lustre(vec![item(Action::Restore, 1, 2, "")]);
    let effects = s.recv(1, ANY);
    assert_eq!((questions(&effects), cookies(&effects, 1)), (vec![], vec![2]));
}

#[test]
fn a_duplicate_of_a_completed_request_runs_only_if_the_mdt_knows_it() {
    type Make = fn(u32, &str) -> ActionItem;
    for (make, released, errno, sent) in [
        (remove as Make, false, ENOENT, false),
        (archive, false, ENOENT, false),
        (archive, false, 0, true),
        (restore, true, 0, true),
        (restore, true, ENOENT, false),
        (restore, false, ENOENT, false),
    ] {
        let mut s = Session::with_mover(asking());
        s.lustre(vec![make(1, "")]);
        s.recv(1, ANY);
        s.alive(1, 0);
        s.state(1, 0);
        s.done(1, 1, 1, 0);
        s.recv(1, ANY);
        let effects = s.lustre(vec![make(1, "")]);
        assert_eq!(cookies(&effects, 1), [0; 0]);
        assert!(questions(&effects).contains(&("alive", 1)));
        s.state(1, if released { HS_RELEASED } else { 0 });
        let effects = s.alive(1, errno);
        assert_eq!(cookies(&effects, 1), if sent { vec![1] } else { vec![] });
        let waits = released && !sent;
        let counters = s.core.counters();
        assert_eq!(counters.pending.iter().sum::<u64>(), u64::from(waits));
        assert_eq!(counters.late_deliveries, u64::from(!sent && !waits));
    }
}

#[test]
fn requests_set_aside_are_shown() {
    let mut s = with_pending_check();
    s.connect(9);
    let status: serde_json::Value = serde_json::from_str(&s.status(9, 6)).unwrap();
    assert_eq!(status["waiting_remove"][0]["hai_cookie"], 1);
    assert_eq!(status["pending_remove"], 1);
}

/// An unavailable MDT is not queried about every queued request.
#[test]
fn the_number_of_checks_in_progress_is_bounded() {
    let mut s = Session::with_mover(asking());
    s.lustre((1..=5000).map(|oid| remove(oid, "")).collect());
    s.lustre(vec![archive(6000, "")]);
    s.recv(1, limits(0, 0, 100));
    // Skip the invariant check for these events, because it would be too slow.
    for oid in 1..=5000 {
        let key = key(oid);
        for answer in [
            LustreAnswer::KeptAlive { key, number: u64::MAX, errno: EAGAIN },
            LustreAnswer::State { key, number: u64::MAX, state: Err(EAGAIN) },
        ] {
            s.event_unchecked(Event::LustreAnswered(answer));
        }
    }
    s.core.check();
    let asking = s.core.counters().asking;
    assert!((64..=4096).contains(&asking), "{asking}");
    assert_eq!(s.core.counters().pending, [0, 5000, 1]);
}

/// Answers all queries among `effects` and those that follow from them. Returns the cookies that were looked
/// up in the MDT's log, and all other effects.
fn answer_all(s: &mut Session, mut effects: Vec<Effect>, logged: bool) -> (Vec<u64>, Vec<Effect>) {
    let mut looked_up = Vec::new();
    let mut others = Vec::new();
    while let Some(effect) = effects.pop() {
        let Effect::AskLustre(call) = effect else {
            others.push(effect);
            continue;
        };
        let answer = match call {
            LustreCall::Logged { key, number } => {
                looked_up.push(key.cookie);
                LustreAnswer::Logged { key, number, logged: Ok(logged.then_some(Action::Archive)) }
            }
            LustreCall::State { key, number } => {
                LustreAnswer::State { key, number, state: Ok(FileState { states: HS_EXISTS, archive_id: 0 }) }
            }
            call => call.answer(0),
        };
        effects.extend(s.mdt_reply(answer));
    }
    looked_up.sort_unstable();
    (looked_up, others)
}

/// The daemon missed the purge because it was stopped, and the MDT still accepts keepalives for purged
/// requests.
#[test]
fn requests_purged_before_startup_are_cancelled_and_not_sent() {
    for purged in [true, false] {
        let mut s = Session::new(asking());
        s.recover(vec![(restore(1, ""), None), (archive(2, ""), None), (remove(3, ""), None)], false);
        s.mover(1, "m0");
        let effects = s.recv(1, ANY);
        assert_eq!(cookies(&effects, 1), [0; 0]);
        let (looked_up, mut effects) = answer_all(&mut s, effects, !purged);
        assert_eq!(looked_up, [1, 2, 3]);
        effects.extend(s.recv(1, ANY));
        let sent = effects.iter().filter(|effect| matches!(effect, Effect::Work { .. })).count();
        assert_eq!(
            (sent > 0, completions(&effects).len()),
            (!purged, if purged { 3 } else { 0 }),
            "{effects:?}"
        );
        // Once one request is found in an MDT's log, its other recovered requests need no log lookup. New
        // requests need no check at all.
        let more = vec![(restore(4, ""), None)];
        s.recover(more, false);
        let (looked_up, _) = answer_all(&mut s, Vec::new(), true);
        assert_eq!(looked_up, [0; 0]);
        assert_eq!(questions(&s.lustre(vec![restore(5, "")])), []);
    }
}

#[test]
fn a_reply_to_an_old_query_does_not_satisfy_a_newer_one() {
    let mut s = Session::with_mover(asking());
    s.recv(1, ANY);
    let first = first_number(&s.lustre(vec![remove(1, "")])).unwrap();
    // The request is cancelled, delivered again and checked again before the MDT answers the first query.
    s.lustre(vec![cancel(1)]);
    s.ended(1, 0);
    let second = first_number(&s.lustre(vec![remove(1, "")])).unwrap();
    assert!(second > first);
    let clean = Ok(FileState { states: HS_ARCHIVED | HS_EXISTS, archive_id: 1 });
    let answer = |s: &mut Session, number| {
        let mut effects = s.mdt_reply(LustreAnswer::KeptAlive { key: key(1), number, errno: 0 });
        effects.extend(s.mdt_reply(LustreAnswer::State { key: key(1), number, state: clean }));
        effects.iter().filter(|effect| matches!(effect, Effect::Work { .. })).count()
    };
    assert_eq!(answer(&mut s, first), 0, "a reply about the earlier request must be ignored");
    assert_eq!(answer(&mut s, second), 1);
}
