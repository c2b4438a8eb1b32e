//! Builds paths from the parents and names in the index. Paths are relative to the root, whose path is empty.

use rustc_hash::FxHashMap;

use crate::Fid;
use crate::file::Entry;
use crate::ports::{Index, Result};

/// Twice the depth that fits in `PATH_MAX`. Rows that were read at different times can form a cycle.
pub(crate) const MAX_DEPTH: usize = 4096;
const MAX_CACHE_BYTES: usize = 16 << 20;
/// The approximate size of a cache entry without its path.
const CACHE_ENTRY_BYTES: usize = 96;

/// A cache of directory paths. It does not notice renames, so use it for one pass only.
#[derive(Debug, Default)]
pub struct Paths {
    directories: FxHashMap<Fid, Option<Vec<u8>>>,
    cached_bytes: usize,
    result: Vec<u8>,
}

impl Paths {
    /// Returns `None` if a parent directory is not in the index.
    pub fn of(&mut self, entry: &Entry, index: &dyn Index) -> Result<Option<&[u8]>> {
        if !self.directories.contains_key(&entry.parent) {
            self.load(entry.parent, index)?;
        }
        let Some(Some(directory)) = self.directories.get(&entry.parent) else { return Ok(None) };
        self.result.clone_from(directory);
        push(&mut self.result, &entry.name);
        Ok(Some(&self.result))
    }

    /// Caches the paths of `directory` and of its ancestors. A path is cached as `None` if an ancestor is
    /// unknown to the index, or if the ancestors form a cycle or exceed `MAX_DEPTH`.
    fn load(&mut self, directory: Fid, index: &dyn Index) -> Result<()> {
        // Walk up to the first ancestor whose path is known, or cannot be found.
        let mut uncached: Vec<(Fid, Vec<u8>)> = Vec::new();
        let mut ancestor = directory;
        let mut path = loop {
            // The parent of the root is the zero FID.
            if ancestor.is_zero() {
                break Some(Vec::new());
            }
            if let Some(path) = self.directories.get(&ancestor) {
                break path.clone();
            }
            let is_cycle = uncached.iter().any(|(fid, _)| *fid == ancestor);
            if is_cycle || uncached.len() == MAX_DEPTH {
                break None;
            }

            // A deleted directory has no row, but its record can have its last path.
            let Some(row) = index.row(ancestor)? else {
                break index.deleted_file(ancestor)?.and_then(|deleted| deleted.path);
            };
            uncached.push((ancestor, row.entry.name));
            ancestor = row.entry.parent;
        };

        // Walk down again, and append one name per level.
        self.cache(ancestor, path.clone());
        for (fid, name) in uncached.into_iter().rev() {
            if let Some(path) = &mut path {
                push(path, &name);
            }
            self.cache(fid, path.clone());
        }
        Ok(())
    }

    fn cache(&mut self, directory: Fid, path: Option<Vec<u8>>) {
        if self.cached_bytes > MAX_CACHE_BYTES {
            self.directories.clear();
            self.cached_bytes = 0;
        }
        let bytes = CACHE_ENTRY_BYTES + path.as_ref().map_or(0, Vec::len);
        if self.directories.insert(directory, path).is_none() {
            self.cached_bytes += bytes;
        }
    }
}

/// Appends a name to a path.
pub fn push(path: &mut Vec<u8>, name: &[u8]) {
    if !path.is_empty() {
        path.push(b'/');
    }
    path.extend_from_slice(name);
}

/// Returns whether `path` is `directory` or is below it. The empty path is the root.
pub fn is_at_or_below(path: &[u8], directory: &[u8]) -> bool {
    directory.is_empty() || matches!(path.strip_prefix(directory), Some([] | [b'/', ..]))
}

/// Splits a path into its directory and its last name.
pub fn split(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|byte| *byte == b'/') {
        Some(slash) => (&path[..slash], &path[slash + 1..]),
        None => (&[], path),
    }
}
