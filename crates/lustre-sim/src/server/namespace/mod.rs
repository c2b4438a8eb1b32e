//! The server's copy of all names in the backing directory.
//!
//! Copytools need FIDs only for the files that they touch. Only changelogs, scans and OST usage need a FID
//! for every file. The namespace therefore stays empty, and costs nothing, until one of these three features
//! is first used.

mod tracking;
mod watcher;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{FileType, Metadata};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Instant;

use lustreapi_sys::Fid;
use lustreapi_sys::abi::LUSTRE_VOLATILE_HDR;

use self::watcher::Watcher;
use crate::changelog::{Link, flags};
use crate::mdt::{HsmState, ROOT_FID};
use crate::storage::{Layout, Placement};

/// A file of any type.
pub struct Node {
    pub file_type: FileType,
    /// The file's names at the time of the last changelog record.
    pub links: Vec<Link>,
    /// The HSM state as of the last changelog record.
    pub hsm: HsmState,
    /// The owner, the group and the mode as of the last changelog record.
    pub access: Access,
    /// Only regular files have a layout.
    pub layout: Option<Layout>,
    /// For a directory, the pool or OST on which its new files are placed.
    pub default_placement: Option<Placement>,
    /// The atime that the MDT has, and the ctime of the backing file when that atime was stored. `None` until
    /// a client first asks for the atime.
    pub stored_atime: Option<(i64, (i64, u32))>,
}

#[derive(Clone, Copy)]
pub struct Access {
    uid: u32,
    gid: u32,
    mode: u32,
}

impl Access {
    fn of(metadata: &Metadata) -> Self {
        Self { uid: metadata.uid(), gid: metadata.gid(), mode: metadata.mode() }
    }

    /// Returns the flags of a SATTR record for the change from `self` to `new`.
    fn change_flags(self, new: Self) -> u16 {
        let mut change = 0;
        if self.uid != new.uid {
            change |= flags::OWNER_SET;
        }
        if self.gid != new.gid {
            change |= flags::GROUP_SET;
        }
        if self.mode != new.mode {
            change |= flags::MODE_SET;
        }
        change
    }
}

/// A name that has disappeared while its file still exists. It may be the first half of a rename.
struct VanishedLink {
    fid: Fid,
    link: Link,
    since: Instant,
}

#[derive(Default)]
pub struct Namespace {
    pub nodes: BTreeMap<Fid, Node>,
    /// The directories that have the flag of `chattr +a`.
    pub append_only: BTreeSet<Fid>,
    entries: BTreeMap<Link, Fid>,
    vanished: Vec<VanishedLink>,
    watcher: Option<Watcher>,
}

impl Namespace {
    /// Returns the path of a name, relative to the root.
    pub fn path_of(&self, link: &Link) -> Option<PathBuf> {
        let ancestors = std::iter::successors(Some(link), |link| self.nodes.get(&link.parent)?.links.first());
        // Limit the number of steps, because partly processed renames can make the parent links form a cycle.
        let links: Vec<_> = ancestors.take(self.nodes.len()).collect();
        (links.last()?.parent == ROOT_FID).then(|| links.iter().rev().map(|link| &link.name).collect())
    }

    pub fn layout(&self, fid: Fid) -> Option<&Layout> {
        self.nodes.get(&fid)?.layout.as_ref()
    }

    pub fn layout_mut(&mut self, fid: Fid) -> Option<&mut Layout> {
        self.nodes.get_mut(&fid)?.layout.as_mut()
    }

    fn default_placement(&self, directory: Fid) -> Option<Placement> {
        self.nodes.get(&directory)?.default_placement.clone()
    }

    fn children(&self, parent: Fid) -> Vec<Link> {
        let links = self.entries.range(Link { parent, name: OsString::new() }..).map(|(link, _)| link);
        links.take_while(|link| link.parent == parent).cloned().collect()
    }

    /// Returns a path to a watched directory that stays valid when the directory is renamed.
    fn stable_path(&self, directory: Fid) -> Option<PathBuf> {
        self.watcher.as_ref()?.stable_path(directory)
    }

    fn metadata_at(&self, link: &Link) -> Option<Metadata> {
        self.stable_path(link.parent)?.join(&link.name).symlink_metadata().ok()
    }
}

/// Returns whether a name exists only in the backing directory, and a real Lustre would not list it.
fn is_hidden(parent: Fid, name: &OsStr) -> bool {
    (parent == ROOT_FID && name == ".lustre") || name.as_bytes().starts_with(LUSTRE_VOLATILE_HDR.as_bytes())
}
