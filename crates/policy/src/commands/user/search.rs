//! Finds the existing files that a user could also find by listing directories.
//!
//! The search never enters a closed directory, so neither its result nor its duration depends on what is
//! there. A file with several names is tested only under the name that the index has.

use coordinatool_permissions::{Access, OpenFile};
use coordinatool_policy_core::condition::{FileView, Truth};
use coordinatool_policy_core::file::{Entry, FileType};
use coordinatool_policy_core::ports::{FileSystem, Index, Lookup};
use coordinatool_policy_core::{Fid, paths};

use super::{Requester, none_if_hidden, permissions_unreadable, searchable_directory};
use crate::commands::Result;
use crate::commands::search::{Match, Search, UNKNOWN_ATTRIBUTE, depends_on_unseen_read};

/// `PATH_MAX` of Linux. Without a limit, the paths of a deep tree would need quadratic memory.
const MAX_PATH_BYTES: usize = 4096;

/// A directory whose entries have been read up to the FID `after`.
struct Unfinished {
    fid: Fid,
    path: Vec<u8>,
    after: Fid,
}

/// Walks depth first from the start of the search. Like the names in a closed directory, that directory's
/// absence from the result is no error, unless the search starts there.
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
    report_matches(search, vec![(&top, start)]);

    let mut page = Vec::new();
    while let Some(Unfinished { fid, path, after }) = unfinished.pop() {
        requester.check_not_stopped()?;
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
            if truth_by_index(search, entry, &entry_path) != Truth::False {
                candidates.push((entry, entry_path));
            }
        }
        let candidates = with_present_names(search, requester, directory, candidates)?;
        report_matches(search, candidates);
    }
    Ok(())
}

/// Files that may match, with their paths.
type Candidates<'a> = Vec<(&'a Entry, Vec<u8>)>;

/// Drops the names that only the index still has. The owner of a directory can have removed them just before
/// opening the directory to others. In the user's own directories, that costly check protects nobody.
fn with_present_names<'a>(
    search: &Search<'_>,
    requester: &Requester,
    directory: &OpenFile,
    candidates: Candidates<'a>,
) -> Result<Candidates<'a>> {
    if directory.permissions.uid == requester.uid() {
        return Ok(candidates);
    }

    let entries: Vec<&Entry> = candidates.iter().map(|(entry, _)| *entry).collect();
    let mut present = Vec::new();
    for (candidate, is_present) in
        candidates.into_iter().zip(search.site.lustre.confirm_names(directory, &entries))
    {
        if is_present.map_err(permissions_unreadable)? {
            present.push(candidate);
        }
    }
    Ok(present)
}

fn truth_by_index(search: &Search<'_>, entry: &Entry, path: &[u8]) -> Truth {
    let condition = &search.query.condition;
    if depends_on_unseen_read(condition, entry, search.site.now) {
        return Truth::Unknown;
    }
    condition.evaluate(&FileView::at(Some(path), &entry.attributes, None), search.site.now)
}

/// Passes the matching candidates to the sink. Those that the index cannot decide are read from Lustre.
fn report_matches(search: &mut Search<'_>, candidates: Candidates<'_>) {
    let mut undecided = Vec::new();
    for (entry, path) in candidates {
        match truth_by_index(search, entry, &path) {
            Truth::True => (search.sink)(Match::existing(entry.fid, &path, &entry.attributes)),
            Truth::Unknown => undecided.push((entry, path)),
            Truth::False => {}
        }
    }

    let fids: Vec<Fid> = undecided.iter().map(|(entry, _)| entry.fid).collect();
    for ((entry, path), lookup) in undecided.iter().zip(search.site.lustre.inspect(&fids, &[])) {
        let mut attributes = match lookup {
            Ok(Lookup::Found(file)) => file.attributes,
            Ok(Lookup::Gone | Lookup::Unlinked | Lookup::Internal) => continue,
            Err(error) => {
                search.give_up(entry.fid, Some(path), &error.to_string());
                continue;
            }
        };
        attributes.restored = entry.attributes.restored;

        match search.query.condition.evaluate(&FileView::at(Some(path), &attributes, None), search.site.now) {
            Truth::True => (search.sink)(Match::existing(entry.fid, path, &attributes)),
            Truth::Unknown => search.give_up(entry.fid, Some(path), UNKNOWN_ATTRIBUTE),
            Truth::False => {}
        }
    }
}
