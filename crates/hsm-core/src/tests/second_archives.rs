//! ARCHIVEs of files that may already be archived. Neither these requests nor their errors may damage the
//! file.

use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_RELEASED, HSM_FORCE_ACTION};

use super::*;

fn duplicate(flags: u64) -> (Session, ActionItem) {
    let mut s = Session::with_mover(asking());
    let second = ActionItem { cookie: 100, flags, ..archive(1, "") };
    s.lustre(vec![archive(1, ""), second.clone()]);
    assert_eq!(s.work(1, ANY), [1]);
    s.recv(1, ANY);
    (s, second)
}

fn state_of_second(s: &mut Session, states: u32, archive_id: u32) -> Vec<Effect> {
    s.file_state(of_file(1, 100), Ok(FileState { states: states | HS_EXISTS, archive_id }))
}

#[test]
fn a_held_archive_is_sent_only_when_there_is_something_to_archive() {
    for (states, archive_id, status, sent) in [
        (HS_ARCHIVED, 1, 0, false),
        (HS_ARCHIVED, 1, 5, false),
        (HS_ARCHIVED | HS_DIRTY, 1, 0, true),
        (HS_ARCHIVED, 2, 0, true),
        (0, 0, 16, true),
    ] {
        let (mut s, _) = duplicate(0);
        let effects = s.done(1, 1, 1, status);
        assert_eq!(questions(&effects), [("state", 100)]);
        assert_eq!(cookies(&effects, 1), [0; 0]);
        let effects = state_of_second(&mut s, states, archive_id);
        assert_eq!(cookies(&effects, 1), if sent { vec![100] } else { vec![] }, "{states:#x} {archive_id}");
        assert_eq!(completions(&effects), if sent { vec![] } else { vec![(100, EALREADY)] });
    }
}

#[test]
fn a_forced_archive_is_sent() {
    let (mut s, _) = duplicate(HSM_FORCE_ACTION);
    assert_eq!(questions(&s.done(1, 1, 1, 0)), [("state", 100)]);
    assert_eq!(cookies(&state_of_second(&mut s, HS_ARCHIVED, 1), 1), [100]);
}

/// Another request may have archived the file before the restart.
#[test]
fn a_recovered_archive_is_checked() {
    let mut s = Session::new(asking());
    s.recover(vec![(archive(1, ""), None), (archive(2, ""), None)], false);
    s.mover(1, "m0");
    assert_eq!(questions(&s.recv(1, ANY)), [("alive", 1), ("state", 1), ("alive", 2), ("state", 2)]);
    s.confirm_recovered(1);
    s.confirm_recovered(2);
    assert_eq!(completions(&s.state(1, HS_ARCHIVED | HS_RELEASED)), [(1, EALREADY)]);
    assert_eq!(cookies(&s.state(2, 0), 1), [2]);
}

/// The mover crashed after the MDT had accepted its completion, and before it sent `done`.
#[test]
fn an_archive_that_lost_its_mover_is_not_repeated_when_it_was_done() {
    let mut s = Session::with_two_movers(asking());
    s.runs(archive(1, ""));
    s.recv(2, ANY);
    s.disconnect(1);
    assert_eq!(questions(&s.pass(601)), [("state", 1)]);
    assert_eq!(completions(&s.state(1, HS_ARCHIVED)), [(1, EALREADY)]);
}

/// Failing an ARCHIVE marks an archived file dirty, and makes a released file unreadable.
#[test]
fn cancelling_an_archive_does_not_make_an_archived_file_dirty() {
    let (mut s, second) = duplicate(0);
    s.done(1, 1, 1, 0);
    let cancel = |item: &ActionItem| ActionItem { action: Action::Cancel, ..item.clone() };
    assert_eq!(completions(&s.lustre(vec![cancel(&second)])), [(100, EALREADY)]);
    let other = archive(2, "");
    s.lock(1, Lock::Locked);
    s.lustre(vec![other.clone()]);
    assert_eq!(completions(&s.lustre(vec![cancel(&other)])), [(2, ECANCELED)]);
}

/// Regression test from the simulator: an operator queued an ARCHIVE that the MDT had sent to an earlier run
/// of the daemon. The file had since been archived and released, and completing its cancel made the data
/// unreadable.
#[test]
fn the_cancel_of_a_queued_archive_is_harmless() {
    for queued in [true, false] {
        let mut s = Session::new(asking());
        s.connect(1);
        if queued {
            s.queue(1, vec![archive(1, "")]);
        } else {
            s.lustre(vec![archive(1, "")]);
        }
        let effects = s.lustre(vec![ActionItem { action: Action::Cancel, ..archive(1, "") }]);
        // EALREADY leaves the file unchanged.
        assert_eq!(completions(&effects), [(1, if queued { 114 } else { 125 })]);
    }
}

/// Regression test from the simulator: a mover had completed an earlier ARCHIVE, and was disconnected before
/// it could send `done`.
#[test]
fn the_cancel_of_an_archive_is_harmless_while_a_mover_has_another_one() {
    for (other, errno) in [(Action::Archive, 114), (Action::Remove, 125)] {
        let mut s = Session::with_mover(asking());
        s.lustre(vec![item(other, 1, 1, "")]);
        s.work(1, ANY);
        if other == Action::Remove {
            s.alive(1, 0);
            s.state(1, HS_ARCHIVED);
        }
        assert_eq!(s.core.counters().running.iter().sum::<u64>(), 1);
        s.lustre(vec![item(Action::Archive, 1, 2, "")]);
        assert_eq!(completions(&s.lustre(vec![item(Action::Cancel, 1, 2, "")])), [(2, errno)]);
    }
}

/// The first ARCHIVE seems to wait, but a mover that has not reconnected yet may be running it.
#[test]
fn the_cancel_of_an_archive_is_harmless_while_its_file_has_another_one() {
    let mut s = Session::new(asking());
    s.connect(1);
    s.queue(1, vec![item(Action::Archive, 1, 1, "")]);
    s.lustre(vec![item(Action::Archive, 1, 2, "")]);
    assert_eq!(completions(&s.lustre(vec![item(Action::Cancel, 1, 2, "")])), [(2, EALREADY)]);
}

/// A check becomes stale when an ARCHIVE of the same file stops.
#[test]
fn a_stopped_archive_invalidates_earlier_checks() {
    let mut s = Session::with_mover(asking());
    s.lustre(vec![remove(1, ""), remove(2, "")]);
    s.recv(1, limits(1, 0, 1));
    for oid in [1, 2] {
        s.alive(oid, 0);
        s.state(oid, 0);
    }
    s.mover_with(2, "m1", vec![item(Action::Archive, 2, 1, "")]);
    s.pass(1);
    s.done(2, 1, 2, 0);
    s.done(1, 1, 1, 0);
    let effects = s.recv(1, limits(1, 0, 1));
    assert_eq!(cookies(&effects, 1), [0; 0]);
    assert_eq!(questions(&effects), [("alive", 2), ("state", 2)]);
}
