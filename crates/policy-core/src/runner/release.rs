//! Releases files. Lustre itself checks that the data has not changed since it was archived, but it checks
//! neither the copy nor pending remove requests (`mdt_hsm_release`).

use std::time::Duration;

use super::results::StepResults;
use super::selection::Candidate;
use super::{Context, recheck, second_check};
use crate::decision::obstacle;
use crate::documents::Blocked;
use crate::file::Details;
use crate::ports::{CopyCheck, Lookup, Operation, Outcome, Result};

/// If the archives take longer to answer, the files are inspected again: a user may have protected one
/// meanwhile.
const MAX_CHECK_TIME: Duration = Duration::from_secs(5);

type Inspected = (Candidate, Details);

/// Releases the files whose copies are safe, and returns them as they were before. A file whose copy is bad
/// or outdated is marked as dirty instead, so that it is archived again. Afterwards, `second_check` restores
/// any file that a user has moved or protected meanwhile.
pub(super) fn release(
    context: &Context<'_>,
    files: Vec<Inspected>,
    results: &mut StepResults<'_>,
) -> Result<Vec<Details>> {
    if files.is_empty() {
        return Ok(Vec::new());
    }

    // The commit comes first, so that it does not lengthen the time between the last checks and the release.
    second_check::schedule(context, files.iter().map(|(_, file)| file))?;
    let files = with_safe_copies(context, files, results)?;

    let operations: Vec<_> = files.iter().map(|(_, file)| (file.fid, Operation::Release)).collect();
    let mut released = Vec::new();
    for ((candidate, file), outcome) in files.into_iter().zip(context.perform(&operations)?) {
        match outcome {
            Ok(Outcome::Done) => {
                results.done(&candidate);
                released.push(file);
            }
            Ok(Outcome::InUse) => results.skip(&candidate, "the file is in use"),
            // A new mirror, or a migration before Lustre 2.16, changes the data version without setting
            // `dirty`.
            Ok(Outcome::NotPermitted) => {
                archive_again(context, &candidate, "the data version differs from the archived one", results);
            }
            Err(error) => results.fail(&candidate, error),
        }
    }

    second_check::run(context, results.transaction)?;
    Ok(released)
}

/// Returns the files that may be released: their copies exist, and no request is about to replace or remove
/// them.
///
/// A file is postponed if its archive is paused, or if it has such a request. A file whose copy is bad or in
/// doubt is marked as dirty, and counts as failed.
fn with_safe_copies(
    context: &Context<'_>,
    files: Vec<Inspected>,
    results: &mut StepResults<'_>,
) -> Result<Vec<Inspected>> {
    let ports = context.ports;
    let (files, checks): (Vec<_>, Vec<_>) = check_copies(context, files, results)?.into_iter().unzip();

    // The daemon is queried last, to keep the time short in which a remove request can arrive unnoticed.
    let load = ports.coordinator.load()?;
    let fids: Vec<_> = files.iter().map(|(_, file)| file.fid).collect();
    let requests = ports.coordinator.requests(&fids)?;

    let mut safe = Vec::new();
    for (((candidate, file), check), requests) in files.into_iter().zip(checks).zip(requests) {
        if load.is_paused(file.attributes.hsm.archive) {
            results.postpone(&candidate, Blocked::ArchivePaused);
        } else if requests.removing || requests.archiving {
            results.postpone(&candidate, "the file has a pending archive or remove request");
        } else if requests.copy_in_doubt {
            archive_again(context, &candidate, "a remove request may have deleted the copy", results);
        } else {
            match check {
                // The engine cannot read the archives of other copytools, so it relies on Lustre's flags
                // there.
                Ok(CopyCheck::Good | CopyCheck::NotSupported) => safe.push((candidate, file)),
                Ok(CopyCheck::Bad(problem)) => archive_again(context, &candidate, &problem, results),
                Err(error) => results.fail(&candidate, error),
            }
        }
    }
    Ok(safe)
}

fn check_copies(
    context: &Context<'_>,
    files: Vec<Inspected>,
    results: &mut StepResults<'_>,
) -> Result<Vec<(Inspected, Result<CopyCheck>)>> {
    let ports = context.ports;
    let started = ports.clock.now().mono;
    let checks = ports.archives.check(&files.iter().map(|(_, file)| file).collect::<Vec<_>>());
    let mut checked: Vec<_> = files.into_iter().zip(checks).collect();

    if ports.clock.now().mono.since(started) > MAX_CHECK_TIME {
        let candidates: Vec<_> = checked.iter().map(|((candidate, _), _)| *candidate).collect();
        let still_due = recheck::living_files(context, &candidates, results)?;
        // A file that is still due but has changed is left to the next run.
        checked.retain(|(file, _)| still_due.contains(file));
    }
    Ok(checked)
}

/// Marks a file as dirty, so that an archive rule takes it. This counts as a failure, so a general fault
/// stops the run before it has affected many files.
fn archive_again(context: &Context<'_>, file: &Candidate, problem: &str, results: &mut StepResults<'_>) {
    let ports = context.ports;
    let entry = match ports.file_system.look_up(&[file.fid]).pop() {
        Some(Ok(Lookup::Found(entry))) => entry,
        Some(Err(error)) => return results.fail(file, format!("{problem}; {error}")),
        _ => return results.skip(file, crate::decision::Reason::Deleted),
    };

    // The file may have been written, protected or released since it was inspected.
    if let Some(reason) = obstacle(&context.decider.rule.action, &entry.attributes) {
        return results.skip(file, reason);
    }

    match context.mark_dirty(file.fid) {
        Ok(()) => {
            results.fail(file, format!("{problem}; marked the file as dirty, so that it is archived again"))
        }
        Err(error) => results.fail(file, format!("{problem}; {error}")),
    }
}
