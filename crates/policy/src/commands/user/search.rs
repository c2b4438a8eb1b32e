//! Finds the existing files that a user could also find by listing directories.
//!
//! The search never enters a closed directory, so neither its result nor its duration depends on what is
//! there. A file with several names is tested only under the name that the index has.

use std::io;

use coordinatool_lustre::permissions::{Access, OpenFile, UserView};
use coordinatool_policy_core::condition::Truth;
use coordinatool_policy_core::file::{Entry, FileType};
use coordinatool_policy_core::ports::{FileSystem, Index};
use coordinatool_policy_core::{Fid, paths};

use super::{Requester, none_if_hidden, permissions_unreadable, searchable_directory};
use crate::commands::Result;
use crate::commands::candidate::Candidate;
use crate::commands::output::warn;
use crate::commands::search::Search;
use crate::commands::site::Site;

/// `PATH_MAX` of Linux. Without a limit, the paths of a deep tree would need quadratic memory.
const MAX_PATH_BYTES: usize = 4096;

/// A directory whose entries have been read up to the FID `after`.
struct Unfinished {
    fid: Fid,
    path: Vec<u8>,
    after: Fid,
}

/// Walks depth first from the start of the search. A closed directory is an error only if the search starts
/// there. Otherwise it causes a warning, but the result counts as complete.
pub(in crate::commands) fn walk(search: &mut Search<'_>, requester: &Requester) -> Result<()> {
    let site = search.site;
    let start = search.query.start_directory.clone();
    let top = search.start_row()?.entry;
    let mut view = requester.view.lock();

    let mut unfinished = Vec::new();
    if top.attributes.file_type == FileType::Directory {
        if none_if_hidden(view.directory_for(Access::SEARCH, &start))?.is_none() {
            return Err(format!("cannot search {}: permission denied", site.absolute(&start)).into());
        }
        unfinished.push(Unfinished { fid: top.fid, path: start.clone(), after: Fid::default() });
    }
    search.test_candidates(&[Candidate::at(start, &top)]);

    let mut page = Vec::new();
    let mut closed_directories = 0;
    while let Some(Unfinished { fid, path, after }) = unfinished.pop() {
        requester.check_not_stopped()?;
        if after.is_zero() && is_closed(&mut view, &path)? {
            closed_directories += 1;
        }
        let Some(directory) = searchable_directory(&mut view, &path, fid)? else { continue };
        if path.len() > MAX_PATH_BYTES {
            search.give_up(fid, Some(&path), "the paths below it are too long");
            continue;
        }

        site.index.children_after(fid, after, &mut page)?;
        if let Some(last) = page.last() {
            unfinished.push(Unfinished { fid, path: path.clone(), after: last.entry.fid });
        }
        page.retain(|row| requester.user.may_find(&row.entry.name, &directory.permissions));

        let mut candidates = Vec::new();
        for entry in page.iter().map(|row| &row.entry) {
            let mut entry_path = path.clone();
            paths::push(&mut entry_path, &entry.name);
            if entry.attributes.file_type == FileType::Directory {
                unfinished.push(Unfinished {
                    fid: entry.fid,
                    path: entry_path.clone(),
                    after: Fid::default(),
                });
            }
            candidates.push(Candidate::at(entry_path, entry));
        }

        candidates.retain(|candidate| search.truth_by_index(candidate) != Truth::False);
        retain_present_names(site, requester, directory, &mut candidates)?;
        search.test_candidates(&candidates);
    }

    if closed_directories > 0 {
        warn(&format!(
            "skipped the content of directories that you may not list; number of such directories: \
             {closed_directories}"
        ));
    }
    Ok(())
}

/// Returns whether a directory exists at `path` that the user may not list completely.
fn is_closed(view: &mut UserView, path: &[u8]) -> Result<bool> {
    let permissions = none_if_hidden(view.directory(path))?.map(|directory| directory.permissions.clone());
    let Some(permissions) = permissions else { return Ok(false) };
    Ok(![Access::READ, Access::SEARCH].iter().all(|access| view.user().may(*access, &permissions)))
}

/// Drops the candidates whose names are still in the index, but no longer in Lustre. The owner of a directory
/// may have removed private names just before opening the directory to others. The user's own directories
/// skip this costly check.
fn retain_present_names(
    site: &Site,
    requester: &Requester,
    directory: &OpenFile,
    candidates: &mut Vec<Candidate<'_>>,
) -> Result<()> {
    if directory.permissions.uid == requester.uid() {
        return Ok(());
    }

    let entries: Vec<&Entry> = candidates.iter().map(|candidate| candidate.entry).collect();
    let results = site.lustre.confirm_names(directory, &entries).into_iter();
    let mut is_present = results.collect::<io::Result<Vec<_>>>().map_err(permissions_unreadable)?.into_iter();
    candidates.retain(|_| is_present.next() == Some(true));
    Ok(())
}

impl Requester {
    /// Returns whether `path` is a present name of the file `fid`, which the user could find from `start`.
    pub(in crate::commands) fn may_see_name_of(
        &self,
        site: &Site,
        start: &[u8],
        path: &[u8],
        fid: Fid,
    ) -> Result<bool> {
        if !self.view.lock().may_learn_below(start, path).map_err(permissions_unreadable)? {
            return Ok(false);
        }
        // A directory on the way can have been replaced since the path was read.
        Ok(site.lustre.entry_at(path)?.is_some_and(|entry| entry.fid == fid))
    }

    /// Returns whether a walk from `start` would find the file at `path`. `path` is the file's path according
    /// to the index.
    pub(in crate::commands) fn may_see_at(
        &self,
        site: &Site,
        start: &[u8],
        path: &[u8],
        entry: &Entry,
    ) -> Result<bool> {
        let mut view = self.view.lock();
        if !view.may_learn_below(start, path).map_err(permissions_unreadable)? {
            return Ok(false);
        }
        let Some(directory) = searchable_directory(&mut view, paths::split(path).0, entry.parent)? else {
            return Ok(false);
        };

        let mut candidates = vec![Candidate::at(path.to_vec(), entry)];
        retain_present_names(site, self, directory, &mut candidates)?;
        Ok(!candidates.is_empty())
    }
}
