//! Finds the directory, the name and the paths of a FID.

use std::collections::HashMap;
use std::ffi::CStr;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;

use coordinatool_lustre::{GUARD_DIRECTORY, attributes, entry};
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{FileType, Link};
use coordinatool_policy_core::ports::{Directory, Location, Lookup};
use coordinatool_policy_core::purge::batch;
use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::claim::STATE_DIRECTORY;
use crate::client::{DIRECTORY_FLAGS, DirectoryEntry, Lustre};
use crate::errors::{IoResultExt, unknown_format};
use crate::formats::file_info::FileInfo;
use crate::formats::xattrs;
use crate::list_files::LIST_DIRECTORY;
use crate::walk::Tree;

/// The sequence of `.lustre`, `.lustre/fid` and `.lustre/lost+found`.
const FID_SEQ_DOT_LUSTRE: u64 = 0x2_0000_0002;
const STRIPES_XATTR: &CStr = c"trusted.lmv";

/// Returns whether a path, relative to the root, belongs to Lustre or to coordinatool.
pub(crate) fn is_internal(path: &[u8]) -> bool {
    let first_name = path.split(|byte| *byte == b'/').find(|name| !name.is_empty());
    [".lustre", GUARD_DIRECTORY, STATE_DIRECTORY, LIST_DIRECTORY]
        .iter()
        .any(|name| first_name == Some(name.as_bytes()))
}

/// Resolves the names of one batch of files.
pub(crate) struct Names {
    lustre: Lustre,
    /// The results of [`Self::visible_directory`].
    parents: Mutex<HashMap<Fid, Option<Fid>>>,
}

impl Names {
    pub(crate) fn new(lustre: &Lustre) -> Self {
        Self {
            lustre: lustre.clone(),
            parents: Mutex::new(HashMap::from([(lustre.root, Some(lustre.root))])),
        }
    }

    /// Returns one current name of a file. Its parent is the directory that users see, and not a stripe of
    /// it. The root has an empty name. A stripe is `Internal`, like a file that belongs to Lustre or
    /// coordinatool. A file whose only names are in the quarantine is `Unlinked`. For any other file, the
    /// link count in `file` is reduced by the number of its names in the quarantine.
    pub(crate) fn look_up_name(&self, file: &mut FileInfo) -> io::Result<Lookup<Link>> {
        if file.fid == self.lustre.root {
            return Ok(Lookup::Found(Link::default()));
        }
        // A directory that is striped over several MDTs has a hidden directory on each, its stripes.
        if file.fid.seq == FID_SEQ_DOT_LUSTRE || self.is_stripe(file)? {
            return Ok(Lookup::Internal);
        }

        // The xattr `trusted.link` lists the file's names. An unlink does not invalidate the client's cached
        // value (`mdt_reint_unlink`), so with several names, each must be checked. A single name must be the
        // current one.
        let mut links = links_of(&self.lustre.inode(file.fid, file.attributes.file_type)?)?;
        let may_be_stale = links.len() > 1;
        let batch_names = self.remove_batch_names(file.fid, &mut links)?;
        file.attributes.links = file.attributes.links.saturating_sub(batch_names).max(1);

        for link in links {
            let parent = match self.visible_directory(link.parent) {
                Ok(Some(parent)) if parent == self.lustre.root && is_internal(&link.name) => {
                    return Ok(Lookup::Internal);
                }
                Ok(Some(parent)) => parent,
                // The parent belongs to Lustre or coordinatool.
                Ok(None) => return Ok(Lookup::Internal),
                // The name may be outdated, and its directory may have been deleted.
                Err(error) if Errno::from_io_error(&error) == Some(Errno::NOENT) => continue,
                Err(error) => return Err(error),
            };

            let link = Link { parent, ..link };
            if !may_be_stale || self.leads_to(&link, file.fid)? {
                return Ok(Lookup::Found(link));
            }
        }

        if batch_names > 0 {
            return Ok(Lookup::Unlinked);
        }
        Err(io::Error::other(
            "trusted.link has none of the file's names; if this persists, run \
             `lctl lfsck_start -A -t namespace` on the MDS",
        ))
    }

    /// Removes the names in the batches of the quarantine from `links`, and returns how many of them are
    /// current.
    fn remove_batch_names(&self, fid: Fid, links: &mut Vec<Link>) -> io::Result<u32> {
        // If the file has only one name, that name cannot be outdated.
        let is_single_name = links.len() == 1;
        let mut current = 0;
        for link in links.extract_if(.., |link| batch::is_file_name(&link.name, fid)).collect::<Vec<_>>() {
            match self.visible_directory(link.parent).none_on_errno(Errno::NOENT)? {
                // The name looks like one from a batch, but is in a directory that users see. So a user has
                // chosen it.
                Some(Some(_)) => links.push(link),
                Some(None) => current += u32::from(is_single_name || self.leads_to(&link, fid)?),
                None => {}
            }
        }
        Ok(current)
    }

    /// Returns the current names that `trusted.link` lists, without those in the directories of Lustre and
    /// coordinatool.
    pub(crate) fn all_names(&self, fid: Fid) -> io::Result<Vec<Link>> {
        let mut names = Vec::new();
        for link in self.links(fid)? {
            // The cached list can have names that are gone, even in directories that are gone.
            let Some(parent) = self.visible_directory(link.parent).none_on_errno(Errno::NOENT)?.flatten()
            else {
                continue;
            };
            let link = Link { parent, ..link };
            let is_hidden = parent == self.lustre.root && is_internal(&link.name);
            if !is_hidden && self.leads_to(&link, fid)? {
                names.push(link);
            }
        }
        Ok(names)
    }

    fn is_stripe(&self, file: &FileInfo) -> io::Result<bool> {
        if file.attributes.file_type != FileType::Directory {
            return Ok(false);
        }
        let path = self.lustre.path(file.fid, 0).none_on_errno(Errno::NOENT)?.flatten();
        Ok(self.master(file.fid, path.as_deref())? != file.fid)
    }

    /// `fid` is a parent from a changelog record, and can be that of a stripe.
    pub(crate) fn look_up_directory(&self, fid: Fid) -> io::Result<Directory> {
        let mdt = MdtIndex(self.lustre.mount.mdt_of(fid)?);
        if fid == self.lustre.root {
            return Ok(Directory { mdt, location: Location::Root });
        }

        // Recent clients return EPERM for a stripe.
        let info = match self.lustre.info(fid).none_on_errno(Errno::PERM)? {
            Some(Some(info)) if info.attributes.links > 0 => Some(info),
            Some(_) => return Ok(Directory { mdt, location: Location::Deleted }),
            None => None,
        };
        let location = match (self.visible_directory(fid)?, info) {
            (None, _) => Location::Internal,
            (Some(striped), _) if striped != fid => Location::StripeOf(striped),
            (Some(_), Some(mut info)) => match self.look_up_name(&mut info)? {
                Lookup::Found(link) => Location::Named(link),
                _ => Location::Internal,
            },
            (Some(_), None) => return Err(Errno::PERM.into()),
        };
        Ok(Directory { mdt, location })
    }

    fn links(&self, fid: Fid) -> io::Result<Vec<Link>> {
        links_of(&self.lustre.entry_by_fid(fid)?)
    }

    fn leads_to(&self, link: &Link, fid: Fid) -> io::Result<bool> {
        let Some(directory) = self.lustre.open_directory(link.parent)? else { return Ok(false) };
        DirectoryEntry::new(directory.as_fd(), link.name.as_slice())?.is_name_of(fid)
    }

    /// Returns the directory that users see for a parent in `trusted.link`, or `None` if it is internal.
    fn visible_directory(&self, parent: Fid) -> io::Result<Option<Fid>> {
        if let Some(known) = self.parents.lock().get(&parent) {
            return Ok(*known);
        }
        if parent.seq == FID_SEQ_DOT_LUSTRE {
            return Ok(None);
        }

        let path = self.lustre.path(parent, 0)?;
        let is_hidden = path.as_deref().is_some_and(is_internal);
        let directory = if is_hidden { None } else { Some(self.master(parent, path.as_deref())?) };
        self.parents.lock().insert(parent, directory);
        Ok(directory)
    }

    /// Returns the striped directory of a stripe, and any other directory unchanged.
    ///
    /// `path` is that of `directory`. The path of a stripe is that of its directory (`mdt_path_current`).
    fn master(&self, directory: Fid, path: Option<&[u8]>) -> io::Result<Fid> {
        // A lookup of a stripe by its FID fails, but leaves the client with a lock that belongs to no inode
        // (`ll_lookup_it_finish`). The client then caches missing names under that lock, and keeps them when
        // it is cancelled (`ll_lock_cancel_bits`). So a stripe is recognized through its directory.
        match path.map(|path| self.directory_with_stripe(path, directory)) {
            Some(Ok(Some(master))) => return Ok(master),
            // The path can be outdated, and the other way works without it.
            Some(Err(error)) => {
                tracing::debug!("cannot read the stripes at the path of {directory}: {error}")
            }
            Some(Ok(None)) | None => {}
        }

        // A stripe has the name `[FID]:INDEX`. Recent clients return EPERM for any access to it by FID.
        let stripe_prefix = format!("{directory}:");
        let links = self.links(directory).none_on_errno(Errno::PERM)?;
        if links
            .is_some_and(|links| !links.iter().any(|link| link.name.starts_with(stripe_prefix.as_bytes())))
        {
            return Ok(directory);
        }

        let path = self
            .lustre
            .path(directory, 0)?
            .ok_or_else(|| io::Error::other("the path of a striped directory is unknown or too long"))?;
        let master = attributes::fid(self.lustre.directory_at(&path)?)?;
        if self.lustre.path(directory, 0)? != Some(path) {
            return Err(io::Error::other("a directory was renamed during the lookup"));
        }
        Ok(master)
    }

    /// Returns the directory at `path` if `stripe` is one of its stripes.
    fn directory_with_stripe(&self, path: &[u8], stripe: Fid) -> io::Result<Option<Fid>> {
        // Most directories have no stripes, so avoid the requests that opening them would cost.
        let directory = self.lustre.walk_to(path, OFlags::PATH | OFlags::DIRECTORY)?;

        let layout = entry::xattr(directory.as_fd(), c".", STRIPES_XATTR)?;
        if !layout.as_deref().and_then(xattrs::stripes).unwrap_or_default().contains(&stripe) {
            return Ok(None);
        }
        let opened = rustix::fs::openat(&directory, c".", DIRECTORY_FLAGS, Mode::empty())?;
        attributes::fid(opened).map(Some)
    }
}

fn links_of(file: &DirectoryEntry<'_>) -> io::Result<Vec<Link>> {
    let Some(value) = file.xattr(c"trusted.link")? else { return Ok(Vec::new()) };
    xattrs::links(&value).ok_or_else(|| unknown_format("trusted.link"))
}

impl Lustre {
    /// Returns all paths of a file, or `None` if any of them is unknown.
    pub(crate) fn paths(&self, file: &FileInfo) -> io::Result<Option<Vec<Vec<u8>>>> {
        let count = if file.attributes.has_several_names() { file.attributes.links } else { 1 };
        let mut paths = Vec::new();
        for link in 0..count {
            // If a name did not fit in `trusted.link`, the MDT returns the first path again.
            match self.path(file.fid, link)? {
                Some(path) if !paths.contains(&path) => paths.push(path),
                _ => return Ok(None),
            }
        }
        Ok(Some(paths))
    }

    /// Returns `None` if the path exceeds `PATH_MAX`, or if a `trusted.link` on the way is missing or empty.
    pub(crate) fn path(&self, fid: Fid, link: u32) -> io::Result<Option<Vec<u8>>> {
        match self.mount.path_of_link(fid, link) {
            Ok(path) => {
                // The parts from different MDTs can be joined with extra slashes.
                let names: Vec<_> =
                    path.iter().map(OsStrExt::as_bytes).filter(|name| *name != b"/").collect();
                Ok(Some(names.join(&b'/')))
            }
            Err(error) => match Errno::from_io_error(&error) {
                Some(Errno::NAMETOOLONG | Errno::OVERFLOW | Errno::NODATA) => Ok(None),
                _ => Err(error),
            },
        }
    }
}
