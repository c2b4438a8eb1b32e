//! The history of completed requests, and throughput statistics.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::Wall;
use coordinatool_hsm_protocol::action::{Action, Kind};
use coordinatool_hsm_protocol::errno::ENOENT;
use smallvec::SmallVec;

use super::feed::RequestChange;
use super::mover_views::Flow;
use super::request_log::log_completed;
use super::requests::{Ended, HistoryQuery};
use super::{Inspector, Views};
use crate::collections::{RATE_WINDOW, Window, key_or_overflow};
use crate::context::Context;
use crate::dispatch::movers::Movers;
use crate::dispatch::{Dispatch, Owner};
use crate::ids::Handle;
use crate::mdt::MdtView;
use crate::outcome::Outcome;

/// The maximum number of bytes of a request's data that the history keeps.
const MAX_DATA_BYTES: usize = 128;

/// The maximum number of (action, archive id) pairs, errnos or owners that are counted separately.
const MAX_COUNTED_KEYS: usize = 4096;

/// The key under which the errnos beyond `MAX_COUNTED_KEYS` are counted.
const OTHER_ERRNOS: i32 = i32::MAX;

/// The result of the request that is about to be removed.
#[derive(Debug)]
pub(crate) struct PendingOutcome {
    handle: Handle,
    /// `None` unless the request has ended on a mover.
    pub last_run: Option<LastRun>,
    pub outcome: Outcome,
    pub status: i32,
}

/// The last attempt at a request.
#[derive(Debug)]
pub(crate) struct LastRun {
    pub mover: Arc<str>,
    pub duration: Duration,
}

impl Default for PendingOutcome {
    fn default() -> Self {
        Self { handle: Handle::NONE, last_run: None, outcome: Outcome::Dropped, status: 0 }
    }
}

/// Completed requests and their statistics.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub(super) ring: VecDeque<Ended>,
    /// Completed requests that the shell has not yet written to the record files; `None` if recording is off.
    unrecorded: Option<Vec<Ended>>,
    pub pending_outcome: PendingOutcome,
    /// Statistics by action and archive id.
    pub flows: BTreeMap<(Kind, u32), Flow>,
    /// Completions in the last minute, by action and archive id.
    pub(super) paces: BTreeMap<(Kind, u32), Window>,
    errors: BTreeMap<i32, u64>,
    /// Completions by owner, if fair share is on.
    pub owners: BTreeMap<Owner, OwnerStatistics>,
}

/// The completion statistics of one owner.
#[derive(Debug, Default)]
pub(crate) struct OwnerStatistics {
    pub done: u64,
    pub failed: u64,
    pub pace: Window,
}

impl History {
    fn flow_key(&self, kind: Kind, archive_id: u32) -> (Kind, u32) {
        key_or_overflow(&self.flows, MAX_COUNTED_KEYS, (kind, archive_id), (kind, u32::MAX))
    }

    /// Returns the pending outcome of this request. If the pending outcome belongs to another request, it is
    /// first replaced with a default outcome.
    fn pending_outcome_of(&mut self, handle: Handle) -> &mut PendingOutcome {
        if self.pending_outcome.handle != handle {
            self.pending_outcome = PendingOutcome { handle, ..PendingOutcome::default() };
        }
        &mut self.pending_outcome
    }
}

/// Builds the history entry of a request that is still in the table. Its data is cut to `MAX_DATA_BYTES`. The
/// mover and the time of dispatch are set only if the request ended on a mover.
fn history_entry(
    cx: &Context,
    dispatch: &Dispatch,
    mdt: MdtView<'_>,
    handle: Handle,
    result: PendingOutcome,
) -> Ended {
    let request = cx.table.at(handle);
    let data = &cx.table.data.at(request.data).bytes;
    let waited_ns = Duration::from_millis(u64::from(request.waited_ms)).as_nanos() as i64;

    Ended {
        key: request.key(),
        action: request.kind.action(),
        archive_id: cx.table.archive_id(handle),
        data: SmallVec::from_slice(&data[..data.len().min(MAX_DATA_BYTES)]),
        queued: Wall(request.timestamp),
        sent: result.last_run.is_some().then_some(Wall(request.timestamp.saturating_add(waited_ns))),
        mover: result.last_run.map(|run| run.mover),
        ended: cx.now.wall,
        outcome: result.outcome,
        status: result.status,
        failed_before: mdt.failed_before(cx, handle),
        user: dispatch.user_of(cx, handle),
        size: dispatch.size_of(cx, handle),
    }
}

impl Views {
    fn flow(&mut self, cx: &Context, handle: Handle) -> &mut Flow {
        let request = cx.table.at(handle);
        let archive_id = cx.table.archive_id(handle);
        let at = self.history.flow_key(request.kind, archive_id);
        self.history.flows.entry(at).or_default()
    }

    /// Counts a newly admitted request.
    pub(crate) fn admitted(&mut self, cx: &mut Context, handle: Handle) {
        self.join_report_file(cx, handle);
        self.flow(cx, handle).waiting += 1;
    }

    /// Counts a request that is being dispatched.
    pub(crate) fn started(&mut self, cx: &Context, handle: Handle) {
        let flow = self.flow(cx, handle);
        flow.waiting = flow.waiting.saturating_sub(1);
        flow.running += 1;
    }

    /// Counts a request that is being taken from its mover. If the request is removed in the same step, its
    /// history entry names that mover.
    pub(crate) fn stopped(&mut self, cx: &Context, movers: &Movers, handle: Handle) {
        let request = cx.table.at(handle);
        let since = request.queued + Duration::from_millis(u64::from(request.waited_ms));
        let mover = movers.at(request.mover).id.clone();
        self.history.pending_outcome_of(handle).last_run =
            Some(LastRun { mover, duration: cx.now.mono.since(since) });
        let flow = self.flow(cx, handle);
        flow.running = flow.running.saturating_sub(1);
        flow.waiting += 1;
    }

    /// Sets the outcome of a request that is about to be removed. Without this call, the outcome is
    /// `Dropped`.
    pub(crate) fn set_outcome(&mut self, handle: Handle, outcome: Outcome, status: i32) {
        let pending_outcome = self.history.pending_outcome_of(handle);
        pending_outcome.outcome = outcome;
        pending_outcome.status = status;
    }

    /// Sets the outcome to `Dropped` with ENOENT (unknown to the MDT), unless the request already has a
    /// pending result.
    pub(crate) fn set_unknown_at_mdt(&mut self, handle: Handle) {
        if self.history.pending_outcome.handle != handle {
            self.set_outcome(handle, Outcome::Dropped, ENOENT);
        }
    }

    /// Records the end of a request that is being removed: logs it, counts it, and adds it to the history.
    ///
    /// The request must still be in the table, and `set_outcome` must have been called before unless the
    /// outcome is `Dropped`. This also adds the event to the feed, and collects the entry for the record
    /// files if recording is on.
    pub(crate) fn completed(&mut self, cx: &Context, dispatch: &Dispatch, mdt: MdtView<'_>, handle: Handle) {
        self.leave_report_file(cx, handle);
        let result = std::mem::take(self.history.pending_outcome_of(handle));
        log_completed(cx, handle, &result);
        let mover = result.last_run.as_ref().map(|run| &run.mover);
        self.request_changed(
            cx,
            handle,
            mover,
            RequestChange::Ended { outcome: result.outcome, status: result.status },
        );

        self.count_completed(cx, handle, &result);
        self.count_owner(cx, dispatch, handle, &result);

        self.add_to_history(cx, dispatch, mdt, handle, result);
    }

    /// Adds a completed request to the history in memory, and to the entries for the record files. Either can
    /// be turned off.
    fn add_to_history(
        &mut self,
        cx: &Context,
        dispatch: &Dispatch,
        mdt: MdtView<'_>,
        handle: Handle,
        result: PendingOutcome,
    ) {
        // A reload may have turned the history off. The entry is then built only for the record files.
        let history_size = cx.config.history_size;
        if history_size == 0 {
            self.history.ring.clear();
            if self.history.unrecorded.is_none() {
                return;
            }
        }

        let entry = history_entry(cx, dispatch, mdt, handle, result);
        if let Some(unrecorded) = &mut self.history.unrecorded {
            unrecorded.push(entry.clone());
        }
        if history_size > 0 {
            while self.history.ring.len() >= history_size {
                self.history.ring.pop_front();
            }
            self.history.ring.push_back(entry);
        }
    }

    /// Adds a completed request to the statistics of its action and archive id, and to the counts by errno.
    /// Its waiting and running times count only if it ended on a mover.
    fn count_completed(&mut self, cx: &Context, handle: Handle, pending_outcome: &PendingOutcome) {
        let request = cx.table.at(handle);
        let key = self.history.flow_key(request.kind, cx.table.archive_id(handle));
        let has_succeeded = (pending_outcome.outcome, pending_outcome.status) == (Outcome::Done, 0);
        // `paces` has the recent rates of completion, and `flows` has the totals since the start.
        self.history.paces.entry(key).or_default().add(RATE_WINDOW, cx.now.mono, has_succeeded);

        // A running request is taken from its mover before it ends, which moves it from `running` to
        // `waiting`. So it is always `waiting` that must be decremented here.
        let flow = self.history.flows.entry(key).or_default();
        flow.waiting = flow.waiting.saturating_sub(1);
        match (pending_outcome.outcome, pending_outcome.status) {
            (Outcome::Done, 0) => flow.done += 1,
            (Outcome::Done, _) => flow.failed += 1,
            (Outcome::Cancelled, _) => flow.cancelled += 1,
            (Outcome::Dropped, _) => flow.dropped += 1,
        }

        if let Some(run) = &pending_outcome.last_run {
            flow.waited.add(Duration::from_millis(u64::from(request.waited_ms)));
            flow.ran.add(run.duration);
        }

        // Only the errors of movers are counted by errno.
        if pending_outcome.outcome == Outcome::Done && pending_outcome.status != 0 {
            let errors = &mut self.history.errors;
            let errno = key_or_overflow(errors, MAX_COUNTED_KEYS, pending_outcome.status, OTHER_ERRNOS);
            *errors.entry(errno).or_insert(0) += 1;
        }
    }

    fn count_owner(
        &mut self,
        cx: &Context,
        dispatch: &Dispatch,
        handle: Handle,
        pending_outcome: &PendingOutcome,
    ) {
        let share = dispatch.key_of(cx, handle).share;
        if share.is_none() || pending_outcome.outcome != Outcome::Done {
            return;
        }
        let owners = &mut self.history.owners;
        let owner = dispatch.view().owner(share);
        if !owners.contains_key(owner) {
            if owners.len() >= MAX_COUNTED_KEYS {
                return;
            }
            owners.insert(owner.clone(), OwnerStatistics::default());
        }
        let Some(tally) = owners.get_mut(owner) else { return };
        tally.pace.add(RATE_WINDOW, cx.now.mono, pending_outcome.status == 0);
        if pending_outcome.status == 0 { tally.done += 1 } else { tally.failed += 1 }
    }

    pub(crate) fn record_ends(&mut self) {
        self.history.unrecorded.get_or_insert_default();
    }

    pub(crate) fn unrecorded(&mut self) -> Option<&mut Vec<Ended>> {
        self.history.unrecorded.as_mut()
    }
}

fn matches(query: &HistoryQuery, entry: &Ended) -> bool {
    query.fid.is_none_or(|fid| entry.key.fid == fid)
        && query.mover.as_deref().is_none_or(|mover| entry.mover.as_deref() == Some(mover))
        && query.status.is_none_or(|status| entry.outcome == Outcome::Done && entry.status == status)
        && (!query.failed || entry.outcome != Outcome::Done || entry.status != 0)
}

impl Inspector<'_> {
    pub(crate) fn history(&self, query: &HistoryQuery) -> Vec<Ended> {
        let most = if query.most == 0 { usize::MAX } else { query.most };
        let newest_first = self.views.history.ring.iter().rev();
        newest_first.filter(|entry| matches(query, entry)).take(most).cloned().collect()
    }

    pub(crate) fn history_kept(&self) -> (usize, usize) {
        (self.views.history.ring.len(), self.cx.config.history_size)
    }

    pub(crate) fn flows(&self) -> Vec<(Action, u32, Flow)> {
        self.views.history.flows.iter().map(|(&(kind, id), flow)| (kind.action(), id, flow.clone())).collect()
    }

    pub(crate) fn errors(&self) -> Vec<(i32, u64)> {
        self.views.history.errors.iter().map(|(&errno, &count)| (errno, count)).collect()
    }

    /// Returns the numbers of waiting and running requests by kind, for the invariant check.
    pub(crate) fn flow_totals(&self) -> ([u64; 3], [u64; 3]) {
        let mut totals = ([0; 3], [0; 3]);
        for ((kind, _), flow) in &self.views.history.flows {
            totals.0[kind.array_index()] += flow.waiting;
            totals.1[kind.array_index()] += flow.running;
        }
        totals
    }
}
