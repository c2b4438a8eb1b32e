//! What the answers of an MDT mean for a request that is about to be sent.
//!
//! A request that waited in user space may have lost its sense meanwhile, and two of these do harm: a REMOVE of a file that
//! was released since destroys the only copy (Lustre looks at the file's state only when it sends the REMOVE, and a release
//! does not look at requests: mdt_coordinator.c, mdt_open.c), and a second ARCHIVE of a file that is archived already
//! overwrites or doubles its copy in the back end, or fails and leaves a released file dirty, so that it cannot be restored.

use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::errno::{EALREADY, ECANCELED, ENOENT, ENOSYS};
use coordinatool_hsm_protocol::lustre_call::FileState;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_LOST, HSM_FORCE_ACTION};

/// With this a REMOVE of a released file is ended. The MDT takes it as any failure; ECANCELED would count as a success
/// (Lustre `hsm_cdt_request_completed`).
pub const EBUSY: i32 = 16;

/// What must be asked before a request may be sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Topics {
    /// Does the MDT still know it?
    pub alive: bool,
    /// What state is the file in?
    pub state: bool,
    /// Is it still in the MDT's log?
    pub logged: bool,
}

impl Topics {
    pub(super) fn any(self) -> bool {
        self.alive || self.state || self.logged
    }
}

/// What matters of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subject {
    pub kind: Kind,
    pub archive_id: u32,
    /// `hal_flags`.
    pub flags: u64,
    /// It has ended here before and was delivered again.
    pub(super) ended_before: bool,
    /// It came from a list, and its MDT has not said that it knows it.
    pub listed: bool,
    /// The MDT may have been purged while nobody was here to be told of it.
    pub(super) may_be_purged: bool,
    /// An ARCHIVE that its MDT may have forgotten in a restart.
    pub(super) may_be_forgotten: bool,
    /// An archive of the same file may have stopped while this one waited.
    pub(super) may_be_archived: bool,
    /// A REMOVE of a copy that is known to be gone.
    pub removed: bool,
    /// An ARCHIVE of a file that the MDT is about to be told an error of.
    pub(super) must_wait: bool,
}

impl Subject {
    /// What must be known before it may be sent.
    pub(super) fn questions(&self) -> Topics {
        let state = match self.kind {
            Kind::Remove => true,
            Kind::Archive => self.may_be_archived || self.must_wait,
            Kind::Restore => self.ended_before,
        };
        let alive = self.kind == Kind::Remove
            || self.ended_before
            || self.listed
            || self.may_be_purged
            || self.may_be_forgotten;
        Topics { alive, state, logged: self.may_be_purged }
    }

    /// What follows from the answers; what was not asked is `None`.
    pub(super) fn judge(&self, alive: Option<i32>, state: Option<Result<FileState, i32>>) -> CheckResult {
        match alive {
            // ENOSYS: there is nobody who could be asked.
            None | Some(0 | ENOSYS) => {}
            // Too late: it is done, and the MDT must know that.
            Some(ECANCELED) if self.removed => {}
            Some(ECANCELED) => return CheckResult::End(ECANCELED),
            Some(ENOENT) if !self.ended_before => return CheckResult::Lost,
            Some(ENOENT) => {
                return match state {
                    // While its MDT restarts it does not know the restores that it is going to deliver again.
                    Some(Ok(state)) if self.kind == Kind::Restore && state.is_released() => CheckResult::Lost,
                    Some(Err(errno)) if self.kind == Kind::Restore && errno != ENOENT => CheckResult::Later,
                    _ => CheckResult::Ended,
                };
            }
            Some(_) => return CheckResult::Later,
        }
        if self.must_wait {
            return CheckResult::Later;
        }
        match (self.kind, state) {
            (_, None | Some(Err(ENOSYS))) => CheckResult::Send,
            // Gone: only its copy is left, and a mover can say best what that means for the others.
            (Kind::Remove, Some(Ok(state))) if self.removed && !state.is_released() => CheckResult::Removed,
            (Kind::Remove, Some(Err(ENOENT))) if self.removed => CheckResult::Removed,
            (_, Some(Err(ENOENT))) => CheckResult::Send,
            (Kind::Remove, Some(Ok(state))) if state.is_released() => CheckResult::End(EBUSY),
            (Kind::Archive, Some(Ok(state))) if self.is_archived(state) => CheckResult::End(EALREADY),
            (_, Some(Ok(_))) => CheckResult::Send,
            (Kind::Restore, Some(Err(_))) => CheckResult::Send,
            (_, Some(Err(_))) => CheckResult::Later,
        }
    }

    /// Whether there is nothing left to archive. The data of a released file is not even there, and the error that its
    /// archive would end with leaves it dirty and released, which no restore can undo.
    fn is_archived(&self, file: FileState) -> bool {
        file.is_released()
            || file.states & (HS_ARCHIVED | HS_DIRTY | HS_LOST) == HS_ARCHIVED
                && file.archive_id == self.archive_id
                && self.flags & HSM_FORCE_ACTION == 0
    }
}

/// What is to be done with a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckResult {
    /// Give it to a mover.
    Send,
    /// Ask again.
    Later,
    /// There is nothing left to remove: end it at the MDT with success.
    Removed,
    /// End it at the MDT with this error.
    End(i32),
    /// It had ended before: drop it, the MDT does not wait for it.
    Ended,
    /// The MDT has forgotten it: it may be asked for again, but this one must not be sent.
    Lost,
}

#[cfg(test)]
mod tests {
    use lustreapi_sys::abi::{HS_EXISTS, HS_RELEASED};

    use super::*;

    fn subject(kind: Kind) -> Subject {
        Subject {
            kind,
            archive_id: 1,
            flags: 0,
            ended_before: false,
            listed: false,
            may_be_purged: false,
            may_be_forgotten: false,
            may_be_archived: false,
            removed: false,
            must_wait: false,
        }
    }

    fn file(states: u32) -> Option<Result<FileState, i32>> {
        Some(Ok(FileState { states: states | HS_EXISTS, archive_id: 1 }))
    }

    #[test]
    fn what_is_asked() {
        let asked = |subject: Subject| {
            let questions = subject.questions();
            (questions.alive, questions.state)
        };
        let after = |kind| Subject { may_be_archived: true, ..subject(kind) };
        let before = |kind| Subject { ended_before: true, ..subject(kind) };
        let listed = |kind| Subject { listed: true, ..subject(kind) };
        for (subject, expected) in [
            (subject(Kind::Remove), (true, true)),
            (subject(Kind::Archive), (false, false)),
            (subject(Kind::Restore), (false, false)),
            (after(Kind::Archive), (false, true)),
            (after(Kind::Restore), (false, false)),
            (Subject { flags: HSM_FORCE_ACTION, ..after(Kind::Archive) }, (false, true)),
            (Subject { flags: HSM_FORCE_ACTION, ..subject(Kind::Remove) }, (true, true)),
            (before(Kind::Archive), (true, false)),
            (before(Kind::Restore), (true, true)),
            (before(Kind::Remove), (true, true)),
            (listed(Kind::Archive), (true, false)),
            (listed(Kind::Restore), (true, false)),
        ] {
            assert_eq!(asked(subject), expected, "{subject:?}");
        }
    }

    #[test]
    fn a_remove_is_sent_only_when_the_mdt_knows_it_and_the_file_is_not_released() {
        let clean = file(HS_ARCHIVED);
        let released = file(HS_ARCHIVED | HS_RELEASED);
        for (alive, state, expected) in [
            (0, clean, CheckResult::Send),
            (0, file(0), CheckResult::Send),
            (0, file(HS_ARCHIVED | HS_DIRTY), CheckResult::Send),
            (0, Some(Err(ENOENT)), CheckResult::Send),
            (0, released, CheckResult::End(EBUSY)),
            (0, file(HS_ARCHIVED | HS_RELEASED | HS_LOST), CheckResult::End(EBUSY)),
            (0, Some(Err(5)), CheckResult::Later),
            (0, Some(Err(11)), CheckResult::Later),
            (0, Some(Err(107)), CheckResult::Later),
            (ECANCELED, clean, CheckResult::End(ECANCELED)),
            (ECANCELED, released, CheckResult::End(ECANCELED)),
            (ENOENT, clean, CheckResult::Lost),
            (ENOENT, released, CheckResult::Lost),
            (11, clean, CheckResult::Later),
            (107, clean, CheckResult::Later),
            (1, clean, CheckResult::Later),
            (ENOSYS, Some(Err(ENOSYS)), CheckResult::Send),
            (ENOSYS, released, CheckResult::End(EBUSY)),
        ] {
            assert_eq!(subject(Kind::Remove).judge(Some(alive), state), expected, "{alive} {state:?}");
        }
    }

    #[test]
    fn a_remove_whose_copy_is_gone_is_ended_with_success() {
        let removed = Subject { removed: true, ..subject(Kind::Remove) };
        for (alive, state, expected) in [
            (0, file(HS_ARCHIVED), CheckResult::Removed),
            (0, file(HS_ARCHIVED | HS_DIRTY), CheckResult::Removed),
            (0, Some(Err(ENOENT)), CheckResult::Removed),
            // Lost: nobody may say that this is as it should be.
            (0, file(HS_ARCHIVED | HS_RELEASED), CheckResult::End(EBUSY)),
            (0, Some(Err(11)), CheckResult::Later),
            (11, file(HS_ARCHIVED), CheckResult::Later),
            (ENOENT, file(HS_ARCHIVED), CheckResult::Lost),
            (ECANCELED, file(HS_ARCHIVED), CheckResult::Removed),
        ] {
            assert_eq!(removed.judge(Some(alive), state), expected, "{alive} {state:?}");
        }
    }

    #[test]
    fn an_archive_waits_while_an_error_is_owed_for_its_file() {
        let archive = Subject { must_wait: true, ..subject(Kind::Archive) };
        assert!(archive.questions().any());
        for (alive, state) in [(None, file(0)), (Some(0), file(HS_ARCHIVED)), (None, None)] {
            assert_eq!(archive.judge(alive, state), CheckResult::Later);
        }
        assert_eq!(archive.judge(Some(ENOENT), file(0)), CheckResult::Lost);
    }

    #[test]
    fn a_second_archive_is_sent_only_when_there_is_something_to_archive() {
        let archive = Subject { may_be_archived: true, ..subject(Kind::Archive) };
        let other = Subject { archive_id: 2, ..archive };
        let forced = Subject { flags: HSM_FORCE_ACTION, ..archive };
        for (archive, state, expected) in [
            (archive, file(HS_ARCHIVED), CheckResult::End(EALREADY)),
            (archive, file(HS_ARCHIVED | HS_RELEASED), CheckResult::End(EALREADY)),
            (archive, file(HS_ARCHIVED | HS_DIRTY), CheckResult::Send),
            (archive, file(HS_ARCHIVED | HS_LOST), CheckResult::Send),
            (archive, file(0), CheckResult::Send),
            (archive, Some(Err(ENOENT)), CheckResult::Send),
            (archive, Some(Err(11)), CheckResult::Later),
            (other, file(HS_ARCHIVED), CheckResult::Send),
            (forced, file(HS_ARCHIVED), CheckResult::Send),
            (forced, file(HS_ARCHIVED | HS_RELEASED), CheckResult::End(EALREADY)),
            (other, file(HS_ARCHIVED | HS_RELEASED), CheckResult::End(EALREADY)),
        ] {
            assert_eq!(archive.judge(None, state), expected, "{archive:?} {state:?}");
        }
    }

    #[test]
    fn what_a_list_has_is_sent_only_when_the_mdt_has_it_too() {
        for kind in [Kind::Archive, Kind::Remove, Kind::Restore] {
            let listed = Subject { listed: true, ..subject(kind) };
            for (alive, expected) in [
                (0, CheckResult::Send),
                (ENOENT, CheckResult::Lost),
                (ECANCELED, CheckResult::End(ECANCELED)),
                (11, CheckResult::Later),
            ] {
                assert_eq!(listed.judge(Some(alive), None), expected, "{kind:?} {alive}");
            }
        }
    }

    #[test]
    fn what_ended_before_is_sent_only_when_the_mdt_wants_it() {
        let before = |kind| Subject { ended_before: true, ..subject(kind) };
        let released = file(HS_ARCHIVED | HS_RELEASED);
        for (kind, alive, state, expected) in [
            (Kind::Archive, 0, None, CheckResult::Send),
            (Kind::Archive, ENOENT, None, CheckResult::Ended),
            (Kind::Archive, 11, None, CheckResult::Later),
            (Kind::Remove, ENOENT, file(HS_ARCHIVED), CheckResult::Ended),
            (Kind::Remove, 0, file(HS_ARCHIVED), CheckResult::Send),
            (Kind::Restore, 0, released, CheckResult::Send),
            (Kind::Restore, 0, Some(Err(11)), CheckResult::Send),
            (Kind::Restore, ENOENT, released, CheckResult::Lost),
            (Kind::Restore, ENOENT, Some(Err(11)), CheckResult::Later),
            (Kind::Restore, ENOENT, Some(Err(ENOENT)), CheckResult::Ended),
            (Kind::Restore, ENOENT, file(HS_ARCHIVED), CheckResult::Ended),
        ] {
            assert_eq!(before(kind).judge(Some(alive), state), expected, "{kind:?} {alive} {state:?}");
        }
    }
}
