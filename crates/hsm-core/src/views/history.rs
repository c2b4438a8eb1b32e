//! Requests that have ended, and what went through.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::Wall;
use coordinatool_hsm_protocol::action::{Action, Kind};
use coordinatool_hsm_protocol::errno::ENOENT;
use smallvec::SmallVec;

use super::feed::RequestChange;
use super::mover_views::Flow;
use super::request_log::log_ended;
use super::requests::{Ended, HistoryQuery};
use super::{Inspector, Views};
use crate::collections::{PACE, Window, capped};
use crate::context::Context;
use crate::dispatch::movers::Movers;
use crate::dispatch::{Dispatch, Owner};
use crate::ids::Handle;
use crate::mdt::MdtView;
use crate::outcome::Outcome;

/// How much of a request's data is remembered.
const MOST_DATA: usize = 128;

/// The most (action, archive id) pairs and errors that are counted each on its own.
const MOST_KINDS: usize = 4096;

/// What is known of the end of a request that is about to be forgotten.
#[derive(Debug)]
pub struct NextEnd {
    handle: Handle,
    /// The mover that had it last, when it was sent there and for how long.
    pub ran: Option<(Arc<str>, Duration)>,
    pub outcome: Outcome,
    pub status: i32,
}

impl Default for NextEnd {
    fn default() -> Self {
        Self { handle: Handle::NONE, ran: None, outcome: Outcome::Dropped, status: 0 }
    }
}

/// What ended.
#[derive(Debug, Default)]
pub struct History {
    ring: VecDeque<Ended>,
    /// For the record, if there is one.
    unrecorded: Option<Vec<Ended>>,
    pub next_end: NextEnd,
    /// By action and archive id.
    pub flows: BTreeMap<(Kind, u32), Flow>,
    /// Ends of the last minute, likewise.
    pub(super) paces: BTreeMap<(Kind, u32), Window>,
    errors: BTreeMap<i32, u64>,
    /// What ended of whom, where there are shares.
    pub owners: BTreeMap<Owner, Tally>,
}

/// What ended of one owner's.
#[derive(Debug, Default)]
pub struct Tally {
    pub done: u64,
    pub failed: u64,
    pub pace: Window,
}

impl History {
    fn flow_key(&self, kind: Kind, archive_id: u32) -> (Kind, u32) {
        capped(&self.flows, MOST_KINDS, (kind, archive_id), (kind, u32::MAX))
    }

    /// What is known of the end of this request; what was known of another is forgotten.
    fn next_end_of(&mut self, handle: Handle) -> &mut NextEnd {
        if self.next_end.handle != handle {
            self.next_end = NextEnd { handle, ..NextEnd::default() };
        }
        &mut self.next_end
    }
}

impl Views {
    fn flow(&mut self, cx: &Context, handle: Handle) -> &mut Flow {
        let request = cx.table.at(handle);
        let archive_id = cx.table.archive_id(handle);
        let at = self.history.flow_key(request.kind, archive_id);
        self.history.flows.entry(at).or_default()
    }

    /// A request has come.
    pub fn admitted(&mut self, cx: &mut Context, handle: Handle) {
        self.report_join(cx, handle);
        self.flow(cx, handle).waiting += 1;
    }

    /// A request is being sent to a mover.
    pub fn started(&mut self, cx: &Context, handle: Handle) {
        let flow = self.flow(cx, handle);
        flow.waiting = flow.waiting.saturating_sub(1);
        flow.running += 1;
    }

    /// A request is being taken from its mover; if it is forgotten in the same step, that is who had it.
    pub fn stopped(&mut self, cx: &Context, movers: &Movers, handle: Handle) {
        let request = cx.table.at(handle);
        let since = request.queued + Duration::from_millis(u64::from(request.waited_ms));
        let mover = movers.at(request.owner).id.clone();
        self.history.next_end_of(handle).ran = Some((mover, cx.now.mono.since(since)));
        let flow = self.flow(cx, handle);
        flow.running = flow.running.saturating_sub(1);
        flow.waiting += 1;
    }

    /// Says how a request ends that is about to be forgotten. Whoever does not say so drops it.
    pub fn set_outcome(&mut self, handle: Handle, outcome: Outcome, status: i32) {
        let next_end = self.history.next_end_of(handle);
        next_end.outcome = outcome;
        next_end.status = status;
    }

    /// A request is dropped because the MDT no longer has it, unless somebody said otherwise.
    pub fn set_unknown_at_mdt(&mut self, handle: Handle) {
        if self.history.next_end.handle != handle {
            self.set_outcome(handle, Outcome::Dropped, ENOENT);
        }
    }

    /// A request is being forgotten.
    pub fn ended(&mut self, cx: &Context, dispatch: &Dispatch, mdt: MdtView<'_>, handle: Handle) {
        self.report_ended(cx, handle);
        let next_end = std::mem::take(self.history.next_end_of(handle));
        log_ended(cx, handle, &next_end);
        let mover = next_end.ran.as_ref().map(|(mover, _)| mover);
        let change = RequestChange::Ended { outcome: next_end.outcome, status: next_end.status };
        self.request_changed(cx, handle, mover, change);
        let request = cx.table.at(handle);
        let key = request.key();
        let kind = request.kind;
        let queued = Wall(request.timestamp);
        let waited_ms = request.waited_ms;
        let data = request.data;
        let archive_id = cx.table.archive_id(handle);
        self.count_ended(cx, handle, &next_end);
        self.count_owner(cx, dispatch, handle, &next_end);
        if cx.config.history_size == 0 {
            self.history.ring.clear();
            if self.history.unrecorded.is_none() {
                return;
            }
        }
        let data = &cx.table.data.at(data).bytes;
        let sent = Duration::from_millis(u64::from(waited_ms));
        let ended = Ended {
            key,
            action: kind.action(),
            archive_id,
            data: SmallVec::from_slice(&data[..data.len().min(MOST_DATA)]),
            sent: next_end.ran.is_some().then(|| Wall(queued.0.saturating_add(sent.as_nanos() as i64))),
            mover: next_end.ran.map(|(mover, _)| mover),
            queued,
            ended: cx.now.wall,
            outcome: next_end.outcome,
            status: next_end.status,
            failed_before: mdt.failed_before(cx, handle),
            user: dispatch.user_of(cx, handle),
            size: dispatch.size_of(cx, handle),
        };
        if let Some(unrecorded) = &mut self.history.unrecorded {
            unrecorded.push(ended.clone());
        }
        if cx.config.history_size == 0 {
            return;
        }
        while self.history.ring.len() >= cx.config.history_size {
            self.history.ring.pop_front();
        }
        self.history.ring.push_back(ended);
    }

    fn count_ended(&mut self, cx: &Context, handle: Handle, next_end: &NextEnd) {
        let request = cx.table.at(handle);
        let at = self.history.flow_key(request.kind, cx.table.archive_id(handle));
        let good = (next_end.outcome, next_end.status) == (Outcome::Done, 0);
        self.history.paces.entry(at).or_default().add(PACE, cx.now.mono, good);
        let flow = self.history.flows.entry(at).or_default();
        flow.waiting = flow.waiting.saturating_sub(1);
        match (next_end.outcome, next_end.status) {
            (Outcome::Done, 0) => flow.done += 1,
            (Outcome::Done, _) => flow.failed += 1,
            (Outcome::Cancelled, _) => flow.cancelled += 1,
            (Outcome::Dropped, _) => flow.dropped += 1,
        }
        if let Some((_, ran)) = &next_end.ran {
            flow.waited.add(Duration::from_millis(u64::from(request.waited_ms)));
            flow.ran.add(*ran);
        }
        if next_end.outcome == Outcome::Done && next_end.status != 0 {
            let errors = &mut self.history.errors;
            *errors.entry(capped(errors, MOST_KINDS, next_end.status, i32::MAX)).or_insert(0) += 1;
        }
    }

    fn count_owner(&mut self, cx: &Context, dispatch: &Dispatch, handle: Handle, next_end: &NextEnd) {
        let share = dispatch.key_of(cx, handle).share;
        if share.is_none() || next_end.outcome != Outcome::Done {
            return;
        }
        let owners = &mut self.history.owners;
        let owner = dispatch.view().owner(share);
        if !owners.contains_key(owner) {
            if owners.len() >= MOST_KINDS {
                return;
            }
            owners.insert(owner.clone(), Tally::default());
        }
        let Some(tally) = owners.get_mut(owner) else { return };
        tally.pace.add(PACE, cx.now.mono, next_end.status == 0);
        if next_end.status == 0 { tally.done += 1 } else { tally.failed += 1 }
    }

    pub fn record_ends(&mut self) {
        self.history.unrecorded.get_or_insert_default();
    }

    pub fn unrecorded(&mut self) -> Option<&mut Vec<Ended>> {
        self.history.unrecorded.as_mut()
    }
}

impl Inspector<'_> {
    pub fn history(&self, query: &HistoryQuery) -> Vec<Ended> {
        let fits = |ended: &&Ended| {
            query.fid.is_none_or(|fid| ended.key.fid == fid)
                && query.mover.as_deref().is_none_or(|mover| ended.mover.as_deref() == Some(mover))
                && query.status.is_none_or(|status| ended.outcome == Outcome::Done && ended.status == status)
                && (!query.failed || ended.outcome != Outcome::Done || ended.status != 0)
        };
        let most = if query.most == 0 { usize::MAX } else { query.most };
        self.views.history.ring.iter().rev().filter(fits).take(most).cloned().collect()
    }

    pub fn history_kept(&self) -> (usize, usize) {
        (self.views.history.ring.len(), self.cx.config.history_size)
    }

    pub fn flows(&self) -> Vec<(Action, u32, Flow)> {
        self.views.history.flows.iter().map(|(&(kind, id), flow)| (kind.action(), id, flow.clone())).collect()
    }

    pub fn errors(&self) -> Vec<(i32, u64)> {
        self.views.history.errors.iter().map(|(&errno, &count)| (errno, count)).collect()
    }

    /// How many requests wait and run, by kind; used by the check of invariants.
    pub fn flow_totals(&self) -> ([u64; 3], [u64; 3]) {
        let mut totals = ([0; 3], [0; 3]);
        for ((kind, _), flow) in &self.views.history.flows {
            totals.0[kind.at()] += flow.waiting;
            totals.1[kind.at()] += flow.running;
        }
        totals
    }
}
