//! Reads file lists, and lists the files below a directory.

mod hints;
mod parse;
mod spelling;
mod table;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use coordinatool_lustre::GUARD_DIRECTORY;
use coordinatool_system::files::read_up_to;

pub use self::parse::{Entry, ListError, parse};

/// Size limit of a list. It fits ten million paths of 100 bytes.
const MAX_LIST_BYTES: u64 = 1 << 30;

/// A path to act on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedPath {
    pub path: PathBuf,
    /// True if the path came from a list or a directory rather than from an argument. Such a path is skipped,
    /// and not a failure, if it is not a regular file.
    pub listed: bool,
}

/// Reads the paths of a list; `-` is standard input.
///
/// # Errors
/// If the list cannot be read, or has a line that is not a path.
pub fn read(path: &Path, null: bool) -> Result<Vec<NamedPath>, String> {
    let named = |entry| match entry {
        Entry::Path(path) => Some(Ok(NamedPath { path, listed: true })),
        Entry::Comment => None,
        Entry::Fid(fid) => Some(Err(format!("{}: {fid} is a FID, not a path", path.display()))),
        Entry::Refused { line, cause, .. } => Some(Err(format!("{}:{line}: {cause}", path.display()))),
    };
    entries(path, null).map_err(|error| error.to_string())?.into_iter().filter_map(named).collect()
}

/// The reason why a list cannot be used at all.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("cannot read the list {}: {source}", list.display())]
    Io { list: PathBuf, source: io::Error },
    #[error("the list {} is larger than 1 GiB; split it into several lists", list.display())]
    TooLarge { list: PathBuf },
    #[error("cannot read the list {}: {source}", list.display())]
    NotAList { list: PathBuf, source: ListError },
}

/// Reads a list; `-` is standard input.
pub(super) fn entries(path: &Path, null: bool) -> Result<Vec<Entry>, ReadError> {
    let content = if path.as_os_str() == "-" {
        read_up_to(io::stdin(), MAX_LIST_BYTES + 1)
    } else {
        File::open(path).and_then(|file| read_up_to(file, MAX_LIST_BYTES + 1))
    };
    let content = content.map_err(|source| ReadError::Io { list: path.to_owned(), source })?;
    if content.len() as u64 > MAX_LIST_BYTES {
        return Err(ReadError::TooLarge { list: path.to_owned() });
    }

    parse(&content, null, &may_exist).map_err(|source| ReadError::NotAList { list: path.to_owned(), source })
}

/// Returns false only if the path certainly does not exist. After any other error, the caller must not
/// substitute a similar name.
pub(super) fn may_exist(path: &Path) -> bool {
    use io::ErrorKind::{InvalidFilename, NotADirectory, NotFound};
    !path
        .symlink_metadata()
        .is_err_and(|error| matches!(error.kind(), NotFound | NotADirectory | InvalidFilename))
}

/// Returns all regular files below a directory. Calls `on_error` for each directory that cannot be read.
/// Skips symbolic links and the daemon's `.coordinatool` directory.
pub fn below(directory: &Path, on_error: &mut dyn FnMut(PathBuf, io::Error)) -> Vec<NamedPath> {
    let mut found = Vec::new();
    let mut directories_to_read = vec![directory.to_owned()];
    while let Some(directory) = directories_to_read.pop() {
        let entries = match std::fs::read_dir(&directory) {
            Ok(entries) => entries,
            Err(error) => {
                on_error(directory, error);
                continue;
            }
        };

        for entry in entries {
            match entry.and_then(|entry| Ok((entry.path(), entry.file_type()?))) {
                // `.coordinatool` has the daemon's lock files, which are not user data.
                Ok((path, _)) if path.ends_with(GUARD_DIRECTORY) => {}
                Ok((path, kind)) if kind.is_dir() => directories_to_read.push(path),
                // `listed` marks a path that the user has not typed as an argument.
                Ok((path, kind)) if kind.is_file() => found.push(NamedPath { path, listed: true }),
                // Skip symbolic links: the target is either outside the tree or is found anyway.
                Ok(_) => {}
                Err(error) => on_error(directory.clone(), error),
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_are_searched_recursively() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("a/b")).unwrap();
        std::fs::create_dir(dir.path().join(GUARD_DIRECTORY)).unwrap();
        for name in ["a/b/one", "two", ".coordinatool/claim"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        std::os::unix::fs::symlink("..", dir.path().join("a/up")).unwrap();
        let mut failed = Vec::new();
        let mut found = below(dir.path(), &mut |path, _| failed.push(path));
        found.sort_by(|one, other| one.path.cmp(&other.path));
        let found: Vec<PathBuf> = found.into_iter().map(|file| file.path).collect();
        assert_eq!(found, [dir.path().join("a/b/one"), dir.path().join("two")]);
        below(&dir.path().join("none"), &mut |path, _| failed.push(path));
        assert_eq!(failed, [dir.path().join("none")]);
    }
}
