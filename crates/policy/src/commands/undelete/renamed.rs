//! Finds deleted files under the present name of their directory. A record has the path of the time of its deletion,
//! and a directory on that path may have been renamed since.

use std::collections::BTreeSet;

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::deleted::Deleted;
use coordinatool_policy_core::file::FileType;
use coordinatool_policy_core::paths::{self, is_at_or_below};
use coordinatool_policy_core::ports::{FileSystem, Index, Result};

use crate::commands::site::{Site, exists_under_another_fid};
use crate::commands::user::Records;

/// Returns the records that would be at or below `top` if their files still existed, with those paths. Leaves out
/// the records whose own paths are there, because a search by path finds them.
pub(super) fn records_moved_to(site: &Site, top: &[u8]) -> Result<Vec<Deleted>> {
    let mut moved = Vec::new();
    if top.is_empty() {
        return Ok(moved);
    }

    // Records from different times can form a cycle.
    let mut seen = BTreeSet::new();
    let mut directories = vec![deepest_existing_directory(site, top)?];
    while let Some((directory, path)) = directories.pop() {
        let child_path = |name: &[u8]| {
            let mut child = path.clone();
            paths::push(&mut child, name);
            child
        };

        site.index.for_each_deleted_in(directory, |record| {
            let Some(recorded) = &record.path else { return };
            let present = child_path(paths::split(recorded).1);
            let is_selected = is_at_or_below(&present, top);
            let is_directory = record.attributes.file_type == FileType::Directory;
            if is_directory && (is_selected || is_at_or_below(top, &present)) && seen.insert(record.fid) {
                directories.push((record.fid, present.clone()));
            }
            if is_selected && !is_at_or_below(recorded, top) && !exists_under_another_fid(&record) {
                moved.push(Deleted { path: Some(present), ..record });
            }
        })?;

        if is_at_or_below(&path, top) {
            let subdirectories =
                subdirectories(site, directory)?.into_iter().filter(|(fid, _)| seen.insert(*fid));
            directories.extend(subdirectories.map(|(fid, name)| (fid, child_path(&name))));
        }
    }

    moved.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(moved)
}

/// Returns `path` itself or the nearest directory above it, with its FID.
fn deepest_existing_directory(site: &Site, mut path: &[u8]) -> Result<(Fid, Vec<u8>)> {
    while !path.is_empty() {
        match site.lustre.entry_at(path)? {
            Some(entry) if entry.attributes.file_type == FileType::Directory => {
                return Ok((entry.fid, path.to_vec()));
            }
            _ => path = paths::split(path).0,
        }
    }
    Ok((site.lustre.root(), Vec::new()))
}

fn subdirectories(site: &Site, directory: Fid) -> Result<Vec<(Fid, Vec<u8>)>> {
    let (mut found, mut page) = (Vec::new(), Vec::new());
    let mut after = Fid::default();
    loop {
        if let Some(requester) = &site.requester {
            requester.check_not_stopped()?;
        }
        site.index.children_after(directory, after, &mut page)?;
        let Some(last) = page.last() else { return Ok(found) };
        after = last.entry.fid;

        let entries = page
            .iter()
            .map(|row| &row.entry)
            .filter(|entry| entry.attributes.file_type == FileType::Directory);
        found.extend(entries.map(|entry| (entry.fid, entry.name.clone())));
    }
}

/// Both inputs and the result are sorted by path.
///
/// Two directories can have had the same name. If both have lost a file of the same name, the path stands for the file
/// of its present directory. But the recorded path stays valid for a file whose directory is gone, because no other path
/// leads to it.
pub(super) fn merge<'a>(
    site: &'a Site,
    records: Records<'a>,
    mut moved: Vec<Deleted>,
) -> Result<Records<'a>> {
    let mut displaced = BTreeSet::new();
    let mut shadowed_paths = BTreeSet::new();
    for file in &moved {
        let Some(path) = &file.path else { continue };
        for other in site.deleted_below(path) {
            let other = other?;
            if other.path != file.path {
                break;
            }
            if other.parent == file.parent {
                continue;
            }
            if site.index.rows(&[other.parent])?.iter().any(Option::is_some) {
                displaced.insert(other.fid);
            } else {
                shadowed_paths.insert(path.clone());
            }
        }
    }
    moved.retain(|file| !file.path.as_ref().is_some_and(|path| shadowed_paths.contains(path)));

    let records = records.filter(move |file| !file.as_ref().is_ok_and(|file| displaced.contains(&file.fid)));
    let (mut records, mut moved) = (records.peekable(), moved.into_iter().peekable());
    Ok(Box::new(std::iter::from_fn(move || {
        let comes_first = |file: &Deleted| match records.peek() {
            Some(Ok(record)) => file.path < record.path,
            Some(Err(_)) => false,
            None => true,
        };
        moved.next_if(comes_first).map(Ok).or_else(|| records.next())
    })))
}
