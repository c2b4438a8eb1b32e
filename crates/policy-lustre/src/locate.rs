//! Finds a file in its directory, so that the requests for it go to its own MDT.
//!
//! A name in `.lustre/fid` is looked up on MDT0000, which asks the file's MDT before the client does
//! (`obf_lookup`, mdd/mdd_device.c). A name in a directory costs one request. It can be outdated, so the reply counts
//! only if it has the right FID. In every other case, including each error, `.lustre/fid` gives the answer.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, OnceLock};

use coordinatool_lustre::attributes;
use coordinatool_policy_core::file::Link;
use coordinatool_policy_core::{Fid, paths};
use parking_lot::Mutex;

use crate::client::{DirectoryEntry, Lustre};
use crate::formats::file_info::FileInfo;

/// Bounds the descriptors of one call. The files of a directory are mostly close together in it.
const MAX_OPEN_DIRECTORIES: usize = 128;
/// A longer path is unknown to `fid2path`.
const PATH_MAX: usize = 4096;

#[derive(Debug)]
pub(crate) struct OpenDirectory {
    /// Never that of a stripe.
    pub fid: Fid,
    pub path: Vec<u8>,
    pub fd: OwnedFd,
}

/// A file with the MDT's present attributes.
pub(crate) struct Located {
    pub info: FileInfo,
    /// Present if the file was found under its only name.
    pub name: Option<OnlyName>,
}

pub(crate) struct OnlyName {
    pub directory: Arc<OpenDirectory>,
    pub name: Vec<u8>,
}

impl OnlyName {
    pub(crate) fn entry(&self) -> io::Result<DirectoryEntry<'_>> {
        DirectoryEntry::new(self.directory.fd.as_fd(), self.name.as_slice())
    }

    pub(crate) fn path(&self) -> Vec<u8> {
        let mut path = self.directory.path.clone();
        paths::push(&mut path, &self.name);
        path
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum DirectoryKey {
    Fid(Fid),
    Path(Vec<u8>),
}

/// Only one thread opens a directory, and the others wait for it.
type Slot = Arc<OnceLock<Option<Arc<OpenDirectory>>>>;

/// The directories that one call has opened.
#[derive(Default)]
pub(crate) struct Locator(Mutex<HashMap<DirectoryKey, Slot>>);

impl Locator {
    /// Tries `probable` first, and then the file's first path. Returns `None` only if the MDT reports that the file
    /// does not exist.
    pub(crate) fn locate(
        &self,
        lustre: &Lustre,
        fid: Fid,
        probable: Option<&Link>,
    ) -> io::Result<Option<Located>> {
        let found = probable.and_then(|link| self.at_link(lustre, fid, link));
        let found = found.or_else(|| self.at_path(lustre, fid, &lustre.path(fid, 0).ok()??));
        match found {
            Some(found) => Ok(Some(found)),
            None => Ok(lustre.info(fid)?.map(|info| Located { info, name: None })),
        }
    }

    /// Returns `None` if the name does not lead to the file, or cannot be read.
    fn at_link(&self, lustre: &Lustre, fid: Fid, link: &Link) -> Option<Located> {
        read(fid, OnlyName { directory: self.directory_of(lustre, link.parent)?, name: link.name.clone() })
    }

    pub(crate) fn directory_of(&self, lustre: &Lustre, fid: Fid) -> Option<Arc<OpenDirectory>> {
        self.directory(DirectoryKey::Fid(fid), || lustre.open_by_path(fid))
    }

    pub(crate) fn at_path(&self, lustre: &Lustre, fid: Fid, path: &[u8]) -> Option<Located> {
        let (path, name) = paths::split(path);
        let directory =
            self.directory(DirectoryKey::Path(path.to_vec()), || lustre.open_at(path.to_vec()))?;
        read(fid, OnlyName { directory, name: name.to_vec() })
    }

    fn directory(
        &self,
        key: DirectoryKey,
        open: impl FnOnce() -> Option<OpenDirectory>,
    ) -> Option<Arc<OpenDirectory>> {
        let mut slots = self.0.lock();
        if slots.len() >= MAX_OPEN_DIRECTORIES && !slots.contains_key(&key) {
            slots.clear();
        }
        let slot = Arc::clone(slots.entry(key).or_default());
        drop(slots);
        slot.get_or_init(|| open().map(Arc::new)).clone()
    }
}

fn read(fid: Fid, name: OnlyName) -> Option<Located> {
    let info = name.entry().ok()?.info().ok().filter(|info| info.fid == fid)?;
    let is_whole_truth = !info.attributes.has_several_names() && name.path().len() < PATH_MAX - 1;
    Some(Located { info, name: if is_whole_truth { Some(name) } else { None } })
}

impl Lustre {
    /// Returns `None` if the directory cannot be reached by its path.
    pub(crate) fn open_by_path(&self, directory: Fid) -> Option<OpenDirectory> {
        self.open_at(self.path(directory, 0).ok()??).filter(|opened| opened.fid == directory)
    }

    fn open_at(&self, path: Vec<u8>) -> Option<OpenDirectory> {
        let fd = self.directory_to_read(&path).ok()?;
        Some(OpenDirectory { fid: attributes::fid(&fd).ok()?, path, fd })
    }
}
