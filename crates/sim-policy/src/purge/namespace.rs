//! The true files and directories, and the MDT's operations on their names.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{Attributes, Entry, FileType, Link};
use coordinatool_policy_core::ports::{Change, Lookup, LostName, NameLoss, Place};
use coordinatool_policy_core::purge::batch::{self, BatchState, QuarantineBatch};

use super::checker::History;
use super::scenario::EXCLUDED_DIRECTORY;
use super::site::Site;

pub const ROOT: Fid = Fid::new(1, 1, 0);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct BatchId(pub u32);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Name {
    OfUser(Link),
    InBatch(BatchId),
}

#[derive(Debug, Clone, Default)]
pub struct Inode {
    /// Without the number of links.
    pub attributes: Attributes,
    /// In the order of `trusted.link`, to which a link and a rename append.
    pub names: Vec<Name>,
    /// A process has the file open, and has read it.
    pub is_open: bool,
    /// The time of a read whose close a client has cached. The MDT learns of it when it revokes the open
    /// lock.
    pub cached_read: Option<Timestamp>,
    pub is_pinned: bool,
    pub history: History,
}

impl Inode {
    pub fn is_directory(&self) -> bool {
        self.attributes.file_type == FileType::Directory
    }

    pub fn links(&self) -> impl Iterator<Item = &Link> {
        self.names.iter().filter_map(|name| match name {
            Name::OfUser(link) => Some(link),
            Name::InBatch(_) => None,
        })
    }

    pub fn batches(&self) -> impl Iterator<Item = BatchId> {
        self.names.iter().filter_map(|name| match name {
            Name::OfUser(_) => None,
            Name::InBatch(batch) => Some(*batch),
        })
    }

    pub fn has_link(&self) -> bool {
        self.links().next().is_some()
    }

    pub fn attributes_on_mdt(&self) -> Attributes {
        Attributes { links: self.names.len() as u32, ..self.attributes.clone() }
    }

    pub fn entry(&self, fid: Fid, link: &Link) -> Entry {
        let attributes = Attributes { links: self.links().count() as u32, ..self.attributes.clone() };
        Entry { fid, parent: link.parent, name: link.name.clone(), attributes }
    }

    pub fn flush_cached_read(&mut self) {
        self.attributes.atime = self.attributes.atime.max(self.cached_read.take().unwrap_or_default());
    }
}

#[derive(Debug, Clone)]
pub struct Batch {
    pub name: QuarantineBatch,
    pub is_protected: bool,
    pub record: String,
    pub returned: BTreeSet<Fid>,
}

#[derive(Debug, Default)]
pub struct Namespace {
    pub inodes: BTreeMap<Fid, Inode>,
    pub batches: BTreeMap<BatchId, Batch>,
    pub last_id: u32,
}

impl Namespace {
    pub fn look_up<T>(&self, fid: Fid, read: impl FnOnce(&Inode, &Link) -> T) -> Lookup<T> {
        let Some(inode) = self.inodes.get(&fid) else { return Lookup::Gone };
        inode.links().next().map_or(Lookup::Unlinked, |link| Lookup::Found(read(inode, link)))
    }

    pub fn target(&self, link: &Link) -> Option<Fid> {
        self.children(link.parent).find(|(_, other)| *other == link).map(|(fid, _)| fid)
    }

    pub fn children(&self, parent: Fid) -> impl Iterator<Item = (Fid, &Link)> {
        let links = self.inodes.iter().flat_map(|(fid, inode)| inode.links().map(move |link| (*fid, link)));
        links.filter(move |(_, link)| link.parent == parent)
    }

    pub fn is_empty_directory(&self, fid: Fid) -> bool {
        self.inodes.get(&fid).is_some_and(Inode::is_directory) && self.children(fid).next().is_none()
    }

    pub fn is_stranded(&self, fid: Fid) -> bool {
        let mut batches = self.inodes.get(&fid).into_iter().flat_map(Inode::batches);
        batches.any(|id| self.batches[&id].name.state == BatchState::Stranded)
    }

    pub fn is_free(&self, link: &Link) -> bool {
        self.inodes.get(&link.parent).is_some_and(Inode::is_directory) && self.target(link).is_none()
    }

    /// Returns `None` if the path's directory does not exist.
    pub fn resolve(&self, path: &[u8]) -> Option<Link> {
        path.split(|byte| *byte == b'/').try_fold(Link::default(), |directory, name| {
            Some(Link { parent: self.target(&directory)?, name: name.to_vec() })
        })
    }

    pub fn path(&self, link: &Link) -> Vec<u8> {
        match self.inodes.get(&link.parent).and_then(|parent| parent.links().next()) {
            Some(parent) if link.parent != ROOT => [&self.path(parent)[..], b"/", &link.name].concat(),
            _ => link.name.clone(),
        }
    }

    /// The entries of the root have the level 1.
    pub fn level(&self, link: &Link) -> usize {
        1 + self.name_of_parent(link).map_or(0, |parent| self.level(parent))
    }

    pub fn is_excluded(&self, link: &Link) -> bool {
        self.name_of_parent(link)
            .map_or(link.name == EXCLUDED_DIRECTORY.as_bytes(), |top| self.is_excluded(top))
    }

    /// Returns `None` for the entries of the root.
    fn name_of_parent(&self, link: &Link) -> Option<&Link> {
        if link.parent == ROOT { None } else { self.inodes.get(&link.parent)?.links().next() }
    }

    pub fn is_below(&self, link: &Link, directory: Fid) -> bool {
        let parent = self.inodes.get(&link.parent).and_then(|parent| parent.links().next());
        link.parent == directory || parent.is_some_and(|parent| self.is_below(parent, directory))
    }

    pub fn places(&self, inode: &Inode) -> Vec<Place> {
        let place = |name: &Name| match name {
            Name::OfUser(link) => Place::Visible(self.path(link)),
            Name::InBatch(batch) => Place::InQuarantine(self.batches[batch].name.clone()),
        };
        inode.names.iter().map(place).collect()
    }
}

impl Site {
    pub fn create(&mut self, link: Link, inode: Inode) -> Fid {
        self.namespace.last_id += 1;
        let fid = Fid::new(1, self.namespace.last_id, 0);
        self.namespace.inodes.insert(fid, inode);
        self.add_name(fid, Name::OfUser(link));
        if let Some(watermark) = self.scenario.watermark {
            self.peak_usage = self.peak_usage.max(self.usage(watermark.resource));
        }
        self.update_protections();
        fid
    }

    pub fn add_name(&mut self, fid: Fid, name: Name) {
        let time = self.time();
        if let Name::OfUser(link) = &name {
            self.touch_directory(link.parent, true);
        }
        let Some(inode) = self.namespace.inodes.get_mut(&fid) else { return };
        let is_name_of_user = matches!(name, Name::OfUser(_));
        inode.names.push(name);
        inode.attributes.ctime = time;

        // The parser of the changelog drops the record of a link into a batch.
        if is_name_of_user {
            inode.history.purge = None;
            self.log(Change::ReadAgain(fid), None);
        }
    }

    /// Records since when each file has been pinned, and each directory excluded.
    pub fn update_protections(&mut self) {
        let is_protected = |inode: &Inode| match inode.links().next() {
            Some(link) if inode.is_directory() => self.namespace.is_excluded(link),
            _ => inode.is_pinned,
        };
        let protections: Vec<_> = self.namespace.inodes.values().map(is_protected).collect();
        for (inode, is_protected) in self.namespace.inodes.values_mut().zip(protections) {
            let since = &mut inode.history.protected_since_ms;
            *since = if is_protected { since.or(Some(self.now_ms)) } else { None };
        }
    }

    /// Deletes the file with its last name. `by_purge` tells whether the engine removes it.
    pub fn remove_name(&mut self, fid: Fid, name: &Name, by_purge: bool) {
        let time = self.time();
        let Some(inode) = self.namespace.inodes.get_mut(&fid) else { return };
        inode.names.retain(|other| other != name);
        inode.attributes.ctime = time;
        let is_directory = inode.is_directory();
        let last_link = Change::LastLinkRemoved { fid, had_copy: false };
        let (change, cause) = match (inode.names.is_empty(), is_directory) {
            (false, _) => (Change::Unlinked(fid), NameLoss::Unlinked),
            (true, false) => (last_link, NameLoss::LastLinkRemoved),
            (true, true) => (last_link, NameLoss::DirectoryRemoved),
        };
        if inode.names.is_empty() {
            self.namespace.inodes.remove(&fid);
            self.deleted_inodes += 1;
        }

        let link = match name {
            Name::OfUser(link) => link.clone(),
            Name::InBatch(batch) => {
                Link { parent: Fid::new(2, batch.0, 0), name: batch::file_name(fid).into() }
            }
        };
        self.touch_directory(link.parent, !(by_purge && is_directory));
        self.log(change, Some(LostName { fid, link, cause }));
    }

    pub fn rename(&mut self, fid: Fid, from: &Link, to: Link) {
        if let Some(inode) = self.namespace.inodes.get_mut(&fid) {
            inode.names.retain(|name| *name != Name::OfUser(from.clone()));
        }
        self.touch_directory(from.parent, true);
        self.log(
            Change::ReadAgain(fid),
            Some(LostName { fid, link: from.clone(), cause: NameLoss::Renamed }),
        );
        self.add_name(fid, Name::OfUser(to));
        self.update_protections();
    }

    /// Every change restarts the age of a directory, apart from the purge of an empty subdirectory.
    fn touch_directory(&mut self, directory: Fid, restarts_age: bool) {
        let time = self.time();
        if let Some(inode) = self.namespace.inodes.get_mut(&directory) {
            inode.attributes.mtime = time;
            inode.attributes.ctime = time;
            inode.history.changes += u64::from(restarts_age);
        }
    }
}
