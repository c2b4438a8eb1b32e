//! Finishes a batch after its files have lost their names: starts its quarantine, or deletes its files.

use coordinatool_policy_api::file::Amount;

use super::survivors::{self, FileOutcome, Removals, files_with, unreturned_files};
use super::{PurgeContext, allocated_amount, fids_of_files, records};
use crate::Fid;
use crate::ports::{Credentials, Error, PurgeEvent, Removal, Result};
use crate::purge::batch::{BatchState, PurgedFile, QuarantineBatch};

#[derive(Debug, thiserror::Error)]
enum DeletionError {
    #[error("the MDT has refused to delete {0}")]
    Refused(Fid),
    #[error("{0} was not deleted, because its check took too long")]
    TooLate(Fid),
}

impl From<DeletionError> for Error {
    fn from(error: DeletionError) -> Self {
        Self::Lustre(error.to_string())
    }
}

/// Finishes a batch from whose files no engine removes names any more. Returns the outcome of each file. If
/// one has failed, the batch stays for a later sweep.
pub(super) fn finish(
    batch: &QuarantineBatch,
    files: &[PurgedFile],
    removals: Option<&Removals>,
    run: &mut PurgeContext<'_, '_>,
) -> Result<Vec<FileOutcome>> {
    run.ports.quarantine.unprotect(batch)?;
    if run.period_of(batch).is_zero() {
        return delete(batch, files, removals, run);
    }

    let outcomes = survivors::take_out(batch, files, removals, run)?;
    let mut stranded = files_with(files, &outcomes, &FileOutcome::Stranded);
    let mut unreturned = unreturned_files(files, &outcomes);
    // An error that a sweep still gets, such as a used-up quota, must not hold up the other files forever.
    if removals.is_none() {
        stranded.append(&mut unreturned);
    }
    survivors::move_stranded_files(batch, &stranded, run)?;
    survivors::report_as_nameless(&unreturned, run)?;

    let purged = files_with(files, &outcomes, &FileOutcome::Purged);
    records::store(&purged, removals.is_some(), run)?;
    if !unreturned.is_empty() || outcomes.iter().any(|outcome| matches!(outcome, FileOutcome::Failed(_))) {
        return Ok(outcomes);
    }
    if purged.is_empty() {
        run.ports.quarantine.remove_if_empty(batch)?;
        return Ok(outcomes);
    }

    let amount = allocated_amount(&purged);
    run.ports.log.write(run.rule(), PurgeEvent::Quarantined, &purged)?;
    start_quarantine(batch, amount, run)?;
    run.state.quarantined.add(amount);
    Ok(outcomes)
}

/// Makes the batch one of this rule, whose quarantine starts now.
pub(super) fn start_quarantine(
    batch: &QuarantineBatch,
    amount: Amount,
    run: &PurgeContext<'_, '_>,
) -> Result<()> {
    let quarantined = QuarantineBatch {
        state: BatchState::Quarantined,
        epoch: run.state.epoch,
        start: run.uptime(),
        period: run.period_of(batch),
        files: amount.files,
        bytes: amount.bytes,
        rule: run.rule().to_owned(),
        serial: batch.serial,
    };
    run.ports.quarantine.rename(batch, &quarantined)
}

/// Checks the files of a batch once more, and deletes the unused ones. The batch stays if a file remains in
/// it.
pub(super) fn delete(
    batch: &QuarantineBatch,
    files: &[PurgedFile],
    removals: Option<&Removals>,
    run: &mut PurgeContext<'_, '_>,
) -> Result<Vec<FileOutcome>> {
    // The mark comes before the check, so that undelete notices if its new name may come too late.
    let expired = QuarantineBatch { state: BatchState::Expired, ..batch.clone() };
    if batch.state != BatchState::Expired {
        run.ports.quarantine.rename(batch, &expired)?;
    }

    let checked = run.now();
    let mut outcomes = survivors::take_out(&expired, files, removals, run)?;

    // Undelete refuses the files of this batch, and a failed deletion leaves it expired for an hour. So the
    // stranded files move first.
    let mut nameless = try_to_move(&expired, files_with(files, &outcomes, &FileOutcome::Stranded), run)?;
    let unused = files_with(files, &outcomes, &FileOutcome::Purged);
    let fids = fids_of_files(&unused);

    // The log comes first, so that a crash cannot hide a deletion.
    run.ports.log.write(run.rule(), PurgeEvent::Deleted, &unused)?;
    let mut refusals = run.remaining_after(&fids, run.remove(&fids, Credentials::Root, checked)?);
    if run.setup.is_scan_only && removals.is_some() {
        fids.iter().for_each(|fid| run.results.read_again(*fid));
    }

    let kept: Vec<_> = unused.into_iter().filter(|file| refusals.contains_key(&file.fid)).collect();
    run.ports.log.write(run.rule(), PurgeEvent::Kept, &kept)?;

    let mut stranded_open_files = Vec::new();
    for (file, outcome) in files.iter().zip(&mut outcomes) {
        match refusals.remove(&file.fid) {
            Some(Removal::Failed(error)) => *outcome = FileOutcome::Failed(error),
            Some(Removal::Open) => {
                // One file's error must not leave the others in a batch that undelete refuses.
                *outcome = survivors::outcome_of(survivors::give_back(&expired, file, run))?;
                if *outcome == FileOutcome::Stranded {
                    stranded_open_files.push(file);
                }
            }
            Some(Removal::Stopped) => *outcome = FileOutcome::Failed(DeletionError::Refused(file.fid).into()),
            Some(Removal::TooLate) => *outcome = FileOutcome::Failed(DeletionError::TooLate(file.fid).into()),
            Some(Removal::Removed) | None => {}
        }
    }
    nameless.extend(try_to_move(&expired, stranded_open_files, run)?);
    nameless.extend(unreturned_files(files, &outcomes));

    if nameless.is_empty() {
        run.ports.quarantine.remove_if_empty(&expired)?;
    } else {
        // The MDT has answered all deletions, so undelete can rely on the remaining files again. A rename
        // needs no inode and no quota.
        survivors::report_as_nameless(&nameless, run)?;
        let Amount { files, bytes } = allocated_amount(&nameless);
        let stranded = QuarantineBatch { state: BatchState::Stranded, files, bytes, ..expired.clone() };
        run.ports.quarantine.rename(&expired, &stranded)?;
    }
    Ok(outcomes)
}

/// Moves stranded files into a batch of their own, and returns them if that fails. A failure must not stop the
/// deletion of the other files, because its cause can be a full MDT.
fn try_to_move<'f>(
    expired: &QuarantineBatch,
    stranded: Vec<&'f PurgedFile>,
    run: &mut PurgeContext<'_, '_>,
) -> Result<Vec<&'f PurgedFile>> {
    match survivors::move_stranded_files(expired, &stranded, run) {
        Ok(()) => Ok(Vec::new()),
        Err(error @ (Error::Index(_) | Error::Superseded)) => Err(error),
        Err(error) => {
            tracing::warn!(rule = run.rule(), "{error}");
            Ok(stranded)
        }
    }
}
