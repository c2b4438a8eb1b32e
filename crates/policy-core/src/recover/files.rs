//! Creates the entries that are not directories, with all their names.

use std::collections::BTreeSet;

use lustreapi_sys::abi::HS_RELEASED;

use super::directories::{self, Place, Places};
use super::version::{self, Age, Choice};
use super::{Finding, Obstacle, Options, Outcome, Ports, Shortcoming, Source, finding};
use crate::catalog::{CatalogEntry, SpecialFile};
use crate::file::{Attributes, Entry, FileType};
use crate::ports::{CopyRecord, Creation, Error, OldCopy, Result, TargetDirectory};
use crate::undelete::is_hidden_name;
use crate::{Fid, paths};

const ACCESS_BITS: u16 = 0o777;
const SET_ID_BITS: u16 = 0o6000;
/// With fewer files than this in a directory, [`TargetDirectory::expect_many_files`] costs more requests than
/// it saves.
const MIN_MANY_FILES: usize = 3;

pub(super) struct FileToCreate {
    entry: CatalogEntry,
    /// The paths within the subtree that is recovered. There is at least one.
    selected_paths: Vec<Vec<u8>>,
    /// The paths outside the subtree that is recovered. The recovery of another subtree may already have
    /// created the file under one of these paths.
    other_paths: Vec<Vec<u8>>,
}

impl FileToCreate {
    pub(super) fn if_selected(paths: Vec<Vec<u8>>, entry: CatalogEntry, options: &Options) -> Option<Self> {
        let (selected_paths, other_paths): (Vec<_>, _) =
            paths.into_iter().partition(|path| options.selects(path));
        if selected_paths.is_empty() { None } else { Some(Self { entry, selected_paths, other_paths }) }
    }

    /// Returns the directory of the first selected path.
    pub(super) fn directory(&self) -> &[u8] {
        paths::split(&self.selected_paths[0]).0
    }
}

/// Creates the files of one directory one after the other, and returns a finding for each.
pub(super) fn create_all(
    ports: Ports<'_>,
    options: &Options,
    places: &Places,
    files: &[FileToCreate],
) -> Vec<Finding> {
    let has_many_files = files.len() >= MIN_MANY_FILES;
    let mut creator = Creator { ports, options, places, has_many_files, last_directory: None };
    let mut findings = Vec::new();
    for file in files {
        let (outcome, size) =
            creator.create(file).unwrap_or_else(|error| (Outcome::Failed(error), file.entry.attributes.size));
        findings.push(Finding { size, ..finding(options, &file.selected_paths[0], &file.entry, outcome) });
    }
    findings
}

/// A file as it is to be created.
struct Plan {
    entry: CatalogEntry,
    /// `None` if the file has no data.
    copy: Option<OldCopy>,
    shortcomings: BTreeSet<Shortcoming>,
}

/// The paths of one file, grouped by whether they exist in the target.
#[derive(Default)]
struct Names<'a> {
    free: Vec<&'a [u8]>,
    taken: Vec<(&'a [u8], Entry)>,
    /// The files at the paths outside the selection.
    unselected: Vec<Entry>,
    /// Why a selected name cannot be created. A name that already exists does not count as an obstacle here.
    obstacle: Option<Obstacle>,
}

struct Creator<'a> {
    ports: Ports<'a>,
    options: &'a Options,
    places: &'a Places,
    has_many_files: bool,
    last_directory: Option<Box<dyn TargetDirectory + 'a>>,
}

impl Creator<'_> {
    /// Returns the outcome, and the size that the file has then.
    fn create(&mut self, file: &FileToCreate) -> Result<(Outcome, u64)> {
        let entry = &file.entry;
        let names = self.look_up_names(file)?;
        let skipped = |obstacle| Ok((Outcome::Skipped(obstacle), entry.attributes.size));
        if names.free.is_empty() && names.taken.is_empty() {
            return skipped(names.obstacle.unwrap_or(Obstacle::NoDirectory));
        }

        // An original file that still exists in this file system needs no copy.
        let is_own_catalog = self.options.source == Source::CatalogOfTarget;
        if is_own_catalog && names.taken.iter().any(|(_, existing)| existing.fid == entry.fid) {
            return Ok((self.add_names_to_original(entry.fid, &names)?, entry.attributes.size));
        }

        match self.plan(entry)? {
            Ok(plan) => {
                let size = plan.entry.attributes.size;
                Ok((self.create_with_names(plan, names)?, size))
            }
            Err(obstacle) => skipped(obstacle),
        }
    }

    /// Gives a file that has survived its missing hard links back.
    fn add_names_to_original(&mut self, fid: Fid, names: &Names<'_>) -> Result<Outcome> {
        let mut shortcomings = BTreeSet::new();
        if !self.options.dry_run {
            for path in &names.free {
                if self.directory_of(path)?.link(fid, paths::split(path).1)? == Creation::NameInUse {
                    shortcomings.insert(Shortcoming::NamesMissing);
                }
            }
        }
        Ok(if names.free.is_empty() {
            Outcome::Present(shortcomings)
        } else {
            Outcome::Created(shortcomings)
        })
    }

    /// Looks up each path of a file in the target. A directory that this run has created is not queried.
    fn look_up_names<'f>(&mut self, file: &'f FileToCreate) -> Result<Names<'f>> {
        let mut names = Names::default();
        for path in &file.selected_paths {
            let (directory, name) = paths::split(path);
            match self.places.get(directory) {
                // A file of this name could be taken for an interrupted undelete.
                _ if is_hidden_name(name) => names.obstacle = Some(Obstacle::ReservedName),
                None | Some(Place::Unusable) => names.obstacle = Some(Obstacle::NoDirectory),
                // The file may already exist in this unreadable directory. Creating it under another name
                // would turn its hard links into separate files.
                Some(Place::Unknown) => return Ok(Names::default()),
                Some(Place::New(_) | Place::Planned) => names.free.push(path),
                Some(Place::Resumed(_) | Place::Existing(_)) => match self.directory_of(path)?.entry(name)? {
                    Some(existing) => names.taken.push((path.as_slice(), existing)),
                    None => names.free.push(path),
                },
            }
        }

        for path in &file.other_paths {
            let (directory, name) = paths::split(path);
            if let Some(directory) = self.ports.target.open_path(&self.options.in_target(directory))? {
                names.unselected.extend(directory.entry(name)?);
            }
        }
        Ok(names)
    }

    /// Chooses the copy and the attributes of a file.
    fn plan(&self, entry: &CatalogEntry) -> Result<std::result::Result<Plan, Obstacle>> {
        let file = &entry.attributes;
        let mut shortcomings = shortcomings_of_attributes(file);
        if entry.is_partial {
            shortcomings.insert(Shortcoming::AttributesMissing);
        }
        if entry.names.len() < file.links as usize {
            shortcomings.insert(Shortcoming::NamesMissing);
        }

        let choice = match (file.file_type, entry.special) {
            (FileType::File, _) => {
                version::choose(self.ports.copies, entry.fid, file, self.options.preference)?
            }
            (FileType::Symlink, _) | (FileType::Special, Some(SpecialFile::Fifo | SpecialFile::Socket)) => {
                Choice::default()
            }
            // Devices are not recreated, because a forged catalog could give a user access to a disk.
            _ => return Ok(Err(Obstacle::Device)),
        };
        if choice.ignores_later_data {
            shortcomings.insert(Shortcoming::UnverifiedCopy);
        }

        // An empty file needs no copy, and must not get the data of an earlier version. So use a copy for it
        // only if the copy is known to be of the same or a newer version, or may be that of a rebind.
        let chosen = choice.copy.filter(|(_, age)| match age {
            Age::Same | Age::Newer => true,
            Age::Unknown => file.size > 0 || version::may_be_empty_placeholder(file),
            Age::Older => file.size > 0,
        });
        let (attributes, copy) = match chosen {
            None if file.file_type == FileType::File && file.size > 0 => return Ok(Err(Obstacle::NoCopy)),
            None => (version::attributes_without_copy(file), None),
            Some((copy, age)) => {
                match age {
                    // Without a reference, no restore would notice if that change is damage.
                    Age::Same if copy.has_unexplained_change && file.reference.is_none() => {
                        shortcomings.extend([Shortcoming::UnverifiedCopy]);
                    }
                    Age::Same => {}
                    Age::Older => shortcomings.extend([Shortcoming::OlderVersion]),
                    // Only its mtime makes such a copy look newer, and damage sets the mtime too.
                    Age::Newer if matches!(copy.stored.record, CopyRecord::Missing { .. }) => {
                        shortcomings.extend([Shortcoming::NewerVersion, Shortcoming::UnverifiedCopy]);
                    }
                    Age::Newer => shortcomings.extend([Shortcoming::NewerVersion]),
                    Age::Unknown => shortcomings.extend([Shortcoming::UnverifiedCopy]),
                }

                // A released file of the size 0 would look like a placeholder, so create an empty file
                // without a copy.
                let attributes = version::attributes_with_copy(file, &copy, age);
                if attributes.size == 0 {
                    (version::attributes_without_copy(&attributes), None)
                } else {
                    (attributes, Some(copy))
                }
            }
        };
        let entry = CatalogEntry { attributes, special: entry.special, ..CatalogEntry::default() };
        Ok(Ok(Plan { entry, copy, shortcomings }))
    }

    /// Creates the file under its first free name, unless an earlier run has created it. Then adds the other
    /// free names as hard links.
    fn create_with_names(&mut self, mut plan: Plan, names: Names<'_>) -> Result<Outcome> {
        let Names { free, taken, unselected, obstacle } = names;
        let mut lacks_names = obstacle.is_some();

        let wanted = &plan.entry.attributes;
        let mut fid =
            unselected.iter().find(|other| is_same_file(&other.attributes, wanted)).map(|other| other.fid);
        let mut has_changed = false;
        for (path, existing) in &taken {
            let is_resumed =
                self.resume_creation(path, &plan)? || self.restore_origin(path, existing, &mut plan)?;
            has_changed |= is_resumed;
            if is_resumed || is_same_file(&existing.attributes, &plan.entry.attributes) {
                fid = Some(existing.fid);
            } else {
                lacks_names = true;
            }
        }

        if let (Some(fid), Some(copy)) = (fid, &plan.copy)
            && !self.ports.copies.is_attached(copy, fid)?
        {
            plan.shortcomings.insert(Shortcoming::NoOwnCopy);
        }

        let new_names = if self.options.dry_run { free.len() } else { self.add_names(&free, fid, &plan)? };
        lacks_names |= new_names < free.len();
        has_changed |= new_names > 0;

        if fid.is_none() && new_names == 0 {
            return Ok(Outcome::Skipped(Obstacle::NameInUse));
        }
        if lacks_names {
            plan.shortcomings.insert(Shortcoming::NamesMissing);
        }
        Ok(if has_changed {
            Outcome::Created(plan.shortcomings)
        } else {
            Outcome::Present(plan.shortcomings)
        })
    }

    /// Links the file `fid` under each of `paths`. If `fid` is `None`, creates the file under the first free
    /// path. Returns how many of the paths were still free.
    fn add_names(&mut self, paths: &[&[u8]], mut fid: Option<Fid>, plan: &Plan) -> Result<usize> {
        let mut added = 0;
        for path in paths {
            let creation = match fid {
                Some(fid) => self.directory_of(path)?.link(fid, paths::split(path).1)?,
                None => self.create_at(path, plan)?,
            };
            if creation == Creation::NameInUse {
                continue;
            }

            added += 1;
            if fid.is_none() && paths.len() > 1 {
                fid = Some(self.fid_of_new_file(path, plan)?);
            }
        }
        Ok(added)
    }

    /// Completes a file without data whose creation was interrupted. A file with data is created anew
    /// instead, because its placeholder has been deleted.
    fn resume_creation(&mut self, path: &[u8], plan: &Plan) -> Result<bool> {
        if plan.copy.is_some() || self.options.dry_run {
            return Ok(false);
        }
        self.directory_of(path)?.resume_creation(paths::split(path).1, &plan.entry)
    }

    /// Gives the origin xattr back to a recovered file from which a tool such as `rsync -X` has removed it.
    fn restore_origin(&mut self, path: &[u8], existing: &Entry, plan: &mut Plan) -> Result<bool> {
        let Some(copy) = &plan.copy else { return Ok(false) };
        let (found, wanted) = (&existing.attributes, &plan.entry.attributes);
        let has_lost_origin = found.hsm.has(HS_RELEASED)
            && found.origin().is_none()
            && (found.size, found.mtime, found.uid) == (wanted.size, wanted.mtime, wanted.uid);
        if !has_lost_origin || !self.directory_of(path)?.was_never_restored(existing.fid)? {
            return Ok(false);
        }

        if !self.options.dry_run {
            self.directory_of(path)?.set_origin(existing.fid, &copy.origin)?;
        }
        // A user may have given this name to another file with the same size and mtime.
        plan.shortcomings.insert(Shortcoming::UnverifiedCopy);
        Ok(true)
    }

    fn create_at(&mut self, path: &[u8], plan: &Plan) -> Result<Creation> {
        let copies = self.ports.copies;
        let has_many_files = self.has_many_files;
        let name = paths::split(path).1;
        let directory = self.directory_of(path)?;
        match &plan.copy {
            Some(copy) => {
                if has_many_files {
                    directory.expect_many_files();
                }
                directory.create_released(name, &plan.entry.attributes, &|fid| copies.attach(copy, fid))
            }
            None => directory.create(name, &plan.entry),
        }
    }

    /// In a directory that existed before, a user can have put another file in the place of the new one.
    fn fid_of_new_file(&mut self, path: &[u8], plan: &Plan) -> Result<Fid> {
        match self.directory_of(path)?.entry(paths::split(path).1)? {
            Some(entry) if is_same_file(&entry.attributes, &plan.entry.attributes) => Ok(entry.fid),
            _ => Err(Error::Lustre("another process has replaced the new file".to_owned())),
        }
    }

    /// Opens the directory of a selected path, unless it is the one that was opened last.
    fn directory_of(&mut self, path: &[u8]) -> Result<&dyn TargetDirectory> {
        let path = paths::split(path).0;
        let Some(info) = self.places.get(path).and_then(|place| place.info()) else {
            return Err(Error::Lustre("the directory was not created".to_owned()));
        };

        let directory = match self.last_directory.take() {
            Some(directory) if directory.info().fid == info.fid => directory,
            _ => directories::open(self.ports.target, &self.options.in_target(path), info)?,
        };
        Ok(&**self.last_directory.insert(directory))
    }
}

/// Returns whether a recovery has created `existing` with the attributes `wanted`. A recovered file with data
/// is recognized by its origin xattr, which only root can set. Files without data have no such xattr. They
/// count as the same if their type, mtime, link target, owner and mode are equal.
fn is_same_file(existing: &Attributes, wanted: &Attributes) -> bool {
    if let Some(origin) = wanted.origin() {
        return existing.origin() == Some(origin);
    }

    let has_data = existing.file_type == FileType::File && existing.size > 0;
    let has_same_access = (existing.uid, existing.gid, existing.permissions & ACCESS_BITS)
        == (wanted.uid, wanted.gid, wanted.permissions & ACCESS_BITS);
    (existing.file_type, existing.mtime) == (wanted.file_type, wanted.mtime)
        && existing.link_target == wanted.link_target
        && has_same_access
        && !has_data
}

pub(super) fn shortcomings_of_attributes(file: &Attributes) -> BTreeSet<Shortcoming> {
    let mut shortcomings = BTreeSet::new();
    if file.permissions & SET_ID_BITS != 0 {
        shortcomings.insert(Shortcoming::SetIdCleared);
    }
    if file.saved_xattrs.is_incomplete {
        shortcomings.insert(Shortcoming::AttributesMissing);
    }
    shortcomings
}
