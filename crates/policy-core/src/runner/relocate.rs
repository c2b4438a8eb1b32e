//! Adds, resyncs and drops mirrors, and migrates files.
//!
//! A file that is recorded as *skipped* or *failed* is tried again after a delay that doubles each time. The
//! delay of a *postponed* file does not grow. Only failures can stop the run.

use super::Context;
use super::results::StepResults;
use super::selection::Candidate;
use super::space_to_free::SpaceToFree;
use crate::Fid;
use crate::decision::Reason;
use crate::evacuation::destinations;
use crate::file::Details;
use crate::layout::Layout;
use crate::placement::{can_drop, next_operation};
use crate::policy::Action;
use crate::ports::{Lookup, Operation, Outcome, Result};

/// Performs one operation per file. Returns the files that it has changed, with their attributes from before
/// the operation. A file that needs several operations gets the next one in the next run.
pub(super) fn relocate(
    context: &Context<'_>,
    files: Vec<(Candidate, Details)>,
    space_to_free: Option<&SpaceToFree>,
    results: &mut StepResults<'_>,
) -> Result<Vec<Details>> {
    let Plan { files, operations } = plan_operations(context, files, space_to_free, results)?;
    let outcomes = context.perform(&operations)?;

    // Some versions of `lfs` exit with 0 after a failure, so the layouts are read again.
    let fids: Vec<_> = operations.iter().map(|(fid, _)| *fid).collect();
    let lookups = context.ports.file_system.look_up(&fids);

    let mut changed = Vec::new();
    for (((candidate, before), outcome), lookup) in files.into_iter().zip(outcomes).zip(lookups) {
        match (outcome, lookup) {
            // A deletion explains any error of `lfs`, and must not count as a failure of the rule.
            (_, Ok(Lookup::Gone | Lookup::Unlinked | Lookup::Internal)) => {
                results.skip(&candidate, Reason::Deleted);
            }
            (Err(error), _) | (_, Err(error)) => results.fail(&candidate, error),
            (Ok(Outcome::InUse), _) => results.skip(&candidate, "the file is in use"),
            (Ok(Outcome::Done), Ok(Lookup::Found(after)))
                if after.attributes.layout != before.attributes.layout =>
            {
                results.done(&candidate);
                changed.push(before);
            }
            // `lfs` has succeeded but the layout is the same, or the operation was not permitted.
            _ => results.fail(&candidate, "`lfs` did not change the file's layout"),
        }
    }
    Ok(changed)
}

/// The files that need an operation, and their operations in the same order.
#[derive(Default)]
struct Plan {
    files: Vec<(Candidate, Details)>,
    operations: Vec<(Fid, Operation)>,
}

/// Chooses the next operation for each file. Dropping a mirror is postponed unless another mirror is in sync
/// and on healthy OSTs. A file that must leave an OST fails if its pool has no other healthy one.
///
/// The caller has already skipped the files that need no operation or have an unknown layout, so these need
/// no entry in `results`.
fn plan_operations(
    context: &Context<'_>,
    files: Vec<(Candidate, Details)>,
    space_to_free: Option<&SpaceToFree>,
    results: &mut StepResults<'_>,
) -> Result<Plan> {
    // The health of the OSTs matters only for dropping a mirror, which only a destructive rule does, and for
    // choosing the destinations of an evacuation.
    let action = &context.decider.rule.action;
    let needs_osts = action.is_destructive() || matches!(action, Action::Evacuate { .. });
    let mut osts = if needs_osts { context.ports.file_system.osts()? } else { Vec::new() };
    // `can_drop` uses a binary search.
    osts.sort_unstable_by_key(|ost| ost.index);

    let mut plan = Plan::default();
    for (candidate, file) in files {
        let Some(layout) = &file.attributes.layout else { continue };
        let mut operation = choose_operation(action, layout, space_to_free);
        if let (Action::Evacuate { osts: leaving, .. }, Some(Operation::Evacuate { destinations: chosen })) =
            (action, &mut operation)
        {
            let seed = (file.fid.seq, file.fid.oid, candidate.attempts);
            *chosen = destinations(&layout.mirrors[0], leaving, &osts, seed);
        }

        match operation {
            // The mirror may hold the only readable version of the data.
            Some(Operation::DropMirror(id)) if !can_drop(layout, id, &osts) => {
                results.postpone(&candidate, "no other mirror is fresh and on healthy OSTs");
            }
            Some(Operation::Evacuate { destinations }) if destinations.is_empty() => {
                results.fail(&candidate, "the file's pool has no other healthy OST with free space");
            }
            Some(operation) => {
                plan.operations.push((file.fid, operation));
                plan.files.push((candidate, file));
            }
            None => {}
        }
    }
    Ok(plan)
}

/// Of several surplus mirrors, a watermark rule must drop one that is on a full OST.
fn choose_operation(
    action: &Action,
    layout: &Layout,
    space_to_free: Option<&SpaceToFree>,
) -> Option<Operation> {
    match (action, space_to_free) {
        (Action::Mirror { .. }, Some(space_to_free)) => {
            space_to_free.mirror_to_drop(layout).map(|mirror| Operation::DropMirror(mirror.id))
        }
        _ => next_operation(action, layout),
    }
}
