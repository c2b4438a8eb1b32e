//! Copies that were removed although the MDT still lists them.

use lustreapi_sys::abi::{HS_ARCHIVED, HS_EXISTS, HS_RELEASED};

use super::*;
use crate::mdt::RESUBMITTED_LENGTH;

const ARCHIVED: u32 = HS_EXISTS | HS_ARCHIVED;

/// Returns a REMOVE of file 1 with this cookie.
fn again(cookie: u64) -> ActionItem {
    item(Action::Remove, 1, cookie, "")
}

/// Returns the number of removed copies in the store.
fn removed_copies(s: &Session) -> usize {
    notes(s).keys().filter(|name| name.starts_with("removed/")).count()
}

impl Session {
    /// Answers the keepalive and the state query for the request of file 1 with this cookie.
    fn answer_check(&mut self, cookie: u64, alive: i32, states: u32) -> Vec<Effect> {
        let mut all = self.alive(of_file(1, cookie), alive);
        all.extend(self.answer_state(of_file(1, cookie), Ok(states)));
        all.extend(self.pass_ms(1));
        all
    }

    fn report_rejected_success(&mut self, cookie: u64, errno: i32) -> Vec<Effect> {
        let mut all = self.message(1, Message::Unheard(Done { cookie, dfid: fid(1), status: errno }));
        all.extend(self.pass_ms(1));
        all
    }

    fn answer_completion(&mut self, cookie: u64, errno: i32) -> Vec<Effect> {
        let mut all = self.ended(of_file(1, cookie), errno);
        all.extend(self.pass_ms(1));
        all
    }

    fn known(&self) -> u64 {
        let counters = self.core.counters();
        counters.pending.iter().chain(&counters.running).sum()
    }
}

/// Returns a session in which a mover runs the REMOVE of file 1.
fn removing() -> Session {
    let mut s = Session::with_mover(with_lustre());
    s.lustre(vec![remove(1, "")]);
    s.recv(1, ANY);
    assert_eq!(cookies(&s.answer_check(1, 0, ARCHIVED), 1), [1]);
    s
}

/// Returns a session in which a mover has removed the copy of file 1, the restarted MDT rejected the
/// completion, and the REMOVE was resubmitted.
fn removed_and_resubmitted() -> Session {
    let mut s = removing();
    assert_eq!(state_queries(&s.report_rejected_success(1, ENOENT)), [1]);
    assert_eq!(requested(&s.answer_check(1, ENOENT, ARCHIVED)).len(), 1);
    assert_eq!(s.known(), 1, "the request must be kept until the MDT accepts the resubmission");
    s.answer_request(1, 0);
    assert_eq!((s.known(), removed_copies(&s)), (0, 1), "the removal of the copy must be stored");
    s
}

#[test]
fn a_remove_whose_copy_is_gone_completes_without_a_mover() {
    let mut s = removed_and_resubmitted();
    // No mover is needed.
    s.disconnect(1);
    let asked = s.lustre(vec![again(100)]);
    assert_eq!(state_queries(&asked), [100]);
    assert_eq!(completions(&s.answer_check(100, 0, ARCHIVED)), [(100, 0)]);
    assert_eq!(s.known(), 1, "the request must be kept until the MDT accepts the completion");
    s.answer_completion(100, 0);
    assert_eq!((s.known(), removed_copies(&s), s.core.counters().removes_told), (0, 0, 1));
    // A later REMOVE refers to a new copy and goes to a mover.
    s.mover(2, "m1");
    s.lustre(vec![again(101)]);
    s.recv(2, ANY);
    assert_eq!(cookies(&s.answer_check(101, 0, ARCHIVED), 2), [101]);
}

#[test]
fn an_archive_that_ends_after_the_removal_may_have_written_a_new_copy() {
    let mut s = removing();
    // A mover without a lease cannot be stopped, so its claim is accepted.
    s.mover_with(2, "m1", vec![item(Action::Archive, 1, 0, "")]);
    s.report_rejected_success(1, ENOENT);
    assert_eq!(removed_copies(&s), 1);

    s.done(2, 0, 1, libc::EBUSY);
    assert_eq!(removed_copies(&s), 0);
}

/// The daemon is killed before or after the resubmitted REMOVE arrives. In both cases it remembers that the
/// copy is gone.
#[test]
fn a_removed_copy_is_remembered_across_a_restart() {
    for arrived in [false, true] {
        let mut s = removed_and_resubmitted();
        if arrived {
            s.lustre(vec![again(100)]);
        }
        let mut next = Session::new(with_lustre());
        if arrived {
            next.recover(vec![(ActionItem { timestamp: 1, ..again(100) }, None)], false);
        }
        next.event(Event::RecoveredNotes(records(&s)));
        next.store = s.store;
        next.mover(1, "m0");
        if !arrived {
            next.lustre(vec![again(100)]);
        }
        assert_eq!(next.work(1, ANY), [0; 0]);
        assert_eq!(completions(&next.answer_check(100, 0, ARCHIVED)), [(100, 0)], "{arrived}");
        next.answer_completion(100, 0);
        assert_eq!((next.known(), removed_copies(&next)), (0, 0));
    }
}

/// The ARCHIVE may have created a new copy, which the user's next REMOVE must delete.
#[test]
fn a_remove_after_a_new_archive_goes_to_a_mover() {
    let mut s = removed_and_resubmitted();
    s.lustre(vec![item(Action::Archive, 1, 50, "")]);
    s.recv(1, ANY);
    assert_eq!(cookies(&s.answer_check(50, 0, ARCHIVED), 1), [50]);
    assert_eq!(removed_copies(&s), 0);
    s.lustre(vec![ActionItem { extent_length: RESUBMITTED_LENGTH, ..again(99) }]);
    assert_eq!(completions(&s.answer_check(99, 0, ARCHIVED)), [(99, libc::ENOSYS)], "the resubmitted REMOVE");
    s.lustre(vec![again(100)]);
    s.done(1, 50, 1, 0);
    s.recv(1, ANY);
    let effects = s.answer_check(100, 0, ARCHIVED);
    assert_eq!((cookies(&effects, 1), completions(&effects)), (vec![100], vec![]));
}

#[test]
fn a_remove_for_another_archive_goes_to_a_mover() {
    let mut s = removed_and_resubmitted();
    s.lustre(vec![ActionItem { archive_id: 2, ..again(100) }]);
    s.recv(1, ANY);
    let effects = s.answer_check(100, 0, ARCHIVED);
    assert_eq!((cookies(&effects, 1), completions(&effects)), (vec![100], vec![]));
}

/// The MDT is temporarily unavailable, or has restarted again.
#[test]
fn the_success_is_repeated_until_the_mdt_accepts_it() {
    // The MDT's replies to the mover's completion and to the coordinator's first attempt.
    for (first, second) in [(EAGAIN, EAGAIN), (107, ENOENT), (EAGAIN, 0)] {
        let mut s = removing();
        assert_eq!(
            completions(&s.report_rejected_success(1, first)),
            [(1, 0)],
            "the coordinator must repeat the completion of the same request"
        );
        let mut then = s.answer_completion(1, second);
        then.extend(s.pass(2));
        match second {
            0 => assert_eq!((s.known(), removed_copies(&s)), (0, 0)),
            ENOENT => {
                assert_eq!(state_queries(&then), [1]);
                assert_eq!(requested(&s.answer_check(1, ENOENT, ARCHIVED)).len(), 1);
                s.answer_request(1, 0);
                s.lustre(vec![again(100)]);
                assert_eq!(completions(&s.answer_check(100, 0, ARCHIVED)), [(100, 0)]);
            }
            _ => {
                assert_eq!(completions(&then), [(1, 0)]);
                s.answer_completion(1, 0);
                assert_eq!((s.known(), removed_copies(&s)), (0, 0));
            }
        }
    }
}

/// The file's data is lost in this case, so the REMOVE must not be reported as a success.
#[test]
fn the_remove_of_a_file_released_in_the_meantime_does_not_succeed() {
    let mut s = removed_and_resubmitted();
    s.lustre(vec![again(100)]);
    assert_eq!(completions(&s.answer_check(100, 0, ARCHIVED | HS_RELEASED)), [(100, EBUSY)]);

    let mut s = removing();
    s.report_rejected_success(1, ENOENT);
    assert_eq!(requested(&s.answer_check(1, ENOENT, ARCHIVED | HS_RELEASED)), []);
    assert_eq!((s.known(), removed_copies(&s)), (0, 0));
}

/// The MDT must stop marking the file as archived, even if a user or an operator cancels the REMOVE.
#[test]
fn a_cancel_comes_too_late() {
    for operator in [false, true] {
        let mut s = removed_and_resubmitted();
        s.lustre(vec![again(100)]);
        if operator {
            let (_, effects) = s.cancel(Select::default(), false);
            assert_eq!(completions(&effects), []);
        } else {
            assert_eq!(completions(&s.lustre(vec![item(Action::Cancel, 1, 100, "")])), []);
        }
        assert_eq!(completions(&s.answer_check(100, ECANCELED, ARCHIVED)), [(100, 0)]);
        s.answer_completion(100, 0);
        assert_eq!(s.known(), 0);
    }
}

#[test]
fn a_cancel_that_comes_too_late_is_not_reported_to_the_user() {
    let mut s = removed_and_resubmitted();
    s.reconfigure(HsmConfig { reporting_hint: Some("cr=".into()), ..with_lustre() });
    let delivered = s.lustre(vec![item(Action::Remove, 1, 100, "cr=j")]);
    assert_eq!(reports(&delivered), [format!("j: new {}", fid(1))]);

    let by_user = s.lustre(vec![item(Action::Cancel, 1, 100, "")]);
    let (_, by_operator) = s.cancel(Select::default(), false);
    assert_eq!((reports(&by_user), reports(&by_operator)), (vec![], vec![]));
    assert_eq!(s.known(), 1);
}

#[test]
fn the_record_of_a_removed_copy_expires() {
    let mut s = removed_and_resubmitted();
    s.pass(8 * 86_400);
    s.lustre(vec![again(100)]);
    s.recv(1, ANY);
    assert_eq!(cookies(&s.answer_check(100, 0, ARCHIVED), 1), [100]);
    // The next record of a removed copy replaces the expired one.
    s.report_rejected_success(100, ENOENT);
    assert_eq!(removed_copies(&s), 1);
}

/// C movers cannot report a rejected success, so their ENOENT may be the copytool's own error.
#[test]
fn a_plain_error_does_not_mark_the_copy_as_removed() {
    let mut s = removing();
    s.done(1, 1, 1, ENOENT);
    s.pass_ms(1);
    s.answer_check(1, ENOENT, ARCHIVED);
    s.answer_request(1, 0);
    assert_eq!(removed_copies(&s), 0);
    s.lustre(vec![again(100)]);
    s.recv(1, ANY);
    let effects = s.answer_check(100, 0, ARCHIVED);
    assert_eq!((cookies(&effects, 1), completions(&effects)), (vec![100], vec![]));
}

/// Returns `removing` and `copy_in_doubt` of file 1.
fn remove_flags(s: &Session) -> (bool, bool) {
    let files = s.core.file_activities(&[fid(2), fid(1)]).unwrap();
    assert!(!files[0].removing && !files[0].copy_in_doubt && files[0].last.is_none());
    (files[1].removing, files[1].copy_in_doubt)
}

#[test]
fn file_activity_shows_a_remove_until_it_succeeds() {
    let mut s = removing();
    assert_eq!(remove_flags(&s), (true, false));
    s.done(1, 1, 1, 0);
    assert_eq!(remove_flags(&s), (false, false));
}

#[test]
fn file_activity_shows_an_unacknowledged_remove_after_a_restart() {
    let s = removed_and_resubmitted();
    assert_eq!(remove_flags(&s), (false, true));
    assert_eq!(remove_flags(&Session::with_records(with_lustre(), records(&s))), (false, true));
}

#[test]
fn file_activity_shows_a_failed_remove_until_an_archive_succeeds() {
    for retry_limit in [0, 1] {
        let config = HsmConfig { retry_limit, ..with_lustre() };
        let mut s = removing();
        s.reconfigure(config.clone());
        s.done(1, 1, 1, libc::EACCES);
        let will_retry = retry_limit > 0;
        assert_eq!(remove_flags(&s), (will_retry, true));
        assert_eq!(remove_flags(&Session::with_records(config, records(&s))), (will_retry, true));
        s.lustre(vec![item(Action::Archive, 1, 2, "")]);
        s.recv(1, ANY);
        assert_eq!(cookies(&s.answer_check(2, 0, HS_EXISTS), 1), [2]);
        s.done(1, 2, 1, 0);
        assert_eq!(remove_flags(&s), (false, false));
    }
}
