//! Comparing what is here with what the MDTs list.
//!
//! A listing (`hsm/actions` or `hsm/active_requests` of one MDT or all) comes in parts and changes nothing until it is known
//! to be whole. Then each difference is put to the MDT before anything is done about it, since the listing is older than what
//! is here: what it shows as started and is not here is adopted if the MDT still knows it, which closes the gap between the
//! KUC pipe and the store; what is here and not there is dropped, or requested again, if the MDT does not know it.

use std::collections::{BTreeSet, VecDeque};

use coordinatool_hsm_protocol::action::{Action, ActionItem, Kind, RequestKey};
use coordinatool_hsm_protocol::errno::{ECANCELED, ENOENT};
use coordinatool_hsm_protocol::lustre_call::LustreCall;
use coordinatool_hsm_protocol::reconcile::{Adopt, Listed, ListedStatus, Listing, Reconcile, Reconciled};

use super::questions::{Answer, Questions};
use super::undelivered::Undelivered;
use super::{Decision, Mdt};
use crate::context::Context;
use crate::effect::{Effect, Effects};
use crate::ids::{Handle, Id};
use crate::operator::{AskId, OperatorReply, OrderError};
use crate::table::{Cursor, State};

/// Requests to be adopted or looked at that one listing may bring up; more of them are left to the next.
const MOST_FOUND: usize = 100_000;
/// Questions that the MDTs have not answered yet.
const MOST_ASKED: usize = 128;
/// Differences told by name.
const MOST_EXAMPLES: usize = 20;

/// Where a reconciliation is.
#[derive(Debug, PartialEq, Eq)]
enum Phase {
    Reading,
    /// Looks for what was not listed, from here on.
    Comparing(Cursor),
    Asking,
}

/// Why the MDT is asked about a request.
#[derive(Debug)]
enum Found {
    /// Started there, unknown here.
    Missing(Box<Listed>),
    /// Here, and not in the listing.
    Unlisted,
    /// Here, and listed as ended.
    Ended,
    /// Here, and listed as cancelled.
    Cancelled,
}

#[derive(Debug)]
pub struct Run {
    ask: AskId,
    listing: Listing,
    phase: Phase,
    /// Requests with a later timestamp are not expected in the listing.
    began: i64,
    report: Reconciled,
    /// What was not given to an agent yet, by sequence and action.
    waiting: Undelivered,
    /// Handles of what was listed, one bit for each.
    seen: Vec<u64>,
    sequences: BTreeSet<u64>,
    found: VecDeque<(RequestKey, Found)>,
    /// What the MDTs are asked about.
    asked: Questions<RequestKey, Found>,
}

impl Run {
    fn see(&mut self, handle: Handle) {
        let at = handle.index() / 64;
        if self.seen.len() <= at {
            self.seen.resize(at + 1, 0);
        }
        self.seen[at] |= 1 << (handle.index() % 64);
    }

    fn has_seen(&self, handle: Handle) -> bool {
        self.seen.get(handle.index() / 64).is_some_and(|bits| bits & (1 << (handle.index() % 64)) != 0)
    }

    fn found(&mut self, key: RequestKey, found: Found) {
        if self.found.len() < MOST_FOUND {
            self.found.push_back((key, found));
        } else {
            self.report.left += 1;
        }
    }

    fn example(&mut self, what: std::fmt::Arguments<'_>) {
        if self.report.examples.len() < MOST_EXAMPLES {
            self.report.examples.push(what.to_string());
        }
    }
}

impl Mdt {
    pub fn reconcile(&mut self, cx: &Context, ask: AskId, step: Reconcile, effects: &mut Effects) {
        if let Reconcile::Begin(listing) = step {
            return self.begin_reconciling(cx, ask, listing, effects);
        }
        let reading = self.reconciling.take_if(|run| run.ask == ask && run.phase == Phase::Reading);
        let Some(mut run) = reading else { return };
        match step {
            Reconcile::Begin(_) => {}
            Reconcile::Part(records) => {
                records.into_iter().for_each(|record| self.listed(cx, &mut run, record))
            }
            Reconcile::Elsewhere(count) => {
                run.report.listed += count;
                run.report.other_file_systems += count;
            }
            Reconcile::End => run.phase = Phase::Comparing(Cursor::default()),
            Reconcile::Abort(reason) => {
                tracing::warn!(
                    source = run.listing.source,
                    reason,
                    "a listing was cut off: nothing comes of it"
                );
                return refuse(ask, OrderError::ListingAborted(reason), effects);
            }
        }
        self.reconciling = Some(run);
    }

    fn begin_reconciling(&mut self, cx: &Context, ask: AskId, listing: Listing, effects: &mut Effects) {
        match self.reconciling.take() {
            Some(run) if run.phase != Phase::Reading => {
                refuse(ask, OrderError::ListingInProgress(run.listing.source.clone()), effects);
                self.reconciling = Some(run);
                return;
            }
            Some(run) => refuse(run.ask, OrderError::ListingReplaced, effects),
            None => {}
        }
        let report = Reconciled { source: listing.source.clone(), ..Reconciled::default() };
        self.reconciling = Some(Box::new(Run {
            ask,
            listing,
            phase: Phase::Reading,
            began: cx.now.wall.0,
            report,
            waiting: Undelivered::default(),
            seen: Vec::new(),
            sequences: BTreeSet::new(),
            found: VecDeque::new(),
            asked: Questions::default(),
        }));
    }

    /// Looks at one record. Nothing but the run changes.
    fn listed(&mut self, cx: &Context, run: &mut Run, record: Listed) {
        run.report.listed += 1;
        let key = record.item.key();
        run.sequences.insert(key.fid.seq);
        let Some(kind) = Kind::of(record.item.action) else {
            // Keepalives of the victim tell of its cancel.
            return;
        };
        if let Some(handle) = cx.table.find(key) {
            run.see(handle);
            run.report.known += 1;
            let request = cx.table.at(handle);
            let archive_id = cx.table.archive_id(handle);
            if request.kind != kind || archive_id != record.item.archive_id {
                run.report.different += 1;
                run.example(format_args!(
                    "{key}: {} of archive {archive_id} here, {} of archive {} there",
                    request.kind.action(),
                    record.item.action,
                    record.item.archive_id
                ));
            }
            match record.status {
                ListedStatus::Waiting | ListedStatus::Started => {}
                ListedStatus::Cancelling | ListedStatus::Cancelled => run.found(key, Found::Cancelled),
                ListedStatus::Ended => run.found(key, Found::Ended),
            }
            return;
        }
        match (record.status, &run.listing.adopt) {
            (ListedStatus::Cancelled | ListedStatus::Ended, _) => {}
            (ListedStatus::Waiting, _) => {
                run.report.waiting += 1;
                // The listing may be older than the request's completion.
                if !self.has_ended(key) {
                    run.waiting.add(key, record.item.action);
                }
            }
            (ListedStatus::Started | ListedStatus::Cancelling, _)
                if self.has_ended(key) || self.pending_ends.contains(&key) => {}
            (_, Adopt::Nothing) => {
                run.report.left += 1;
                run.example(format_args!("{key}: {} started there, unknown here", record.item.action));
            }
            (_, Adopt::Agent(ours)) if !record.agent.is_empty() && record.agent != *ours => {
                run.report.elsewhere += 1;
            }
            _ => run.found(key, Found::Missing(Box::new(record))),
        }
    }

    /// A request has arrived, so it no longer waits at its MDT.
    pub(super) fn count_delivery(&mut self, cx: &Context, handle: Handle) {
        let request = cx.table.at(handle);
        let key = request.key();
        let action = request.kind.action();
        self.waiting_at_mdts.delivered(key, action);
        if let Some(run) = &mut self.reconciling {
            run.waiting.delivered(key, action);
        }
    }

    /// Goes on with a listing that is whole.
    pub fn reconcile_slice(&mut self, cx: &mut Context, left: &mut usize, effects: &mut Effects) {
        let Some(mut run) = self.reconciling.take_if(|run| run.phase != Phase::Reading) else {
            return;
        };
        if let Phase::Comparing(mut at) = run.phase {
            while let Some(handle) = at.next(&cx.table, left) {
                miss(cx, &mut run, handle);
            }
            run.phase = at.rest(&cx.table).map_or(Phase::Asking, Phase::Comparing);
        }
        if run.phase == Phase::Asking {
            while run.asked.len() < MOST_ASKED
                && let Some((key, found)) = run.found.pop_front()
            {
                let number = run.asked.ask(&mut cx.table, key, found);
                effects.ask(LustreCall::KeepAlive { key, number });
            }
            if run.asked.len() == 0 {
                self.waiting_at_mdts = std::mem::take(&mut run.waiting);
                report(*run, effects);
                return;
            }
        }
        self.reconciling = Some(run);
    }

    /// The MDT's answer to a question about a difference, before anything else is made of it. `None` leaves it to others.
    pub(super) fn reconcile_answered(&mut self, cx: &mut Context, answer: Answer<i32>) -> Option<Decision> {
        let Answer { key, number, value: errno } = answer;
        let run = self.reconciling.as_mut()?;
        let found = run.asked.take(&key, number)?;
        let handle = cx.table.find(key);
        match (found, errno) {
            (Found::Missing(record), 0 | ECANCELED) if handle.is_none() => {
                run.report.adopted += 1;
                run.example(format_args!("{key}: {} was unknown here: adopted", record.item.action));
                tracing::warn!(%key, action = %record.item.action, "the MDT runs a request that was not known here: adopted");
                cx.counts.adopted += 1;
                return Some(Decision::Adopt {
                    item: Box::new(adopted(*record)),
                    cancelled: errno == ECANCELED,
                });
            }
            (Found::Missing(record), ENOENT) => {
                run.report.stale += 1;
                run.example(format_args!(
                    "{key}: {} started there, but the MDT does not know it",
                    record.item.action
                ));
            }
            // A purge that reached no copytool leaves it in the MDT's memory, as if nothing had happened (Lustre
            // `hsm_cancel_all_actions`).
            (Found::Cancelled, 0 | ECANCELED) => {
                if let Some(handle) = handle {
                    run.report.dropped += 1;
                    run.example(format_args!("{key}: cancelled there: ends here as well"));
                    tracing::warn!(%key, "the MDT calls this request cancelled: it ends here as well");
                    return Some(Decision::Cancel(handle));
                }
            }
            (_, 0 | ECANCELED) => run.report.alive += 1,
            (Found::Ended | Found::Cancelled, ENOENT) => {
                if let Some(handle) = handle.filter(|&handle| cx.table.at(handle).state != State::Running) {
                    run.report.dropped += 1;
                    run.example(format_args!("{key}: ended there: dropped"));
                    tracing::warn!(%key, "the MDT has ended this request: dropped");
                    cx.counts.given_up += 1;
                    return Some(Decision::Drop(handle));
                }
            }
            (_, ENOENT) => {
                run.report.forgotten += 1;
                run.example(format_args!("{key}: the MDT does not know it"));
            }
            _ => run.report.undecided += 1,
        }
        None
    }
}

fn refuse(ask: AskId, error: OrderError, effects: &mut Effects) {
    effects.visible.push(Effect::Operator { ask, reply: error.into() });
}

fn report(run: Run, effects: &mut Effects) {
    let report = run.report;
    tracing::info!(
        source = report.source,
        listed = report.listed,
        known = report.known,
        adopted = report.adopted,
        forgotten = report.forgotten,
        dropped = report.dropped,
        undecided = report.undecided,
        "reconciled with the MDTs"
    );
    let reply = OperatorReply::Reconciled(Box::new(report));
    effects.visible.push(Effect::Operator { ask: run.ask, reply });
}

/// A listed request as it would have come through the pipe.
fn adopted(Listed { item, truncated, .. }: Listed) -> ActionItem {
    let extra = if truncated { r#""hai_data_truncated":true"# } else { "" };
    let dfid = if item.action == Action::Restore { item.dfid } else { item.fid };
    ActionItem { timestamp: 0, extra: extra.into(), dfid, ..item }
}

/// Notes a request that should have been listed.
fn miss(cx: &Context, run: &mut Run, handle: Handle) {
    let request = cx.table.at(handle);
    // What may be lost is being asked about already.
    if matches!(request.state, State::Lost | State::Bound)
        || request.timestamp >= run.began
        || run.has_seen(handle)
    {
        return;
    }
    if run.listing.all_mdts || run.sequences.contains(&request.fid.seq) {
        run.found(request.key(), Found::Unlisted);
    }
}
