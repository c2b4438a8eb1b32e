//! Restores and removes for which a mover found no usable copy.
//!
//! A copytool reports a missing copy with ENOENT (`lhsmtool_posix.c`, `ct_restore` and `ct_remove`). It
//! reports the same error if the archive is not mounted on its host, so one report proves nothing. The record
//! of the failed request lists the movers that have been tried, and the request is repeated until one mover
//! finds the copy or none is left.
//!
//! ENOENT can also mean that the file was deleted. A copy therefore counts as lost only if the file still
//! exists and is released. That record is kept until the file is restored, a new mover searches, or an operator
//! forgets it.
//!
//! The *target* of a request is its file, action and archive id, and identifies its entry in the list of
//! failed requests.

use coordinatool_hsm_protocol::action::{Kind, Target};
use coordinatool_hsm_protocol::errno::{ENOENT, NO_COPY};
use coordinatool_hsm_protocol::lustre_call::LustreCall;

use super::failed_request::{Failure, RetryStage};
use super::lost_requests::Investigation;
use super::queries::MdtReply;
use super::retries::FollowUp;
use super::{Completion, Decision, Mdt};
use crate::context::Context;
use crate::effect::Effects;
use crate::ids::Handle;
use crate::mdt::lost_requests;
use crate::outcome::{MoverSetChange, UntriedMover};

/// Files whose copies are missing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MissingCopies {
    /// The number of files.
    pub count: u64,
    /// The first few files, as paths below the mount point or as FIDs.
    pub files: Vec<String>,
}

/// A request for which the latest mover found no copy.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CopySearch<'a> {
    pub handle: Handle,
    /// The movers that have been tried, the latest one last.
    pub tried: &'a [String],
    /// The errno that the latest mover reported.
    pub status: i32,
}

/// A released file whose restore found no copy.
#[derive(Debug)]
pub(crate) struct ReleasedFile {
    target: Target,
    /// The path below the mount point, or the FID.
    path: String,
}

impl Failure {
    /// Returns the path of the released file if the search for its copy has stopped without finding one.
    fn stopped_search(&self) -> Option<&String> {
        let no_copy = self.attempts.back().is_some_and(|attempt| NO_COPY.contains(&attempt.errno));
        let has_stopped = self.stage == RetryStage::GivenUp && no_copy && !self.tried_movers.is_empty();
        if has_stopped {
            self.path_of_unfound_copy.as_ref().or(self.path_of_lost_copy.as_ref())
        } else {
            None
        }
    }
}

impl Mdt {
    /// Returns the movers that found no copy in earlier attempts at the action of this request.
    pub(crate) fn movers_without_copy(&self, cx: &Context, handle: Handle) -> &[String] {
        if self.failed.all.is_empty() {
            return &[];
        }
        self.failed.all.get(&cx.table.target(handle)).map_or(&[], |failure| &failure.tried_movers)
    }

    /// For a request that has just succeeded, returns the movers that had failed to find its copy. The list
    /// is empty if the search for the copy was stopped for a while, because an administrator may have put the
    /// copy back during that time.
    pub(crate) fn movers_proved_wrong(&self, cx: &Context, handle: Handle) -> Vec<String> {
        if self.failed.all.is_empty() {
            return Vec::new();
        }
        let failure = self.failed.all.get(&cx.table.target(handle));
        let failure = failure
            .filter(|failure| failure.path_of_lost_copy.is_none() && failure.path_of_unfound_copy.is_none());
        failure.map_or_else(Vec::new, |failure| failure.tried_movers.clone())
    }

    /// Adjusts the list of tried movers for a request that has just arrived.
    pub(super) fn continue_copy_search(&mut self, cx: &Context, handle: Handle) {
        if self.failed.all.is_empty() {
            return;
        }
        let Some(failure) = self.failed.all.get_mut(&cx.table.target(handle)) else { return };
        if failure.stage == RetryStage::GivenUp {
            // A user sent this request. The archive may have been repaired, so every mover is tried again.
            failure.tried_movers.clear();
            failure.path_of_unfound_copy = None;
        } else if failure.item.cookie == cx.table.at(handle).cookie {
            // The MDT restarted and sent the request again: the last ENOENT may have come from the MDT, not
            // from the archive.
            failure.tried_movers.pop();
        }
    }

    /// Records a failed attempt that another mover is going to repeat.
    pub(crate) fn record_tried_movers(
        &mut self,
        cx: &mut Context,
        search: CopySearch<'_>,
        effects: &mut Effects,
    ) {
        self.record_no_copy(cx, search, FollowUp::OtherMover, effects);
    }

    fn record_no_copy(
        &mut self,
        cx: &mut Context,
        search: CopySearch<'_>,
        follow_up: FollowUp,
        effects: &mut Effects,
    ) {
        let CopySearch { handle, tried, status } = search;
        let mover = tried.last().map_or("", String::as_str);
        self.record_failure(cx, Completion { handle, mover, status }, follow_up, effects);
        let target = cx.table.target(handle);
        let Some(failure) = self.failed.all.get_mut(&target) else { return };
        // These attempts do not count against `retry_limit`.
        failure.uncounted_failures += 1;
        for mover in tried {
            if !failure.tried_movers.contains(mover) {
                failure.tried_movers.push(mover.clone());
            }
        }
        self.store_failure(cx, &target, effects);
    }

    /// Returns whether a request may be resubmitted for another mover. This needs room in the list of failed
    /// requests, which records the tried movers. Without that record, the search would never end.
    fn can_resubmit(&self, cx: &Context) -> bool {
        self.failed.all.len() < cx.config.dead_letters
    }

    /// Returns an investigation that resubmits a REMOVE for another mover if the MDT still lists a copy of
    /// the file. Returns `None` if no investigation can start, or if the list of failed requests is full.
    pub(crate) fn repeat_remove(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        tried: &[String],
        effects: &mut Effects,
    ) -> Option<Investigation> {
        if !self.can_investigate(cx) || !self.can_resubmit(cx) {
            return None;
        }
        self.record_tried_movers(cx, CopySearch { handle, tried, status: ENOENT }, effects);
        Some(Investigation::new(lost_requests::InvestigationStage::CheckFileAfterAttempt))
    }

    /// Drops the record of a search whose request is no longer needed.
    pub(super) fn end_copy_search(&mut self, cx: &Context, handle: Handle, effects: &mut Effects) {
        if !self.movers_without_copy(cx, handle).is_empty() {
            self.clear_failure(cx.table.target(handle), effects);
        }
    }

    /// Call after a request has completed at its MDT. If it is a restore that found no copy, queries whether
    /// the file is still released; [`Decision::CopyNotFound`] follows if it is.
    pub(crate) fn continue_search_if_copy_missing(
        &mut self,
        cx: &mut Context,
        search: CopySearch<'_>,
        effects: &mut Effects,
    ) {
        let handle = search.handle;
        if !is_restore_without_copy(cx, handle, search.status) {
            return;
        }
        self.record_no_copy(cx, search, FollowUp::AwaitCopySearch, effects);
        let key = cx.table.at(handle).key();
        let target = cx.table.target(handle);
        if self.failed.all.contains_key(&target) {
            let number = self.failed.release_queries.open(&mut cx.table, key, target);
            effects.call_mdt(LustreCall::Released { key, number });
        }
    }

    /// Handles the MDT's reply to the query whether a file is still released. That query is sent after a
    /// restore has found no copy. The reply has the file's path if the file is released.
    pub(super) fn missing_copy_answered(
        &mut self,
        reply: MdtReply<Result<Option<String>, i32>>,
        effects: &mut Effects,
    ) -> Decision {
        let MdtReply { key, number, value: released } = reply;
        let Some(target) = self.failed.release_queries.take(&key, number) else { return Decision::NoAction };
        match released {
            Ok(Some(path)) => {
                let path = if path.is_empty() { key.fid.to_string() } else { path };
                return Decision::CopyNotFound(ReleasedFile { target, path });
            }
            Ok(None) | Err(ENOENT) => self.clear_failure(target, effects),
            Err(errno) => {
                tracing::warn!(
                    %key, errno,
                    "restore found no copy, and the MDT could not report whether the file is still released"
                )
            }
        }
        Decision::NoAction
    }

    /// Decides the next step for a released file. None of the movers that have been tried has found its copy.
    ///
    /// There are three outcomes: the restore is resubmitted for another mover, the search stops until another
    /// mover is available, or the copy is recorded as lost. `untried` gets the names of the tried movers, and
    /// returns whether the archive has another mover. Does nothing if the request is no longer in the list of
    /// failed requests.
    pub(crate) fn decide_missing_copy(
        &mut self,
        cx: &Context,
        ReleasedFile { target, path }: ReleasedFile,
        untried: impl Fn(Target, &[String]) -> UntriedMover,
        effects: &mut Effects,
    ) {
        let can_resubmit = self.can_resubmit(cx);
        let Some(failure) = self.failed.all.get_mut(&target) else { return };
        let (fid, _, _) = target;
        let tried = failure.tried_movers.join(", ");

        // A mover that was away for longer than its grace period may be the one that can find the copy.
        let untried = untried(target, &failure.tried_movers);
        if untried != UntriedMover::NoneLeft && failure.path_of_lost_copy.is_some() {
            failure.path_of_unfound_copy = failure.path_of_lost_copy.take();
        }

        match untried {
            // With truncated data, the resubmission would not be the request that the user made.
            UntriedMover::Available if can_resubmit && !failure.truncated => {
                tracing::info!(%fid, tried, "restore found no copy; resubmitting it for another mover");
                self.retry_now(cx, target, effects);
            }

            // Some movers have not been tried, so the copy does not count as lost. `review_missing_copies`
            // continues the search when a mover becomes available.
            UntriedMover::Available | UntriedMover::Unavailable => {
                tracing::warn!(
                    %fid, path, tried,
                    "restore found no copy, and the archive's other movers cannot be tried now"
                );
                failure.path_of_unfound_copy = Some(path);
                self.store_failure(cx, &target, effects);
            }

            UntriedMover::NoneLeft => {
                tracing::error!(
                    %fid, path, tried,
                    "DATA LOST: this file is released, and no mover found a complete copy in the \
                         archive. Check that the archive is mounted, then search for the copy \
                         elsewhere; `lfs hsm_set --lost` makes reads fail immediately"
                );

                // Other failures must not push the entry for a lost copy out of the list of failed requests.
                failure.path_of_unfound_copy = None;
                failure.path_of_lost_copy = Some(path);
                self.failed.expendable.remove(&failure.order);
                self.store_failure(cx, &target, effects);
            }
        }
    }

    /// After the movers have changed, reconsiders the restores whose search for a copy has stopped. Takes
    /// time in proportion to the number of failed requests.
    ///
    /// `untried` gets the names of the tried movers, and returns whether the archive has another mover.
    pub(crate) fn review_missing_copies(
        &mut self,
        cx: &Context,
        untried: impl Fn(Target, &[String]) -> UntriedMover,
        change: MoverSetChange,
        effects: &mut Effects,
    ) {
        let can_resubmit = self.can_resubmit(cx);
        let mut changed = Vec::new();
        for (&target, failure) in &self.failed.all {
            let Some(path) = failure.stopped_search() else { continue };
            let has_changed = match untried(target, &failure.tried_movers) {
                // The search can continue, unless the request's data is incomplete and cannot be resubmitted.
                UntriedMover::Available => can_resubmit && !failure.truncated,
                UntriedMover::Unavailable => false,
                // The last untried mover has been removed for good, so a copy that has not been found now
                // counts as lost.
                UntriedMover::NoneLeft => {
                    change == MoverSetChange::Removal && failure.path_of_unfound_copy.is_some()
                }
            };
            if has_changed {
                changed.push(ReleasedFile { target, path: path.clone() });
            }
        }

        for file in changed {
            self.decide_missing_copy(cx, file, &untried, effects);
        }
    }
}

/// Returns whether `status` fails a restore for lack of a usable copy, and the MDT can be queried about the
/// file.
pub(super) fn is_restore_without_copy(cx: &Context, handle: Handle, status: i32) -> bool {
    cx.table.at(handle).kind == Kind::Restore && NO_COPY.contains(&status) && cx.config.ask_lustre
}
