//! Adds the attributes that are missing from the MDT's first reply.

use std::ffi::CStr;
use std::io;

use coordinatool_lustre::{attributes, transfer};
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::allocation::Allocation;
use coordinatool_policy_core::file::{ArchiveId, Attributes, FileType, Hsm};
use coordinatool_system::clock::Clock;
use rustix::fs::{SeekFrom, Stat, Timespec, Timestamps, fstat, seek};
use rustix::io::Errno;

use crate::client::{DirectoryEntry, Lustre};
use crate::errors::{IoResultExt, unknown_format};
use crate::formats::file_info::FileInfo;
use crate::formats::xattrs;
use crate::{reference, saved_xattrs};

pub(crate) const PROJECT_XATTR: &CStr = c"trusted.projid";

impl Lustre {
    /// Returns the attributes for the index: those of the MDT's reply `info`, completed by further calls.
    /// The size can be the MDT's estimate. The OSTs are queried only if the MDT has no size, or far fewer
    /// blocks than the size needs.
    pub(crate) fn full_attributes(
        &self,
        dir_entry: &DirectoryEntry<'_>,
        mut info: FileInfo,
    ) -> io::Result<Attributes> {
        // An unknown size is zero.
        if !info.is_exact && info.attributes.size == 0 {
            apply_stat(&mut info, &dir_entry.stat()?);
        }

        if info.attributes.file_type == FileType::File && !info.is_released() {
            info.attributes.allocation = allocation(dir_entry, &info);
        }

        // This can open the file, because the client's cached state can be outdated.
        if info.has_hsm_state {
            info.attributes.hsm = self.hsm_state(dir_entry, &info)?;
        }

        self.add_xattrs(dir_entry, info.fid, &mut info.attributes)?;
        Ok(info.attributes)
    }

    /// Completes the attributes of a `Listed::Basic`.
    pub(crate) fn complete_one(&self, fid: Fid, mut attributes: Attributes) -> io::Result<Attributes> {
        let inode = self.inode(fid, FileType::File)?;
        if attributes.allocation == Allocation::Unknown {
            // As in `allocation`, a file on a lost OST must not count as unreadable.
            let bytes = inode.stat().ok().and_then(|stat| allocated_bytes(&stat));
            attributes.allocation = bytes.map_or(Allocation::Final(attributes.size), |bytes| {
                Allocation::from_osts(bytes, &attributes, Clock::new().now().into())
            });
        }
        self.add_xattrs(&inode, fid, &mut attributes)?;
        Ok(attributes)
    }

    fn add_xattrs(
        &self,
        dir_entry: &DirectoryEntry<'_>,
        fid: Fid,
        attributes: &mut Attributes,
    ) -> io::Result<()> {
        // Undelete needs these to recreate the file.
        if attributes.file_type == FileType::Symlink {
            attributes.link_target = dir_entry.link_target()?;
        } else {
            let names = dir_entry.xattr_names().none_on_errno(Errno::OPNOTSUPP)?.unwrap_or_default();
            attributes.saved_xattrs = saved_xattrs::read(dir_entry, fid, &names)?;
            attributes.reference = reference::read(dir_entry, fid, &names)?;
        }

        // Drop the mode bits that would grant more access than the ACL does.
        if let Some(acl) = saved_xattrs::access_acl(attributes)? {
            attributes.permissions &= acl.mode_limit();
        }

        // Before Lustre 2.15, the project stays unknown here.
        if self.has_project_xattr {
            attributes.project = dir_entry.xattr(PROJECT_XATTR)?.as_deref().and_then(xattrs::project);
        }
        Ok(())
    }

    /// Replaces the MDT's estimates of the size and times with the values of the OSTs.
    pub(crate) fn query_osts_if_inexact(&self, mut info: FileInfo) -> io::Result<FileInfo> {
        if !info.is_exact {
            let file = transfer::open(&self.mount, info.fid)?;
            // After a restore, `stat` alone can keep returning the size that the released file had.
            seek(&file, SeekFrom::End(0))?;
            apply_stat(&mut info, &fstat(&file)?);
        }
        Ok(info)
    }

    /// Makes the client forget an mtime that a user has set back since, as `rsync -a` does at the end of each file.
    ///
    /// A client lowers a cached mtime only in a `stat` (`ll_update_inode`), and every close sends it to the MDT, which keeps
    /// the later one (`mdd_fix_attr`). So any later close on this host would undo the user's change.
    pub(crate) fn refresh_cached_mtime(&self, dir_entry: &DirectoryEntry<'_>, info: &FileInfo) {
        // Before Lustre 2.15, even the cached mtime would need a query to the OSTs.
        if !self.has_project_xattr || info.attributes.file_type != FileType::File {
            return;
        }

        // A file on a lost OST must not count as unreadable.
        if dir_entry.cached_mtime().is_ok_and(|cached| cached > info.attributes.mtime) {
            let _ = dir_entry.stat();
        }
    }

    /// The MDT does not invalidate a cached `trusted.hsm` when a file becomes dirty or a request completes
    /// (`mdt_add_dirty_flag`, `hsm_cdt_request_completed`), but it does for a release. The ioctl is always
    /// current, but needs an open file. Since Lustre 2.15, opening a file for reading breaks no lease
    /// (LU-13668).
    pub(crate) fn hsm_state(&self, dir_entry: &DirectoryEntry<'_>, info: &FileInfo) -> io::Result<Hsm> {
        // Opening an encrypted file without its key fails with ENOKEY. In that case, use the xattr.
        if self.caches_xattrs
            && !info.is_released()
            && let Some(file) = transfer::open(&self.mount, info.fid).none_on_errno(Errno::NOKEY)?
        {
            if !info.is_exact {
                self.refresh_cached_mtime(dir_entry, info);
            }
            let state = attributes::state(file)?;
            return Ok(Hsm { flags: state.states, archive: ArchiveId(state.archive_id) });
        }
        let value = dir_entry
            .xattr(c"trusted.hsm")?
            .ok_or_else(|| io::Error::other("trusted.hsm is not visible; the process needs CAP_SYS_ADMIN"))?;
        xattrs::hsm(&value).ok_or_else(|| unknown_format("trusted.hsm"))
    }
}

/// Returns the attributes for a `Listed::Basic`, or `None` if the file is not of that kind.
pub(crate) fn basic_attributes(info: &FileInfo) -> Option<Attributes> {
    let file = &info.attributes;
    if file.file_type != FileType::File || file.size == 0 || info.has_hsm_state || info.is_released() {
        return None;
    }
    Some(Attributes { allocation: allocation_on_mdt(info).unwrap_or_default(), ..file.clone() })
}

fn allocation_on_mdt(info: &FileInfo) -> Option<Allocation> {
    if info.is_exact {
        return Some(Allocation::Final(info.allocated_bytes_on_mdt));
    }
    Allocation::from_lazy_blocks(info.allocated_bytes_on_mdt, info.attributes.size)
}

/// Returns the space of a regular file on the OSTs.
fn allocation(dir_entry: &DirectoryEntry<'_>, info: &FileInfo) -> Allocation {
    let from_osts = |bytes| Allocation::from_osts(bytes, &info.attributes, Clock::new().now().into());
    if let Some(bytes) = info.allocated_bytes {
        return from_osts(bytes);
    }
    if let Some(allocation) = allocation_on_mdt(info) {
        return allocation;
    }

    // If the OSTs cannot be queried, use the MDT's block count instead of failing. No rule depends on the
    // block count, and a file on a lost OST must not count as unreadable.
    let stat = dir_entry.stat();
    stat.ok()
        .and_then(|stat| allocated_bytes(&stat))
        .map_or(Allocation::Final(info.allocated_bytes_on_mdt), from_osts)
}

fn allocated_bytes(stat: &Stat) -> Option<u64> {
    u64::try_from(stat.st_blocks).ok().map(|blocks| blocks.saturating_mul(512))
}

pub(crate) fn apply_stat(info: &mut FileInfo, stat: &Stat) {
    info.set_size(stat.st_size.cast_unsigned());
    info.is_exact = true;
    info.allocated_bytes = allocated_bytes(stat);
    // A read on another client does not invalidate the atime that this client has cached.
    info.attributes.atime = info.attributes.atime.max(Timestamp(stat.st_atime));
    info.attributes.mtime = Timestamp(stat.st_mtime);
    info.attributes.ctime = info.attributes.ctime.max(Timestamp(stat.st_ctime));
}

pub(crate) fn timestamps(attributes: &Attributes) -> Timestamps {
    let timespec = |time: Timestamp| Timespec { tv_sec: time.0, tv_nsec: 0 };
    Timestamps { last_access: timespec(attributes.atime), last_modification: timespec(attributes.mtime) }
}
