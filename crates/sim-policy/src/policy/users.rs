//! The operations of users.

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{ArchiveId, Attributes, FileType, Link};
use coordinatool_policy_core::ports::{Change, LostName, NameLoss, RequestKind};
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_NOARCHIVE, HS_NORELEASE, HS_RELEASED};

use super::files::EXCLUDED;
use super::scenario::PINNED_PROJECT;
use super::site::Site;
use crate::file_system::{Inode, Name, ROOT, mdt_of};

/// The mtime of all files that `tar` extracts.
const OLD_TIME: Timestamp = Timestamp(1_000_000_000);

#[derive(Debug, Clone, Copy)]
enum Operation {
    Unlink,
    Rename,
    MoveToOtherMdt,
    HardLink,
    Write,
    Read,
    OpenOrClose,
    TogglePin,
    ChangeMode,
    ToggleFlag(u32),
    AddMirror,
    Request(RequestKind),
}

impl Site {
    pub fn populate(&mut self) {
        for _ in 0..=self.scenario.files / 6 {
            self.create_random(FileType::Directory);
        }
        for _ in 0..self.scenario.files {
            if let Some(fid) = self.create_random(FileType::File)
                && (self.scenario.is_large() || self.scenario.favors_removal || self.rng.one_in(2))
            {
                self.store_copy(fid, ArchiveId(1));
            }
        }
    }

    pub fn user_acts(&mut self) {
        if self.rng.one_in(5) {
            let file_type = match self.rng.below(10) {
                0 => FileType::Symlink,
                1 | 2 => FileType::Directory,
                _ => FileType::File,
            };
            self.create_random(file_type);
            return;
        }
        // Often choose the file that a worker has just handled, because races happen only on that file.
        let recent = Some(self.ledger.last_handled).filter(|fid| self.namespace.inodes.contains_key(fid));
        let fid = recent.filter(|_| self.rng.one_in(3)).unwrap_or_else(|| self.pick_inode(|_| true));
        let operation = match self.rng.below(30) {
            0..6 => Operation::Unlink,
            6..10 => Operation::Rename,
            10 => Operation::MoveToOtherMdt,
            11..13 if self.scenario.favors_removal && self.rng.one_in(2) => Operation::MoveToOtherMdt,
            11..13 => Operation::HardLink,
            13..16 => Operation::Write,
            16..19 => Operation::Read,
            19..22 => Operation::OpenOrClose,
            22 => Operation::TogglePin,
            23 => Operation::ToggleFlag(if self.rng.one_in(2) { HS_NORELEASE } else { HS_NOARCHIVE }),
            24 => Operation::AddMirror,
            25 => Operation::Request(RequestKind::Archive),
            26 | 27 => Operation::ChangeMode,
            _ => Operation::Request(RequestKind::Remove),
        };
        if fid != ROOT && fid != EXCLUDED {
            self.note(format_args!("user: {operation:?} {fid}"));
            self.operate(fid, operation);
        }
    }

    /// Pins a file, or moves it to the excluded directory.
    pub fn user_protects(&mut self, fid: Fid) {
        let Some(link) = self.namespace.first_link(fid).cloned() else {
            return;
        };
        self.note(format_args!("user: protects {fid}"));
        if self.rng.one_in(2) {
            self.set_attribute(Change::ReadAgain(fid), |inode| inode.is_pinned = true);
        } else {
            self.rename_to(fid, &link, Link { parent: EXCLUDED, name: link.name.clone() });
        }
    }

    fn operate(&mut self, fid: Fid, operation: Operation) {
        let inode = &self.namespace.inodes[&fid];
        let links: Vec<_> = inode.links().collect();
        let Some(link) = self.rng.pick(&links).copied().cloned() else {
            if self.rng.one_in(3) {
                self.namespace.close(fid);
            }
            return;
        };
        match operation {
            Operation::Unlink if self.namespace.children(fid).next().is_some() && !self.rng.one_in(3) => {}
            Operation::Unlink => self.remove_tree(fid, &link),
            Operation::Rename => self.rename(fid, &link),
            _ if inode.is_placeholder => {}
            Operation::MoveToOtherMdt if inode.is_open || self.database.is_undeleting_to(fid) => {}
            Operation::MoveToOtherMdt
                if inode.attributes.hsm.flags != 0 && !self.rules.migrate_hsm_allowed => {}
            Operation::MoveToOtherMdt => {
                // Sometimes rename the file before the move. Only the changelog then shows that the file was
                // moved and not deleted.
                if self.rng.one_in(2) {
                    self.rename(fid, &link);
                }
                self.move_to_other_mdt(fid);
            }
            _ if inode.attributes.file_type != FileType::File => {}
            Operation::HardLink => {
                let link = self.random_link();
                if self.namespace.is_free(&link) {
                    self.report.hard_links += 1;
                    self.add_hard_link(fid, link);
                }
            }
            Operation::Write | Operation::Read if inode.has(HS_RELEASED) => self.restore(fid),
            Operation::Write => self.write(fid),
            Operation::Read => {
                // Reads leave no changelog record.
                let now = self.time();
                self.namespace.inodes.entry(fid).and_modify(|inode| inode.attributes.atime = now);
            }
            Operation::OpenOrClose => self.update(fid, |inode| inode.is_open ^= true),
            Operation::TogglePin => {
                self.set_attribute(Change::ReadAgain(fid), |inode| inode.is_pinned ^= true)
            }
            Operation::ChangeMode => {
                self.set_attribute(Change::AccessChanged(fid), |inode| inode.attributes.permissions ^= 0o044);
            }
            Operation::ToggleFlag(flag) => self.update(fid, |inode| inode.attributes.hsm.flags ^= flag),
            Operation::AddMirror if inode.mirrors.len() != 1 => {}
            Operation::AddMirror => {
                let ost = self.rng.below(4);
                self.update(fid, |inode| {
                    inode.add_mirror(ost);
                    inode.has_new_version = true;
                });
            }
            Operation::Request(kind) => {
                let is_accepted =
                    self.request(kind, fid, ArchiveId::UNSPECIFIED).is_ok_and(|id| id.is_some());
                self.report.user_removes += u64::from(is_accepted && kind == RequestKind::Remove);
            }
        }
    }

    fn pick_inode(&mut self, accept: impl Fn(&Inode) -> bool) -> Fid {
        let mut inodes = self.namespace.inodes.iter().filter(|(_, inode)| accept(inode));
        let position = self.rng.below(inodes.clone().count() as u64);
        inodes.nth(position as usize).map_or(ROOT, |(fid, _)| *fid)
    }

    /// There are few names, so that they collide.
    fn random_link(&mut self) -> Link {
        let parent = self.pick_inode(Inode::is_directory);
        Link { parent, name: format!("n{}", self.rng.below(self.scenario.files)).into_bytes() }
    }

    fn create_random(&mut self, file_type: FileType) -> Option<Fid> {
        let link = self.random_link();
        if !self.namespace.is_free(&link) {
            return None;
        }
        let time = if self.rng.one_in(3) { OLD_TIME } else { self.time() };
        let project = Some(if self.rng.one_in(10) { PINNED_PROJECT } else { 0 });
        let mut inode = Inode {
            attributes: Attributes {
                file_type,
                project,
                permissions: 0o644,
                atime: time,
                mtime: time,
                ..Attributes::default()
            },
            hides_project: self.rng.one_in(16),
            hides_paths: self.rng.one_in(16),
            ..Inode::default()
        };
        if file_type == FileType::File && !self.rng.one_in(10) {
            inode.attributes.size = self.rng.between(100, 500);
            inode.add_mirror(self.rng.below(3));
        }
        Some(self.create(link, inode))
    }

    /// Writes to a file. Only the first write changes the size, so that the checker can use the current file
    /// sizes to check a run's limit on bytes.
    fn write(&mut self, fid: Fid) {
        if self.namespace.inodes[&fid].mirrors.is_empty() {
            self.ledger.history.record_first_data(fid);
        }

        let now = self.time();
        let has_copy = self.namespace.inodes[&fid].has(HS_EXISTS);
        let logged = if has_copy { Change::Dirtied(fid) } else { Change::Written(fid) };
        self.set_attribute(logged, |inode| {
            if inode.mirrors.is_empty() {
                inode.attributes.size = 100;
                inode.add_mirror(0);
            }
            inode.content += 1;
            inode.attributes.mtime = now;
            if inode.has(HS_EXISTS) {
                inode.attributes.hsm.flags |= HS_DIRTY;
            }
            for mirror in inode.mirrors.iter_mut().filter(|mirror| !mirror.stale).skip(1) {
                mirror.stale = true;
            }
        });
    }

    pub fn restore(&mut self, fid: Fid) {
        self.ledger.protected_releases.remove(&fid);
        if let Some(inode) = self.namespace.inodes.get_mut(&fid)
            && self.copies.contains_key(&inode.archived_as.unwrap_or(fid))
        {
            inode.attributes.hsm.flags &= !HS_RELEASED;
            inode.add_mirror(self.rng.below(4));
            self.log(mdt_of(fid), Change::Restored(fid));
        }
    }

    /// Deletes a name, after everything below it.
    pub fn remove_tree(&mut self, fid: Fid, link: &Link) {
        let children: Vec<_> =
            self.namespace.children(fid).map(|(child, link)| (child, link.clone())).collect();
        for (child, link) in children {
            self.remove_tree(child, &link);
        }

        let (change, lost) = self.unlink(fid, link);
        self.log_with_names(mdt_of(link.parent), [Some(change), None], vec![lost]);
    }

    /// Removes a name, and returns the change. The caller must log that change before any other.
    fn unlink(&mut self, fid: Fid, link: &Link) -> (Change, LostName) {
        self.record_unlink(fid, link);
        self.ledger.history.record_lost_link(fid, link);

        if self.namespace.inodes[&fid].names.len() == 1 {
            self.record_deletion(fid, link);
            let inode = &self.namespace.inodes[&fid];
            if inode.is_open {
                self.report.deleted_while_open += u64::from(inode.has(HS_EXISTS));
            } else {
                self.deleted_files.insert(fid, inode.clone());
            }
        }
        self.namespace.remove_name(fid, &Name::OfUser(link.clone()), self.time())
    }

    fn rename(&mut self, fid: Fid, from: &Link) {
        let to = self.random_link();
        self.rename_to(fid, from, to);
    }

    pub fn rename_to(&mut self, fid: Fid, from: &Link, to: Link) {
        let is_directory = |fid| self.namespace.inodes[&fid].is_directory();
        let replaced = self.namespace.target(&to);
        if self.namespace.is_below(&to, fid)
            || replaced.is_some_and(|other| other == fid || is_directory(other) || is_directory(fid))
        {
            return;
        }
        self.report.directory_renames += u64::from(is_directory(fid));
        self.renames += 1;
        self.note(format_args!("renamed to {}, over {replaced:?}", self.namespace.path(&to).escape_ascii()));

        let mdt = mdt_of(to.parent);
        let (unlink, overwritten) = replaced.map(|other| self.unlink(other, &to)).unzip();
        let (rename, old_name) = self.namespace.rename(fid, from, to, self.time());
        self.ledger.history.record_lost_link(fid, from);
        self.log_with_names(mdt, [Some(rename), unlink], [old_name].into_iter().chain(overwritten).collect());
    }

    pub fn move_to_other_mdt(&mut self, old: Fid) {
        let Some(link) = self.namespace.first_link(old).cloned() else { return };
        self.record_unlink(old, &link);
        self.record_deletion(old, &link);

        let Some(mut inode) = self.namespace.inodes.remove(&old) else { return };
        let new = self.namespace.new_fid(1 - mdt_of(old));
        self.ledger.history.record_mdt_move(old, new, &inode);
        if inode.has(HS_ARCHIVED) {
            self.report.mdt_moves += 1;
            inode.archived_as.get_or_insert(old);
        }
        self.namespace.inodes.insert(new, inode);

        // The entries of a directory get a new parent.
        for (child, inode) in &mut self.namespace.inodes {
            for name in &mut inode.names {
                if let Name::OfUser(link) = name
                    && link.parent == old
                {
                    self.ledger.history.record_lost_link(*child, link);
                    link.parent = new;
                }
            }
        }

        let predecessor = Link { parent: old, name: link.name.clone() };
        let lost = vec![
            LostName { fid: old, link, cause: NameLoss::Migrated },
            LostName { fid: new, link: predecessor, cause: NameLoss::Predecessor },
        ];
        self.log_with_names(mdt_of(new), [Some(Change::Migrated { old, new }), None], lost);
    }
}
