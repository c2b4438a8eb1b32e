//! A destination whose calls are tracked, and refused while it is unavailable.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::{Duration, SystemTime};

use coordinatool_archive::{
    Adopt, Checksum, Control, CopyInfo, Destination, DirectoryId, Error, Fid, FileSystemId, Generation,
    NewCopy, Purpose, RecallNeed, Result, Space, Trashed, Version,
};
use coordinatool_system::clock::Clock;
use parking_lot::Mutex;

use super::health::Health;
use super::mount_points::limit_adoption;

pub(super) struct Watched {
    pub inner: Box<dyn Destination>,
    pub health: Arc<Mutex<Health<ThreadId>>>,
    pub clock: Clock,
}

impl Watched {
    fn call<T>(&self, call: impl FnOnce(&dyn Destination) -> Result<T>) -> Result<T> {
        let thread = thread::current().id();
        let admission = self.health.lock().begin_call(self.clock.now().mono, thread);
        admission.map_err(|problem| Error::Unavailable(problem.message(self.name())))?;

        let result = call(&*self.inner);

        let mut health = self.health.lock();
        health.end_call(thread);
        if matches!(result, Err(Error::Unavailable(_))) {
            health.note_temporary_error();
        }
        result
    }
}

// Every trait method must be forwarded, even one with a default implementation. Otherwise the inner
// destination's own version is never called.
#[deny(clippy::missing_trait_methods)]
impl Destination for Watched {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn probe(&self, adopt: Adopt) -> Result<()> {
        self.call(|inner| inner.probe(limit_adoption(inner.name(), adopt)))
    }

    fn test_write(&self) -> Result<()> {
        self.call(|inner| inner.test_write())
    }

    fn space(&self) -> Result<Option<Space>> {
        self.call(|inner| inner.space())
    }

    fn squashed_uid(&self) -> Result<Option<u32>> {
        self.call(|inner| inner.squashed_uid())
    }

    fn owner(&self) -> Result<Option<FileSystemId>> {
        self.call(|inner| inner.owner())
    }

    fn set_owner(&self, owner: FileSystemId) -> Result<()> {
        self.call(|inner| inner.set_owner(owner))
    }

    fn owner_location(&self) -> String {
        self.inner.owner_location()
    }

    fn has_directory_id(&self, id: DirectoryId) -> Result<bool> {
        self.call(|inner| inner.has_directory_id(id))
    }

    fn add_directory_id(&self) -> Result<DirectoryId> {
        self.call(|inner| inner.add_directory_id())
    }

    fn recall_need(&self, copy: &CopyInfo) -> Result<RecallNeed> {
        self.call(|inner| inner.recall_need(copy))
    }

    fn revision(&self, copy: &CopyInfo) -> Result<Option<String>> {
        self.call(|inner| inner.revision(copy))
    }

    fn is_handed_over(&self) -> Result<bool> {
        self.call(|inner| inner.is_handed_over())
    }

    fn mark_handed_over(&self) -> Result<()> {
        self.call(|inner| inner.mark_handed_over())
    }

    fn catalog_files(&self) -> Option<&dyn coordinatool_archive::CatalogFiles> {
        self.inner.catalog_files()
    }

    fn store(&self, new: &NewCopy<'_>, control: &Control) -> Result<()> {
        self.call(|inner| inner.store(new, control))
    }

    fn delete_partial_copies(&self) -> Result<bool> {
        self.call(|inner| inner.delete_partial_copies())
    }

    fn stat(&self, fid: Fid) -> Result<Option<CopyInfo>> {
        self.call(|inner| inner.stat(fid))
    }

    fn find(&self, fid: Fid, reference: Option<Version>, purpose: Purpose) -> Result<Option<CopyInfo>> {
        self.call(|inner| inner.find(fid, reference, purpose))
    }

    fn generations(&self, fid: Fid) -> Result<Vec<Generation>> {
        self.call(|inner| inner.generations(fid))
    }

    fn other_copies(&self, fid: Fid) -> Result<Vec<CopyInfo>> {
        self.call(|inner| inner.other_copies(fid))
    }

    fn layout(&self, copy: &CopyInfo) -> Result<Option<Vec<u8>>> {
        self.call(|inner| inner.layout(copy))
    }

    fn read(&self, copy: &CopyInfo, target: Option<&File>, control: &Control) -> Result<Checksum> {
        self.call(|inner| inner.read(copy, target, control))
    }

    fn check_readable(&self, copy: &CopyInfo) -> Result<()> {
        self.call(|inner| inner.check_readable(copy))
    }

    fn xattrs(&self, copy: &CopyInfo) -> Result<Vec<(OsString, Vec<u8>)>> {
        self.call(|inner| inner.xattrs(copy))
    }

    fn archived_paths(&self) -> Result<BTreeMap<Fid, PathBuf>> {
        self.call(|inner| inner.archived_paths())
    }

    fn remove(&self, fid: Fid) -> Result<bool> {
        self.call(|inner| inner.remove(fid))
    }

    fn list(&self, after: Option<Fid>, limit: usize) -> Result<Vec<Fid>> {
        self.call(|inner| inner.list(after, limit))
    }

    fn duplicate(&self, copy: &CopyInfo, new: Fid, control: &Control) -> Result<()> {
        self.call(|inner| inner.duplicate(copy, new, control))
    }

    fn visit_trash(&self, until: Option<SystemTime>, visit: &mut dyn FnMut(Fid) -> Result<()>) -> Result<()> {
        self.call(|inner| inner.visit_trash(until, visit))
    }

    fn trashed(&self, fid: Fid) -> Result<Vec<Trashed>> {
        self.call(|inner| inner.trashed(fid))
    }

    fn confirms_age(&self, trashed: &Trashed, period: Duration) -> Result<bool> {
        self.call(|inner| inner.confirms_age(trashed, period))
    }

    fn reuses_locations(&self) -> bool {
        self.inner.reuses_locations()
    }

    fn reinstate(&self, trashed: &Trashed) -> Result<()> {
        self.call(|inner| inner.reinstate(trashed))
    }

    fn delete(&self, trashed: &Trashed) -> Result<()> {
        self.call(|inner| inner.delete(trashed))
    }

    fn clean(&self, min_age: Duration) -> Result<u64> {
        self.call(|inner| inner.clean(min_age))
    }
}
