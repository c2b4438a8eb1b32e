//! Reads the first good copy of a file, and repairs the other one.

use std::fs::File;

use crate::error::overall_error;
use crate::known_damage::DamagedCopy;
use crate::selection::{self, Candidate, judge_copies};
use crate::{
    Archive, Checksum, Control, CopyInfo, Destination, Error, Expected, Generation, Metadata, NewCopy,
    Readiness, Result, Version,
};

/// The copies of a file, in the order of the destinations.
pub struct RestoreSources<'a> {
    archive: &'a Archive,
    expected: Expected,
    copies: Vec<Result<CopyInfo>>,
    candidates: Vec<Result<Candidate>>,
    may_repair: bool,
    /// Applied to each error that the caller gets. For an old destination, it turns `Unavailable` into
    /// `OldDestinationUnavailable`. Otherwise it changes nothing.
    classify_error: fn(Error) -> Error,
}

impl<'a> RestoreSources<'a> {
    /// Fails if no copy can hold the file's current version, or if all such copies are in cold storage.
    pub(crate) fn new(
        archive: &'a Archive,
        copies: Vec<Result<CopyInfo>>,
        expected: &Expected,
    ) -> Result<Self> {
        let mut candidates = judge_copies(copies.clone(), expected);
        archive.known_damage.rule_out(&mut candidates);
        check_one_is_readable(archive, &candidates)?;
        Ok(Self {
            archive,
            expected: *expected,
            copies,
            candidates,
            may_repair: true,
            classify_error: |error| error,
        })
    }

    /// Turns off the repair of copies. This is for the copies of another file, which a restore must not
    /// replace.
    pub(crate) fn without_repair(self) -> Self {
        Self { may_repair: false, ..self }
    }

    pub(crate) fn in_old_destinations(self) -> Self {
        Self { classify_error: Error::of_old_destination, ..self }
    }

    /// Returns the stored layout, if there is one.
    pub fn layout(&self) -> Result<Option<Vec<u8>>> {
        let mut layout = None;
        for (destination, candidate) in self.archive.destinations().iter().zip(&self.candidates) {
            if let Ok(candidate) = candidate
                && !matches!(layout, Some(Ok(_)))
            {
                layout = Some(destination.layout(&candidate.copy));
            }
        }
        layout.unwrap_or(Ok(None)).map_err(self.classify_error)
    }

    /// Writes the first good copy to the empty file `target`, which the caller then syncs. A cold copy is
    /// tried last. After an error, `target` can hold wrong data.
    ///
    /// If no copy is good, this tries the trash with `restore_from_trash`. If the request is cancelled or
    /// Lustre returns an error, the restore ends at once.
    pub fn restore(self, target: &File, control: &Control) -> Result<Restored<'a>> {
        let classify_error = self.classify_error;
        self.restore_first_good_copy(target, control).map_err(classify_error)
    }

    /// Does the work of [`Self::restore`].
    fn restore_first_good_copy(mut self, target: &File, control: &Control) -> Result<Restored<'a>> {
        // Sometimes either copy could be current, and only one copy has a recorded checksum. The restore must
        // then use the copy without a checksum, because reading that copy shows whether the two copies are
        // equal.
        let only_allowed_index = self
            .candidates
            .iter()
            .position(|candidate| matches!(candidate, Ok(Candidate { other_copy_checksum: Some(_), .. })));

        let mut damage = None;
        for index in self.warmest_first() {
            let destination = &self.archive.destinations()[index];
            let Ok(candidate) = &self.candidates[index] else { continue };
            if only_allowed_index.is_some_and(|allowed| allowed != index) {
                continue;
            }

            match candidate.read(&**destination, Some(target), control) {
                Ok(checksum) => {
                    // Set the length of the file, because the read does not write zeros at the end.
                    resize(target, candidate.copy.attributes.size)?;
                    self.archive.known_damage.forget(candidate.copy.fid);
                    let (copy, verified) = (candidate.copy.clone(), candidate.version);
                    return Ok(Restored { copy, verified, checksum, sources: self });
                }
                // The other copy would not help.
                Err(error @ (Error::Cancelled | Error::Lustre { .. })) => return Err(error),
                // The error is kept, so that `Restored::repair` can replace this copy.
                Err(error) => {
                    if matches!(error, Error::Damaged(_)) {
                        // This copy is damaged too, so the other copy may be the better one even if it is in
                        // `known_damage`. Clear that entry, so that the next attempt reads both copies.
                        self.archive.known_damage.forget(candidate.copy.fid);
                        let copy = candidate.copy.clone();
                        damage = Some(DamagedCopy { destination: index, copy, error: error.clone() });
                    }
                    self.candidates[index] = Err(error);
                }
            }
            // Discard the bad data, because the next read needs an empty file.
            resize(target, 0)?;
        }

        // The caller gets only the error about the cold copy, so log the error about the damaged copy here.
        if let Some(damaged) = damage
            && matches!(overall_error(&self.candidates), Error::Cold(_))
        {
            tracing::error!(
                "{}; the restore waits for the other copy, which is in cold storage",
                damaged.error
            );
            self.archive.known_damage.remember(damaged);
        }
        self.restore_from_trash(target, control)
    }

    /// Returns the indexes of the destinations. Those whose copies are equally ready keep their order.
    fn warmest_first(&self) -> Vec<usize> {
        let mut indexes: Vec<usize> = (0..self.candidates.len()).collect();
        indexes.sort_by_key(|&index| self.candidates[index].as_ref().ok().map(|one| one.copy.readiness));
        indexes
    }

    /// The last resort of a restore, after the chosen copy of every destination has failed. Tries the copies
    /// in the trash that can have the length and checksum that the file's reference names. A repeated archive
    /// or a repair leaves such copies there.
    ///
    /// Nothing is tried if the file has no valid reference, or if another tool may have archived a later
    /// version. If no copy in the trash is good, the error is that of the chosen copies.
    fn restore_from_trash(self, target: &File, control: &Control) -> Result<Restored<'a>> {
        // Use the trash only if every destination has answered. An unreachable one may hold another tool's
        // later version.
        let failure = overall_error(&self.candidates);
        if !failure.is_missing_or_damaged() {
            return Err(failure);
        }

        for (destination, chosen) in self.archive.destinations().iter().zip(&self.copies) {
            let Ok(chosen) = chosen else { continue };
            let mut trashed = destination.trashed(chosen.fid)?;
            trashed.retain(|entry| entry.copy.location != chosen.location);

            for fallback in selection::fallbacks_in_trash(&self.copies, &trashed, &self.expected) {
                match fallback.read(&**destination, Some(target), control) {
                    Ok(checksum) => {
                        resize(target, fallback.copy.attributes.size)?;
                        return Ok(Restored {
                            copy: fallback.copy,
                            verified: fallback.version,
                            checksum,
                            sources: self,
                        });
                    }
                    // This copy is bad too. Discard its data, and try the next one.
                    Err(error) if error.is_missing_or_damaged() => resize(target, 0)?,
                    Err(error) => return Err(error),
                }
            }
        }
        Err(failure)
    }
}

/// Fails unless one of the candidates can be read now. A restore that waits for a recall is tried many times.
/// Without this check, each attempt would create a temporary file in Lustre.
fn check_one_is_readable(archive: &Archive, candidates: &[Result<Candidate>]) -> Result<()> {
    if candidates.iter().flatten().any(|candidate| candidate.copy.readiness == Readiness::Online) {
        return Ok(());
    }

    let mut results = Vec::new();
    for (destination, candidate) in archive.destinations().iter().zip(candidates) {
        match candidate.clone().and_then(|candidate| destination.check_readable(&candidate.copy)) {
            Ok(()) => return Ok(()),
            failure => results.push(failure),
        }
    }
    Err(overall_error(&results))
}

impl Candidate {
    /// Reads and checks the copy. It counts as damaged only after a second read, because the data may have
    /// been damaged in transit.
    pub(crate) fn read(
        &self,
        destination: &dyn Destination,
        target: Option<&File>,
        control: &Control,
    ) -> Result<Checksum> {
        match self.read_once(destination, target, control) {
            Err(error @ Error::Damaged(_)) => tracing::info!("{error}; reading it again"),
            result => return result,
        }

        if let Some(target) = target {
            resize(target, 0)?;
        }
        self.read_once(destination, target, control)
    }

    fn read_once(
        &self,
        destination: &dyn Destination,
        target: Option<&File>,
        control: &Control,
    ) -> Result<Checksum> {
        let checksum = destination.read(&self.described_copy(), target, control)?;
        self.check(checksum)?;
        Ok(checksum)
    }
}

pub struct Restored<'a> {
    /// The copy that was used.
    pub copy: CopyInfo,
    /// The version with which the data was compared. `None` for another tool's copy.
    verified: Option<Version>,
    checksum: Checksum,
    sources: RestoreSources<'a>,
}

impl Restored<'_> {
    /// Returns the problem of the other destination's copy, if one was noticed. A copy in cold storage does
    /// not count as a problem.
    pub fn fault_of_other_copy(&self) -> Option<&Error> {
        let mut errors = self.sources.candidates.iter().filter_map(|candidate| candidate.as_ref().err());
        errors.find(|error| !matches!(error, Error::Cold(_)))
    }

    pub fn needs_repair(&self) -> bool {
        self.sources.may_repair && self.fault_of_other_copy().is_some_and(Error::is_missing_or_damaged)
    }

    /// Returns the reference that the file should get, if the file has no reference or an outdated one.
    ///
    /// A file that only other tools have archived gets no reference. The reference would become outdated when
    /// such a tool archives the file again.
    pub fn new_reference(&self, metadata: &Metadata) -> Option<Version> {
        // Another mover has restored the file already, so the size and the data version have not identified the copy.
        if self
            .sources
            .expected
            .inode
            .is_some_and(|inode| inode.archived_version.is_some() && !inode.is_released)
        {
            return None;
        }

        match (self.verified, metadata.reference) {
            (None, None) => None,
            (verified, reference) if verified == reference => None,
            _ => Some(self.version(metadata)),
        }
    }

    /// Describes the restored data.
    fn version(&self, metadata: &Metadata) -> Version {
        self.verified.unwrap_or_else(|| Version {
            generation: self.next_generation(metadata),
            size: self.copy.attributes.size,
            checksum: self.checksum,
            mtime: self.copy.attributes.mtime,
        })
    }

    /// Returns the generation after the newest known one. The clock is used only if none is known, because a
    /// delayed repair must not outrank a later archive request.
    fn next_generation(&self, metadata: &Metadata) -> Generation {
        let records = self.sources.copies.iter().flatten().filter_map(|copy| copy.version);
        match Generation::newest(records.map(|record| record.generation), metadata) {
            Some(newest) => newest.advance(1),
            None => Generation::at(self.sources.archive.now()),
        }
    }

    /// Replaces the other destination's missing or damaged copy with the restored data in `file`.
    ///
    /// Call it before completing the restore, while the file cannot change. `check_request_active` must fail
    /// if Lustre has ended the request.
    ///
    /// Does nothing if no copy is known to be missing or damaged, for example if the other destination is
    /// only unavailable.
    pub fn repair(
        &self,
        file: &File,
        metadata: &Metadata,
        check_request_active: &(dyn Fn() -> Result<()> + Sync),
        control: &Control,
    ) -> Result<()> {
        if !self.sources.may_repair {
            return Ok(());
        }

        let RestoreSources { archive, candidates, .. } = &self.sources;
        let Some(bad_index) =
            candidates.iter().position(|copy| copy.as_ref().is_err_and(Error::is_missing_or_damaged))
        else {
            return Ok(());
        };

        // Choose the generation of the new copy so that an S3 destination will find it. If the file has a
        // reference, the destination looks for the generation in that reference. Otherwise it uses the copy
        // with the highest generation, so the new copy needs a higher generation than the bad copy.
        let version = self.version(metadata);
        let generation = match metadata.reference {
            Some(_) => version.generation,
            None => self.next_generation(metadata),
        };

        // The copy gets the mtime of the archived version, not the present mtime of the file. A copy with a
        // later mtime that lost its checksum record would look like a later copy from another tool. A restore
        // would use it without verifying it.
        let mut metadata = metadata.clone();
        metadata.attributes.mtime = version.mtime;
        metadata.data_version = self.copy.data_version;

        let new = NewCopy {
            fid: self.copy.fid,
            file,
            metadata: &metadata,
            generation,
            checksum: Some(self.checksum),
            // Publish the new copy only if it has the checksum of the restored data, and the restore request
            // is still active.
            approve: &|written| {
                if written == self.checksum { check_request_active() } else { Err(Error::Changed) }
            },
        };
        archive.store_in(bad_index, &new, control)
    }
}

fn resize(file: &File, size: u64) -> Result<()> {
    file.set_len(size).map_err(|error| Error::lustre("resize the file", error))
}
