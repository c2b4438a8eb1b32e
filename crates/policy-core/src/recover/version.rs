//! Chooses the copy with which a file comes back.

use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY};

use crate::Fid;
use crate::file::{ArchiveId, Attributes, Hsm, ORIGIN};
use crate::ports::{CopyRecord, OldCopies, OldCopy, Result, StoredCopy};

/// Which copy a file gets if it was archived again after the catalog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Preference {
    Latest,
    /// The copy that the catalog names, as long as the archive has it.
    OfCatalog,
    /// Accept no copy except the one that the catalog names. The archive now belongs to another file system,
    /// which uses the same FIDs, so any other copy may be of an unrelated file.
    OnlyOfCatalog,
    /// Like `OfCatalog`, but the file's state comes from Lustre just now, so no copy can be later.
    OfPresentState,
}

/// Whether a copy holds the version of the file that the catalog describes, an older one or a newer one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Age {
    Same,
    Older,
    Newer,
    /// The age cannot be determined. The copy may be a later version from another copytool, may be damaged,
    /// or may belong to an earlier file with the same FID.
    Unknown,
}

#[derive(Debug, Default)]
pub(super) struct Choice {
    pub copy: Option<(OldCopy, Age)>,
    /// The latest copy under the FID was rejected, because it may be that of an unrelated file. But it may as well
    /// hold this file's data, after a change of owner or a rebind.
    pub ignores_later_data: bool,
}

/// Returns the best copy of the regular file `fid`, whose state in the catalog is `file`.
pub(super) fn choose(
    copies: &dyn OldCopies,
    fid: Fid,
    file: &Attributes,
    preference: Preference,
) -> Result<Choice> {
    // Usually this is the only lookup.
    let candidates =
        if preference == Preference::OnlyOfCatalog { Vec::new() } else { copies.latest(fid, file)? };
    let latest = newest(candidates.clone(), file);
    let copy = choose_by_fid(copies, fid, file, latest.clone(), preference)?;
    let copy = copy.map(|(copy, age)| check_archive(copy, age, file));
    let copy = copy.and_then(|(copy, age)| check_file_system(copy, age, file));

    let chosen = copy.as_ref().map(|(copy, _)| copy);
    let lacks_latest = latest.is_some_and(|latest| may_have_later_data(&latest, chosen, file));
    let lacks_moved =
        candidates.iter().any(|other| may_be_later_in_other_archive(other.stored, chosen, file));
    let ignores_later_data = preference == Preference::Latest && (lacks_latest || lacks_moved);
    Ok(Choice { copy, ignores_later_data })
}

/// Chooses among the latest copies of several archives. The first one wins a tie.
pub(super) fn newest(mut copies: Vec<OldCopy>, file: &Attributes) -> Option<OldCopy> {
    // A former archive of the file keeps its stale copy, and the dates of two copytools cannot be compared. So
    // another archive's copy must be later than the catalog, unless nothing else is left.
    let has_own_copy = copies.iter().any(|copy| is_in_own_archive(copy, file));
    copies.retain(|copy| {
        let is_later = is_newer(copy.stored, file) && copy.stored.was_written_since(file.ctime);
        let is_unrelated =
            copy.is_of_unknown_file_system && (file.reference.is_some() || file.origin().is_some());
        is_later || is_in_own_archive(copy, file) || !(has_own_copy || is_unrelated)
    });

    let generation = |copy: &OldCopy| match copy.stored.record {
        CopyRecord::Present { generation, .. } => generation,
        CopyRecord::Missing { .. } => 0,
    };
    copies.into_iter().rev().max_by_key(|copy| (copy.stored.written_at(), generation(copy)))
}

/// [`newest`] can be wrong unless our mover has written both copies, because `cp -p` sets the only date of the others.
pub(super) fn may_be_later_in_other_archive(
    other: StoredCopy,
    chosen: Option<&OldCopy>,
    file: &Attributes,
) -> bool {
    let has_record = |copy: StoredCopy| matches!(copy.record, CopyRecord::Present { .. });
    let (archive, mtime) = match chosen {
        Some(chosen) if has_record(chosen.stored) && has_record(other) => return false,
        Some(chosen) => (chosen.stored.archive, chosen.stored.mtime),
        None => (file.hsm.archive, file.mtime),
    };
    let may_be_later = other.mtime > mtime || (has_record(other) && is_newer(other, file));
    other.archive != archive && may_be_later && !has_referenced_content(other, file)
}

fn is_in_own_archive(copy: &OldCopy, file: &Attributes) -> bool {
    copy.stored.archive == file.hsm.archive
}

/// A file keeps its reference when another copytool archives it, so the reference can name a stale copy.
fn check_archive(copy: OldCopy, age: Age, file: &Attributes) -> (OldCopy, Age) {
    let has_moved = file.hsm.archive != ArchiveId::UNSPECIFIED && !is_in_own_archive(&copy, file);
    let may_be_stale = has_moved && age == Age::Same && !has_size_and_mtime_of(copy.stored, file);
    (copy, if may_be_stale { Age::Unknown } else { age })
}

fn check_file_system(copy: OldCopy, age: Age, file: &Attributes) -> Option<(OldCopy, Age)> {
    if !copy.is_of_unknown_file_system || has_size_and_mtime_of(copy.stored, file) {
        return Some((copy, age));
    }

    // Only the FID suggests that this is another version of the file. Its owner may check it, but must not
    // get the data of another user.
    if copy.stored.uid == file.uid { Some((copy, Age::Unknown)) } else { None }
}

fn may_have_later_data(latest: &OldCopy, chosen: Option<&OldCopy>, file: &Attributes) -> bool {
    if chosen.is_some_and(|chosen| chosen.stored == latest.stored)
        || has_referenced_content(latest.stored, file)
    {
        return false;
    }

    // A rebind can give a placeholder a copy of any age.
    let may_be_placeholder = file.size == 0 || chosen.is_some_and(|chosen| chosen.holds_only_zeros);
    if may_be_placeholder { latest.stored.size > 0 } else { is_newer(latest.stored, file) }
}

fn choose_by_fid(
    copies: &dyn OldCopies,
    fid: Fid,
    file: &Attributes,
    latest: Option<OldCopy>,
    preference: Preference,
) -> Result<Option<(OldCopy, Age)>> {
    if !file.hsm.has(HS_ARCHIVED) && file.reference.is_none() && file.origin().is_none() {
        return Ok(latest.and_then(|copy| judge_first_copy(copy, file)));
    }

    let latest = latest.filter(|copy| !may_be_of_other_file(copy.stored, file));
    match latest {
        Some(copy) if has_referenced_content(copy.stored, file) => {
            return Ok(Some(same_unless_changed(copy, file)));
        }
        Some(copy)
            if preference == Preference::Latest
                && is_newer(copy.stored, file)
                && !is_suspect(copy.stored, file) =>
        {
            return Ok(Some(newer_unless_equal(copy, file)));
        }
        // The copy of a rebind keeps its generation, so it does not look newer.
        Some(copy)
            if preference == Preference::Latest && may_be_empty_placeholder(file) && copy.stored.size > 0 =>
        {
            return Ok(Some((copy, Age::Unknown)));
        }
        _ => {}
    }

    // Without a reference, a restore accepts any copy of the right length, also a later one.
    if file.hsm.may_have_copy()
        && let Some(copy) = copies.restorable(fid, file)?
        && (file.reference.is_some()
            || file.origin() == Some(copy.origin.as_slice())
            || is_plausible(copy.stored, file, preference))
    {
        // A rebind has moved the zeros of a placeholder to the trash. The copy that took their place keeps its
        // generation, so it does not look newer.
        let fits = |latest: &&OldCopy| copy.stored.size == 0 || latest.stored.size == copy.stored.size;
        if preference == Preference::Latest
            && copy.holds_only_zeros
            && let Some(rebound) = latest.as_ref().filter(|latest| !latest.holds_only_zeros).filter(fits)
        {
            return Ok(Some((rebound.clone(), Age::Unknown)));
        }

        // If the copy's checksum record is lost, `restorable` compares the copy with the file's reference
        // instead. The copy may still turn out to be a later version.
        if is_suspect(copy.stored, file) {
            return Ok(Some((copy, Age::Newer)));
        }

        // Another copytool overwrites its copy, and `cp -p` can give the later version an earlier mtime.
        let is_undated = matches!(copy.stored.record, CopyRecord::Missing { .. });
        if preference == Preference::OfCatalog && is_undated && copy.stored.mtime != file.mtime {
            return Ok(Some((copy, Age::Unknown)));
        }
        return Ok(Some(same_unless_changed(copy, file)));
    }

    let Some(copy) = latest else { return Ok(None) };
    if is_newer(copy.stored, file) && !is_suspect(copy.stored, file) {
        return Ok(Some(newer_unless_equal(copy, file)));
    }

    // If the file's own copy was removed, an older copy under its FID belongs to an earlier file with the
    // same FID.
    if !file.hsm.may_have_copy() || is_truncated(copy.stored, file) {
        return Ok(None);
    }
    let age = if is_suspect(copy.stored, file) { Age::Unknown } else { Age::Older };
    Ok(Some((copy, age)))
}

/// Returns whether the file is empty, and a copy that is not the one in the catalog may come from a rebind. That needs a
/// released file, but the file can have been archived and released after the catalog.
pub(super) fn may_be_empty_placeholder(file: &Attributes) -> bool {
    file.size == 0 && (file.hsm.has_current_copy() || file.reference.is_some())
}

/// Decides whether to use a copy for a file that was not yet archived when the catalog was written.
///
/// The copy may belong to an earlier file with the same FID, even if the size and the mtime match. A data set
/// that is copied into Lustre again keeps its sizes and mtimes, but its files get their FIDs in another
/// order.
fn judge_first_copy(copy: OldCopy, file: &Attributes) -> Option<(OldCopy, Age)> {
    let stored = copy.stored;
    let has_unknown_owner = copy.has_squashed_owner && has_size_and_mtime_of(stored, file);
    if stored.uid != file.uid && !has_unknown_owner {
        return None;
    }

    if stored.was_written_since(file.ctime) && !is_truncated(stored, file) {
        return Some(newer_unless_equal(copy, file));
    }

    // An archive request that was running at the time of the catalog may have written the copy. The copy of
    // another copytool has no date of its own.
    let is_undated = matches!(stored.record, CopyRecord::Missing { .. });
    let may_be_own = (file.hsm.may_have_copy() || is_undated) && has_size_and_mtime_of(stored, file);
    if may_be_own { Some((copy, Age::Unknown)) } else { None }
}

/// Returns whether a copy was written for the version in the catalog, but has another length.
fn is_truncated(copy: StoredCopy, file: &Attributes) -> bool {
    match (copy.record, file.reference) {
        (CopyRecord::Present { generation, .. }, Some(reference)) if generation == reference.generation => {
            copy.size != reference.size
        }
        // The catalog can have an outdated size for a file that was still being written.
        _ if !file.hsm.has(HS_ARCHIVED) => copy.mtime == file.mtime && copy.size < file.size,
        _ => copy.mtime == file.mtime && copy.size != file.size && !file.hsm.has(HS_DIRTY),
    }
}

/// Returns whether the copy has no checksum record, although our mover has archived the file with one. Such a
/// copy is not suspect if the file was waiting to be archived again, and the copy has the file's size and
/// mtime. The size and the mtime alone are not enough, because damage can also change a copy's mtime.
fn is_suspect(copy: StoredCopy, file: &Attributes) -> bool {
    let was_waiting = !file.hsm.has_current_copy() && has_size_and_mtime_of(copy, file);
    matches!(copy.record, CopyRecord::Missing { .. }) && file.reference.is_some() && !was_waiting
}

/// Returns whether a copy that seems newer than the catalog may belong to another file with the same FID.
/// That other file may be from an earlier file system, or may have been created after an MDT was restored
/// from a backup.
fn may_be_of_other_file(copy: StoredCopy, file: &Attributes) -> bool {
    if has_referenced_content(copy, file) || has_size_and_mtime_of(copy, file) || !is_newer(copy, file) {
        return false;
    }

    // If the file was written after the catalog was made, its new mtime is at least the ctime in the catalog.
    let is_undated = matches!(copy.record, CopyRecord::Missing { .. }) && !file.hsm.may_have_copy();
    copy.uid != file.uid || (is_undated && copy.mtime < file.ctime)
}

/// Determines the age of the copy that the catalog names: `Older` if the file may have changed since it was
/// archived, and otherwise `Same`.
fn same_unless_changed(copy: OldCopy, file: &Attributes) -> (OldCopy, Age) {
    // Lustre sets the `dirty` flag only on files with the `archived` flag. For any other file, compare the
    // size and the mtime with those of the copy.
    let is_tracked = file.hsm.has(HS_ARCHIVED) || has_size_and_mtime_of(copy.stored, file);
    let has_changed = file.hsm.has(HS_DIRTY) || !is_tracked;
    (copy, if has_changed { Age::Older } else { Age::Same })
}

fn has_referenced_content(copy: StoredCopy, file: &Attributes) -> bool {
    let CopyRecord::Present { checksum, .. } = copy.record else { return false };
    file.reference.is_some_and(|reference| (reference.size, reference.checksum) == (copy.size, checksum))
}

/// For a file that has no reference: returns whether `copy` can be the copy that the file had when the
/// catalog was written.
fn is_plausible(copy: StoredCopy, file: &Attributes, preference: Preference) -> bool {
    match preference {
        Preference::OnlyOfCatalog => copy.mtime == file.mtime,
        Preference::Latest | Preference::OfCatalog | Preference::OfPresentState => !is_newer(copy, file),
    }
}

/// Returns whether a copy was written after the file had reached its state in the catalog.
fn is_newer(copy: StoredCopy, file: &Attributes) -> bool {
    let was_waiting = !file.hsm.has(HS_ARCHIVED) && has_size_and_mtime_of(copy, file);
    match (copy.record, file.reference) {
        (CopyRecord::Present { generation, .. }, Some(reference)) => generation > reference.generation,
        (CopyRecord::Present { .. }, None) => was_waiting || copy.was_written_since(file.ctime),
        // For the copy of another copytool, the mtime is the only evidence of its age.
        (CopyRecord::Missing { .. }, _) => was_waiting || copy.mtime > file.mtime,
    }
}

/// Determines the age of a copy that was written after the file had reached its state in the catalog. The age
/// is `Same` if the file was only waiting to be archived, so that the copy has the size and the mtime from
/// the catalog.
fn newer_unless_equal(copy: OldCopy, file: &Attributes) -> (OldCopy, Age) {
    let was_archived_with_other_content = file.hsm.has_current_copy() && file.reference.is_some();
    let is_equal = has_size_and_mtime_of(copy.stored, file) && !was_archived_with_other_content;
    (copy, if is_equal { Age::Same } else { Age::Newer })
}

fn has_size_and_mtime_of(copy: StoredCopy, file: &Attributes) -> bool {
    (copy.size, copy.mtime) == (file.size, file.mtime)
}

/// Returns the attributes of the released file that uses `copy`.
pub(super) fn attributes_with_copy(file: &Attributes, copy: &OldCopy, age: Age) -> Attributes {
    let mut attributes = attributes_without_copy(file);
    attributes.saved_xattrs.values.push((ORIGIN.to_owned(), copy.origin.clone()));
    attributes.hsm = Hsm { archive: copy.stored.archive, ..file.hsm };

    // The catalog's size can be an estimate. Its mtime can have been set after the file was archived.
    attributes.size = copy.stored.size;
    if age != Age::Same {
        attributes.mtime = copy.stored.mtime;
    }
    attributes
}

/// Removes the size, the reference and the origin, which describe the copy in the lost file system.
pub(super) fn attributes_without_copy(file: &Attributes) -> Attributes {
    let mut attributes = Attributes { size: 0, reference: None, ..file.clone() };
    attributes.saved_xattrs.values.retain(|(name, _)| name != ORIGIN);
    attributes
}
