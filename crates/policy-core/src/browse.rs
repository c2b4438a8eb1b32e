//! Lists one directory at a time, for a reader who descends through the usage or through the deleted files.

use std::collections::BTreeMap;

use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::time::Timestamp;

use crate::deleted::{CopyState, Deleted};
use crate::file::FileType;
use crate::paths::is_at_or_below;
use crate::ports::{Index, Result};
use crate::survey::Directories;

/// A longer listing is cut off.
const MAX_ENTRIES: usize = 1000;
/// The pages of the index that one listing of deleted files reads at most.
const MAX_PAGES: usize = 200;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Listing {
    /// By path. The files that are directly in the directory have its own path, unless they are listed singly.
    pub entries: BTreeMap<Vec<u8>, ListedPath>,
    pub is_cut_off: bool,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct ListedPath {
    pub amount: Amount,
    /// Only a part of the files below it is counted.
    pub is_partial: bool,
    pub can_be_listed: bool,
    /// The counted files that were deleted, and still have an archive copy.
    pub files_with_copy: u64,
    /// The latest deletion among the counted files.
    pub deleted: Option<Timestamp>,
}

/// Returns the path of the entry of `directory` that is or contains `path`.
fn entry_with<'a>(path: &'a [u8], directory: &[u8]) -> &'a [u8] {
    let mut positions = directory.len() + 1..path.len();
    &path[..positions.find(|position| path[*position] == b'/').unwrap_or(path.len())]
}

/// Returns the largest subdirectories, or `None` if the survey has no sums for that level.
pub fn usage(sums: &Directories, directory: &[u8]) -> Option<Listing> {
    if !sums.has_subdirectories_of(directory) {
        return None;
    }

    let mut entries: BTreeMap<&[u8], ListedPath> = BTreeMap::new();
    for (path, totals) in sums.totals.iter().filter(|(path, _)| is_at_or_below(path, directory)) {
        let entry_path = entry_with(path, directory);
        let entry = entries.entry(entry_path).or_default();
        entry.amount.add(totals.all);
        entry.can_be_listed |= path != entry_path;
    }

    let mut entries = Vec::from_iter(entries);
    entries.sort_by_key(|(_, entry)| std::cmp::Reverse(entry.amount.bytes));
    let is_cut_off = entries.len() > MAX_ENTRIES;
    let entries = entries.into_iter().take(MAX_ENTRIES).map(|(path, entry)| (path.to_vec(), entry));
    Some(Listing { entries: entries.collect(), is_cut_off })
}

/// Returns the entries of `directory` that were deleted or have deleted files below them.
pub fn deleted(index: &dyn Index, directory: &[u8]) -> Result<Listing> {
    list_deleted(directory, |after| index.deleted_below(directory, after))
}

fn list_deleted(
    directory: &[u8],
    read_page: impl Fn(Option<&Deleted>) -> Result<Vec<Deleted>>,
) -> Result<Listing> {
    let mut listing = Listing::default();
    let mut after = None;
    for _ in 0..MAX_PAGES {
        let mut page = read_page(after.as_ref())?;
        for file in &page {
            if !listing.add_deleted(file, directory) {
                return Ok(Listing { is_cut_off: true, ..listing });
            }
        }

        // A subdirectory that fills a whole page may have millions of records. Continue after the last of them.
        let large = only_subdirectory(&page, directory).map(<[u8]>::to_vec);
        let Some(mut last) = page.pop() else { return Ok(listing) };
        if let Some(path) = large
            && let Some(next) = read_page(Some(&last))?.first()
            && next.path.as_deref().is_some_and(|next| is_at_or_below(next, &path))
        {
            // No name is as long as this one.
            last.path = Some([&path[..], b"/", &[u8::MAX; 256]].concat());
            let entry = listing.entries.entry(path).or_default();
            (entry.is_partial, entry.can_be_listed) = (true, true);
        }
        after = Some(last);
    }
    Ok(Listing { is_cut_off: true, ..listing })
}

/// Returns the subdirectory below which all records of the page are.
fn only_subdirectory<'a>(page: &'a [Deleted], directory: &[u8]) -> Option<&'a [u8]> {
    let (first, last) = (page.first()?.path.as_deref()?, page.last()?.path.as_deref()?);
    let subdirectory = entry_with(first, directory);
    if first != subdirectory && is_at_or_below(last, subdirectory) { Some(subdirectory) } else { None }
}

impl Listing {
    /// Returns false if there is no room for the file's entry.
    fn add_deleted(&mut self, file: &Deleted, directory: &[u8]) -> bool {
        let is_directory = file.attributes.file_type == FileType::Directory;
        let is_back = matches!(file.copy, CopyState::Undeleted(_) | CopyState::Migrated(_));
        let Some(path) = file.path.as_deref() else { return true };
        if is_back || (is_directory && path == directory) {
            return true;
        }

        let entry_path = entry_with(path, directory);
        if self.entries.len() == MAX_ENTRIES && !self.entries.contains_key(entry_path) {
            return false;
        }
        let entry = self.entries.entry(entry_path.to_vec()).or_default();
        if !is_directory {
            entry.amount.add_file(file.attributes.size);
            entry.files_with_copy +=
                u64::from(matches!(file.copy, CopyState::Kept | CopyState::Undeleting(_)));
        }
        entry.can_be_listed |= path != entry_path;
        entry.deleted = entry.deleted.max(Some(file.time));
        true
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_policy_api::survey::totals::Totals;

    use super::*;

    /// Describes each entry as `PATH FILES`, with `+` if it is partial and `/` if it can be listed.
    fn describe(listing: &Listing) -> Vec<String> {
        let mark = |is_set, mark| if is_set { mark } else { "" };
        let entries = listing.entries.iter().map(|(path, entry)| {
            let marks = [mark(entry.is_partial, "+"), mark(entry.can_be_listed, "/")].concat();
            format!("{} {}{marks}", path.escape_ascii(), entry.amount.files)
        });
        entries.collect()
    }

    #[test]
    fn the_usage_is_summed_up_by_subdirectory_as_deep_as_the_survey_goes() {
        let one_file = Totals { all: Amount { files: 1, bytes: 1 }, ..Totals::default() };
        let totals = ["", "a", "a/b", "a/c", "ab"].map(|path| (path.into(), one_file)).into();
        let sums = Directories { depth: 2, totals, unknown: Totals::default() };

        assert_eq!(describe(&usage(&sums, b"").unwrap()), [" 1", "a 3/", "ab 1"]);
        assert_eq!(describe(&usage(&sums, b"a").unwrap()), ["a 1", "a/b 1", "a/c 1"]);
        assert_eq!(usage(&sums, b"a/b"), None);
    }

    #[test]
    fn a_large_deleted_tree_does_not_hide_its_siblings() {
        let large = (0..10 * MAX_PAGES).map(|number| format!("d/big/{number:05}"));
        let paths = large.chain(["d/big0", "d/small/a", "d/small/b", "d/z"].map(String::from));
        let records: Vec<_> =
            paths.map(|path| Deleted { path: Some(path.into()), ..Deleted::default() }).collect();
        let read_page = |after: Option<&Deleted>| {
            let rest = records.iter().filter(|file| after.is_none_or(|after| file.path > after.path));
            Ok(rest.take(4).cloned().collect())
        };

        let listing = list_deleted(b"d", read_page).unwrap();
        assert_eq!(describe(&listing), ["d/big 4+/", "d/big0 1", "d/small 2/", "d/z 1"]);
        assert!(!listing.is_cut_off);
    }
}
