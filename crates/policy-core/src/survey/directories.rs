//! The sums for the directories near the root, from which `ctool du` and the web UI answer without reading the files.

use std::collections::BTreeMap;

use coordinatool_policy_api::survey::totals::Totals;
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

use crate::Fid;
use crate::file::Entry;
use crate::paths::Paths;
use crate::ports::{Index, Result};

/// The levels below the root whose directories get sums, if there are few enough of them.
const MAX_DEPTH: usize = 3;
const MAX_DIRECTORIES: usize = 20_000;
const MAX_DIRECTORIES_IF_SHORTENED: usize = 2_000;
/// The limit on cached parent directories. A full cache takes about 13 MiB.
const MAX_CACHED_PARENTS: usize = 400_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Directories {
    /// The deepest level that has sums. A sum at this level includes the subdirectories. A sum at a level
    /// nearer to the root does not.
    pub depth: usize,
    /// The sums, keyed by the directory's path from the root.
    pub totals: Vec<(Vec<u8>, Totals)>,
    /// The files whose path is unknown, because one of their ancestor directories is missing from the index.
    pub unknown: Totals,
}

impl Directories {
    /// Returns whether each subdirectory of `directory` has sums of its own.
    pub fn has_subdirectories_of(&self, directory: &[u8]) -> bool {
        self.depth > 0 && ancestor(directory, self.depth - 1) == directory
    }
}

/// Returns the first `depth` names of a path.
fn ancestor(path: &[u8], depth: usize) -> &[u8] {
    let Some(skipped) = depth.checked_sub(1) else { return &[] };
    let mut slashes = (0..path.len()).filter(|position| path[*position] == b'/');
    &path[..slashes.nth(skipped).unwrap_or(path.len())]
}

#[derive(Debug)]
pub(super) struct DirectorySums {
    depth: usize,
    totals: Vec<Totals>,
    /// Positions in `totals`.
    position_of_path: BTreeMap<Vec<u8>, usize>,
    position_of_parent: FxHashMap<Fid, usize>,
    unknown: Totals,
}

impl DirectorySums {
    pub(super) fn new() -> Self {
        Self::with_depth(MAX_DEPTH)
    }

    fn with_depth(depth: usize) -> Self {
        Self {
            depth,
            totals: Vec::new(),
            position_of_path: BTreeMap::new(),
            position_of_parent: FxHashMap::default(),
            unknown: Totals::default(),
        }
    }

    pub(super) fn add(
        &mut self,
        file: &Entry,
        totals: &Totals,
        paths: &mut Paths,
        index: &dyn Index,
    ) -> Result<()> {
        if let Some(position) = self.position_of_parent.get(&file.parent) {
            self.totals[*position].add(totals);
            return Ok(());
        }

        let Some(path) = paths.of(file, index)? else {
            self.unknown.add(totals);
            return Ok(());
        };
        let position = self.add_to_directory(crate::paths::split(path).0, totals);
        if self.position_of_parent.len() == MAX_CACHED_PARENTS {
            self.position_of_parent.clear();
        }
        self.position_of_parent.insert(file.parent, position);

        while self.totals.len() > MAX_DIRECTORIES {
            self.merge_deepest_level();
        }
        Ok(())
    }

    /// Returns the position of the sum that includes the directory.
    fn add_to_directory(&mut self, directory: &[u8], totals: &Totals) -> usize {
        let path = ancestor(directory, self.depth).to_vec();
        let position = *self.position_of_path.entry(path).or_insert(self.totals.len());
        if position == self.totals.len() {
            self.totals.push(Totals::default());
        }
        self.totals[position].add(totals);
        position
    }

    fn merge_deepest_level(&mut self) {
        let mut merged = Self { unknown: self.unknown, ..Self::with_depth(self.depth - 1) };
        for (path, position) in &self.position_of_path {
            merged.add_to_directory(path, &self.totals[*position]);
        }
        *self = merged;
    }

    pub(super) fn shortened(mut self) -> Self {
        while self.totals.len() > MAX_DIRECTORIES_IF_SHORTENED {
            self.merge_deepest_level();
        }
        self
    }

    pub(super) fn finish(self) -> Directories {
        let totals = self.position_of_path.into_iter().map(|(path, position)| (path, self.totals[position]));
        Directories { depth: self.depth, totals: totals.collect(), unknown: self.unknown }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::Attributes;
    use crate::survey::totals;

    #[test]
    fn merging_a_level_keeps_the_sums_and_answers_for_fewer_directories() {
        let mut sums = DirectorySums::new();
        for directory in ["", "a", "a/b", "a/b/c", "a/b/c/d", "a/b/e", "f/g"] {
            sums.add_to_directory(directory.as_bytes(), &totals::of_file(&Attributes::default()));
        }
        sums.merge_deepest_level();

        let directories = sums.finish();
        let files: Vec<_> = directories.totals.iter().map(|(path, sum)| (&path[..], sum.all.files)).collect();
        assert_eq!(files, [(&b""[..], 1), (b"a", 1), (b"a/b", 4), (b"f/g", 1)]);
        let answers = ["", "a", "a/b"].map(|path| directories.has_subdirectories_of(path.as_bytes()));
        assert_eq!(answers, [true, true, false]);
    }
}
