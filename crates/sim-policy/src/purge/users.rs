//! What users do to their files.

use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{Attributes, FileType, Link};
use coordinatool_policy_core::layout::Mirror;
use coordinatool_policy_core::ports::Change;

use super::files::Inode;
use super::scenario::{EXCLUDED_DIRECTORY, EXEMPT_GROUP, EXEMPT_OWNER, Resource};
use super::site::Site;
use crate::file_system::{Name, ROOT, STICKY};

const DAY_MS: u64 = 86_400_000;
pub const FILE_BYTES: u64 = 100;

impl Site {
    /// Creates a tree, and lets it become old.
    pub fn populate(&mut self) {
        self.create_new(Link::default(), FileType::Directory);
        for name in [EXCLUDED_DIRECTORY, "top"] {
            self.create_new(Link { parent: ROOT, name: name.into() }, FileType::Directory);
        }
        for number in 0..4 + self.scenario.files {
            let link = self.random_link();
            self.create_new(link, if number < 4 { FileType::Directory } else { FileType::File });
        }
        for _ in 0..2 {
            let fid = self.random_inode();
            self.link_somewhere(fid);
        }
        self.advance_time(DAY_MS);
    }

    fn create_new(&mut self, link: Link, file_type: FileType) {
        if !link.parent.is_zero() && !self.namespace.is_free(&link) {
            return;
        }
        let time = self.time();
        let uid = if self.rng.one_in(8) { 0 } else { self.random_owner() };
        let permissions = match (file_type, self.rng.one_in(5)) {
            (FileType::Directory, true) => STICKY | 0o777,
            (FileType::Directory, false) => 0o775,
            (_, true) => 0o444,
            (_, false) => 0o644,
        };
        let attributes = Attributes {
            file_type,
            uid,
            permissions,
            size: FILE_BYTES,
            atime: time,
            mtime: time,
            ..Attributes::default()
        };
        let mut inode = Inode { attributes, ..Inode::default() };

        // Only a watermark of space looks at layouts, and copying them takes time.
        if self.scenario.watermark.is_some_and(|watermark| watermark.resource == Resource::Space) {
            inode.mirrors.push(Mirror { osts: vec![OstIndex(0)], ..Mirror::default() });
        }

        let fid = self.create(link.clone(), inode);
        self.note(format_args!("created {fid} at {}", self.namespace.path(&link).escape_ascii()));
        self.record_use(fid);
    }

    fn random_owner(&mut self) -> u32 {
        if self.rng.one_in(10) { EXEMPT_OWNER } else { self.rng.between(1, 2) as u32 }
    }

    fn random_link(&mut self) -> Link {
        let directories = self.namespace.inodes.iter().filter(|(_, inode)| inode.is_directory());
        let directories: Vec<_> = directories.map(|(fid, _)| *fid).collect();
        let parent = self.rng.pick(&directories).copied().unwrap_or(ROOT);
        Link { parent, name: vec![b'a' + self.rng.below(6) as u8] }
    }

    fn random_inode(&mut self) -> Fid {
        let position = self.rng.below(self.namespace.inodes.len() as u64);
        self.namespace.inodes.keys().nth(position as usize).copied().unwrap_or(ROOT)
    }

    /// Lustre's times have whole seconds, so each action gets a second of its own.
    pub fn user_acts(&mut self, prefers_handled_file: bool) {
        self.advance_time(1000);
        let fid =
            if prefers_handled_file && !self.rng.one_in(4) { self.last_handled } else { self.random_inode() };
        let inode = self.namespace.inodes.get(&fid).filter(|_| fid != ROOT);
        match inode.map(|inode| (inode.is_directory(), inode.links().cloned().collect::<Vec<_>>())) {
            Some((is_directory, links)) => match self.rng.pick(&links).cloned() {
                Some(link) if is_directory => self.act_on_directory(fid, &link),
                Some(link) => self.act_on_file(fid, &link),
                None => self.act_by_fid(fid),
            },
            None => {
                let link = self.random_link();
                let file_type = if self.rng.one_in(4) { FileType::Directory } else { FileType::File };
                self.create_new(link, file_type);
            }
        }
        self.advance_time(1000);
    }

    /// An eviction takes longer than the purge of a batch, so call this only between two steps of the engine.
    pub fn evict_writer(&mut self) {
        self.advance_time(1000);
        let (fid, time) = (self.random_inode(), self.time());
        let inode = self.namespace.inodes.get(&fid);
        if inode.is_some_and(|inode| {
            !inode.is_directory() && inode.has_link() && inode.batches().next().is_none()
        }) {
            self.use_file(fid, "written by an evicted client", |inode| inode.unreported_write = Some(time));
        }
        self.advance_time(1000);
    }

    fn act_on_directory(&mut self, fid: Fid, link: &Link) {
        let child = Link { parent: fid, name: b"z".into() };
        match self.rng.below(6) {
            0 if link.name != EXCLUDED_DIRECTORY.as_bytes() => self.rename_somewhere(fid, link),
            1 if self.namespace.is_empty_directory(fid) && link.parent != ROOT => self.unlink(fid, link),
            // A temporary file leaves the directory empty, but young.
            2 | 3 => {
                self.create_new(child.clone(), FileType::File);
                if let Some(file) = self.namespace.target(&child) {
                    self.unlink(file, &child);
                }
            }
            _ => self.create_new(child, FileType::File),
        }
    }

    fn act_on_file(&mut self, fid: Fid, link: &Link) {
        let time = self.time();
        let owner = self.random_owner();
        match self.rng.below(20) {
            0..3 => self.use_file(fid, "read", |inode| inode.attributes.atime = time),
            3..5 => self.use_file(fid, "read with a cached close", |inode| inode.cached_read = Some(time)),
            5..8 => self.open_or_close(fid),
            8 => {
                self.use_file(fid, "written", |inode| inode.attributes.mtime = time);
                self.change(Change::Written(fid), |_| {});
            }
            9 => self.change(Change::OwnerChanged(fid), |inode| inode.attributes.uid = owner),
            10 => self.change(Change::ReadAgain(fid), |inode| inode.is_pinned ^= true),
            11..13 => self.rename_somewhere(fid, link),
            13..15 => self.link_somewhere(fid),
            15..17 => self.rename_directory_of(link),
            17 => {
                // `cp -p` writes new data with old times.
                self.change(Change::Written(fid), |inode| {
                    inode.attributes.mtime.0 -= 1000;
                    inode.history.data_version += 1;
                });
            }
            18 => self.change(Change::AccessChanged(fid), |inode| inode.attributes.gid ^= EXEMPT_GROUP),
            _ => self.unlink(fid, link),
        }
    }

    /// A quarantined file, or a deleted one that is open, can still be reached by its FID, or by a handle of NFS.
    fn act_by_fid(&mut self, fid: Fid) {
        let former_link =
            self.namespace.inodes[&fid].history.removed_names.last().map(|removed| removed.link.clone());
        match (self.rng.below(8), former_link) {
            (0, _) => self.link_somewhere(fid),
            (1 | 2, _) => self.open_or_close(fid),
            (3 | 4, Some(link)) => self.create_new(link, FileType::File),
            (5, Some(link)) => self.rename_directory_of(&link),
            (6, _) => self.change(Change::ReadAgain(fid), |inode| inode.is_pinned = true),
            _ => {}
        }
    }

    fn use_file(&mut self, fid: Fid, how: &str, change: impl FnOnce(&mut Inode)) {
        self.note(format_args!("{fid} is {how}"));
        self.namespace.inodes.entry(fid).and_modify(change);
        self.record_use(fid);
    }

    /// The MDT gets the atime with the close (`mdt_mfd_close`).
    pub fn open_or_close(&mut self, fid: Fid) {
        let time = self.time();
        if self.namespace.inodes[&fid].is_open {
            self.use_file(fid, "closed", |inode| inode.attributes.atime = time);
            self.namespace.close(fid);
        } else {
            self.note(format_args!("{fid} is opened"));
            self.namespace.inodes.entry(fid).and_modify(|inode| inode.is_open = true);
        }
    }

    fn change(&mut self, logged: Change, change: impl FnOnce(&mut Inode)) {
        self.note(format_args!("{logged:?}"));
        self.namespace.change(logged.fid(), self.time(), change);
        self.log(logged, None);
        self.update_protections();
    }

    /// Moves the directory of a name, often into the excluded one.
    fn rename_directory_of(&mut self, link: &Link) {
        let directory = link.parent;
        let Some(from) = self.namespace.first_link(directory).cloned() else {
            return;
        };
        if directory == ROOT || from.name == EXCLUDED_DIRECTORY.as_bytes() {
            return;
        }

        let mut to = self.random_link();
        if self.rng.one_in(2) {
            let excluded = self.namespace.target(&Link { parent: ROOT, name: EXCLUDED_DIRECTORY.into() });
            to.parent = excluded.unwrap_or(ROOT);
        }
        self.rename_if_possible(directory, &from, to);
    }

    fn rename_somewhere(&mut self, fid: Fid, from: &Link) {
        let to = self.random_link();
        self.rename_if_possible(fid, from, to);
    }

    fn rename_if_possible(&mut self, fid: Fid, from: &Link, to: Link) {
        if self.namespace.is_free(&to) && !self.namespace.is_below(&to, fid) {
            self.note(format_args!("{fid} is renamed to {}", self.namespace.path(&to).escape_ascii()));
            self.rename(fid, from, to);
        }
    }

    fn link_somewhere(&mut self, fid: Fid) {
        let link = self.random_link();
        if self.namespace.is_free(&link)
            && self.namespace.living(fid).is_some_and(|inode| !inode.is_directory())
        {
            self.note(format_args!("{fid} is linked to {}", self.namespace.path(&link).escape_ascii()));
            self.add_hard_link(fid, link);
        }
    }

    fn unlink(&mut self, fid: Fid, link: &Link) {
        self.note(format_args!("{fid} is unlinked from {}", self.namespace.path(link).escape_ascii()));
        self.remove_name(fid, &Name::OfUser(link.clone()), false);
    }
}
