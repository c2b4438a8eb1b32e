//! Changes names in the file system, logs the records, and updates the checker's history.

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::Link;
use coordinatool_policy_core::ports::Change;

use super::checker::History;
use super::scenario::EXCLUDED_DIRECTORY;
use super::site::Site;
use crate::file_system::{self, Name};

pub type Inode = file_system::Inode<History>;
pub type Namespace = file_system::Namespace<History>;

impl Namespace {
    /// The entries of the root have the level 1.
    pub fn level(&self, link: &Link) -> usize {
        self.links_up_to_root(link).count()
    }

    pub fn is_excluded(&self, link: &Link) -> bool {
        self.links_up_to_root(link).last().is_some_and(|top| top.name == EXCLUDED_DIRECTORY.as_bytes())
    }
}

impl Site {
    pub fn create(&mut self, link: Link, inode: Inode) -> Fid {
        let parent = link.parent;
        let fid = self.namespace.create(0, link, inode, self.time());
        self.record_new_link(fid, parent);
        if let Some(watermark) = self.scenario.watermark {
            self.peak_usage = self.peak_usage.max(self.usage(watermark.resource));
        }
        self.update_protections();
        fid
    }

    pub fn add_hard_link(&mut self, fid: Fid, link: Link) {
        let parent = link.parent;
        self.namespace.add_name(fid, Name::OfUser(link), self.time());
        self.record_new_link(fid, parent);
    }

    /// `by_purge` tells whether the engine removes the name.
    pub fn remove_name(&mut self, fid: Fid, name: &Name, by_purge: bool) {
        let Some(is_directory) = self.namespace.inodes.get(&fid).map(Inode::is_directory) else { return };
        let (change, lost) = self.namespace.remove_name(fid, name, self.time());
        self.touch_directory(lost.link.parent, !(by_purge && is_directory));
        self.log(change, Some(lost));
    }

    pub fn rename(&mut self, fid: Fid, from: &Link, to: Link) {
        self.touch_directory(from.parent, true);
        self.touch_directory(to.parent, true);
        let (change, lost) = self.namespace.rename(fid, from, to, self.time());
        self.log(change, Some(lost));
        self.update_protections();
    }

    /// Records since when each file has been pinned, and each directory excluded.
    pub fn update_protections(&mut self) {
        let is_protected = |inode: &Inode| match inode.first_link() {
            Some(link) if inode.is_directory() => self.namespace.is_excluded(link),
            _ => inode.is_pinned,
        };
        let protections: Vec<_> = self.namespace.inodes.values().map(is_protected).collect();
        for (inode, is_protected) in self.namespace.inodes.values_mut().zip(protections) {
            let since = &mut inode.history.protected_since_ms;
            *since = if is_protected { since.or(Some(self.now_ms)) } else { None };
        }
    }

    fn record_new_link(&mut self, fid: Fid, parent: Fid) {
        self.touch_directory(parent, true);
        self.namespace.inodes.entry(fid).and_modify(|inode| inode.history.purge = None);
        self.log(Change::ReadAgain(fid), None);
    }

    /// Every change restarts the age of a directory, apart from the purge of an empty subdirectory.
    ///
    /// Only this simulator sets the times of a directory. The index does not follow them, and the policy
    /// simulator's checker requires that the index has all attributes of every inode.
    fn touch_directory(&mut self, directory: Fid, restarts_age: bool) {
        let now = self.time();
        self.namespace.change(directory, now, |inode| {
            inode.attributes.mtime = now;
            inode.history.changes += u64::from(restarts_age);
        });
    }
}
