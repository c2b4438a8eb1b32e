//! Recovery of requests that an MDT has forgotten.

use lustreapi_sys::abi::{HS_ARCHIVED, HS_EXISTS, HS_RELEASED};

use super::*;
use crate::mdt::RESUBMITTED_LENGTH;

impl Session {
    /// Replies that the MDT does not know the request, and answers the following state query with `state`.
    pub(super) fn suspect(&mut self, oid: u32, state: Result<u32, i32>) {
        self.alive(oid, ENOENT);
        assert_eq!(state_queries(&self.pass_ms(1)), [u64::from(oid)], "the file state must be queried");
        self.answer_state(oid, state);
    }

    /// Replies twice that the MDT does not know the request, and answers both state queries with `state`.
    pub(super) fn forget_with(&mut self, oid: u32, state: Result<u32, i32>) -> Vec<Effect> {
        self.suspect(oid, state);
        assert_eq!(keepalives(&self.pass(30)), [u64::from(oid)], "a second keepalive must confirm the loss");
        self.alive(oid, ENOENT);
        assert_eq!(state_queries(&self.pass_ms(1)), [u64::from(oid)], "the file state must be queried again");
        let mut effects = self.answer_state(oid, state);
        effects.extend(self.pass_ms(1));
        effects
    }

    /// Like `forget_with`, with state queries that fail. This works for every kind of request.
    pub(super) fn forget(&mut self, oid: u32) -> Vec<Effect> {
        self.forget_with(oid, Err(EAGAIN))
    }
}

#[test]
fn a_forgotten_request_is_resubmitted_with_all_its_data() {
    for action in [Action::Archive, Action::Remove] {
        let mut s = Session::with_mover(with_keepalives());
        let old = ActionItem {
            extent_offset: 4096,
            extent_length: 8192,
            archive_id: 3,
            flags: 1,
            ..item(action, 7, 7, "tag=a long text of a user")
        };
        s.lustre(vec![old.clone()]);
        let again = requested(&s.forget(7));
        assert_eq!(again.len(), 1);
        let extent_length = if action == Action::Remove { RESUBMITTED_LENGTH } else { old.extent_length };
        assert_eq!(again[0], ActionItem { timestamp: again[0].timestamp, extent_length, ..old });
        // Until the MDT accepts the resubmission, the request stays in the store and is not dispatched.
        assert!(!s.store.contains(&StoreOp::Remove { key: key(7) }));
        assert_eq!(s.work(1, ANY), [0; 0]);
        assert_eq!(s.core.counters().doubtful, 1);
        s.answer_request(7, 0);
        assert_eq!(s.store.last(), Some(&StoreOp::Remove { key: key(7) }));
        let counters = s.core.counters();
        assert_eq!((s.waiting(), counters.doubtful, counters.forgotten_at_mdt), (0, 0, 1));
        assert_eq!((counters.requested_again, counters.given_up), (1, 0));
        // The new request arrives through the kernel pipe.
        assert_eq!(cookies(&s.lustre(vec![ActionItem { cookie: 100, ..again[0].clone() }]), 1), [100]);
    }
}

#[test]
fn a_single_unknown_reply_causes_no_resubmission() {
    // Either the MDT failed to deliver a list and sends it again, or it was still starting when it was
    // queried.
    for back in [true, false] {
        let mut s = Session::new(with_keepalives());
        s.lustre(vec![archive(1, ""), archive(2, "")]);
        s.suspect(1, Ok(HS_EXISTS));
        // A reply to a different query does not count as the confirmation.
        assert_eq!(requested(&s.alive(1, ENOENT)), []);
        let effects = if back { s.lustre(vec![archive(1, "")]) } else { s.pass(30) };
        assert_eq!(keepalives(&effects).is_empty(), back);
        if !back {
            s.alive(1, 0);
        }
        assert_eq!(s.core.counters().doubtful, 0);
        s.mover(1, "m0");
        // The request keeps its position ahead of later ones.
        assert_eq!(s.work(1, ANY), [1, 2], "{back}");
        assert_eq!(requested(&s.visible), []);
    }
}

#[test]
fn the_errno_decides_whether_a_resubmission_is_repeated() {
    // Columns: the MDT's errno, whether the resubmission is repeated, and the number of dropped requests.
    let cases: [(i32, bool, u64); 8] = [
        (0, false, 0),
        (EAGAIN, true, 0),
        (5, true, 0),
        (107, true, 0),
        (38, true, 0),
        (ENOENT, false, 1),
        (EPERM, false, 1),
        (22, false, 1),
    ];
    for (errno, again, given_up) in cases {
        let mut s = Session::new(with_keepalives());
        s.lustre(vec![archive(1, "")]);
        assert_eq!(requested(&s.forget(1)).len(), 1);
        s.answer_request(1, errno);
        assert_eq!(s.waiting(), u64::from(again), "{errno}");
        assert_eq!(requested(&s.pass(2)).len(), usize::from(again), "{errno}");
        assert_eq!(s.core.counters().given_up, given_up, "{errno}");
        if again {
            s.answer_request(1, 0);
            assert_eq!(s.waiting(), 0);
        }
    }
}

#[test]
fn a_request_redelivered_during_its_resubmission_is_kept() {
    for errno in [0, EPERM, EAGAIN] {
        let mut s = Session::with_mover(with_keepalives());
        assert_eq!(s.work(1, ANY), [0; 0]);
        s.connect(2);
        s.lock(2, Lock::Locked);
        s.lustre(vec![archive(1, "")]);
        assert_eq!(requested(&s.forget(1)).len(), 1);
        s.lustre(vec![archive(1, "")]);
        s.answer_request(1, errno);
        assert_eq!((s.waiting(), s.core.counters().doubtful), (1, 0), "{errno}");
        assert_eq!(cookies(&s.lock(2, Lock::Unlocked), 1), [1]);
    }
}

#[test]
fn a_delivery_during_a_resubmission_is_confirmed_before_its_dispatch() {
    let mut s = Session::new(with_lustre());
    s.lustre(vec![archive(1, "")]);
    assert_eq!(requested(&s.forget(1)).len(), 1);
    s.lustre(vec![archive(1, "")]);
    s.answer_request(1, 0);

    s.mover(1, "m0");
    let effects = s.recv(1, ANY);
    assert_eq!(cookies(&effects, 1), [0; 0]);
    assert!(questions(&effects).contains(&("alive", 1)));
}

#[test]
fn a_restore_that_a_power_cut_has_lost_is_dropped_within_ten_minutes_and_can_still_return() {
    let mut s =
        Session::with_mover(HsmConfig { request_timeout: Duration::from_secs(3600), ..with_keepalives() });
    s.lustre(vec![restore(1, "")]);
    s.forget_with(1, Ok(HS_EXISTS | HS_ARCHIVED | HS_RELEASED));
    for _ in 0..570 {
        for cookie in keepalives(&s.pass(1)) {
            s.alive(cookie as u32, ENOENT);
        }
    }
    assert_eq!(s.core.counters().doubtful, 0);

    s.lustre(vec![restore(1, "")]);
    assert_eq!(s.work(1, ANY), [1]);
}

#[test]
fn a_forgotten_restore_waits_for_its_redelivery() {
    // The number of seconds until the MDT delivers the restore again, if it does.
    for back in [Some(10), Some(300), None] {
        let mut s = Session::with_mover(with_keepalives());
        s.lustre(vec![restore(1, "tag=a")]);
        let released = HS_EXISTS | HS_ARCHIVED | HS_RELEASED;
        let state = if back == Some(10) { Err(EAGAIN) } else { Ok(released) };
        assert_eq!(requested(&s.forget_with(1, state)), []);
        assert_eq!(s.work(1, ANY), [0; 0], "a restore that the MDT does not know must not be dispatched");
        let mut effects = Vec::new();
        for _ in 0..back.unwrap_or(1000) {
            for cookie in keepalives(&s.pass(1)) {
                effects.extend(s.alive(cookie as u32, ENOENT));
            }
        }
        assert_eq!(requested(&effects), [], "a forgotten restore must never be resubmitted");
        let counters = s.core.counters();
        match back {
            Some(_) => {
                assert_eq!((s.waiting(), counters.given_up), (1, 0), "{back:?}");
                // Use another data FID, because the MDT may have kept that of the volatile file.
                let again = ActionItem { dfid: fid(77), ..restore(1, "tag=a") };
                let effects = s.lustre(vec![again]);
                assert_eq!(cookies(&effects, 1), [1], "{back:?}");
                s.done(1, 1, 77, 0);
                assert_eq!(s.core.counters().ended, 1);
                assert_eq!(s.core.counters().admitted, 1, "matched");
            }
            None => {
                assert_eq!((s.waiting(), counters.given_up), (0, 1));
                assert_eq!(s.core.counters().ended, 1);
            }
        }
    }
}

/// The mover and the daemon both crashed after the MDT had accepted the completion, so no `done` will ever
/// arrive.
#[test]
fn an_action_that_is_already_done_is_not_resubmitted() {
    let clean = HS_EXISTS | HS_ARCHIVED;
    let cases = [
        (Action::Archive, Ok(clean)),
        (Action::Archive, Err(ENOENT)),
        (Action::Restore, Ok(clean)),
        (Action::Restore, Err(ENOENT)),
        (Action::Remove, Ok(0)),
    ];
    for (action, state) in cases {
        // The file's state shows that the action is done, either in the first query or only in the second.
        for at_once in [true, false] {
            let mut s = Session::new(with_keepalives());
            s.lustre(vec![item(action, 1, 1, "")]);
            if at_once {
                s.suspect(1, state);
            } else {
                s.suspect(1, Err(EAGAIN));
                s.pass(30);
                s.alive(1, ENOENT);
                s.pass_ms(1);
                s.answer_state(1, state);
            }
            s.pass(60);
            assert_eq!(requested(&s.visible), [], "{action} {state:?}");
            assert_eq!((s.waiting(), s.core.counters().doubtful), (0, 0), "{action} {state:?}");
            assert_eq!(s.store.last(), Some(&StoreOp::Remove { key: key(1) }));
        }
    }
}

/// A lost mover may have completed a request that the MDT then reported as unknown. The file's state is
/// queried before the request can run again.
#[test]
fn a_request_of_a_lost_mover_is_investigated_before_it_is_rerun() {
    let mut s = Session::with_mover(with_keepalives());
    s.runs(archive(1, ""));
    s.alive(1, ENOENT);
    s.event(Event::Disconnected { conn: ConnId(1) });
    s.mover(2, "m0");
    assert_eq!(state_queries(&s.pass_ms(1)), [1]);
    assert_eq!(s.work(2, ANY), [0; 0]);
    s.answer_state(1, Ok(HS_EXISTS | HS_ARCHIVED));
    assert_eq!(s.waiting(), 0);
}

/// A request that the MDT delivers again during the state query is valid and stays.
#[test]
fn a_request_redelivered_during_its_investigation_is_kept() {
    let mut s = Session::with_mover(with_keepalives());
    s.lustre(vec![restore(1, "")]);
    s.alive(1, ENOENT);
    s.pass_ms(1);
    s.lustre(vec![restore(1, "")]);
    s.answer_state(1, Ok(HS_EXISTS | HS_ARCHIVED));
    assert_eq!(s.work(1, ANY), [1]);
}

#[test]
fn a_forgotten_running_request_stays_with_its_mover() {
    // Columns: the action, the mover's status, and whether the request is investigated.
    let cases = [
        (Action::Archive, 0, false),
        (Action::Archive, ENOENT, true),
        // The copytool's own error never reaches an MDT that has forgotten the request.
        (Action::Archive, 5, true),
        (Action::Archive, 125, false),
        (Action::Remove, ENOENT, true),
        (Action::Restore, 125, false),
    ];
    for (action, status, look) in cases {
        let mut s = Session::with_mover(with_keepalives());
        s.runs(item(action, 1, 1, "tag=a"));
        s.alive(1, ENOENT);
        s.alive(1, ENOENT);
        s.pass(60);
        assert_eq!(s.core.counters().running.iter().sum::<u64>(), 1, "the request must keep running");
        s.done(1, 1, 1, status);
        let effects = s.pass_ms(1);
        // Other code may also query the file's state.
        assert!(!look || !state_queries(&effects).is_empty(), "{action} {status}");
        assert_eq!(s.waiting(), u64::from(look), "{action} {status}");
        assert_eq!(s.core.counters().done.iter().sum::<u64>(), 1);
        if look {
            assert!(s.store.contains(&StoreOp::Unassign { key: key(1) }));
            s.answer_state(1, Ok(if action == Action::Remove { HS_EXISTS | HS_ARCHIVED } else { HS_EXISTS }));
            assert_eq!(requested(&s.pass_ms(1)).len(), 1);
            s.answer_request(1, 0);
        }
        assert_eq!(s.waiting(), 0);
    }
}

/// A restore that was delivered again while it ran is rerun if it fails.
#[test]
fn a_running_restore_is_redelivered() {
    let mut s = Session::with_mover(with_keepalives());
    s.runs(restore(1, ""));
    s.alive(1, ENOENT);
    s.lustre(vec![restore(1, "")]);
    s.done(1, 1, 1, ENOENT);
    assert_eq!(s.work(1, ANY), [1]);
    s.done(1, 1, 1, 0);
    assert_eq!(s.core.counters().ended, 1);
}

#[test]
fn a_lost_request_can_be_cancelled_and_claimed() {
    for cancelled in [true, false] {
        let mut s = Session::new(with_keepalives());
        s.lustre(vec![archive(1, "")]);
        s.forget(1);
        if cancelled {
            assert_eq!(completions(&s.lustre(vec![cancel(1)])), [(1, 125)]);
        } else {
            s.mover_with(1, "m0", vec![archive(1, "")]);
            assert_eq!(s.core.counters().running[2], 1);
        }
        // The MDT's reply now comes too late to have an effect.
        s.answer_request(1, 0);
        assert_eq!(s.core.counters().doubtful, 0);
        assert_eq!(s.core.counters().running[2], u64::from(!cancelled));
    }
}

/// The next request for a file must not wait for a predecessor that is under investigation.
#[test]
fn a_lost_request_does_not_block_its_file() {
    let mut s = Session::with_mover(with_keepalives());
    s.lustre(vec![archive(1, ""), item(Action::Archive, 1, 2, ""), item(Action::Archive, 1, 3, "")]);
    assert_eq!(s.work(1, ANY), [1]);
    s.done(1, 1, 1, 0);
    s.alive(of_file(1, 2), ENOENT);
    assert_eq!(s.core.counters().doubtful, 1);
    assert_eq!(s.work(1, ANY), [3]);
}

/// A configuration reload also applies to a request that is under investigation.
#[test]
fn a_new_configuration_reaches_lost_requests() {
    let mut s = Session::new(with_keepalives());
    s.lustre(vec![archive(1, "tag=n0")]);
    s.suspect(1, Ok(HS_EXISTS));
    let new = HsmConfig { host_mappings: vec![any("tag=n0", &["m0"])], ..with_keepalives() };
    s.reconfigure(new);
    s.pass(30);
    s.alive(1, 0);
    s.mover(2, "m1");
    assert_eq!(s.work(2, ANY), [0; 0]);
    s.mover(1, "m0");
    assert_eq!(s.work(1, ANY), [1]);
}

/// After a completion with ENOENT, the daemon checks whether the MDT has lost the request, at most once per
/// day for each file and action. It always checks if the copy succeeded and the MDT rejected the completion.
#[test]
fn an_archive_that_the_mdt_forgot_twice_is_requested_twice() {
    for told in [true, false] {
        let mut s = Session::with_mover(with_keepalives());
        for cookie in [1, 2] {
            s.runs(ActionItem { fid: fid(1), dfid: fid(1), ..archive(cookie, "") });
            let done = Done { cookie: cookie.into(), dfid: fid(1), status: ENOENT };
            s.message(1, if told { Message::Unheard(done) } else { Message::Done(done) });
            let asked = state_queries(&s.pass_ms(1)).len();
            assert_eq!(asked, usize::from(told || cookie == 1), "{told} {cookie}");
            if asked == 1 {
                let key = of_file(1, cookie.into());
                s.state(key, 0);
                assert_eq!(requested(&s.pass_ms(1)).len(), 1);
                s.answer_request(key, 0);
            }
        }
    }
}

#[test]
fn an_old_reply_does_not_end_an_investigation() {
    let mut s = Session::new(with_keepalives());
    s.lustre(vec![archive(1, "")]);
    let mut first = None;
    for _ in 0..110 {
        first = first.or(first_number(&s.pass(1)));
    }
    let number = first.unwrap();
    // The MDT restarts in the meantime, and replies to a later query that it does not know the request.
    s.alive(1, ENOENT);
    assert_eq!(s.core.counters().doubtful, 1);
    s.mdt_reply(LustreAnswer::KeptAlive { key: key(1), number, errno: 0 });
    assert_eq!(
        s.core.counters().doubtful,
        1,
        "a success from before the restart must not end the investigation"
    );
    s.alive(1, 0);
    assert_eq!(s.core.counters().doubtful, 0);
}

/// Regression test from the simulator: a mover reported a REMOVE minutes after the MDT had accepted its
/// completion. A newer ARCHIVE was mistaken for an older one, and was dropped when the MDT forgot it.
#[test]
fn a_remove_supersedes_only_older_archives() {
    for (cookie, again) in [(4, false), (6, true)] {
        let mut s = Session::with_mover(with_keepalives());
        s.runs(item(Action::Remove, 1, 5, ""));
        s.lustre(vec![item(Action::Archive, 1, cookie, "")]);
        s.done(1, 5, 1, 0);
        for _ in 0..2 {
            s.alive(of_file(1, cookie), ENOENT);
            s.pass_ms(1);
            s.state(of_file(1, cookie), 0);
            s.pass(30);
        }
        assert_eq!(requested(&s.visible).len(), usize::from(again), "{cookie}");
        assert_eq!(s.waiting(), u64::from(again), "{cookie}");
    }
}

/// Regression test from the simulator: a restore failed and was delivered again by its restarted MDT. It was
/// dropped when the MDT restarted once more, although its file was still released.
#[test]
fn a_redelivered_restore_survives_a_second_mdt_restart() {
    let mut s = Session::with_mover(with_keepalives());
    s.runs(restore(1, ""));
    s.done(1, 1, 1, 5);
    s.lustre(vec![restore(1, "")]);
    s.suspect(1, Ok(HS_EXISTS | HS_ARCHIVED | HS_RELEASED));
    assert_eq!((s.waiting(), s.core.counters().doubtful), (1, 1));
    s.runs(restore(1, ""));
}
