//! Recreates one deleted file that is not a directory, or predicts the result.

use coordinatool_cli_common::policy::UndeleteOptions;
use coordinatool_policy_core::deleted::{Accuracy, CopyState, Deleted};
use coordinatool_policy_core::file::{FileType, HsmState};
use coordinatool_policy_core::policy::MdtSetting;
use coordinatool_policy_core::ports::{FileSystem, Index, Lookup, Result, StoredCopy};
use coordinatool_policy_core::undelete::{LinkedFile, Refusal, Undeleted, Undeleter, safe_attributes};

use super::Item;
use super::report::{Outcome, Recreated, Shortcoming};
use crate::archives::{Destinations, stored_copy};
use crate::commands::site::Site;

pub(super) struct Files<'a> {
    pub site: &'a Site,
    pub archives: &'a Destinations,
    pub options: &'a UndeleteOptions,
}

/// The result for one version of a path.
enum VersionOutcome {
    Done(Recreated),
    Refused(Refusal),
    WrongLength(String),
}

impl Files<'_> {
    /// Brings back the newest deleted file of a path. Only if that one is refused for lack of a copy, the
    /// earlier files of the path are tried, newest first. They count only if they were regular files in the
    /// same directory (by FID) and had the same owner, as far as that is known. A refusal is returned as
    /// `Outcome::Failed`.
    pub(super) fn recreate(&self, item: &Item) -> Result<Outcome> {
        let mut attempt = self.attempt(&item.file, &item.target)?;

        // Editors save a file by replacing it. The last version with a copy is then another file.
        for older in item.older.iter().filter(|older| is_version_of(older, &item.file)) {
            if !matches!(attempt, VersionOutcome::Refused(Refusal::NoCopy)) {
                break;
            }
            attempt = self.attempt(older, &item.target)?;
            if let VersionOutcome::Done(recreated) = &mut attempt {
                recreated.shortcomings.insert(Shortcoming::OlderVersion);
            }
        }

        Ok(match attempt {
            VersionOutcome::Done(recreated) => Outcome::Recreated(recreated),
            VersionOutcome::WrongLength(problem) => Outcome::Failed(problem),
            VersionOutcome::Refused(refusal @ Refusal::NoCopy) if item.file.copy == CopyState::Kept => {
                Outcome::Failed(format!(
                    "{refusal}, although it was archived; check that \
                     mdt.*.hsm.remove_archive_on_last_unlink is 0"
                ))
            }
            VersionOutcome::Refused(refusal) => Outcome::Failed(refusal.to_string()),
        })
    }

    fn undeleter(&self) -> Undeleter<'_> {
        Undeleter {
            index: &self.site.index,
            file_system: &self.site.lustre,
            rebuilder: &self.site.lustre,
            archives: self.archives,
            migrate_hsm_allowed: self.site.config.policy.migrate_hsm_allowed == MdtSetting::On,
        }
    }

    /// Undeletes one record at `target`, or predicts the result in a dry run. The record of a hard link
    /// becomes a new link if its file still exists, and otherwise brings that file back.
    fn attempt(&self, listed: &Deleted, target: &[u8]) -> Result<VersionOutcome> {
        // The file may have come back under another of its names since it was listed.
        let Some(record) = self.site.index.deleted_file(listed.fid)? else {
            return Ok(VersionOutcome::Refused(Refusal::Changed));
        };
        let CopyState::OtherName(fid) = record.copy else { return self.with_data(&record, &record, target) };

        match self.undeleter().linked_file(fid)? {
            LinkedFile::Lost => Ok(VersionOutcome::Refused(Refusal::NoCopy)),
            LinkedFile::Deleted(file) => self.with_data(&record, &file, target),
            LinkedFile::Living(fid) => {
                let result = if !self.options.dry_run {
                    self.undeleter().undelete(&record, target)?
                } else if self.site.lustre.entry_at(target)?.is_some_and(|entry| entry.fid != fid) {
                    Undeleted::Refused(Refusal::NameInUse)
                } else {
                    Undeleted::Current
                };
                Ok(match result {
                    Undeleted::Refused(refusal) => VersionOutcome::Refused(refusal),
                    _ => VersionOutcome::Done(Recreated {
                        size: record.attributes.size,
                        ..Recreated::default()
                    }),
                })
            }
        }
    }

    /// Recreates the deleted `file` at `target`, or predicts the result in a dry run. It need not have a
    /// copy. `name` is the record of `file` itself, or that of one of its hard links.
    fn with_data(&self, name: &Deleted, file: &Deleted, target: &[u8]) -> Result<VersionOutcome> {
        let attributes = &file.attributes;
        let copy = match attributes.file_type {
            FileType::File => self.archives.newest_copy(file.fid, attributes.hsm.archive, attributes)?,
            _ => None,
        };

        // The new file takes the length of its copy, which would hide that the copy is truncated.
        if let Some((_, copy)) = &copy
            && copy.attributes.size != attributes.size
            && matches!(attributes.hsm.state(), HsmState::Archived | HsmState::Released | HsmState::Lost)
            && !self.options.ignore_length
        {
            return Ok(VersionOutcome::WrongLength(format!(
                "the file had {} bytes, but its copy {} has {} bytes; accept it with --ignore-length",
                attributes.size, copy.location, copy.attributes.size
            )));
        }

        let copy = copy.map(|(archive, copy)| stored_copy(archive, &copy));
        // An interrupted undelete can have left an empty file at `target`. `complete_creation` then finishes
        // that file and returns true.
        let is_empty = copy.is_none() && !matches!(Undeleted::without_copy(file), Undeleted::Refused(_));
        let result = if self.options.dry_run {
            self.predict(file, target, copy)?
        } else if is_empty && self.site.lustre.complete_creation(target, &safe_attributes(file, None))? {
            self.undeleter().finish_creation(file, target)?
        } else {
            self.undeleter().undelete(name, target)?
        };

        let mut shortcomings = Shortcoming::of_attributes(file);
        match result {
            Undeleted::Refused(refusal) => return Ok(VersionOutcome::Refused(refusal)),
            Undeleted::Current => {}
            Undeleted::OlderVersion => shortcomings.extend([Shortcoming::OlderVersion]),
            Undeleted::Empty => shortcomings.extend([Shortcoming::Empty]),
        }
        Ok(VersionOutcome::Done(Recreated {
            size: copy.map_or(attributes.size, |copy| copy.size),
            shortcomings,
        }))
    }

    fn predict(&self, file: &Deleted, target: &[u8], copy: Option<StoredCopy>) -> Result<Undeleted> {
        let existing = self.site.lustre.entry_at(target)?;
        Ok(match (file.copy, file.attributes.file_type) {
            (CopyState::Removing, _) => Undeleted::Refused(Refusal::Removing),
            _ if existing.is_some_and(|entry| file.copy != CopyState::Undeleting(entry.fid)) => {
                Undeleted::Refused(Refusal::NameInUse)
            }
            (_, FileType::Special) => Undeleted::Refused(Refusal::Special),
            (CopyState::Undeleting(_), _) | (_, FileType::Directory | FileType::Symlink) => {
                Undeleted::Current
            }
            _ if self.site.inspect(file.fid, &[])? != Lookup::Gone => {
                Undeleted::Refused(Refusal::StillExists)
            }
            _ => match copy {
                None => Undeleted::without_copy(file),
                Some(copy) => Undeleted::from_copy(file, copy),
            },
        })
    }
}

/// An earlier file of the same name stands in for the newest one only if it was in the same directory, and
/// had the same owner as far as that is known.
fn is_version_of(older: &Deleted, newest: &Deleted) -> bool {
    let is_owner_unknown = older.accuracy.max(newest.accuracy) == Accuracy::NeverRead;
    older.attributes.file_type == FileType::File
        && older.parent == newest.parent
        && (is_owner_unknown || older.attributes.uid == newest.attributes.uid)
}
