//! Empties the trash of a destination. This is the only place that destroys a copy of an existing file.
//!
//! The deletion of a copy can be delayed for any time, so the decision to delete must never become wrong.
//! This holds because each archive request writes a new copy. If a file has no HSM request and does not need
//! a copy in the trash now, it will never need that copy.

use std::path::Path;
use std::time::{Duration, SystemTime};

use crate::confirm::{self, Verdict};
use crate::hand_over::check_not_handed_over;
use crate::selection::{self, Candidate, TrashCandidates, judge_copies};
use crate::{
    Control, CopyInfo, CopyState, Destination, Error, Expected, Fid, FileSystem, LivingFile, Purpose,
    Readiness, Result, Trashed, Version,
};

/// If this many files in a row are unavailable, the cause is the destination and not one of its files.
const FAILURES_OF_AN_OUTAGE: usize = 10;

/// What happened to the copies that have been in the trash for `trash_period`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Emptied {
    pub deleted: u64,
    /// Copies that a late or repeated request had moved to the trash, although their files need them.
    pub reinstated: u64,
}

/// The result of searching the trash of one destination for the copy that a restore must use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InTrash<'a> {
    NothingBetter,
    Copy(&'a CopyInfo),
    /// Another tool's copy may be the right one. No copy may be restored, in any destination.
    Undecided,
}

/// Looks for the copy that a restore must use, because the current one is missing or wrong.
pub(crate) fn search<'a>(
    destination: &dyn Destination,
    trashed: &'a [Trashed],
    expected: &Expected,
) -> Result<InTrash<'a>> {
    // Our own copies of other versions must not block the search, even if they have lost their records.
    let mut usable = Vec::new();
    for copy in trashed.iter().map(|entry| &entry.copy) {
        if !is_other_version_without_record(destination, copy, expected)? {
            usable.push(copy);
        }
    }

    let TrashCandidates { copies, is_identified } = selection::candidates_in_trash(&usable, expected);
    if let Some(best) = copies.first()
        && is_identified
        && (copies.len() == 1 || have_same_content(destination, &copies, expected)?)
    {
        return Ok(InTrash::Copy(best));
    }

    // The trash has no clear best copy. That blocks the restore only if a copy has no record. Such a copy can
    // come from another tool, and only another tool can have written a version that the other destination
    // lacks.
    let has_unrecorded = copies.iter().any(|copy| copy.version.is_none());
    Ok(if has_unrecorded { InTrash::Undecided } else { InTrash::NothingBetter })
}

/// Returns whether a copy of our mover has lost its record, and differs from the file's reference. Reads the copy.
fn is_other_version_without_record(
    destination: &dyn Destination,
    copy: &CopyInfo,
    expected: &Expected,
) -> Result<bool> {
    let Some(reference) = expected.reference_unless_outdated() else { return Ok(false) };
    if !copy.has_lost_record() || copy.attributes.size != reference.size {
        return Ok(false);
    }

    let candidate = Candidate { copy: copy.clone(), version: Some(reference), other_copy_checksum: None };
    match candidate.read(destination, None, &Control::default()) {
        Ok(_checksum) => Ok(false),
        Err(Error::Damaged(_)) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Returns whether all copies have the same checksum. Reads each copy that has no checksum record.
fn have_same_content(
    destination: &dyn Destination,
    copies: &[&CopyInfo],
    expected: &Expected,
) -> Result<bool> {
    let mut first_checksum = None;
    for copy in copies {
        let checksum = match (copy.version, expected.reference) {
            (Some(own), Some(reference)) if selection::may_describe(own, reference) => reference.checksum,
            (Some(own), _) => own.checksum,
            (None, _) => destination.read(copy, None, &Control::default())?,
        };
        if *first_checksum.get_or_insert(checksum) != checksum {
            return Ok(false);
        }
    }
    Ok(true)
}

pub(crate) struct Trash<'a> {
    pub destination: &'a dyn Destination,
    pub files: &'a dyn FileSystem,
    pub trash_period: Duration,
    pub clock: &'a dyn Fn() -> SystemTime,
    /// Copies that entered the trash after this time stay, whatever `trash_period` is.
    pub latest_entry: Option<SystemTime>,
    pub emptied: Emptied,
    pub deleted_bytes: u64,
}

/// Calls `visit` for each FID that has copies in the trash. Continues after an error that affects only one file,
/// such as a locked object or a bad sector, and returns the first such error.
pub(crate) fn visit_each_file(
    destination: &dyn Destination,
    until: Option<SystemTime>,
    mut visit: impl FnMut(Fid) -> Result<()>,
) -> Result<Option<Error>> {
    let mut first_error = None;
    let mut failures_in_a_row = 0;
    destination.visit_trash(until, &mut |fid| {
        let result = visit(fid);
        let may_be_outage = matches!(result, Err(Error::Unavailable(_)));
        failures_in_a_row = if may_be_outage { failures_in_a_row + 1 } else { 0 };
        if failures_in_a_row == FAILURES_OF_AN_OUTAGE {
            return result;
        }
        first_error = first_error.take().or(result.err());
        Ok(())
    })?;
    Ok(first_error)
}

/// The copy of a file that a restore would use.
struct NeededCopy {
    needed: Candidate,
    was_found_in_trash: bool,
    /// Whether the needed copy may be moved out of the trash. This is true only if no other copy is current.
    ///
    /// The reason is that in a bucket, the reference can name a current copy that is damaged. A restore then
    /// looks for another copy only in the trash, so the needed copy must stay there.
    may_leave_trash: bool,
}

impl Trash<'_> {
    /// Deletes the expired copies that no file needs. Returns the first error at the end.
    pub(crate) fn empty(&mut self) -> Result<()> {
        check_not_handed_over(self.destination)?;

        // Without a period, even a copy with a time in the future has expired.
        let until =
            if self.trash_period.is_zero() { None } else { (self.clock)().checked_sub(self.trash_period) };
        let first_error = visit_each_file(self.destination, until, |fid| self.empty_file(fid))?;
        first_error.map_or(Ok(()), Err)
    }

    /// Deletes the copies of one file that have been in the trash for `trash_period`, unless the file needs
    /// them. A needed copy can be moved back out of the trash. While the file has an HSM request, only copies
    /// that are older than its reference and have other content are deleted.
    pub(crate) fn empty_file(&mut self, fid: Fid) -> Result<()> {
        // List the trash before querying Lustre. The file's state must not be used to judge a copy that
        // reaches the trash after the query.
        let trashed = self.destination.trashed(fid)?;
        let mut expired = Vec::new();
        for entry in &trashed {
            if self.is_expired(entry)? {
                expired.push(entry);
            }
        }
        if expired.is_empty() {
            return Ok(());
        }

        // A deleted file needs none of its copies.
        let Some(file) = self.files.inspect(fid)? else { return self.delete_all(&expired) };

        // No request can need a copy that is older than the file's reference and has other content. This is
        // the common case. Delete these copies first. Then the call of `has_request` below, which makes the
        // MDT search its log, is usually not needed.
        //
        // A reference to zeros may be that of a placeholder, which is newer than the copy that it has got.
        if let Some(reference) = file.expected.reference.filter(|reference| !reference.is_only_zeros()) {
            let (superseded, others) = expired.into_iter().partition(|entry| {
                is_superseded(&entry.copy, reference) && !confirm::is_contested(&entry.copy, &file.expected)
            });
            expired = others;
            self.delete_all(&superseded)?;
        }

        // A running archive request may have written one of these copies. When that request ends, Lustre
        // marks the file as archived, and the file needs the copy.
        if expired.is_empty() || self.files.has_request(fid)? {
            return Ok(());
        }

        // Read the file's state again, because a request can have ended since the first reading.
        match self.files.inspect(fid)? {
            Some(file) if file.copy_state != CopyState::None => {
                self.delete_all_but_needed_copy(fid, &file, &trashed, expired)
            }
            _ => self.delete_all(&expired),
        }
    }

    /// Deletes the expired copies of an archived file, except for the one that a restore would use.
    ///
    /// If that copy is among `trashed`, it is moved back out of the trash, unless another copy is in its
    /// place. Nothing is deleted if no copy is clearly the right one. This can read the whole needed copy.
    fn delete_all_but_needed_copy(
        &mut self,
        fid: Fid,
        file: &LivingFile,
        trashed: &[Trashed],
        mut expired: Vec<&Trashed>,
    ) -> Result<()> {
        // Only a proof may overrule the reference here, because a deletion cannot be undone.
        let expected = match confirm::judge_in(self.destination, fid, &file.expected)? {
            Verdict::Unchanged => file.expected,
            Verdict::Proven(version) => file.expected.with_reference(version),
            Verdict::Likely(_) | Verdict::Unclear(_) => return Ok(()),
        };
        let Some(NeededCopy { needed, was_found_in_trash, may_leave_trash }) =
            self.find_needed_copy(fid, &expected)?
        else {
            return Ok(());
        };
        let trash_entry = trashed.iter().find(|entry| entry.copy.location == needed.copy.location);
        let is_outside_trash = !was_found_in_trash && trash_entry.is_none();
        expired.retain(|entry| {
            entry.copy.location != needed.copy.location && !confirm::is_contested(&entry.copy, &expected)
        });

        // A *duplicate* is a copy that may have the same content as the needed copy. Two movers could each
        // keep a different duplicate and delete the other one. To prevent that, delete a duplicate only if
        // the needed copy is outside the trash and is not older than the duplicate.
        let has_duplicates = expired.iter().any(|entry| is_duplicate(&entry.copy, &needed));
        expired.retain(|entry| {
            !is_duplicate(&entry.copy, &needed) || (is_outside_trash && !is_later(&entry.copy, &needed.copy))
        });

        let to_reinstate = if may_leave_trash { trash_entry } else { None };
        if expired.is_empty() && to_reinstate.is_none() {
            return Ok(());
        }

        // Read and verify the needed copy first in two cases. If there are duplicates, a duplicate could be
        // intact while the needed copy is damaged. If the copy's own record lacks the required checksum, the
        // copy may be wrong. Without a `version`, there is no checksum to verify.
        if needed.version.is_some() && (has_duplicates || !needed.has_matching_record()) {
            match needed.read(self.destination, None, &Control::default()) {
                Ok(_checksum) => {}
                Err(error) if error.is_missing_or_damaged() => return Ok(()),
                // A cold copy cannot be read without a recall, but its upload was verified. A cold duplicate is
                // no better, and would otherwise stay forever.
                Err(Error::Cold(_)) if needed.has_matching_record() => expired.retain(|entry| {
                    !is_duplicate(&entry.copy, &needed) || entry.copy.readiness != Readiness::Online
                }),
                Err(error) => return Err(error),
            }
        }

        if let Some(entry) = to_reinstate {
            self.destination.reinstate(entry)?;
            self.emptied.reinstated += 1;
        }
        self.delete_all(&expired)
    }

    /// Returns the copy that a restore would use. Returns `None` if no copy is usable, or if it is unclear
    /// which copy is right. An administrator may then need any of the copies.
    fn find_needed_copy(&self, fid: Fid, expected: &Expected) -> Result<Option<NeededCopy>> {
        let current = self.destination.find(fid, expected.reference_unless_outdated(), Purpose::Inspect)?;
        let listed_again;
        let in_trash = if selection::may_be_in_trash(current.as_ref(), expected) {
            // List the trash again. The current copy may have been moved there since the caller listed it.
            listed_again = self.destination.trashed(fid)?;
            search(self.destination, &listed_again, expected)?
        } else {
            InTrash::NothingBetter
        };

        let best = match (in_trash, &current) {
            (InTrash::Copy(best), _) | (InTrash::NothingBetter, Some(best)) => best,
            (InTrash::Undecided, _) | (InTrash::NothingBetter, None) => return Ok(None),
        };
        let Some(Ok(needed)) = judge_copies(vec![Ok(best.clone())], expected).pop() else { return Ok(None) };

        let may_leave_trash = current.is_none_or(|current| current.location == needed.copy.location);
        Ok(Some(NeededCopy {
            needed,
            was_found_in_trash: matches!(in_trash, InTrash::Copy(_)),
            may_leave_trash,
        }))
    }

    fn is_expired(&self, trashed: &Trashed) -> Result<bool> {
        let age = (self.clock)().duration_since(trashed.since).unwrap_or_default();
        if age < self.trash_period || self.latest_entry.is_some_and(|latest| trashed.since > latest) {
            return Ok(false);
        }

        // This host's clock may be ahead, or that of the host which has removed the copy may be behind.
        Ok(self.trash_period.is_zero() || self.destination.confirms_age(trashed, self.trash_period)?)
    }

    fn delete_all(&mut self, copies: &[&Trashed]) -> Result<()> {
        // Check for a hand-over only now, after the file's state was read. The successor file system needs
        // the copies even if the files are deleted or changed after the hand-over. If the state already
        // showed such a change, this check finds the hand-over, and no copy is deleted.
        if !copies.is_empty() {
            check_not_handed_over(self.destination)?;
        }

        for copy in copies {
            self.destination.delete(copy)?;
            self.emptied.deleted += 1;
            self.deleted_bytes = self.deleted_bytes.saturating_add(copy.copy.attributes.size);
        }
        Ok(())
    }
}

/// Returns whether `copy` may have the same content as `needed`.
fn is_duplicate(copy: &CopyInfo, needed: &Candidate) -> bool {
    match needed.version {
        Some(version) => selection::may_hold(copy, version),
        None => copy.attributes.size == needed.copy.attributes.size,
    }
}

fn is_later(copy: &CopyInfo, other: &CopyInfo) -> bool {
    let Some((own, theirs)) = copy.version.zip(other.version) else { return false };

    // A repeated rebind gives a bucket two objects of one generation. Their keys order them. In a directory, a
    // delayed deletion cannot hit a copy that has left the trash, because that copy has another path.
    let [path, other_path] = [copy, other].map(|copy| Path::new(&copy.location));
    let has_later_key = path.parent() == other_path.parent() && path > other_path;
    own.generation > theirs.generation || (own.generation == theirs.generation && has_later_key)
}

/// Returns whether the file's reference can never name `copy` again. An archive request that starts after
/// `reference` was written gets a higher generation. A request that started earlier can no longer replace the
/// reference.
fn is_superseded(copy: &CopyInfo, reference: Version) -> bool {
    let Some(own) = copy.version else { return false };

    // Trust the generation only if its mover uses references. Older movers do not read the reference, so a
    // copy that they write later can have a lower generation than the reference.
    let is_older = own.generation.is_from_mover_with_references() && own.generation < reference.generation;
    is_older && own.checksum != reference.checksum
}
