//! Recreates directories, and decides whether an existing directory may receive a deleted file.
//!
//! The record of a recreated directory is in the state `Undeleting` until its times are set, so that a
//! repeated command recognizes the directory. The record then stays as long as deleted files below it remain,
//! because it proves who owned their directory.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_cli_common::policy::UndeleteOptions;
use coordinatool_policy_core::deleted::{Accuracy, CopyState, Deleted};
use coordinatool_policy_core::file::{Attributes, FileType, ROOT_UID};
use coordinatool_policy_core::ports::{self, Creation, FileSystem, Index, Rebuilder};
use coordinatool_policy_core::undelete::{add_to_index, safe_attributes};
use coordinatool_policy_core::{Fid, paths};
use coordinatool_policy_lustre::Lustre;

use super::PathToRecreate;
use super::report::{Outcome, Recreated, Report, Shortcoming};
use crate::commands::Result;
use crate::commands::output::{Names, warn};
use crate::commands::site::Site;

const PRIVATE_MODE: u16 = 0o700;
/// Stands for the FID of a directory that a dry run would have created.
const NOT_CREATED: Fid = Fid::new(0, 0, 0);

pub(super) struct Directories<'a> {
    site: &'a Site,
    /// The path that was given with `--to`. Its parent is trusted, because the administrator has chosen it.
    to_option: Option<&'a [u8]>,
    dry_run: bool,
    /// The directories that can still receive files, by path.
    unfinished: BTreeMap<Vec<u8>, Directory>,
    names: Names,
}

#[derive(Clone)]
struct Directory {
    fid: Fid,
    owner: u32,
    /// Present if the directory was recreated, either by this command or by an earlier one that was
    /// interrupted.
    record: Option<Deleted>,
}

/// The directory from which a file was deleted. The directory may have been deleted too, or may still exist
/// under any name.
struct Original {
    parent: Fid,
    attributes: Attributes,
    record: Option<Deleted>,
}

impl From<Deleted> for Original {
    fn from(record: Deleted) -> Self {
        Self { parent: record.parent, attributes: safe_attributes(&record, None), record: Some(record) }
    }
}

impl<'a> Directories<'a> {
    pub(super) fn new(site: &'a Site, top: &'a [u8], options: &UndeleteOptions) -> Self {
        let to_option = if options.to.is_some() { Some(top) } else { None };
        Self {
            site,
            to_option,
            dry_run: options.dry_run,
            unfinished: BTreeMap::new(),
            names: Names::default(),
        }
    }

    /// Provides the directories above an item, and the item itself if it is a directory.
    pub(super) fn prepare(&mut self, item: &PathToRecreate, report: &mut Report<'_>) -> Result<()> {
        let PathToRecreate { file, target, .. } = item;
        let owner = safe_attributes(file, None).uid;
        if file.attributes.file_type == FileType::Directory {
            self.ensure_directory(target, file.fid, owner, report)
        } else {
            self.ensure_parent(target, file.parent, owner, report)
        }
    }

    fn ensure_parent(
        &mut self,
        path: &[u8],
        original_fid: Fid,
        child_owner: u32,
        report: &mut Report<'_>,
    ) -> Result<()> {
        let parent = paths::split(path).0;
        if parent.is_empty() || self.to_option == Some(path) {
            return Ok(());
        }
        self.ensure_directory(parent, original_fid, child_owner, report)
    }

    /// Ensures that `path` is a directory that may receive the deleted entries of the directory
    /// `original_fid`.
    ///
    /// A missing directory is created. An existing one is accepted if it is the original or has the same
    /// owner, or if it is the path of `--to` and belongs to root. If the index lacks the original, it must
    /// belong to root or to `child_owner`, the owner of the entry that is to be recreated in it.
    fn ensure_directory(
        &mut self,
        path: &[u8],
        original_fid: Fid,
        child_owner: u32,
        report: &mut Report<'_>,
    ) -> Result<()> {
        let original = self.load_original(original_fid)?;
        let original_owner = original.as_ref().map(|original| original.attributes.uid);
        let directory = match self.find_or_complete_existing(path, original.as_ref())? {
            Some(directory) => directory,
            None => self.create(path, original, child_owner, report)?,
        };
        let Directory { fid, owner, .. } = directory;
        self.unfinished.insert(path.to_vec(), directory);

        // Another user can have created a directory of the same name, and must not receive the deleted files.
        let is_original = fid == original_fid;
        let is_chosen_by_administrator = self.to_option == Some(path) && owner == ROOT_UID;
        let has_right_owner = match original_owner {
            Some(original_owner) => owner == original_owner,
            None => owner == child_owner || owner == ROOT_UID,
        };
        if is_original || is_chosen_by_administrator || has_right_owner {
            return Ok(());
        }

        let message = format!(
            "{} is not the original directory, and belongs to {} instead of {}; choose another place with \
             --to",
            self.site.absolute(path),
            self.names.user(owner),
            self.names.user(original_owner.unwrap_or(child_owner)),
        );
        Err(message.into())
    }

    fn load_original(&self, fid: Fid) -> Result<Option<Original>> {
        Ok(match self.site.index.row(fid)? {
            Some(row) => {
                Some(Original { parent: row.entry.parent, attributes: row.entry.attributes, record: None })
            }
            None => self.site.index.deleted_file(fid)?.map(Original::from),
        })
    }

    /// Returns the directory at `path`, or `None` if there is none. A directory that an interrupted undelete
    /// has left unfinished first gets the attributes of `original`.
    fn find_or_complete_existing(
        &self,
        path: &[u8],
        original: Option<&Original>,
    ) -> Result<Option<Directory>> {
        if let Some(directory) = self.unfinished.get(path) {
            return Ok(Some(directory.clone()));
        }
        let Some(entry) = self.site.lustre.entry_at(path)? else { return Ok(None) };
        if entry.attributes.file_type != FileType::Directory {
            return Err(format!("{} exists and is not a directory", self.site.absolute(path)).into());
        }

        // An interrupted undelete can have created the directory without giving it its attributes.
        let record = original.and_then(|original| original.record.clone());
        if let Some(Original { attributes, .. }) = original
            && !self.dry_run
            && self.site.lustre.resume_interrupted_creation(path, attributes)?
        {
            return self
                .mark_as_undeleting(Directory { fid: entry.fid, owner: attributes.uid, record })
                .map(Some);
        }

        if self.site.requester.is_some() && Lustre::is_unfinished(&entry.attributes) {
            let name = self.site.absolute(path);
            let advice = "remove it with rmdir, and run the command again";
            return Err(format!("an interrupted undelete has left {name} unfinished; {advice}").into());
        }

        let record = record.filter(|record| record.copy == CopyState::Undeleting(entry.fid));
        Ok(Some(Directory { fid: entry.fid, owner: entry.attributes.uid, record }))
    }

    /// Recreates a directory and its missing parents, and adds it to `report`. A dry run only reports it.
    ///
    /// `original` is what the index has about the deleted directory. Without it, the directory belongs to
    /// `child_owner`, the owner of the entry that is to be recreated in it, and nobody else gets access.
    fn create(
        &mut self,
        path: &[u8],
        original: Option<Original>,
        child_owner: u32,
        report: &mut Report<'_>,
    ) -> Result<Directory> {
        let is_original_indexed = original.is_some();
        let Original { parent, attributes, record } =
            original.unwrap_or_else(|| self.private_directory(child_owner));
        let shortcomings = record.as_ref().map(directory_shortcomings).unwrap_or_default();
        let owner = attributes.uid;

        if let Some(requester) = &self.site.requester {
            let name = self.site.absolute(path);
            if owner != requester.uid() {
                let advice = "choose another place with --to";
                return Err(format!("the deleted directory {name} was not yours; {advice}").into());
            }
            if !requester.may_create(path)? {
                return Err(format!("you may not create {name}; choose another place with --to").into());
            }
        }

        self.ensure_parent(path, parent, owner, report)?;
        let directory = if self.dry_run {
            Directory { fid: NOT_CREATED, owner, record: None }
        } else {
            let fid = self.create_in_lustre(path, &attributes)?;
            self.mark_as_undeleting(Directory { fid, owner, record })?
        };

        if !is_original_indexed {
            warn(&format!(
                "the former owner and mode of {} are unknown; only the user {} gets access",
                self.site.absolute(path),
                self.names.user(owner)
            ));
        }
        report.add(path, FileType::Directory, &Outcome::Recreated(Recreated { size: 0, shortcomings }));
        Ok(directory)
    }

    /// Returns the FID of the new directory, which is then also in the index.
    fn create_in_lustre(&self, path: &[u8], attributes: &Attributes) -> Result<Fid> {
        let site = self.site;
        let name = site.absolute(path);
        if site.lustre.create(path, attributes)? == Creation::NameInUse {
            return Err(format!("another process has just created {name}; try again").into());
        }

        let entry = site.lustre.entry_at(path)?;
        let entry = entry.ok_or_else(|| format!("another process has deleted {name} again"))?;
        let fid = entry.fid;
        add_to_index(entry, &site.index)?;
        Ok(fid)
    }

    /// Stores the new FID in the record of the deleted directory, so that a repeated command recognizes the
    /// recreated directory.
    fn mark_as_undeleting(&self, directory: Directory) -> Result<Directory> {
        if let Some(record) = &directory.record {
            self.site.index.swap_copy_state(
                record.fid,
                record.copy,
                Some(CopyState::Undeleting(directory.fid)),
            )?;
        }
        Ok(directory)
    }

    fn private_directory(&self, owner: u32) -> Original {
        let attributes = Attributes {
            file_type: FileType::Directory,
            permissions: PRIVATE_MODE,
            uid: owner,
            atime: self.site.now,
            mtime: self.site.now,
            ..Attributes::default()
        };
        Original { parent: Fid::default(), attributes, record: None }
    }

    /// Finishes each directory that cannot contain a path that sorts after `last_path`. If `last_path` is
    /// `None`, finishes all directories. Returns the errors.
    pub(super) fn finish_before(&mut self, last_path: Option<&[u8]>) -> Vec<ports::Error> {
        let mut errors = Vec::new();
        for (path, directory) in std::mem::take(&mut self.unfinished).into_iter().rev() {
            // Compare by plain prefix, not by path components. `a.txt` sorts between `a` and `a/b`, so the
            // directory `a` must stay unfinished when `last_path` is `a.txt`.
            if last_path.is_some_and(|last_path| last_path.starts_with(&path)) {
                self.unfinished.insert(path, directory);
            } else if !self.dry_run {
                errors.extend(self.finish(&path, directory).err());
            }
        }
        errors
    }

    fn finish(&self, path: &[u8], directory: Directory) -> ports::Result<()> {
        let Some(record) = directory.record else { return Ok(()) };
        // An ordinary user does not finish another user's directory, because that user's undelete may still
        // be working in it.
        if self.site.requester.as_ref().is_some_and(|requester| requester.uid() != directory.owner) {
            return Ok(());
        }

        if record.accuracy != Accuracy::NeverRead {
            self.site.lustre.set_times(path, &record.attributes)?;
        }

        // Keep the directory's record while the index has deleted files below that directory. The record
        // proves who owned the directory.
        let mut remaining = record.path.iter().flat_map(|path| self.site.deleted_below(path));
        let is_needed = remaining.any(|file| !file.is_ok_and(|file| file.path == record.path));
        let state = if is_needed { Some(CopyState::Absent) } else { None };
        self.site.index.swap_copy_state(record.fid, CopyState::Undeleting(directory.fid), state).map(drop)
    }
}

/// Returns the ways in which a recreated directory differs from the deleted one. Unlike a file, a directory
/// has no archive copy that could show its owner.
fn directory_shortcomings(record: &Deleted) -> BTreeSet<Shortcoming> {
    if record.accuracy == Accuracy::NeverRead {
        BTreeSet::from([Shortcoming::OwnerUnknown])
    } else {
        Shortcoming::of_attributes(record)
    }
}
