//! The true history of deleted files. The engine's record of a deleted file is judged against it.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::deleted::{Accuracy, CopyState, Deleted, Evidence};
use coordinatool_policy_core::file::{Entry, Link};
use coordinatool_policy_core::ports::Transaction;
use coordinatool_policy_core::time::RecordTime;

use crate::file_system::Inode;
use crate::policy::files::EXCLUDED;
use crate::policy::scenario::EXCLUDED_DIRECTORY;
use crate::policy::site::Site;
use crate::policy::{Check, Exemption};

/// The actual state of a file at the moment when it was deleted. A file counts as deleted when it loses its
/// last name, or when a move to another MDT gives it a new FID.
#[derive(Debug)]
struct Deletion {
    inode: Inode,
    time: RecordTime,
    was_excluded: bool,
}

/// The actual history of the files, independent of the engine's records.
#[derive(Debug, Default)]
pub struct History {
    deletions: BTreeMap<Fid, Deletion>,
    /// The path of each name at the moment when it was unlinked.
    unlinks: BTreeMap<(Fid, RecordTime), Vec<u8>>,
    /// The unlinks after which the file had another name.
    unlinks_of_hard_links: BTreeSet<(Fid, RecordTime)>,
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
        inode.links().for_each(|link| self.record_lost_link(old, link));
        if inode.names.len() > 1 {
            self.hard_linked.insert(new);
        }
    }

    pub fn record_found_by_path(&mut self, entry: &Entry) {
        self.found_by_path.insert((entry.fid, entry.attributes.size, entry.attributes.mtime));
    }

    pub(super) fn last_state(&self, fid: Fid) -> Option<&Inode> {
        self.deletions.get(&fid).map(|deletion| &deletion.inode)
    }

    fn former_links(&self, fid: Fid) -> &[Link] {
        self.former_links.get(&fid).map_or(&[], Vec::as_slice)
    }
}

impl Site {
    pub(super) fn is_excluded(&self, link: &Link) -> bool {
        self.rules.excludes_directory && self.namespace.is_below(link, EXCLUDED)
    }

    /// Returns whether the engine's own record of a deleted file requires it to keep the copy. The checker
    /// uses this only to forbid a removal, never to excuse a copy that remains.
    pub(super) fn record_forbids_removal(&self, record: &Deleted) -> bool {
        let top = record.path.as_deref().and_then(|path| path.split(|byte| *byte == b'/').next());
        self.rules.excludes_directory
            && (record.attributes.links > 1 || top.is_none_or(|top| top == EXCLUDED_DIRECTORY.as_bytes()))
    }

    /// Records the path of `link` before it is unlinked. The next changelog record will describe that unlink.
    pub fn record_unlink(&mut self, fid: Fid, link: &Link) {
        let key = (fid, self.next_record_time());
        self.ledger.history.unlinks.insert(key, self.namespace.path(link));
        if self.namespace.inodes[&fid].names.len() > 1 {
            self.ledger.history.unlinks_of_hard_links.insert(key);
        }
    }

    /// Records the actual state of a file that is about to lose its last name `link`, or its FID.
    pub(super) fn record_last_state(&mut self, fid: Fid, link: &Link) {
        let deletion = Deletion {
            inode: self.namespace.inodes[&fid].clone(),
            time: self.next_record_time(),
            was_excluded: self.is_excluded(link),
        };
        self.ledger.history.deletions.insert(fid, deletion);
    }

    /// Compares a transaction's records of deleted files and hard links with the actual history of those
    /// files.
    pub(super) fn check_records(&mut self, transaction: &Transaction) {
        for record in transaction.add_deleted.iter().chain(&transaction.update_deleted) {
            if record.evidence != Evidence::PathProven {
                continue;
            }

            let fid = Fid { ver: 0, ..record.fid };
            let time = record.logged.unwrap_or_default().time;
            let path = self.ledger.history.unlinks.get(&(fid, time)).cloned();
            self.require(
                Check::RecordHasTruePath,
                path.is_some() && record.path == path && record.time == time.into(),
                format_args!(
                    "{fid} was deleted at {:?}, but has the record {record:?}",
                    path.as_deref().map(str::from_utf8)
                ),
            );

            // A remove rule judges a file by the path in its own record.
            let is_hard_link = self.ledger.history.unlinks_of_hard_links.contains(&(fid, time));
            self.require(
                Check::RecordHasTruePath,
                !is_hard_link || record.copy != CopyState::Kept || self.ledger.history.moved.contains(&fid),
                format_args!("the path of {fid} is not its last one in the record {record:?}"),
            );

            let stored = self.database.deleted.get(&record.fid);
            self.report.corrected_paths += u64::from(stored.is_some_and(|stored| stored.path != record.path));
            let is_unread = record.accuracy == Accuracy::NeverRead && record.copy == CopyState::Kept;
            self.report.unread_deletions += u64::from(is_unread);
        }
    }

    /// Returns the actual size of a deleted file. Returns zero if the engine never read the file, or read it
    /// only while it was empty.
    pub(super) fn knowable_size(&self, record: &Deleted) -> u64 {
        let history = &self.ledger.history;
        let was_empty = record.attributes.size == 0 && history.once_empty.contains(&record.fid);
        let size = history.last_state(record.fid).map_or(0, |inode| inode.attributes.size);
        if was_empty || record.accuracy == Accuracy::NeverRead {
            Exemption::SizeUnknownToEngine.count_if(size > 0);
            return 0;
        }
        size
    }

    /// Checks that a file whose copy is removed was not in the excluded directory when it was deleted.
    pub(super) fn check_last_path_is_not_excluded(&mut self, fid: Fid) {
        let Some(deletion) = self.ledger.history.deletions.get(&fid) else { return };
        self.require(
            Check::RemovedFileWasNotExcluded,
            !deletion.was_excluded,
            format_args!("the copy of {fid} is removed, but the file was excluded"),
        );
    }

    /// Returns why the copy of a deleted file may stay in the archive. A reason in the engine's record counts
    /// only if the true history confirms it.
    pub(super) fn reason_to_keep(&self, record: &Deleted) -> Option<KeepReason> {
        let history = &self.ledger.history;
        let deletion = history.deletions.get(&record.fid)?;
        if deletion.was_excluded {
            return Some(KeepReason::Excluded);
        }

        if self.rules.excludes_directory
            && record.attributes.links > 1
            && history.hard_linked.contains(&record.fid)
        {
            return Some(KeepReason::HardLinks);
        }

        // The file may have moved to another MDT. Without a changelog record, the engine can detect such a
        // move only by finding an identical file at the same path.
        if let CopyState::Migrated(new) = record.copy {
            let look_alike = (new, deletion.inode.attributes.size, record.attributes.mtime);
            if history.moved.contains(&record.fid) || history.found_by_path.contains(&look_alike) {
                return Some(KeepReason::MdtMove);
            }
        }

        let needs_records = self.rules.excludes_directory || self.rules.migrate_hsm_allowed;
        let may_lack_records = self
            .logs
            .iter()
            .any(|log| log.was_disturbed || log.started.is_none_or(|started| started > deletion.time));
        if needs_records
            && (self.scenario.scan_only || may_lack_records)
            && record.evidence != Evidence::PathProven
        {
            return Some(KeepReason::MissingRecords);
        }

        let name = record.path.as_deref()?.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
        if name.starts_with(b".") && history.former_links(record.fid).iter().any(|link| link.name == name) {
            return Some(KeepReason::HiddenName);
        }
        None
    }
}

/// Why the copy of a deleted file may stay in the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeepReason {
    Excluded,
    /// The file had several hard links, and one of the other links may have been in the excluded directory.
    HardLinks,
    /// The file has moved to another MDT, or appears to.
    MdtMove,
    /// The changelogs cannot prove that the file was deleted, or which path it had at that time.
    MissingRecords,
    /// The last name of the file was the hidden temporary name that undelete uses.
    HiddenName,
}
