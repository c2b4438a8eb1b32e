//! Keeps failed requests, and retries them automatically or at an operator's command.
//!
//! When a mover reports an error with `done`, the request has ended at the MDT too. A retry therefore submits
//! a new request. A failure is kept until the same action succeeds for the file or is cancelled, until the
//! file is deleted, or until an operator forgets the failure. If the list is full, the oldest entry is dropped.
//!
//! The *target* of a request is its file, action and archive id. The list has one entry per target.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Wall;
use coordinatool_hsm_api::views::Select;
use coordinatool_hsm_protocol::action::{Kind, RequestKey, Target};
use coordinatool_hsm_protocol::errno::{ECANCELED, ENOENT, TRANSIENT_ERRNOS};
use coordinatool_hsm_protocol::lustre_call::LustreCall;

use super::MdtTimer;
use super::deleted_files::DeletionChecks;
use super::failed_request::{Failure, RetryStage};
use super::queries::{MdtReply, OpenQueries};
use super::superseded::{ANY_ARCHIVE, has_newer_archive, has_newer_remove};
use super::{Completion, Mdt};
use crate::collections::Deadlines;
use crate::context::Context;
use crate::effect::Effects;
use crate::errno::SUCCESS;
use crate::ids::Handle;
use crate::outcome::Attempt;
use crate::table::MAX_REQUESTS_PER_FILE;

/// The maximum number of attempts that are remembered for each failed request.
pub(super) const MAX_ATTEMPTS_KEPT: usize = 8;

/// The maximum number of resubmissions in progress.
const MAX_RESUBMISSIONS_IN_PROGRESS: usize = 64;

/// The maximum delay before a retry, unless `retry_backoff_ms` is longer.
const MAX_BACKOFF: Duration = Duration::from_secs(3600);

/// The delay before a resubmission is repeated when the MDT is unavailable.
const RESUBMIT_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of resubmissions of one request while the MDT is unavailable.
const MAX_RESUBMISSIONS: u32 = 1440;

/// How a failed request is followed up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FollowUp {
    /// Run the request again without a resubmission, because the MDT has delivered it again.
    RunAgain,
    /// The mover found no copy, so try another mover.
    OtherMover,
    /// Resubmit the request, up to `retry_limit` times.
    Retry,
    /// Like `Retry`, but the archive may have caused the error. The error ENOENT then does not prove that the
    /// file was deleted.
    RetryArchiveSuspected,
    /// Resubmit the request regardless of `retry_limit`, because its archive is at fault.
    RetryWithoutLimit,
    /// Do not retry the request, and keep it in the list for an operator.
    GiveUp,
    /// Like `GiveUp`, for a restore that found no copy.
    AwaitCopySearch,
}

impl FollowUp {
    /// Returns whether the error may have come from the archive. ENOENT then does not prove that the file was
    /// deleted.
    fn may_involve_archive(self) -> bool {
        match self {
            Self::OtherMover
            | Self::RetryArchiveSuspected
            | Self::RetryWithoutLimit
            | Self::AwaitCopySearch => true,
            Self::RunAgain | Self::Retry | Self::GiveUp => false,
        }
    }
}

/// All failed requests.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    pub all: BTreeMap<Target, Failure>,
    /// The failed requests in the order of their first failure.
    pub order: BTreeMap<u64, Target>,
    /// The keys in `order` that are dropped first when the list is full. Reports of lost copies are excluded,
    /// so that ordinary failures do not displace them.
    pub expendable: BTreeSet<u64>,
    /// The number of failed requests that were dropped from the full list without a retry. Reset when an
    /// operator forgets all failed requests.
    pub unlisted: u64,
    next: u64,
    due: Deadlines<Target>,
    /// The number of entries in [`RetryStage::GivenUp`]. `retrying` counts those in [`RetryStage::Retrying`].
    pub given_up: usize,
    pub retrying: usize,
    /// The resubmissions that await a reply.
    resubmissions: OpenQueries<RequestKey, Target>,
    /// Restores that found no copy and whose files are being checked.
    pub release_queries: OpenQueries<RequestKey, Target>,
    pub(super) deletion_checks: DeletionChecks,
}

impl Failures {
    /// Increments (`on`) or decrements the counter for `stage`.
    fn count(&mut self, stage: RetryStage, on: bool) {
        let count = match stage {
            RetryStage::GivenUp => &mut self.given_up,
            RetryStage::Retrying => &mut self.retrying,
            RetryStage::Waiting(_) | RetryStage::Resubmitting => return,
        };
        *count = if on { *count + 1 } else { *count - 1 };
    }

    fn remove(&mut self, target: &Target) -> Option<Failure> {
        let failure = self.all.remove(target)?;
        self.count(failure.stage, false);
        self.order.remove(&failure.order);
        self.expendable.remove(&failure.order);
        self.due.clear(target);
        self.resubmissions.retain(|other| other != target);
        self.deletion_checks.queries.withdraw(&failure.item.key());
        Some(failure)
    }

    /// Changes the stage of a failed request and updates its timer.
    fn set_stage(&mut self, target: Target, stage: RetryStage) {
        let Some(failure) = self.all.get_mut(&target) else {
            return;
        };
        self.due.arm(target, if let RetryStage::Waiting(due) = stage { Some(due) } else { None });
        let old = std::mem::replace(&mut failure.stage, stage);
        self.count(old, false);
        self.count(stage, true);
    }

    fn add(&mut self, target: Target, mut failure: Failure) {
        self.next += 1;
        failure.order = self.next;
        self.order.insert(self.next, target);
        if failure.path_of_lost_copy.is_none() {
            self.expendable.insert(self.next);
        }
        let stage = failure.stage;
        failure.stage = RetryStage::GivenUp;
        self.all.insert(target, failure);
        self.count(RetryStage::GivenUp, true);
        self.set_stage(target, stage);
    }
}

/// Returns whether the table has a newer request that the retry of this failed request would undo.
fn is_outdated(cx: &Context, (_, kind, _): Target, key: RequestKey) -> bool {
    match kind {
        Kind::Archive => has_newer_remove(cx, key),
        Kind::Remove => has_newer_archive(cx, key, ANY_ARCHIVE),
        Kind::Restore => false,
    }
}

fn failed_attempt(cx: &Context, Completion { handle, mover, status }: Completion<'_>) -> Attempt {
    let request = cx.table.at(handle);
    let waited_ns = Duration::from_millis(u64::from(request.waited_ms)).as_nanos() as i64;
    Attempt {
        cookie: request.cookie,
        mover: mover.to_owned(),
        errno: status,
        sent: Wall(request.timestamp.saturating_add(waited_ns)),
        failed: cx.now.wall,
    }
}

/// Returns whether and when a request that has just failed is resubmitted.
fn stage_after_failure(cx: &Context, failure: &Failure, follow_up: FollowUp) -> RetryStage {
    let counted_failures = failure.failures - failure.uncounted_failures;
    let may_retry = match follow_up {
        FollowUp::RunAgain | FollowUp::OtherMover => return RetryStage::Retrying,
        FollowUp::Retry | FollowUp::RetryArchiveSuspected => counted_failures <= cx.config.retry_limit,
        FollowUp::RetryWithoutLimit => true,
        FollowUp::GiveUp | FollowUp::AwaitCopySearch => false,
    };

    // With truncated data, the retry would not be the request that the user made.
    if !may_retry || failure.truncated {
        return RetryStage::GivenUp;
    }

    let backoff = cx.config.retry_backoff;
    let doubled = backoff.saturating_mul(1 << counted_failures.saturating_sub(1).min(20));
    RetryStage::Waiting(cx.now.mono + doubled.min(MAX_BACKOFF.max(backoff)))
}

impl Mdt {
    /// Adds a request that failed without a mover to the failed requests, so that an operator can retry it.
    pub(crate) fn add_to_failed(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        errno: i32,
        effects: &mut Effects,
    ) {
        self.record_failure(cx, Completion { handle, mover: "", status: errno }, FollowUp::GiveUp, effects);
    }

    /// Adds a failed attempt to the list of failed requests, and schedules the retry that `follow_up` allows.
    ///
    /// For a cancelled request, for a deleted file, or if the list is disabled, it adds nothing and deletes
    /// the existing entry instead. If the list is full, an older entry is dropped.
    pub(super) fn record_failure(
        &mut self,
        cx: &mut Context,
        completion: Completion<'_>,
        follow_up: FollowUp,
        effects: &mut Effects,
    ) {
        let Completion { handle, status: errno, .. } = completion;
        let target = cx.table.target(handle);

        // A cancelled request and a request for a deleted file need no retry.
        let is_file_deleted = errno == ENOENT && !follow_up.may_involve_archive();
        let is_list_disabled = cx.config.dead_letters == 0;
        if errno == ECANCELED || is_file_deleted || is_list_disabled {
            return self.clear_failure(target, effects);
        }

        let item = cx.table.item(handle);
        let truncated = cx.table.data.at(cx.table.at(handle).data).truncated;
        if !self.failed.all.contains_key(&target) {
            self.failed.add(target, Failure::new(item.clone(), truncated));
            self.drop_oldest_failed(cx, effects);
        }

        // If the list was full and all other entries were for lost copies, the new entry was dropped at once.
        let Some(failure) = self.failed.all.get_mut(&target) else { return };
        failure.add_attempt(item, truncated, failed_attempt(cx, completion));
        // The archive is at fault, so this failure does not count against `retry_limit`.
        if follow_up == FollowUp::RetryWithoutLimit {
            failure.uncounted_failures += 1;
        }

        let stage = stage_after_failure(cx, failure, follow_up);
        match stage {
            // A restore without a copy may still be passed to another mover, so its result is logged later.
            RetryStage::GivenUp if follow_up != FollowUp::AwaitCopySearch => {
                tracing::warn!(
                    key = %failure.item.key(), errno, failures = failure.failures,
                    "request failed and will not be retried automatically; see `ctool request failed`"
                );
            }
            RetryStage::Waiting(_) => cx.counts.retries_planned += 1,
            _ => {}
        }
        self.set_and_store_stage(cx, target, stage, effects);
        self.schedule_retries(cx);
    }

    /// Schedules retries for requests whose failures turned out to be caused by their archive.
    pub(crate) fn retry_given_up(&mut self, cx: &Context, targets: &[Target], effects: &mut Effects) {
        let due = cx.now.mono + cx.config.retry_backoff;
        for target in targets {
            let given_up =
                |failure: &&mut Failure| failure.stage == RetryStage::GivenUp && !failure.truncated;
            if let Some(failure) = self.failed.all.get_mut(target).filter(given_up) {
                failure.uncounted_failures = failure.failures;
                self.set_and_store_stage(cx, *target, RetryStage::Waiting(due), effects);
            }
        }
        self.schedule_retries(cx);
    }

    /// Resubmits a failed request without a delay.
    pub(super) fn retry_now(&mut self, cx: &Context, target: Target, effects: &mut Effects) {
        self.set_and_store_stage(cx, target, RetryStage::Waiting(cx.now.mono), effects);
        self.schedule_retries(cx);
    }

    /// Resubmits the failed ARCHIVEs of an archive that an operator has resumed, without waiting for
    /// `retry_backoff_ms`.
    pub(crate) fn archive_resumed(&mut self, cx: &mut Context, archive_id: u32, effects: &mut Effects) {
        let waiting =
            self.failed.all.iter().filter(|(_, failure)| matches!(failure.stage, RetryStage::Waiting(_)));
        let targets = waiting.map(|(target, _)| *target);
        let targets: Vec<Target> =
            targets.filter(|&(_, kind, id)| kind == Kind::Archive && id == archive_id).collect();
        for target in targets {
            self.set_and_store_stage(cx, target, RetryStage::Waiting(cx.now.mono), effects);
        }
        self.resubmit_due_failures(cx, effects);
    }

    /// Corrects an entry in the list of failed requests that is wrongly marked as `Retrying`. This happens if
    /// the retry became due while the failed request was still in the table. The retry code then mistook that
    /// request for a new attempt. Call this when that request has ended.
    pub(crate) fn retry_was_not_started(&mut self, cx: &Context, target: Target, effects: &mut Effects) {
        let limit = cx.config.retry_limit;
        let Some(failure) =
            self.failed.all.get(&target).filter(|failure| failure.stage == RetryStage::Retrying)
        else {
            return;
        };
        let again = failure.failures - failure.uncounted_failures <= limit && !failure.truncated;
        let stage = if again { RetryStage::Waiting(cx.now.mono) } else { RetryStage::GivenUp };
        self.set_and_store_stage(cx, target, stage, effects);
        self.schedule_retries(cx);
    }

    /// Deletes a failure after its action has succeeded or is no longer needed.
    pub(crate) fn clear_failure(&mut self, target: Target, effects: &mut Effects) {
        if self.failed.remove(&target).is_some() {
            effects.record(Failure::record_name(&target), None);
        }
    }

    /// Deletes the file's other failed requests that a success makes obsolete.
    pub(super) fn clear_obsolete_failures(&mut self, (fid, kind, archive_id): Target, effects: &mut Effects) {
        match kind {
            Kind::Archive => {
                self.clear_failure((fid, Kind::Remove, archive_id), effects);
                self.clear_failure((fid, Kind::Remove, 0), effects);
            }
            Kind::Remove => self.clear_failure((fid, Kind::Archive, archive_id), effects),
            // A restore from another archive has failed because the file had a wrong archive id.
            Kind::Restore => {
                let restores = self.failed.all.range((fid, kind, 0)..=(fid, kind, u32::MAX));
                for target in restores.map(|(target, _)| *target).collect::<Vec<_>>() {
                    self.clear_failure(target, effects);
                }
            }
        }
    }

    fn drop_oldest_failed(&mut self, cx: &mut Context, effects: &mut Effects) {
        while self.failed.all.len() > cx.config.dead_letters {
            let oldest = self.failed.expendable.first().or_else(|| self.failed.order.keys().next());
            let Some(&oldest) = oldest.and_then(|number| self.failed.order.get(number)) else {
                return;
            };
            let stage = self.failed.all.get(&oldest).map(|failure| failure.stage);
            // `unlisted` counts permanent failures. An entry that was waiting for a retry counts too, because
            // it will never be retried now.
            self.failed.unlisted +=
                u64::from(matches!(stage, Some(RetryStage::GivenUp | RetryStage::Waiting(_))));
            tracing::warn!(
                fid = %oldest.0,
                "list of failed requests is full (dead_letters); dropping the oldest entry"
            );
            cx.counts.letters_dropped += 1;
            self.clear_failure(oldest, effects);
        }
    }

    fn set_and_store_stage(
        &mut self,
        cx: &Context,
        target: Target,
        stage: RetryStage,
        effects: &mut Effects,
    ) {
        self.failed.set_stage(target, stage);
        self.store_failure(cx, &target, effects);
    }

    pub(super) fn store_failure(&self, cx: &Context, target: &Target, effects: &mut Effects) {
        if let Some(failure) = self.failed.all.get(target) {
            let value = failure.to_record(cx.now);
            effects.record(Failure::record_name(target), Some(value));
        }
    }

    /// Loads the store record of a failed request.
    pub(super) fn recovered_failure(&mut self, cx: &Context, name: &str, value: &str) {
        match Failure::from_record(value, cx.now) {
            Ok((target, failure)) if Failure::record_name(&target) == name => {
                if self.failed.all.len() < cx.config.dead_letters {
                    self.failed.remove(&target);
                    self.failed.add(target, failure);
                    self.schedule_retries(cx);
                }
            }
            Ok(_) => tracing::error!(
                name,
                value,
                "ignoring the store record of a failed request: its name does not match its content"
            ),
            Err(error) => tracing::error!(
                name,
                value,
                error = error.to_string(),
                "cannot parse the store record of a failed request; ignoring it"
            ),
        }
    }

    fn schedule_retries(&mut self, cx: &Context) {
        // While the limit on resubmissions in progress is reached, no timer is set. The next reply from an
        // MDT sets it again.
        let has_room = self.failed.resubmissions.len() < MAX_RESUBMISSIONS_IN_PROGRESS;
        let due = if has_room { self.failed.due.next() } else { None };
        self.timers.arm(MdtTimer::Retry, due.map(|due| due.max(cx.now.mono)));
        self.schedule_deletion_check(cx);
    }

    /// Resubmits the failed requests that are due.
    pub(super) fn resubmit_due_failures(&mut self, cx: &mut Context, effects: &mut Effects) {
        while self.failed.resubmissions.len() < MAX_RESUBMISSIONS_IN_PROGRESS
            && let Some(target) = self.failed.due.pop(cx.now.mono)
        {
            self.resubmit_failed(cx, target, effects);
        }
        self.schedule_retries(cx);
    }

    /// Resubmits a failed request whose retry is due. If the table already has a request for the same file,
    /// action and archive, that request counts as the retry and nothing is sent. The retry is given up if it
    /// would undo a newer request for the file.
    fn resubmit_failed(&mut self, cx: &mut Context, target: Target, effects: &mut Effects) {
        // Skip the resubmission if a request for the same action has arrived in the meantime.
        let (fid, _, _) = target;
        let requests = cx.table.of_file(fid, MAX_REQUESTS_PER_FILE);
        if requests.into_iter().any(|handle| cx.table.target(handle) == target) {
            return self.failed.set_stage(target, RetryStage::Retrying);
        }

        // A retry gets a new cookie, so it would run after a newer opposite request for the file, such as a
        // REMOVE after this ARCHIVE, and undo that request. If the newer request succeeds, this entry is
        // deleted.
        if self.failed.all.get(&target).is_some_and(|failure| is_outdated(cx, target, failure.item.key())) {
            return self.set_and_store_stage(cx, target, RetryStage::GivenUp, effects);
        }

        self.failed.set_stage(target, RetryStage::Resubmitting);
        let Some(failure) = self.failed.all.get_mut(&target) else { return };
        failure.resubmission_count += 1;
        let number = self.failed.resubmissions.open(&mut cx.table, failure.item.key(), target);
        tracing::info!(
            key = %failure.item.key(), failures = failure.failures,
            "resubmitting a failed request to the MDT"
        );

        // Mark a REMOVE as resubmitted, so that its new cookie does not make it run after a newer ARCHIVE.
        let mut item = Box::new(failure.item.clone());
        self.prepare_resubmission(cx, &mut item, effects);
        effects.call_mdt(LustreCall::Request { item, number });
    }

    /// Handles the MDT's reply to a resubmission. Returns `false` if it was not for a failed request.
    ///
    /// After a transient error, the resubmission is repeated, up to `MAX_RESUBMISSIONS` times in all. ENOENT
    /// deletes the failed request, and any other error leaves it to an operator.
    pub(super) fn retry_answered(
        &mut self,
        cx: &mut Context,
        reply: MdtReply<i32>,
        effects: &mut Effects,
    ) -> bool {
        let MdtReply { key, number, value: errno } = reply;

        // Other code may resubmit the same request concurrently, so accept only the reply with this query's
        // own number.
        let Some(target) = self.failed.resubmissions.take_own(&key, number) else { return false };
        let Some(failure) = self.failed.all.get_mut(&target) else {
            return true;
        };

        failure.refused = (errno != SUCCESS).then_some(errno);
        let stage = match errno {
            // The entry stays until the new request succeeds, so that its failures add up.
            SUCCESS => {
                failure.resubmission_count = 0;
                cx.counts.retried += 1;
                RetryStage::Retrying
            }
            _ if TRANSIENT_ERRNOS.contains(&errno) && failure.resubmission_count < MAX_RESUBMISSIONS => {
                RetryStage::Waiting(cx.now.mono + RESUBMIT_INTERVAL)
            }
            _ => RetryStage::GivenUp,
        };

        if errno == ENOENT {
            tracing::info!(%key, "not retrying the failed request: its file no longer exists");
            self.clear_failure(target, effects);
        } else {
            if stage == RetryStage::GivenUp {
                tracing::warn!(%key, errno, "MDT rejected the retry of a failed request; giving up");
            }
            self.set_and_store_stage(cx, target, stage, effects);
        }

        self.schedule_retries(cx);
        true
    }

    /// Returns the failed requests that match `select`, except those whose retry is in progress.
    fn failed_selected(&self, select: &Select) -> Vec<Target> {
        let all = self.failed.all.iter();
        all.filter(|(target, failure)| failure.stage != RetryStage::Retrying && failure.fits(target, select))
            .map(|(target, _)| *target)
            .collect()
    }

    /// Retries the selected failed requests for an operator. Returns their number.
    pub(crate) fn retry_failed(&mut self, cx: &mut Context, select: &Select, effects: &mut Effects) -> u64 {
        let mut count = 0;
        for target in self.failed_selected(select) {
            let Some(failure) = self.failed.all.get_mut(&target) else { continue };
            count += 1;
            // Reset the budget of automatic retries.
            failure.uncounted_failures = failure.failures;
            failure.resubmission_count = 0;
            failure.tried_movers.clear();
            if failure.stage != RetryStage::Resubmitting {
                self.failed.set_stage(target, RetryStage::Waiting(cx.now.mono));
            }
            self.store_failure(cx, &target, effects);
        }
        self.resubmit_due_failures(cx, effects);
        count
    }

    /// Deletes the selected failed requests for an operator. Returns their number.
    pub(crate) fn forget_failed(&mut self, cx: &Context, select: &Select, effects: &mut Effects) -> u64 {
        let targets = self.failed_selected(select);
        let count = targets.len() as u64;
        if *select == Select::default() {
            self.failed.unlisted = 0;
        }
        for target in targets {
            self.clear_failure(target, effects);
        }
        self.schedule_retries(cx);
        count
    }
}
