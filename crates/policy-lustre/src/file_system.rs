//! Implements the port [`FileSystem`].

use std::ffi::{CStr, CString};
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};

use coordinatool_lustre::permissions::Access;
use coordinatool_lustre::{attributes, targets};
use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{Attributes, Details, Entry, FileType, Link};
use coordinatool_policy_core::layout::Ost;
use coordinatool_policy_core::ports::{
    Directory, FileSystem, Listed, Location, Lookup, Place, Result, Sought,
};
use coordinatool_policy_core::purge::batch;
use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;

use crate::attributes::basic_attributes;
use crate::client::{DIRECTORY_FLAGS, DirectoryEntry, Lustre};
use crate::errors::{IoResultExt, quoted};
use crate::formats::statfs;
use crate::locate::{Located, Locator};
use crate::names::{Names, is_internal};
use crate::quarantine::place_of;
use crate::walk::Tree;

impl FileSystem for Lustre {
    fn root(&self) -> Fid {
        self.root
    }

    fn list(
        &self,
        directories: &[Fid],
        sink: &mut dyn FnMut(Vec<Listed>) -> Result<()>,
    ) -> Result<Vec<Result<()>>> {
        self.walks.list(self.clone(), self.threads_for(directories), self.patience, directories, sink)
    }

    fn complete(&self, files: &[&Entry]) -> Vec<Result<Attributes>> {
        let files = files.iter().map(|file| (file.fid, file.attributes.clone())).collect();
        self.read_by_mdt(files, |lustre, fid, attributes| {
            lustre.complete_one(fid, attributes).or_cannot(|| format!("read the file {fid}"))
        })
    }

    fn lack_paths(&self, fids: &[Fid]) -> Vec<bool> {
        let results = self.read_by_mdt(fids.iter().map(|fid| (*fid, ())).collect(), |lustre, fid, ()| {
            // ENOENT also means that no MDT was found for the FID.
            Ok(lustre.mdt_index(fid).is_ok()
                && matches!(lustre.path(fid, 0).none_on_errno(Errno::NOENT), Ok(None)))
        });
        results.into_iter().map(|result| result == Ok(true)).collect()
    }

    fn mdt_of(&self, fid: Fid) -> Result<MdtIndex> {
        self.mdt_index(fid).or_cannot(|| format!("find the MDT of {fid}"))
    }

    fn look_up(&self, fids: &[Fid]) -> Vec<Result<Lookup<Entry>>> {
        let (locator, names) = (Locator::default(), Names::new(self));
        self.read_by_mdt(fids.iter().map(|fid| (*fid, ())).collect(), move |lustre, fid, ()| {
            if lustre.recent_batches.have_only_name_of(fid) {
                return Ok(Lookup::Unlinked);
            }
            lustre.read_file(&locator, &fid.into(), |file| lustre.entry_of(file, &names))
        })
    }

    fn inspect(&self, fids: &[Fid], xattrs: &[String]) -> Vec<Result<Lookup<Details>>> {
        let (locator, xattrs) = (Locator::default(), xattrs.to_vec());
        self.read_by_mdt(fids.iter().map(|fid| (*fid, ())).collect(), move |lustre, fid, ()| {
            lustre.read_file(&locator, &fid.into(), |file| lustre.details(file, &xattrs))
        })
    }

    fn look_up_directories(&self, directories: &[Fid]) -> Vec<Result<Directory>> {
        let (locator, names) = (Locator::default(), Names::new(self));
        self.read_by_mdt(directories.iter().map(|fid| (*fid, ())).collect(), move |lustre, fid, ()| {
            if let Some(directory) = lustre.directory_by_path(&locator, fid) {
                return Ok(directory);
            }

            // The first attempt fails if the directory is deleted or moved between two calls.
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
    type Entry = Listed;

    fn open_directory(&self, fid: Fid) -> io::Result<Option<OwnedFd>> {
        if let Some(directory) = self.open_by_path(fid) {
            return Ok(Some(directory.fd));
        }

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

    fn read_entry(&self, directory: BorrowedFd<'_>, parent: Fid, name: &CStr) -> io::Result<Option<Listed>> {
        if parent == self.root && is_internal(name.to_bytes()) {
            return Ok(None);
        }
        self.listed(&DirectoryEntry::new(directory, name.to_bytes())?, parent).none_on_errno(Errno::NOENT)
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

    fn listed(&self, dir_entry: &DirectoryEntry<'_>, parent: Fid) -> io::Result<Listed> {
        let info = dir_entry.info()?;
        let (fid, name) = (info.fid, dir_entry.name.to_bytes().to_vec());
        Ok(match basic_attributes(&info) {
            Some(attributes) => Listed::Basic(Entry { fid, parent, name, attributes }),
            None => Listed::Complete(Entry {
                fid,
                parent,
                name,
                attributes: self.full_attributes(dir_entry, info)?,
            }),
        })
    }

    /// Calls `read` if the file has a name.
    pub(crate) fn read_file<T>(
        &self,
        locator: &Locator,
        file: &Sought,
        read: impl Fn(Located) -> io::Result<Lookup<T>>,
    ) -> Result<Lookup<T>> {
        let attempt = |locator: &Locator| match locator.locate(self, file.fid, file.link.as_ref())? {
            None => Ok(Lookup::Gone),
            // Files without links include the volatile files of restores and migrations.
            Some(file) if file.info.attributes.links == 0 => Ok(Lookup::Unlinked),
            Some(file) => read(file),
        };
        // The first attempt fails if the file is deleted or moved between two calls.
        let result = attempt(locator).or_else(|_| attempt(&Locator::default()));
        result.or_cannot(|| format!("read the file {}", file.fid))
    }

    fn entry_of(&self, Located { mut info, name }: Located, names: &Names) -> io::Result<Lookup<Entry>> {
        let Attributes { file_type, .. } = info.attributes;
        let fid = info.fid;
        let Link { parent, name: last_name } = match &name {
            Some(only) => match place_of(only.path()) {
                Place::Visible(_) => Link { parent: only.directory.fid, name: only.name.clone() },
                Place::InQuarantine(_) if batch::is_file_name(&only.name, fid) => {
                    return Ok(Lookup::Unlinked);
                }
                Place::InQuarantine(_) | Place::Internal => return Ok(Lookup::Internal),
            },
            None => match names.look_up_name(&mut info)? {
                Lookup::Found(link) => link,
                Lookup::Unlinked => return Ok(Lookup::Unlinked),
                Lookup::Gone | Lookup::Internal => return Ok(Lookup::Internal),
            },
        };

        let dir_entry = match &name {
            // A directory has no handle. If it is renamed at this moment, the changelog has it read again.
            Some(only) if file_type == FileType::Directory => only.entry()?,
            _ => self.inode(fid, file_type)?,
        };
        self.refresh_cached_mtime(&dir_entry, &info);
        Ok(Lookup::Found(Entry {
            fid,
            parent,
            name: last_name,
            attributes: self.full_attributes(&dir_entry, info)?,
        }))
    }

    /// Returns `None` for the root, a stripe and a deleted directory, and after an error.
    fn directory_by_path(&self, locator: &Locator, fid: Fid) -> Option<Directory> {
        let path = self.path(fid, 0).ok()??;
        let location = if is_internal(&path) {
            Location::Internal
        } else {
            let only = locator.at_path(self, fid, &path)?.name?;
            Location::Named(Link { parent: only.directory.fid, name: only.name })
        };
        Some(Directory { mdt: self.mdt_index(fid).ok()?, location })
    }

    /// Returns all paths of a file, or `None` if any of them is unknown.
    pub(crate) fn paths_of(&self, file: &Located) -> io::Result<Option<Vec<Vec<u8>>>> {
        match &file.name {
            Some(only) => Ok(Some(vec![only.path()])),
            None => self.paths(&file.info),
        }
    }

    /// Reads everything that a rule can test: all paths, the exact attributes, and the named xattrs.
    ///
    /// A file with any path in a directory of Lustre or coordinatool is `Lookup::Internal`, but a name in the
    /// quarantine does not count. An xattr that the file lacks is omitted, but one that the mount does not
    /// support is an error.
    fn details(&self, file: Located, xattr_names: &[String]) -> io::Result<Lookup<Details>> {
        let mut paths = self.paths_of(&file)?;
        let mut info = file.info;
        let fid = info.fid;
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
        let dir_entry = self.inode(fid, info.attributes.file_type)?;
        let info = self.query_osts_if_inexact(info)?;
        let allocated_bytes = info.allocated_bytes;
        let layout_generation_would_wrap = info.layout_generation_would_wrap;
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
        Ok(Lookup::Found(Details {
            fid,
            attributes,
            paths,
            xattrs,
            allocated_bytes,
            layout_generation_would_wrap,
        }))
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
