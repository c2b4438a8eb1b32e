//! What the engine gets when it reads the file system.

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{Attributes, Details, Entry, FileType, Hsm, Link, SavedXattrs};
use coordinatool_policy_core::ports::{
    Directory, Error, Examined, Listed, Location, Lookup, Needs, Parent, Place, Result, TimeSource,
};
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

    /// Like Lustre, a listing leaves out the xattrs of the files that have data and no HSM state.
    pub fn listed(&self, fid: Fid, link: &Link) -> Listed {
        let mut entry = self.entry(fid, link);
        let file = &mut entry.attributes;
        if file.file_type != FileType::File || file.size == 0 || file.hsm != Hsm::default() {
            return Listed::Complete(entry);
        }
        file.project = None;
        file.saved_xattrs = SavedXattrs::default();
        file.reference = None;
        Listed::Basic(entry)
    }

    /// Adds the present xattrs to the attributes of an earlier listing.
    pub fn complete(&self, listed: &Entry) -> Result<Attributes> {
        let inode =
            self.inodes.get(&listed.fid).ok_or_else(|| Error::Lustre("the file is deleted".to_owned()))?;
        let Attributes { project, saved_xattrs, reference, .. } = inode.visible_attributes();
        Ok(Attributes { project, saved_xattrs, reference, ..listed.attributes.clone() })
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
    pub fn examine(&self, fid: Fid, needs: &Needs) -> Lookup<Examined> {
        let Some(inode) = self.inodes.get(&fid) else { return Lookup::Gone };
        if inode.names.is_empty() {
            return Lookup::Unlinked;
        }

        let mut details =
            Details { attributes: inode.attributes_on_mdt(), ..self.details(fid, inode, &needs.xattrs) };
        if needs.times == TimeSource::MdtAndOsts {
            details.attributes.mtime = inode.true_mtime();
        }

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
            ..Details::default()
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
