//! Finishes a batch after its files have lost their names: starts its quarantine, or deletes its files.

use super::survivors::{self, FileOutcome, Removals, files_with};
use super::{PurgeContext, allocated_amount, fids_of_files, records};
use crate::Fid;
use crate::file::Amount;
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
    let purged = files_with(files, &outcomes, &FileOutcome::Purged);
    records::store(&purged, removals.is_some(), run)?;
    if outcomes.iter().any(|outcome| matches!(outcome, FileOutcome::Failed(_))) {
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
    for (file, outcome) in files.iter().zip(&mut outcomes) {
        match refusals.remove(&file.fid) {
            Some(Removal::Failed(error)) => *outcome = FileOutcome::Failed(error),
            Some(Removal::Open) => *outcome = survivors::save_open_file(&expired, file, run)?,
            Some(Removal::Stopped) => *outcome = FileOutcome::Failed(DeletionError::Refused(file.fid).into()),
            Some(Removal::TooLate) => *outcome = FileOutcome::Failed(DeletionError::TooLate(file.fid).into()),
            Some(Removal::Removed) | None => {}
        }
    }

    run.ports.quarantine.remove_if_empty(&expired)?;
    Ok(outcomes)
}
