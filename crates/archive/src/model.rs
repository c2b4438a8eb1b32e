//! A Lustre file system in memory, for the tests and the simulators of destinations.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::reference::Xattrs;
use crate::{
    CopyState, Expected, Fid, FileSystem, FileSystemId, LivingFile, Residence, Result, StoredId, Version,
};

#[derive(Debug)]
pub struct ModelFileSystem {
    id: Mutex<StoredId>,
    root_xattrs: Mutex<BTreeMap<String, Vec<u8>>>,
    root_openings: AtomicU64,
    files: Mutex<BTreeMap<Fid, LivingFile>>,
    requests: Mutex<Vec<Fid>>,
    residences: Mutex<BTreeMap<Fid, Residence>>,
    packed_sizes: Mutex<BTreeMap<Fid, u64>>,
}

impl ModelFileSystem {
    /// Returns a file system without files.
    pub fn new(id: FileSystemId) -> Arc<Self> {
        Arc::new(Self {
            id: Mutex::new(StoredId::Known(id)),
            root_xattrs: Mutex::default(),
            root_openings: AtomicU64::new(0),
            files: Mutex::default(),
            requests: Mutex::default(),
            residences: Mutex::default(),
            packed_sizes: Mutex::default(),
        })
    }

    /// Returns how often [`FileSystem::root_xattrs`] was called.
    pub fn root_openings(&self) -> u64 {
        self.root_openings.load(Ordering::Relaxed)
    }

    pub fn lose_id(&self) {
        *self.id.lock() = StoredId::Missing;
    }

    /// Creates a file, or changes its state.
    pub fn put(&self, fid: Fid, copy_state: CopyState, expected: Expected) {
        self.files.lock().insert(fid, LivingFile { copy_state, expected });
    }

    pub fn delete(&self, fid: Fid) {
        self.files.lock().remove(&fid);
    }

    /// Overrides where a file's data is. By default, a file counts as released if it has a current copy, and
    /// as empty if its `expected.size` is `None`.
    pub fn set_residence(&self, fid: Fid, residence: Residence) {
        self.residences.lock().insert(fid, residence);
    }

    /// Sets the space that a file's data takes when it is compressed.
    pub fn set_packed_size(&self, fid: Fid, bytes: u64) {
        self.packed_sizes.lock().insert(fid, bytes);
    }

    /// Sets the files that have a request on the MDT.
    pub fn set_requests(&self, fids: &[Fid]) {
        *self.requests.lock() = fids.to_vec();
    }
}

impl FileSystem for ModelFileSystem {
    fn id(&self) -> Result<StoredId> {
        Ok(*self.id.lock())
    }

    fn store_id(&self, id: Option<FileSystemId>) -> Result<StoredId> {
        let mut stored = self.id.lock();
        if *stored == StoredId::Missing {
            *stored = StoredId::Known(id.unwrap_or(FileSystemId(u128::MAX)));
        }
        Ok(*stored)
    }

    fn root_xattrs(&self) -> Result<Option<Box<dyn Xattrs + '_>>> {
        self.root_openings.fetch_add(1, Ordering::Relaxed);
        Ok(Some(Box::new(RootXattrs(&self.root_xattrs))))
    }

    fn inspect(&self, fid: Fid) -> Result<Option<LivingFile>> {
        Ok(self.files.lock().get(&fid).copied())
    }

    fn residence(&self, fid: Fid) -> Result<Option<Residence>> {
        let Some(file) = self.inspect(fid)? else { return Ok(None) };
        let usual = Residence {
            is_released: file.copy_state == CopyState::Current,
            is_empty: file.expected.size.is_none(),
        };
        Ok(Some(self.residences.lock().get(&fid).copied().unwrap_or(usual)))
    }

    fn data_fits_in(&self, fid: Fid, bytes: u64) -> Result<bool> {
        Ok(self.packed_sizes.lock().get(&fid).is_some_and(|packed| *packed <= bytes))
    }

    fn has_request(&self, fid: Fid) -> Result<bool> {
        Ok(self.requests.lock().contains(&fid))
    }

    fn set_reference(&self, fid: Fid, version: Option<Version>) -> Result<()> {
        if let Some(file) = self.files.lock().get_mut(&fid) {
            file.expected.reference = version;
            file.expected.stamp = None;
        }
        Ok(())
    }
}

struct RootXattrs<'a>(&'a Mutex<BTreeMap<String, Vec<u8>>>);

impl Xattrs for RootXattrs<'_> {
    fn names(&self) -> io::Result<Vec<OsString>> {
        Ok(self.0.lock().keys().map(OsString::from).collect())
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.lock().get(name).cloned())
    }

    fn create(&self, name: &str, value: &[u8]) -> io::Result<()> {
        let mut xattrs = self.0.lock();
        if xattrs.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        xattrs.insert(name.to_owned(), value.to_vec());
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.lock().remove(name);
        Ok(())
    }
}
