//! Scans. A scan lists every directory, and then looks up each row of the index that it has not
//! seen. Its progress is in the index, so it continues after a restart.

use coordinatool_policy_api::index::{Scan, ScanNumber};

use super::rows::NewRows;
use super::{Indexer, Ports};
use crate::documents;
use crate::documents::{Controls, Cursors};
use crate::file::{Entry, FileType};
use crate::ports::{Change, Listed, Queue, Result, Transaction};

/// The number of index pages that one step searches for rows that the scan has not seen.
const PAGES_PER_STEP: usize = 64;

impl Indexer {
    /// Starts a scan in any of four cases: none has ever completed; a changelog may have lost records (a gap)
    /// since the last one started; `ctool policy scan` has requested one; or `scan_interval` of uptime has
    /// passed since the last one ended. Does nothing while a scan runs, or until every changelog reader has
    /// started.
    pub(super) fn start_scan_if_due(&mut self, cursors: &Cursors, ports: Ports<'_>) -> Result<()> {
        // Changes during a scan are only noticed if the changelogs are already being read.
        let is_reader_missing = cursors.0.values().any(|cursor| !cursor.has_been_read());
        if self.state.running_scan.is_some() || is_reader_missing {
            return Ok(());
        }

        // Each request for a scan increments this counter. A scan stores the value that the counter had when
        // the scan started.
        let requests = documents::load::<Controls>(ports.index, Controls::KEY)?.scan_requests;
        let is_due = self.state.completed_scan.as_ref().is_none_or(|last| {
            let age = self.state.uptime.since(last.ended_uptime);
            let has_new_gap = !cursors.have_no_gap_since_start_of(last);
            let is_requested = last.requests != requests;
            has_new_gap || is_requested || self.settings.scan_interval.is_some_and(|interval| age >= interval)
        });
        if !is_due {
            return Ok(());
        }

        let number = ScanNumber(self.state.scan_number().0 + 1);
        tracing::info!(scan = number.0, "scanning the file system");
        let gaps = cursors.0.iter().map(|(mdt, cursor)| (*mdt, cursor.gap_count)).collect();
        let started = ports.clock.now().into();
        self.state.running_scan = Some(Scan { number, started, gaps, requests, ..Scan::default() });

        // Refreshing the root starts the walk: if the row of a directory is from an earlier scan, `refresh`
        // queues the directory to be listed.
        let transaction = self.refresh(&[Change::ReadAgain(ports.file_system.root())], ports)?;
        self.commit(ports, transaction)
    }

    /// Lists directories and commits their entries. Returns the transaction that queues the directories that
    /// could not be listed.
    pub(super) fn list(&mut self, changes: &[Change], ports: Ports<'_>) -> Result<Transaction> {
        let mut directories: Vec<_> = changes.iter().map(|change| change.fid()).collect();
        directories.sort_unstable();
        directories.dedup();
        let results =
            ports.file_system.list(&directories, &mut |entries| self.store_listed(entries, ports))?;
        let mut failed = Vec::new();
        for (directory, result) in directories.into_iter().zip(results) {
            if let Err(error) = result {
                self.state.last_error = Some(error.to_string());
                failed.push(Change::ReadAgain(directory));
            }
        }
        let mut transaction = Transaction::default();
        transaction.enqueue(Queue::FailedDirectories, &failed);
        Ok(transaction)
    }

    fn store_listed(&mut self, entries: Vec<Listed>, ports: Ports<'_>) -> Result<()> {
        if let Some(scan) = &mut self.state.running_scan {
            scan.entries += entries.len() as u64;
        }

        // During the first scan, read the previous rows of directories only. The previous row of a file holds
        // nothing that is worth a query.
        let is_first_scan = self.state.completed_scan.is_none();
        let needs_previous =
            |entry: &Entry| !is_first_scan || entry.attributes.file_type == FileType::Directory;
        let fids: Vec<_> = entries
            .iter()
            .map(Listed::entry)
            .filter(|entry| needs_previous(entry))
            .map(|entry| entry.fid)
            .collect();
        let mut previous_rows = ports.index.rows(&fids)?.into_iter();
        let with_rows = entries.into_iter().map(|listed| {
            let previous = if needs_previous(listed.entry()) { previous_rows.next().flatten() } else { None };
            (listed, previous)
        });

        let mut transaction = Transaction::default();
        let mut rows = NewRows::new(self.state.scan_number(), ports.clock.now().into());
        for (entry, previous) in self.complete(with_rows.collect(), ports, &mut transaction)? {
            rows.add(entry, previous.as_ref());
        }
        if !is_first_scan {
            rows.queue_for_catalogs(&[], &mut transaction);
        }
        rows.add_to(&mut transaction);
        self.commit(ports, transaction)
    }

    /// Returns whether a scan has listed all directories, and has begun its last phase.
    pub(super) fn is_checking_unseen_rows(&self) -> bool {
        self.state.running_scan.as_ref().is_some_and(|scan| scan.checked_up_to.is_some())
    }

    /// Looks up the next rows that the scan has not seen, and completes the scan at the end of the index.
    ///
    /// The first call for a scan must wait until no directory is left to list.
    pub(super) fn check_unseen_rows(&mut self, ports: Ports<'_>) -> Result<()> {
        let Some(mut scan) = self.state.running_scan.clone() else { return Ok(()) };
        // The index is sorted by FID, and the default FID is lower than all.
        let mut checked_up_to = scan.checked_up_to.unwrap_or_default();

        // A row that this scan has seen carries the scan's number.
        let mut page = Vec::new();
        let mut unseen = Vec::new();
        for _ in 0..PAGES_PER_STEP {
            ports.index.rows_after(checked_up_to, &mut page)?;
            let Some(last) = page.last() else { break };
            checked_up_to = last.entry.fid;
            let missed = page.iter().filter(|row| row.scan < scan.number);
            unseen.extend(missed.map(|row| Change::ReadAgain(row.entry.fid)));
            if unseen.len() >= Queue::Changes.batch_len() {
                break;
            }
        }

        // If the scan has not seen a file, the file was either deleted or moved during the scan. Only a
        // lookup on the MDT can show which.
        let transaction = self.refresh(&unseen, ports)?;
        scan.checked_up_to = Some(checked_up_to);

        let has_reached_end = page.is_empty();
        if has_reached_end {
            tracing::info!(scan = scan.number.0, entries = scan.entries, "the scan has finished");
            scan.ended = Some(ports.clock.now().into());
            scan.ended_uptime = self.uptime(ports);
            self.state.running_scan = None;
            self.state.completed_scan = Some(scan);
        } else {
            self.state.running_scan = Some(scan);
        }
        self.commit(ports, transaction)
    }
}
