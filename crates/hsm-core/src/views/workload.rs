//! The queries that a policy engine makes several times per second. Their cost does not depend on the length
//! of the queue.

use std::collections::BTreeSet;

use coordinatool_hsm_api::{Cookie, FidText, FileActivity, LastRequest, Workload};
use coordinatool_hsm_protocol::action::{Action, Kind};
use coordinatool_hsm_protocol::message::Lock;
use lustreapi_sys::Fid;
use rustc_hash::FxHashMap;

use super::{Ended, Inspector, Outcome};

/// The maximum number of history entries that one query scans. It keeps the query short if `history_size` is
/// very large.
const MAX_SCANNED_COMPLETIONS: usize = 100_000;

/// The completed requests of one file.
#[derive(Default)]
struct FileHistory<'a> {
    last: Option<&'a Ended>,
    /// The latest remove request or successful archive request.
    last_change_of_copy: Option<&'a Ended>,
}

fn has_succeeded(request: &Ended) -> bool {
    request.outcome == Outcome::Done && request.status == 0
}

impl Inspector<'_> {
    /// Returns whether the daemon can use more requests, and for which archives it cannot. The policy engine
    /// asks this before it submits requests.
    ///
    /// A mover counts as usable if it is connected and responsive, is not drained, and has not stopped for
    /// lack of a destination. Quarantines and limits are not considered. The caller must fill in `fsname` and
    /// `max_requests`.
    pub(crate) fn workload(&self) -> Workload {
        // Find the movers that accept requests.
        let mut has_unavailable_destination = false;
        let mut usable = Vec::new();
        for id in self.movers.connected_movers() {
            let mover = self.movers.at(id);
            let is_impaired = mover.report.as_ref().is_some_and(|report| !report.unavailable.is_empty());
            has_unavailable_destination |= is_impaired;

            // A mover without any available destination stays connected, but stops requesting work.
            let has_stopped = is_impaired && mover.waiting.is_none() && mover.load() == 0;
            let is_drained = self.movers.policy(id).is_some_and(|policy| policy.drained);
            if mover.is_connected_mover() && mover.is_responsive() && !has_stopped && !is_drained {
                usable.push(mover);
            }
        }

        // `whole` means that no mover can write to the archive.
        let mut pauses = self.movers_view.paused_archives(self.cx);
        pauses.retain(|pause| pause.whole);
        let mut paused: BTreeSet<u32> = pauses.iter().map(|pause| pause.archive_id).collect();
        let due = pauses.iter().filter(|pause| pause.until.is_none()).map(|pause| pause.archive_id);
        let archives_awaiting_trial = due.filter(|&id| usable.iter().any(|mover| mover.serves(id))).collect();

        // If a destination (a directory or a bucket) is unavailable, a mover stops serving the archive ids of
        // that destination. The mover reports the destination, but not the ids. So after such a report, count
        // every id without a usable mover as paused. Without such a report, an id that has no mover may just
        // be a user's typing error.
        if has_unavailable_destination {
            let ids = self.views.history.flows.keys().map(|&(_, id)| id);
            paused.extend(ids.filter(|&id| !usable.iter().any(|mover| mover.serves(id))));
        }

        let (queued, running) = self.flow_totals();
        Workload {
            dispatching: self.cx.effective_lock() == Lock::Unlocked && !usable.is_empty(),
            paused_archives: paused.into_iter().collect(),
            archives_awaiting_trial,
            queued: queued.into(),
            running: running.into(),
            history_size: self.cx.config.history_size as u64,
            ..Workload::default()
        }
    }

    pub(crate) fn file_activities(&self, fids: &[Fid]) -> Vec<FileActivity> {
        let mut histories: FxHashMap<_, _> = fids.iter().map(|&fid| (fid, FileHistory::default())).collect();
        let newest_first = self.views.history.ring.iter().rev().take(MAX_SCANNED_COMPLETIONS);
        for request in newest_first.filter(|request| request.action != Action::Restore) {
            let Some(history) = histories.get_mut(&request.key.fid) else { continue };
            history.last.get_or_insert(request);
            if request.action == Action::Remove || has_succeeded(request) {
                history.last_change_of_copy.get_or_insert(request);
            }
        }
        fids.iter().map(|fid| self.file_activity(*fid, &histories[fid])).collect()
    }

    fn file_activity(&self, fid: Fid, history: &FileHistory<'_>) -> FileActivity {
        let pending = self.cx.table.of_file(fid, usize::MAX);
        let is_pending = |kind| pending.iter().any(|&handle| self.cx.table.at(handle).kind == kind);
        // After a failed remove, the copy may be gone, because a mover can fail after deleting it. If the
        // history has no entry, use the list of failed requests, which survives a restart.
        let has_failed_remove = match history.last_change_of_copy {
            Some(request) => !has_succeeded(request),
            None => self.mdt.has_failed_remove(fid),
        };
        FileActivity {
            fid: FidText(fid),
            archiving: is_pending(Kind::Archive),
            removing: is_pending(Kind::Remove) || self.mdt.will_retry_remove(fid),
            copy_in_doubt: has_failed_remove || self.mdt.has_unacknowledged_remove(fid),
            last: history.last.map(|request| LastRequest {
                action: request.action.name().to_owned(),
                cookie: Cookie(request.key.cookie),
                outcome: request.outcome.name().to_owned(),
                status: request.status,
            }),
        }
    }
}
