//! What the engine gets when it reads the file system.

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{Details, Entry, Link};
use coordinatool_policy_core::ports::{Directory, Examined, Location, Lookup, Parent, Place};
use coordinatool_policy_core::purge::batch::DataOnMdt;

use super::{Inode, Name, Namespace, PIN_XATTR, ROOT, mdt_of};

impl<H> Namespace<H> {
    /// Calls `read` with the inode and its first link, if it has a name that users see.
    pub fn read<T>(&self, fid: Fid, read: impl FnOnce(&Inode<H>, &Link) -> T) -> Lookup<T> {
        let Some(inode) = self.inodes.get(&fid) else { return Lookup::Gone };
        inode.first_link().map_or(Lookup::Unlinked, |link| Lookup::Found(read(inode, link)))
    }

    pub fn entry(&self, fid: Fid, link: &Link) -> Entry {
        let attributes = self.inodes[&fid].visible_attributes();
        Entry { fid, parent: link.parent, name: link.name.clone(), attributes }
    }

    pub fn look_up(&self, fid: Fid) -> Lookup<Entry> {
        self.read(fid, |_, link| self.entry(fid, link))
    }

    pub fn entry_at(&self, path: &[u8]) -> Option<Entry> {
        let link = self.resolve(path)?;
        Some(self.entry(self.target(&link)?, &link))
    }

    pub fn look_up_directory(&self, fid: Fid) -> Directory {
        let location = match self.first_link(fid) {
            _ if fid == ROOT => Location::Root,
            Some(link) => Location::Named(link.clone()),
            None => Location::Deleted,
        };
        Directory { mdt: MdtIndex(mdt_of(fid) as u32), location }
    }

    pub fn inspect(&self, fid: Fid, xattrs: &[String]) -> Lookup<Details> {
        self.read(fid, |inode, _| self.details(fid, inode, xattrs))
    }

    /// Unlike [`Self::inspect`], this also finds a file whose only names are in the quarantine.
    pub fn examine(&self, fid: Fid, xattrs: &[String]) -> Lookup<Examined> {
        let Some(inode) = self.inodes.get(&fid) else { return Lookup::Gone };
        if inode.names.is_empty() {
            return Lookup::Unlinked;
        }

        let mut details =
            Details { attributes: inode.attributes_on_mdt(), ..self.details(fid, inode, xattrs) };
        let mut parents = Vec::new();
        if inode.batches().next().is_some() {
            details.paths = None;
        } else {
            parents.extend(inode.links().map(|link| self.parent(link.parent)));
        }

        Lookup::Found(Examined {
            details,
            parents,
            places: Some(self.places(inode)),
            is_empty_directory: self.is_empty_directory(fid),
            data_on_mdt: DataOnMdt::of(&inode.attributes),
        })
    }

    pub fn places(&self, inode: &Inode<H>) -> Vec<Place> {
        let place = |name: &Name| match name {
            Name::OfUser(link) => Place::Visible(self.path(link)),
            Name::InBatch(batch) => Place::InQuarantine(self.batches[batch].name.clone()),
        };
        inode.names.iter().map(place).collect()
    }

    fn details(&self, fid: Fid, inode: &Inode<H>, xattrs: &[String]) -> Details {
        let paths = inode.links().map(|link| self.path(link));
        let present = xattrs.iter().filter(|name| inode.is_pinned && *name == PIN_XATTR);
        Details {
            fid,
            attributes: inode.visible_attributes(),
            paths: if inode.hides_paths { None } else { Some(paths.collect()) },
            xattrs: present.map(|name| (name.clone(), b"yes".to_vec())).collect(),
            allocated_bytes: None,
        }
    }

    fn parent(&self, fid: Fid) -> Parent {
        // The parent of the root has no inode.
        let inode = self.inodes.get(&fid);
        let (uid, permissions) =
            inode.map_or((0, 0), |inode| (inode.attributes.uid, inode.attributes.permissions));
        Parent { fid, uid, gid: 0, permissions }
    }
}
