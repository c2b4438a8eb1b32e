//! Gives the records of deleted files their final paths, and records deleted hard links.
//!
//! A directory can be renamed at any moment, and the record of that rename arrives later, possibly from
//! another MDT. Each group of files therefore takes two passes. The first looks up the present places of the
//! directories. The second runs when all changelogs have been read beyond those lookups, so that every
//! earlier rename is known. If such a rename changes a path, the file takes both passes again.
//!
//! A *group* is the files that take the two passes together. A *record* is the index's entry for a deleted
//! file, and its *evidence* is what the changelogs prove about the deletion and the path. A *former name* is
//! one that a file or directory has lost through an unlink or a rename. A changelog has a *gap* where its
//! records may be missing.

use std::collections::BTreeSet;

use coordinatool_policy_api::time::Uptime;

use super::former_names::FormerNames;
use super::last_path::{Changelogs, Directories, LastPath, Resolution, Resolver};
use super::{Indexer, Ports};
use crate::deleted::{Accuracy, CopyState, Deleted, Evidence, other_name_key};
use crate::documents::Cursors;
use crate::file::{Link, Row};
use crate::ports::{BatchId, Change, FormerName, NameLoss, Queue, Result, Transaction};
use crate::{Fid, undelete};

/// The number of files that take the two passes together. Such a group takes a few seconds whatever its size,
/// so this number limits the sustained rate of deletions.
const GROUP_FILES: usize = 65_536;

/// A group of files that has had its first pass, and waits for the second. The files stay in the queue, so a
/// new indexer starts with the first pass again.
#[derive(Debug)]
pub(super) struct PathSearch {
    batches: Vec<BatchId>,
    fids: Vec<Fid>,
    directories: Directories,
    names: FormerNames,
    /// When the last lookup had ended.
    lookups_ended: Uptime,
    /// When this group is finished, all files that were deleted before this time have their final paths.
    covers_deletions_until: Uptime,
}

impl PathSearch {
    /// Returns whether every changelog has been read beyond the lookups of the first pass.
    fn is_ready_for_second_pass(&self, cursors: &Cursors) -> bool {
        cursors.are_read_beyond(self.lookups_ended)
    }
}

/// The inputs of the second pass.
struct SecondPass<'a> {
    resolver: Resolver<'a>,
    cursors: &'a Cursors,
    ports: Ports<'a>,
}

/// The result of the second pass for one file. With any result other than `Finished`, both passes are
/// repeated for the file.
enum SearchResult {
    Finished,
    /// The path depends on a changelog record that the first pass did not have.
    NeedsNewLookups,
    UnreadableDirectory,
}

impl Indexer {
    pub(super) fn advance_path_search(&mut self, cursors: &Cursors, ports: Ports<'_>) -> Result<()> {
        if let Some(group) = self.path_search.take_if(|group| group.is_ready_for_second_pass(cursors)) {
            self.finish_group(&group, cursors, ports)?;
        }
        if self.path_search.is_none() {
            self.path_search = self.start_group(ports)?;
        }
        Ok(())
    }

    /// Takes the next files from the queue, without removing them, and runs the first pass for them. Returns
    /// `None` if the queue is empty. In that case, all deleted files in the index have their final paths.
    fn start_group(&mut self, ports: Ports<'_>) -> Result<Option<PathSearch>> {
        let batches = ports.index.peek(Queue::PathSearches, GROUP_FILES)?;
        let mut fids: Vec<Fid> =
            batches.iter().flat_map(|batch| &batch.changes).map(|change| change.fid()).collect();
        if fids.is_empty() {
            self.state.paths_final_until = self.state.changes_applied_until;
            return Ok(None);
        }

        // If the group has reached `GROUP_FILES`, the queue can hold further deletions, so
        // `paths_final_until` must not advance.
        let covers_deletions_until = if fids.len() < GROUP_FILES {
            self.state.changes_applied_until
        } else {
            self.state.paths_final_until
        };
        fids.sort_unstable();
        fids.dedup();

        let mut names = FormerNames::default();
        let directories = self.look_up_directories(&fids, &mut names, ports)?;
        let batches = batches.iter().map(|batch| batch.id).collect();
        Ok(Some(PathSearch {
            batches,
            fids,
            directories,
            names,
            lookups_ended: self.uptime(ports),
            covers_deletions_until,
        }))
    }

    /// The first pass: looks up all directories above the unlinked names of `fids`, one level at a time. Also
    /// loads the former names of the files and of these directories into `names`.
    fn look_up_directories(
        &mut self,
        fids: &[Fid],
        names: &mut FormerNames,
        ports: Ports<'_>,
    ) -> Result<Directories> {
        names.load(fids, ports.index)?;
        let all_names = fids.iter().flat_map(|fid| names.of(*fid));
        let mut unresolved: Vec<_> =
            all_names.filter(|name| name.lost.cause.may_be_deletion()).cloned().collect();

        let mut directories = Directories::default();
        while !unresolved.is_empty() {
            // Follow each path as far as the known directories allow, and collect its first unknown
            // directory. This is the first pass, so `names` and `first_pass_names` are the same.
            let resolver =
                Resolver { names, first_pass_names: names, directories: &directories, index: ports.index };
            let mut needed = BTreeSet::new();
            for unlink in std::mem::take(&mut unresolved) {
                if let Resolution::NeedsLookup(directory) = resolver.resolve(&unlink)? {
                    needed.insert(directory);
                    unresolved.push(unlink);
                }
            }

            // Look these directories up in Lustre. A failed lookup is stored too, so that this loop does not
            // repeat it.
            let needed = Vec::from_iter(needed);
            for (fid, result) in needed.iter().zip(ports.file_system.look_up_directories(&needed)) {
                if let Err(error) = &result {
                    self.state.last_error = Some(error.to_string());
                }
                directories.insert(*fid, result.ok());
            }
            names.load(&needed, ports.index)?;
        }
        Ok(directories)
    }

    /// The second pass for a group: gives its records their final paths, removes its batches from the queue,
    /// and commits. Files that need both passes again are queued anew. The readers must have read all
    /// changelog records that were written before the lookups of the first pass ended.
    fn finish_group(&mut self, group: &PathSearch, cursors: &Cursors, ports: Ports<'_>) -> Result<()> {
        // Load the former names again. The readers have since added the renames that preceded the lookups.
        let mut names = FormerNames::default();
        let all_fids: Vec<Fid> = group.fids.iter().chain(group.directories.keys()).copied().collect();
        names.load(&all_fids, ports.index)?;
        let resolver = Resolver {
            names: &names,
            first_pass_names: &group.names,
            directories: &group.directories,
            index: ports.index,
        };
        let pass = SecondPass { resolver, cursors, ports };

        let mut transaction = Transaction { pop: group.batches.clone(), ..Transaction::default() };
        let mut to_repeat = Vec::new();
        // Undelete waits until all files that were deleted before its start have their final paths.
        let mut paths_final_until = group.covers_deletions_until;
        for (fid, record) in group.fids.iter().zip(ports.index.deleted(&group.fids)?) {
            match self.finish_file(*fid, record, &pass, &mut transaction)? {
                SearchResult::Finished => continue,
                // This file has no final path yet, so `paths_final_until` must not advance.
                SearchResult::NeedsNewLookups => paths_final_until = self.state.paths_final_until,
                // `paths_final_until` advances despite this file, because an unreadable directory must not
                // keep every undelete waiting.
                SearchResult::UnreadableDirectory => {
                    self.state.last_unreadable_directory = Some(self.uptime(ports))
                }
            }
            to_repeat.push(Change::ReadAgain(*fid));
        }

        transaction.enqueue(Queue::PathSearches, &to_repeat);
        self.state.paths_final_until = paths_final_until;
        self.commit(ports, transaction)
    }

    /// The second pass for one file: gives each of its deleted hard links a record, and sets the path in its
    /// own record. `record` is `None` if the file still has other names.
    ///
    /// Any result other than `Finished` means that the caller must queue the file again.
    fn finish_file(
        &self,
        fid: Fid,
        record: Option<Deleted>,
        pass: &SecondPass<'_>,
        transaction: &mut Transaction,
    ) -> Result<SearchResult> {
        // The file may be in this group because of a hard link, and have been deleted after the first pass.
        // The changelog record of its last unlink may then be unread, and the hard link would pass for its
        // last name.
        if let Some(record) = &record
            && record.evidence == Evidence::Pending
            && !pass.cursors.are_read_beyond(record.uptime)
        {
            return Ok(SearchResult::NeedsNewLookups);
        }

        // The last name that a deleted file has lost becomes the path in the file's own record. Each other
        // lost name may have been a hard link.
        let lost_names = pass.resolver.names.of(fid);
        let (last_name, earlier_names) = match (&record, lost_names.split_last()) {
            (Some(_), Some((last, earlier))) => (Some(last), earlier),
            _ => (None, lost_names),
        };

        // If the first pass did not know the last unlink, that unlink may have happened after the directories
        // were looked up.
        let first_pass_names = pass.resolver.first_pass_names.of(fid);
        if last_name.is_some() && last_name != first_pass_names.last() {
            return Ok(SearchResult::NeedsNewLookups);
        }

        // Leave out a hard link whose unlink the first pass did not know. That unlink has queued the file for
        // another search.
        let mut hard_links = Vec::new();
        for unlink in
            earlier_names.iter().filter(|name| is_hard_link(name) && is_among(name, first_pass_names))
        {
            match pass.resolver.resolve(unlink)? {
                Resolution::Found(path) => hard_links.push((unlink, path)),
                Resolution::NeedsLookup(_) => return Ok(SearchResult::NeedsNewLookups),
                Resolution::Unreadable => return Ok(SearchResult::UnreadableDirectory),
                // Undelete has no path at which it could recreate this link.
                Resolution::Unknown | Resolution::Internal => {}
            }
        }
        self.record_hard_links(fid, record.as_ref(), hard_links, pass, transaction)?;

        match record {
            Some(record) if record.evidence == Evidence::Pending => {
                self.finish_record(record, last_name, pass, transaction)
            }
            _ => Ok(SearchResult::Finished),
        }
    }

    /// Gives the record of a deleted file its final path and evidence.
    ///
    /// The change goes into `transaction`. Any result other than `Finished` leaves the record as it is, and
    /// the caller must queue the file again.
    fn finish_record(
        &self,
        mut record: Deleted,
        last_name: Option<&FormerName>,
        pass: &SecondPass<'_>,
        transaction: &mut Transaction,
    ) -> Result<SearchResult> {
        // Without a changelog record of the unlink, nothing proves that the file was deleted and not moved to
        // another MDT.
        record.evidence = Evidence::Unproven;

        // An unlink without the last-link flag is the deletion only if the file was found gone after it. The
        // file may have returned in a crash of its MDT, and have lost only a hard link since. If it is gone,
        // the queued change of that unlink starts another search.
        let is_deletion = |name: &&FormerName| match name.lost.cause {
            NameLoss::Unlinked => record.logged == Some(name.until),
            cause => cause.may_be_deletion(),
        };

        if let Some(unlink) = last_name.filter(is_deletion) {
            match pass.resolver.resolve(unlink)? {
                Resolution::Found(path) => {
                    self.set_path_and_evidence(&mut record, unlink, Some(path), pass.cursors)
                }
                Resolution::Unknown => self.set_path_and_evidence(&mut record, unlink, None, pass.cursors),
                Resolution::NeedsLookup(_) => return Ok(SearchResult::NeedsNewLookups),
                Resolution::Unreadable => return Ok(SearchResult::UnreadableDirectory),
                // The file belonged to Lustre or coordinatool. Its record is deleted, unless the file has an
                // archive copy.
                Resolution::Internal => transaction.expire_deleted.push(record.fid),
            }
        }
        transaction.update_deleted.push(record);
        Ok(SearchResult::Finished)
    }

    /// Sets the time of the deletion from `unlink`, and the path if it was found. Also sets `evidence`: the
    /// deletion and the path each count as proven only if the changelogs on which they depend have no gap
    /// since the unlink, and the former names from that time are still stored.
    fn set_path_and_evidence(
        &self,
        record: &mut Deleted,
        unlink: &FormerName,
        path: Option<LastPath>,
        cursors: &Cursors,
    ) {
        let time = unlink.until.time;
        record.logged = Some(unlink.until);
        record.time = time.into();

        let deletion_depends_on = match unlink.lost.cause {
            // This unlink lacks the last-link flag, so any MDT could have logged the removal of a further
            // name.
            NameLoss::Unlinked => Changelogs::All,
            // A crash of the MDT can undo a deletion, so the MDT's changelog must have no gap after the
            // unlink.
            _ => Changelogs::Of(BTreeSet::from([unlink.mdt])),
        };

        // Former names from before `names_kept_since` have been deleted from the index, which is as bad as a
        // gap.
        let is_proven =
            |logs: &Changelogs| time >= self.state.names_kept_since && logs.have_no_gap_since(time, cursors);
        record.evidence = if !is_proven(&deletion_depends_on) {
            Evidence::Unproven
        } else if path.as_ref().is_some_and(|path| is_proven(&path.depends_on)) {
            Evidence::PathProven
        } else {
            Evidence::DeletionProven
        };

        if let Some(LastPath { parent, path, .. }) = path {
            record.parent = parent;
            record.path = Some(path);
        }
    }

    /// Gives each deleted hard link of `fid` its own record, so that undelete can recreate it.
    fn record_hard_links(
        &self,
        fid: Fid,
        record: Option<&Deleted>,
        mut hard_links: Vec<(&FormerName, LastPath)>,
        pass: &SecondPass<'_>,
        transaction: &mut Transaction,
    ) -> Result<()> {
        if hard_links.is_empty() {
            return Ok(());
        }

        // The records of the hard links get the attributes of the file. The file may already be deleted, may
        // still exist, or may be unknown to the index.
        let file = match record {
            Some(record) => record.clone(),
            None => match pass.ports.index.row(fid)? {
                Some(Row { entry, .. }) => {
                    // A file that has returned from the quarantine has its lost name again.
                    let present = Link { parent: entry.parent, name: entry.name };
                    hard_links.retain(|(unlink, _)| unlink.lost.link != present);
                    Deleted { attributes: entry.attributes, ..Deleted::default() }
                }
                None => Deleted { accuracy: Accuracy::NeverRead, ..Deleted::default() },
            },
        };

        for (unlink, path) in hard_links {
            // Records are stored by FID, so each hard link gets an artificial FID.
            let mut link_record = Deleted {
                fid: other_name_key(fid, unlink.until),
                uptime: self.uptime(pass.ports),
                copy: CopyState::HardLinkOf(fid),
                ..file.clone()
            };
            self.set_path_and_evidence(&mut link_record, unlink, Some(path), pass.cursors);
            transaction.add_deleted.push(link_record);
        }
        Ok(())
    }
}

/// Returns whether `name` was a hard link that a user has deleted. The hidden names of undelete do not count:
/// undelete links each file to its real name, and then unlinks the hidden name.
fn is_hard_link(name: &FormerName) -> bool {
    name.lost.cause == NameLoss::Unlinked && !undelete::is_hidden_name(&name.lost.link.name)
}

/// `names` must be in the order of their changelog records.
fn is_among(name: &FormerName, names: &[FormerName]) -> bool {
    names.binary_search_by_key(&name.until.order(), |known| known.until.order()).is_ok()
}
