//! The tree of directories, and the MDT's operations on names.

use std::collections::BTreeMap;

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::Link;
use coordinatool_policy_core::ports::{Change, LostName, NameLoss};
use coordinatool_policy_core::purge::batch;
use lustreapi_sys::abi::HS_EXISTS;

use super::quarantine::Batch;
use super::{BatchId, Inode, Name, ROOT};

#[derive(Debug, Default)]
pub struct Namespace<H = ()> {
    /// Includes deleted files that are still open.
    pub inodes: BTreeMap<Fid, Inode<H>>,
    pub batches: BTreeMap<BatchId, Batch>,
    /// Whether an unlink record gets the last-link flag even if the file is still open. Lustre 2.17 and later
    /// do this (`mdd_unlink`, LU-18860).
    pub flags_open_files: bool,
    /// The number of inodes that have ceased to exist.
    pub freed_inodes: u64,
    last_oid: u32,
}

impl<H> Namespace<H> {
    /// Returns the inodes that have a name that users see.
    pub fn named(&self) -> impl Iterator<Item = (Fid, &Inode<H>)> {
        self.inodes.iter().filter(|(_, inode)| inode.has_link()).map(|(fid, inode)| (*fid, inode))
    }

    /// Returns `None` also for a deleted file that is still open. Such a file cannot get a name again.
    pub fn living(&self, fid: Fid) -> Option<&Inode<H>> {
        self.inodes.get(&fid).filter(|inode| !inode.names.is_empty())
    }

    pub fn first_link(&self, fid: Fid) -> Option<&Link> {
        self.inodes.get(&fid)?.first_link()
    }

    pub fn children(&self, parent: Fid) -> impl Iterator<Item = (Fid, &Link)> {
        let links = self.inodes.iter().flat_map(|(fid, inode)| inode.links().map(move |link| (*fid, link)));
        links.filter(move |(_, link)| link.parent == parent)
    }

    pub fn target(&self, link: &Link) -> Option<Fid> {
        self.children(link.parent).find(|(_, other)| other.name == link.name).map(|(fid, _)| fid)
    }

    fn is_directory(&self, fid: Fid) -> bool {
        self.inodes.get(&fid).is_some_and(Inode::is_directory)
    }

    pub fn is_empty_directory(&self, fid: Fid) -> bool {
        self.is_directory(fid) && self.children(fid).next().is_none()
    }

    /// Returns whether the directory of `link` exists, and has no entry of that name.
    pub fn is_free(&self, link: &Link) -> bool {
        self.is_directory(link.parent) && self.target(link).is_none()
    }

    /// Returns `None` if the path's directory does not exist.
    pub fn resolve(&self, path: &[u8]) -> Option<Link> {
        path.split(|byte| *byte == b'/').try_fold(Link::default(), |directory, name| {
            let parent = self.target(&directory).filter(|fid| self.is_directory(*fid))?;
            Some(Link { parent, name: name.to_vec() })
        })
    }

    /// Returns `link`, and then the name of each directory above it. The last one is an entry of the root.
    pub fn links_up_to_root<'a>(&'a self, link: &'a Link) -> impl Iterator<Item = &'a Link> {
        std::iter::successors(Some(link), |link| {
            if link.parent == ROOT { None } else { self.first_link(link.parent) }
        })
    }

    pub fn path(&self, link: &Link) -> Vec<u8> {
        let mut names: Vec<_> = self.links_up_to_root(link).map(|link| link.name.as_slice()).collect();
        names.reverse();
        names.join(&b'/')
    }

    pub fn is_below(&self, link: &Link, directory: Fid) -> bool {
        self.links_up_to_root(link).any(|link| link.parent == directory)
    }

    pub fn new_fid(&mut self, mdt: usize) -> Fid {
        self.last_oid += 1;
        Fid::new(mdt as u64 + 1, self.last_oid, 0)
    }

    /// The root directory has the link `Link::default()`.
    pub fn create(&mut self, mdt: usize, link: Link, inode: Inode<H>, now: Timestamp) -> Fid {
        let fid = self.new_fid(mdt);
        self.inodes.insert(fid, inode);
        self.add_name(fid, Name::OfUser(link), now);
        fid
    }

    /// Changes the names or the attributes of an inode, if it exists. Each such change sets the ctime.
    pub fn change(&mut self, fid: Fid, now: Timestamp, change: impl FnOnce(&mut Inode<H>)) {
        if let Some(inode) = self.inodes.get_mut(&fid) {
            change(inode);
            inode.attributes.ctime = now;
        }
    }

    pub fn add_name(&mut self, fid: Fid, name: Name, now: Timestamp) {
        self.change(fid, now, |inode| inode.names.push(name));
    }

    /// Removes a name, and returns what the changelog reports. The file is deleted with its last name, unless
    /// it is open.
    pub fn remove_name(&mut self, fid: Fid, name: &Name, now: Timestamp) -> (Change, LostName) {
        self.change(fid, now, |inode| inode.names.retain(|other| other != name));

        let inode = &self.inodes[&fid];
        let last_link = Change::LastLinkRemoved { fid, had_copy: inode.has(HS_EXISTS) };
        let (change, cause) = if !inode.names.is_empty() || (inode.is_open && !self.flags_open_files) {
            (Change::Unlinked(fid), NameLoss::Unlinked)
        } else if inode.is_directory() {
            (last_link, NameLoss::DirectoryRemoved)
        } else {
            (last_link, NameLoss::LastLinkRemoved)
        };
        self.delete_if_unused(fid);

        let link = match name {
            Name::OfUser(link) => link.clone(),
            Name::InBatch(batch) => Link { parent: batch.0, name: batch::file_name(fid).into() },
        };
        (change, LostName { fid, link, cause })
    }

    /// Moves a name to the free name `to`, and returns what the changelog reports.
    pub fn rename(&mut self, fid: Fid, from: &Link, to: Link, now: Timestamp) -> (Change, LostName) {
        self.change(fid, now, |inode| inode.names.retain(|name| *name != Name::OfUser(from.clone())));
        self.add_name(fid, Name::OfUser(to), now);
        (Change::ReadAgain(fid), LostName { fid, link: from.clone(), cause: NameLoss::Renamed })
    }

    /// Closes a file. If it has no name left, it now disappears without a changelog record.
    pub fn close(&mut self, fid: Fid) {
        self.inodes.entry(fid).and_modify(|inode| inode.is_open = false);
        self.delete_if_unused(fid);
    }

    fn delete_if_unused(&mut self, fid: Fid) {
        if self.inodes.get(&fid).is_some_and(|inode| inode.names.is_empty() && !inode.is_open) {
            self.inodes.remove(&fid);
            self.freed_inodes += 1;
        }
    }
}
