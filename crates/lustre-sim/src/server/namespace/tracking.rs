//! Keeps the namespace equal to the backing directory, and logs each difference as a changelog record.
//!
//! inotify reports names, not inodes, and a name can have changed again by the time its event is read. An event
//! is therefore only a reason to compare that name with the directory. Quick changes merge, but the records
//! always lead to the true state.

use std::fs::{self, FileType};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};

use lustreapi_sys::Fid;
use lustreapi_sys::abi::HS_EXISTS;
use rustix::fs::{Mode, OFlags};

use super::watcher::{Notice, Watcher};
use super::{Access, Node, VanishedLink, is_hidden};
use crate::changelog::{Event, Kind, Link, flags};
use crate::mdt::{Errno, ROOT_FID};
use crate::server::state::{State, errno};
use crate::server::tree::{metadata_of, open_dir};
use crate::storage::Layout;

/// If a file loses its last known name and gets no new name within this time, it was moved out of the file
/// system. It then counts as deleted.
const RENAME_TIMEOUT: Duration = Duration::from_secs(1);

impl State {
    /// Brings the namespace up to date. The first call reads the whole tree. All MDTs must be up.
    pub fn track_namespace(&mut self) -> Result<(), Errno> {
        if self.namespace.watcher.is_none() {
            let root = open_dir(self.tree.root()).map_err(errno)?;
            self.namespace.watcher = Some(Watcher::new().map_err(errno)?);
            self.add_node(ROOT_FID, ROOT_FID, root).map_err(errno)?;
            self.check_directory(ROOT_FID);
        }
        self.process_notices();
        Ok(())
    }

    /// Processes the queued inotify events. They stay queued while an MDT is down and cannot assign FIDs.
    pub fn process_notices(&mut self) {
        let Some(watcher) = self.namespace.watcher.as_ref().filter(|_| self.are_mdts_up()) else { return };
        let drained_at = Instant::now();
        let mut notices = watcher.drain().into_iter().peekable();
        while let Some(notice) = notices.next() {
            match notice {
                Notice::Name(link) => self.check_link(&link),
                Notice::Modified(link) if matches!(notices.peek(), Some(Notice::Closed(next)) if *next == link) =>
                    {}
                Notice::Modified(link) => self.log_change_at(&link, Kind::Mtime, 0),
                Notice::Closed(link) => self.log_change_at(&link, Kind::Close, flags::OPENED_TO_WRITE),
                Notice::Attributes(link) => {
                    let change = self.update_access(&link).unwrap_or(0);
                    self.log_change_at(&link, Kind::SetAttributes, change);
                }
                Notice::Overflow => {
                    for fid in self.namespace.nodes.keys().copied().collect::<Vec<_>>() {
                        self.check_directory(fid);
                        self.log_change(fid, Kind::SetAttributes, 0);
                    }
                }
            }
        }
        self.settle_vanished_links(drained_at);
    }

    /// Returns the file that has this name now.
    pub fn look_up(&mut self, link: &Link) -> Option<Fid> {
        self.check_link(link);
        self.namespace.entries.get(link).copied()
    }

    fn log_change_at(&mut self, link: &Link, kind: Kind, flags: u16) {
        if let Some(&fid) = self.namespace.entries.get(link) {
            self.refresh(fid);
            self.log_change(fid, kind, flags);
        }
    }

    /// Stores the present owner, group and mode of a file, and returns the flags for those that have changed.
    fn update_access(&mut self, link: &Link) -> Option<u16> {
        let metadata = self.namespace.metadata_at(link)?;
        let fid = *self.namespace.entries.get(link)?;
        // The name can belong to another file by now.
        if self.tree.assigned_fid(&metadata) != Some(fid) {
            return None;
        }

        let new = Access::of(&metadata);
        let old = std::mem::replace(&mut self.namespace.nodes.get_mut(&fid)?.access, new);
        Some(old.change_flags(new))
    }

    fn check_directory(&mut self, parent: Fid) {
        let mut links = self.namespace.children(parent);
        if let Some(Ok(entries)) = self.namespace.stable_path(parent).map(fs::read_dir) {
            links.extend(entries.flatten().map(|entry| Link { parent, name: entry.file_name() }));
        }
        links.sort();
        links.dedup();
        for link in links {
            self.check_link(&link);
        }
    }

    fn check_link(&mut self, link: &Link) {
        if is_hidden(link.parent, &link.name) {
            return;
        }
        let current = match self.adopt(link) {
            Ok(fid) => Some(fid),
            Err(Errno::NOENT) => None,
            Err(error) => return tracing::error!(?link, %error, "cannot track a file"),
        };
        let mut previous = match current {
            Some(fid) => self.namespace.entries.insert(link.clone(), fid),
            None => self.namespace.entries.remove(link),
        };
        if previous == current {
            return;
        }
        let source = current.and_then(|fid| Some((fid, self.take_outdated_link(fid)?)));
        let replaced = previous.take_if(|fid| source.is_some() && self.is_deleted(*fid));
        match previous {
            Some(fid) if self.is_deleted(fid) => self.log_unlink(fid, link),
            Some(fid) => {
                self.namespace.vanished.push(VanishedLink { fid, link: link.clone(), since: Instant::now() })
            }
            None => {}
        }
        match (source, current) {
            (Some(source), _) => self.log_rename(source, link, replaced),
            (None, Some(fid)) => self.log_new_link(fid, link),
            (None, None) => {}
        }
    }

    /// Returns the FID of the file at `link` in the backing directory, and creates its node if necessary.
    fn adopt(&mut self, link: &Link) -> Result<Fid, Errno> {
        let path = self.namespace.stable_path(link.parent).ok_or(Errno::NOENT)?.join(&link.name);
        let fd = rustix::fs::open(path, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty());
        let fd = fd.map_err(|error| errno(error.into()))?;
        let fid = self.fid_of_any_type(fd.as_fd(), None)?;
        if !self.namespace.nodes.contains_key(&fid) {
            self.add_node(fid, link.parent, fd).map_err(errno)?;
        }
        Ok(fid)
    }

    fn add_node(&mut self, fid: Fid, parent: Fid, fd: OwnedFd) -> io::Result<()> {
        let metadata = metadata_of(fd.as_fd())?;
        let file_type = metadata.file_type();
        let hsm = self.fs.file(fid).map(|file| file.hsm).unwrap_or_default();
        let mut node = Node {
            file_type,
            links: Vec::new(),
            hsm,
            access: Access::of(&metadata),
            layout: None,
            default_placement: None,
            stored_atime: None,
        };
        let inherited = self.namespace.default_placement(parent);
        if file_type.is_file() {
            let placement =
                inherited.or_else(|| self.namespace.default_placement(ROOT_FID)).unwrap_or_default();
            let ost = self.osts.allocate(&placement, &[]);
            node.layout = Some(Layout::plain(placement.pool, ost));
        } else if file_type.is_dir()
            && let Some(watcher) = &mut self.namespace.watcher
        {
            // The root's default placement applies to the whole file system, so new directories do not
            // inherit it.
            node.default_placement = inherited.filter(|_| parent != ROOT_FID);
            // Use a symbolic link in `.lustre/fid`, because a directory cannot have a hard link.
            std::os::unix::fs::symlink(watcher.add(fid, fd)?, self.tree.by_fid(fid))?;
        }
        self.namespace.nodes.insert(fid, node);
        Ok(())
    }

    /// Removes and returns a name that the file no longer has.
    fn take_outdated_link(&mut self, fid: Fid) -> Option<Link> {
        let is_outdated = |link: &Link| {
            self.namespace.metadata_at(link).and_then(|metadata| self.tree.assigned_fid(&metadata))
                != Some(fid)
        };
        let position = self.namespace.nodes.get(&fid)?.links.iter().position(is_outdated)?;
        let link = self.namespace.nodes.get_mut(&fid)?.links.remove(position);
        if self.namespace.entries.get(&link) == Some(&fid) {
            self.namespace.entries.remove(&link);
        }
        Some(link)
    }

    fn is_deleted(&self, fid: Fid) -> bool {
        match self.namespace.stable_path(fid) {
            Some(directory) => directory.metadata().is_ok_and(|metadata| metadata.nlink() == 0),
            None => !self.tree.statx(fid).is_ok_and(|statx| statx.stx_nlink > 1),
        }
    }

    fn settle_vanished_links(&mut self, drained_at: Instant) {
        for vanished in std::mem::take(&mut self.namespace.vanished) {
            let VanishedLink { fid, ref link, since } = vanished;
            let Some(node) = self.namespace.nodes.get(&fid) else { continue };
            let is_renamed = !node.links.contains(link);
            let has_returned = self.namespace.entries.get(link) == Some(&fid);
            if is_renamed || has_returned {
                continue;
            }
            if node.links.len() > 1 || self.is_deleted(fid) || drained_at > since + RENAME_TIMEOUT {
                self.log_unlink(fid, link);
            } else {
                self.namespace.vanished.push(vanished);
            }
        }
    }

    fn log_new_link(&mut self, fid: Fid, link: &Link) {
        let Some(node) = self.namespace.nodes.get_mut(&fid).filter(|node| !node.links.contains(link)) else {
            return;
        };
        let kind = if node.links.is_empty() { creation_kind(node.file_type) } else { Kind::HardLink };
        node.links.push(link.clone());
        let logged_at = if kind == Kind::HardLink { link.parent } else { fid };
        self.log(logged_at, Event { kind, flags: 0, target: fid, link: Some(link.clone()), source: None });
        // Read the new directory, because inotify reports no events for entries that were created before the
        // watch.
        if kind == Kind::Mkdir {
            self.check_directory(fid);
        }
    }

    fn log_rename(&mut self, (fid, old): (Fid, Link), new: &Link, replaced: Option<Fid>) {
        if let Some(node) = self.namespace.nodes.get_mut(&fid).filter(|node| !node.links.contains(new)) {
            node.links.push(new.clone());
        }
        let event = Event {
            kind: Kind::Rename,
            flags: replaced.map_or(0, |replaced| self.remove_link(replaced, new)),
            target: replaced.unwrap_or_default(),
            link: Some(new.clone()),
            source: Some((fid, old)),
        };
        self.log(replaced.unwrap_or(new.parent), event);
    }

    fn log_unlink(&mut self, fid: Fid, link: &Link) {
        let Some(node) = self.namespace.nodes.get(&fid) else { return };
        let kind = if node.file_type.is_dir() { Kind::Rmdir } else { Kind::Unlink };
        let flags = self.remove_link(fid, link);
        self.log(fid, Event { kind, flags, target: fid, link: Some(link.clone()), source: None });
    }

    /// Removes a name. If it was the file's last name, also removes the file. Returns the flags for the
    /// changelog record.
    fn remove_link(&mut self, fid: Fid, link: &Link) -> u16 {
        self.log_hsm_state(fid);
        let Some(node) = self.namespace.nodes.get_mut(&fid) else { return 0 };
        node.links.retain(|other| other != link);
        if !node.links.is_empty() {
            return 0;
        }
        let had_copy = node.hsm.flags & HS_EXISTS != 0;
        if node.file_type.is_dir() {
            self.tree.remove_directory(fid);
            if let Some(watcher) = &mut self.namespace.watcher {
                watcher.remove(fid);
            }
            self.check_directory(fid);
        } else {
            self.destroy(fid);
        }
        self.namespace.nodes.remove(&fid);
        flags::LAST_LINK | if had_copy { flags::HAD_COPY } else { 0 }
    }
}

fn creation_kind(file_type: FileType) -> Kind {
    if file_type.is_file() {
        Kind::Create
    } else if file_type.is_dir() {
        Kind::Mkdir
    } else if file_type.is_symlink() {
        Kind::Symlink
    } else {
        Kind::Mknod
    }
}
