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

use coordinatool_hsm_protocol::action::{Action, RequestKey};
use coordinatool_hsm_protocol::errno::{ECANCELED, ENOENT};
use coordinatool_hsm_protocol::reconcile::{Adopt, Listed, ListedStatus, Listing, Reconcile, Reconciled};

use super::queries::{MdtReply, OpenQueries};
use super::undelivered::Undelivered;
use super::{Decision, Mdt};
use crate::adoption::adopted;
use crate::context::Context;
use crate::effect::{Effect, Effects};
use crate::ids::{Handle, Id};
use crate::operator::{CommandError, OperatorCommandId, OperatorReply};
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
    /// Sending a keepalive for each difference.
    Verifying,
}

/// A difference between the listing and the coordinator's state.
#[derive(Debug)]
enum Difference {
    /// The request is listed as started, but the coordinator does not know it.
    OnlyAtMdt(Box<Listed>),
    /// The coordinator has the request, but it is not listed.
    Unlisted,
    /// The coordinator has the request, but it is listed as completed.
    ListedAsCompleted,
    /// The coordinator has the request, but it is listed as cancelled.
    ListedAsCancelled,
}

#[derive(Debug)]
pub(crate) struct Reconciliation {
    command_id: OperatorCommandId,
    listing: Listing,
    phase: Phase,
    /// Requests with a later timestamp are not expected in the listing.
    started_at: i64,
    report: Reconciled,
    /// Counts of the requests that the MDTs have not sent to a copytool yet.
    undelivered: Undelivered,
    /// A bitmap of the handles of listed requests.
    listed_handles: Vec<u64>,
    /// The FID sequences in the listing, which show the MDTs that it covers.
    listed_sequences: BTreeSet<u64>,
    differences: VecDeque<(RequestKey, Difference)>,
    /// The differences that are being verified.
    open_queries: OpenQueries<RequestKey, Difference>,
}

impl Reconciliation {
    fn mark_listed(&mut self, handle: Handle) {
        let at = handle.index() / 64;
        if self.listed_handles.len() <= at {
            self.listed_handles.resize(at + 1, 0);
        }
        self.listed_handles[at] |= 1 << (handle.index() % 64);
    }

    fn is_listed(&self, handle: Handle) -> bool {
        self.listed_handles
            .get(handle.index() / 64)
            .is_some_and(|bits| bits & (1 << (handle.index() % 64)) != 0)
    }

    fn add_difference(&mut self, key: RequestKey, difference: Difference) {
        if self.differences.len() < MAX_DIFFERENCES {
            self.differences.push_back((key, difference));
        } else {
            self.report.left += 1;
        }
    }

    /// Records a request that the MDT has sent to a copytool and that the coordinator does not have.
    fn consider_adopting(&mut self, record: Listed) {
        let key = record.item.key();
        match &self.listing.adopt {
            Adopt::Nothing => {
                self.report.left += 1;
                let action = record.item.action;
                self.add_example(format_args!(
                    "{key}: {action} is started at the MDT but unknown to the coordinator"
                ));
            }
            // Another copytool may be running the request.
            Adopt::Agent(ours) if !record.agent.is_empty() && record.agent != *ours => {
                self.report.elsewhere += 1
            }
            _ => self.add_difference(key, Difference::OnlyAtMdt(Box::new(record))),
        }
    }

    fn add_example(&mut self, what: std::fmt::Arguments<'_>) {
        if self.report.examples.len() < MAX_EXAMPLES {
            self.report.examples.push(what.to_string());
        }
    }
}

impl Mdt {
    /// Handles one step of reading an MDT's listing of its requests, which is to be compared with the table.
    ///
    /// After the last step, `reconcile_slice` continues the reconciliation and
    /// sends the reply.
    pub(crate) fn read_listing(
        &mut self,
        cx: &Context,
        command_id: OperatorCommandId,
        step: Reconcile,
        effects: &mut Effects,
    ) {
        if let Reconcile::Begin(listing) = step {
            return self.begin_reconciling(cx, command_id, listing, effects);
        }

        // Ignore the steps of a listing that was refused or replaced.
        let reading =
            self.reconciling.take_if(|run| run.command_id == command_id && run.phase == Phase::Reading);
        let Some(mut run) = reading else { return };

        match step {
            // This step was handled above.
            Reconcile::Begin(_) => {}
            Reconcile::Part(records) => {
                for record in records {
                    self.compare_listed(cx, &mut run, record);
                }
            }
            Reconcile::Elsewhere(of_other_file_systems) => {
                run.report.listed += of_other_file_systems;
                run.report.other_file_systems += of_other_file_systems;
            }
            Reconcile::End => run.phase = Phase::Comparing(Cursor::default()),
            Reconcile::Abort(reason) => {
                tracing::warn!(
                    source = run.listing.source,
                    reason,
                    "reconciliation aborted: the MDT's request listing is incomplete"
                );
                // The reconciliation `run` was taken out of `self` and is not put back, so it ends here.
                return refuse(command_id, CommandError::ListingAborted(reason), effects);
            }
        }
        self.reconciling = Some(run);
    }

    /// Starts a reconciliation. Only one runs at a time. An earlier one that is still reading its listing is
    /// replaced, and its command fails. If the earlier listing is already complete, the new command fails
    /// instead.
    fn begin_reconciling(
        &mut self,
        cx: &Context,
        command_id: OperatorCommandId,
        listing: Listing,
        effects: &mut Effects,
    ) {
        match self.reconciling.take() {
            Some(run) if run.phase != Phase::Reading => {
                refuse(command_id, CommandError::ListingInProgress(run.listing.source.clone()), effects);
                self.reconciling = Some(run);
                return;
            }
            Some(run) => refuse(run.command_id, CommandError::ListingReplaced, effects),
            None => {}
        }

        let report = Reconciled { source: listing.source.clone(), ..Reconciled::default() };
        self.reconciling = Some(Box::new(Reconciliation {
            command_id,
            listing,
            phase: Phase::Reading,
            started_at: cx.now.wall.0,
            report,
            undelivered: Undelivered::default(),
            listed_handles: Vec::new(),
            listed_sequences: BTreeSet::new(),
            differences: VecDeque::new(),
            open_queries: OpenQueries::default(),
        }));
    }

    /// Compares one listed request with the table, and records the result in `run`.
    ///
    /// Differences are only collected here. `reconcile_slice` verifies them before anything changes.
    fn compare_listed(&self, cx: &Context, run: &mut Reconciliation, record: Listed) {
        let key = record.item.key();
        run.report.listed += 1;
        run.listed_sequences.insert(key.fid.seq);

        // Skip the listed cancels. The keepalive for the cancelled request reveals the cancel.
        if record.item.action == Action::Cancel {
            return;
        }
        if let Some(handle) = cx.table.find(key) {
            return compare_known(cx, run, handle, &record);
        }

        // The coordinator does not have the request. The request may have completed since the listing was
        // made.
        match record.status {
            ListedStatus::Cancelled | ListedStatus::Ended => {}
            // The MDT has not delivered the request yet. It is only counted, for the status.
            ListedStatus::Waiting => {
                run.report.waiting += 1;
                if !self.has_completed(key) {
                    run.undelivered.add(key, record.item.action);
                }
            }
            // The MDT has sent the request to a copytool, so the daemon may have lost it.
            ListedStatus::Started | ListedStatus::Cancelling => {
                if !self.has_completed(key) && !self.pending_completions.contains(&key) {
                    run.consider_adopting(record);
                }
            }
        }
    }

    /// Removes a request that has just arrived from the counts of undelivered requests.
    pub(super) fn count_delivery(&mut self, cx: &Context, handle: Handle) {
        let request = cx.table.at(handle);
        let key = request.key();
        let action = request.kind.action();
        self.waiting_at_mdts.delivered(key, action);
        if let Some(run) = &mut self.reconciling {
            run.undelivered.delivered(key, action);
        }
    }

    /// Continues a reconciliation whose listing is complete.
    ///
    /// `budget` limits only the scan of the table. The keepalives are limited to `MAX_UNANSWERED` at a time.
    /// When the last one has been answered, this updates the counts of requests that wait at the MDTs, sends
    /// the reply to the command, and ends the reconciliation.
    pub(crate) fn reconcile_slice(&mut self, cx: &mut Context, budget: &mut usize, effects: &mut Effects) {
        let Some(mut run) = self.reconciling.take_if(|run| run.phase != Phase::Reading) else {
            return;
        };

        // Find the requests that the listing lacks.
        if let Phase::Comparing(mut cursor) = run.phase {
            while let Some(handle) = cursor.next(&cx.table, budget) {
                add_difference_if_unlisted(cx, &mut run, handle);
            }
            run.phase = cursor.unless_finished(&cx.table).map_or(Phase::Verifying, Phase::Comparing);
        }

        // The listing is older than the table, so verify each difference with a keepalive.
        if run.phase == Phase::Verifying {
            while run.open_queries.len() < MAX_UNANSWERED
                && let Some((key, difference)) = run.differences.pop_front()
            {
                let number = run.open_queries.open(&mut cx.table, key, difference);
                effects.call_mdt(self.reused_cookies.keepalive(cx, key, number));
            }

            // All differences are verified.
            if run.open_queries.len() == 0 {
                self.waiting_at_mdts = std::mem::take(&mut run.undelivered);
                send_report(*run, effects);
                return;
            }
        }
        self.reconciling = Some(run);
    }

    /// Handles the reply to a keepalive that verifies a difference. Returns `None` if the normal keepalive
    /// handling should process the reply too.
    pub(super) fn reconcile_answered(&mut self, cx: &mut Context, reply: MdtReply<i32>) -> Option<Decision> {
        let MdtReply { key, number, value: errno } = reply;
        let run = self.reconciling.as_mut()?;
        let difference = run.open_queries.take(&key, number)?;

        match errno {
            0 | ECANCELED => resolve_known_at_mdt(cx, run, key, difference, errno),
            ENOENT => resolve_unknown_at_mdt(cx, run, key, difference),
            _ => {
                run.report.undecided += 1;
                None
            }
        }
    }
}

/// Acts on a difference between the listing and the table, after a keepalive has shown that the MDT still has
/// the request. `errno` is ECANCELED if a user has cancelled it.
///
/// Returns `None` if the reconciliation takes no action. The reply is then handled like that of any
/// keepalive.
fn resolve_known_at_mdt(
    cx: &mut Context,
    run: &mut Reconciliation,
    key: RequestKey,
    difference: Difference,
    errno: i32,
) -> Option<Decision> {
    let handle = cx.table.find(key);
    match difference {
        // Check the table again, because the request may have arrived since it was listed.
        Difference::OnlyAtMdt(record) if handle.is_none() => {
            let action = record.item.action;
            run.report.adopted += 1;
            run.add_example(format_args!("{key}: {action} was unknown to the coordinator; adopted"));
            tracing::warn!(%key, %action, "adopting an unknown request that the MDT lists as started");
            cx.counts.adopted += 1;
            Some(Decision::Adopt { item: Box::new(adopted(*record)), cancelled: errno == ECANCELED })
        }

        // Trust the listing even if the keepalive has succeeded: a purge that reached no copytool leaves the
        // request in the MDT's memory (Lustre `hsm_cancel_all_actions`).
        Difference::ListedAsCancelled => {
            let handle = handle?;
            run.report.dropped += 1;
            run.add_example(format_args!("{key}: cancelled at the MDT; cancelling it in the coordinator"));
            tracing::warn!(%key, "MDT lists the request as cancelled; cancelling it");
            Some(Decision::Cancel(handle))
        }

        // The listing was outdated: both the MDT and the coordinator have the request.
        Difference::OnlyAtMdt(_) | Difference::Unlisted | Difference::ListedAsCompleted => {
            run.report.alive += 1;
            None
        }
    }
}

/// Acts on a difference between the listing and the table, after a keepalive has shown that the MDT does not
/// have the request.
///
/// Returns `None` if the reconciliation takes no action. The reply is then handled like that of any
/// keepalive.
fn resolve_unknown_at_mdt(
    cx: &mut Context,
    run: &mut Reconciliation,
    key: RequestKey,
    difference: Difference,
) -> Option<Decision> {
    match difference {
        // The request has completed since it was listed, or predates a restart of the MDT. There is nothing
        // to adopt.
        Difference::OnlyAtMdt(record) => {
            let action = record.item.action;
            run.report.stale += 1;
            run.add_example(format_args!(
                "{key}: {action} is listed as started, but the MDT does not know it"
            ));
            None
        }

        // A running request stays with its mover until that mover sends `done`.
        Difference::ListedAsCompleted | Difference::ListedAsCancelled => {
            let handle = cx.table.find(key).filter(|&handle| cx.table.at(handle).state != State::Running)?;
            run.report.dropped += 1;
            run.add_example(format_args!("{key}: already completed at the MDT; dropped"));
            tracing::warn!(%key, "MDT lists the request as completed; dropping it");
            cx.counts.given_up += 1;
            Some(Decision::Drop(handle))
        }

        // The normal handling of the keepalive investigates whether to resubmit the request.
        Difference::Unlisted => {
            run.report.forgotten += 1;
            run.add_example(format_args!("{key}: unknown to the MDT"));
            None
        }
    }
}

fn refuse(command_id: OperatorCommandId, error: CommandError, effects: &mut Effects) {
    effects.visible.push(Effect::Operator { ask: command_id, reply: error.into() });
}

fn send_report(run: Reconciliation, effects: &mut Effects) {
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
    effects.visible.push(Effect::Operator { ask: run.command_id, reply });
}

/// Compares a listed request with the coordinator's request of the same key.
fn compare_known(cx: &Context, run: &mut Reconciliation, handle: Handle, record: &Listed) {
    let key = record.item.key();
    run.mark_listed(handle);
    run.report.known += 1;

    let action = cx.table.at(handle).kind.action();
    let archive_id = cx.table.archive_id(handle);
    if action != record.item.action || archive_id != record.item.archive_id {
        run.report.different += 1;
        run.add_example(format_args!(
            "{key}: the coordinator has {action} for archive {archive_id}, but the MDT lists {} for archive \
             {}",
            record.item.action, record.item.archive_id
        ));
    }

    match record.status {
        ListedStatus::Waiting | ListedStatus::Started => {}
        ListedStatus::Cancelling | ListedStatus::Cancelled => {
            run.add_difference(key, Difference::ListedAsCancelled)
        }
        ListedStatus::Ended => run.add_difference(key, Difference::ListedAsCompleted),
    }
}

/// Records a difference if the request should have been in the listing but was not.
fn add_difference_if_unlisted(cx: &Context, run: &mut Reconciliation, handle: Handle) {
    let request = cx.table.at(handle);
    // Other code already queries the MDT about a request that is under investigation, and about a restore
    // that is bound to a lost mover.
    if matches!(request.state, State::Investigating | State::BoundToLostMover)
        || request.timestamp >= run.started_at
        || run.is_listed(handle)
    {
        return;
    }
    if run.listing.all_mdts || run.listed_sequences.contains(&request.fid.seq) {
        run.add_difference(request.key(), Difference::Unlisted);
    }
}
