//! Interprets the paths and conditions that are given to the commands of the policy engine.

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path};

/// Decides whether a single argument is a condition, even a mistyped one, rather than a path.
pub fn is_condition(argument: &Path, is_valid_condition: impl FnOnce(&str) -> bool) -> bool {
    let Some(text) = argument.to_str() else { return false };
    let has_operator = ["<", ">", "==", "!=", " =", "\""].iter().any(|operator| text.contains(operator));
    !text.starts_with(['/', '.'])
        && argument.symlink_metadata().is_err()
        && (has_operator || is_valid_condition(text))
}

/// Returns `path` relative to `mount`, or `None` if `path` is not below `mount`. `path` need not exist.
///
/// Like `find`, this follows a symbolic link in the file system only if a slash comes after its name.
pub fn relative_to(mount: &Path, path: &Path) -> io::Result<Option<Vec<u8>>> {
    let root = mount.canonicalize()?;
    let absolute = std::path::absolute(path)
        .map_err(|error| io::Error::new(error.kind(), format!("{error}; give an absolute path")))?;

    // A symbolic link outside the Lustre file system is followed even if the path does not end with a slash,
    // because it can lead into Lustre.
    let kept_names = if path.as_os_str().as_bytes().ends_with(b"/") { 0 } else { 1 };
    Ok(resolve_below(&root, &absolute, kept_names).or_else(|| resolve_below(&root, &absolute, 0)))
}

/// Resolves the symbolic links in the existing part of the path `absolute`. Links in the last `kept_names`
/// components are not resolved. Returns `None` if the result is not below `root`.
fn resolve_below(root: &Path, absolute: &Path, kept_names: usize) -> Option<Vec<u8>> {
    let mut ancestors = absolute.ancestors().skip(kept_names);
    let (existing, mut resolved) =
        ancestors.find_map(|ancestor| Some((ancestor, ancestor.canonicalize().ok()?)))?;

    for component in absolute.strip_prefix(existing).ok()?.components() {
        if component == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(component);
        }
    }
    Some(resolved.strip_prefix(root).ok()?.as_os_str().as_bytes().to_vec())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn arguments_become_paths_in_the_file_system() {
        let temporary = tempfile::tempdir().unwrap();
        let top = temporary.path();
        std::fs::create_dir_all(top.join("mnt/dir")).unwrap();
        symlink("mnt", top.join("alias")).unwrap();
        symlink("dir", top.join("mnt/link")).unwrap();
        for (argument, expected) in [
            ("mnt", Some("")),
            ("alias", Some("")),
            ("alias/dir/..", Some("")),
            ("mnt/link", Some("link")),
            ("mnt/link/", Some("dir")),
            ("mnt/link//gone/./a/../b/", Some("dir/gone/b")),
            ("mnt/gone/../..", None),
            ("mnt2", None),
        ] {
            let relative = relative_to(&top.join("mnt"), &top.join(argument)).unwrap();
            assert_eq!(relative.as_deref(), expected.map(str::as_bytes), "{argument}");
        }
    }
}
