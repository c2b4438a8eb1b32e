//! Decides which deleted files a user may see and undelete.
//!
//! The file must have been the user's own, and the user must still be able to reach the directory from which
//! it was deleted. So a user who has left a project cannot take a copy of its files to another place.

use std::collections::HashMap;

use coordinatool_lustre::permissions::acl::Acl;
use coordinatool_lustre::permissions::{Access, FilePermissions, UserView};
use coordinatool_policy_core::deleted::{Accuracy, CopyState, Deleted, Evidence};
use coordinatool_policy_core::file::{ACCESS_ACL, FileType};
use coordinatool_policy_core::ports::{self, Index, Lookup};
use coordinatool_policy_core::undelete::{LinkedFile, Undeleter, safe_attributes};
use coordinatool_policy_core::{Fid, paths};

use super::{
    Requester, deepest_directory_above, none_if_hidden, permissions_unreadable, searchable_directory,
};
use crate::commands::Result;
use crate::commands::site::Site;

/// The maximum number of deleted directories that are followed upwards from a file. The limit is needed
/// because records from different times can form a cycle.
const MAX_DELETED_DEPTH: usize = 256;
const MAX_CACHED_DIRECTORIES: usize = 10_000;

pub(in crate::commands) type Records<'a> = Box<dyn Iterator<Item = ports::Result<Deleted>> + 'a>;

/// Why a user may not undelete a file that the user may see.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(in crate::commands) enum Denial {
    #[error("you may not create files in its directory; choose another place with --to")]
    DirectoryClosed,
    #[error(
        "its data now belongs to another user, or is in a directory that you may not access; ask an \
         administrator"
    )]
    DataOutOfReach,
    #[error("this name was a hard link to a file that is gone")]
    LinkedFileLost,
}

/// Drops the records that the requester may not see. `start` is the path that the requester has typed.
pub(in crate::commands) fn visible_records<'a>(
    site: &'a Site,
    start: &'a [u8],
    records: Records<'a>,
) -> Result<Records<'a>> {
    let Some(requester) = &site.requester else { return Ok(records) };

    requester.check_may_reach(site, start)?;

    let mut filter = RecordFilter::new(site, requester, start);
    Ok(Box::new(records.filter_map(move |record| {
        let is_visible = record.as_ref().map_or(Ok(true), |record| filter.may_see(record));
        match is_visible {
            Ok(true) => Some(record),
            Ok(false) => None,
            Err(error) => Some(Err(error)),
        }
    })))
}

/// Like [`visible_records`], for one record.
pub(in crate::commands) fn may_see_record(
    site: &Site,
    start: &[u8],
    record: &Deleted,
) -> ports::Result<bool> {
    site.requester
        .as_ref()
        .map_or(Ok(true), |requester| RecordFilter::new(site, requester, start).may_see(record))
}

impl Requester {
    /// Returns why the user may not undelete a record that the user may see, if there is a reason. It checks
    /// the target path, and the files from which the data would come.
    pub(in crate::commands) fn denial(
        &self,
        site: &Site,
        undeleter: &Undeleter<'_>,
        record: &Deleted,
        target: &[u8],
    ) -> ports::Result<Option<Denial>> {
        if !self.may_create(target)? {
            return Ok(Some(Denial::DirectoryClosed));
        }

        // For a hard link, check the linked file itself. The link's record has only the attributes from the
        // time when that name was deleted.
        let may_have_data = match record.copy {
            CopyState::HardLinkOf(fid) => match undeleter.linked_file(fid)? {
                LinkedFile::Lost => return Ok(Some(Denial::LinkedFileLost)),
                LinkedFile::Living(fid) => self.owns_reachable_file(site, fid, target)?,
                LinkedFile::Deleted(file) => {
                    may_see_record(site, target, &file)? && self.may_have_copy(site, undeleter, &file)?
                }
            },
            _ => self.owned(record) && self.may_have_copy(site, undeleter, record)?,
        };
        Ok(if may_have_data { None } else { Some(Denial::DataOutOfReach) })
    }

    /// Returns whether the deleted file certainly belonged to the user. Returns `false` if its owner changed
    /// after it was last indexed, because the changelog does not show the new owner.
    fn owned(&self, record: &Deleted) -> bool {
        record.attributes.uid == self.uid() && record.accuracy < Accuracy::OwnerChanged
    }

    fn owns_reachable_file(&self, site: &Site, fid: Fid, start: &[u8]) -> ports::Result<bool> {
        let Lookup::Found(file) = site.inspect(fid, &[])? else { return Ok(false) };
        if file.attributes.uid != self.uid() {
            return Ok(false);
        }
        for path in file.paths.iter().flatten() {
            if may_learn(&mut self.view.lock(), start, path)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn may_have_copy(&self, site: &Site, undeleter: &Undeleter<'_>, file: &Deleted) -> ports::Result<bool> {
        // An interrupted undelete continues with its placeholder, wherever that is now.
        if let CopyState::Undeleting(placeholder) = file.copy
            && let Lookup::Found(details) = site.inspect(placeholder, &[])?
        {
            for path in details.paths.iter().flatten() {
                if !self.may_create(path)? {
                    return Ok(false);
                }
            }
        }

        // If changelog records are missing, the file's owner and data may have changed without the index
        // showing it. In that case, check the owner of the copy too.
        let is_proven = matches!(file.evidence, Evidence::DeletionProven | Evidence::PathProven);
        if is_proven || file.attributes.file_type != FileType::File {
            return Ok(true);
        }
        let copy = undeleter.archives.find(file.fid, file.attributes.hsm.archive, &file.attributes)?;
        Ok(copy.is_none_or(|copy| copy.uid == self.uid()))
    }
}

/// A directory, existing or deleted, whose path the user may learn and which the user may search.
#[derive(Clone)]
struct Place {
    /// The present path of the last ancestor that exists, and the names of the deleted directories below it.
    path: Vec<u8>,
    permissions: FilePermissions,
}

struct RecordFilter<'a> {
    site: &'a Site,
    requester: &'a Requester,
    start: &'a [u8],
    places: HashMap<Fid, Option<Place>>,
}

impl<'a> RecordFilter<'a> {
    fn new(site: &'a Site, requester: &'a Requester, start: &'a [u8]) -> Self {
        Self { site, requester, start, places: HashMap::new() }
    }

    fn may_see(&mut self, record: &Deleted) -> ports::Result<bool> {
        self.requester.check_not_stopped()?;
        if !self.requester.owned(record) {
            return Ok(false);
        }
        let Some(recorded_path) = &record.path else { return Ok(false) };
        let Some(present_path) = self.present_path(record, 0)? else { return Ok(false) };
        if present_path == *recorded_path {
            return Ok(true);
        }

        // A directory was renamed after the deletion. The checks above covered only the present path, not the
        // recorded one. Show the recorded path only if its deepest existing directory belongs to the user.
        let mut view = self.requester.view.lock();
        let Some(directory) = deepest_directory_above(&mut view, recorded_path)? else { return Ok(false) };
        let owner = none_if_hidden(view.directory(directory))?.map(|directory| directory.permissions.uid);
        Ok(owner == Some(self.requester.uid()) && may_learn(&mut view, self.start, directory)?)
    }

    /// Returns the path that the file would have now if it had not been deleted. Returns `None` if the user
    /// could not find the file at that path. The directories are followed by FID, because other directories
    /// may have their names by now.
    fn present_path(&mut self, record: &Deleted, depth: usize) -> ports::Result<Option<Vec<u8>>> {
        let Some((_, name)) = record.path.as_deref().map(paths::split) else { return Ok(None) };
        let Some(Place { mut path, permissions }) = self.place(record.parent, depth)? else {
            return Ok(None);
        };

        paths::push(&mut path, name);
        let is_typed = paths::is_at_or_below(self.start, &path);
        Ok(if is_typed || self.requester.user.may_find(name, &permissions) { Some(path) } else { None })
    }

    fn place(&mut self, directory: Fid, depth: usize) -> ports::Result<Option<Place>> {
        if let Some(place) = self.places.get(&directory) {
            return Ok(place.clone());
        }
        if depth == MAX_DELETED_DEPTH || directory.is_zero() {
            return Ok(None);
        }

        let place = match self.site.inspect(directory, &[])? {
            Lookup::Found(details) => {
                self.existing_place(directory, details.paths.and_then(|mut all| all.pop()))?
            }
            Lookup::Gone | Lookup::Unlinked => self.deleted_place(directory, depth)?,
            Lookup::Internal => None,
        };
        if self.places.len() == MAX_CACHED_DIRECTORIES {
            self.places.clear();
        }
        self.places.insert(directory, place.clone());
        Ok(place)
    }

    fn existing_place(&self, fid: Fid, path: Option<Vec<u8>>) -> ports::Result<Option<Place>> {
        let Some(path) = path else { return Ok(None) };
        let mut view = self.requester.view.lock();
        if !may_learn(&mut view, self.start, &path)? {
            return Ok(None);
        }
        let directory = searchable_directory(&mut view, &path, fid)?;
        Ok(directory.map(|directory| Place { path, permissions: directory.permissions.clone() }))
    }

    fn deleted_place(&mut self, fid: Fid, depth: usize) -> ports::Result<Option<Place>> {
        let Some(record) = self.site.index.deleted_file(fid)? else { return Ok(None) };
        let Some(permissions) = last_permissions(&record) else { return Ok(None) };
        if !self.requester.user.may(Access::SEARCH, &permissions) {
            return Ok(None);
        }
        Ok(self.present_path(&record, depth + 1)?.map(|path| Place { path, permissions }))
    }
}

/// A directory whose access has changed since it was last read counts as private. Returns `None` if its ACL
/// has an unknown format.
fn last_permissions(directory: &Deleted) -> Option<FilePermissions> {
    let attributes = safe_attributes(directory, None);
    let acl = match attributes.saved_xattrs.values.iter().find(|(name, _)| name == ACCESS_ACL) {
        Some((_, value)) => Some(Acl::parse(value)?),
        None => None,
    };
    Some(FilePermissions { uid: attributes.uid, gid: attributes.gid, mode: attributes.permissions, acl })
}

fn may_learn(view: &mut UserView, start: &[u8], path: &[u8]) -> ports::Result<bool> {
    view.may_learn_below(start, path).map_err(permissions_unreadable)
}
