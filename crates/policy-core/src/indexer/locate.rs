//! Gives the records of deleted files their final paths, and records deleted hard links.
//!
//! A directory can be renamed at any moment, and the record of that rename arrives later, possibly from
//! another MDT. Each group of files therefore takes two passes. The first looks up the present places of the
//! directories. The second runs when all changelogs have been read beyond those lookups, so that every
//! earlier rename is known. If such a rename changes a path, the file takes both passes again.

use std::collections::BTreeSet;

use super::former_names::FormerNames;
use super::last_path::{Changelogs, Directories, LastPath, Resolution, Resolver};
use super::{Indexer, Ports};
use crate::deleted::{Accuracy, CopyState, Deleted, Evidence, other_name_key};
use crate::documents::Cursors;
use crate::ports::{BatchId, Change, FormerName, NameLoss, Queue, Result, Transaction};
use crate::time::Uptime;
use crate::{Fid, undelete};

/// A group takes a few seconds whatever its size, so this number limits the sustained rate of deletions.
const GROUP_FILES: usize = 65_536;

/// Files between the two passes. They stay in the queue, so a new indexer starts with the first pass again.
#[derive(Debug)]
pub(super) struct Group {
    batches: Vec<BatchId>,
    fids: Vec<Fid>,
    directories: Directories,
    names: FormerNames,
    /// When the last lookup had ended.
    looked_up: Uptime,
    /// The value that `IndexerState::located` reaches when this group is finished.
    completes: Uptime,
}

impl Group {
    /// Returns whether every changelog has been read beyond the lookups of the first pass.
    fn is_ready_for_second_pass(&self, cursors: &Cursors) -> bool {
        cursors.0.values().all(|cursor| cursor.confirmed > self.looked_up)
    }
}

/// The inputs of the second pass.
struct Pass<'a> {
    resolver: Resolver<'a>,
    cursors: &'a Cursors,
    ports: Ports<'a>,
}

/// Why a file must go through both passes again.
enum Retry {
    /// The path depends on a record that the first pass did not have.
    NewRecord,
    UnreadableDirectory,
}

impl Indexer {
    pub(super) fn locate(&mut self, cursors: &Cursors, ports: Ports<'_>) -> Result<()> {
        if let Some(group) = self.locating.take_if(|group| group.is_ready_for_second_pass(cursors)) {
            self.finish_group(&group, cursors, ports)?;
        }
        if self.locating.is_none() {
            self.locating = self.start_group(ports)?;
        }
        Ok(())
    }

    fn start_group(&mut self, ports: Ports<'_>) -> Result<Option<Group>> {
        let batches = ports.index.peek(Queue::Unlinked, GROUP_FILES)?;
        let mut fids: Vec<Fid> =
            batches.iter().flat_map(|batch| &batch.changes).map(|change| change.fid()).collect();
        if fids.is_empty() {
            self.state.located = self.state.settled;
            return Ok(None);
        }

        // After a full group, the queue can have further deletions, so `located` must not advance.
        let completes = if fids.len() < GROUP_FILES { self.state.settled } else { self.state.located };
        fids.sort_unstable();
        fids.dedup();

        let mut names = FormerNames::default();
        let directories = self.look_up_directories(&fids, &mut names, ports)?;
        let batches = batches.iter().map(|batch| batch.id).collect();
        Ok(Some(Group { batches, fids, directories, names, looked_up: self.uptime(ports), completes }))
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
            // Follow each path as far as the known directories allow, and collect the first unknown one of
            // each.
            let resolver =
                Resolver { names, first_pass_names: names, directories: &directories, index: ports.index };
            let mut needed = BTreeSet::new();
            for unlink in std::mem::take(&mut unresolved) {
                if let Resolution::Needs(directory) = resolver.resolve(&unlink)? {
                    needed.insert(directory);
                    unresolved.push(unlink);
                }
            }

            // A failed lookup is stored too, so that this loop does not repeat it.
            let needed = Vec::from_iter(needed);
            for (fid, result) in needed.iter().zip(ports.file_system.locate(&needed)) {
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
    /// and commits. Files that need both passes again are queued anew. The changelogs must have been read
    /// beyond the lookups of the first pass.
    fn finish_group(&mut self, group: &Group, cursors: &Cursors, ports: Ports<'_>) -> Result<()> {
        let mut names = FormerNames::default();
        let all_fids: Vec<Fid> = group.fids.iter().chain(group.directories.keys()).copied().collect();
        names.load(&all_fids, ports.index)?;
        let resolver = Resolver {
            names: &names,
            first_pass_names: &group.names,
            directories: &group.directories,
            index: ports.index,
        };
        let pass = Pass { resolver, cursors, ports };

        let mut transaction = Transaction { pop: group.batches.clone(), ..Transaction::default() };
        let mut again = Vec::new();
        // `completes` and `located` are points in the engine's uptime: all files that were deleted before
        // `located` have their final paths. `completes` is the value that `located` gets below.
        let mut completes = group.completes;
        for (fid, record) in group.fids.iter().zip(ports.index.deleted(&group.fids)?) {
            let Some(retry) = self.finish_file(*fid, record, &pass, &mut transaction)? else { continue };
            again.push(Change::Touched(*fid));
            match retry {
                // This file has no final path yet, so `located` stays where it is.
                Retry::NewRecord => completes = self.state.located,
                // An unreadable directory must not keep every undelete waiting.
                Retry::UnreadableDirectory => self.state.last_unreadable_directory = Some(self.uptime(ports)),
            }
        }

        transaction.enqueue(Queue::Unlinked, &again);
        self.state.located = completes;
        self.commit(ports, transaction)
    }

    /// The second pass for one file: records its deleted hard links, and completes its own record. `record`
    /// is `None` if the file still has other names.
    ///
    /// Returns `None` if the file is finished, or else why it must take both passes again.
    fn finish_file(
        &self,
        fid: Fid,
        record: Option<Deleted>,
        pass: &Pass<'_>,
        transaction: &mut Transaction,
    ) -> Result<Option<Retry>> {
        // The last name of a deleted file belongs to its record. All other lost names can be hard links.
        let names = pass.resolver.names.of(fid);
        let (last, earlier) = match (&record, names.split_last()) {
            (Some(_), Some((last, earlier))) => (Some(last), earlier),
            _ => (None, names),
        };

        // An unlink that the first pass did not have can be later than its lookups. For a hard link, that
        // unlink has queued the file again.
        let confirmed = pass.resolver.first_pass_names.of(fid);
        if last.is_some() && last != confirmed.last() {
            return Ok(Some(Retry::NewRecord));
        }

        let mut other_names = Vec::new();
        for unlink in earlier.iter().filter(|name| is_hard_link(name) && is_among(name, confirmed)) {
            match pass.resolver.resolve(unlink)? {
                Resolution::Found(path) => other_names.push((unlink, path)),
                Resolution::Needs(_) => return Ok(Some(Retry::NewRecord)),
                Resolution::Unreadable => return Ok(Some(Retry::UnreadableDirectory)),
                Resolution::Unknown | Resolution::Internal => {}
            }
        }
        self.record_other_names(fid, record.as_ref(), other_names, pass, transaction)?;

        // Without a record of the unlink, nothing proves that the file was deleted and not moved to another
        // MDT.
        let Some(mut record) = record.filter(|record| record.evidence == Evidence::Pending) else {
            return Ok(None);
        };
        // This stays unless `complete_record` finds better evidence.
        record.evidence = Evidence::Missing;
        if let Some(unlink) = last.filter(|last| last.lost.cause.may_be_deletion()) {
            match pass.resolver.resolve(unlink)? {
                Resolution::Found(path) => {
                    self.complete_record(&mut record, unlink, Some(path), pass.cursors)
                }
                Resolution::Unknown => self.complete_record(&mut record, unlink, None, pass.cursors),
                Resolution::Needs(_) => return Ok(Some(Retry::NewRecord)),
                Resolution::Unreadable => return Ok(Some(Retry::UnreadableDirectory)),
                Resolution::Internal => transaction.expire_deleted.push(fid),
            }
        }
        transaction.update_deleted.push(record);
        Ok(None)
    }

    /// Sets the time of the deletion from `unlink`, and the path if it was found. Also sets `evidence`: the
    /// deletion and the path each count as proven only if the changelogs on which they depend have no gap
    /// since the unlink, and the former names from that time are still stored.
    fn complete_record(
        &self,
        record: &mut Deleted,
        unlink: &FormerName,
        path: Option<LastPath>,
        cursors: &Cursors,
    ) {
        let time = unlink.until.time;
        record.logged = Some(unlink.until);
        record.time = time.into();

        // A crash of the MDT can undo a deletion, so the rest of its log must be complete too. Without the
        // last-link flag, any MDT could have logged the removal of a further name.
        let deletion_depends_on = match unlink.lost.cause {
            NameLoss::Unlinked => Changelogs::All,
            _ => Changelogs::Of(BTreeSet::from([unlink.mdt])),
        };
        let is_proven =
            |logs: &Changelogs| time >= self.state.names_kept_since && logs.are_complete_since(time, cursors);
        record.evidence = if !is_proven(&deletion_depends_on) {
            Evidence::Missing
        } else if path.as_ref().is_some_and(|path| is_proven(&path.depends_on)) {
            Evidence::Complete
        } else {
            Evidence::Deletion
        };

        if let Some(LastPath { parent, path, .. }) = path {
            record.parent = parent;
            record.path = Some(path);
        }
    }

    /// Gives each deleted hard link of `fid` its own record, so that undelete can recreate it.
    fn record_other_names(
        &self,
        fid: Fid,
        record: Option<&Deleted>,
        other_names: Vec<(&FormerName, LastPath)>,
        pass: &Pass<'_>,
        transaction: &mut Transaction,
    ) -> Result<()> {
        if other_names.is_empty() {
            return Ok(());
        }

        // The records get the attributes of the file, which can be deleted, living or unknown to the index.
        let file = match record {
            Some(record) => record.clone(),
            None => match pass.ports.index.row(fid)? {
                Some(row) => Deleted { attributes: row.entry.attributes, ..Deleted::default() },
                None => Deleted { accuracy: Accuracy::NeverRead, ..Deleted::default() },
            },
        };

        for (unlink, path) in other_names {
            let mut other = Deleted {
                fid: other_name_key(fid, unlink.until),
                uptime: self.uptime(pass.ports),
                copy: CopyState::OtherName(fid),
                ..file.clone()
            };
            self.complete_record(&mut other, unlink, Some(path), pass.cursors);
            transaction.add_deleted.push(other);
        }
        Ok(())
    }
}

/// Undelete gives each file its name with a link and an unlink. That is no hard link that a user could miss.
fn is_hard_link(name: &FormerName) -> bool {
    name.lost.cause == NameLoss::Unlinked && !undelete::is_hidden_name(&name.lost.link.name)
}

/// `names` is sorted by the order of the records.
fn is_among(name: &FormerName, names: &[FormerName]) -> bool {
    names.binary_search_by_key(&name.until.order(), |known| known.until.order()).is_ok()
}
