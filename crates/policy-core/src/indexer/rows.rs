//! Combines a new reading of an entry with its previous row.

use coordinatool_policy_api::index::ScanNumber;
use coordinatool_policy_api::time::Timestamp;
use lustreapi_sys::abi::HS_RELEASED;

use crate::Fid;
use crate::file::{Entry, FileType, Row};
use crate::ports::{Change, Queue, Transaction};

/// Collects new rows for one transaction.
pub(super) struct NewRows {
    scan: ScanNumber,
    now: Timestamp,
    rows: Vec<Row>,
    unlisted_directories: Vec<Change>,
    /// The files and directories whose entries in a catalog may be outdated.
    changed: Vec<Fid>,
}

impl NewRows {
    pub(super) fn new(scan: ScanNumber, now: Timestamp) -> Self {
        Self { scan, now, rows: Vec::new(), unlisted_directories: Vec::new(), changed: Vec::new() }
    }

    pub(super) fn add(&mut self, mut entry: Entry, previous: Option<&Row>) {
        let attributes = &mut entry.attributes;
        // Each directory is listed once per scan, no matter how the indexer has found it. That includes a
        // directory that was moved from the unscanned to the scanned part of the tree.
        if attributes.file_type == FileType::Directory && previous.is_none_or(|row| row.scan < self.scan) {
            self.unlisted_directories.push(Change::ReadAgain(entry.fid));
        }
        if let Some(Row { entry: Entry { attributes: old, .. }, .. }) = previous {
            let was_restored = old.hsm.has(HS_RELEASED) && !attributes.hsm.has(HS_RELEASED);
            attributes.restored =
                if was_restored { Some(self.now) } else { attributes.restored.or(old.restored) };
        }
        let since = previous.and_then(|row| row.lacks_copy_since).unwrap_or(attributes.ctime);
        let lacks_copy_since = if attributes.lacks_copy() { Some(since) } else { None };
        self.note_changes(&entry, previous.map(|row| &row.entry));
        let row = Row { entry, scan: self.scan, lacks_copy_since };
        if previous != Some(&row) {
            self.rows.push(row);
        }
    }

    fn note_changes(&mut self, entry: &Entry, previous: Option<&Entry>) {
        // A row stores only one name. A file with several names therefore always counts as changed, because
        // one of its other names may have changed.
        if previous.is_none_or(|old| differs_in_catalog(old, entry)) || entry.attributes.has_several_names() {
            self.changed.push(entry.fid);
        }

        // A new or changed name changes the times of the old and the new parent directory.
        if previous.is_none_or(|old| (old.parent, &old.name) != (entry.parent, &entry.name)) {
            self.changed.push(entry.parent);
            self.changed.extend(previous.map(|old| old.parent));
        }
    }

    /// Queues the changed entries and `others` for the next catalogs. Callers skip this during the first
    /// scan, because the first catalog is a full one and follows that scan.
    pub(super) fn queue_for_catalogs(&mut self, others: &[Fid], transaction: &mut Transaction) {
        let mut fids = std::mem::take(&mut self.changed);
        fids.extend(others);
        fids.retain(|fid| !fid.is_zero());
        fids.sort_unstable();
        fids.dedup();
        transaction.enqueue(Queue::Catalog, &fids.into_iter().map(Change::ReadAgain).collect::<Vec<_>>());
    }

    pub(super) fn add_to(mut self, transaction: &mut Transaction) {
        transaction.put_rows.append(&mut self.rows);
        transaction.enqueue(Queue::Directories, &self.unlisted_directories);
    }
}

/// Returns whether two entries differ in a catalog, which stores all fields except the block count.
fn differs_in_catalog(old: &Entry, new: &Entry) -> bool {
    if old.attributes.allocation == new.attributes.allocation {
        return old != new;
    }
    let mut with_new_blocks = old.clone();
    with_new_blocks.attributes.allocation = new.attributes.allocation;
    with_new_blocks != *new
}
