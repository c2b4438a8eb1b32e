//! Combines a new reading of an entry with its previous row.

use lustreapi_sys::abi::HS_RELEASED;

use crate::file::{Entry, FileType, Row, ScanNumber};
use crate::ports::{Change, Queue, Transaction};
use crate::time::Timestamp;

/// Collects new rows for one transaction.
pub(super) struct NewRows {
    scan: ScanNumber,
    now: Timestamp,
    rows: Vec<Row>,
    unlisted_directories: Vec<Change>,
}

impl NewRows {
    pub(super) fn new(scan: ScanNumber, now: Timestamp) -> Self {
        Self { scan, now, rows: Vec::new(), unlisted_directories: Vec::new() }
    }

    pub(super) fn add(&mut self, mut entry: Entry, previous: Option<&Row>) {
        let attributes = &mut entry.attributes;
        // Each directory is listed once per scan, however it was found. That includes a directory that was
        // moved from the unscanned to the scanned part of the tree.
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
        let row = Row { entry, scan: self.scan, lacks_copy_since };
        if previous != Some(&row) {
            self.rows.push(row);
        }
    }

    pub(super) fn add_to(mut self, transaction: &mut Transaction) {
        transaction.put_rows.append(&mut self.rows);
        transaction.enqueue(Queue::Directories, &self.unlisted_directories);
    }
}
