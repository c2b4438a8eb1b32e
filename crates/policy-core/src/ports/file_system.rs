//! The Lustre file system. Paths are relative to its root, and no call follows a symbolic link.
//!
//! Calls that take a slice work in parallel, and return one result per element.

use coordinatool_policy_api::index::MdtIndex;

use super::Result;
use crate::Fid;
use crate::catalog::CatalogEntry;
use crate::file::{ArchiveId, Attributes, Details, Entry, Link};
use crate::layout::{MirrorId, Ost};

pub trait FileSystem {
    fn root(&self) -> Fid;

    /// Lists directories, and passes their entries to `sink` in bounded batches. A deleted directory counts
    /// as empty. A directory fails if any of its entries is unreadable. The outer error is that of `sink`, or
    /// [`Unresponsive`](super::Error::Unresponsive) if the listing was given up.
    fn list(
        &self,
        directories: &[Fid],
        sink: &mut dyn FnMut(Vec<Listed>) -> Result<()>,
    ) -> Result<Vec<Result<()>>>;

    /// Returns the attributes of each [`Listed::Basic`], with the fields that it lacks.
    fn complete(&self, files: &[&Entry]) -> Vec<Result<Attributes>>;

    /// Returns whether the MDT has no path for each file. Unlike [`Lookup::Gone`], this is no proof of a deletion,
    /// because a directory on the path can be missing. But it needs no request to MDT0000.
    fn lack_paths(&self, fids: &[Fid]) -> Vec<bool>;

    /// Returns the MDT of a FID. All FIDs of one sequence have the same.
    fn mdt_of(&self, fid: Fid) -> Result<MdtIndex>;

    /// Reads entries from the MDTs. The size of a file can be the MDT's estimate, as it can in
    /// [`Self::list`]. An estimate of zero is not used.
    fn look_up(&self, fids: &[Fid]) -> Vec<Result<Lookup<Entry>>>;

    /// Reads everything that a rule can test, including the extended attributes `xattrs`.
    fn inspect(&self, fids: &[Fid], xattrs: &[String]) -> Vec<Result<Lookup<Details>>>;

    /// Looks up the present location of each directory. The FIDs come from changelog records.
    fn look_up_directories(&self, directories: &[Fid]) -> Vec<Result<Directory>>;

    fn entry_at(&self, path: &[u8]) -> Result<Option<Entry>>;

    /// Does not wait for an OST that is down.
    fn osts(&self) -> Result<Vec<Ost>>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Listed {
    Complete(Entry),
    /// A regular file with data and without an HSM state, as one request returns it. It lacks the project, the
    /// xattrs and the effect of an ACL on the mode. Its allocation can be unknown.
    Basic(Entry),
}

impl Listed {
    pub fn entry(&self) -> &Entry {
        let (Self::Complete(entry) | Self::Basic(entry)) = self;
        entry
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup<T> {
    Found(T),
    /// The file has no name that users see, but a process still has it open, or it is in the quarantine.
    Unlinked,
    /// The MDT returned ENOENT for the FID. No other cause may produce this result; in particular, a missing
    /// mount must be an error.
    Gone,
    /// The file belongs to Lustre or to coordinatool. Listings omit these files.
    Internal,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directory {
    /// The MDT that stores the directory, or that stored it until its deletion.
    pub mdt: MdtIndex,
    pub location: Location,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Location {
    Root,
    Named(Link),
    /// The FID is that of one stripe of this directory.
    StripeOf(Fid),
    Deleted,
    /// The directory belongs to Lustre or to coordinatool.
    Internal,
}

/// Reads what a catalog needs and the index lacks.
pub trait CatalogDetails {
    /// Returns each entry with all its names and xattrs, the kind of a special file, and the layouts and
    /// times of a directory. `None` is a file that has been deleted.
    fn add_details(&self, entries: &[&CatalogEntry]) -> Vec<Result<Option<CatalogEntry>>>;
}

/// The calls that change files on behalf of a rule.
pub trait Actions {
    /// Fails with [`super::Error::Superseded`] if another engine has taken over the file system.
    fn confirm_still_active(&self) -> Result<()>;

    /// Submits HSM requests to the MDTs. An error does not prove that a request was not submitted.
    fn submit(&self, requests: &[Request]) -> Vec<Result<()>>;

    /// Runs operations to their end.
    fn perform(&self, operations: &[(Fid, Operation)]) -> Vec<Result<Outcome>>;

    /// Submits a restore request, and does not wait for it.
    fn restore(&self, fid: Fid) -> Result<()>;

    /// Sets the `dirty` flag, so that Lustre accepts another archive request. Fails for a released file.
    fn mark_dirty(&self, fid: Fid) -> Result<()>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    Archive,
    Remove,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    pub kind: RequestKind,
    pub fid: Fid,
    pub archive: ArchiveId,
    /// The hints for the coordinator and the mover.
    pub data: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    Release,
    AddMirror {
        pool: Option<String>,
    },
    DropMirror(MirrorId),
    Resync,
    Migrate {
        pool: String,
    },
    /// Migrates each component of a file to the first of these OSTs that are in its pool.
    Evacuate {
        destinations: Vec<Ost>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Done,
    /// A process has opened or changed the file.
    InUse,
    /// A release returned EPERM.
    NotPermitted,
}

/// The calls that recreate deleted files. None of them replaces an existing name.
pub trait Rebuilder {
    /// Creates a directory, a symbolic link or an empty file.
    fn create(&self, path: &[u8], attributes: &Attributes) -> Result<Creation>;

    /// Creates a placeholder: an empty file that has no layout, and that only root can open. If an
    /// interrupted call has left a placeholder at `path`, returns that file instead.
    fn create_placeholder(&self, path: &[u8]) -> Result<Fid>;

    /// Deletes `path` if it is the name of this placeholder, and no import has begun.
    fn discard_placeholder(&self, placeholder: Fid, path: &[u8]) -> Result<()>;

    /// Turns a placeholder into a released file. An interrupted call can be repeated. A file whose import is
    /// complete stays unchanged.
    fn import(&self, placeholder: Fid, attributes: &Attributes) -> Result<()>;

    /// Gives a file a further name. Succeeds if the file already has this name.
    fn link(&self, fid: Fid, path: &[u8]) -> Result<Creation>;

    /// Renames the file `fid` from `hidden` to `path`. An interrupted call can be repeated.
    fn publish(&self, fid: Fid, hidden: &[u8], path: &[u8]) -> Result<Creation>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Creation {
    Created,
    NameInUse,
}
