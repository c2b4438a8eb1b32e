//! Adds the attributes that are missing from the MDT's first reply.

use std::ffi::CStr;
use std::io;

use coordinatool_lustre::{attributes, transfer};
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::allocation::Allocation;
use coordinatool_policy_core::file::{ArchiveId, Attributes, FileType, Hsm};
use coordinatool_system::clock::Clock;
use rustix::fs::{AtFlags, SeekFrom, Stat, Timespec, Timestamps, fstat, seek, statat};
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
        // An unknown size is zero. `statat` gets the size and the times from the OSTs.
        if !info.is_exact && info.attributes.size == 0 {
            apply_stat(&mut info, &statat(dir_entry.directory, &dir_entry.name, AtFlags::SYMLINK_NOFOLLOW)?);
        }

        if info.attributes.file_type == FileType::File && !info.is_released() {
            info.attributes.allocation = allocation(dir_entry, &info);
        }

        // This can open the file, because the client's cached state can be outdated.
        if info.has_hsm_state {
            info.attributes.hsm = self.hsm_state(dir_entry, &info)?;
        }

        // Undelete needs these to recreate the file.
        if info.attributes.file_type == FileType::Symlink {
            info.attributes.link_target = dir_entry.link_target()?;
        } else {
            let names = dir_entry.xattr_names().none_on_errno(Errno::OPNOTSUPP)?.unwrap_or_default();
            info.attributes.saved_xattrs = saved_xattrs::read(dir_entry, info.fid, &names)?;
            info.attributes.reference = reference::read(dir_entry, info.fid, &names)?;
        }

        // Drop the mode bits that would grant more access than the ACL does.
        if let Some(acl) = saved_xattrs::access_acl(&info.attributes)? {
            info.attributes.permissions &= acl.mode_limit();
        }

        // Before Lustre 2.15, the project stays unknown here.
        if self.has_project_xattr {
            info.attributes.project = dir_entry.xattr(PROJECT_XATTR)?.as_deref().and_then(xattrs::project);
        }
        Ok(info.attributes)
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
            let state = attributes::state(file)?;
            return Ok(Hsm { flags: state.states, archive: ArchiveId(state.archive_id) });
        }
        let value = dir_entry
            .xattr(c"trusted.hsm")?
            .ok_or_else(|| io::Error::other("trusted.hsm is not visible; the process needs CAP_SYS_ADMIN"))?;
        xattrs::hsm(&value).ok_or_else(|| unknown_format("trusted.hsm"))
    }
}

/// Returns the space of a regular file on the OSTs.
fn allocation(dir_entry: &DirectoryEntry<'_>, info: &FileInfo) -> Allocation {
    let from_osts = |bytes| Allocation::from_osts(bytes, &info.attributes, Clock::new().now().into());
    if let Some(bytes) = info.allocated_bytes {
        return from_osts(bytes);
    }
    if info.is_exact {
        return Allocation::Final(info.allocated_bytes_on_mdt);
    }
    if let Some(allocation) = Allocation::from_lazy_blocks(info.allocated_bytes_on_mdt, info.attributes.size)
    {
        return allocation;
    }

    // If the OSTs cannot be queried, use the MDT's block count instead of failing. No rule depends on the
    // block count, and a file on a lost OST must not count as unreadable.
    let stat = statat(dir_entry.directory, &dir_entry.name, AtFlags::SYMLINK_NOFOLLOW);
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
