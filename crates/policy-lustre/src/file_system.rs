//! Implements the port [`FileSystem`].

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use coordinatool_lustre::permissions::Access;
use coordinatool_lustre::{attributes, targets};
use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{Details, Entry, FileType, Link};
use coordinatool_policy_core::layout::Ost;
use coordinatool_policy_core::ports::{Directory, FileSystem, Lookup, Place, Result};
use coordinatool_system::parallel;
use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;

use crate::client::{DIRECTORY_FLAGS, DirectoryEntry, Lustre};
use crate::errors::{IoResultExt, quoted};
use crate::formats::file_info::FileInfo;
use crate::formats::statfs;
use crate::names::{Names, is_internal};
use crate::quarantine::place_of;
use crate::walk::{self, Tree};

impl FileSystem for Lustre {
    fn root(&self) -> Fid {
        self.root
    }

    fn list(
        &self,
        directories: &[Fid],
        sink: &mut dyn FnMut(Vec<Entry>) -> Result<()>,
    ) -> Result<Vec<Result<()>>> {
        walk::list(self, self.threads, directories, sink)
    }

    fn look_up(&self, fids: &[Fid]) -> Vec<Result<Lookup<Entry>>> {
        let names = Names::new(self);
        self.read_each(fids, |mut info| {
            let fid = info.fid;
            let Link { parent, name } = match names.look_up_name(&mut info)? {
                Lookup::Found(link) => link,
                Lookup::Unlinked => return Ok(Lookup::Unlinked),
                Lookup::Gone | Lookup::Internal => return Ok(Lookup::Internal),
            };
            Ok(Lookup::Found(Entry {
                fid,
                parent,
                name,
                attributes: self.full_attributes(&self.entry_by_fid(fid)?, info)?,
            }))
        })
    }

    fn inspect(&self, fids: &[Fid], xattrs: &[String]) -> Vec<Result<Lookup<Details>>> {
        self.read_each(fids, |info| self.details(info, xattrs))
    }

    fn look_up_directories(&self, directories: &[Fid]) -> Vec<Result<Directory>> {
        let names = Names::new(self);
        // The first attempt fails if the directory is deleted or moved between two calls.
        parallel::map(self.threads, directories, |&fid| {
            names
                .look_up_directory(fid)
                .or_else(|_| names.look_up_directory(fid))
                .or_cannot(|| format!("locate the directory {fid}"))
        })
    }

    fn entry_at(&self, path: &[u8]) -> Result<Option<Entry>> {
        if is_internal(path) {
            return Ok(None);
        }
        let entry = if path.is_empty() {
            self.entry_by_fid(self.root)
                .and_then(|root| self.entry(&root, Fid::default()))
                .map(|root| Entry { name: Vec::new(), ..root })
        } else {
            self.at_path_for(Access::SEARCH, path, |dir_entry| {
                self.entry(dir_entry, attributes::fid(dir_entry.directory)?)
            })
        };
        match entry {
            Err(error)
                if matches!(
                    Errno::from_io_error(&error),
                    Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP)
                ) =>
            {
                Ok(None)
            }
            entry => entry.map(Some).or_cannot(|| format!("read {}", quoted(path))),
        }
    }

    fn osts(&self) -> Result<Vec<Ost>> {
        let pools =
            targets::pools(&self.mount).or_cannot(|| format!("list the pools of {}", self.fsname()))?;
        let osts = targets::osts(&self.mount).or_cannot(|| format!("query the OSTs of {}", self.fsname()))?;
        let osts = osts.into_iter().map(|(index, reply)| Ost {
            index: OstIndex(index),
            pools: pools
                .iter()
                .filter(|(_, members)| members.contains(&index))
                .map(|(name, _)| name.clone())
                .collect(),
            ..reply.and_then(|reply| statfs::parse(&reply)).unwrap_or_default()
        });
        Ok(osts.collect())
    }
}

impl Tree for Lustre {
    fn open_directory(&self, fid: Fid) -> io::Result<Option<OwnedFd>> {
        if self
            .info(fid)?
            .is_none_or(|info| info.attributes.links == 0 || info.attributes.file_type != FileType::Directory)
        {
            return Ok(None);
        }
        let dir_entry = self.entry_by_fid(fid)?;
        openat(dir_entry.directory, &dir_entry.name, DIRECTORY_FLAGS | OFlags::NOATIME, Mode::empty())
            .none_on_errno(Errno::NOENT)
    }

    fn read_entry(&self, directory: BorrowedFd<'_>, parent: Fid, name: &CStr) -> io::Result<Option<Entry>> {
        if parent == self.root && is_internal(name.to_bytes()) {
            return Ok(None);
        }
        self.entry(&DirectoryEntry::new(directory, name.to_bytes())?, parent).none_on_errno(Errno::NOENT)
    }
}

impl Lustre {
    pub(crate) fn entry(&self, dir_entry: &DirectoryEntry<'_>, parent: Fid) -> io::Result<Entry> {
        let info = dir_entry.info()?;
        Ok(Entry {
            fid: info.fid,
            parent,
            name: dir_entry.name.to_bytes().to_vec(),
            attributes: self.full_attributes(dir_entry, info)?,
        })
    }

    /// Calls `read` in parallel for the files that have a name.
    pub(crate) fn read_each<T: Send>(
        &self,
        fids: &[Fid],
        read: impl Fn(FileInfo) -> io::Result<Lookup<T>> + Sync,
    ) -> Vec<Result<Lookup<T>>> {
        let attempt = |fid| match self.info(fid)? {
            None => Ok(Lookup::Gone),
            // Files without links include the volatile files of restores and migrations.
            Some(info) if info.attributes.links == 0 => Ok(Lookup::Unlinked),
            Some(info) => read(info),
        };
        // The first attempt fails if the file is deleted or moved between two calls.
        parallel::map(self.threads, fids, |&fid| {
            attempt(fid).or_else(|_| attempt(fid)).or_cannot(|| format!("read the file {fid}"))
        })
    }

    /// Reads everything that a rule can test: all paths, the exact attributes, and the named xattrs.
    ///
    /// A file with any path in a directory of Lustre or coordinatool is `Lookup::Internal`, but a name in the
    /// quarantine does not count. An xattr that the file lacks is omitted, but one that the mount does not
    /// support is an error.
    fn details(&self, mut info: FileInfo, xattr_names: &[String]) -> io::Result<Lookup<Details>> {
        let fid = info.fid;
        let mut paths = self.paths(&info)?;
        if let Some(paths) = &mut paths {
            let batch_names =
                paths.extract_if(.., |path| matches!(place_of(path.clone()), Place::InQuarantine(_))).count();
            if paths.is_empty() {
                return Ok(Lookup::Unlinked);
            }
            info.attributes.links -= batch_names as u32;
        }
        if paths.iter().flatten().any(|path| is_internal(path)) {
            return Ok(Lookup::Internal);
        }

        // The MDT's size and times can be outdated, so they are completed from the OSTs.
        let dir_entry = self.entry_by_fid(fid)?;
        let info = self.query_osts_if_inexact(info)?;
        let allocated_bytes = info.allocated_bytes;
        let mut attributes = self.full_attributes(&dir_entry, info)?;
        if attributes.project.is_none() && attributes.file_type == FileType::File {
            // Before Lustre 2.15, reading the project id needs a separate call. A failure of this call
            // affects only the rules that test the project.
            attributes.project = self.mount.project_of(fid).ok();
        }

        let mut xattrs = Vec::new();
        for name in xattr_names {
            if let Some(value) = read_tested_xattr(&dir_entry, name)? {
                xattrs.push((name.clone(), value));
            }
        }
        Ok(Lookup::Found(Details { fid, attributes, paths, xattrs, allocated_bytes }))
    }
}

/// Returns `None` if the file lacks the xattr. An unsupported one must not count as absent, because it may be
/// the one that protects the file.
pub(crate) fn read_tested_xattr(dir_entry: &DirectoryEntry<'_>, name: &str) -> io::Result<Option<Vec<u8>>> {
    dir_entry.xattr(&CString::new(name)?).none_on_errno(Errno::OPNOTSUPP)?.ok_or_else(|| {
        io::Error::other(format!(
            "the mount does not support the attribute {name}; `user.*` needs the mount option user_xattr"
        ))
    })
}
