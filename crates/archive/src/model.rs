//! A Lustre file system in memory, for the tests and the simulators of destinations.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::{CopyState, Expected, Fid, FileSystem, FileSystemId, LivingFile, Result, Version};

#[derive(Debug)]
pub struct ModelFileSystem {
    id: FileSystemId,
    files: Mutex<BTreeMap<Fid, LivingFile>>,
    requests: Mutex<Vec<Fid>>,
    with_data: Mutex<Vec<Fid>>,
}

impl ModelFileSystem {
    /// Returns a file system without files.
    pub fn new(id: FileSystemId) -> Arc<Self> {
        Arc::new(Self {
            id,
            files: Mutex::default(),
            requests: Mutex::default(),
            with_data: Mutex::default(),
        })
    }

    /// Creates a file, or changes its state.
    pub fn put(&self, fid: Fid, copy_state: CopyState, expected: Expected) {
        self.files.lock().insert(fid, LivingFile { copy_state, expected });
    }

    pub fn delete(&self, fid: Fid) {
        self.files.lock().remove(&fid);
    }

    /// Sets the files that are neither released nor empty.
    pub fn set_files_with_data(&self, fids: &[Fid]) {
        *self.with_data.lock() = fids.to_vec();
    }

    /// Sets the files that have a request on the MDT.
    pub fn set_requests(&self, fids: &[Fid]) {
        *self.requests.lock() = fids.to_vec();
    }
}

impl FileSystem for ModelFileSystem {
    fn ensure_id(&self) -> Result<Option<FileSystemId>> {
        Ok(Some(self.id))
    }

    fn inspect(&self, fid: Fid) -> Result<Option<LivingFile>> {
        Ok(self.files.lock().get(&fid).copied())
    }

    fn has_data_in_lustre(&self, fid: Fid) -> Result<bool> {
        Ok(self.with_data.lock().contains(&fid))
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
