//! Restores that are bound to a mover that is gone.

use lustreapi_sys::abi::HSM_REQ_BLOCKING;

use super::*;

fn short_grace() -> HsmConfig {
    HsmConfig { client_grace: Duration::from_secs(30), ..asking() }
}

/// Returns the cookie and flags of each resubmitted request.
fn requested(effects: &[Effect]) -> Vec<(u64, u64)> {
    super::requested(effects).iter().map(|item| (item.cookie, item.flags)).collect()
}

/// Returns a session in which a C mover with a running restore has exceeded its grace period, while another
/// mover waits for work.
fn orphaned() -> (Session, Vec<Effect>) {
    let mut s = Session::new(short_grace());
    s.mover(1, "c0");
    s.mover(2, "m1");
    s.runs(ActionItem { flags: HSM_REQ_BLOCKING, ..restore(1, "") });
    s.recv(2, ANY);
    s.disconnect(1);
    let effects = s.pass(31);
    (s, effects)
}

#[test]
fn a_bound_restore_is_failed_and_then_resubmitted() {
    let (mut s, effects) = orphaned();
    assert_eq!(cookies(&effects, 2), [0; 0], "no other mover may get the bound restore");
    assert_eq!(completions(&effects), [(1, ETIMEDOUT)]);
    assert_eq!(requested(&effects), [], "the MDT would drop an early resubmission as a duplicate");
    assert!(
        !s.store.contains(&StoreOp::Remove { key: key(1) }),
        "the restore must stay stored, so that a crash repeats the procedure"
    );
    assert_eq!(
        requested(&s.ended(1, 0)),
        [(1, 0)],
        "the resubmitted restore must not have the blocking flag"
    );
    assert_eq!(requested(&s.answer_request(1, EAGAIN)), []);
    assert_eq!(requested(&s.pass(2)), [(1, 0)]);
    s.answer_request(1, 0);
    assert!(s.store.contains(&StoreOp::Remove { key: key(1) }));
    let counters = s.core.counters();
    assert_eq!((counters.pending, counters.running, counters.unbound), ([0; 3], [0; 3], 1));
    let again = ActionItem { cookie: 9, ..restore(1, "") };
    assert_eq!(cookies(&s.lustre(vec![again]), 2), [9]);
}

#[test]
fn only_restores_of_c_movers_count_as_bound() {
    // Columns: the mover uses our library, Lustre is present, the mover reconnects, the request, and whether
    // it counts as bound.
    for (own, lustre, back, make, bound) in [
        (false, true, false, restore as fn(u32, &str) -> ActionItem, true),
        (false, true, true, restore, true),
        (true, true, false, restore, false),
        (true, true, true, restore, false),
        (false, false, false, restore, false),
        (false, true, false, archive, false),
        (false, true, true, remove, false),
    ] {
        let mut s =
            Session::new(HsmConfig { ask_lustre: lustre, lease: Duration::from_secs(5), ..short_grace() });
        let join = |s: &mut Session, conn| match own {
            true => s.join(conn, ours("m0", None)),
            false => s.mover_with(conn, "m0", vec![]),
        };
        join(&mut s, 1);
        s.lustre(vec![make(1, "")]);
        s.recv(1, ANY);
        s.alive(1, 0);
        s.file_state(1, Ok(FileState::default()));
        assert_eq!(s.core.counters().running.iter().sum::<u64>(), 1);
        s.disconnect(1);
        let mut effects = Vec::new();
        if back {
            join(&mut s, 3);
            effects.extend(std::mem::take(&mut s.visible));
        } else {
            effects.extend(s.pass(40));
        }
        assert_eq!(
            completions(&effects),
            if bound { vec![(1, ETIMEDOUT)] } else { vec![] },
            "{own} {lustre} {back}"
        );
        assert_eq!(s.core.counters().requeued, u64::from(!bound));
    }
}

/// An MDT restart releases the binding, and the MDT delivers the restore again with the same cookie.
#[test]
fn a_restore_redelivered_by_a_restarted_mdt_is_rerun() {
    // Columns: the delivery precedes the reply to the completion, the errno of that reply, and whether the
    // restore is rerun.
    for (early, errno, again) in [(true, ENOENT, true), (false, ENOENT, true), (true, 0, false)] {
        let (mut s, _) = orphaned();
        if early {
            s.lustre(vec![restore(1, "")]);
        }
        let mut effects = s.ended(1, errno);
        if !early {
            assert_eq!(requested(&effects).len(), 1);
            s.lustre(vec![restore(1, "")]);
            effects = s.answer_request(1, 0);
        }
        assert_eq!(cookies(&effects, 2), if again { vec![1] } else { vec![] }, "{early} {errno}");
        assert_eq!(requested(&effects).is_empty(), again);
        if again {
            assert!(s.store.contains(&StoreOp::Assign { key: key(1), mover: "m1".into() }));
        }
    }
}

#[test]
fn a_late_mover_cannot_claim_its_bound_restore() {
    let (mut s, _) = orphaned();
    s.mover_with(3, "c0", vec![restore(1, "")]);
    assert_eq!(s.core.counters().running, [0; 3]);
    assert_eq!(requested(&s.ended(1, 0)), [(1, 0)]);
    s.done(3, 1, 1, ENOENT);
    s.answer_request(1, 0);
    assert_eq!(s.core.counters().ended, 1);
}

#[test]
fn a_cancel_prevents_the_resubmission() {
    let (mut s, _) = orphaned();
    s.lustre(vec![cancel(1)]);
    assert_eq!(requested(&s.ended(1, 0)), []);
    assert_eq!(s.core.counters().pending, [0; 3]);
}

/// The previous mover bound the restore despite using our library, so the MDT rejects the next mover's
/// completion.
#[test]
fn a_rejected_completion_reveals_a_binding() {
    let mut s = Session::new(short_grace());
    s.join(1, ours("m0", None));
    s.mover(2, "m1");
    s.lustre(vec![restore(1, ""), restore(2, "")]);
    assert_eq!(s.work(1, limits(0, 1, 0)), [1]);
    s.disconnect(1);
    s.pass(120);
    assert_eq!(s.work(2, ANY), [2, 1]);
    assert_eq!(
        completions(&s.done(2, 2, 2, EINVAL)),
        [],
        "EINVAL for a restore that never moved is the mover's own error"
    );
    let effects = s.done(2, 1, 1, EINVAL);
    assert_eq!(completions(&effects), [(1, ETIMEDOUT)]);
    assert_eq!(requested(&s.ended(1, 0)), [(1, 0)]);
}

#[test]
fn bound_restores_are_handled_after_a_daemon_restart() {
    let recovered = |s: &mut Session, mover: &str| {
        s.recover(vec![(restore(1, ""), Some(mover))], false);
    };
    let mut s = Session::new(short_grace());
    recovered(&mut s, "c0");
    assert_eq!(completions(&s.pass(31)), [(1, ETIMEDOUT)]);

    // The store remembers across a restart that a mover uses our library, so its restores can be moved.
    let mut s = Session::new(short_grace());
    s.join(1, ours("m0", None));
    let notes = records(&s);
    assert_eq!(notes.iter().map(|(name, _)| name).collect::<Vec<_>>(), ["movable/m0", "writer/m0"]);
    let mut s = Session::new(short_grace());
    recovered(&mut s, "m0");
    s.event(Event::RecoveredNotes(notes.clone()));
    s.mover(2, "m1");
    s.recv(2, ANY);
    s.pass(31);
    assert_eq!(cookies(&s.confirm_recovered(1), 2), [1]);
    assert!(
        notes.into_iter().all(|(name, _)| s.store.contains(&StoreOp::Note { name, value: None })),
        "the records must be deleted together with the mover"
    );
}

/// A restore arrives bound when an operator queues the MDT's active requests, or when the MDT remembers the
/// binding.
#[test]
fn a_restore_that_arrives_bound_waits_for_its_mover() {
    let bound = || ActionItem { dfid: fid(100), ..restore(1, "") };
    for queued in [true, false] {
        let start = || {
            let mut s = Session::new(short_grace());
            s.mover(2, "m1");
            s.recv(2, ANY);
            s.connect(9);
            let effects = if queued { s.queue(9, vec![bound()]) } else { s.lustre(vec![bound()]) };
            assert_eq!((cookies(&effects, 2), completions(&effects)), (vec![], vec![]));
            s
        };
        let mut s = start();
        assert_eq!(completions(&s.pass(11)), []);
        assert_eq!(completions(&s.pass(2)), [(1, ETIMEDOUT)]);
        assert_eq!(requested(&s.ended(1, 0)), [(1, 0)]);

        let mut s = start();
        s.mover_with(1, "c0", vec![bound()]);
        assert_eq!(completions(&s.pass(60)), [], "a restore that its mover claimed must not be failed");
        s.done(1, 1, 100, 0);
        assert_eq!(s.core.counters().done, [1, 0, 0]);

        let mut s = start();
        let mut effects = s.lustre(vec![restore(1, "")]);
        effects.extend(s.confirm_recovered(1));
        assert_eq!(cookies(&effects, 2), [1], "a delivery without the binding makes the restore runnable");
    }
}

#[test]
fn a_restore_redelivered_with_its_binding_is_failed_again() {
    let (mut s, _) = orphaned();
    assert_eq!(requested(&s.ended(1, ENOENT)).len(), 1);
    let effects = s.lustre(vec![ActionItem { dfid: fid(100), ..restore(1, "") }]);
    assert_eq!(completions(&effects), [(1, ETIMEDOUT)]);
    s.answer_request(1, 0);
    assert_eq!(s.core.counters().ended, 0, "the reply belonged to the earlier resubmission");
    assert_eq!(requested(&s.ended(1, 0)).len(), 1);
    s.answer_request(1, 0);
    assert_eq!(s.core.counters().ended, 1);
}

/// Regression test from the simulator: the daemon crashed on a bound restore when it had to rewrite the
/// contents of redis.
#[test]
fn a_store_snapshot_includes_the_mover_of_a_bound_restore() {
    let (s, _) = orphaned();
    let mut part = Vec::new();
    assert_eq!(s.core.stored_slice(0, 100, &mut part), None);
    let held: Vec<_> = part.into_iter().map(|(item, mover)| (item.key(), mover)).collect();
    assert_eq!(held, [(key(1), Some("c0".to_owned()))]);
}
