//! Selects the version for a rebind, and checks that the new file may get it. Pure: no I/O.
//!
//! A *placeholder* is a file that was created only to receive a copy. It is empty or holds only zeros.

use std::time::SystemTime;

use rustix::io::Errno;

use super::RebindMode;
use crate::error::overall_error;
use crate::selection::judge_copies;
use crate::{CopyInfo, CopyState, Error, Expected, Generation, LivingFile, Residence, Result, Version};

/// A copy outside the trash.
#[derive(Debug, Clone)]
pub(super) struct FoundCopy {
    pub destination_index: usize,
    pub copy: CopyInfo,
    pub is_current: bool,
    /// The version from the copy's record, or from reading its data. It is `None` only if there is no other
    /// copy to compare this one with.
    pub version: Option<Version>,
}

impl FoundCopy {
    pub(super) fn current(index: usize, copy: CopyInfo) -> Self {
        Self { destination_index: index, version: copy.version, copy, is_current: true }
    }

    pub(super) fn other(index: usize, copy: CopyInfo) -> Self {
        Self { is_current: false, ..Self::current(index, copy) }
    }

    /// Returns the generation from the copy's record.
    pub(super) fn generation(&self) -> Option<Generation> {
        self.copy.version.map(|version| version.generation)
    }

    fn has_content_of(&self, version: Version) -> bool {
        self.version.is_some_and(|own| (own.size, own.checksum) == (version.size, version.checksum))
    }

    /// Returns whether both copies come from one archive request, and yet their records have different
    /// checksums.
    pub(super) fn has_record_in_conflict_with(&self, other: &Self) -> bool {
        let records = self.copy.version.zip(other.copy.version);
        records.is_some_and(|(own, theirs)| {
            own.generation == theirs.generation && own.checksum != theirs.checksum
        })
    }

    fn holds_only_zeros(&self) -> bool {
        self.version.is_some_and(Version::is_only_zeros)
    }

    fn size_and_mtime(&self) -> (u64, i64) {
        let attributes = self.copy.attributes;
        self.version.map_or((attributes.size, attributes.mtime), |own| (own.size, own.mtime))
    }
}

/// The file that gets the copies in a rebind, and the copies that its FID already has.
#[derive(Debug)]
pub(super) struct Target {
    pub file: Option<LivingFile>,
    pub residence: Option<Residence>,
    /// The current copies, each with its `version`.
    pub copies: Vec<FoundCopy>,
}

impl Target {
    /// Returns whether the new file already has a copy or a reference. In both cases a restore could find the
    /// file's earlier copy, possibly in the trash.
    pub(super) fn has_copy_or_reference(&self) -> bool {
        !self.copies.is_empty() || self.expected().reference.is_some()
    }

    fn expected(&self) -> Expected {
        self.file.map(|file| file.expected).unwrap_or_default()
    }
}

/// Returns the copies of the version that the rebind is to move, or fails if that is ambiguous. `copies` are
/// those of the old FID. `old_file` is the existing file that has this FID now. It need not be the file that
/// was archived. `target` is the file that gets the copies.
pub(super) fn choose_version<'a>(
    copies: &'a [FoundCopy],
    old_file: Option<&LivingFile>,
    target: &Target,
) -> Result<Vec<&'a FoundCopy>> {
    // A placeholder is a file that was created only to receive a copy. If a placeholder has the old FID now,
    // the placeholder's own copy holds only zeros, and is never the right copy.
    let (of_placeholder, candidates): (Vec<_>, Vec<_>) =
        copies.iter().partition(|found| old_file.is_some_and(|file| belongs_to_placeholder(found, file)));
    if candidates.is_empty() {
        return Err(refusal(
            "all copies of the old FID belong to an existing file that holds no data (it is empty or has \
             only zeros), so there is nothing to rebind"
                .to_owned(),
        ));
    }

    // Accept copies with equal content only if they are the latest data of the FID. That is the case if one
    // of them is current, or if only a placeholder's copy has replaced them. Otherwise the right copy may
    // have been removed, and these copies may be left over from an earlier file.
    let are_latest_data = !of_placeholder.is_empty() || candidates.iter().any(|found| found.is_current);
    if are_latest_data && have_same_content(&candidates) {
        return Ok(candidates);
    }
    choose_by_target(&candidates, target)
}

/// Returns the copies of the one version that matches the new file's reference. If the new file has no usable
/// reference, the version must match the file's size and mtime.
fn choose_by_target<'a>(candidates: &[&'a FoundCopy], target: &Target) -> Result<Vec<&'a FoundCopy>> {
    let expected = target.expected();
    let matching: Vec<_> =
        candidates.iter().copied().filter(|found| matches_file(found, &expected)).collect();
    match matching.first() {
        Some(first) if have_same_content(&matching) && !first.holds_only_zeros() => {
            let is_chosen =
                |found: &&FoundCopy| first.version.is_none_or(|version| found.has_content_of(version));
            Ok(candidates.iter().copied().filter(is_chosen).collect())
        }
        _ => Err(ambiguous(candidates)),
    }
}

/// Returns whether `found` is the own copy of the archived `file`, and holds only zeros.
fn belongs_to_placeholder(found: &FoundCopy, file: &LivingFile) -> bool {
    let is_own_copy =
        file.expected.reference.map_or(found.is_current, |reference| found.has_content_of(reference));
    file.copy_state != CopyState::None && is_own_copy && found.holds_only_zeros()
}

fn matches_file(found: &FoundCopy, expected: &Expected) -> bool {
    match expected.reference {
        // An interrupted rebind has already chosen a copy, and has stored its reference on the new file.
        Some(reference) if !reference.is_only_zeros() => found.has_content_of(reference),
        _ => expected.size.zip(expected.mtime) == Some(found.size_and_mtime()),
    }
}

fn have_same_content(copies: &[&FoundCopy]) -> bool {
    copies.windows(2).all(|pair| pair[0].version.is_some_and(|version| pair[1].has_content_of(version)))
}

/// Returns, for each destination, the first copy whose length matches its record. Fails if no destination has
/// such a copy.
pub(super) fn one_per_destination(chosen: &[&FoundCopy]) -> Result<Vec<FoundCopy>> {
    let mut sources: Vec<FoundCopy> = Vec::new();
    let mut judgements = Vec::new();
    for found in chosen {
        let judgement = judge_copies(vec![Ok(found.copy.clone())], &Expected::default()).remove(0);
        if judgement.is_ok()
            && sources.iter().all(|source| source.destination_index != found.destination_index)
        {
            sources.push((*found).clone());
        }
        judgements.push(judgement);
    }
    if sources.is_empty() { Err(overall_error(&judgements)) } else { Ok(sources) }
}

/// Fails if a current copy without a checksum record differs in length from the old file, because the copy
/// may be damaged. The check is skipped if the new file has a known size.
pub(super) fn check_length(
    sources: &[FoundCopy],
    old_file: Option<&LivingFile>,
    target: &Target,
) -> Result<()> {
    let Some(old_size) = old_file.and_then(|file| file.expected.size) else { return Ok(()) };
    if target.expected().size.is_some() {
        return Ok(());
    }

    for FoundCopy { copy, is_current, .. } in sources {
        if *is_current && copy.version.is_none() && copy.attributes.size != old_size {
            return Err(refusal(format!(
                "the copy {} has {} bytes, but the old file has {old_size}; if the copy is correct, rebind \
                 it to a placeholder (a released file of zeros) that has the size of the copy",
                copy.location, copy.attributes.size
            )));
        }
    }
    Ok(())
}

/// Fails if the rebind, or the new file's next archive, would discard data.
///
/// `sources` are the copies that the new file, `target`, will get. An earlier version of the new file may be
/// discarded in two cases: it holds only zeros, or it has the same content as one of the sources.
pub(super) fn check_target(sources: &[FoundCopy], target: &Target, mode: RebindMode) -> Result<()> {
    let may_be_discarded = |version: Version| {
        version.is_only_zeros() || sources.iter().any(|source| source.has_content_of(version))
    };

    if let Some(LivingFile { copy_state, expected }) = target.file {
        // The new file must be released. Otherwise no restore would read the copy, and the next archive
        // request would replace the copy. An undelete may use an empty file, because it releases that file
        // right after the rebind.
        let will_be_released = target.residence.is_some_and(|residence| {
            residence.is_released || (residence.is_empty && mode == RebindMode::Undelete)
        });
        if !will_be_released {
            return Err(refusal(
                "the new file is not released; rebind to a placeholder (a released file that is empty or \
                 has only zeros)"
                    .to_owned(),
            ));
        }

        let mut sizes = sources.iter().map(|source| source.copy.attributes.size);
        if let Some(file_size) = expected.size
            && let Some(size) = sizes.find(|size| *size != file_size)
        {
            return Err(refusal(format!("the new file has {file_size} bytes, but the copy has {size}")));
        }

        let is_archived = copy_state != CopyState::None;
        if is_archived && expected.reference.is_some_and(|reference| !may_be_discarded(reference)) {
            return Err(refusal(
                "the new file has other content than the copy, and the rebind would discard that content"
                    .to_owned(),
            ));
        }
    }

    // If the new FID already has copies, the rebind moves them to the trash. Reject the rebind if that would
    // lose data.
    match target.copies.iter().find(|found| !found.version.is_some_and(may_be_discarded)) {
        Some(FoundCopy { copy, .. }) => Err(refusal(format!(
            "the new FID already has the copy {}, which would be lost; rebind that copy to another FID \
             first, or delete it",
            copy.location
        ))),
        None => Ok(()),
    }
}

/// Returns the destinations in which the new FID has an earlier copy that none of the `sources` replaces.
pub(super) fn destinations_to_clear(sources: &[FoundCopy], target: &Target) -> Vec<usize> {
    let mut indexes = Vec::new();
    for found in &target.copies {
        let is_replaced = sources.iter().any(|source| source.destination_index == found.destination_index);
        // Keep a copy that has the same content as one of the `sources`. An interrupted rebind wrote it, so
        // it is not an earlier copy of the new file.
        let is_bound =
            sources.iter().any(|source| source.version.is_some_and(|own| found.has_content_of(own)));
        if !is_replaced && !is_bound {
            indexes.push(found.destination_index);
        }
    }
    indexes
}

/// Returns the reference for the new file. Returns `None` if no checksum is known, because the copy comes
/// from another tool and was not read.
pub(super) fn new_reference(sources: &[FoundCopy], target: &Target, now: SystemTime) -> Option<Version> {
    let recorded = sources.iter().filter_map(|source| source.copy.version).max_by_key(|own| own.generation);
    let version = match recorded {
        Some(version) => version,
        // The copy has no checksum record. Like an archive request, choose a generation that is higher than
        // all earlier generations of the new file.
        None => {
            let own =
                target.copies.iter().filter_map(|found| found.version).chain(target.expected().reference);
            let newest = own.map(|version| version.generation).max();
            Version { generation: Generation::of_archive(newest, now), ..sources.first()?.version? }
        }
    };

    // The reference must have the mtime of the released file. Otherwise a copy that has the file's mtime and
    // no record would look like a later copy from another tool. A restore would use that copy without
    // verifying it.
    let mtime = match target.file {
        Some(file) if file.copy_state == CopyState::Current => file.expected.mtime.unwrap_or(version.mtime),
        _ => version.mtime,
    };
    Some(Version { mtime, ..version })
}

fn ambiguous(candidates: &[&FoundCopy]) -> Error {
    let describe = |found: &&FoundCopy| {
        let (size, mtime) = found.size_and_mtime();
        format!("{} ({size} bytes, mtime {mtime})", found.copy.location)
    };
    refusal(format!(
        "the old FID has copies that may belong to different files or versions: {}; rebind to a placeholder \
         (a released file of zeros) that has the size and the mtime of the correct copy, or delete the \
         other copies",
        candidates.iter().map(describe).collect::<Vec<_>>().join(", ")
    ))
}

fn refusal(message: String) -> Error {
    Error::other(Errno::EXIST, message)
}
