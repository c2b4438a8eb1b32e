//! Recreates the tree of a lost file system from its catalog, with released files that use the old copies.
//!
//! A recovery has three passes: it creates the directories, then the other files, and then gives the
//! directories their attributes. Until then no user can enter a new directory. The recovery keeps no state of
//! its own: a repeated run compares the entries with the files in the target.

mod directories;
mod files;
pub mod from_copies;
pub mod lost_ost;
mod outcome;
mod schedule;
#[cfg(test)]
mod tests;
mod version;

use std::borrow::Cow;

use self::directories::{Place, Places};
use self::files::FileToCreate;
pub use self::outcome::{Finding, Obstacle, Outcome, Shortcoming};
pub use self::version::Preference;
use crate::catalog::{CatalogEntry, CatalogError, ORPHANS_DIRECTORY, Tree};
use crate::paths;
use crate::ports::{OldCopies, Result, Target};

/// The number of entries that are created in parallel before their findings are reported.
const BATCH_ENTRIES: usize = 8192;
/// Four times `PATH_MAX`. This bounds the memory that a forged catalog can take for one path.
const MAX_PATH_BYTES: usize = 16 << 10;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// The directory that stands for the root of the lost file system. Its parent must exist.
    pub target: Vec<u8>,
    /// The path in the lost file system at and below which files come back. Empty for all.
    pub subtree: Vec<u8>,
    pub preference: Preference,
    pub source: Source,
    pub dry_run: bool,
}

/// Where the entries come from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    CatalogOfOtherFileSystem,
    /// The catalog describes the target file system itself. If an existing file has the same FID as its
    /// catalog entry, it is the original file.
    CatalogOfTarget,
    /// See [`from_copies`]. The owners of directories are guesses.
    Copies,
}

impl Options {
    /// Returns whether `path`, a path in the lost file system, is to be recovered.
    pub fn selects(&self, path: &[u8]) -> bool {
        paths::is_at_or_below(path, &self.subtree)
    }

    /// Converts a path in the lost file system to the corresponding path in the target.
    pub fn in_target(&self, path: &[u8]) -> Vec<u8> {
        let mut whole = self.target.clone();
        if !path.is_empty() {
            paths::push(&mut whole, path);
        }
        whole
    }
}

#[derive(Clone, Copy)]
pub struct Ports<'a> {
    pub target: &'a dyn Target,
    pub copies: &'a dyn OldCopies,
}

/// Runs the work of a recovery, and receives its results.
pub trait Driver {
    /// Calls `work` for all items, in any order or in parallel. The results have the order of the items.
    fn map<T: Sync, R: Send>(&self, items: &[T], work: impl Fn(Ports<'_>, &T) -> R + Sync) -> Vec<R>;

    /// Receives the findings of a batch. An error ends the recovery, and leaves the new directories
    /// unfinished.
    fn report(&mut self, findings: Vec<Finding>) -> Result<()>;
}

/// Recovers the directories of `tree`, and the other files among `entries`. An entry that fails does not stop
/// the others.
pub fn run(
    driver: &mut impl Driver,
    options: &Options,
    tree: &Tree,
    entries: impl Iterator<Item = std::result::Result<CatalogEntry, CatalogError>>,
) -> std::result::Result<(), CatalogError> {
    let mut recovery = Recovery { driver, options, places: Places::default(), unfinished: Vec::new() };
    recovery.create_tree(tree)?;

    let mut batch = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.is_directory() {
            continue;
        }
        batch.extend(FileToCreate::if_selected(tree.paths(&entry), entry, options));
        if batch.len() == BATCH_ENTRIES {
            recovery.create_files(std::mem::take(&mut batch))?;
        }
    }
    recovery.create_files(batch)?;

    Ok(recovery.finish_directories()?)
}

/// A directory of the lost file system.
struct DirectoryToCreate<'a> {
    path: Vec<u8>,
    entry: Cow<'a, CatalogEntry>,
}

impl DirectoryToCreate<'_> {
    fn depth(&self) -> usize {
        self.path.split(|byte| *byte == b'/').filter(|name| !name.is_empty()).count()
    }
}

struct Recovery<'a, D> {
    driver: &'a mut D,
    options: &'a Options,
    places: Places,
    /// The directories that still lack their attributes, each after its parent.
    unfinished: Vec<DirectoryToCreate<'a>>,
}

impl<'a, D: Driver> Recovery<'a, D> {
    /// Creates the selected directories and their ancestors, those of one depth in parallel.
    fn create_tree(&mut self, tree: &'a Tree) -> Result<()> {
        let options = self.options;
        let mut directories = Vec::new();
        for (path, entry) in tree.directories() {
            if !options.selects(&path) && !paths::is_at_or_below(&options.subtree, &path) {
                continue;
            }
            if path.len() > MAX_PATH_BYTES {
                let outcome = Outcome::Skipped(Obstacle::PathTooLong);
                self.driver.report(vec![finding(options, &path, entry, outcome)])?;
            } else {
                directories.push(DirectoryToCreate { path, entry: Cow::Borrowed(entry) });
            }
        }
        directories.sort_by_cached_key(DirectoryToCreate::depth);

        let mut directories = directories.into_iter().peekable();
        while let Some(depth) = directories.peek().map(DirectoryToCreate::depth) {
            let level = std::iter::from_fn(|| directories.next_if(|next| next.depth() == depth));
            self.create_directories(level.take(BATCH_ENTRIES).collect())?;
        }
        Ok(())
    }

    fn create_directories(&mut self, batch: Vec<DirectoryToCreate<'a>>) -> Result<()> {
        let Self { options, places, .. } = &*self;
        let results = self.driver.map(&batch, |ports, directory| {
            directories::provide(ports.target, options, places, &directory.path, &directory.entry)
        });

        let mut findings = Vec::new();
        for (directory, (place, outcome)) in batch.into_iter().zip(results) {
            findings.push(finding(self.options, &directory.path, &directory.entry, outcome));
            self.places.insert(directory.path.clone(), place);
            if matches!(place, Place::New(_) | Place::Resumed(_)) {
                self.unfinished.push(directory);
            }
        }
        self.driver.report(findings)
    }

    fn create_files(&mut self, batch: Vec<FileToCreate>) -> Result<()> {
        // An orphan is an entry without a usable path. The tree includes the directory for orphans only if
        // one of the orphans is a directory. If all orphans are files, create it here.
        let orphans = ORPHANS_DIRECTORY.as_bytes();
        if !self.places.contains_key(orphans) && batch.iter().any(|file| file.directory() == orphans) {
            let entry = CatalogEntry { attributes: Tree::orphans_directory(), ..CatalogEntry::default() };
            self.create_directories(vec![DirectoryToCreate {
                path: orphans.to_vec(),
                entry: Cow::Owned(entry),
            }])?;
        }

        let Self { options, places, .. } = &*self;
        let tasks = schedule::into_tasks(batch, places);
        let findings = self.driver.map(&tasks, |ports, task| files::create_all(ports, options, places, task));
        self.driver.report(findings.into_iter().flatten().collect())
    }

    /// Gives the directories their attributes, from the deepest ones up to the target, so that a user never
    /// sees an incomplete tree.
    fn finish_directories(mut self) -> Result<()> {
        if self.options.dry_run {
            return Ok(());
        }

        self.unfinished.sort_by_cached_key(DirectoryToCreate::depth);
        let Self { driver, options, places, unfinished } = self;
        let levels = unfinished.chunk_by(|one, next| one.depth() == next.depth());
        for batch in levels.rev().flat_map(|level| level.chunks(BATCH_ENTRIES)) {
            let findings = driver.map(batch, |ports, DirectoryToCreate { path, entry }| {
                let problem = directories::finish(ports.target, options, &places, path, entry)?;
                Some(finding(options, path, entry, problem))
            });
            driver.report(findings.into_iter().flatten().collect())?;
        }
        Ok(())
    }
}

fn finding(options: &Options, path: &[u8], entry: &CatalogEntry, mut outcome: Outcome) -> Finding {
    if let Outcome::Created(shortcomings) | Outcome::Present(shortcomings) = &mut outcome
        && paths::split(path).0 == ORPHANS_DIRECTORY.as_bytes()
    {
        shortcomings.insert(Shortcoming::Orphan);
    }

    let attributes = &entry.attributes;
    Finding {
        fid: entry.fid,
        path: options.in_target(path),
        file_type: attributes.file_type,
        size: attributes.size,
        outcome,
    }
}
