//! The site's first directories, the OSTs of its files, and the changes that log a record.

use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{Attributes, FileType, Link};
use coordinatool_policy_core::layout::{Mirror, MirrorId};
use coordinatool_policy_core::ports::Change;

use super::scenario::{EXCLUDED_DIRECTORY, POOLS, Scenario};
use super::site::Site;
use crate::file_system::{Inode, Name, Namespace, ROOT, mdt_of};

pub const EXCLUDED: Fid = Fid::new(1, 2, 0);

impl Inode {
    pub fn add_mirror(&mut self, ost: u64) {
        self.mirrors.push(Mirror {
            id: MirrorId(self.mirrors.last().map_or(1, |last| last.id.0 + 1)),
            pools: vec![POOLS[ost as usize].to_owned()],
            osts: vec![OstIndex(ost as u32)],
            ..Mirror::default()
        });
    }
}

impl Namespace {
    /// Creates the directories [`ROOT`] and [`EXCLUDED`].
    pub fn with_first_directories(scenario: &Scenario) -> Self {
        let mut namespace = Self::default();
        namespace.flags_open_files = scenario.flags_open_files;
        for link in [Link::default(), Link { parent: ROOT, name: EXCLUDED_DIRECTORY.into() }] {
            let attributes = Attributes { file_type: FileType::Directory, ..Attributes::default() };
            namespace.create(0, link, Inode { attributes, ..Inode::default() }, Timestamp::default());
        }
        namespace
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
    pub fn create(&mut self, link: Link, inode: Inode) -> Fid {
        let parent = link.parent;
        let fid = self.namespace.create(self.rng.below(2) as usize, link, inode, self.time());
        self.log(mdt_of(parent), Change::ReadAgain(fid));
        self.note(format_args!("created {fid}: {:?}", self.namespace.inodes[&fid]));
        fid
    }

    pub fn add_hard_link(&mut self, fid: Fid, link: Link) {
        self.ledger.history.record_hard_link(fid);
        self.namespace.add_name(fid, Name::OfUser(link), self.time());
        self.log(mdt_of(fid), Change::ReadAgain(fid));
    }

    /// Like [`Self::update_as`], for a change that sets the ctime.
    pub fn set_attribute(&mut self, logged: Change, change: impl FnOnce(&mut Inode)) {
        self.namespace.change(logged.fid(), self.time(), change);
        self.log(mdt_of(logged.fid()), logged);
    }

    /// Changes a file if it exists, and logs a record. The ctime stays.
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
