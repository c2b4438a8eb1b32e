//! Keeps the mtime of a file through its restore.

use std::fs::{self, File};
use std::io;
use std::time::SystemTime;

use lustreapi_sys::version;

/// Updates the mtime that this client has cached for a released file. Call this before the file is closed.
///
/// A client lowers that mtime only in a `stat` (`ll_update_inode`), and every close sends it to the MDT, which keeps the later
/// one (`mdd_fix_attr`). So the close would undo a `touch` or an `rsync` that has set the mtime back on another client.
pub fn refresh(released: &File) -> io::Result<()> {
    query(released).map(|_| ())
}

/// Gives `volatile` the mtime of `released`.
pub fn copy(released: &File, volatile: &File) -> io::Result<()> {
    query(released)?.map_or(Ok(()), |mtime| volatile.set_modified(mtime))
}

/// Returns `None` before Lustre 2.15, where a `stat` can wait for the end of the restore. A later client takes the attributes
/// of a released file from the MDT, without the layout lock (`ll_getattr_dentry`).
fn query(released: &File) -> io::Result<Option<SystemTime>> {
    if !fs::read_to_string("/sys/fs/lustre/version").is_ok_and(|version| is_at_least_2_15(&version)) {
        return Ok(None);
    }
    released.metadata()?.modified().map(Some)
}

fn is_at_least_2_15(text: &str) -> bool {
    version::parse(text).is_some_and(|version| version >= [2, 15, 0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_that_is_known_to_be_new_is_queried() {
        for (version, expected) in [
            ("2.15.8\n", true),
            ("2.17.57_12_gabcdef0\n", true),
            ("3.0.0", true),
            ("2.14.0_ddn168\n", false),
            ("2.9.0", false),
            ("2.x", false),
            ("", false),
        ] {
            assert_eq!(is_at_least_2_15(version), expected, "{version}");
        }
    }
}
