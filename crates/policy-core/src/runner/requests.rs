//! Submits archive and remove requests as fast as the movers complete them.
//!
//! A file that is recorded as *skipped* or *failed* is tried again after a delay that doubles each time. The
//! delay of a *postponed* file does not grow. Only failures can stop the run.

use std::collections::BTreeMap;

use coordinatool_policy_api::file::HsmState;
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::rule::Blocked;
use lustreapi_sys::abi::HS_ARCHIVED;

use super::candidates_by_mdt::CandidatesByMdt;
use super::results::StepResults;
use super::selection::{Candidate, fids_of};
use super::submitted::{RequestOutcome, SubmittedRequest};
use super::{Context, recheck};
use crate::decision::Reason;
use crate::deleted::CopyState;
use crate::file::{ArchiveId, Attributes, Details};
use crate::hints::{self, Hints};
use crate::policy::{Action, Scope};
use crate::ports::{Load, Lookup, Request, RequestKind, Result, StoredCopy};
use crate::{Fid, undelete};

/// The number of requests that one step submits to one MDT.
pub(super) const BATCH_FILES: usize = 200;
/// A damaged copy fails one search. After this many in a row, the archive is down, and each could wait for a timeout.
const MAX_FAILED_SEARCHES: u32 = 3;

/// The unfinished requests of a run.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// For each MDT, in the order of their submission.
    unfinished: BTreeMap<MdtIndex, Vec<SubmittedRequest>>,
    /// The requests that the daemon had at each of the last two polls. A [`Load`] from between them counts these.
    in_daemon: BTreeMap<MdtIndex, u64>,
}

impl Requests {
    pub(super) fn is_empty(&self) -> bool {
        self.unfinished.values().all(Vec::is_empty)
    }

    /// Records the results of completed requests.
    pub(super) fn poll(&mut self, context: &Context<'_>, results: &mut StepResults<'_>) -> Result<()> {
        self.in_daemon.clear();
        if self.is_empty() {
            return Ok(());
        }

        let now = context.ports.clock.now().mono;
        let fids: Vec<_> = self.unfinished.values().flatten().map(|request| request.file.fid).collect();
        let mut daemon_states = context.ports.coordinator.requests(&fids)?.into_iter();

        for (mdt, unfinished) in &mut self.unfinished {
            for (mut request, daemon_state) in std::mem::take(unfinished).into_iter().zip(&mut daemon_states)
            {
                if request.is_delivered() && daemon_state.is_pending(request_kind(context)) {
                    *self.in_daemon.entry(*mdt).or_default() += 1;
                }

                let file = request.file;
                match request.update(daemon_state, now, || result_from_file(context, file.fid)) {
                    Some(outcome) => record_result(context, &file, outcome, results)?,
                    None => unfinished.push(request),
                }
            }
        }
        Ok(())
    }

    /// Returns how many requests may be submitted to each of `mdts` now, at most `BATCH_FILES`. Zero means that the
    /// rule must wait for unfinished requests, which is normal. An error means that the rule is blocked on all of
    /// them, and the status shows the reason. `load` must be from just before the last poll.
    pub(super) fn capacities(
        &self,
        context: &Context<'_>,
        load: &Load,
        mdts: &[MdtIndex],
    ) -> std::result::Result<Vec<usize>, Blocked> {
        let rule = context.decider.rule;
        if !load.dispatching {
            return Err(Blocked::NotDispatching);
        }
        if matches!(rule.action, Action::Archive { archive, .. } if load.refuses_copies(archive)) {
            return Err(Blocked::ArchivePaused);
        }

        let capacities: Vec<_> = mdts.iter().map(|mdt| self.capacity(context, load, *mdt)).collect();
        if let Some(Err(blocked)) = capacities.first()
            && capacities.iter().all(std::result::Result::is_err)
        {
            return Err(blocked.clone());
        }
        let mut capacities: Vec<_> = capacities.into_iter().map(|capacity| capacity.unwrap_or(0)).collect();

        if rule.limits.parallel_scope == Scope::Total {
            let unfinished: Vec<_> = mdts.iter().map(|mdt| self.on(*mdt).len()).collect();
            let free = rule.limits.parallel.saturating_sub(self.unfinished.values().map(Vec::len).sum());
            capacities = share(free, &capacities, &unfinished);
        }
        Ok(capacities)
    }

    fn on(&self, mdt: MdtIndex) -> &[SubmittedRequest] {
        self.unfinished.get(&mdt).map_or(&[], Vec::as_slice)
    }

    fn capacity(
        &self,
        context: &Context<'_>,
        load: &Load,
        mdt: MdtIndex,
    ) -> std::result::Result<usize, Blocked> {
        // Requests go to the MDT, which delivers them to the HSM daemon. Check only the newest request to see
        // whether this delivery still works. An older request can be missing because the MDT has dropped it
        // as unnecessary.
        let now = context.ports.clock.now().mono;
        if self.on(mdt).last().is_some_and(|newest| newest.is_delivery_overdue(now)) {
            return Err(Blocked::Undelivered);
        }

        // Queued restores need no lower limit, because the daemon dispatches them first.
        let capacity =
            context.decider.rule.limits.parallel.saturating_sub(self.on(mdt).len()).min(BATCH_FILES);

        match load.mdt_limit {
            Some(mdt_limit) => Ok(capacity.min(self.free_mdt_slots(context, load, mdt, mdt_limit)?)),
            None => Ok(capacity),
        }
    }

    /// Returns how many further requests of this rule fit into an MDT's `hsm.max_requests`.
    fn free_mdt_slots(
        &self,
        context: &Context<'_>,
        load: &Load,
        mdt: MdtIndex,
        mdt_limit: u64,
    ) -> std::result::Result<usize, Blocked> {
        // The daemon counts all MDTs together. Any request may be on this one, unless the run knows better.
        let elsewhere =
            self.in_daemon.iter().filter(|(other, _)| **other != mdt).map(|(_, count)| count).sum();
        let occupied = load.background_requests.saturating_sub(elsewhere);

        // Half of the MDT's slots stay free for restores.
        let free_slots = (mdt_limit / 2).max(1).saturating_sub(occupied) as usize;
        if free_slots == 0 && self.is_empty() {
            return Err(Blocked::SlotsReserved);
        }

        // The daemon's count lacks the requests that the MDT has not yet delivered to it, so a rule cannot
        // see those of other rules. Each rule therefore takes only its share of the free slots.
        let rule_count = context.decider.policy.rules.iter().filter(|rule| rule.action.needs_mover()).count();
        let counted = self.in_daemon.get(&mdt).copied().unwrap_or(0) as usize;
        let own_slots = free_slots.div_ceil(rule_count.max(1));
        Ok(own_slots.saturating_sub(self.on(mdt).len().saturating_sub(counted)))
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
        mdts: &CandidatesByMdt,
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
                let request = SubmittedRequest::new(file, request.kind, daemon_state, ports.clock.now().mono);
                self.unfinished.entry(mdts.of(file.fid)).or_default().push(request);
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
                Ok(()) => {
                    let request = SubmittedRequest::new(file, request_kind(context), daemon_state, now);
                    self.unfinished.entry(mdts.of(file.fid)).or_default().push(request);
                }
                Err(error) => results.fail(&file, error),
            }
        }
        Ok(())
    }
}

/// Divides `free` requests among the MDTs. The one with the fewest unfinished requests gets the next, so that a slow MDT
/// cannot collect them all.
fn share(free: usize, capacities: &[usize], unfinished: &[usize]) -> Vec<usize> {
    let mut shares = vec![0; capacities.len()];
    for _ in 0..free {
        let with_room = (0..shares.len()).filter(|mdt| shares[*mdt] < capacities[*mdt]);
        let Some(next) = with_room.min_by_key(|mdt| unfinished[*mdt] + shares[*mdt]) else { break };
        shares[next] += 1;
    }
    shares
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
        if load.refuses_copies(archive) {
            results.postpone(&candidate, Blocked::ArchivePaused);
            continue;
        }

        let rendered_hints = hints.render(&file);
        let marked = mark_dirty_if_lost(context, &file);
        match (rendered_hints, marked) {
            (Ok(mut data), Ok(())) => {
                if let Some(hint) = context.ports.archives.verification_hint(archive, file.attributes.size) {
                    hints::append_if_it_fits(&mut data, hint);
                }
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
    let mut failures_in_a_row = BTreeMap::new();
    for (candidate, file) in recheck::mark_copies_for_removal(context, batch, results)? {
        let mut archive = file.attributes.hsm.archive;

        // A recovered file may have no copy except the old one that its origin xattr names. A remove request
        // would then fail, because the mover cannot read the xattrs of a deleted file. The search gets empty
        // attributes, so that it finds only the copies under the file's own FID.
        //
        // The copy under the FID of a file that was never archived may be that of an earlier file, which must stay.
        let is_recovered = file.attributes.origin().is_some();
        let failures = failures_in_a_row.entry(archive).or_insert(0);
        if (is_recovered || !file.attributes.hsm.has(HS_ARCHIVED)) && *failures < MAX_FAILED_SEARCHES {
            let found = context.ports.archives.find(file.fid, archive, &Attributes::default());
            *failures = if found.is_ok() { 0 } else { *failures + 1 };
            match found {
                Ok(copy) if copy.map_or(is_recovered, |copy| undelete::predates(copy, &file)) => {
                    record_result(context, &candidate, RequestOutcome::Succeeded, results)?;
                    continue;
                }
                Ok(copy) if archive == ArchiveId::UNSPECIFIED => archive = archive_of_copy(context, copy),
                // If the engine cannot read this archive, the movers may be able to, so the request is still sent.
                Ok(_) | Err(_) => {}
            }
        }

        requests.push((
            candidate,
            Request { kind: RequestKind::Remove, fid: file.fid, archive, data: Vec::new() },
        ));
    }
    Ok(requests)
}

/// Chooses the archive for a file that was deleted before the indexer could read its archive id. `found` is the result
/// of a search in all destinations.
///
/// A remove request without an id can go to a mover of another archive, which finds no copy and reports success.
fn archive_of_copy(context: &Context<'_>, found: Option<StoredCopy>) -> ArchiveId {
    if let Some(copy) = found {
        return copy.archive;
    }

    // The search cannot see the archives without a destination. The rules' conditions must not choose among several of
    // them, because the record's attributes are outdated too.
    let archives = context.decider.policy.rules.iter().filter_map(|rule| match rule.action {
        Action::Archive { archive, .. } => Some(archive),
        _ => None,
    });
    only_archive(archives.filter(|archive| !context.ports.archives.has_destination(*archive)))
}

/// Returns the archive on which all `archives` agree, or else no archive.
fn only_archive(mut archives: impl Iterator<Item = ArchiveId>) -> ArchiveId {
    match archives.next() {
        Some(first) if archives.all(|other| other == first) => first,
        _ => ArchiveId::UNSPECIFIED,
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remove_request_names_an_archive_only_if_no_other_is_possible() {
        let cases: [(&[u32], u32); 5] = [(&[], 0), (&[2], 2), (&[2, 2], 2), (&[2, 3], 0), (&[2, 0], 0)];
        for (possible, expected) in cases {
            assert_eq!(
                only_archive(possible.iter().copied().map(ArchiveId)),
                ArchiveId(expected),
                "{possible:?}"
            );
        }
    }

    #[test]
    fn a_total_limit_goes_to_the_mdts_with_the_fewest_requests() {
        assert_eq!(share(6, &[9, 9, 9], &[4, 0, 0]), [0, 3, 3]);
        assert_eq!(share(6, &[9, 1, 0], &[4, 0, 0]), [5, 1, 0]);
        assert_eq!(share(6, &[1, 1], &[0, 0]), [1, 1]);
    }
}
