//! Checks the files of a batch after they have lost their names, and takes out those that must survive.

use std::collections::{BTreeMap, BTreeSet};

use super::{PurgeContext, fids_of_files, records};
use crate::condition::{FileView, Truth};
use crate::deleted::{CopyState, Deleted};
use crate::file::{Attributes, Xattr};
use crate::ports::{DirectoryPath, Error, Linking, Lookup, Needs, Place, PurgeEvent, Removal, Result};
use crate::purge::batch::{self, BatchState, Name, PurgedFile, QuarantineBatch};
use crate::{Fid, paths};

/// The results of the removal of the users' names. Only the run that has created a batch has them.
pub(super) type Removals = BTreeMap<Fid, Removal>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FileOutcome {
    /// The file has a name elsewhere, or does not exist any more.
    Left,
    /// The file has no name outside the quarantine, and is neither used nor protected.
    Purged,
    /// The file must survive, but none of its names is free. It is in a batch of stranded files.
    Stranded,
    Failed(Error),
}

pub(super) fn files_with<'f>(
    files: &'f [PurgedFile],
    outcomes: &[FileOutcome],
    wanted: &FileOutcome,
) -> Vec<&'f PurgedFile> {
    files.iter().zip(outcomes).filter(|(_, outcome)| *outcome == wanted).map(|(file, _)| file).collect()
}

/// Takes the files that must survive out of the batch, and returns the outcome of each file.
pub(super) fn take_out(
    batch: &QuarantineBatch,
    files: &[PurgedFile],
    removals: Option<&Removals>,
    run: &mut PurgeContext<'_, '_>,
) -> Result<Vec<FileOutcome>> {
    let mut returned = BTreeSet::new();
    if removals.is_none() {
        returned = run.ports.quarantine.returned_files(batch)?;
    }

    // The times and the number of links are read last, so that they are as fresh as possible.
    let protections = find_protected(batch, files, run)?;
    let fids: Vec<_> = files.iter().map(|file| file.fid).collect();
    let attributes = run.ports.quarantine.attributes(batch, &fids);

    let mut outcomes = Vec::new();
    for ((file, current), is_protected) in files.iter().zip(attributes).zip(protections) {
        let removal = removals.and_then(|removals| removals.get(&file.fid));
        let outcome = match current {
            Ok(None) => Ok(FileOutcome::Left),
            // If it has no name now, a user has deleted it.
            Ok(Some(_)) if returned.contains(&file.fid) => leave(batch, file, run),
            Ok(Some(current)) => take_out_if_needed(batch, file, &current, removal, is_protected, run),
            Err(error) => Err(error),
        };
        outcomes.push(match outcome {
            Err(error @ (Error::Index(_) | Error::Superseded)) => return Err(error),
            outcome => outcome.unwrap_or_else(FileOutcome::Failed),
        });
    }

    move_stranded_files(batch, &files_with(files, &outcomes, &FileOutcome::Stranded), run)?;
    Ok(outcomes)
}

/// Takes out a file whose deletion the MDT has refused.
pub(super) fn save_open_file(
    batch: &QuarantineBatch,
    file: &PurgedFile,
    run: &mut PurgeContext<'_, '_>,
) -> Result<FileOutcome> {
    let outcome = give_back(batch, file, run)?;
    if outcome == FileOutcome::Stranded {
        move_stranded_files(batch, &[file], run)?;
    }
    Ok(outcome)
}

/// `current` is what the MDT has just reported about a file that is in the batch.
fn take_out_if_needed(
    batch: &QuarantineBatch,
    file: &PurgedFile,
    current: &Attributes,
    removal: Option<&Removal>,
    is_protected: Result<bool>,
    run: &mut PurgeContext<'_, '_>,
) -> Result<FileOutcome> {
    let has_other_links = current.links > 1;
    let mut other_batches = Vec::new();
    if has_other_links {
        let places = places_of(file.fid, run)?;
        let Some(batches) = only_batches(places.as_deref()) else {
            // The removal may have stopped halfway. In an older batch, a missing name can be the user's own
            // doing.
            if removal.is_some_and(|removal| *removal != Removal::TooLate) {
                file.put_back(run.ports.files)?;
                let has_name = |name: &Name| {
                    places.iter().flatten().any(|place| *place == Place::Visible(name.path.clone()))
                };
                if !file.names.iter().all(has_name) {
                    run.ports.log.write(run.rule(), PurgeEvent::Returned, &[file])?;
                }
            }
            return leave(batch, file, run);
        };
        other_batches.extend(batches.into_iter().filter(|other| other.serial != batch.serial));
    }

    // The MDT learns the atime of an open file only when the file is closed.
    let is_open = removal == Some(&Removal::Open);
    if batch.state == BatchState::Stranded || is_open || file.was_used(current) || is_protected? {
        return match give_back(batch, file, run) {
            // An error such as a used-up quota can last, and undelete takes no file from an expired batch.
            Err(Error::Lustre(error))
                if removal.is_none() && only_batches(places_of(file.fid, run)?.as_deref()).is_some() =>
            {
                tracing::warn!(rule = run.rule(), "{error}");
                Ok(FileOutcome::Stranded)
            }
            outcome => outcome,
        };
    }

    // Two engines have put the file into their batches, or a crash has interrupted its move to a batch of
    // stranded files. Deleting it by FID would empty the other batch too. Both must not let go of it at once,
    // so the newer one keeps it.
    if batch.state == BatchState::Expired && !other_batches.is_empty() {
        let keeps_file =
            |other: &QuarantineBatch| other.state == BatchState::Stranded || other.serial > batch.serial;
        return if other_batches.iter().any(keeps_file) {
            leave(batch, file, run)
        } else {
            Ok(FileOutcome::Left)
        };
    }
    Ok(FileOutcome::Purged)
}

/// Returns for each file whether it must survive because of its paths or attributes. Users can have changed
/// those since the file's check, and the administrator can have changed the policy.
fn find_protected(
    batch: &QuarantineBatch,
    files: &[PurgedFile],
    run: &PurgeContext<'_, '_>,
) -> Result<Vec<Result<bool>>> {
    let parents: BTreeSet<_> = files.iter().flat_map(|file| &file.names).map(|name| name.parent).collect();
    let parents = Vec::from_iter(parents);
    let directories = parents.iter().copied().zip(run.ports.files.directory_paths(&parents)).collect();

    let is_record_enough = run.context.decider.protects_only_by_place_and_owner(run.purge);
    let mut protections = Vec::new();
    let mut undecided = Vec::new();
    for (position, file) in files.iter().enumerate() {
        protections.push(paths_before_and_now(file, &directories).map(|paths| {
            // A directory above the file has moved, perhaps before the removal and to where the rule does not
            // apply.
            let is_first_check = batch.state == BatchState::Unfinished || batch.period.is_zero();
            if is_first_check && paths.len() > file.names.len() {
                return true;
            }

            if !is_record_enough {
                undecided.push((position, paths));
                return false;
            }
            protection(&paths, &file.attributes, None, run) != Truth::False
        }));
    }
    if undecided.is_empty() {
        return Ok(protections);
    }

    // The other attributes cost further requests. The purge has changed the ctime and the number of links.
    let fids: Vec<_> = undecided.iter().map(|(position, _)| files[*position].fid).collect();
    for ((position, paths), lookup) in undecided.into_iter().zip(run.examine(&fids)?) {
        protections[position] = lookup.map(|lookup| {
            let Lookup::Found(current) = lookup else { return false };
            let Attributes { ctime, links, .. } = files[position].attributes;
            let attributes = Attributes { ctime, links, ..current.details.attributes };
            protection(&paths, &attributes, Some(&current.details.xattrs), run) != Truth::False
        });
    }
    Ok(protections)
}

/// Returns the recorded paths of a file, and a further one for each name whose directory has moved. That is
/// `None` if it is unknown.
fn paths_before_and_now(
    file: &PurgedFile,
    directories: &BTreeMap<Fid, Result<DirectoryPath>>,
) -> Result<Vec<Option<Vec<u8>>>> {
    let mut all_paths = Vec::new();
    for name in &file.names {
        all_paths.push(Some(name.path.clone()));
        let (recorded_directory, last_name) = paths::split(&name.path);
        match directories.get(&name.parent).cloned().transpose()? {
            Some(DirectoryPath::Known(mut path)) if path != recorded_directory => {
                paths::push(&mut path, last_name);
                all_paths.push(Some(path));
            }
            Some(DirectoryPath::Known(_) | DirectoryPath::Deleted) => {}
            Some(DirectoryPath::Unknown) | None => all_paths.push(None),
        }
    }
    Ok(all_paths)
}

fn protection(
    paths: &[Option<Vec<u8>>],
    attributes: &Attributes,
    xattrs: Option<&[Xattr]>,
    run: &PurgeContext<'_, '_>,
) -> Truth {
    let views = paths.iter().map(|path| FileView::at(path.as_deref(), attributes, xattrs));
    views.map(|view| run.context.decider.protects(run.purge, &view)).max().unwrap_or(Truth::False)
}

/// Returns `None` if any name of the file is unknown.
fn places_of(fid: Fid, run: &PurgeContext<'_, '_>) -> Result<Option<Vec<Place>>> {
    Ok(match run.ports.files.examine(&[fid], &Needs::default()).pop().transpose()? {
        Some(Lookup::Found(file)) => file.places,
        _ => Some(Vec::new()),
    })
}

/// Returns the batches of a file that has no name outside them. An unknown name counts as one of a user.
fn only_batches(places: Option<&[Place]>) -> Option<Vec<QuarantineBatch>> {
    let batches = places?.iter().map(|place| match place {
        Place::InQuarantine(batch) => Some(batch.clone()),
        Place::Visible(_) | Place::Internal => None,
    });
    batches.collect()
}

/// Takes a file out of its batch, unless it can get none of its former names.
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

/// Moves files into a batch that never expires.
fn move_stranded_files(
    batch: &QuarantineBatch,
    files: &[&PurgedFile],
    run: &mut PurgeContext<'_, '_>,
) -> Result<()> {
    records::store(files, false, run)?;
    if files.is_empty() || batch.state == BatchState::Stranded {
        return Ok(());
    }

    let quarantine = run.ports.quarantine;
    let stranded = run.new_batch(BatchState::Stranded, files);
    let fids = fids_of_files(files);
    quarantine.create_protected(&stranded, &fids, &batch::encode_record(files.iter().copied()))?;
    quarantine.unprotect(&stranded)?;
    for (fid, linking) in fids.iter().zip(quarantine.link(&stranded, &fids)) {
        if linking? == Linking::Linked {
            quarantine.unlink(batch, *fid)?;
        }
    }
    Ok(())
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
