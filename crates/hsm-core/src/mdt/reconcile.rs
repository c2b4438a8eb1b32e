//! Reconciles the coordinator's requests with the MDTs' listings.
//!
//! A listing (`hsm/actions` or `hsm/active_requests` of one MDT or of all) arrives in parts and has no effect
//! until it is complete. It is older than the coordinator's state, so each difference is verified with a
//! keepalive before it is acted on:
//!
//! - An unknown request that is listed as started is adopted if the MDT still knows it. This recovers
//!   requests that were read from the kernel pipe but lost before they were stored.
//! - A known request that is not listed is dropped or resubmitted if the MDT does not know it.

use std::collections::{BTreeSet, VecDeque};

use coordinatool_hsm_protocol::action::{Action, ActionItem, Kind, RequestKey};
use coordinatool_hsm_protocol::errno::{ECANCELED, ENOENT};
use coordinatool_hsm_protocol::reconcile::{Adopt, Listed, ListedStatus, Listing, Reconcile, Reconciled};

use super::questions::{Answer, Questions};
use super::undelivered::Undelivered;
use super::{Decision, Mdt};
use crate::context::Context;
use crate::effect::{Effect, Effects};
use crate::ids::{Handle, Id};
use crate::operator::{AskId, OperatorReply, OrderError};
use crate::table::{Cursor, State};

/// The maximum number of differences that one reconciliation handles. The rest are left to the next one.
const MAX_DIFFERENCES: usize = 100_000;
/// The maximum number of unanswered queries.
const MAX_UNANSWERED: usize = 128;
/// The maximum number of differences that the report describes individually.
const MAX_EXAMPLES: usize = 20;

/// The phase of a reconciliation.
#[derive(Debug, PartialEq, Eq)]
enum Phase {
    Reading,
    /// Scanning the table for requests that were not listed, from this position.
    Comparing(Cursor),
    Asking,
}

/// A difference between the listing and the coordinator's state.
#[derive(Debug)]
enum Difference {
    /// The request is listed as started, but the coordinator does not know it.
    Missing(Box<Listed>),
    /// The coordinator has the request, but it is not listed.
    Unlisted,
    /// The coordinator has the request, but it is listed as completed.
    Ended,
    /// The coordinator has the request, but it is listed as cancelled.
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
    /// Counts of the requests that the MDTs have not sent to a copytool yet.
    waiting: Undelivered,
    /// A bitmap of the handles of listed requests.
    seen: Vec<u64>,
    sequences: BTreeSet<u64>,
    found: VecDeque<(RequestKey, Difference)>,
    /// The differences that are being verified.
    asked: Questions<RequestKey, Difference>,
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

    fn found(&mut self, key: RequestKey, found: Difference) {
        if self.found.len() < MAX_DIFFERENCES {
            self.found.push_back((key, found));
        } else {
            self.report.left += 1;
        }
    }

    fn example(&mut self, what: std::fmt::Arguments<'_>) {
        if self.report.examples.len() < MAX_EXAMPLES {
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
                    "reconciliation aborted: the MDT's request listing is incomplete"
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

    /// Compares one listed request with the table. This changes only `run`.
    fn listed(&mut self, cx: &Context, run: &mut Run, record: Listed) {
        run.report.listed += 1;
        let key = record.item.key();
        run.sequences.insert(key.fid.seq);
        let Some(kind) = Kind::of(record.item.action) else {
            // Skip cancels: keepalives for the cancelled request reveal them.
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
                    "{key}: the coordinator has {} for archive {archive_id}, but the MDT lists {} \
                         for archive {}",
                    request.kind.action(),
                    record.item.action,
                    record.item.archive_id
                ));
            }
            match record.status {
                ListedStatus::Waiting | ListedStatus::Started => {}
                ListedStatus::Cancelling | ListedStatus::Cancelled => run.found(key, Difference::Cancelled),
                ListedStatus::Ended => run.found(key, Difference::Ended),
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
                run.example(format_args!(
                    "{key}: {} is started at the MDT but unknown to the coordinator",
                    record.item.action
                ));
            }
            (_, Adopt::Agent(ours)) if !record.agent.is_empty() && record.agent != *ours => {
                run.report.elsewhere += 1;
            }
            _ => run.found(key, Difference::Missing(Box::new(record))),
        }
    }

    /// Removes a request that has just arrived from the counts of undelivered requests.
    pub(super) fn count_delivery(&mut self, cx: &Context, handle: Handle) {
        let request = cx.table.at(handle);
        let key = request.key();
        let action = request.kind.action();
        self.waiting_at_mdts.delivered(key, action);
        if let Some(run) = &mut self.reconciling {
            run.waiting.delivered(key, action);
        }
    }

    /// Continues a reconciliation whose listing is complete.
    pub fn reconcile_slice(&mut self, cx: &mut Context, left: &mut usize, effects: &mut Effects) {
        let Some(mut run) = self.reconciling.take_if(|run| run.phase != Phase::Reading) else {
            return;
        };
        if let Phase::Comparing(mut at) = run.phase {
            while let Some(handle) = at.next(&cx.table, left) {
                check_unlisted(cx, &mut run, handle);
            }
            run.phase = at.rest(&cx.table).map_or(Phase::Asking, Phase::Comparing);
        }
        if run.phase == Phase::Asking {
            while run.asked.len() < MAX_UNANSWERED
                && let Some((key, found)) = run.found.pop_front()
            {
                let number = run.asked.ask(&mut cx.table, key, found);
                effects.ask(self.reused_cookies.keepalive(cx, key, number));
            }
            if run.asked.len() == 0 {
                self.waiting_at_mdts = std::mem::take(&mut run.waiting);
                report(*run, effects);
                return;
            }
        }
        self.reconciling = Some(run);
    }

    /// Handles the reply to a keepalive that verifies a difference. Returns `None` if the normal keepalive
    /// handling should process the reply too.
    pub(super) fn reconcile_answered(&mut self, cx: &mut Context, answer: Answer<i32>) -> Option<Decision> {
        let Answer { key, number, value: errno } = answer;
        let run = self.reconciling.as_mut()?;
        let found = run.asked.take(&key, number)?;
        let handle = cx.table.find(key);
        match (found, errno) {
            (Difference::Missing(record), 0 | ECANCELED) if handle.is_none() => {
                run.report.adopted += 1;
                run.example(format_args!(
                    "{key}: {} was unknown to the coordinator; adopted",
                    record.item.action
                ));
                tracing::warn!(
                    %key, action = %record.item.action,
                    "adopting an unknown request that the MDT lists as started"
                );
                cx.counts.adopted += 1;
                return Some(Decision::Adopt {
                    item: Box::new(adopted(*record)),
                    cancelled: errno == ECANCELED,
                });
            }
            (Difference::Missing(record), ENOENT) => {
                run.report.stale += 1;
                run.example(format_args!(
                    "{key}: {} is listed as started, but the MDT does not know it",
                    record.item.action
                ));
            }
            // The keepalive can still succeed: a purge that reached no copytool leaves the request in the
            // MDT's memory (Lustre `hsm_cancel_all_actions`).
            (Difference::Cancelled, 0 | ECANCELED) => {
                if let Some(handle) = handle {
                    run.report.dropped += 1;
                    run.example(format_args!(
                        "{key}: cancelled at the MDT; cancelling it in the coordinator"
                    ));
                    tracing::warn!(%key, "MDT lists the request as cancelled; cancelling it");
                    return Some(Decision::Cancel(handle));
                }
            }
            (_, 0 | ECANCELED) => run.report.alive += 1,
            (Difference::Ended | Difference::Cancelled, ENOENT) => {
                if let Some(handle) = handle.filter(|&handle| cx.table.at(handle).state != State::Running) {
                    run.report.dropped += 1;
                    run.example(format_args!("{key}: already completed at the MDT; dropped"));
                    tracing::warn!(%key, "MDT lists the request as completed; dropping it");
                    cx.counts.given_up += 1;
                    return Some(Decision::Drop(handle));
                }
            }
            (_, ENOENT) => {
                run.report.forgotten += 1;
                run.example(format_args!("{key}: unknown to the MDT"));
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

/// Converts a listed request into the item that the kernel pipe would have delivered.
fn adopted(Listed { item, truncated, .. }: Listed) -> ActionItem {
    let extra = if truncated { r#""hai_data_truncated":true"# } else { "" };
    let dfid = if item.action == Action::Restore { item.dfid } else { item.fid };
    ActionItem { timestamp: 0, extra: extra.into(), dfid, ..item }
}

/// Records a difference if the request should have been in the listing but was not.
fn check_unlisted(cx: &Context, run: &mut Run, handle: Handle) {
    let request = cx.table.at(handle);
    // Lost and bound requests are already being handled with the MDT.
    if matches!(request.state, State::Lost | State::Bound)
        || request.timestamp >= run.began
        || run.has_seen(handle)
    {
        return;
    }
    if run.listing.all_mdts || run.sequences.contains(&request.fid.seq) {
        run.found(request.key(), Difference::Unlisted);
    }
}
