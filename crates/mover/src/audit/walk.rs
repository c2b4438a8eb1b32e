//! Finds regular files in the order of their paths, so that one path describes how far a run has come.

use std::io;
use std::path::{Path, PathBuf};

use coordinatool_base::error::{Context, Result};

/// A regular file, or a directory that cannot be read.
pub(super) struct Found {
    pub path: PathBuf,
    pub error: Option<io::Error>,
}

/// Follows no symbolic links. Holds the names of one directory per level in memory.
pub(super) struct Walk {
    /// Paths and whether each is a directory. The next one is last.
    pending: Vec<(PathBuf, bool)>,
    after: PathBuf,
}

impl Walk {
    /// `roots` must be a result of the function [`roots`]. The walk skips all paths up to and including
    /// `after`.
    pub(super) fn new(roots: &[PathBuf], after: PathBuf) -> Self {
        Self { pending: roots.iter().rev().map(|root| (root.clone(), root.is_dir())).collect(), after }
    }

    fn enter(&mut self, directory: &Path) -> io::Result<()> {
        let mut entries = Vec::new();
        for entry in directory.read_dir()? {
            let entry = entry?;
            let kind = entry.file_type()?;
            // `.lustre/fid` has a second name for every file.
            let is_internal = entry.file_name() == ".lustre" && entry.path().join("fid").exists();
            if kind.is_file() || (kind.is_dir() && !is_internal) {
                entries.push((entry.path(), kind.is_dir()));
            }
        }
        entries.sort_unstable();
        self.pending.extend(entries.into_iter().rev());
        Ok(())
    }
}

impl Iterator for Walk {
    type Item = Found;

    fn next(&mut self) -> Option<Found> {
        loop {
            let (path, is_directory) = self.pending.pop()?;
            let is_new = path > self.after;
            if is_new && !is_directory {
                return Some(Found { path, error: None });
            }
            if is_directory
                && (is_new || self.after.starts_with(&path))
                && let Err(error) = self.enter(&path)
                && !is_deleted(&path)
            {
                return Some(Found { path, error: Some(error) });
            }
        }
    }
}

pub(super) fn is_deleted(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}

/// Resolves and sorts paths, and drops those that lie inside another one.
pub(super) fn roots(paths: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let mut roots = Vec::new();
    for path in paths {
        roots.push(path.canonicalize().context(path.display())?);
    }

    roots.sort();
    roots.dedup_by(|later, earlier| later.starts_with(earlier));
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_walk_continues_after_any_file_even_if_that_was_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path().canonicalize().unwrap();
        let files = ["a/b/c", "a/b.c", "a-b", "a.b/c", "b"].map(|name| root.join(name));
        for path in &files {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        std::os::unix::fs::symlink(".", root.join("loop")).unwrap();
        let roots = roots(&[root.join("a"), root.join("loop"), root]).unwrap();
        let walk = |after| Walk::new(&roots, after).map(|found| found.path).collect::<Vec<_>>();
        assert_eq!(walk(PathBuf::new()), files);
        for (index, path) in files.iter().enumerate() {
            assert_eq!(walk(path.clone()), files[index + 1..]);
            std::fs::remove_file(path).unwrap();
            assert_eq!(walk(path.clone()), files[index + 1..]);
        }
    }
}
