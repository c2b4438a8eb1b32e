//! Checks the files of a lot after they have lost their names. Used files get their names back, and the
//! others stay in the quarantine or are deleted.

use std::collections::BTreeMap;

use super::Work;
use crate::Fid;
use crate::deleted::{CopyState, Deleted, Evidence, other_name_key};
use crate::documents::{self, IndexerState};
use crate::file::{Amount, Attributes};
use crate::ports::{
    Change, Creation, Error, Lookup, Needs, Place, Position, PurgeEvent, Queue, Removal, Result, Transaction,
};
use crate::purge::lot::{Lot, LotState, Name, PurgedFile};

/// The results of the removal of the users' names. Only the run that has created a lot has them.
pub(super) type Removals = BTreeMap<Fid, Removal>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fate {
    /// The file is not in the lot any more.
    Left,
    /// The file has no name outside the quarantine, and was not used.
    Purged,
    /// The file was used, but none of its names is free. It stays in the lot until it is old again.
    Stranded,
    Failed(Error),
}

/// Finishes a lot from whose files no engine removes names any more: starts its quarantine, or deletes its
/// files if it has none. Returns the fate of each file. If one has failed, the lot stays for a later sweep.
pub(super) fn finish(
    lot: &Lot,
    files: &[PurgedFile],
    removals: Option<&Removals>,
    work: &mut Work<'_, '_>,
) -> Result<Vec<Fate>> {
    work.ports.quarantine.unprotect(lot)?;
    if lot.period.is_zero() {
        return delete(lot, files, removals, work);
    }

    let fates = sort_out(lot, files, removals, work)?;
    let remaining = files_with(files, &fates, |fate| matches!(fate, Fate::Purged | Fate::Stranded));
    store_records(&remaining, removals.is_some(), work)?;
    if fates.iter().any(|fate| matches!(fate, Fate::Failed(_))) {
        return Ok(fates);
    }
    if remaining.is_empty() {
        work.ports.quarantine.remove_if_empty(lot)?;
        return Ok(fates);
    }

    let mut amount = Amount::default();
    for file in &remaining {
        amount.add_file(file.attributes.size);
    }
    work.ports.log.write(work.rule(), PurgeEvent::Quarantined, &remaining)?;
    start_quarantine(lot, amount, work)?;

    let total = &mut work.state.quarantined;
    *total = Amount { files: total.files + amount.files, bytes: total.bytes.saturating_add(amount.bytes) };
    Ok(fates)
}

/// Makes the lot one of this rule, whose quarantine starts now.
pub(super) fn start_quarantine(lot: &Lot, amount: Amount, work: &Work<'_, '_>) -> Result<()> {
    let quarantined = Lot {
        state: LotState::Quarantined,
        epoch: work.state.epoch,
        start: work.uptime(),
        files: amount.files,
        bytes: amount.bytes,
        rule: work.rule().to_owned(),
        ..lot.clone()
    };
    work.ports.quarantine.rename(lot, &quarantined)
}

/// Checks the files of a lot once more, and deletes the unused ones. The lot stays if a file remains in it.
pub(super) fn delete(
    lot: &Lot,
    files: &[PurgedFile],
    removals: Option<&Removals>,
    work: &mut Work<'_, '_>,
) -> Result<Vec<Fate>> {
    // The mark comes before the check, so that undelete notices if its new name may come too late.
    let expired = Lot { state: LotState::Expired, ..lot.clone() };
    if lot.state != LotState::Expired {
        work.ports.quarantine.rename(lot, &expired)?;
    }

    let checked = work.now();
    let mut fates = sort_out(&expired, files, removals, work)?;
    let unused = files_with(files, &fates, |fate| *fate == Fate::Purged);
    let fids: Vec<_> = unused.iter().map(|file| file.fid).collect();

    // The log comes first, so that a crash cannot hide a deletion.
    work.ports.log.write(work.rule(), PurgeEvent::Deleted, &unused)?;
    let mut results: Removals = fids.iter().copied().zip(work.remove(&fids, checked)?).collect();
    results.retain(|_, removal| *removal != Removal::Removed);

    let mut kept = Vec::new();
    for (file, fate) in files.iter().zip(&mut fates) {
        let Some(removal) = results.remove(&file.fid) else { continue };
        kept.push(file);
        if let Removal::Failed(error) = removal {
            *fate = Fate::Failed(error);
        }
    }
    work.ports.log.write(work.rule(), PurgeEvent::Kept, &kept)?;
    work.ports.quarantine.remove_if_empty(&expired)?;
    Ok(fates)
}

fn files_with<'f>(
    files: &'f [PurgedFile],
    fates: &[Fate],
    test: impl Fn(&Fate) -> bool,
) -> Vec<&'f PurgedFile> {
    files.iter().zip(fates).filter(|(_, fate)| test(fate)).map(|(file, _)| file).collect()
}

/// Takes the files that must survive out of the lot, and returns the fate of each file.
fn sort_out(
    lot: &Lot,
    files: &[PurgedFile],
    removals: Option<&Removals>,
    work: &mut Work<'_, '_>,
) -> Result<Vec<Fate>> {
    let fids: Vec<_> = files.iter().map(|file| file.fid).collect();
    let mut fates = Vec::new();
    for (file, current) in files.iter().zip(work.ports.quarantine.attributes(lot, &fids)) {
        let fate = match current {
            Ok(None) => Ok(Fate::Left),
            Ok(Some(current)) => sort_out_file(lot, file, &current, removals, work),
            Err(error) => Err(error),
        };
        fates.push(match fate {
            Err(error @ (Error::Index(_) | Error::Superseded)) => return Err(error),
            fate => fate.unwrap_or_else(Fate::Failed),
        });
    }
    Ok(fates)
}

/// `current` is what the MDT has just reported about a file that is in the lot.
fn sort_out_file(
    lot: &Lot,
    file: &PurgedFile,
    current: &Attributes,
    removals: Option<&Removals>,
    work: &mut Work<'_, '_>,
) -> Result<Fate> {
    // If the run has removed no name, the file has what its user has left it, which can be no name at all.
    if removals.is_some_and(|removals| !may_have_lost_names(file, removals.get(&file.fid))) {
        return leave(lot, file, work);
    }

    let has_other_links = current.links > 1;
    if has_other_links && has_name_outside_lots(file.fid, work)? {
        // The removal may have stopped halfway. In an older lot, a missing name can be the user's own doing.
        if removals.is_some() {
            put_back(file, work)?;
        }
        return leave(lot, file, work);
    }

    // The ctime is of no use here, because the purge itself has changed it.
    let before = &file.attributes;
    if current.atime > before.atime || current.mtime > before.mtime || current.uid != before.uid {
        if put_back(file, work)? {
            work.ports.log.write(work.rule(), PurgeEvent::Returned, &[file])?;
            return leave(lot, file, work);
        }
        let is_old_again = |age| current.atime.max(current.mtime).plus(age) <= work.context.decider.now;
        if !work.purge.age.is_some_and(is_old_again) {
            return Ok(Fate::Stranded);
        }
    }

    // Two engines have put the file into their lots. Deleting it by FID would empty the other lot too.
    if has_other_links && lot.state == LotState::Expired {
        return leave(lot, file, work);
    }
    Ok(Fate::Purged)
}

fn may_have_lost_names(file: &PurgedFile, removal: Option<&Removal>) -> bool {
    match removal {
        None | Some(Removal::TooLate) => false,
        // The MDT tests for each name whether the file is open.
        Some(Removal::Open) => file.names.len() > 1,
        Some(_) => true,
    }
}

/// An unknown name counts as one of a user.
fn has_name_outside_lots(fid: Fid, work: &Work<'_, '_>) -> Result<bool> {
    let Some(Lookup::Found(file)) = work.ports.files.examine(&[fid], &Needs::default()).pop().transpose()?
    else {
        return Ok(false);
    };
    Ok(file.places.is_none_or(|places| places.iter().any(|place| !matches!(place, Place::InLot(_)))))
}

/// Gives a file its former names, as far as they are free. Returns whether it has one of them.
fn put_back(file: &PurgedFile, work: &Work<'_, '_>) -> Result<bool> {
    let mut has_name = false;
    for name in &file.names {
        has_name |= work.ports.files.put_back(file.fid, name)? == Creation::Created;
    }
    Ok(has_name)
}

/// Removes a file's name in the lot. The indexer may have taken the file for deleted meanwhile.
fn leave(lot: &Lot, file: &PurgedFile, work: &mut Work<'_, '_>) -> Result<Fate> {
    work.ports.quarantine.unlink(lot, file.fid)?;
    work.results.read_again(file.fid);

    let ports = work.context.ports;
    if let Some(Deleted { copy: copy @ (CopyState::Absent | CopyState::Kept), .. }) =
        ports.index.deleted_file(file.fid)?
        && let Some(Ok(Lookup::Found(_))) = ports.file_system.look_up(&[file.fid]).pop()
    {
        ports.index.drop_record_if_copy_state_is(file.fid, copy)?;
    }
    Ok(Fate::Left)
}

/// Makes sure that undelete finds these files, even after a crash. For a lot of this run (`is_own`), the
/// indexer turns the rows into records. The files of another lot may have no rows, if the index was lost.
pub(super) fn store_records(files: &[&PurgedFile], is_own: bool, work: &Work<'_, '_>) -> Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    let index = work.context.ports.index;
    let fids: Vec<_> = files.iter().map(|file| file.fid).collect();
    let indexer: IndexerState = documents::load(index, IndexerState::KEY)?;
    let template = Deleted {
        time: work.context.decider.now,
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
        if file.names.len() > 1 && (is_missing || (is_own && work.setup.is_scan_only)) {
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
