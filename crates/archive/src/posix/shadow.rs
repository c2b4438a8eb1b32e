//! Reads what a directory stores about files besides their data: the shadow tree, and the xattrs of copies.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::record;
use super::tree::{SHADOW, if_exists};
use crate::Fid;

/// `XATTR_SIZE_MAX` of Linux.
const MAX_XATTR_BYTES: usize = 64 << 10;

/// Returns the path in Lustre of each FID that has a shadow link. A file that was renamed and archived again
/// has several links, of which the newest counts. No link is followed.
pub(super) fn paths(root: &Path) -> io::Result<BTreeMap<Fid, PathBuf>> {
    let shadow = root.join(SHADOW);
    let mut links = BTreeMap::<Fid, ((i64, i64), PathBuf)>::new();
    let mut directories = vec![PathBuf::new()];
    while let Some(directory) = directories.pop() {
        for entry in if_exists(shadow.join(&directory).read_dir())?.into_iter().flatten() {
            let entry = entry?;
            let path = directory.join(entry.file_name());
            let stat = entry.metadata()?;

            if stat.is_dir() {
                directories.push(path);
            } else if stat.is_symlink()
                && let Some(fid) = fid_of(&entry.path().read_link()?)
            {
                let link = ((stat.mtime(), stat.mtime_nsec()), path);
                if links.get(&fid).is_none_or(|other| *other < link) {
                    links.insert(fid, link);
                }
            }
        }
    }
    Ok(links.into_iter().map(|(fid, (_, path))| (fid, path)).collect())
}

/// Returns the FID of the copy that a link points to. In both directory formats, the file name of a copy is
/// its FID.
fn fid_of(link_target: &Path) -> Option<Fid> {
    link_target.file_name()?.to_str()?.parse().ok()
}

/// Returns the xattrs of a copy, without those that belong to the archive.
pub(super) fn xattrs(copy: &Path) -> io::Result<Vec<(OsString, Vec<u8>)>> {
    let mut xattrs = Vec::new();
    for name in crate::reference::Xattrs::names(copy)? {
        // Skip security labels too. They come from the file system that stores the archive, not from the
        // Lustre file.
        if record::is_xattr_of_archive(&name) || name.as_encoded_bytes().starts_with(b"security.") {
            continue;
        }

        let mut buffer = vec![0; MAX_XATTR_BYTES];
        let length = rustix::fs::lgetxattr(copy, &name, &mut buffer[..])?;
        xattrs.push((name, buffer[..length].to_vec()));
    }
    Ok(xattrs)
}
