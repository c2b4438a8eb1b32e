//! The files that are meant: words of the command line, and lists as `find` and people save them.

use std::borrow::Cow;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use crate::config::decode;
use crate::system::files::read_up_to;

/// The longest list, in bytes: ten million paths of a hundred.
const MAX_LIST: u64 = 1 << 30;

/// A file that is meant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Named {
    /// As it was given.
    pub path: PathBuf,
    /// By a list or a directory, not by name: what is there beside files is left out.
    pub listed: bool,
}

/// Reads a list; `-` is standard input.
///
/// # Errors
/// Says why it cannot be read.
pub fn read(path: &Path, null: bool) -> Result<Vec<Named>, String> {
    let content = match path.as_os_str() == "-" {
        true => read_up_to(io::stdin(), MAX_LIST + 1),
        false => File::open(path).and_then(|file| read_up_to(file, MAX_LIST + 1)),
    };
    let content = content.map_err(|error| format!("cannot read the list {}: {error}", path.display()))?;
    if content.len() as u64 > MAX_LIST {
        return Err(format!("the list {} is longer than 1 GiB: hand it in in parts", path.display()));
    }
    Ok(names(&content, null).map(|path| Named { path, listed: true }).collect())
}

/// The names of a list: each ends with a NUL if there is one, or if told so, else with a line.
fn names(content: &[u8], null: bool) -> impl Iterator<Item = PathBuf> {
    let content = match decode(content) {
        Cow::Owned(text) => text,
        Cow::Borrowed(text) => text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text).to_vec(),
    };
    let end = if null || content.contains(&0) { 0 } else { b'\n' };
    let filled = |name: &&[u8]| !name.is_empty() && *name != b"\r";
    // Saved by Windows, not a name that ends so.
    let returns =
        end == b'\n' && content.split(|byte| *byte == end).filter(filled).all(|l| l.ends_with(b"\r"));
    let of = move |name: &[u8]| {
        let name = if returns { name.strip_suffix(b"\r").unwrap_or(name) } else { name };
        PathBuf::from(OsStr::from_bytes(name))
    };
    let found: Vec<PathBuf> = content.split(|byte| *byte == end).filter(filled).map(of).collect();
    found.into_iter()
}

/// All files below a directory. What cannot be read is told to `failed`.
pub fn below(directory: &Path, failed: &mut dyn FnMut(PathBuf, io::Error)) -> Vec<Named> {
    let mut found = Vec::new();
    let mut left = vec![directory.to_owned()];
    while let Some(directory) = left.pop() {
        let entries = match std::fs::read_dir(&directory) {
            Ok(entries) => entries,
            Err(error) => {
                failed(directory, error);
                continue;
            }
        };
        for entry in entries {
            match entry.and_then(|entry| Ok((entry.path(), entry.file_type()?))) {
                Ok((path, kind)) if kind.is_dir() => left.push(path),
                Ok((path, kind)) if kind.is_file() => found.push(Named { path, listed: true }),
                // Links lead out of the tree or to what is in it.
                Ok(_) => {}
                Err(error) => failed(directory.clone(), error),
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_read_as_they_are_saved() {
        let read = |content: &[u8], null| {
            names(content, null).map(|path| path.display().to_string()).collect::<Vec<_>>()
        };
        assert_eq!(read(b"a b\n\n/c\\d\n#e", false), ["a b", "/c\\d", "#e"]);
        assert_eq!(read(b"a\nb\0c\0", false), ["a\nb", "c"], "find -print0");
        assert_eq!(read(b"a\nb", true), ["a\nb"]);
        assert_eq!(read(b"\xef\xbb\xbfa\r\nb\r\n\r\n", false), ["a", "b"]);
        assert_eq!(read(b"a\r\nb\n", false), ["a\r", "b"], "a name that ends so");
        let wide: Vec<u8> =
            [0xfeff].into_iter().chain("a\r\n\u{e4}\r\n".encode_utf16()).flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(&wide, false), ["a", "\u{e4}"]);
        assert_eq!(read(b"", false), [""; 0]);
    }

    #[test]
    fn directories_are_gone_through() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(dir.path().join("a/b")).unwrap();
        for name in ["a/b/one", "two"] {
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
