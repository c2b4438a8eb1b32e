//! Makes a new copy of `lhsmtool_posix` survive a power loss of the archive.
//!
//! `ct_archive` syncs the copy's data, but neither its name nor its layout file. A power loss would bring back the
//! previous copy, although Lustre may have released the file by then.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use coordinatool_archive::posix::Format;
use lustreapi_sys::Fid;

/// Does nothing for a copytool that keeps its copies in other places.
pub(crate) fn sync(root: &Path, fid: Fid) -> io::Result<()> {
    for path in unsynced_paths(root, fid) {
        match File::open(path).and_then(|file| file.sync_all()) {
            // The layout file is optional, and some file systems cannot open or sync a directory.
            Err(error)
                if matches!(
                    error.raw_os_error(),
                    Some(libc::ENOENT | libc::EACCES | libc::EINVAL | libc::ENOTSUP | libc::ENOSYS)
                ) => {}
            result => result?,
        }
    }
    Ok(())
}

/// Returns the layout file of a copy, and the directories above it, any of which can be new.
fn unsynced_paths(root: &Path, fid: Fid) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for copy in [Format::V1, Format::V2].map(|format| format.path(fid)) {
        if root.join(&copy).exists() {
            paths.push(root.join(&copy).with_extension("lov"));
            paths.extend(copy.ancestors().skip(1).map(|directory| root.join(directory)));
        }
    }
    paths
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_layout_and_every_directory_of_a_copy_are_synced() {
        let archive = tempfile::tempdir().unwrap();
        let (root, fid) = (archive.path(), Fid { seq: 0x2_0000_0402, oid: 1, ver: 0 });
        assert!(unsynced_paths(root, fid).is_empty());

        fs::create_dir(root.join("0403")).unwrap();
        fs::write(root.join("0403/0x200000402:0x1:0x0"), "data").unwrap();
        let expected = ["0403/0x200000402:0x1:0x0.lov", "0403", ""].map(|path| root.join(path));
        assert_eq!(unsynced_paths(root, fid), expected);
        sync(root, fid).unwrap();
    }
}
