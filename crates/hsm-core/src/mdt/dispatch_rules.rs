//! Decides which queries a request needs before dispatch, and interprets the MDT's replies.
//!
//! A queued request can become stale, and these cases are harmful:
//!
//! - A REMOVE of a file that has since been released destroys the only copy. Lustre checks the file's state
//!   only when it sends the REMOVE, and a release ignores pending requests (mdt_coordinator.c, mdt_open.c).
//! - A second ARCHIVE of an archived file overwrites or duplicates its copy in the back end. If it fails, it
//!   can also leave a released file dirty, which cannot be restored.
//! - A REMOVE that is older than an ARCHIVE of its file deletes a copy that the user has asked for.
//! - A second RESTORE replaces what users have written since the first one. A file can have two, because a cancel
//!   or a purge unlocks the file while its restore is still running (`mdt_agent_record_update_cb`).
//! - The MDT sets the flag `exists` when it sends an ARCHIVE, and a successful REMOVE clears it
//!   (`mdt_hsm_add_hal`, `hsm_cdt_request_completed`). If the ARCHIVE succeeds after that, the file is
//!   archived without the flag. Lustre then never marks it dirty (`mdt_add_dirty_flag`), so it is never
//!   archived again.

use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::errno::{EALREADY, ECANCELED, ENOENT, ENOSYS};
use coordinatool_hsm_protocol::lustre_call::FileState;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_LOST, HSM_FORCE_ACTION};

use crate::errno::SUCCESS;

/// The error for a REMOVE of a released file. The MDT treats it as an ordinary failure, whereas ECANCELED
/// would count as a success (Lustre `hsm_cdt_request_completed`).
pub(crate) const EBUSY: i32 = 16;

/// The queries that a request needs before it may be dispatched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct RequiredQueries {
    /// Send a keepalive to check that the MDT still knows the request.
    pub keepalive: bool,
    /// Query the HSM state of the file.
    pub state: bool,
    /// Check that the request is still in the MDT's log.
    pub logged: bool,
}

impl RequiredQueries {
    pub(super) fn any(self) -> bool {
        self.keepalive || self.state || self.logged
    }
}

/// The properties of a request that determine its pre-dispatch check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RequestFacts {
    pub kind: Kind,
    pub archive_id: u32,
    /// `hal_flags`.
    pub flags: u64,
    /// The request has completed before and was delivered again.
    pub(super) may_be_duplicate: bool,
    /// The request came from a saved list, and its MDT has not confirmed it.
    pub is_unconfirmed: bool,
    /// The MDT's requests may have been purged while the daemon was down.
    pub(super) may_be_purged: bool,
    /// An ARCHIVE that its MDT may have forgotten in a restart.
    pub(super) may_be_forgotten: bool,
    /// Another ARCHIVE or a REMOVE of the same file may have ended while this ARCHIVE waited.
    pub(super) may_be_archived: bool,
    /// Another RESTORE of the same file may have ended while this RESTORE waited.
    pub(super) may_be_restored: bool,
    /// The cookie may belong to another request by now.
    pub(super) cookie_is_unverified: bool,
    /// A REMOVE of a copy that is known to be gone.
    pub is_copy_gone: bool,
    /// An ARCHIVE of a file whose copy was removed without the MDT's knowledge.
    pub(super) lacks_copy: bool,
    /// A REMOVE whose file has a newer ARCHIVE.
    pub(super) is_superseded: bool,
    /// An ARCHIVE of a file for which an error completion is still pending at the MDT.
    pub(super) awaits_error_completion: bool,
}

impl RequestFacts {
    /// Returns the queries that the request needs.
    pub(super) fn required_queries(&self) -> RequiredQueries {
        let state = match self.kind {
            Kind::Remove => true,
            Kind::Archive => self.may_be_archived || self.awaits_error_completion,
            Kind::Restore => self.may_be_duplicate || self.may_be_restored,
        };
        let keepalive = self.kind == Kind::Remove
            || self.may_be_duplicate
            || self.is_unconfirmed
            || self.may_be_purged
            || self.may_be_forgotten
            || self.cookie_is_unverified;
        RequiredQueries { keepalive, state, logged: self.may_be_purged }
    }

    /// Decides whether the request may be dispatched, from the MDT's replies: the errno of a keepalive, and
    /// the HSM state of the file. Each is `None` if it was not queried.
    pub(super) fn evaluate(
        &self,
        keepalive: Option<i32>,
        state: Option<Result<FileState, i32>>,
    ) -> CheckResult {
        // First, the MDT must still be waiting for the request.
        match keepalive {
            // ENOSYS means that there is no MDT to query.
            None | Some(SUCCESS | ENOSYS) => {}
            // A user has cancelled the request. Ignore the cancel if the request is a REMOVE whose copy is
            // already gone, because the MDT must stop listing the file as archived.
            Some(ECANCELED) if self.is_copy_gone => {}
            Some(ECANCELED) => return CheckResult::Fail(ECANCELED),
            Some(ENOENT) => return self.evaluate_unknown_request(state),
            // The MDT could not answer.
            Some(_) => return CheckResult::RepeatLater,
        }

        // Second, no other request for the file may be in the way. An error that reached the MDT after this
        // ARCHIVE's success would mark the file dirty.
        if self.awaits_error_completion {
            return CheckResult::RepeatLater;
        }
        if self.is_superseded {
            return CheckResult::Superseded;
        }

        // Third, the action must suit the file's present state.
        match state {
            None | Some(Err(ENOSYS)) => CheckResult::Dispatch,
            Some(Ok(state)) => self.evaluate_file_state(state),
            // The file was deleted. A REMOVE needs no mover if the copy is also known to be gone. Every other
            // request is dispatched.
            Some(Err(ENOENT)) if self.kind == Kind::Remove && self.is_copy_gone => {
                CheckResult::CopyAlreadyGone
            }
            Some(Err(ENOENT)) => CheckResult::Dispatch,
            // For a file's only restore, the state matters only if the MDT does not know the request. The MDT
            // knows this restore, so the failed query is ignored.
            Some(Err(_)) if self.kind == Kind::Restore && !self.may_be_restored => CheckResult::Dispatch,
            Some(Err(_)) => CheckResult::RepeatLater,
        }
    }

    /// Returns the result for a request that the MDT does not know.
    fn evaluate_unknown_request(&self, state: Option<Result<FileState, i32>>) -> CheckResult {
        if !self.may_be_duplicate {
            return CheckResult::UnknownToMdt;
        }
        match state {
            // A restarting MDT does not yet know the restores that it will deliver again.
            Some(Ok(state)) if self.kind == Kind::Restore && state.is_released() => CheckResult::UnknownToMdt,
            Some(Err(errno)) if self.kind == Kind::Restore && errno != ENOENT => CheckResult::RepeatLater,
            _ => CheckResult::AlreadyCompleted,
        }
    }

    /// Applies the rules in the module's documentation to the state of the request's file.
    fn evaluate_file_state(&self, state: FileState) -> CheckResult {
        match self.kind {
            // The copy of a released file is its only data.
            Kind::Remove if state.is_released() => CheckResult::Fail(EBUSY),
            Kind::Remove if self.is_copy_gone => CheckResult::CopyAlreadyGone,

            Kind::Archive if self.is_archived(state) => CheckResult::Fail(EALREADY),
            // A REMOVE has cleared the flag `exists` since the MDT sent this ARCHIVE.
            Kind::Archive if state.states & (HS_EXISTS | HS_ARCHIVED) == 0 => CheckResult::ReplaceArchive,

            // The file has its data, so nothing has failed that an operator should retry.
            Kind::Restore if self.may_be_restored && !state.is_released() => CheckResult::Fail(ECANCELED),

            Kind::Remove | Kind::Archive | Kind::Restore => CheckResult::Dispatch,
        }
    }

    /// Returns whether an ARCHIVE would be redundant. A released file always counts as archived: it has no
    /// data to copy, and the failure of its ARCHIVE would leave it dirty and released, which no restore can
    /// undo.
    fn is_archived(&self, file: FileState) -> bool {
        file.is_released()
            || file.states & (HS_ARCHIVED | HS_DIRTY | HS_LOST) == HS_ARCHIVED
                && file.archive_id == self.archive_id
                && self.flags & HSM_FORCE_ACTION == 0
                && !self.lacks_copy
    }
}

/// The result of a pre-dispatch check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CheckResult {
    /// Dispatch the request.
    Dispatch,
    /// Repeat the check later.
    RepeatLater,
    /// The copy is already gone, so complete the REMOVE successfully at the MDT.
    CopyAlreadyGone,
    /// Cancel the REMOVE in favor of a newer ARCHIVE.
    Superseded,
    /// Replace the ARCHIVE with a new request, so that the MDT sets the flag `exists` again.
    ReplaceArchive,
    /// Fail the request at the MDT with this errno.
    Fail(i32),
    /// Drop the request: it has completed before, and the MDT is not waiting for it.
    AlreadyCompleted,
    /// The MDT has forgotten the request. It may be resubmitted, but must not be dispatched.
    UnknownToMdt,
}

#[cfg(test)]
mod tests {
    use lustreapi_sys::abi::HS_RELEASED;

    use super::*;

    fn request_facts(kind: Kind) -> RequestFacts {
        RequestFacts {
            kind,
            archive_id: 1,
            flags: 0,
            may_be_duplicate: false,
            is_unconfirmed: false,
            may_be_purged: false,
            may_be_forgotten: false,
            may_be_archived: false,
            may_be_restored: false,
            cookie_is_unverified: false,
            is_copy_gone: false,
            lacks_copy: false,
            is_superseded: false,
            awaits_error_completion: false,
        }
    }

    fn file(states: u32) -> Option<Result<FileState, i32>> {
        Some(Ok(FileState { states: states | HS_EXISTS, archive_id: 1 }))
    }

    #[test]
    fn each_request_gets_the_queries_it_needs() {
        let asked = |request_facts: RequestFacts| {
            let queries = request_facts.required_queries();
            (queries.keepalive, queries.state)
        };
        let after = |kind| RequestFacts { may_be_archived: true, ..request_facts(kind) };
        let before = |kind| RequestFacts { may_be_duplicate: true, ..request_facts(kind) };
        let listed = |kind| RequestFacts { is_unconfirmed: true, ..request_facts(kind) };
        for (request_facts, expected) in [
            (request_facts(Kind::Remove), (true, true)),
            (request_facts(Kind::Archive), (false, false)),
            (request_facts(Kind::Restore), (false, false)),
            (after(Kind::Archive), (false, true)),
            (after(Kind::Restore), (false, false)),
            (RequestFacts { flags: HSM_FORCE_ACTION, ..after(Kind::Archive) }, (false, true)),
            (RequestFacts { flags: HSM_FORCE_ACTION, ..request_facts(Kind::Remove) }, (true, true)),
            (before(Kind::Archive), (true, false)),
            (before(Kind::Restore), (true, true)),
            (before(Kind::Remove), (true, true)),
            (listed(Kind::Archive), (true, false)),
            (listed(Kind::Restore), (true, false)),
        ] {
            assert_eq!(asked(request_facts), expected, "{request_facts:?}");
        }
    }

    #[test]
    fn a_remove_is_sent_only_when_the_mdt_knows_it_and_the_file_is_not_released() {
        let clean = file(HS_ARCHIVED);
        let released = file(HS_ARCHIVED | HS_RELEASED);
        for (keepalive, state, expected) in [
            (0, clean, CheckResult::Dispatch),
            (0, file(0), CheckResult::Dispatch),
            (0, file(HS_ARCHIVED | HS_DIRTY), CheckResult::Dispatch),
            (0, Some(Err(ENOENT)), CheckResult::Dispatch),
            (0, released, CheckResult::Fail(EBUSY)),
            (0, file(HS_ARCHIVED | HS_RELEASED | HS_LOST), CheckResult::Fail(EBUSY)),
            (0, Some(Err(5)), CheckResult::RepeatLater),
            (0, Some(Err(11)), CheckResult::RepeatLater),
            (0, Some(Err(107)), CheckResult::RepeatLater),
            (ECANCELED, clean, CheckResult::Fail(ECANCELED)),
            (ECANCELED, released, CheckResult::Fail(ECANCELED)),
            (ENOENT, clean, CheckResult::UnknownToMdt),
            (ENOENT, released, CheckResult::UnknownToMdt),
            (11, clean, CheckResult::RepeatLater),
            (107, clean, CheckResult::RepeatLater),
            (1, clean, CheckResult::RepeatLater),
            (ENOSYS, Some(Err(ENOSYS)), CheckResult::Dispatch),
            (ENOSYS, released, CheckResult::Fail(EBUSY)),
        ] {
            assert_eq!(
                request_facts(Kind::Remove).evaluate(Some(keepalive), state),
                expected,
                "{keepalive} {state:?}"
            );
        }
    }

    #[test]
    fn a_remove_whose_copy_is_gone_succeeds() {
        let removed = RequestFacts { is_copy_gone: true, ..request_facts(Kind::Remove) };
        for (keepalive, state, expected) in [
            (0, file(HS_ARCHIVED), CheckResult::CopyAlreadyGone),
            (0, file(HS_ARCHIVED | HS_DIRTY), CheckResult::CopyAlreadyGone),
            (0, Some(Err(ENOENT)), CheckResult::CopyAlreadyGone),
            // The file's data is lost, so the REMOVE must not be reported as a success.
            (0, file(HS_ARCHIVED | HS_RELEASED), CheckResult::Fail(EBUSY)),
            (0, Some(Err(11)), CheckResult::RepeatLater),
            (11, file(HS_ARCHIVED), CheckResult::RepeatLater),
            (ENOENT, file(HS_ARCHIVED), CheckResult::UnknownToMdt),
            (ECANCELED, file(HS_ARCHIVED), CheckResult::CopyAlreadyGone),
        ] {
            assert_eq!(removed.evaluate(Some(keepalive), state), expected, "{keepalive} {state:?}");
        }
    }

    #[test]
    fn an_archive_waits_while_an_error_completion_is_pending_for_its_file() {
        let archive = RequestFacts { awaits_error_completion: true, ..request_facts(Kind::Archive) };
        assert!(archive.required_queries().any());
        for (keepalive, state) in [(None, file(0)), (Some(0), file(HS_ARCHIVED)), (None, None)] {
            assert_eq!(archive.evaluate(keepalive, state), CheckResult::RepeatLater);
        }
        assert_eq!(archive.evaluate(Some(ENOENT), file(0)), CheckResult::UnknownToMdt);
    }

    #[test]
    fn a_second_archive_is_sent_only_when_there_is_something_to_archive() {
        let archive = RequestFacts { may_be_archived: true, ..request_facts(Kind::Archive) };
        let other = RequestFacts { archive_id: 2, ..archive };
        let forced = RequestFacts { flags: HSM_FORCE_ACTION, ..archive };
        for (archive, state, expected) in [
            (archive, file(HS_ARCHIVED), CheckResult::Fail(EALREADY)),
            (archive, file(HS_ARCHIVED | HS_RELEASED), CheckResult::Fail(EALREADY)),
            (archive, file(HS_ARCHIVED | HS_DIRTY), CheckResult::Dispatch),
            (archive, file(HS_ARCHIVED | HS_LOST), CheckResult::Dispatch),
            (archive, file(0), CheckResult::Dispatch),
            (archive, Some(Err(ENOENT)), CheckResult::Dispatch),
            (archive, Some(Err(11)), CheckResult::RepeatLater),
            (other, file(HS_ARCHIVED), CheckResult::Dispatch),
            (forced, file(HS_ARCHIVED), CheckResult::Dispatch),
            (forced, file(HS_ARCHIVED | HS_RELEASED), CheckResult::Fail(EALREADY)),
            (other, file(HS_ARCHIVED | HS_RELEASED), CheckResult::Fail(EALREADY)),
        ] {
            assert_eq!(archive.evaluate(None, state), expected, "{archive:?} {state:?}");
        }
    }

    #[test]
    fn a_listed_request_is_sent_only_if_the_mdt_knows_it() {
        for kind in [Kind::Archive, Kind::Remove, Kind::Restore] {
            let listed = RequestFacts { is_unconfirmed: true, ..request_facts(kind) };
            for (keepalive, expected) in [
                (0, CheckResult::Dispatch),
                (ENOENT, CheckResult::UnknownToMdt),
                (ECANCELED, CheckResult::Fail(ECANCELED)),
                (11, CheckResult::RepeatLater),
            ] {
                assert_eq!(listed.evaluate(Some(keepalive), None), expected, "{kind:?} {keepalive}");
            }
        }
    }

    #[test]
    fn a_duplicate_of_a_completed_request_is_sent_only_if_the_mdt_knows_it() {
        let before = |kind| RequestFacts { may_be_duplicate: true, ..request_facts(kind) };
        let released = file(HS_ARCHIVED | HS_RELEASED);
        for (kind, keepalive, state, expected) in [
            (Kind::Archive, 0, None, CheckResult::Dispatch),
            (Kind::Archive, ENOENT, None, CheckResult::AlreadyCompleted),
            (Kind::Archive, 11, None, CheckResult::RepeatLater),
            (Kind::Remove, ENOENT, file(HS_ARCHIVED), CheckResult::AlreadyCompleted),
            (Kind::Remove, 0, file(HS_ARCHIVED), CheckResult::Dispatch),
            (Kind::Restore, 0, released, CheckResult::Dispatch),
            (Kind::Restore, 0, Some(Err(11)), CheckResult::Dispatch),
            (Kind::Restore, ENOENT, released, CheckResult::UnknownToMdt),
            (Kind::Restore, ENOENT, Some(Err(11)), CheckResult::RepeatLater),
            (Kind::Restore, ENOENT, Some(Err(ENOENT)), CheckResult::AlreadyCompleted),
            (Kind::Restore, ENOENT, file(HS_ARCHIVED), CheckResult::AlreadyCompleted),
        ] {
            assert_eq!(
                before(kind).evaluate(Some(keepalive), state),
                expected,
                "{kind:?} {keepalive} {state:?}"
            );
        }
    }
}
