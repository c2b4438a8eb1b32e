//! Remembers copies that were removed although the MDT still lists them.
//!
//! A copytool that has removed a copy reports success. An MDT that restarted in the meantime rejects that
//! completion (ENOENT, Lustre mdt_hsm_update_request_state) and still marks the file as archived, so a
//! release would destroy the file's only data. A resubmitted REMOVE would fail because there is no copy, and
//! the file's state would stay wrong. Movers with our library report that their copytool succeeded. The
//! coordinator remembers this, and completes the resubmitted REMOVE successfully without a mover.
//!
//! The store keeps this fact until the MDT accepts a success, a week has passed, or an ARCHIVE of the file
//! starts or ends. An ARCHIVE may create a new copy, which a mover must remove.
//!
//! The success is sent by an *investigation* ([`super::restarts`]), which repeats calls to the MDT until it
//! has a final reply.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_hsm_protocol::action::{Kind, RequestKey};
use coordinatool_hsm_protocol::errno::ENOENT;
use lustreapi_sys::Fid;

use super::lost_requests::{Investigation, InvestigationStage};
use super::queries::ANY_QUERY;
use super::{Decision, Mdt};
use crate::context::Context;
use crate::effect::Effects;
use crate::errno::SUCCESS;
use crate::ids::Handle;
use crate::outcome::Outcome;

/// The maximum number of files for which a removed copy is remembered. The oldest entries are evicted. Only a
/// remove that completes during an MDT restart needs an entry.
const MAX_ENTRIES: usize = 65_536;
/// How long an entry is kept. This matches the time for which a resubmission is retried.
const RETENTION: Duration = Duration::from_secs(7 * 86_400);
/// The name prefix of the store records for removed copies.
pub(super) const RECORD: &str = "removed";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct RemovedCopy {
    archive_id: u32,
    /// The time of the removal, in nanoseconds since the epoch.
    since: i64,
}

/// Files whose copy was removed without the MDT's knowledge.
#[derive(Debug, Default)]
pub(crate) struct RemovedCopies {
    by_file: BTreeMap<Fid, RemovedCopy>,
    by_age: BTreeSet<(i64, Fid)>,
}

impl RemovedCopies {
    pub(super) fn contains(&self, fid: Fid) -> bool {
        self.by_file.contains_key(&fid)
    }

    fn insert(&mut self, fid: Fid, gone: RemovedCopy) {
        self.remove(fid);
        self.by_file.insert(fid, gone);
        self.by_age.insert((gone.since, fid));
    }

    fn remove(&mut self, fid: Fid) -> bool {
        let Some(gone) = self.by_file.remove(&fid) else { return false };
        self.by_age.remove(&(gone.since, fid));
        true
    }

    /// # Panics
    /// If an invariant is violated.
    pub(super) fn check(&self) {
        let ages: BTreeSet<_> = self.by_file.iter().map(|(&fid, gone)| (gone.since, fid)).collect();
        assert_eq!(ages, self.by_age, "index of removed copies by age");
        assert!(self.by_file.len() <= MAX_ENTRIES);
    }
}

fn record_name(fid: Fid) -> String {
    format!("{RECORD}/{fid}")
}

impl Mdt {
    /// Remembers that the copy of this request's file was removed without the MDT's knowledge.
    fn record_removed(&mut self, cx: &Context, handle: Handle, effects: &mut Effects) {
        let (fid, _, archive_id) = cx.table.target(handle);
        let gone = RemovedCopy { archive_id, since: cx.now.wall.0 };
        self.removed_copies.insert(fid, gone);
        let value = format!("{archive_id} {}", gone.since);
        effects.record(record_name(fid), Some(value));

        let oldest = cx.now.wall.0.saturating_sub(RETENTION.as_nanos() as i64);
        while let Some(&(since, fid)) = self.removed_copies.by_age.first()
            && (since < oldest || self.removed_copies.by_file.len() > MAX_ENTRIES)
        {
            tracing::warn!(
                %fid,
                "no longer tracking the removal of this file's copy, because the removal is too old or too \
                 many removals are tracked; the MDT may still mark the file as archived"
            );
            self.forget_removed_copy(fid, effects);
        }
    }

    /// Deletes the record that a file's copy was removed. Call this when the MDT has learned of the removal,
    /// or when a new copy may exist.
    pub(crate) fn forget_removed_copy(&mut self, fid: Fid, effects: &mut Effects) {
        if self.removed_copies.remove(fid) {
            effects.record(record_name(fid), None);
        }
    }

    /// Returns whether the request is a REMOVE whose copy is already gone.
    pub(crate) fn is_copy_gone(&self, cx: &Context, handle: Handle) -> bool {
        if self.removed_copies.by_file.is_empty() || cx.table.at(handle).kind != Kind::Remove {
            return false;
        }
        let (fid, _, archive_id) = cx.table.target(handle);
        let oldest = cx.now.wall.0.saturating_sub(RETENTION.as_nanos() as i64);
        self.removed_copies
            .by_file
            .get(&fid)
            .is_some_and(|gone| gone.archive_id == archive_id && gone.since >= oldest)
    }

    /// Loads the store record of a removed copy.
    pub(super) fn recovered_removed(&mut self, name: &str, fid: &str, value: &str) {
        let gone = value.split_once(' ').and_then(|(archive_id, since)| {
            Some(RemovedCopy { archive_id: archive_id.parse().ok()?, since: since.parse().ok()? })
        });
        match (fid.parse(), gone) {
            (Ok(fid), Some(gone)) if self.removed_copies.by_file.len() < MAX_ENTRIES => {
                self.removed_copies.insert(fid, gone)
            }
            _ => tracing::error!(
                name,
                value,
                "ignoring the store record of a removed copy: it cannot be parsed, or there are \
                     too many such records"
            ),
        }
    }

    /// Handles a successful REMOVE whose completion the MDT rejected with `errno`. Returns an investigation
    /// that repeats the completion, or that resubmits the request if the MDT did not know it. Returns `None`
    /// if too many investigations are in progress.
    pub(crate) fn record_unacknowledged_remove(
        &mut self,
        cx: &Context,
        handle: Handle,
        errno: i32,
        effects: &mut Effects,
    ) -> Option<Investigation> {
        self.clear_failure(cx.table.target(handle), effects);
        self.record_removed(cx, handle, effects);
        if self.investigations.is_full() {
            return None;
        }
        Some(Investigation::new(if errno == ENOENT {
            InvestigationStage::CheckFileAfterAttempt
        } else {
            InvestigationStage::ReportRemoval
        }))
    }

    /// Ends a REMOVE after the coordinator has reported it as successful and the MDT has accepted that
    /// report. The MDT now knows that the copy is gone, so the record of the removal is no longer needed.
    fn removal_accepted(&mut self, cx: &mut Context, handle: Handle, effects: &mut Effects) -> Decision {
        // This counts the removes that the coordinator has completed without a mover.
        cx.counts.removes_told += 1;
        self.clear_failure(cx.table.target(handle), effects);
        self.forget_removed_copy(cx.table.at(handle).fid, effects);
        Decision::DropWithOutcome(handle, Outcome::Done, SUCCESS)
    }

    /// Handles the MDT's reply to a success that the coordinator itself has reported for a REMOVE whose copy
    /// is already gone. The reply is ignored if no investigation is waiting for it.
    pub(super) fn removal_report_answered(
        &mut self,
        cx: &mut Context,
        key: RequestKey,
        errno: i32,
        effects: &mut Effects,
    ) -> Decision {
        // The MDT's reply to a completion carries no query number.
        let Some(handle) =
            self.close_investigation_query(cx, key, ANY_QUERY, InvestigationStage::ReportRemoval)
        else {
            return Decision::NoAction;
        };

        match errno {
            SUCCESS => return self.removal_accepted(cx, handle, effects),

            // The MDT has forgotten the request, so a new REMOVE may be needed to clear the file's HSM flags.
            ENOENT => self.enter_stage(cx, handle, InvestigationStage::CheckFileAfterAttempt),
            _ if self.should_repeat_call(cx, handle, errno) => {
                cx.counts.unanswered += 1;
                self.repeat_query_later(cx, handle);
            }

            // The file may still be marked as archived. As a failed request, the REMOVE raises an alert.
            _ => {
                tracing::error!(
                    %key, errno,
                    "MDT rejected the completion of a REMOVE whose copy is already gone; dropping the \
                     request"
                );
                cx.counts.given_up += 1;
                self.add_to_failed(cx, handle, errno, effects);
                return Decision::DropWithOutcome(handle, Outcome::Dropped, errno);
            }
        }
        Decision::NoAction
    }
}
