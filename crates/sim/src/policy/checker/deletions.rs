//! The true history of deleted files. The engine's record of a deleted file is judged against it.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::ports::Transaction;
use coordinatool_policy_core::time::Timestamp;

use crate::policy::Check;
use crate::policy::namespace::{EXCLUDED, Inode, Link};
use crate::policy::scenario::EXCLUDED_DIRECTORY;
use crate::policy::site::Site;

/// A violation that a known bug of the engine causes. It is counted in the report and does not fail the run.
///
/// All kinds have one cause: the engine ignores the names in changelog records, and takes the path of a deleted
/// file from rows that a rename has outdated. Remove them when that is fixed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KnownFailure {
    /// The copy of an excluded file is removed. The index had another name of the file than its last one.
    RemovedAfterFileMove,
    /// The copy of an excluded file is removed. The index had a directory above it at an earlier or later place.
    RemovedAfterDirectoryMove,
    /// The copy of a file that was not excluded is kept, because its outdated path is excluded.
    KeptForOutdatedPath,
}

/// The part of a deleted file's path that the index had at a place where it truly was at another time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OutdatedPart {
    File,
    Directory,
}

/// The truth about a file at the moment when it lost its last name, or its FID in a move to another MDT.
#[derive(Debug)]
struct Deletion {
    /// The file and each directory above it up to the root, with their names.
    chain: Vec<(Fid, Link)>,
    path: Vec<u8>,
    size: u64,
    was_excluded: bool,
    /// Set if the index disagreed with `chain` at some time between the deletion and the commit of its record.
    outdated: Option<OutdatedPart>,
    /// A directory in `chain` had no row when the record was committed.
    has_unindexed_directory: bool,
}

/// What has truly happened to the files.
#[derive(Debug, Default)]
pub struct History {
    deletions: BTreeMap<Fid, Deletion>,
    /// The deletions for which the engine has not committed a record yet.
    unrecorded: BTreeSet<Fid>,
    /// The names that each file or directory has lost.
    former_links: BTreeMap<Fid, Vec<Link>>,
    /// The files that had several names at the same time.
    hard_linked: BTreeSet<Fid>,
    /// The files that were empty before they received their data.
    once_empty: BTreeSet<Fid>,
    /// The old FIDs of the files that have moved to another MDT.
    moved: BTreeSet<Fid>,
    /// The FID, size and mtime of each file that the engine has found by its path.
    found_by_path: BTreeSet<(Fid, u64, Timestamp)>,
}

impl History {
    pub fn record_lost_link(&mut self, fid: Fid, link: &Link) {
        self.former_links.entry(fid).or_default().push(link.clone());
    }

    pub fn record_hard_link(&mut self, fid: Fid) {
        self.hard_linked.insert(fid);
    }

    pub fn record_first_data(&mut self, fid: Fid) {
        self.once_empty.insert(fid);
    }

    pub fn record_mdt_move(&mut self, old: Fid, new: Fid, inode: &Inode) {
        self.moved.insert(old);
        inode.links.iter().for_each(|link| self.record_lost_link(old, link));
        if inode.links.len() > 1 {
            self.hard_linked.insert(new);
        }
    }

    pub fn record_found_by_path(&mut self, fid: Fid, inode: &Inode) {
        self.found_by_path.insert((fid, inode.attributes.size, inode.attributes.mtime));
    }

    fn former_links(&self, fid: Fid) -> &[Link] {
        self.former_links.get(&fid).map_or(&[], Vec::as_slice)
    }
}

fn is_excluded_path(path: &[u8]) -> bool {
    path.split(|byte| *byte == b'/').next() == Some(EXCLUDED_DIRECTORY.as_bytes())
}

/// Returns whether the engine must keep a copy according to its own record. This never excuses anything.
pub(super) fn record_forbids_removal(record: &Deleted) -> bool {
    record.attributes.links > 1 || record.path.as_deref().is_none_or(is_excluded_path)
}

impl Site {
    /// Records the truth about a file that is about to lose `link`, its last name, or to lose its FID.
    pub(super) fn record_last_path(&mut self, fid: Fid, link: &Link) {
        let mut chain = vec![(fid, link.clone())];
        let mut directory = link.parent;
        while !directory.is_zero() {
            let link = self.namespace.inodes[&directory].links[0].clone();
            let parent = link.parent;
            chain.push((directory, link));
            directory = parent;
        }

        // After an MDT has lost a deletion, the record of that deletion can stand for the next one too.
        let mut outdated = None;
        if let Some(earlier) = self.ledger.history.deletions.get(&fid) {
            outdated = earlier.outdated;
            for (part, link) in &earlier.chain {
                outdated = outdated.or(self.outdated_part(&chain, *part, link));
            }
        }

        for (part, _) in &chain {
            if let Some(row) = self.database.rows.get(part) {
                let indexed = Link { parent: row.entry.parent, name: row.entry.name.clone() };
                outdated = outdated.or(self.outdated_part(&chain, *part, &indexed));
            }
        }

        let history = &mut self.ledger.history;
        let deletion = Deletion {
            chain,
            path: self.namespace.path(link),
            size: self.namespace.inodes[&fid].attributes.size,
            was_excluded: self.namespace.is_below(link, EXCLUDED),
            outdated,
            has_unindexed_directory: history
                .deletions
                .get(&fid)
                .is_some_and(|earlier| earlier.has_unindexed_directory),
        };
        history.deletions.insert(fid, deletion);
        history.unrecorded.insert(fid);
    }

    /// Returns the part of a deleted file's path that is outdated if the index has `fid` under the name `indexed`.
    fn outdated_part(&self, chain: &[(Fid, Link)], fid: Fid, indexed: &Link) -> Option<OutdatedPart> {
        let position = chain.iter().position(|(part, link)| *part == fid && link != indexed)?;

        // A name that the file never had is an invention of the engine, which no rename explains.
        let is_true_now = self.namespace.inodes.get(&fid).is_some_and(|inode| inode.links.contains(indexed));
        if !is_true_now && !self.ledger.history.former_links(fid).contains(indexed) {
            return None;
        }

        Some(if position == 0 { OutdatedPart::File } else { OutdatedPart::Directory })
    }

    /// Compares a transaction with the true paths of the files whose deletion is not recorded yet.
    pub(super) fn observe_paths(&mut self, transaction: &Transaction) {
        for record in &transaction.add_deleted {
            let history = &mut self.ledger.history;
            history.unrecorded.remove(&record.fid);
            if let Some(deletion) = history.deletions.get_mut(&record.fid) {
                let mut directories = deletion.chain[1..].iter();
                deletion.has_unindexed_directory |=
                    !directories.all(|(directory, _)| self.database.rows.contains_key(directory));
            }
        }

        let mut found = Vec::new();
        for row in &transaction.put_rows {
            let indexed = Link { parent: row.entry.parent, name: row.entry.name.clone() };
            for fid in &self.ledger.history.unrecorded {
                let chain = &self.ledger.history.deletions[fid].chain;
                found.extend(self.outdated_part(chain, row.entry.fid, &indexed).map(|part| (*fid, part)));
            }
        }
        for (fid, part) in found {
            if let Some(deletion) = self.ledger.history.deletions.get_mut(&fid) {
                deletion.outdated.get_or_insert(part);
            }
        }
    }

    /// Returns the path under which the engine could know a deleted file: the true one, unless the index lagged.
    pub(super) fn knowable_path<'a>(&'a self, record: &'a Deleted) -> Option<&'a [u8]> {
        let deletion = self.ledger.history.deletions.get(&record.fid)?;
        if deletion.outdated.is_some() || deletion.has_unindexed_directory {
            record.path.as_deref()
        } else {
            Some(&deletion.path)
        }
    }

    /// Returns the true size of a deleted file, or zero if the engine last saw it while it was truly empty.
    pub(super) fn knowable_size(&self, record: &Deleted) -> u64 {
        let history = &self.ledger.history;
        if record.attributes.size == 0 && history.once_empty.contains(&record.fid) {
            return 0;
        }
        history.deletions.get(&record.fid).map_or(0, |deletion| deletion.size)
    }

    /// Checks that a file whose copy is removed was not in the excluded directory when it was deleted.
    pub(super) fn check_last_path_is_not_excluded(&mut self, fid: Fid) {
        let Some(deletion) = self.ledger.history.deletions.get(&fid) else { return };
        let was_excluded = deletion.was_excluded;

        match deletion.outdated {
            // Without a changelog, nothing tells the engine about a move between two scans.
            Some(_) if was_excluded && self.scenario.scan_only => self.report.unscanned_moves += 1,
            Some(OutdatedPart::File) if was_excluded => {
                self.count_known_failure(KnownFailure::RemovedAfterFileMove, fid)
            }
            Some(OutdatedPart::Directory) if was_excluded => {
                self.count_known_failure(KnownFailure::RemovedAfterDirectoryMove, fid)
            }
            _ => self.require(
                Check::RemovedFileWasNotExcluded,
                !was_excluded,
                format_args!("the copy of {fid} is removed, but the file was excluded"),
            ),
        }
    }

    pub(super) fn count_known_failure(&mut self, kind: KnownFailure, fid: Fid) {
        self.note(format_args!("known failure: {kind:?} for {fid}"));
        self.report.known_failures[kind as usize] += 1;
    }

    /// Returns why the copy of a deleted file may stay in the archive. A reason in the engine's record counts only
    /// if the true history confirms it.
    pub(super) fn reason_to_keep(&self, record: &Deleted) -> Option<KeepReason> {
        let history = &self.ledger.history;
        let deletion = history.deletions.get(&record.fid)?;
        if deletion.was_excluded {
            return Some(KeepReason::Excluded);
        }

        if record.attributes.links > 1 && history.hard_linked.contains(&record.fid) {
            return Some(KeepReason::HardLinks);
        }

        // Without a changelog record, an identical file at the same path is the only sign of a move.
        if let CopyState::Migrated(new) = record.copy {
            let look_alike = (new, deletion.size, record.attributes.mtime);
            if history.moved.contains(&record.fid) || history.found_by_path.contains(&look_alike) {
                return Some(KeepReason::MdtMove);
            }
        }

        let Some(path) = &record.path else {
            let has_lagged = deletion.outdated.is_some() || deletion.has_unindexed_directory;
            return has_lagged.then_some(KeepReason::UnknownPath);
        };

        let name = path.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        if name.starts_with(b".") && history.former_links(record.fid).iter().any(|link| link.name == name) {
            return Some(KeepReason::HiddenName);
        }

        if is_excluded_path(path) && deletion.outdated.is_some() {
            return Some(KeepReason::OutdatedPath);
        }
        None
    }
}

/// Why the copy of a deleted file may stay in the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeepReason {
    Excluded,
    /// The index has only one name of each file, and another one may have been excluded.
    HardLinks,
    /// The file has moved to another MDT, or appears to.
    MdtMove,
    UnknownPath,
    /// The last known name is the hidden one that undelete uses.
    HiddenName,
    /// See [`KnownFailure::KeptForOutdatedPath`].
    OutdatedPath,
}
