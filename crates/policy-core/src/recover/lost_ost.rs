//! Replaces a file whose data was on a lost OST with a released file that has a copy of its own.
//!
//! Lustre cannot release the file itself, because a release asks the OSTs for the data version. As in an
//! undelete, the new file is built under a hidden name. It keeps that name until it takes the last name of
//! the damaged file, so a repeated call finds it.

use coordinatool_policy_api::file::OstIndex;

use super::files::shortcomings_of_attributes;
use super::version::{self, Age, Preference};
use super::{Finding, Obstacle, Outcome};
use crate::file::{Attributes, Details, FileType};
use crate::ports::{Creation, DamagedFiles, Error, FileSystem, OldCopies, OldCopy, Rebuilder, Result};
use crate::undelete::{hidden_name, is_hidden_name};
use crate::{Fid, paths};

/// This suffix and the next one are appended to undelete's hidden name, to name the new file and a further
/// link to it.
const NEW_FILE_SUFFIX: &str = ".new";
const NEW_LINK_SUFFIX: &str = ".link";

/// Returns whether any mirror of a file has an object on one of these OSTs.
pub fn uses_any(file: &Attributes, osts: &[OstIndex]) -> bool {
    let mut mirrors = file.layout.iter().flat_map(|layout| &layout.mirrors);
    mirrors.any(|mirror| mirror.osts.iter().any(|ost| osts.contains(ost)))
}

fn has_intact_mirror(file: &Attributes, lost_osts: &[OstIndex]) -> bool {
    let mut mirrors = file.layout.iter().flat_map(|layout| &layout.mirrors);
    mirrors.any(|mirror| !mirror.stale && !mirror.osts.iter().any(|ost| lost_osts.contains(ost)))
}

#[derive(Clone, Copy)]
pub struct Replacer<'a> {
    pub file_system: &'a dyn FileSystem,
    pub rebuilder: &'a dyn Rebuilder,
    pub damaged_files: &'a dyn DamagedFiles,
    /// The copies in the file system's own archive.
    pub copies: &'a dyn OldCopies,
    pub lost_osts: &'a [OstIndex],
    pub dry_run: bool,
}

impl Replacer<'_> {
    /// Returns `None` if the file has been deleted, or does not use a lost OST.
    pub fn replace(&self, fid: Fid) -> Option<Finding> {
        let mut finding = Finding {
            fid,
            path: Vec::new(),
            file_type: FileType::File,
            size: 0,
            outcome: Outcome::Skipped(Obstacle::NoCopy),
        };
        let file = match self.damaged_files.inspect_on_mdt(fid) {
            Ok(file) => file.filter(|file| uses_any(&file.attributes, self.lost_osts))?,
            Err(error) => return Some(Finding { outcome: Outcome::Failed(error), ..finding }),
        };

        finding.path = file.paths.iter().flatten().min().cloned().unwrap_or_default();
        finding.size = file.attributes.size;
        Some(Finding { outcome: self.replace_if_possible(&file).unwrap_or_else(Outcome::Failed), ..finding })
    }

    /// Replaces the file only if it has no intact mirror, its copy is current, and all its names are known.
    fn replace_if_possible(&self, file: &Details) -> Result<Outcome> {
        let attributes = &file.attributes;
        if has_intact_mirror(attributes, self.lost_osts) {
            return Ok(Outcome::Skipped(Obstacle::HasMirror));
        }

        // An outdated copy is not used, because the file's other stripes can hold data that the copy lacks.
        let copy = match version::choose(self.copies, file.fid, attributes, Preference::OfPresentState)?.copy
        {
            Some((copy, age)) if attributes.hsm.has_current_copy() && is_current(&copy, age, attributes) => {
                copy
            }
            Some(_) => return Ok(Outcome::Skipped(Obstacle::OutdatedCopy)),
            None => return Ok(Outcome::Skipped(Obstacle::NoCopy)),
        };

        let Some(paths) = &file.paths else { return Ok(Outcome::Skipped(Obstacle::UnknownNames)) };
        if paths.iter().any(|path| is_hidden_name(paths::split(path).1)) {
            return Ok(Outcome::Skipped(Obstacle::ReservedName));
        }
        if !self.dry_run {
            // The stripes on the other OSTs are worth more than a copy that cannot be restored.
            if !self.copies.is_intact(file.fid, attributes, &copy)? {
                return Ok(Outcome::Skipped(Obstacle::NoCopy));
            }
            self.replace_all_names(file, paths.clone(), &copy)?;
        }
        Ok(Outcome::Created(shortcomings_of_attributes(attributes)))
    }

    fn replace_all_names(&self, file: &Details, mut paths: Vec<Vec<u8>>, copy: &OldCopy) -> Result<()> {
        // The new file is built in the directory of the first path. That path is replaced last, so a repeated
        // call looks for the new file in the same directory.
        paths.sort_unstable();
        let Some((first, others)) = paths.split_first() else { return Err(changed()) };
        let hidden = hidden_path(first, file.fid, NEW_FILE_SUFFIX);
        let new = self.create_released(&hidden, &file.attributes, copy)?;

        for path in others {
            let link = hidden_path(path, file.fid, NEW_LINK_SUFFIX);
            if self.rebuilder.link(new, &link)? == Creation::NameInUse {
                return Err(changed());
            }
            self.take_name(file, path, new, &link)?;
        }
        self.take_name(file, first, new, &hidden)
    }

    /// Creates the released file at `hidden`, and returns its FID. Continues the work of an interrupted call.
    fn create_released(&self, hidden: &[u8], file: &Attributes, copy: &OldCopy) -> Result<Fid> {
        let attributes = version::attributes_with_copy(file, copy, Age::Same);
        let placeholder = match self.file_system.entry_at(hidden)? {
            // An interrupted call has already attached the copy to this file: the import starts only after
            // that step, and sets the origin xattr first.
            Some(entry) if entry.attributes.origin() == attributes.origin() => entry.fid,
            existing => {
                if let Some(entry) = existing {
                    self.rebuilder.discard_placeholder(entry.fid, hidden)?;
                }
                let placeholder = self.rebuilder.create_placeholder(hidden)?;
                if let Err(error) = self.copies.attach(copy, placeholder) {
                    self.rebuilder.discard_placeholder(placeholder, hidden)?;
                    return Err(error);
                }
                placeholder
            }
        };
        self.rebuilder.import(placeholder, &attributes)?;
        Ok(placeholder)
    }

    fn take_name(&self, file: &Details, path: &[u8], new: Fid, hidden: &[u8]) -> Result<()> {
        // Check that the file is unchanged, because a user can still write to its stripes on other OSTs.
        let is_unchanged = self.damaged_files.inspect_on_mdt(file.fid)?.is_some_and(|now| {
            now.attributes.hsm.has_current_copy() && now.attributes.reference == file.attributes.reference
        });
        if is_unchanged && self.damaged_files.replace(file.fid, path, new, hidden)? {
            Ok(())
        } else {
            Err(changed())
        }
    }
}

/// Returns whether the copy has the file's present data. The mtime on the MDT can be outdated. A current copy
/// that another copytool has written then looks newer than the file.
fn is_current(copy: &OldCopy, age: Age, file: &Attributes) -> bool {
    age == Age::Same || (age == Age::Newer && file.reference.is_none() && copy.stored.size == file.size)
}

fn hidden_path(beside: &[u8], fid: Fid, suffix: &str) -> Vec<u8> {
    let mut path = paths::split(beside).0.to_vec();
    paths::push(&mut path, format!("{}{suffix}", hidden_name(fid)).as_bytes());
    path
}

fn changed() -> Error {
    Error::Lustre("another process has changed or renamed the file".to_owned())
}
