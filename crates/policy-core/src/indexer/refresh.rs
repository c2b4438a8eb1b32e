//! Reads changed files again.

use std::collections::{BTreeMap, BTreeSet};

use super::deletions::{Recorder, Vanished, copy_state_from_changelog};
use super::rows::NewRows;
use super::{Indexer, Ports};
use crate::Fid;
use crate::deleted::CopyState;
use crate::file::{Entry, Row};
use crate::ports::{Change, Lookup, Queue, Result, Transaction};

impl Indexer {
    /// Looks up the changed files in Lustre, and returns the transaction that brings the index up to date.
    ///
    /// Files that no longer have a name become records of deleted files. A file that cannot be read is no
    /// error: the transaction queues it for a retry. The caller commits the transaction.
    pub(super) fn refresh(&mut self, changes: &[Change], ports: Ports<'_>) -> Result<Transaction> {
        let changes = sorted_by_file(changes);
        let changes_by_file: Vec<_> = changes.chunk_by(|one, other| one.fid() == other.fid()).collect();
        let fids: Vec<_> = changes_by_file.iter().map(|changes| changes[0].fid()).collect();
        let previous_rows = ports.index.rows(&fids)?;
        let lookups = look_up(&changes_by_file, &previous_rows, ports)?;
        let now = ports.clock.now().into();
        self.state.refreshed += fids.len() as u64;

        let mut transaction = Transaction::default();
        let mut rows = NewRows::new(self.state.scan_number(), now);
        let mut vanished = Vec::new();
        let mut lost_hard_links = Vec::new();
        let mut failed = Vec::new();
        for ((changes, lookup), row) in changes_by_file.into_iter().zip(lookups).zip(previous_rows) {
            let fid = changes[0].fid();

            // The old FID of a file that has moved to another MDT is gone, even if its lookup fails. Waiting
            // for a retry is unsafe, because the move could be taken for a deletion meanwhile.
            let has_moved = matches!(copy_state_from_changelog(changes), Some(CopyState::Migrated(_)));
            let lookup = if has_moved { lookup.or(Ok(Lookup::Gone)) } else { lookup };

            match lookup {
                Err(error) => failed.push((changes, error)),
                Ok(Lookup::Found(mut entry)) => {
                    // Lustre does not store the time of a restore. Without a new restore, `add` keeps the
                    // time from the old row.
                    entry.attributes.restored =
                        if changes.contains(&Change::Restored(fid)) { Some(now) } else { None };
                    rows.add(entry, row.as_ref());
                    // The file exists despite an unlink, so it has lost one of several names.
                    if changes.contains(&Change::Unlinked(fid)) {
                        lost_hard_links.push(Change::ReadAgain(fid));
                    }
                }
                // The files of Lustre and of coordinatool are not indexed.
                Ok(Lookup::Internal) => transaction.drop_rows.extend(row.map(|row| row.entry.fid)),
                Ok(Lookup::Gone | Lookup::Unlinked) => vanished.push(Vanished { fid, changes, row }),
            }
        }

        // Queue every reported file for the catalogs, even if its row is unchanged. Some changes, such as a
        // directory's new layout, do not appear in a row. Also queue the parents of deleted files, because a
        // deletion changes the times of the directory.
        if self.state.completed_scan.is_some() {
            let parents = vanished.iter().filter_map(|file| Some(file.row.as_ref()?.entry.parent));
            let changed: Vec<_> = fids.iter().copied().chain(parents).collect();
            rows.queue_for_catalogs(&changed, &mut transaction);
        }

        let reads_changelogs = !self.settings.mdts.is_empty();
        let recorder = Recorder { ports, now, uptime: self.uptime(ports), reads_changelogs };
        failed.extend(recorder.record_deletions(vanished, &mut transaction)?);
        rows.add_to(&mut transaction);
        // The path search records each deleted hard link, so that undelete can recreate it.
        transaction.enqueue(Queue::PathSearches, &lost_hard_links);

        // Failed files are retried from their own queue, so that they do not hold up the others.
        if let Some((_, error)) = failed.last() {
            self.state.last_error = Some(error.to_string());
        }
        let failed: Vec<Change> = failed.into_iter().flat_map(|(changes, _)| changes).copied().collect();
        transaction.enqueue(Queue::FailedChanges, &failed);
        Ok(transaction)
    }
}

/// Returns one lookup for each file. Most files that users or a purge delete need one request, or none.
fn look_up(
    files: &[&[Change]],
    rows: &[Option<Row>],
    ports: Ports<'_>,
) -> Result<Vec<Result<Lookup<Entry>>>> {
    let fids_where = |is_wanted: &dyn Fn(&[Change], &Option<Row>) -> bool| -> Vec<Fid> {
        let wanted = files.iter().zip(rows).filter(|(changes, row)| is_wanted(changes, row));
        wanted.map(|(changes, _)| changes[0].fid()).collect()
    };
    let is_deletion = |change: &Change| matches!(change, Change::LastLinkRemoved { .. });

    // A further unlink cannot bring back a file that is recorded as deleted. A new name has a change of its own.
    let unindexed = fids_where(&|changes, row| row.is_none() && changes.iter().all(is_deletion));
    let mut gone: BTreeSet<Fid> =
        ports.index.deleted(&unindexed)?.iter().flatten().map(|record| record.fid).collect();

    // The changelog alone is no proof, because an MDT can lose a deletion in a crash.
    let reported =
        fids_where(&|changes, _| changes.iter().any(is_deletion) && !gone.contains(&changes[0].fid()));
    let confirmed = reported.iter().zip(ports.file_system.lack_paths(&reported));
    gone.extend(confirmed.filter(|(_, lacks_path)| *lacks_path).map(|(fid, _)| *fid));

    let others = fids_where(&|changes, _| !gone.contains(&changes[0].fid()));
    let mut lookups: BTreeMap<_, _> = others.iter().zip(ports.file_system.look_up(&others)).collect();
    Ok(files.iter().map(|changes| lookups.remove(&changes[0].fid()).unwrap_or(Ok(Lookup::Gone))).collect())
}

/// Sorts the changes by FID, and adds one for the new FID of each migrated file.
fn sorted_by_file(changes: &[Change]) -> Vec<Change> {
    let successors = changes.iter().filter_map(|change| match change {
        Change::Migrated { new, .. } => Some(Change::ReadAgain(*new)),
        _ => None,
    });
    let mut sorted: Vec<_> = changes.iter().copied().chain(successors).collect();
    sorted.sort_unstable_by_key(|change| (change.fid(), *change));
    sorted.dedup();
    sorted
}
