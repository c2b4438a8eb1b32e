//! Completions that the MDT may not have received.

use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_RELEASED};

use super::*;

/// The MDT restarted, and the copy finished before a keepalive could detect that.
#[test]
fn a_completion_with_enoent_is_investigated_once() {
    use Action::{Archive, Remove};
    let clean = HS_EXISTS | HS_ARCHIVED;
    let cases = [
        (Archive, Ok(HS_EXISTS), true),
        (Archive, Ok(0), true),
        (Archive, Ok(clean | HS_DIRTY), true),
        (Archive, Ok(clean), false),
        (Archive, Ok(clean | HS_RELEASED), false),
        (Archive, Err(ENOENT), false),
        (Remove, Ok(clean), true),
        (Remove, Ok(0), false),
        // The copy is the file's only data.
        (Remove, Ok(clean | HS_RELEASED), false),
        (Remove, Err(ENOENT), true),
    ];
    for (action, state, again) in cases {
        let mut s = Session::with_mover(with_keepalives());
        s.runs(item(action, 1, 1, ""));
        s.done(1, 1, 1, ENOENT);
        assert_eq!(state_queries(&s.pass_ms(1)), [1]);
        s.answer_state(1, state);
        assert_eq!(requested(&s.pass_ms(1)).len(), usize::from(again), "{action} {state:?}");
        s.answer_request(1, 0);
        assert_eq!(s.waiting(), 0, "{action} {state:?}");
        // A second ENOENT for the same file and action is final.
        s.runs(item(action, 1, 2, ""));
        s.done(1, 2, 1, ENOENT);
        assert_eq!(state_queries(&s.pass_ms(1)), [0; 0], "{action} {state:?}");
        assert_eq!(s.waiting(), 0);
    }
}

#[test]
fn a_failure_is_final_if_the_file_state_is_unavailable() {
    // Columns: the errno of the state query, and the seconds until the investigation is abandoned.
    for (errno, timeout_seconds) in [(38, 0), (107, 400)] {
        let mut s = Session::with_mover(with_keepalives());
        s.runs(archive(1, ""));
        s.done(1, 1, 1, ENOENT);
        for _ in 0..timeout_seconds + 200 {
            for cookie in state_queries(&s.pass(1)) {
                s.answer_state(cookie as u32, Err(errno));
            }
        }
        assert_eq!(s.waiting(), 0, "{errno}");
        assert_eq!(requested(&s.visible), []);
    }
}

/// Replies twice that the MDT does not know restore 7, which shows that it received the completion. Asserts
/// that the restore is then removed.
fn assert_completion_received(s: &mut Session) {
    assert!(!s.store.contains(&StoreOp::Remove { key: key(7) }));
    s.pass_ms(1);
    s.alive(7, ENOENT);
    s.pass(2);
    s.alive(7, ENOENT);
    assert_eq!(s.store.last(), Some(&StoreOp::Remove { key: key(7) }));
    assert_eq!((s.waiting(), completions(&s.visible)), (0, vec![]));
}

/// Regression test from the simulator: the MDT restarted and delivered the restore again, and then the daemon
/// restarted and forgot that delivery. The MDT rejected the completion of the running attempt, which was
/// mistaken for the final result.
#[test]
fn a_failed_recovered_restore_is_investigated() {
    for heard in [true, false] {
        let mut s = Session::new(with_lustre());
        s.recover(vec![(ActionItem { timestamp: 1, ..restore(7, "") }, Some("m0"))], false);
        s.mover_with(1, "m0", vec![restore(7, "")]);
        s.done(1, 7, 7, 5);
        assert!(!s.store.contains(&StoreOp::Remove { key: key(7) }));
        assert_eq!(keepalives(&s.pass_ms(1)), [7]);
        s.alive(7, if heard { ENOENT } else { 0 });
        if heard {
            // The first reply could belong to an earlier query, so a second one is required.
            assert!(!s.store.contains(&StoreOp::Remove { key: key(7) }));
            assert_eq!(keepalives(&s.pass(2)), [7]);
            s.alive(7, ENOENT);
            assert_eq!(s.store.last(), Some(&StoreOp::Remove { key: key(7) }));
            assert_eq!(s.waiting(), 0);
        } else {
            assert_eq!(s.work(1, ANY), [7]);
            s.done(1, 7, 7, 5);
            assert_completion_received(&mut s);
        }
    }
}

/// Returns a session in which a mover has claimed and failed a restore, and runs it again because the MDT
/// still has it.
fn claimed_and_run_again() -> Session {
    let mut s = Session::new(with_lustre());
    s.lustre(vec![restore(7, "")]);
    s.mover_with(1, "m0", vec![restore(7, "")]);
    fail_and_rerun(&mut s, 1);
    s
}

fn fail_and_rerun(s: &mut Session, conn: u64) {
    s.done(conn, 7, 7, 5);
    assert!(!s.store.contains(&StoreOp::Remove { key: key(7) }));
    assert_eq!(keepalives(&s.pass_ms(1)), [7]);
    s.alive(7, 0);
    assert_eq!(s.work(conn, ANY), [7]);
}

/// Regression test from the simulator: a restore failed and was delivered again by its restarted MDT. Its
/// mover had missed the reply to its `done` and claimed the restore. The repeated `done` was mistaken for the
/// result of the new attempt.
#[test]
fn a_failure_after_a_claim_is_investigated() {
    let mut s = claimed_and_run_again();
    // This attempt was dispatched, not claimed.
    s.done(1, 7, 7, 5);
    assert_completion_received(&mut s);
}

/// Regression test from the simulator: a restore was dispatched again on a connection that was about to
/// break, which also lost the reply to the first `done`. The repeated `done` was mistaken for the result of
/// the new attempt.
#[test]
fn a_failure_after_a_reconnect_is_investigated() {
    let mut s = claimed_and_run_again();
    s.disconnect(1);
    s.mover_with(2, "m0", vec![restore(7, "")]);
    fail_and_rerun(&mut s, 2);
    s.done(2, 7, 7, 5);
    assert_completion_received(&mut s);
}

/// Regression test from the simulator: a restarted MDT delivered an ARCHIVE again while its ENOENT was being
/// investigated. It was resubmitted under a new cookie, and the old request stayed at the MDT until its
/// timeout.
#[test]
fn a_redelivery_during_an_investigation_is_verified() {
    for knows in [true, false] {
        let mut s = Session::with_mover(with_keepalives());
        s.runs(archive(1, ""));
        s.done(1, 1, 1, ENOENT);
        assert_eq!(state_queries(&s.pass_ms(1)), [1]);
        s.lustre(vec![archive(1, "")]);
        s.answer_state(1, Ok(HS_EXISTS));
        assert_eq!(keepalives(&s.pass_ms(1)), [1]);
        s.alive(1, if knows { 0 } else { ENOENT });
        if knows {
            assert_eq!(s.work(1, ANY), [1]);
        } else {
            assert_eq!(state_queries(&s.pass_ms(1)), [1]);
            s.answer_state(1, Ok(HS_EXISTS));
            s.pass_ms(1);
        }
        assert_eq!(requested(&s.visible).len(), usize::from(!knows));
    }
}

/// The mover's `done` was delayed, so that the MDT had delivered the ARCHIVE again before it arrived.
#[test]
fn a_redelivery_before_an_investigation_is_verified() {
    let mut s = Session::with_mover(with_keepalives());
    s.runs(archive(1, ""));
    s.lustre(vec![archive(1, "")]);
    s.done(1, 1, 1, ENOENT);
    assert_eq!(state_queries(&s.pass_ms(1)), [1]);
    s.answer_state(1, Ok(HS_EXISTS));
    assert_eq!(keepalives(&s.pass_ms(1)), [1]);

    s.alive(1, 0);
    assert_eq!((s.work(1, ANY), requested(&s.visible).len()), (vec![1], 0));
}

/// The copytool reports to the wrong MDT, so the right one keeps waiting.
#[test]
fn a_restore_with_a_rejected_completion_is_rerun_once_and_then_failed() {
    for (told, status) in [(true, ENOENT), (false, ENOENT), (false, 22)] {
        for knows in [true, false] {
            let mut s = Session::with_mover(with_lustre());
            s.lustre(vec![restore(7, "")]);
            let fail = |s: &mut Session| {
                assert_eq!(s.work(1, ANY), [7]);
                let done = Done { cookie: 7, dfid: fid(7), status };
                s.message(1, if told { Message::Unheard(done) } else { Message::Done(done) });
                assert_eq!(keepalives(&s.pass_ms(1)), [7]);
            };
            fail(&mut s);
            s.alive(7, 0);
            fail(&mut s);
            if knows {
                assert_eq!(completions(&s.alive(7, 0)), [(7, status)]);
            } else {
                s.alive(7, ENOENT);
                s.pass(2);
                assert_eq!(completions(&s.alive(7, ENOENT)), []);
                if told {
                    // The MDT did not receive the completion, so only the file's HSM state shows whether the
                    // restore is needed.
                    assert_eq!(state_queries(&s.pass_ms(1)), [7]);
                    s.state(7, HS_EXISTS | HS_ARCHIVED);
                }
            }
            assert!(s.store.contains(&StoreOp::Remove { key: key(7) }));
            assert_eq!(s.waiting(), 0);
            assert_eq!(notes(&s).keys().filter(|name| name.starts_with("owed/")).count(), usize::from(knows));
        }
    }
}

/// A restore that the MDT delivers again is still needed, even after two rejected completions.
#[test]
fn a_redelivered_restore_is_rerun_despite_rejected_completions() {
    for (before, after) in [(true, false), (false, true)] {
        let mut s = Session::with_mover(with_lustre());
        s.lustre(vec![restore(7, "")]);
        for attempt in 0..3 {
            assert_eq!(s.work(1, ANY), [7], "{attempt}");
            if before {
                s.lustre(vec![restore(7, "")]);
            }
            s.message(1, Message::Unheard(Done { cookie: 7, dfid: fid(7), status: ENOENT }));
            s.pass_ms(1);
            if after {
                s.lustre(vec![restore(7, "")]);
            } else {
                s.alive(7, 0);
            }
        }
        assert_eq!((s.waiting(), completions(&s.visible)), (1, vec![]));
    }
}

/// A restarting MDT evicts movers. They get errors such as EIO while they copy, or when they report the
/// completion.
#[test]
fn an_eviction_error_is_investigated() {
    for (status, unheard, known) in
        [(5, true, false), (5, false, false), (108, true, true), (107, false, true), (5, true, true)]
    {
        let mut s = Session::with_mover(with_keepalives());
        s.runs(archive(1, ""));
        let done = Done { cookie: 1, dfid: fid(1), status };
        s.message(1, if unheard { Message::Unheard(done) } else { Message::Done(done) });
        assert_eq!(keepalives(&s.pass_ms(1)), [1], "a keepalive must check the request after errno {status}");
        s.alive(1, if known { 0 } else { ENOENT });
        if known {
            assert_eq!(s.work(1, ANY), [1], "a request that the MDT still knows must run again");
            s.done(1, 1, 1, 0);
            assert_eq!(s.waiting(), 0);
        } else {
            assert_eq!(
                state_queries(&s.pass_ms(1)),
                [1],
                "the file state must be queried after errno {status}"
            );
            let mut effects = s.answer_state(1, Ok(HS_EXISTS));
            effects.extend(s.pass_ms(1));
            assert_eq!(requested(&effects).len(), 1, "{status}");
        }
        assert_eq!(s.core.dead_letters(), [], "the eviction must not count as a failed request");
    }
}

/// Our library reports rejected completions, so any other error is final. The C library cannot report them.
#[test]
fn an_error_that_the_mdt_received_is_final() {
    let mut s = Session::new(with_keepalives());
    s.join(1, ours("m0", None));
    s.runs(archive(1, ""));
    s.done(1, 1, 1, 5);
    assert_eq!((s.waiting(), s.core.counters().doubtful, s.core.dead_letters().len()), (0, 0, 1));
}

/// A second EIO for the same file and action counts as a real failure.
#[test]
fn the_second_error_of_the_same_kind_counts() {
    let mut s = Session::with_mover(with_keepalives());
    for cookie in [1, 2] {
        s.runs(item(Action::Archive, 1, cookie, ""));
        s.done(1, cookie, 1, 5);
        if cookie == 1 {
            s.pass_ms(1);
            s.alive(1, ENOENT);
            s.pass_ms(1);
            s.answer_state(1, Ok(HS_EXISTS));
            s.pass_ms(1);
            s.answer_request(1, 0);
            assert_eq!(s.core.dead_letters(), []);
        }
    }
    assert_eq!(s.core.dead_letters().len(), 1);
    assert_eq!(s.waiting(), 0);
}
