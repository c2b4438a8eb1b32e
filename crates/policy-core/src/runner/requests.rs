//! Submits archive and remove requests as fast as the movers complete them.
//!
//! A file that is recorded as *skipped* or *failed* is tried again after a delay that doubles each time. The
//! delay of a *postponed* file does not grow. Only failures can stop the run.

use std::collections::BTreeMap;

use coordinatool_policy_api::file::HsmState;
use coordinatool_policy_api::rule::Blocked;

use super::results::StepResults;
use super::selection::{Candidate, fids_of};
use super::submitted::{RequestOutcome, SubmittedRequest};
use super::{Context, recheck};
use crate::Fid;
use crate::decision::Reason;
use crate::deleted::CopyState;
use crate::file::{ArchiveId, Attributes, Details};
use crate::hints::Hints;
use crate::policy::Action;
use crate::ports::{Load, Lookup, Request, RequestKind, Result};

/// The number of requests that one step submits.
pub(super) const BATCH_FILES: usize = 200;

/// The unfinished requests of a run.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// In the order of their submission.
    unfinished: Vec<SubmittedRequest>,
}

impl Requests {
    pub(super) fn is_empty(&self) -> bool {
        self.unfinished.is_empty()
    }

    /// Records the results of completed requests.
    pub(super) fn poll(&mut self, context: &Context<'_>, results: &mut StepResults<'_>) -> Result<()> {
        if self.is_empty() {
            return Ok(());
        }

        let now = context.ports.clock.now().mono;
        let fids: Vec<_> = self.unfinished.iter().map(|request| request.file.fid).collect();
        let daemon_states = context.ports.coordinator.requests(&fids)?;

        for (mut request, daemon_state) in std::mem::take(&mut self.unfinished).into_iter().zip(daemon_states)
        {
            let file = request.file;
            match request.update(daemon_state, now, || result_from_file(context, file.fid)) {
                Some(outcome) => record_result(context, &file, outcome, results)?,
                None => self.unfinished.push(request),
            }
        }
        Ok(())
    }

    /// Returns how many requests may be submitted now, at most `BATCH_FILES`. Zero means that the rule must
    /// wait for unfinished requests, which is normal. An error means that the rule is blocked, and the status
    /// shows the reason.
    pub(super) fn capacity(&self, context: &Context<'_>, load: &Load) -> std::result::Result<usize, Blocked> {
        let rule = context.decider.rule;
        if !load.dispatching {
            return Err(Blocked::NotDispatching);
        }
        if matches!(rule.action, Action::Archive { archive, .. } if load.is_paused(archive)) {
            return Err(Blocked::ArchivePaused);
        }

        // Requests go to the MDT, which delivers them to the HSM daemon. Check only the newest request to see
        // whether this delivery still works. An older request can be missing because the MDT has dropped it
        // as unnecessary.
        let now = context.ports.clock.now().mono;
        if self.unfinished.last().is_some_and(|newest| newest.is_delivery_overdue(now)) {
            return Err(Blocked::Undelivered);
        }

        // Queued restores need no lower limit, because the daemon dispatches them first.
        let capacity = rule.limits.parallel.saturating_sub(self.unfinished.len()).min(BATCH_FILES);

        match load.mdt_limit {
            Some(mdt_limit) => Ok(capacity.min(self.free_mdt_slots(context, load, mdt_limit)?)),
            None => Ok(capacity),
        }
    }

    /// Returns how many further requests of this rule fit into an MDT's `hsm.max_requests`.
    fn free_mdt_slots(
        &self,
        context: &Context<'_>,
        load: &Load,
        mdt_limit: u64,
    ) -> std::result::Result<usize, Blocked> {
        // Half of the MDT's slots stay free for restores.
        let free_slots = (mdt_limit / 2).max(1).saturating_sub(load.background_requests) as usize;
        if free_slots == 0 && self.is_empty() {
            return Err(Blocked::SlotsReserved);
        }

        // The daemon's count lacks the requests that the MDT has not yet delivered to it, so a rule cannot
        // see those of other rules. Each rule therefore takes only its share of the free slots.
        let rule_count = context.decider.policy.rules.iter().filter(|rule| rule.action.needs_mover()).count();
        let undelivered = self.unfinished.iter().filter(|request| !request.is_delivered()).count();
        let own_slots = free_slots.div_ceil(rule_count.max(1));
        Ok(own_slots.saturating_sub(undelivered))
    }

    /// Checks the candidates in Lustre, and submits a request for each one that is still eligible and has
    /// none yet.
    ///
    /// For a file that already has such a request, the run waits for that one. The copies of a remove rule
    /// are marked as `Removing` in the index before their requests are sent.
    pub(super) fn submit(
        &mut self,
        context: &Context<'_>,
        batch: &[Candidate],
        load: &Load,
        results: &mut StepResults<'_>,
    ) -> Result<()> {
        let ports = context.ports;

        // Query the daemon before Lustre. In the other order, an earlier request could complete between the
        // two queries. The MDT would then silently drop the new request as unnecessary, and the run would
        // wait for it.
        let fids = fids_of(batch);
        let mut daemon_states: BTreeMap<_, _> = fids.iter().zip(ports.coordinator.requests(&fids)?).collect();

        let requests = match &context.decider.rule.action {
            Action::Archive { archive, hints, .. } => {
                prepare_archive_requests(context, batch, *archive, hints, load, results)?
            }
            // Only archive and remove rules submit requests.
            _ => prepare_remove_requests(context, batch, results)?,
        };
        // The checks can take long, and another engine may have taken over meanwhile.
        ports.actions.confirm_still_active()?;

        // A pending request comes from a user or from before a restart. The run follows it as if it were its
        // own.
        let mut new_files = Vec::new();
        let mut new_requests = Vec::new();
        for (file, request) in requests {
            let daemon_state = daemon_states.remove(&file.fid).unwrap_or_default();
            if daemon_state.is_pending(request.kind) {
                self.unfinished.push(SubmittedRequest::new(
                    file,
                    request.kind,
                    daemon_state,
                    ports.clock.now().mono,
                ));
            } else {
                new_files.push((file, daemon_state));
                new_requests.push(request);
            }
        }

        // Submit the new requests. Store the daemon's earlier state with each one, so that the result of an
        // older request is not mistaken for the result of the new one.
        let submissions = ports.actions.submit(&new_requests);
        let now = ports.clock.now().mono;
        for ((file, daemon_state), submission) in new_files.into_iter().zip(submissions) {
            match submission {
                Ok(()) => self.unfinished.push(SubmittedRequest::new(
                    file,
                    request_kind(context),
                    daemon_state,
                    now,
                )),
                Err(error) => results.fail(&file, error),
            }
        }
        Ok(())
    }
}

/// Checks the candidates of an archive rule, and builds a request for each one that passes.
///
/// A file that may already have a copy stays in its archive, so `rule_archive` applies only to the others. A
/// file whose copy is lost is marked as dirty here, because the MDT would otherwise ignore the request.
fn prepare_archive_requests(
    context: &Context<'_>,
    batch: &[Candidate],
    rule_archive: ArchiveId,
    hints: &Hints,
    load: &Load,
    results: &mut StepResults<'_>,
) -> Result<Vec<(Candidate, Request)>> {
    let mut requests = Vec::new();
    for (candidate, file) in recheck::eligible_living_files(context, batch, results)? {
        // The MDT refuses another archive id for a file that has a copy (`mdt_hsm_is_action_compat`).
        let hsm = file.attributes.hsm;
        let archive = if hsm.may_have_copy() { hsm.archive } else { rule_archive };
        if load.is_paused(archive) {
            results.postpone(&candidate, Blocked::ArchivePaused);
            continue;
        }

        let rendered_hints = hints.render(&file);
        let marked = mark_dirty_if_lost(context, &file);
        match (rendered_hints, marked) {
            (Ok(data), Ok(())) => {
                let request = Request { kind: RequestKind::Archive, fid: file.fid, archive, data };
                requests.push((candidate, request));
            }
            (Err(error), _) => results.fail(&candidate, error),
            (_, Err(error)) => results.fail(&candidate, error),
        }
    }
    Ok(requests)
}

/// Checks the candidates of a remove rule, and builds a request for each one that passes. A recovered file
/// without a copy of its own is done at once.
fn prepare_remove_requests(
    context: &Context<'_>,
    batch: &[Candidate],
    results: &mut StepResults<'_>,
) -> Result<Vec<(Candidate, Request)>> {
    let mut requests = Vec::new();
    let mut unreadable_archives = Vec::new();
    for (candidate, file) in recheck::mark_copies_for_removal(context, batch, results)? {
        let archive = file.attributes.hsm.archive;

        // A recovered file may have no copy except the old one that its origin xattr names. A remove request
        // would then fail, because the mover cannot read the xattrs of a deleted file. The search gets empty
        // attributes, so that it finds only the copies under the file's own FID.
        if file.attributes.origin().is_some() && !unreadable_archives.contains(&archive) {
            match context.ports.archives.find(file.fid, archive, &Attributes::default()) {
                Ok(None) => {
                    record_result(context, &candidate, RequestOutcome::Succeeded, results)?;
                    continue;
                }
                Ok(Some(_)) => {}
                // The engine cannot read this archive, but the movers may be able to, so the request is still
                // sent. Do not search the archive again, because each search could wait for a timeout.
                Err(_) => unreadable_archives.push(archive),
            }
        }

        requests.push((
            candidate,
            Request { kind: RequestKind::Remove, fid: file.fid, archive, data: Vec::new() },
        ));
    }
    Ok(requests)
}

fn record_result(
    context: &Context<'_>,
    file: &Candidate,
    outcome: RequestOutcome,
    results: &mut StepResults<'_>,
) -> Result<()> {
    // Without its copy, a deleted file no longer needs its record.
    if outcome == RequestOutcome::Succeeded && request_kind(context) == RequestKind::Remove {
        context.ports.index.drop_record_if_copy_state_is(file.fid, CopyState::Removing)?;
    }

    match outcome {
        RequestOutcome::Succeeded => results.done(file),
        RequestOutcome::Failed(error) => results.fail(file, error),
        RequestOutcome::FileDeleted => results.skip(file, Reason::Deleted),
        RequestOutcome::ResultLost => {
            results.postpone(file, "the HSM daemon has no record of the request's result")
        }
        RequestOutcome::NeverDelivered => {
            results.fail(file, "the MDT has not delivered the request to the HSM daemon")
        }
    }
    Ok(())
}

/// The MDT ignores the archive request of a file whose copy is lost, unless it is dirty
/// (`hsm_action_is_needed`).
fn mark_dirty_if_lost(context: &Context<'_>, file: &Details) -> Result<()> {
    if file.attributes.hsm.state() == HsmState::Lost { context.mark_dirty(file.fid) } else { Ok(()) }
}

fn request_kind(context: &Context<'_>) -> RequestKind {
    match context.decider.rule.action {
        Action::Remove { .. } => RequestKind::Remove,
        _ => RequestKind::Archive,
    }
}

/// Derives the result of a request from the file's state in Lustre, if that is possible. The file of a remove
/// request no longer exists.
fn result_from_file(context: &Context<'_>, fid: Fid) -> Option<RequestOutcome> {
    if request_kind(context) == RequestKind::Remove {
        return None;
    }
    match context.ports.file_system.look_up(&[fid]).pop()? {
        Ok(Lookup::Found(entry)) => {
            if entry.attributes.hsm.has_current_copy() {
                Some(RequestOutcome::Succeeded)
            } else {
                None
            }
        }
        Ok(Lookup::Gone) => Some(RequestOutcome::FileDeleted),
        Ok(Lookup::Unlinked | Lookup::Internal) | Err(_) => None,
    }
}
