//! The actual files and directories of the simulated file system.

use std::collections::BTreeMap;

use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{Attributes, Entry, FileType, Link};
use coordinatool_policy_core::layout::{Layout, Mirror, MirrorId};
use coordinatool_policy_core::ports::{Change, Lookup};

use super::scenario::{EXCLUDED_DIRECTORY, POOLS};
use super::site::Site;

pub const ROOT: Fid = Fid::new(1, 1, 0);
pub const EXCLUDED: Fid = Fid::new(1, 2, 0);

#[derive(Debug, Clone, Default)]
pub struct Inode {
    /// The file's attributes, without the layout and the number of links. [`Self::visible_attributes`] adds
    /// those.
    pub attributes: Attributes,
    pub links: Vec<Link>,
    pub mirrors: Vec<Mirror>,
    /// Stands for the file's data. It increases with each write.
    pub content: u32,
    /// The data version differs from the archived one.
    pub has_new_version: bool,
    /// The FID under which the file was archived, if it has moved to another MDT since.
    pub archived_as: Option<Fid>,
    pub is_open: bool,
    pub is_pinned: bool,
    pub hides_project: bool,
    pub hides_paths: bool,
    /// Undelete has created the file, and has not imported it yet.
    pub is_placeholder: bool,
}

impl Inode {
    pub fn is(&self, file_type: FileType) -> bool {
        self.attributes.file_type == file_type
    }

    pub fn has(&self, flags: u32) -> bool {
        self.attributes.hsm.flags & flags != 0
    }

    pub fn visible_attributes(&self) -> Attributes {
        Attributes {
            links: self.links.len() as u32,
            project: self.attributes.project.filter(|_| !self.hides_project),
            layout: Some(Layout { mirrors: self.mirrors.clone() }),
            ..self.attributes.clone()
        }
    }

    pub fn entry(&self, fid: Fid, link: &Link) -> Entry {
        Entry { fid, parent: link.parent, name: link.name.clone(), attributes: self.visible_attributes() }
    }

    pub fn add_mirror(&mut self, ost: u64) {
        self.mirrors.push(Mirror {
            id: MirrorId(self.mirrors.last().map_or(1, |last| last.id.0 + 1)),
            pools: vec![POOLS[ost as usize].to_owned()],
            osts: vec![OstIndex(ost as u32)],
            ..Mirror::default()
        });
    }
}

/// The sequence of a FID is its MDT plus one.
pub fn mdt_of(fid: Fid) -> usize {
    fid.seq as usize - 1
}

#[derive(Debug)]
pub struct Namespace {
    /// Includes deleted files that are still open.
    pub inodes: BTreeMap<Fid, Inode>,
    /// Deleted files, which a crash of their MDT can bring back.
    pub deleted: BTreeMap<Fid, Inode>,
    pub renames: u64,
    last_oid: u32,
}

impl Namespace {
    pub fn new() -> Self {
        let directory = |link| Inode {
            attributes: Attributes { file_type: FileType::Directory, ..Attributes::default() },
            links: vec![link],
            ..Inode::default()
        };
        let excluded = directory(Link { parent: ROOT, name: EXCLUDED_DIRECTORY.into() });
        let inodes = [(ROOT, directory(Link::default())), (EXCLUDED, excluded)].into();
        Self { inodes, deleted: BTreeMap::new(), renames: 0, last_oid: EXCLUDED.oid }
    }

    pub fn new_fid(&mut self, mdt: usize) -> Fid {
        self.last_oid += 1;
        Fid::new(mdt as u64 + 1, self.last_oid, 0)
    }

    pub fn named(&self) -> impl Iterator<Item = (Fid, &Inode)> {
        self.inodes.iter().filter(|(_, inode)| !inode.links.is_empty()).map(|(fid, inode)| (*fid, inode))
    }

    pub fn look_up<T>(&self, fid: Fid, read: impl FnOnce(&Inode) -> T) -> Lookup<T> {
        match self.inodes.get(&fid) {
            None => Lookup::Gone,
            Some(inode) if inode.links.is_empty() => Lookup::Unlinked,
            Some(inode) => Lookup::Found(read(inode)),
        }
    }

    pub fn target(&self, link: &Link) -> Option<Fid> {
        self.named().find(|(_, inode)| inode.links.contains(link)).map(|(fid, _)| fid)
    }

    pub fn children(&self, parent: Fid) -> impl Iterator<Item = (Fid, &Link)> {
        let links = self.named().flat_map(|(fid, inode)| inode.links.iter().map(move |link| (fid, link)));
        links.filter(move |(_, link)| link.parent == parent)
    }

    /// Returns `None` if the path's directory does not exist.
    pub fn resolve(&self, path: &[u8]) -> Option<Link> {
        path.split(|byte| *byte == b'/').try_fold(Link::default(), |directory, name| {
            let parent = self.target(&directory).filter(|fid| self.inodes[fid].is(FileType::Directory))?;
            Some(Link { parent, name: name.to_vec() })
        })
    }

    pub fn path(&self, link: &Link) -> Vec<u8> {
        if link.parent == ROOT || link.parent.is_zero() {
            return link.name.clone();
        }
        [&self.path(&self.inodes[&link.parent].links[0])[..], b"/", &link.name].concat()
    }

    pub fn is_below(&self, link: &Link, directory: Fid) -> bool {
        link.parent == directory
            || self.inodes.get(&link.parent).is_some_and(|parent| self.is_below(&parent.links[0], directory))
    }

    pub fn used_bytes(&self) -> [u64; 4] {
        let mut used = [0; 4];
        for inode in self.inodes.values() {
            for mirror in &inode.mirrors {
                used[mirror.osts[0].0 as usize] += inode.attributes.size;
            }
        }
        used
    }
}

impl Site {
    pub fn create(&mut self, link: Link, mut inode: Inode) -> Fid {
        let fid = self.namespace.new_fid(self.rng.below(2) as usize);
        self.log(mdt_of(link.parent), Change::ReadAgain(fid));
        inode.links = vec![link];
        inode.attributes.ctime = self.time();
        self.note(format_args!("created {fid}: {inode:?}"));
        self.namespace.inodes.insert(fid, inode);
        fid
    }

    /// Changes a file if it exists, and logs a record.
    pub fn update(&mut self, fid: Fid, change: impl FnOnce(&mut Inode)) {
        self.update_as(Change::ReadAgain(fid), change);
    }

    pub fn update_as(&mut self, logged: Change, change: impl FnOnce(&mut Inode)) {
        if let Some(inode) = self.namespace.inodes.get_mut(&logged.fid()) {
            change(inode);
            self.log(mdt_of(logged.fid()), logged);
        }
    }
}
