//! Implements the port [`CatalogDetails`].

use std::ffi::CStr;
use std::io;

use coordinatool_lustre::attributes;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::catalog::{CatalogEntry, DirectoryLayout, SpecialFile};
use coordinatool_policy_core::file::FileType;
use coordinatool_policy_core::ports::{CatalogDetails, Result};
use rustix::fs::{self, AtFlags};
use rustix::io::Errno;

use crate::client::{DirectoryEntry, Lustre};
use crate::errors::IoResultExt;
use crate::locate::{Located, Locator};
use crate::names::Names;
use crate::saved_xattrs;
use crate::walk::Tree;

/// Bounds what a user can add to a catalog per file. One xattr can have 64 KiB.
const MAX_XATTR_BYTES: usize = 256 << 10;

impl CatalogDetails for Lustre {
    fn add_details(&self, entries: &[&CatalogEntry]) -> Vec<Result<Option<CatalogEntry>>> {
        let names = Names::new(self);
        let locator = Locator::default();
        let fids: Vec<_> = entries.iter().map(|entry| entry.fid).collect();
        // The first attempt fails if the file is deleted or moved between two calls.
        self.map_by_mdt(&fids, |position| {
            let entry = entries[position];
            self.with_details(entry, &locator, &names)
                .or_else(|_| self.with_details(entry, &Locator::default(), &names))
                .or_cannot(|| format!("read the file {}", entry.fid))
        })
    }
}

impl Lustre {
    /// Returns `None` if the file is deleted. Queries only what the entry's kind needs.
    fn with_details(
        &self,
        entry: &CatalogEntry,
        locator: &Locator,
        names: &Names,
    ) -> io::Result<Option<CatalogEntry>> {
        let Some(Located { info, .. }) = locator.locate(self, entry.fid, entry.names.first())? else {
            return Ok(None);
        };
        if info.attributes.links == 0 {
            return Ok(None);
        }
        let dir_entry = self.inode(entry.fid, info.attributes.file_type)?;
        let mut entry = entry.clone();

        if entry.attributes.has_several_names() {
            let all_names = names.all_names(entry.fid)?;
            if !all_names.is_empty() {
                entry.names = all_names;
                entry.attributes.links = info.attributes.links;
            }
        }

        if entry.attributes.saved_xattrs.is_incomplete {
            let xattr_names = dir_entry.xattr_names()?;
            entry.attributes.saved_xattrs =
                saved_xattrs::read_up_to(&dir_entry, entry.fid, &xattr_names, MAX_XATTR_BYTES)?;
        }

        match entry.attributes.file_type {
            FileType::Directory => {
                let layout = self.directory_layout(&entry, &dir_entry)?;

                // A new or deleted entry changes the times of its directory without a changelog record for
                // that directory. In a striped directory it changes those of one stripe, and only `stat`
                // merges them.
                entry.attributes.mtime = info.attributes.mtime;
                entry.attributes.ctime = info.attributes.ctime;
                if !layout.striping.is_empty() {
                    let stat = fs::statat(dir_entry.directory, &dir_entry.name, AtFlags::SYMLINK_NOFOLLOW)?;
                    entry.attributes.mtime = Timestamp(stat.st_mtime);
                    entry.attributes.ctime = Timestamp(stat.st_ctime);
                }
                entry.directory = Some(layout);
            }
            FileType::Special => entry.special = special_file(&dir_entry)?,
            FileType::File | FileType::Symlink => {}
        }
        Ok(Some(entry))
    }

    fn directory_layout(
        &self,
        entry: &CatalogEntry,
        dir_entry: &DirectoryEntry<'_>,
    ) -> io::Result<DirectoryLayout> {
        // Only listed attributes are read. For a directory without a layout of its own, Lustre can return the
        // default of the file system (`ll_getxattr_lov`).
        let xattr_names = dir_entry.xattr_names().none_on_errno(Errno::OPNOTSUPP)?.unwrap_or_default();
        let own_xattr = |name: &CStr| -> io::Result<Vec<u8>> {
            if !xattr_names.split(|byte| *byte == 0).any(|listed| listed == name.to_bytes()) {
                return Ok(Vec::new());
            }
            Ok(dir_entry.xattr(name).none_on_errno(Errno::OPNOTSUPP)?.flatten().unwrap_or_default())
        };

        // Most directories have no project, and need not be opened.
        let mut passes_on_project = false;
        if entry.attributes.project.is_some_and(|project| project != 0) {
            let directory = self.open_directory(entry.fid)?.ok_or(Errno::NOENT)?;
            passes_on_project = attributes::passes_on_project(directory)?;
        }

        Ok(DirectoryLayout {
            mdt: self.mount.mdt_of(entry.fid)?,
            passes_on_project,
            default_file_layout: own_xattr(c"trusted.lov")?,
            default_striping: own_xattr(c"trusted.dmv")?,
            striping: own_xattr(c"trusted.lmv")?,
        })
    }
}

fn special_file(dir_entry: &DirectoryEntry<'_>) -> io::Result<Option<SpecialFile>> {
    let stat = fs::statat(dir_entry.directory, &dir_entry.name, AtFlags::SYMLINK_NOFOLLOW)?;
    let major = fs::major(stat.st_rdev);
    let minor = fs::minor(stat.st_rdev);
    Ok(match fs::FileType::from_raw_mode(stat.st_mode) {
        fs::FileType::Fifo => Some(SpecialFile::Fifo),
        fs::FileType::Socket => Some(SpecialFile::Socket),
        fs::FileType::CharacterDevice => Some(SpecialFile::CharacterDevice { major, minor }),
        fs::FileType::BlockDevice => Some(SpecialFile::BlockDevice { major, minor }),
        _ => None,
    })
}
