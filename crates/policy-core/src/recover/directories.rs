//! Creates and finishes directories, and decides whether an existing one may receive recovered files.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;

use super::{Obstacle, Options, Outcome, Shortcoming, Source, version};
use crate::catalog::CatalogEntry;
use crate::file::ROOT_UID;
use crate::paths;
use crate::ports::{DefaultLayouts, DirectoryInfo, Error, Result, Target, TargetDirectory};

/// The directories that have been handled, keyed by their paths in the lost file system.
pub(super) type Places = FxHashMap<Vec<u8>, Place>;

/// The state of a directory in the target. Each such directory corresponds to a directory of the lost file
/// system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// This run has created it. It is unfinished, and holds only the files that this run has created.
    New(DirectoryInfo),
    /// The directory existed before and is unfinished. It can hold the files of an interrupted run.
    Resumed(DirectoryInfo),
    /// It existed before and is finished, so it keeps its attributes.
    Existing(DirectoryInfo),
    /// This is a dry run. A real run would have created the directory.
    Planned,
    /// The directory's name is taken or its parent is missing, so no entry below it is recovered.
    Unusable,
    /// The directory or one of its ancestors could not be read, so its entries are unknown.
    Unknown,
}

impl Place {
    pub(super) fn info(self) -> Option<DirectoryInfo> {
        match self {
            Self::New(info) | Self::Resumed(info) | Self::Existing(info) => Some(info),
            Self::Planned | Self::Unusable | Self::Unknown => None,
        }
    }
}

/// Opens the directory at `path` in the target. Fails if that is no longer the directory `accepted`. Without
/// this check, the owner of the parent could swap in a directory of their own, and receive another user's
/// files.
pub(super) fn open<'a>(
    target: &'a dyn Target,
    path: &[u8],
    accepted: DirectoryInfo,
) -> Result<Box<dyn TargetDirectory + 'a>> {
    match target.open_path(path)? {
        Some(directory) if directory.info().fid == accepted.fid => Ok(directory),
        _ => Err(Error::Lustre(format!(
            "another process has moved or deleted the directory {:?}",
            String::from_utf8_lossy(path)
        ))),
    }
}

/// Finds or creates the directory for `path`, whose parent has been handled.
pub(super) fn provide(
    target: &dyn Target,
    options: &Options,
    places: &Places,
    path: &[u8],
    entry: &CatalogEntry,
) -> (Place, Outcome) {
    let provided = if path.is_empty() {
        provide_target(target, options, entry)
    } else {
        provide_subdirectory(target, options, places, path, entry)
    };
    let place = match provided {
        Ok(Ok(place)) => place,
        Ok(Err(obstacle)) => return (Place::Unusable, Outcome::Skipped(obstacle)),
        Err(error) => return (Place::Unknown, Outcome::Failed(error)),
    };

    // An interrupted run can have left placeholders, which may be marked as released and have the size 0.
    // Delete the placeholders instead of completing them, because this run may have no catalog entry or no
    // copy for their files.
    if let Place::Resumed(info) | Place::Existing(info) = place
        && !options.dry_run
        && let Err(error) = open(target, &options.in_target(path), info)
            .and_then(|directory| directory.discard_placeholders())
    {
        return (Place::Unknown, Outcome::Failed(error));
    }

    match place {
        Place::Existing(info) => {
            let compared = compare_existing(target, options, path, entry, info);
            (place, compared.map_or_else(Outcome::Failed, Outcome::Present))
        }
        Place::Unknown => (place, Outcome::Skipped(Obstacle::NoDirectory)),
        _ => (place, Outcome::Created(shortcomings(entry, options))),
    }
}

/// Reports whether an existing directory has other access rights than the lost directory. The existing
/// directory keeps its attributes, although the recovered files below it may have relied on stricter rights.
fn compare_existing(
    target: &dyn Target,
    options: &Options,
    path: &[u8],
    entry: &CatalogEntry,
    info: DirectoryInfo,
) -> Result<BTreeSet<Shortcoming>> {
    let is_guess = options.source == Source::Copies || entry.fid.is_zero();
    let is_original = options.source == Source::CatalogOfTarget && info.fid == entry.fid;
    let path = options.in_target(path);
    // A dry run cannot judge the root, because a real run may give it the attributes of the lost root.
    let is_undecided = options.dry_run && path.is_empty();
    if is_guess
        || is_original
        || is_undecided
        || open(target, &path, info)?.has_access_of(&entry.attributes)?
    {
        Ok(BTreeSet::new())
    } else {
        Ok([Shortcoming::OtherAccess].into())
    }
}

/// The administrator has chosen the target, so an existing one is accepted with any owner.
fn provide_target(
    target: &dyn Target,
    options: &Options,
    root: &CatalogEntry,
) -> Result<std::result::Result<Place, Obstacle>> {
    let Some(directory) = target.open_path(&options.target)? else {
        let (parent, name) = paths::split(&options.target);
        let Some(parent) = target.open_path(parent)? else { return Ok(Err(Obstacle::NoDirectory)) };
        return find_or_create(&*parent, name, root, options);
    };

    // The root of a new file system takes the place of the lost one, with its mode, ACLs and default layouts.
    let info = directory.info();
    let is_root_known = options.source != Source::Copies && !root.fid.is_zero();
    let may_take_over = options.target.is_empty() && is_root_known && !options.dry_run;
    if is_unfinished(info, root) || (may_take_over && directory.make_unfinished_if_empty()?) {
        Ok(Ok(Place::Resumed(info)))
    } else {
        Ok(Ok(Place::Existing(info)))
    }
}

fn provide_subdirectory(
    target: &dyn Target,
    options: &Options,
    places: &Places,
    path: &[u8],
    entry: &CatalogEntry,
) -> Result<std::result::Result<Place, Obstacle>> {
    let (parent, name) = paths::split(path);
    let place = places.get(parent).copied().unwrap_or(Place::Unusable);
    match place.info() {
        Some(info) => find_or_create(&*open(target, &options.in_target(parent), info)?, name, entry, options),
        None if matches!(place, Place::Planned | Place::Unknown) => Ok(Ok(place)),
        None => Ok(Err(Obstacle::NoDirectory)),
    }
}

fn find_or_create(
    parent: &dyn TargetDirectory,
    name: &[u8],
    entry: &CatalogEntry,
    options: &Options,
) -> Result<std::result::Result<Place, Obstacle>> {
    if options.dry_run {
        if parent.entry(name)?.is_none() {
            return Ok(Ok(Place::Planned));
        }
    } else if let Some(info) = parent.create_directory(name, entry)? {
        return Ok(Ok(Place::New(info)));
    }

    // A symbolic link to a directory does not count as a directory.
    let Some(info) = parent.find_directory(name)? else { return Ok(Err(Obstacle::NameInUse)) };
    if is_unfinished(info, entry) {
        return Ok(Ok(Place::Resumed(info)));
    }

    // Another user can have created a directory of the same name, and must not receive the files.
    let is_original = options.source == Source::CatalogOfTarget && info.fid == entry.fid;
    let is_as_good_as_a_guess = options.source == Source::Copies && info.owner == ROOT_UID;
    if info.owner == entry.attributes.uid || is_original || is_as_good_as_a_guess {
        Ok(Ok(Place::Existing(info)))
    } else {
        Ok(Err(Obstacle::OtherOwner))
    }
}

/// Returns whether a recovery has created the directory and not finished it. `finish` sets the owner just
/// before the mode, so an unfinished directory can belong to root or to its final owner.
fn is_unfinished(info: DirectoryInfo, entry: &CatalogEntry) -> bool {
    info.has_unfinished_mode && [ROOT_UID, entry.attributes.uid].contains(&info.owner)
}

fn shortcomings(entry: &CatalogEntry, options: &Options) -> BTreeSet<Shortcoming> {
    let mut shortcomings = BTreeSet::new();
    if options.source == Source::Copies {
        if entry.is_partial {
            shortcomings.insert(Shortcoming::OwnerUnknown);
        }
    } else if !entry.fid.is_zero() && (entry.is_partial || entry.attributes.saved_xattrs.is_incomplete) {
        shortcomings.insert(Shortcoming::AttributesMissing);
    }
    shortcomings
}

/// Gives an unfinished directory its attributes. Returns a problem, if there is one.
pub(super) fn finish(
    target: &dyn Target,
    options: &Options,
    places: &Places,
    path: &[u8],
    entry: &CatalogEntry,
) -> Option<Outcome> {
    let info = places.get(path)?.info()?;
    let entry =
        CatalogEntry { attributes: version::attributes_without_copy(&entry.attributes), ..entry.clone() };
    match open(target, &options.in_target(path), info).and_then(|directory| directory.finish(&entry)) {
        Ok(DefaultLayouts::Applied) => None,
        Ok(DefaultLayouts::Rejected) => Some(Outcome::LayoutRejected),
        Err(error) => Some(Outcome::Failed(error)),
    }
}
