//! Checks the files of a batch after they have lost their names, and takes out those that must survive.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_policy_api::purge::QuarantineProblem;
use coordinatool_policy_api::time::Timestamp;

use super::{PurgeContext, fids_of_files, records};
use crate::condition::{FileView, Truth};
use crate::decision::{Decider, Verdict};
use crate::deleted::{CopyState, Deleted};
use crate::file::{Attributes, Xattr};
use crate::policy::Rule;
use crate::ports::{
    DirectoryPath, Error, Examined, Linking, Lookup, Needs, Place, PurgeEvent, Removal, Result,
};
use crate::purge::Purge;
use crate::purge::batch::{self, BatchState, DataOnMdt, Name, PurgedFile, QuarantineBatch};
use crate::{Fid, paths};

/// The results of the removal of the users' names. Only the run that has created a batch has them.
pub(super) type Removals = BTreeMap<Fid, Removal>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FileOutcome {
    /// The file has a name elsewhere, or does not exist any more.
    Left,
    /// The file has no name outside the quarantine, and is neither used nor protected.
    Purged,
    /// The file must survive, but none of its names is free. It belongs in a batch of stranded files.
    Stranded,
    /// The file must survive, but an error has kept it from getting a name. It is still in its batch.
    Unreturned(Error),
    Failed(Error),
}

/// What the second check has read about a file that is in its batch.
struct Reading {
    /// The result of [`paths_before_and_now`].
    paths: Result<Vec<Option<Vec<u8>>>>,
    on_mdt: Attributes,
    /// The policy tests attributes that the batch's record lacks.
    needs_attributes: bool,
    /// A later read with all names, and with the attributes that the policy tests. `None` if the check does
    /// not need it, or if the file is gone.
    examined: Result<Option<Examined>>,
}

impl Reading {
    fn examined(&self) -> Option<&Examined> {
        self.examined.as_ref().ok()?.as_ref()
    }

    fn has_other_links(&self) -> bool {
        let has_got_name = self.examined().is_some_and(|file| {
            let mut places = file.places.iter().flatten();
            file.details.attributes.links > 1 || places.any(|place| matches!(place, Place::Visible(_)))
        });
        self.on_mdt.links > 1 || has_got_name
    }

    fn shows_use_of(&self, file: &PurgedFile) -> bool {
        let was_used_later = self.examined().is_some_and(|examined| {
            let DataOnMdt { size, mtime } = examined.data_on_mdt;
            file.was_used(&Attributes { size, mtime, ..examined.details.attributes.clone() })
        });
        file.was_used(&self.on_mdt) || was_used_later
    }
}

pub(super) fn files_with<'f>(
    files: &'f [PurgedFile],
    outcomes: &[FileOutcome],
    wanted: &FileOutcome,
) -> Vec<&'f PurgedFile> {
    files.iter().zip(outcomes).filter(|(_, outcome)| *outcome == wanted).map(|(file, _)| file).collect()
}

pub(super) fn unreturned_files<'f>(files: &'f [PurgedFile], outcomes: &[FileOutcome]) -> Vec<&'f PurgedFile> {
    let pairs = files.iter().zip(outcomes);
    pairs.filter(|(_, outcome)| matches!(outcome, FileOutcome::Unreturned(_))).map(|(file, _)| file).collect()
}

/// Takes the files that must survive out of the batch, and returns the outcome of each file. The stranded ones
/// are left for [`move_stranded_files`].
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

    let mut outcomes = Vec::new();
    for (file, reading) in files.iter().zip(read(batch, files, run)?) {
        let removal = removals.and_then(|removals| removals.get(&file.fid));
        let outcome = match reading {
            Ok(None) => Ok(FileOutcome::Left),
            // If it has no name now, a user has deleted it.
            Ok(Some(_)) if returned.contains(&file.fid) => leave(batch, file, run),
            Ok(Some(reading)) => take_out_if_needed(batch, file, reading, removal, run),
            Err(error) => Err(error),
        };
        outcomes.push(outcome_of(outcome)?);
    }
    Ok(outcomes)
}

/// Makes an error the outcome of one file, unless it ends the whole run.
pub(super) fn outcome_of(result: Result<FileOutcome>) -> Result<FileOutcome> {
    match result {
        Err(error @ (Error::Index(_) | Error::Superseded)) => Err(error),
        result => Ok(result.unwrap_or_else(FileOutcome::Failed)),
    }
}

/// Reads each file, or returns `None` for it if it is not in the batch.
///
/// The last read of a file returns everything that can keep it: its times, its number of links, and the
/// attributes that the policy tests. So the check misses nothing that has happened to the file before.
fn read(
    batch: &QuarantineBatch,
    files: &[PurgedFile],
    run: &PurgeContext<'_, '_>,
) -> Result<Vec<Result<Option<Reading>>>> {
    let parents: BTreeSet<_> = files.iter().flat_map(|file| &file.names).map(|name| name.parent).collect();
    let parents = Vec::from_iter(parents);
    let mut directories = BTreeMap::new();
    for (parent, path) in parents.iter().copied().zip(run.ports.files.directory_paths(&parents)) {
        let is_deleted = path == Ok(DirectoryPath::Deleted);
        directories.insert(parent, if is_deleted { path_of_deleted_directory(parent, run) } else { path });
    }

    let fids: Vec<_> = files.iter().map(|file| file.fid).collect();
    let attributes = run.ports.quarantine.attributes(batch, &fids);

    // The other attributes cost further requests.
    let needs_attributes = !run.context.decider.protects_only_by_place_and_owner();
    let mut lookups = BTreeMap::new();
    if needs_attributes {
        let present = fids.iter().zip(&attributes).filter(|(_, on_mdt)| matches!(on_mdt, Ok(Some(_))));
        let present: Vec<_> = present.map(|(fid, _)| *fid).collect();
        lookups.extend(present.iter().copied().zip(run.examine(&present)?));
    }

    let readings = files.iter().zip(attributes).map(|(file, on_mdt)| {
        let paths = paths_before_and_now(file, &directories);
        let examined = found(lookups.remove(&file.fid));
        Ok(on_mdt?.map(|on_mdt| Reading { paths, on_mdt, needs_attributes, examined }))
    });
    Ok(readings.collect())
}

fn found(lookup: Option<Result<Lookup<Examined>>>) -> Result<Option<Examined>> {
    Ok(match lookup.transpose()? {
        Some(Lookup::Found(file)) => Some(file),
        _ => None,
    })
}

fn take_out_if_needed(
    batch: &QuarantineBatch,
    file: &PurgedFile,
    mut reading: Reading,
    removal: Option<&Removal>,
    run: &mut PurgeContext<'_, '_>,
) -> Result<FileOutcome> {
    let mut other_batches = Vec::new();
    if reading.has_other_links() {
        // The file is about to leave its batch because of these names, so they must be fresh.
        reading.examined = Ok(found(run.examine(&[file.fid])?.pop())?);
        let places = reading.examined().map_or(Some(Vec::new()), |examined| examined.places.clone());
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
    if batch.state == BatchState::Stranded
        || is_open
        || reading.shows_use_of(file)
        || is_protected(batch, file, reading, run)?
    {
        return give_back(batch, file, run);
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

/// Returns whether a file must survive because of its paths or attributes. Users can have changed those since
/// the file's first check, and the administrator can have changed the policy.
fn is_protected(
    batch: &QuarantineBatch,
    file: &PurgedFile,
    reading: Reading,
    run: &PurgeContext<'_, '_>,
) -> Result<bool> {
    // A directory above the file has moved, perhaps before the removal and to where the rule does not apply.
    let paths = reading.paths?;
    let is_first_check = batch.state == BatchState::Unfinished || batch.period.is_zero();
    if is_first_check && paths.len() > file.names.len() {
        return Ok(true);
    }

    let protections = Protections::of(batch, is_first_check, run);
    if !reading.needs_attributes {
        return Ok(protections.apply_to(&paths, &file.attributes, None));
    }

    // The purge has changed the ctime and the number of links.
    let Some(current) = reading.examined? else { return Ok(false) };
    let Attributes { ctime, links, .. } = file.attributes;
    let attributes = Attributes { ctime, links, ..current.details.attributes };
    Ok(protections.apply_to(&paths, &attributes, Some(&current.details.xattrs)))
}

/// What saves a file of one batch.
struct Protections<'a> {
    decider: Decider<'a>,
    /// The rules whose exemptions and `unless` apply to all files of the batch.
    rules: Vec<(&'a Rule, &'a Purge)>,
    /// The moments at which the protections are tested.
    times: Vec<Timestamp>,
}

impl<'a> Protections<'a> {
    fn of(batch: &QuarantineBatch, is_first_check: bool, run: &'a PurgeContext<'_, '_>) -> Self {
        let decider = run.context.decider;

        // An exemption that the administrator has added to save these files may have ended since their purge.
        let mut times = vec![decider.now];
        if !is_first_check {
            times.push(batch.created());
        }
        Self { decider, rules: run.rules_of(batch).collect(), times }
    }

    fn apply_to(&self, paths: &[Option<Vec<u8>>], attributes: &Attributes, xattrs: Option<&[Xattr]>) -> bool {
        let mut views = paths.iter().map(|path| FileView::at(path.as_deref(), attributes, xattrs));
        views.any(|view| self.times.iter().any(|now| self.apply_at(*now, &view)))
    }

    fn apply_at(&self, now: Timestamp, file: &FileView<'_>) -> bool {
        let decider_of = |rule| Decider { rule, now, ..self.decider };
        if self.rules.iter().any(|(rule, purge)| decider_of(rule).protects(purge, file) != Truth::False) {
            return true;
        }

        // The administrator may have moved the file to another rule, to exempt it there.
        self.decider.policy.purge_rules().any(|(rule, purge)| {
            matches!(purge.exemptions.verdict(file, now), Verdict::Ineligible(_) | Verdict::NotBefore(_))
                && decider_of(rule).selects(file) >= Verdict::Unknown
        })
    }
}

/// Returns the path that a deleted directory would have now, because a directory above it may have moved since.
/// Undelete lists its files under that path.
fn path_of_deleted_directory(mut directory: Fid, run: &PurgeContext<'_, '_>) -> Result<DirectoryPath> {
    let index = run.context.ports.index;
    let mut names = Vec::new();

    // Records from different times can form a cycle.
    let mut seen = BTreeSet::new();
    while seen.insert(directory) {
        let (parent, name) = match index.deleted_file(directory)? {
            Some(Deleted { parent, path: Some(path), .. }) => (parent, paths::split(&path).1.to_vec()),
            // The directory still has a row if the index has not learned of its deletion.
            _ => {
                let Some(row) = index.row(directory)? else { break };
                (row.entry.parent, row.entry.name)
            }
        };
        names.push(name);

        match run.ports.files.directory_paths(&[parent]).pop().transpose()? {
            Some(DirectoryPath::Known(mut path)) => {
                names.iter().rev().for_each(|name| paths::push(&mut path, name));
                return Ok(DirectoryPath::Known(path));
            }
            Some(DirectoryPath::Deleted) => directory = parent,
            Some(DirectoryPath::Unknown) | None => break,
        }
    }
    Ok(DirectoryPath::Deleted)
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

/// Returns `None` if any name of the file is unknown.
fn places_of(fid: Fid, run: &PurgeContext<'_, '_>) -> Result<Option<Vec<Place>>> {
    let file = found(run.ports.files.examine(&[fid.into()], &Needs::default()).pop())?;
    Ok(file.map_or(Some(Vec::new()), |file| file.places))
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
pub(super) fn give_back(
    batch: &QuarantineBatch,
    file: &PurgedFile,
    run: &mut PurgeContext<'_, '_>,
) -> Result<FileOutcome> {
    match file.put_back(run.ports.files) {
        Ok(true) => {}
        Ok(false) => return Ok(FileOutcome::Stranded),
        Err(error) if only_batches(places_of(file.fid, run)?.as_deref()).is_some() => {
            tracing::warn!(rule = run.rule(), "{error}");
            return Ok(FileOutcome::Unreturned(error));
        }
        Err(error) => return Err(error),
    }

    run.ports.log.write(run.rule(), PurgeEvent::Returned, &[file])?;
    leave(batch, file, run)
}

/// Lets undelete find files that must survive and have no name, and raises the alert about them.
pub(super) fn report_as_nameless(files: &[&PurgedFile], run: &mut PurgeContext<'_, '_>) -> Result<()> {
    if let Some(example) = files.first() {
        run.state.quarantine_problem = Some(QuarantineProblem::StrandedFile { fid: example.fid.to_string() });
    }
    records::store(files, false, run)
}

/// Moves files into a batch that never expires.
pub(super) fn move_stranded_files(
    batch: &QuarantineBatch,
    files: &[&PurgedFile],
    run: &mut PurgeContext<'_, '_>,
) -> Result<()> {
    report_as_nameless(files, run)?;
    if files.is_empty() {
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
