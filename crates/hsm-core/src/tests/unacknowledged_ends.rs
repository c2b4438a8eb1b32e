//! Ends of which the MDT may not have heard.

use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_RELEASED};

use super::*;

/// The MDT restarted and the copy ended before a keepalive could tell.
#[test]
fn an_end_with_enoent_is_looked_into_once() {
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
        // The only copy there is.
        (Remove, Ok(clean | HS_RELEASED), false),
        (Remove, Err(ENOENT), true),
    ];
    for (action, state, again) in cases {
        let mut s = Session::with_mover(watched());
        s.runs(item(action, 1, 1, ""));
        s.done(1, 1, 1, ENOENT);
        assert_eq!(looked(&s.pass_ms(1)), [1]);
        s.answer_state(1, state);
        assert_eq!(requested(&s.pass_ms(1)).len(), usize::from(again), "{action} {state:?}");
        s.answer_request(1, 0);
        assert_eq!(s.waiting(), 0, "{action} {state:?}");
        // A copytool that always says so is believed the second time.
        s.runs(item(action, 1, 2, ""));
        s.done(1, 2, 1, ENOENT);
        assert_eq!(looked(&s.pass_ms(1)), [0; 0], "{action} {state:?}");
        assert_eq!(s.waiting(), 0);
    }
}

#[test]
fn what_cannot_be_looked_into_stays_ended() {
    // The answer, and after how many seconds it is given up.
    for (errno, patience) in [(38, 0), (107, 400)] {
        let mut s = Session::with_mover(watched());
        s.runs(archive(1, ""));
        s.done(1, 1, 1, ENOENT);
        for _ in 0..patience + 200 {
            for cookie in looked(&s.pass(1)) {
                s.answer_state(cookie as u32, Err(errno));
            }
        }
        assert_eq!(s.waiting(), 0, "{errno}");
        assert_eq!(requested(&s.visible), []);
    }
}

/// The MDT has taken the end of a restore: it says twice that it does not know it.
fn is_heard(s: &mut Session) {
    assert!(!s.store.contains(&StoreOp::Remove { key: key(7) }));
    s.pass_ms(1);
    s.alive(7, ENOENT);
    s.pass(2);
    s.alive(7, ENOENT);
    assert_eq!(s.store.last(), Some(&StoreOp::Remove { key: key(7) }));
    assert_eq!((s.waiting(), endings(&s.visible)), (0, vec![]));
}

/// Found by the simulator: the MDT restarted and sent the restore again, we restarted and forgot that it had, and the end of
/// the attempt under way, which the MDT had refused, was taken for the end of the restore.
#[test]
fn a_recovered_restore_that_failed_is_asked_about() {
    for heard in [true, false] {
        let mut s = Session::new(with_lustre());
        s.recover(vec![(ActionItem { timestamp: 1, ..restore(7, "") }, Some("m0"))], false);
        s.mover_with(1, "m0", vec![restore(7, "")]);
        s.done(1, 7, 7, 5);
        assert!(!s.store.contains(&StoreOp::Remove { key: key(7) }));
        assert_eq!(kept(&s.pass_ms(1)), [7]);
        s.alive(7, if heard { ENOENT } else { 0 });
        if heard {
            // Unless that was the answer to an earlier question.
            assert!(!s.store.contains(&StoreOp::Remove { key: key(7) }));
            assert_eq!(kept(&s.pass(2)), [7]);
            s.alive(7, ENOENT);
            assert_eq!(s.store.last(), Some(&StoreOp::Remove { key: key(7) }));
            assert_eq!(s.waiting(), 0);
        } else {
            assert_eq!(s.work(1, ANY), [7]);
            s.done(1, 7, 7, 5);
            is_heard(&mut s);
        }
    }
}

/// A mover claims a restore and fails it; the MDT still has it, so that the mover gets it again.
fn claimed_and_run_again() -> Session {
    let mut s = Session::new(with_lustre());
    s.lustre(vec![restore(7, "")]);
    s.mover_with(1, "m0", vec![restore(7, "")]);
    fails_unheard(&mut s, 1);
    s
}

fn fails_unheard(s: &mut Session, conn: u64) {
    s.done(conn, 7, 7, 5);
    assert!(!s.store.contains(&StoreOp::Remove { key: key(7) }));
    assert_eq!(kept(&s.pass_ms(1)), [7]);
    s.alive(7, 0);
    assert_eq!(s.work(conn, ANY), [7]);
}

/// Found by the simulator: a restore failed, came again from its restarted MDT, and was claimed by the mover that had not
/// heard that its end was known. Its second word of the same end was taken for that of the new attempt.
#[test]
fn what_failed_after_a_claim_is_asked_about() {
    let mut s = claimed_and_run_again();
    // This one was given out.
    s.done(1, 7, 7, 5);
    is_heard(&mut s);
}

/// Found by the simulator: the restore was given out again on the connection that its mover was about to lose, and with it the
/// answer to its first end. Its second word of that end was taken for that of the new attempt.
#[test]
fn what_failed_after_its_mover_came_back_is_asked_about() {
    let mut s = claimed_and_run_again();
    s.disconnect(1);
    s.mover_with(2, "m0", vec![restore(7, "")]);
    fails_unheard(&mut s, 2);
    s.done(2, 7, 7, 5);
    is_heard(&mut s);
}

/// Found by the simulator: an MDT that had restarted sent an archive again while it was looked into why its mover had ended it with
/// ENOENT. It was requested again under a new cookie, and the old one stayed at the MDT until its timeout.
#[test]
fn what_comes_again_while_its_end_is_looked_into_is_asked_about() {
    for knows in [true, false] {
        let mut s = Session::with_mover(watched());
        s.runs(archive(1, ""));
        s.done(1, 1, 1, ENOENT);
        assert_eq!(looked(&s.pass_ms(1)), [1]);
        s.lustre(vec![archive(1, "")]);
        s.answer_state(1, Ok(HS_EXISTS));
        assert_eq!(kept(&s.pass_ms(1)), [1]);
        s.alive(1, if knows { 0 } else { ENOENT });
        if knows {
            assert_eq!(s.work(1, ANY), [1]);
        } else {
            assert_eq!(looked(&s.pass_ms(1)), [1]);
            s.answer_state(1, Ok(HS_EXISTS));
            s.pass_ms(1);
        }
        assert_eq!(requested(&s.visible).len(), usize::from(!knows));
    }
}

/// A copytool that works at the wrong MDT: the right one waits.
#[test]
fn a_restore_whose_end_was_refused_is_run_once_more_and_then_ended() {
    for (told, status) in [(true, ENOENT), (false, ENOENT), (false, 22)] {
        for knows in [true, false] {
            let mut s = Session::with_mover(with_lustre());
            s.lustre(vec![restore(7, "")]);
            let fail = |s: &mut Session| {
                assert_eq!(s.work(1, ANY), [7]);
                let done = Done { cookie: 7, dfid: fid(7), status };
                s.message(1, if told { Message::Unheard(done) } else { Message::Done(done) });
                assert_eq!(kept(&s.pass_ms(1)), [7]);
            };
            fail(&mut s);
            s.alive(7, 0);
            fail(&mut s);
            if knows {
                assert_eq!(endings(&s.alive(7, 0)), [(7, status)]);
            } else {
                s.alive(7, ENOENT);
                s.pass(2);
                assert_eq!(endings(&s.alive(7, ENOENT)), []);
            }
            assert!(s.store.contains(&StoreOp::Remove { key: key(7) }));
            assert_eq!(s.waiting(), 0);
            assert_eq!(notes(&s).keys().filter(|name| name.starts_with("owed/")).count(), usize::from(knows));
        }
    }
}

/// Its MDT has sent it again after its second end was refused: it is wanted.
#[test]
fn a_restore_that_comes_again_is_run_however_often_its_end_was_refused() {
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
        assert_eq!((s.waiting(), endings(&s.visible)), (1, vec![]));
    }
}

/// A restarting MDT evicts movers, which hear EIO and the like: of work that was done, or when they end it.
#[test]
fn what_a_restarting_mdt_cut_off_is_asked_about() {
    for (status, unheard, known) in
        [(5, true, false), (5, false, false), (108, true, true), (107, false, true), (5, true, true)]
    {
        let mut s = Session::with_mover(watched());
        s.runs(archive(1, ""));
        let done = Done { cookie: 1, dfid: fid(1), status };
        s.message(1, if unheard { Message::Unheard(done) } else { Message::Done(done) });
        assert_eq!(kept(&s.pass_ms(1)), [1], "does the MDT still have it? {status}");
        s.alive(1, if known { 0 } else { ENOENT });
        if known {
            assert_eq!(s.work(1, ANY), [1], "it is run again");
            s.done(1, 1, 1, 0);
            assert_eq!(s.waiting(), 0);
        } else {
            assert_eq!(looked(&s.pass_ms(1)), [1], "is it done? {status}");
            let mut effects = s.answer_state(1, Ok(HS_EXISTS));
            effects.extend(s.pass_ms(1));
            assert_eq!(requested(&effects).len(), 1, "{status}");
        }
        assert_eq!(s.core.dead_letters(), [], "nothing has failed");
    }
}

/// Our library says what the MDT has not heard of; C's cannot.
#[test]
fn an_error_that_the_mdt_has_heard_of_is_final() {
    let mut s = Session::new(watched());
    s.join(1, ours("m0", None));
    s.runs(archive(1, ""));
    s.done(1, 1, 1, 5);
    assert_eq!((s.waiting(), s.core.counters().doubtful, s.core.dead_letters().len()), (0, 0, 1));
}

/// Who always fails with EIO has failed.
#[test]
fn the_second_error_of_the_same_kind_counts() {
    let mut s = Session::with_mover(watched());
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
