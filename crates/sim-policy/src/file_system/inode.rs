//! The true state of one file or directory.

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{Attributes, FileType, Link};
use coordinatool_policy_core::layout::{Layout, Mirror};

use super::BatchId;

/// The extended attribute that a pinned file has, with the value `yes`.
pub const PIN_XATTR: &str = "user.pin";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Name {
    OfUser(Link),
    /// A hard link in the quarantine of the purge rules.
    InBatch(BatchId),
}

/// `H` is what a simulator's checker records about the inode. The model does not read it.
#[derive(Debug, Clone, Default)]
pub struct Inode<H = ()> {
    /// Without the layout and the number of links. [`Self::visible_attributes`] adds those.
    pub attributes: Attributes,
    /// In the order of `trusted.link`, to which a link and a rename append.
    pub names: Vec<Name>,
    pub mirrors: Vec<Mirror>,
    /// Stands for the file's data. It increases with each write.
    pub content: u32,
    /// The data version differs from the archived one.
    pub has_new_version: bool,
    /// The FID under which the file was archived, if it has moved to another MDT since.
    pub archived_as: Option<Fid>,
    pub is_open: bool,
    /// The time of a read whose close a client has cached. The MDT learns of it when it revokes the open
    /// lock.
    pub cached_read: Option<Timestamp>,
    /// The time of a write that only the OSTs know of, because its client was evicted before the close.
    pub unreported_write: Option<Timestamp>,
    pub is_pinned: bool,
    pub hides_project: bool,
    pub hides_paths: bool,
    /// Undelete has created the file, and has not imported it yet.
    pub is_placeholder: bool,
    pub history: H,
}

impl<H> Inode<H> {
    pub fn is_directory(&self) -> bool {
        self.attributes.file_type == FileType::Directory
    }

    /// Returns whether any of these HSM flags is set.
    pub fn has(&self, flags: u32) -> bool {
        self.attributes.hsm.flags & flags != 0
    }

    /// Returns the names that users see.
    pub fn links(&self) -> impl Iterator<Item = &Link> {
        self.names.iter().filter_map(|name| match name {
            Name::OfUser(link) => Some(link),
            Name::InBatch(_) => None,
        })
    }

    pub fn first_link(&self) -> Option<&Link> {
        self.links().next()
    }

    pub fn has_link(&self) -> bool {
        self.first_link().is_some()
    }

    pub fn batches(&self) -> impl Iterator<Item = BatchId> {
        self.names.iter().filter_map(|name| match name {
            Name::OfUser(_) => None,
            Name::InBatch(batch) => Some(*batch),
        })
    }

    /// The number of links includes the names in the quarantine.
    pub fn attributes_on_mdt(&self) -> Attributes {
        Attributes {
            links: self.names.len() as u32,
            project: if self.hides_project { None } else { self.attributes.project },
            layout: Some(Layout { mirrors: self.mirrors.clone() }),
            ..self.attributes.clone()
        }
    }

    /// The number of links counts only the names that users see.
    pub fn visible_attributes(&self) -> Attributes {
        Attributes { links: self.links().count() as u32, ..self.attributes_on_mdt() }
    }

    pub fn true_mtime(&self) -> Timestamp {
        self.attributes.mtime.max(self.unreported_write.unwrap_or(self.attributes.mtime))
    }

    pub fn flush_cached_read(&mut self) {
        self.attributes.atime = self.attributes.atime.max(self.cached_read.take().unwrap_or_default());
    }
}
