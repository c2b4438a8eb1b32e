//! Reads the ACLs and extended attributes that undelete needs, and restores them.

use std::ffi::CString;
use std::io;
use std::os::fd::AsFd;

use coordinatool_archive::Origin;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{ACCESS_ACL, Attributes, DEFAULT_ACL, FileType, ORIGIN, SavedXattrs};
use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, removexattr, setxattr};
use rustix::io::Errno;

use crate::client::DirectoryEntry;
use crate::errors::{IoResultExt, unknown_format};
use crate::formats::acl::Acl;

/// Bounds what a user can add to the index per file. ACLs do not count, because they decide about access.
const MAX_SAVED_BYTES: usize = 4096;
const SELINUX_LABEL: &str = "security.selinux";

/// The name prefixes of xattrs that describe one inode, and must not be copied to another. Most of these
/// xattrs are Lustre's (`XATTR_NAME_*` in lustre_idl.h). The rest belong to copytools, which store the
/// identity of a copy in them.
const INTERNAL_PREFIXES: [&str; 15] = [
    "trusted.coordinatool.",
    "trusted.dataver",
    "trusted.dmv",
    "trusted.dummy",
    "trusted.fid",
    "trusted.hsm",
    "trusted.lfsck_",
    "trusted.lhsm",
    "trusted.link",
    "trusted.lma",
    "trusted.lmv",
    "trusted.lov",
    "trusted.projid",
    "trusted.som",
    "trusted.version",
];

fn is_acl(name: &str) -> bool {
    name == ACCESS_ACL || name == DEFAULT_ACL
}

/// Returns whether undelete restores this xattr. Like the setuid and setgid bits, `security.capability` is
/// left out, because the copy may not be the version on which it was set.
pub fn is_restored_by_undelete(name: &str) -> bool {
    match name.split_once('.') {
        // Since 2.16, Lustre sets `user.job` on each new file.
        Some(("user", rest)) => rest != "job",
        // The origin xattr is kept. It names a copy by another FID than the file's own, so it stays valid for
        // a new inode.
        Some(("trusted", _)) => {
            name == ORIGIN || !INTERNAL_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        }
        _ => is_acl(name) || name == SELINUX_LABEL,
    }
}

/// Reads the ACLs and the other xattrs that undelete restores. An attribute is left out, and the result
/// marked as incomplete, if its name is not UTF-8 or if it does not fit in `MAX_SAVED_BYTES`. ACLs do not
/// count against that limit. `xattr_names` is the file's list of names, separated by NULs.
pub(crate) fn read(dir_entry: &DirectoryEntry<'_>, fid: Fid, xattr_names: &[u8]) -> io::Result<SavedXattrs> {
    read_up_to(dir_entry, fid, xattr_names, MAX_SAVED_BYTES)
}

/// Like [`read`], with another limit.
pub(crate) fn read_up_to(
    dir_entry: &DirectoryEntry<'_>,
    fid: Fid,
    xattr_names: &[u8],
    max_bytes: usize,
) -> io::Result<SavedXattrs> {
    let mut saved = SavedXattrs::default();
    let mut names = Vec::new();
    for name in xattr_names.split(|byte| *byte == 0) {
        match str::from_utf8(name) {
            Ok(name) if is_restored_by_undelete(name) => names.push(name),
            Ok(_) => {}
            Err(_) => saved.is_incomplete = true,
        }
    }

    // A fixed order keeps the index row unchanged. It also puts `user.*` last, so that a user cannot crowd
    // out the other attributes.
    names.sort_unstable();

    let mut free_bytes = max_bytes;
    for name in names {
        // Skip an attribute that has been removed meanwhile, or that the mount does not support.
        let Some(value) = dir_entry.xattr(&CString::new(name)?).none_on_errno(Errno::OPNOTSUPP)?.flatten()
        else {
            continue;
        };

        // An undelete or a recovery would make the origin of another file look like this file's own.
        if name == ORIGIN {
            let owner = dir_entry.xattr(&CString::new(Origin::OWNER_XATTR)?)?;
            if Origin::belongs_to_other_file(fid, &value, owner.as_deref()) {
                continue;
            }
        }

        // ACLs decide about access, and the origin leads to the data, so they are never left out.
        let bytes = if is_acl(name) || name == ORIGIN { 0 } else { name.len() + value.len() };
        if bytes > free_bytes {
            saved.is_incomplete = true;
            continue;
        }
        free_bytes -= bytes;
        saved.values.push((name.to_owned(), value));
    }
    Ok(saved)
}

pub(crate) fn access_acl(attributes: &Attributes) -> io::Result<Option<Acl>> {
    let Some((_, value)) = attributes.saved_xattrs.values.iter().find(|(name, _)| name == ACCESS_ACL) else {
        return Ok(None);
    };
    Acl::parse(value).map(Some).ok_or_else(|| unknown_format("the ACL"))
}

/// Whether a new file may have inherited ACLs from its directory. Removing an ACL costs a request to the MDT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InheritedAcls {
    Possible,
    None,
}

/// Replaces the ACLs that a new file has inherited, and sets the other attributes. The file stays closed to
/// all but its owner until it gets its mode.
pub(crate) fn restore(file: impl AsFd, attributes: &Attributes, inherited: InheritedAcls) -> io::Result<()> {
    if inherited == InheritedAcls::Possible {
        remove_if_present(&file, ACCESS_ACL)?;
        if attributes.file_type == FileType::Directory {
            remove_if_present(&file, DEFAULT_ACL)?;
        }
    }

    for (name, value) in &attributes.saved_xattrs.values {
        if is_restored_by_undelete(name) && name != ACCESS_ACL {
            set(&file, name, value)?;
        }
    }
    match access_acl(attributes)? {
        Some(acl) => set(&file, ACCESS_ACL, &acl.closed()),
        None => Ok(()),
    }
}

/// Records that the origin of a file is its own, so that a copy of that xattr on another file is recognized.
pub(crate) fn claim_origin(file: impl AsFd, fid: Fid, origin: &[u8]) -> io::Result<()> {
    set(file, Origin::OWNER_XATTR, Origin::owner_value(fid, origin).as_bytes())
}

/// Like [`restore`], but only for the access ACL, and for a file that cannot be opened.
pub(crate) fn restore_acl_at(path: &str, attributes: &Attributes) -> io::Result<()> {
    match access_acl(attributes)? {
        Some(acl) => Ok(setxattr(path, ACCESS_ACL, &acl.closed(), XattrFlags::empty())?),
        None => ignore_absence(removexattr(path, ACCESS_ACL)),
    }
}

fn set(file: impl AsFd, name: &str, value: &[u8]) -> io::Result<()> {
    match fsetxattr(file, name, value, XattrFlags::empty()) {
        // A client without SELinux cannot set a label. The file must still come back.
        Err(Errno::OPNOTSUPP) if name == SELINUX_LABEL => Ok(()),
        result => {
            result.map_err(|errno| io::Error::other(format!("cannot set the attribute {name:?}: {errno}")))
        }
    }
}

pub(crate) fn remove_if_present(file: impl AsFd, name: &str) -> io::Result<()> {
    ignore_absence(fremovexattr(file, name))
}

fn ignore_absence(removed: rustix::io::Result<()>) -> io::Result<()> {
    match removed {
        Ok(()) | Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_of_lustre_and_of_copies_are_not_saved() {
        for name in ["user.origin", "trusted.site.class", "security.selinux", ACCESS_ACL, DEFAULT_ACL] {
            assert!(is_restored_by_undelete(name), "{name}");
        }
        assert!(is_restored_by_undelete(Origin::XATTR));
        for name in
            ["trusted.coordinatool.copy", "trusted.hsm", "trusted.lov", "lustre.lov", "security.capability"]
        {
            assert!(!is_restored_by_undelete(name), "{name}");
        }
    }
}
