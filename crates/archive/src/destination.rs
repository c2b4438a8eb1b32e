//! The interface of a place that holds copies.

use std::fs::File;
use std::time::Duration;

use crate::{Checksum, Control, CopyInfo, Fid, Generation, Metadata, Result};

/// When to create the marker in a destination that has none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Adopt {
    /// Writes nothing. A destination that holds copies counts as available.
    Never,
    IfItHoldsCopies,
    EvenIfEmpty,
}

#[derive(Clone, Copy)]
pub struct NewCopy<'a> {
    pub fid: Fid,
    pub file: &'a File,
    pub metadata: &'a Metadata,
    pub generation: Generation,
    /// Present if the file has already been read for another destination.
    pub checksum: Option<Checksum>,
    /// The result of [`Destination::stat`] just before this call.
    pub previous: Option<&'a CopyInfo>,
    /// Must be called with the checksum of the written bytes, after the last read of `file` and before the
    /// copy becomes visible. If it fails, the copy must be discarded.
    pub approve: &'a (dyn Fn(Checksum) -> Result<()> + Sync),
}

/// A visible and durable copy whose predecessor still exists. Dropping it keeps both.
pub trait Stored: Send {
    /// Deletes older copies, but never one of a later generation.
    fn confirm(self: Box<Self>) -> Result<()>;

    /// Makes the previous copy current again, unless another mover has stored a copy since.
    fn roll_back(self: Box<Self>) -> Result<()>;
}

/// An unreachable destination fails every call with [`crate::Error::Unavailable`]. It never appears empty.
pub trait Destination: Send + Sync {
    /// A path or URL without secrets.
    fn name(&self) -> &str;

    /// Checks that the destination is available.
    fn probe(&self, adopt: Adopt) -> Result<()>;

    fn store(&self, new: &NewCopy<'_>, control: &Control) -> Result<Box<dyn Stored>>;

    /// Returns the copy with the highest generation.
    fn stat(&self, fid: Fid) -> Result<Option<CopyInfo>>;

    /// Like [`Self::stat`], when [`Self::layout`] and [`Self::read`] will follow. May fetch their data early.
    fn stat_before_read(&self, fid: Fid) -> Result<Option<CopyInfo>> {
        self.stat(fid)
    }

    fn layout(&self, copy: &CopyInfo) -> Result<Option<Vec<u8>>>;

    /// Reads the whole copy and returns the checksum of the bytes read. `target` is empty, so zeros need not
    /// be written. The caller sets its length and compares the checksum.
    fn read(&self, copy: &CopyInfo, target: Option<&File>, control: &Control) -> Result<Checksum>;

    /// Deletes all generations, the oldest first. Returns whether there was a copy.
    fn remove(&self, fid: Fid) -> Result<bool>;

    /// Returns up to `limit` FIDs that follow `after` in a fixed order of the destination's choice. An empty
    /// result ends the list.
    fn list(&self, after: Option<Fid>, limit: usize) -> Result<Vec<Fid>>;

    /// Moves a copy to the FID `new`, where it becomes the current copy.
    fn rebind(&self, copy: &CopyInfo, new: Fid, control: &Control) -> Result<()>;

    /// Deletes the leftovers of crashes that are older than `min_age`, and returns their number.
    fn clean(&self, min_age: Duration) -> Result<u64>;
}
