//! Checks the files of a batch after they have lost their names. Used files get their names back, and the
//! others stay in the quarantine or are deleted.

use std::collections::BTreeMap;

use super::PurgeContext;
use crate::Fid;
use crate::condition::{FileView, Truth};
use crate::deleted::{CopyState, Deleted, Evidence, other_name_key};
use crate::documents::{self, IndexerState};
use crate::file::{Amount, Attributes};
use crate::ports::{
    Change, Error, Lookup, Needs, Place, Position, Privilege, PurgeEvent, Queue, Removal, Result, Transaction,
};
use crate::purge::batch::{BatchState, Name, PurgedFile, QuarantineBatch};

/// The results of the removal of the users' names. Only the run that has created a batch has them.
pub(super) type Removals = BTreeMap<Fid, Removal>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FileOutcome {
    /// The file is not in the batch any more.
    Left,
    /// The file has no name outside the quarantine, and was not used.
    Purged,
    /// The file must survive, but none of its names is free. It stays in the quarantine until it is old
    /// again.
    Stranded,
    Failed(Error),
}

/// Finishes a batch from whose files no engine removes names any more: starts its quarantine, or deletes its
/// files if it has none. Returns the outcome of each file. If one has failed, the batch stays for a later
/// sweep.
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

    let outcomes = take_out_survivors(batch, files, removals, run)?;
    let remaining = files_with(files, &outcomes, |outcome| {
        matches!(outcome, FileOutcome::Purged | FileOutcome::Stranded)
    });
    store_records(&remaining, removals.is_some(), run)?;
    if outcomes.iter().any(|outcome| matches!(outcome, FileOutcome::Failed(_))) {
        return Ok(outcomes);
    }
    if remaining.is_empty() {
        run.ports.quarantine.remove_if_empty(batch)?;
        return Ok(outcomes);
    }

    let amount = amount_of(remaining.iter().copied());
    run.ports.log.write(run.rule(), PurgeEvent::Quarantined, &remaining)?;
    start_quarantine(batch, amount, run)?;

    let total = &mut run.state.quarantined;
    *total = Amount { files: total.files + amount.files, bytes: total.bytes.saturating_add(amount.bytes) };
    Ok(outcomes)
}

pub(super) fn amount_of<'f>(files: impl IntoIterator<Item = &'f PurgedFile>) -> Amount {
    let mut amount = Amount::default();
    for file in files {
        amount.add_file(file.allocated_bytes);
    }
    amount
}

/// Makes the batch one of this rule, whose quarantine starts now.
pub(super) fn start_quarantine(
    batch: &QuarantineBatch,
    amount: Amount,
    run: &PurgeContext<'_, '_>,
) -> Result<()> {
    run.ports.quarantine.rename(batch, &quarantined(batch, amount, run))
}

fn quarantined(batch: &QuarantineBatch, amount: Amount, run: &PurgeContext<'_, '_>) -> QuarantineBatch {
    QuarantineBatch {
        state: BatchState::Quarantined,
        epoch: run.state.epoch,
        start: run.uptime(),
        files: amount.files,
        bytes: amount.bytes,
        rule: run.rule().to_owned(),
        ..batch.clone()
    }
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
    let mut outcomes = take_out_survivors(&expired, files, removals, run)?;
    let unused = files_with(files, &outcomes, |outcome| *outcome == FileOutcome::Purged);
    let fids: Vec<_> = unused.iter().map(|file| file.fid).collect();

    // The log comes first, so that a crash cannot hide a deletion.
    run.ports.log.write(run.rule(), PurgeEvent::Deleted, &unused)?;
    let mut results: Removals =
        fids.iter().copied().zip(run.remove(&fids, Privilege::Full, checked)?).collect();
    results.retain(|_, removal| *removal != Removal::Removed);

    let mut kept = Vec::new();
    for (file, outcome) in files.iter().zip(&mut outcomes) {
        let Some(removal) = results.remove(&file.fid) else { continue };
        kept.push(file);
        match removal {
            Removal::Failed(error) => *outcome = FileOutcome::Failed(error),
            Removal::Open => *outcome = give_back(&expired, file, run)?,
            Removal::Removed | Removal::Stopped | Removal::TooLate => {}
        }
    }
    run.ports.log.write(run.rule(), PurgeEvent::Kept, &kept)?;

    // Undelete may rely on the batch again only if no earlier call can have left a removal on its way.
    let stranded = files_with(files, &outcomes, |outcome| *outcome == FileOutcome::Stranded);
    let has_failures = outcomes.iter().any(|outcome| matches!(outcome, FileOutcome::Failed(_)));
    if !stranded.is_empty() && !has_failures && batch.state != BatchState::Expired {
        store_records(&stranded, removals.is_some(), run)?;
        let period = batch.period.max(run.purge.age.unwrap_or_default());
        let renewed = QuarantineBatch { period, ..quarantined(batch, amount_of(stranded), run) };
        run.ports.quarantine.rename(&expired, &renewed)?;
    } else {
        run.ports.quarantine.remove_if_empty(&expired)?;
    }
    Ok(outcomes)
}

fn files_with<'f>(
    files: &'f [PurgedFile],
    outcomes: &[FileOutcome],
    test: impl Fn(&FileOutcome) -> bool,
) -> Vec<&'f PurgedFile> {
    files.iter().zip(outcomes).filter(|(_, outcome)| test(outcome)).map(|(file, _)| file).collect()
}

/// Takes the files that must survive out of the batch, and returns the outcome of each file.
fn take_out_survivors(
    batch: &QuarantineBatch,
    files: &[PurgedFile],
    removals: Option<&Removals>,
    run: &mut PurgeContext<'_, '_>,
) -> Result<Vec<FileOutcome>> {
    let fids: Vec<_> = files.iter().map(|file| file.fid).collect();
    let mut outcomes = Vec::new();
    for (file, current) in files.iter().zip(run.ports.quarantine.attributes(batch, &fids)) {
        let outcome = match current {
            Ok(None) => Ok(FileOutcome::Left),
            Ok(Some(current)) => keep_if_needed(batch, file, &current, removals, run),
            Err(error) => Err(error),
        };
        outcomes.push(match outcome {
            Err(error @ (Error::Index(_) | Error::Superseded)) => return Err(error),
            outcome => outcome.unwrap_or_else(FileOutcome::Failed),
        });
    }
    Ok(outcomes)
}

/// `current` is what the MDT has just reported about a file that is in the batch.
fn keep_if_needed(
    batch: &QuarantineBatch,
    file: &PurgedFile,
    current: &Attributes,
    removals: Option<&Removals>,
    run: &mut PurgeContext<'_, '_>,
) -> Result<FileOutcome> {
    let removal = removals.and_then(|removals| removals.get(&file.fid));
    let has_other_links = current.links > 1;
    if has_other_links && has_name_outside_batches(file.fid, run)? {
        // The removal may have stopped halfway. In an older batch, a missing name can be the user's own
        // doing.
        if removal.is_some_and(|removal| *removal != Removal::TooLate) {
            file.put_back(run.ports.files)?;
        }
        return leave(batch, file, run);
    }

    // The MDT learns the atime of an open file only when the file is closed.
    let is_expired = batch.state == BatchState::Expired;
    if removal == Some(&Removal::Open) || (is_expired && is_protected(file, run)?) {
        return give_back(batch, file, run);
    }
    if file.was_used(current) {
        let outcome = give_back(batch, file, run)?;
        let is_old_again = |age| current.atime.max(current.mtime).plus(age) <= run.context.decider.now;
        if outcome == FileOutcome::Left || !run.purge.age.is_some_and(is_old_again) {
            return Ok(outcome);
        }
    }

    // Two engines have put the file into their batches. Deleting it by FID would empty the other batch too.
    if has_other_links && is_expired {
        return leave(batch, file, run);
    }
    Ok(FileOutcome::Purged)
}

/// Returns whether the policy protects a file under one of its former names. It can have changed since the
/// purge.
fn is_protected(file: &PurgedFile, run: &PurgeContext<'_, '_>) -> Result<bool> {
    let protects = |attributes, xattrs| {
        let views = file.names.iter().map(|name| FileView::at(Some(&name.path), attributes, xattrs));
        views.map(|view| run.context.decider.protects(run.purge, &view)).max().unwrap_or(Truth::False)
    };
    if protects(&file.attributes, None) == Truth::False {
        return Ok(false);
    }

    // The record lacks some attributes. The purge has changed the ctime and the number of links.
    let Some(Lookup::Found(current)) = run.examine(&[file.fid])?.pop().transpose()? else { return Ok(false) };
    let Attributes { ctime, links, .. } = file.attributes;
    let attributes = Attributes { ctime, links, ..current.details.attributes };
    Ok(protects(&attributes, Some(&current.details.xattrs)) == Truth::True)
}

/// Takes a file out of its batch, unless none of its former names is free.
fn give_back(
    batch: &QuarantineBatch,
    file: &PurgedFile,
    run: &mut PurgeContext<'_, '_>,
) -> Result<FileOutcome> {
    if !file.put_back(run.ports.files)? {
        return Ok(FileOutcome::Stranded);
    }
    run.ports.log.write(run.rule(), PurgeEvent::Returned, &[file])?;
    leave(batch, file, run)
}

/// An unknown name counts as one of a user.
fn has_name_outside_batches(fid: Fid, run: &PurgeContext<'_, '_>) -> Result<bool> {
    let Some(Lookup::Found(file)) = run.ports.files.examine(&[fid], &Needs::default()).pop().transpose()?
    else {
        return Ok(false);
    };
    Ok(file.places.is_none_or(|places| places.iter().any(|place| !matches!(place, Place::InQuarantine(_)))))
}

/// Removes a file's name in the batch. The indexer may have taken the file for deleted meanwhile.
fn leave(batch: &QuarantineBatch, file: &PurgedFile, run: &mut PurgeContext<'_, '_>) -> Result<FileOutcome> {
    run.ports.quarantine.unlink(batch, file.fid)?;
    run.results.read_again(file.fid);

    let ports = run.context.ports;
    if let Some(Deleted { copy: copy @ (CopyState::Absent | CopyState::Kept), .. }) =
        ports.index.deleted_file(file.fid)?
        && let Some(Ok(Lookup::Found(_))) = ports.file_system.look_up(&[file.fid]).pop()
    {
        ports.index.drop_record_if_copy_state_is(file.fid, copy)?;
    }
    Ok(FileOutcome::Left)
}

/// Makes sure that undelete finds these files, even after a crash. For a batch of this run (`is_own`), the
/// indexer turns the rows into records. The files of another batch may have no rows, if the index was lost.
pub(super) fn store_records(files: &[&PurgedFile], is_own: bool, run: &PurgeContext<'_, '_>) -> Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    let index = run.context.ports.index;
    let fids: Vec<_> = files.iter().map(|file| file.fid).collect();
    let indexer: IndexerState = documents::load(index, IndexerState::KEY)?;
    let template = Deleted {
        time: run.context.decider.now,
        uptime: indexer.uptime,
        evidence: Evidence::Unproven,
        ..Deleted::default()
    };

    let mut transaction = Transaction::default();
    for (file, stored) in files.iter().zip(index.deleted(&fids)?) {
        let is_missing = !is_own && stored.is_none();
        if is_missing {
            transaction.add_deleted.extend(file.names.first().map(|name| record_of(file, name, &template)));
        }

        // Without a changelog, the indexer knows only one name of each file.
        if file.names.len() > 1 && (is_missing || (is_own && run.setup.is_scan_only)) {
            for (number, name) in (0..).zip(&file.names) {
                let fid = other_name_key(file.fid, Position { index: number, time: template.time.into() });
                let copy = CopyState::HardLinkOf(file.fid);
                transaction.add_deleted.push(Deleted { fid, copy, ..record_of(file, name, &template) });
            }
        }
    }

    transaction.enqueue(Queue::Changes, &fids.into_iter().map(Change::ReadAgain).collect::<Vec<_>>());
    index.commit(&transaction)
}

fn record_of(file: &PurgedFile, name: &Name, template: &Deleted) -> Deleted {
    Deleted {
        fid: file.fid,
        parent: name.parent,
        path: Some(name.path.clone()),
        attributes: file.attributes.clone(),
        ..template.clone()
    }
}
