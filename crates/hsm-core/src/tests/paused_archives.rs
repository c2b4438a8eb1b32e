//! Archives to which movers cannot write.

use super::*;
use crate::paused::PausedArchive;

const MINUTE: u64 = 60;
/// A `recv` with a limit of one request of each kind.
const EACH: Recv = limits(1, 1, 1);

fn paused(s: &Session) -> PausedArchive {
    let mut all = s.core.paused_archives();
    assert_eq!(all.len(), 1);
    all.remove(0)
}

/// Accepts every resubmission and delivers the request again with its cookie plus 1000. Returns their number.
fn accept_resubmissions(s: &mut Session, effects: Vec<Effect>) -> usize {
    let mut taken = 0;
    for effect in effects {
        if let Effect::AskLustre(call @ LustreCall::Request { item, .. }) = &effect {
            s.mdt_reply(call.answer(0));
            s.lustre(vec![ActionItem { cookie: item.cookie + 1000, ..(**item).clone() }]);
            taken += 1;
        }
    }
    taken
}

/// The queue is kept, restores continue, single trial requests run after growing pauses, and every request
/// finally succeeds.
#[test]
fn a_full_archive_pauses_instead_of_failing_its_queue() {
    let mut s = Session::with_mover(config());
    s.lustre((1..=50).map(|oid| archive(oid, "")).collect());
    s.lustre(vec![restore(60, "")]);
    assert_eq!(s.work(1, EACH), [60, 1]);
    s.done(1, 1, 1, ENOSPC);
    s.done(1, 60, 60, 0);
    assert_eq!(s.work(1, EACH), [0; 0], "no further ARCHIVE may be dispatched for the paused archive");
    assert_eq!(s.why(2), ["archive_paused", "behind"][..1]);
    let state = paused(&s);
    assert_eq!(
        (state.archive_id, state.errno, state.whole, &state.movers[..]),
        (1, ENOSPC, true, &["m0".to_owned()][..])
    );
    assert_eq!(cookies(&s.lustre(vec![restore(61, "")]), 1), [61], "restores must continue");
    s.done(1, 61, 61, 0);
    s.lustre(vec![ActionItem { archive_id: 2, ..archive(70, "") }]);
    assert_eq!(s.work(1, EACH), [70], "other archives must continue");
    s.done(1, 70, 70, 0);

    s.recv(1, EACH);
    let mut tried = 2;
    for minutes in [1, 2, 4, 8, 16, 32, 60, 60] {
        let effects = s.pass(minutes * MINUTE - 1);
        assert_eq!(cookies(&effects, 1), [0; 0], "{minutes}");
        accept_resubmissions(&mut s, effects);
        let effects = s.pass(1);
        assert_eq!(cookies(&effects, 1), [tried], "one trial request must run after {minutes} min");
        accept_resubmissions(&mut s, effects);
        assert_eq!(s.work(1, EACH), [0; 0]);
        s.done(1, tried, tried as u32, ENOSPC);
        tried += 1;
    }
    assert_eq!(s.core.letter_counts().0, 0, "no request may fail permanently");
    // The archive has free space again.
    let effects = s.pass(60 * MINUTE);
    accept_resubmissions(&mut s, effects);
    s.done(1, tried, tried as u32, 0);
    assert_eq!(s.core.paused_archives(), []);
    let mut done = 1;
    loop {
        let work = s.work(1, EACH);
        if work.is_empty() {
            let effects = s.pass(60 * MINUTE);
            done += cookies(&effects, 1).len();
            for cookie in cookies(&effects, 1) {
                s.done(1, cookie, (cookie % 1000) as u32, 0);
            }
            if accept_resubmissions(&mut s, effects) == 0 && s.core.counters().pending == [0; 3] {
                break;
            }
            continue;
        }
        for cookie in work {
            done += 1;
            s.done(1, cookie, (cookie % 1000) as u32, 0);
        }
    }
    assert_eq!((done, s.core.dead_letters().len()), (50, 0), "every file must be archived once");
}

#[test]
fn a_request_that_is_being_cancelled_can_show_that_the_archive_is_full() {
    let mut s = Session::with_mover(config());
    s.runs(archive(1, ""));
    s.lustre(vec![cancel(1)]);
    s.done(1, 1, 1, ENOSPC);
    assert_eq!(paused(&s).errno, ENOSPC);
}

#[test]
fn a_pause_without_waiting_requests_asks_the_policy_engine_for_a_trial() {
    let mut s = Session::with_mover(config());
    s.runs(archive(1, ""));
    s.lustre(vec![cancel(1)]);
    s.done(1, 1, 1, ENOSPC);
    s.recv(1, EACH);
    let archives = |s: &Session| {
        let workload = s.core.workload().unwrap();
        (workload.paused_archives, workload.archives_awaiting_trial)
    };

    assert_eq!(archives(&s), (vec![1], vec![]));
    s.pass(MINUTE);
    assert_eq!(archives(&s), (vec![1], vec![1]));

    assert_eq!(cookies(&s.lustre(vec![archive(2, "")]), 1), [2]);
    s.done(1, 2, 2, 0);
    assert_eq!(archives(&s), (vec![], vec![]));
}

#[test]
fn a_pause_ends_if_no_request_comes_for_its_trial() {
    for has_inconclusive_trial in [false, true] {
        let mut s = Session::with_mover(config());
        s.runs(archive(1, ""));
        s.lustre(vec![cancel(1)]);
        s.done(1, 1, 1, ENOSPC);
        s.recv(1, EACH);
        s.pass(MINUTE);
        if has_inconclusive_trial {
            assert_eq!(cookies(&s.lustre(vec![archive(2, "")]), 1), [2]);
            s.lustre(vec![cancel(2)]);
            s.done(1, 2, 2, ECANCELED);
            s.pass(MINUTE);
        }

        s.pass(2 * MINUTE - 1);
        assert_eq!(paused(&s).errno, ENOSPC);
        s.pass(1);
        assert_eq!(s.core.paused_archives(), []);
        assert!(!notes(&s).contains_key("paused/1"));
    }
}

#[test]
fn a_request_that_the_mdt_has_forgotten_can_show_that_the_archive_is_full() {
    let mut s = Session::with_mover(with_keepalives());
    s.runs(archive(1, ""));
    s.alive(1, ENOENT);
    s.done(1, 1, 1, ENOSPC);
    assert_eq!(paused(&s).errno, ENOSPC);
}

#[test]
fn a_pause_lasts_from_the_latest_error() {
    let mut s = Session::with_mover(config());
    s.lustre((1..=3).map(|oid| archive(oid, "")).collect());
    assert_eq!(s.work(1, limits(2, 1, 1)), [1, 2]);
    s.done(1, 1, 1, ENOSPC);
    s.pass(20);
    s.done(1, 2, 2, ENOSPC);

    s.recv(1, EACH);
    assert_eq!(cookies(&s.pass(MINUTE - 1), 1), [0; 0]);
    assert_eq!(cookies(&s.pass(1), 1), [3]);
}

/// A missing mount on one mover does not affect the other movers.
#[test]
fn a_mover_that_alone_cannot_write_leaves_the_archive_to_others() {
    for batching in [false, true] {
        let mut s =
            Session::new(HsmConfig { batch: if batching { batch(3600, None, 2) } else { None }, ..config() });
        s.mover(1, "bad");
        s.mover(2, "good");
        s.lustre((1..=20).map(|oid| archive(oid, if oid % 2 == 0 { "t=a" } else { "t=b" })).collect());
        let work = s.work(1, EACH);
        assert_eq!(work.len(), 1);
        s.done(1, work[0], work[0] as u32, ENOSPC);
        assert!(!paused(&s).whole);
        assert_eq!(s.work(1, EACH), [0; 0]);
        let mut done = 0;
        loop {
            let work = s.work(2, EACH);
            if work.is_empty() {
                break;
            }
            done += work.len();
            work.iter().for_each(|&cookie| drop(s.done(2, cookie, cookie as u32, 0)));
        }
        assert_eq!(done, 19, "the healthy mover must run all other requests (batching: {batching})");
        // After its pause, a successful trial shows that the mover has been fixed.
        s.pass(MINUTE);
        assert_eq!(cookies(&s.lustre(vec![archive(30, "t=c"), archive(31, "t=d")]), 1), [30]);
        s.done(1, 30, 30, 0);
        assert_eq!(s.core.paused_archives(), []);
    }
}

/// A permanently broken mover must not get all the trials.
#[test]
fn failed_movers_take_turns_with_trials() {
    let mut s = Session::new(config());
    let names = ["m0", "m1", "m2"];
    for (conn, name) in (1..).zip(names) {
        s.mover(conn, name);
    }
    s.lustre((1..=30).map(|oid| archive(oid, "")).collect());
    for conn in 1..=3 {
        let work = s.work(conn, EACH);
        s.done(conn, work[0], work[0] as u32, ENOSPC);
        assert_eq!(s.core.paused_archives()[0].whole, conn == 3);
    }
    (1..=3).for_each(|conn| drop(s.recv(conn, EACH)));
    let mut turns = Vec::new();
    for _ in 0..6 {
        let effects = s.pass(3600);
        // Other movers also get trials while a long one is running, so record only the first.
        let first = (1..=3).find(|&conn| !cookies(&effects, conn).is_empty());
        let first = first.expect("a mover must get a trial request");
        turns.push(first);
        for conn in 1..=3 {
            for cookie in cookies(&effects, conn) {
                s.done(conn, cookie, cookie as u32, ENOSPC);
                s.recv(conn, EACH);
            }
        }
    }
    turns.sort_unstable();
    turns.dedup();
    assert_eq!(turns, [1, 2, 3]);
}

/// Errors that a single file can cause are attributed to the archive after three in a row.
#[test]
fn isolated_permission_errors_do_not_pause_an_archive() {
    let mut s = Session::with_mover(config());
    let fail = |s: &mut Session, oid: u32, errno| {
        s.lustre(vec![archive(oid, "")]);
        assert_eq!(s.work(1, EACH), [u64::from(oid)]);
        s.done(1, oid.into(), oid, errno);
    };
    fail(&mut s, 1, EACCES);
    fail(&mut s, 2, EACCES);
    fail(&mut s, 3, 0);
    fail(&mut s, 4, EACCES);
    fail(&mut s, 5, EACCES);
    assert_eq!((s.core.paused_archives().len(), s.core.letter_counts()), (0, (4, 4)));
    fail(&mut s, 6, EACCES);
    assert_eq!(paused(&s).errno, EACCES);
    assert_eq!(
        s.core.letter_counts(),
        (2, 5),
        "the three consecutive failures must be scheduled for a retry"
    );
    assert_eq!(resubmitted_cookies(&s.pass(MINUTE)), [4, 5, 6]);
}

/// A trial for a deleted file gives no verdict, so the next request is tried immediately.
#[test]
fn an_inconclusive_trial_is_followed_by_another() {
    let mut s = Session::with_mover(config());
    s.lustre((1..=5).map(|oid| archive(oid, "")).collect());
    s.work(1, EACH);
    s.done(1, 1, 1, ENOSPC);
    s.recv(1, EACH);
    assert_eq!(cookies(&s.pass(MINUTE), 1), [2]);
    s.done(1, 2, 2, 2);
    assert_eq!(s.work(1, EACH), [3]);
    s.done(1, 3, 3, 5);
    assert_eq!(s.work(1, EACH), [0; 0], "any other error must count as a failed trial");
    assert!(s.core.dead_letters().iter().any(|letter| letter.errno == 5 && letter.retry.is_none()));
}

#[test]
fn an_operator_resumes_and_a_pause_outlasts_a_restart() {
    let mut s = Session::with_mover(config());
    s.lustre(vec![archive(1, ""), archive(2, "")]);
    s.work(1, EACH);
    s.done(1, 1, 1, ENOSPC);
    let before = paused(&s);
    let stored = notes(&s);
    let mut next = Session::new(config());
    next.now = s.now;
    next.event(Event::RecoveredNotes(
        stored.into_iter().filter(|(name, _)| name.starts_with("paused/")).collect(),
    ));
    assert_eq!(PausedArchive { until: before.until, ..paused(&next) }, before);
    // A mover that reconnects gets a trial immediately.
    next.mover(1, "m0");
    next.lustre(vec![archive(7, ""), archive(8, "")]);
    assert_eq!(next.work(1, ANY), [7]);
    next.done(1, 7, 7, 0);
    assert_eq!(next.work(1, ANY), [8]);

    assert_eq!(s.work(1, EACH), [0; 0]);
    let (reply, effects) = s.order(OperatorCommand::Resume { archive_id: 1 });
    assert_eq!((reply, cookies(&effects, 1)), (OperatorReply::Done, vec![2]));
    assert!(!notes(&s).contains_key("paused/1"));
    assert!(matches!(s.order(OperatorCommand::Resume { archive_id: 1 }).0, OperatorReply::Refused(_)));
}

/// Without pauses, every request fails in turn, as in the C version.
#[test]
fn pauses_can_be_turned_off() {
    let mut s = Session::with_mover(HsmConfig { archive_pause: Duration::ZERO, ..config() });
    s.lustre((1..=5).map(|oid| archive(oid, "")).collect());
    for oid in 1..=5 {
        assert_eq!(s.work(1, EACH), [u64::from(oid)]);
        s.done(1, oid.into(), oid, ENOSPC);
    }
    assert_eq!(s.core.letter_counts(), (5, 5));
}

/// Failures that do not fit into the list are still counted.
#[test]
fn failures_beyond_the_list_are_counted() {
    let mut s = Session::with_mover(HsmConfig { dead_letters: 3, ..config() });
    for oid in 1..=10 {
        s.lustre(vec![archive(oid, "")]);
        s.work(1, EACH);
        s.done(1, oid.into(), oid, 5);
    }
    assert_eq!((s.core.letter_counts(), s.core.counters().letters_unlisted), ((3, 3), 7));
    s.order(OperatorCommand::Forget { select: Select::default() });
    assert_eq!((s.core.letter_counts(), s.core.counters().letters_unlisted), ((0, 0), 0));
}

/// A mover with a high limit has taken more requests than the list holds before the first one fails.
#[test]
fn retries_that_do_not_fit_into_the_list_are_counted() {
    let mut s = Session::with_mover(HsmConfig { dead_letters: 3, ..config() });
    s.lustre((1..=10).map(|oid| archive(oid, "")).collect());
    assert_eq!(s.work(1, limits(10, 10, 10)).len(), 10);
    for oid in 1..=10 {
        s.done(1, oid.into(), oid, ENOSPC);
    }
    assert_eq!((s.core.letter_counts(), s.core.counters().letters_unlisted), ((0, 3), 7));
}

/// Requests work without `max_archive` until none arrives. Returns the number of received requests.
fn take_all(s: &mut Session) -> usize {
    std::iter::repeat_with(|| s.work(1, ANY).len()).take_while(|&count| count > 0).sum()
}

#[test]
fn a_mover_without_a_limit_does_not_fail_the_whole_queue() {
    let mut s = Session::with_mover(asking());
    s.lustre((1..=500).map(|oid| archive(oid, "")).collect());
    assert_eq!(take_all(&mut s), 16);
    for oid in 1..=16 {
        assert_eq!(cookies(&s.done(1, oid.into(), oid, ENOSPC), 1), [0; 0]);
    }
    assert_eq!((cookies(&s.pass(30), 1), s.waiting()), (vec![], 484));
}

#[test]
fn the_slow_start_ends_with_a_success_and_widens_without_one() {
    let mut s = Session::with_mover(asking());
    s.lustre((1..=500).map(|oid| archive(oid, "")).collect());
    assert_eq!(take_all(&mut s), 16);
    for more in [16, 32] {
        assert_eq!(cookies(&s.pass(1), 1).len() + take_all(&mut s), more);
    }
    assert_eq!(cookies(&s.done(1, 1, 1, 0), 1).len() + take_all(&mut s), 436);
}

#[test]
fn the_explanation_of_a_slow_start_says_when_it_widens() {
    let mut s = Session::with_mover(asking());
    s.lustre((1..=17).map(|oid| archive(oid, "")).collect());
    assert_eq!(take_all(&mut s), 16);

    let reason = s.core.explain(&Find::Request(key(17))).remove(0).reasons.remove(0);
    let widens_at = s.now.wall_at(s.now.mono + Duration::from_secs(1));
    assert_eq!((reason.name(), reason.until()), ("mover_limit", Some(widens_at)));
    assert_eq!(cookies(&s.pass(1), 1), [17]);
}

#[test]
fn resume_resubmits_the_failed_requests_of_the_archive_immediately() {
    let mut s = Session::with_mover(config());
    for (oid, archive_id) in [(1, 1), (2, 2)] {
        s.runs(ActionItem { archive_id, ..archive(oid, "") });
        s.done(1, oid.into(), oid, ENOSPC);
    }
    assert_eq!(resubmitted_cookies(&s.pass(15)), [0; 0]);
    assert_eq!(resubmitted_cookies(&s.run_order(OperatorCommand::Resume { archive_id: 1 })), [1]);
}
