//! Requests whose cookies a restarted MDT may have given to other requests.

use lustreapi_sys::abi::{HS_ARCHIVED, HS_EXISTS};

use super::*;

/// The request that has cookie 1 at the MDT.
#[derive(Debug, Clone, Copy)]
enum AtMdt {
    Archive(Fid),
    Remove,
    Restore { bound_to: Option<Fid> },
}

impl AtMdt {
    /// Follows Lustre's `mdt_hsm_update_request_state`.
    fn progress(&mut self, fid: Fid) -> i32 {
        let is_accepted = match self {
            Self::Archive(file) => *file == fid,
            Self::Remove => true,
            Self::Restore { bound_to } => *bound_to.get_or_insert(fid) == fid,
        };
        if is_accepted { 0 } else { EINVAL }
    }
}

#[test]
fn a_recovered_request_runs_only_if_its_cookie_is_still_its_own() {
    let unbound = AtMdt::Restore { bound_to: None };
    for (request, mut at_mdt, runs) in [
        (archive(1, ""), AtMdt::Archive(fid(1)), true),
        (archive(1, ""), AtMdt::Archive(fid(2)), false),
        (archive(1, ""), AtMdt::Remove, false),
        (archive(1, ""), unbound, false),
        (remove(1, ""), AtMdt::Remove, true),
        (remove(1, ""), AtMdt::Archive(fid(2)), false),
        (remove(1, ""), unbound, false),
    ] {
        let action = request.action;
        let mut s = Session::new(with_lustre());
        s.recover(vec![(request, None)], true);
        s.mover(1, "m0");
        s.recv(1, ANY);

        let mut answered = 0;
        for _ in 0..60 {
            s.pass(1);
            loop {
                let Some(call) = calls(&s.visible).nth(answered).cloned() else { break };
                answered += 1;
                match call {
                    LustreCall::KeepAlive { key, .. } => s.mdt_reply(call.answer(at_mdt.progress(key.fid))),
                    LustreCall::State { key, .. } => {
                        s.state(key, if action == Action::Remove { HS_ARCHIVED } else { 0 })
                    }
                    LustreCall::Logged { key, number } => {
                        s.mdt_reply(LustreAnswer::Logged { key, number, logged: Ok(Some(action)) })
                    }
                    _ => s.mdt_reply(call.answer(0)),
                };
            }
        }

        let outcome = (cookies(&s.visible, 1), resubmitted_cookies(&s.visible), completions(&s.visible));
        let expected = if runs { (vec![1], vec![], vec![]) } else { (vec![], vec![1], vec![]) };
        assert_eq!(outcome, expected, "{action} with {at_mdt:?}");
    }
}

/// The restore of file 2, with the cookie of the request for file 1.
fn restore_with_cookie_1() -> ActionItem {
    item(Action::Restore, 2, 1, "")
}

/// Answers all calls for a minute, as an MDT that knows only cookie 1. Returns the calls.
fn answer_calls(s: &mut Session, action: Action, mut answered: usize) -> Vec<LustreCall> {
    let first = answered;
    for _ in 0..60 {
        s.pass(1);
        loop {
            let Some(call) = calls(&s.visible).nth(answered).cloned() else { break };
            answered += 1;
            match call {
                LustreCall::KeepAlive { key, .. } => {
                    s.mdt_reply(call.answer(if key.cookie == 1 { 0 } else { ENOENT }))
                }
                LustreCall::State { key, .. } => {
                    s.state(key, if action == Action::Remove { HS_EXISTS | HS_ARCHIVED } else { HS_EXISTS })
                }
                LustreCall::Logged { key, number } => {
                    s.mdt_reply(LustreAnswer::Logged { key, number, logged: Ok(Some(action)) })
                }
                _ => s.mdt_reply(call.answer(0)),
            };
        }
    }
    calls(&s.visible).skip(first).cloned().collect()
}

/// Asserts that the request for file 1 is resubmitted, and that nothing names its old cookie at the MDT.
#[track_caller]
fn assert_resubmitted_without_its_cookie(s: &mut Session, action: Action, earlier_calls: usize) {
    let calls = answer_calls(s, action, earlier_calls);
    let names_cookie =
        |call: &LustreCall| matches!(call, LustreCall::KeepAlive { key: named, .. } if *named == key(1));

    assert!(!calls.iter().any(names_cookie), "{action}: {calls:?}");
    assert_eq!(completions(&s.visible), [], "{action}");
    let resubmitted: Vec<Fid> = requested(&s.visible).iter().map(|item| item.fid).collect();
    assert_eq!(resubmitted, [fid(1)], "{action}");
}

/// A `recv` that takes no restores, so that a mover's list can hold only the old request.
const NO_RESTORES: Recv = Recv { max_restore: Some(0), ..ANY };

#[test]
fn a_waiting_request_gives_up_a_cookie_that_a_restore_arrives_with() {
    for request in [archive(1, ""), remove(1, "")] {
        let action = request.action;
        let mut s = Session::with_mover(with_lustre());
        s.lustre(vec![request]);
        s.lustre(vec![restore_with_cookie_1()]);
        s.recv(1, NO_RESTORES);

        assert_resubmitted_without_its_cookie(&mut s, action, 0);
        assert_eq!(cookies(&s.visible, 1), [0; 0], "{action}");
    }
}

#[test]
fn a_restarted_daemon_still_knows_that_a_cookie_is_taken() {
    let mut s = Session::new(with_lustre());
    s.recover(vec![(archive(1, ""), None), (restore_with_cookie_1(), None)], false);
    s.mover(1, "m0");
    s.recv(1, NO_RESTORES);

    assert_resubmitted_without_its_cookie(&mut s, Action::Archive, 0);
    assert_eq!(cookies(&s.visible, 1), [0; 0]);
}

#[test]
fn a_restore_on_another_mdt_takes_no_cookie() {
    let on_second_mdt = Fid::new(0x2_4000_0402, 2, 0);
    let mut s = Session::with_mover(with_lustre());
    s.lustre(vec![archive(1, "")]);
    s.lustre(vec![ActionItem::new(Action::Restore, on_second_mdt, 1, 1)]);
    s.recv(1, NO_RESTORES);

    answer_calls(&mut s, Action::Archive, 0);
    assert_eq!((cookies(&s.visible, 1), resubmitted_cookies(&s.visible)), (vec![1], vec![]));
}

#[test]
fn an_operators_cancel_does_not_end_the_restore_that_has_taken_the_cookie() {
    let mut s = Session::new(with_lustre());
    s.lustre(vec![archive(1, "")]);
    s.lustre(vec![restore_with_cookie_1()]);

    s.cancel(Select { fids: vec![fid(1)], ..Select::default() }, false);
    assert_eq!((s.waiting(), completions(&s.visible)), (1, vec![]));
}

#[test]
fn a_mover_with_our_library_abandons_a_request_whose_cookie_is_taken() {
    let mut s = Session::new(with_lustre());
    s.join(1, ours("m0", Some(vec![archive(1, ""), archive(3, "")])));

    let effects = s.lustre(vec![restore_with_cookie_1()]);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Close { conn: ConnId(1), .. })));

    s.disconnect(1);
    let effects = s.join(2, ours("m0", Some(vec![archive(1, ""), archive(3, "")])));
    assert_eq!(ehlo_reply(&effects, 2).unwrap().refused, [key(1)]);

    s.recv(2, NO_RESTORES);
    s.done(2, 3, 3, 0);
    assert_resubmitted_without_its_cookie(&mut s, Action::Archive, 0);
}

#[test]
fn a_running_restore_is_stopped_when_another_restore_gets_its_cookie() {
    let mut s = Session::new(with_lustre());
    s.join(1, ours("m0", Some(vec![restore(1, "")])));

    let effects = s.lustre(vec![restore_with_cookie_1()]);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Close { conn: ConnId(1), .. })));

    s.disconnect(1);
    let effects = s.join(2, ours("m0", Some(vec![restore(1, "")])));
    assert_eq!(ehlo_reply(&effects, 2).unwrap().refused, [key(1)]);

    s.recv(2, ANY);
    let calls = answer_calls(&mut s, Action::Restore, 0);
    let sent: Vec<Fid> = list(&s.visible, 2).unwrap().items.iter().map(|item| item.fid).collect();
    assert_eq!((sent, completions(&s.visible)), (vec![fid(2)], vec![]));
    assert!(
        !calls
            .iter()
            .any(|call| matches!(call, LustreCall::KeepAlive { key: named, .. } if *named == key(1)))
    );
}

/// Returns a session in which a mover with the C library has just been told to cancel the archive of file 1.
fn interrupted_archive() -> Session {
    let mut s = Session::with_mover(with_lustre());
    s.lustre(vec![archive(1, "")]);
    s.recv(1, NO_RESTORES);
    answer_calls(&mut s, Action::Archive, 0);
    assert_eq!(cookies(&s.visible, 1), [1]);

    s.recv(1, NO_RESTORES);
    let effects = [s.lustre(vec![restore_with_cookie_1()]), s.pass_ms(1)].concat();
    let sent: Vec<_> = list(&effects, 1).unwrap().items.iter().map(|item| (item.action, item.fid)).collect();
    assert_eq!(sent, [(Action::Cancel, fid(1))]);
    s
}

#[test]
fn a_running_request_with_a_taken_cookie_is_cancelled_and_resubmitted() {
    let mut s = interrupted_archive();
    let earlier_calls = calls(&s.visible).count();
    s.done(1, 1, 1, ECANCELED);
    assert_resubmitted_without_its_cookie(&mut s, Action::Archive, earlier_calls);
}

#[test]
fn an_interrupted_request_is_resubmitted_if_its_mover_dies() {
    let mut s = interrupted_archive();
    let earlier_calls = calls(&s.visible).count();
    s.disconnect(1);
    s.pass(3600);
    s.mover(2, "m1");
    s.recv(2, NO_RESTORES);
    assert_resubmitted_without_its_cookie(&mut s, Action::Archive, earlier_calls);
}

#[test]
fn a_success_under_a_taken_cookie_is_kept_as_a_failure() {
    let mut s = interrupted_archive();
    s.done(1, 1, 1, 0);

    let failures: Vec<_> = s.core.dead_letters().iter().map(|one| (one.key.fid, one.errno)).collect();
    assert_eq!(failures, [(fid(1), libc::ESTALE)]);

    // The other file may have this one's data, also after this one is deleted.
    super::failures::answer_deletion_checks(&mut s, libc::ENOENT);
    assert_eq!(s.core.dead_letters().len(), 1);
}
