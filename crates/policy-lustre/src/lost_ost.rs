//! Finds the files that use a lost OST, and implements the port [`DamagedFiles`]. Only the MDTs are queried.

use std::ffi::CStr;
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_core::file::{Details, Entry, FileType};
use coordinatool_policy_core::ports::{DamagedFiles, Result};
use coordinatool_policy_core::recover::lost_ost::uses_any;
use coordinatool_policy_core::{Fid, paths};
use rustix::fs::renameat;
use rustix::io::Errno;

use crate::client::{DirectoryEntry, Lustre};
use crate::errors::{IoResultExt, quoted, unknown_format};
use crate::formats::file_info::FileInfo;
use crate::names::is_internal;
use crate::saved_xattrs;
use crate::walk::{self, Tree};

impl Lustre {
    /// Like [`coordinatool_policy_core::ports::FileSystem::list`], but lists only subdirectories and the
    /// files that use one of `osts`. Their attributes are incomplete.
    pub fn list_files_on_osts(
        &self,
        osts: &[OstIndex],
        directories: &[Fid],
        sink: &mut dyn FnMut(Vec<Entry>) -> Result<()>,
    ) -> Result<Vec<Result<()>>> {
        walk::list(&FilesOnOsts { lustre: self, osts }, self.threads, directories, sink)
    }

    fn details_on_mdt(&self, fid: Fid) -> io::Result<Option<Details>> {
        let Some(info) = self.info(fid)?.filter(|info| info.attributes.links > 0) else { return Ok(None) };
        let paths = self.paths(&info)?;

        // Mark the size as exact, so that the OSTs are not queried for it.
        let dir_entry = self.entry_by_fid(fid)?;
        let mut attributes = self.full_attributes(&dir_entry, FileInfo { is_exact: true, ..info })?;

        // The index keeps only a limited size of xattrs. Read all of them here, because the file is about to
        // be replaced and the rest would be lost.
        if attributes.saved_xattrs.is_incomplete {
            let names = dir_entry.xattr_names()?;
            attributes.saved_xattrs = saved_xattrs::read_up_to(&dir_entry, fid, &names, usize::MAX)?;
        }
        Ok(Some(Details { fid, attributes, paths, ..Details::default() }))
    }
}

struct FilesOnOsts<'a> {
    lustre: &'a Lustre,
    osts: &'a [OstIndex],
}

impl Tree for FilesOnOsts<'_> {
    type Entry = Entry;

    fn open_directory(&self, fid: Fid) -> io::Result<Option<OwnedFd>> {
        self.lustre.open_directory(fid)
    }

    fn read_entry(&self, directory: BorrowedFd<'_>, parent: Fid, name: &CStr) -> io::Result<Option<Entry>> {
        let name = name.to_bytes();
        if parent == self.lustre.root && is_internal(name) {
            return Ok(None);
        }
        let Some(info) = DirectoryEntry::new(directory, name)?.info().none_on_errno(Errno::NOENT)? else {
            return Ok(None);
        };

        // A file whose layout cannot be parsed must not be mistaken for an intact one.
        let attributes = info.attributes;
        if attributes.layout.is_none() {
            return Err(unknown_format("the layout"));
        }
        if attributes.file_type != FileType::Directory && !uses_any(&attributes, self.osts) {
            return Ok(None);
        }
        Ok(Some(Entry { fid: info.fid, parent, name: name.to_vec(), attributes }))
    }
}

impl DamagedFiles for Lustre {
    fn inspect_on_mdt(&self, fid: Fid) -> Result<Option<Details>> {
        self.details_on_mdt(fid).or_cannot(|| format!("read the file {fid}"))
    }

    fn replace(&self, damaged: Fid, path: &[u8], new: Fid, hidden: &[u8]) -> Result<bool> {
        let replaced = self.at_path(path, |visible| {
            let hidden = DirectoryEntry::new(visible.directory, paths::split(hidden).1)?;
            if !hidden.is_name_of(new)? || !visible.is_name_of(damaged)? {
                return Ok(false);
            }
            renameat(hidden.directory, &hidden.name, visible.directory, &visible.name)?;
            Ok(true)
        });
        replaced.or_cannot(|| format!("replace {}", quoted(path)))
    }
}
