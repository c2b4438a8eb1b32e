//! The requests to an object store. The crate `coordinatool-archive-s3` sends them to a server, and the archive
//! simulator has a store in memory.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use super::Key;
use crate::{Checksum, Control, CopyInfo, Fid, NewCopy, Purpose, Result};

/// An object in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub key: String,
    pub size: u64,
    /// In seconds since 1970.
    pub modified: i64,
}

/// What is known about the size of a copy before it is looked up.
#[derive(Debug, Clone, Copy)]
pub enum ExpectedSize {
    /// The size of the file, from its reference.
    OfFile(u64),
    /// The length of the object, from a listing.
    OfObject(u64),
}

/// The objects below one prefix of a bucket. All keys are relative to that prefix.
///
/// A method that takes a [`Key`] acts on the object of a copy, and knows how that is encoded. The others act on
/// the raw bytes of any object.
pub trait Objects: Send + Sync {
    /// Returns the URL of an object, for messages. The URL of the empty key is the start of all others.
    fn location(&self, key: &str) -> String;

    /// Returns the time on a monotonic clock.
    fn uptime(&self) -> Duration;

    fn random(&self) -> u32;

    /// Lists the objects that start with `start` and sort after `after`. Pages are requested as needed.
    fn list(&self, start: String, after: Option<String>) -> impl Iterator<Item = Result<Listed>>;

    /// Returns the content of a small object.
    fn get(&self, key: &str) -> Result<Option<Vec<u8>>>;

    /// Writes a small object.
    fn put(&self, key: &str, content: &[u8]) -> Result<()>;

    /// Like [`Self::get`], for an object of up to `max_bytes`. Failures are retried for as long as in a transfer.
    fn get_large(&self, key: &str, _max_bytes: u64) -> Result<Option<Vec<u8>>> {
        self.get(key)
    }

    /// Like [`Self::put`], but failures are retried for as long as in a transfer.
    fn put_large(&self, key: &str, content: &[u8]) -> Result<()> {
        self.put(key, content)
    }

    fn put_if_missing(&self, key: &str, content: &[u8]) -> Result<()>;

    /// Succeeds if the object does not exist.
    fn delete(&self, key: &str) -> Result<()>;

    /// Writes a copy under the key that has its FID, generation and checksum.
    fn upload(&self, new: &NewCopy<'_>, control: &Control) -> Result<()>;

    /// Writes the copy `source` again under `key`, with its metadata.
    fn duplicate(&self, source: Key, key: Key, control: &Control) -> Result<()>;

    /// Returns `None` if the copy does not exist. With [`Purpose::Read`], its data may be fetched early.
    fn describe(&self, key: Key, expected_size: ExpectedSize, purpose: Purpose) -> Result<Option<CopyInfo>>;

    /// Drops the data that [`Self::describe`] has fetched for a file.
    fn forget_prefetched(&self, _fid: Fid) {}

    /// Returns whether the first archive request of a file has written the copy, or `None` if it does not exist.
    fn is_first_archive(&self, key: Key) -> Result<Option<bool>>;

    /// Returns `None` if the copy does not exist, or if the server sends no ETag.
    fn etag(&self, _key: Key) -> Result<Option<String>> {
        Ok(None)
    }

    fn layout(&self, key: Key) -> Result<Option<Vec<u8>>>;

    /// Reads the copy of a file with `size` bytes, as [`Destination::read`](crate::Destination::read) describes.
    fn read(&self, key: Key, size: u64, target: Option<&File>, control: &Control) -> Result<Checksum>;

    /// Fails with [`Error::Cold`](crate::Error::Cold) if [`Self::read`] would. The copy is not empty.
    fn check_readable(&self, key: Key) -> Result<()>;

    /// Returns the path in the newest copy of each FID.
    fn archived_paths(&self) -> Result<BTreeMap<Fid, PathBuf>>;

    /// Aborts the unfinished uploads that are older than `min_age`, and returns their number.
    fn abort_abandoned_uploads(&self, min_age: Duration) -> Result<u64>;
}
