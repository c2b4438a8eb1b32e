//! Gives the copy of one file to another file.
//!
//! A FID does not identify a file, because a new file system repeats the FIDs of the old one. A rebind
//! therefore works on one archived version. It selects that version, checks that the new file has no data,
//! and stores the version as the new file's reference. It does not move copies of the old FID that have other
//! data to the trash.
//!
//! The *generation* of a copy is a number that grows with each archive request of its file. Its *record*
//! holds its generation and checksum, and is missing if another tool wrote the copy.

mod rules;

use self::rules::{FoundCopy, Target};
use crate::archive::check_reachable;
use crate::error::overall_error;
use crate::selection::{Candidate, judge_copies};
use crate::{
    Archive, Control, CopyInfo, CopyState, Error, Expected, Fid, Generation, LivingFile, Origin, Purpose,
    Result, Version,
};

/// What the caller of a rebind knows about the two files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RebindMode {
    /// No other file has had the old FID since the old file was deleted. The new file is empty. The caller
    /// will turn it into a released file with the mtime of the copy.
    Undelete,
    /// An administrator has named the FIDs. The wanted copy can belong to any file that has ever had the old
    /// FID.
    Command,
}

/// A rebind that has passed all checks, and has not changed anything yet.
pub struct Rebind<'a> {
    archive: &'a Archive,
    old: Fid,
    new: Fid,
    /// The copies that the new file gets, at most one per destination.
    sources: Vec<FoundCopy>,
    /// The destinations in which the new FID has an earlier copy that no source replaces. The rebind moves
    /// that copy to the trash.
    destinations_to_clear: Vec<usize>,
    reference: Option<Version>,
    /// The old FID has no copies with other content.
    old_fid_has_one_version: bool,
}

impl Archive {
    /// Plans and runs a rebind in [`RebindMode::Undelete`]. The copies alone may not show which version is
    /// right. If the deleted file had a reference, the rebind then takes the copies that a restore of that
    /// file would have tried.
    pub fn rebind_deleted_file(
        &self,
        old: Fid,
        new: Fid,
        last_state: &Expected,
        control: &Control,
    ) -> Result<()> {
        // If the deleted file was a recovered file that still used its origin, no copy is moved. The caller
        // gives the origin xattr to the new file instead.
        if self.origin_in_use(old, last_state)?.is_some() {
            return Ok(());
        }

        let rebind = match self.plan_rebind(old, new, RebindMode::Undelete, control) {
            Err(error) if last_state.reference.is_some() && !matches!(error, Error::Missing(_)) => {
                self.plan_by_reference(old, new, last_state, control).map_err(|_| error)
            }
            result => result,
        };
        rebind?.run(control)
    }

    /// Gives the empty file `new` its own duplicates of the copies that `origin` identifies. `new` then no
    /// longer depends on the origin's FID. The original copies stay under that FID.
    ///
    /// Does nothing if the copies are in an old destination, because no request can remove them there.
    pub fn duplicate_origin(&self, origin: &Origin, new: Fid, control: &Control) -> Result<()> {
        if !self.is_own(origin)? {
            return Ok(());
        }
        let plan = self.plan_by_reference(origin.fid, new, &origin.expected(), control)?;

        // A copy can turn out to be damaged while it is duplicated. Continue in that case, because the copy
        // in the other destination is enough.
        let mut results = Vec::new();
        for source in &plan.sources {
            let sources = vec![source.clone()];
            let destinations_to_clear = plan.destinations_to_clear.clone();
            match (Rebind { sources, destinations_to_clear, old_fid_has_one_version: false, ..plan })
                .run(control)
            {
                Err(error) if !matches!(error, Error::Damaged(_)) => return Err(error),
                result => results.push(result),
            }
        }
        if results.iter().any(Result::is_ok) { Ok(()) } else { Err(overall_error(&results)) }
    }

    /// Plans a rebind from the deleted file `old` to the file `new`. The reference of `old` selects the
    /// copies. Changes nothing.
    ///
    /// The reference is the extended attribute in which the file recorded its archived version, and
    /// `last_state` contains it. Fails if a destination is unreachable, if a restore could also accept
    /// another version, or if `new` has data.
    fn plan_by_reference(
        &self,
        old: Fid,
        new: Fid,
        last_state: &Expected,
        control: &Control,
    ) -> Result<Rebind<'_>> {
        // An unreachable destination could have a later copy, so all must respond.
        let copies = self.find_all(old, last_state, Purpose::Inspect);
        check_reachable(&copies)?;

        // Judge the copies as a restore of the deleted file would have.
        let candidates = judge_copies(copies, last_state);
        let mut sources = Vec::new();
        for (index, candidate) in candidates.iter().enumerate() {
            match candidate {
                Ok(candidate) if candidate.version == last_state.reference => {
                    // The reference stands in for the copy's own record, which can be lost or damaged.
                    let copy = CopyInfo { version: candidate.version, ..candidate.copy.clone() };
                    sources.push(FoundCopy::current(index, copy));
                }
                // A restore would accept this copy although it is not the referenced version. So the
                // reference does not identify the right copy.
                Ok(candidate) => {
                    let message = format!(
                        "the copy {} may be newer than the version that the file's reference xattr names",
                        candidate.copy.location
                    );
                    return Err(Error::Damaged(message));
                }
                // Skip a destination without a usable copy. One copy in the other destination is enough.
                Err(_) => {}
            }
        }
        if sources.is_empty() {
            return Err(overall_error(&candidates));
        }

        let target = self.inspect_target(new, control)?;
        rules::check_target(&sources, &target, RebindMode::Undelete)?;
        Ok(Rebind {
            archive: self,
            old,
            new,
            destinations_to_clear: rules::destinations_to_clear(&sources, &target),
            reference: last_state.reference,
            // The old file is deleted, and was the last one with its FID.
            old_fid_has_one_version: true,
            sources,
        })
    }

    /// Chooses the copies of the FID `old` that are to become those of the FID `new`, and changes nothing. It
    /// can read whole copies to compare them. Fails if it is unclear which copy is meant, or if `new` has
    /// data.
    pub fn plan_rebind(&self, old: Fid, new: Fid, mode: RebindMode, control: &Control) -> Result<Rebind<'_>> {
        let copies = self.copies_to_choose_from(old, mode)?;
        let mut copies = self.without_damaged_records(copies, control)?;
        let target = self.inspect_target(new, control)?;

        // Another tool's copy has no recorded checksum, and reading it can recall it from tape. So read such
        // a copy only if it must be compared with another copy of the old or the new FID.
        if copies.len() > 1 || target.has_copy_or_reference() || self.has_copy_in_trash(new)? {
            for found in &mut copies {
                self.read_checksum_if_unrecorded(found, control)?;
            }
        }

        // A new file system repeats the FIDs of the old one, so an unrelated file can have the old FID now.
        let old_file = self.files().inspect(old)?;
        let chosen = rules::choose_version(&copies, old_file.as_ref(), &target)?;
        let sources = rules::one_per_destination(&chosen)?;
        rules::check_length(&sources, old_file.as_ref(), &target)?;
        rules::check_target(&sources, &target, mode)?;

        Ok(Rebind {
            archive: self,
            old,
            new,
            destinations_to_clear: rules::destinations_to_clear(&sources, &target),
            reference: rules::new_reference(&sources, &target, self.now()),
            old_fid_has_one_version: chosen.len() == copies.len(),
            sources,
        })
    }

    /// Returns at least one copy. The current ones come first.
    fn copies_to_choose_from(&self, old: Fid, mode: RebindMode) -> Result<Vec<FoundCopy>> {
        let mut current = self.stat_all(old);
        if mode == RebindMode::Undelete {
            // All current copies belong to one file, so the rules of a restore can rule out an outdated one.
            let candidates = judge_copies(current, &Expected::default());
            current = candidates.into_iter().map(|candidate| Ok(candidate?.copy)).collect();
        }
        check_reachable(&current)?;

        let mut copies = Vec::new();
        for (index, copy) in current.iter().enumerate() {
            if let Ok(copy) = copy {
                copies.push(FoundCopy::current(index, copy.clone()));
            }
        }

        if mode == RebindMode::Command {
            for (index, destination) in self.destinations().iter().enumerate() {
                let others = destination.other_copies(old)?;
                copies.extend(others.into_iter().map(|copy| FoundCopy::other(index, copy)));
            }
        }
        if copies.is_empty() { Err(overall_error(&current)) } else { Ok(copies) }
    }

    /// Drops the copies whose data does not match their checksum record. Fails if that would drop all copies
    /// of one generation.
    ///
    /// Only copies that have the same generation and different recorded checksums are read. Each archive
    /// request has its own generation, so one of these records must be damaged.
    fn without_damaged_records(&self, copies: Vec<FoundCopy>, control: &Control) -> Result<Vec<FoundCopy>> {
        let mut intact = Vec::new();
        let mut damage = None;
        for found in &copies {
            if copies.iter().any(|other| found.has_record_in_conflict_with(other)) {
                match self.verify_against_own_record(found, control) {
                    Ok(()) => {}
                    Err(error @ Error::Damaged(_)) => {
                        damage = Some(error);
                        continue;
                    }
                    Err(error) => return Err(error),
                }
            }
            intact.push(found.clone());
        }

        // If all copies of a generation are damaged, fail. Otherwise the rebind would silently take another
        // version.
        let has_intact_copy =
            |found: &FoundCopy| intact.iter().any(|kept| kept.generation() == found.generation());
        match damage {
            Some(error) if !copies.iter().all(has_intact_copy) => Err(error),
            _ => Ok(intact),
        }
    }

    /// Reads the whole copy.
    fn verify_against_own_record(&self, found: &FoundCopy, control: &Control) -> Result<()> {
        let candidate =
            Candidate { copy: found.copy.clone(), version: found.version, other_copy_checksum: None };
        candidate.read(&*self.destinations()[found.destination_index], None, control).map(drop)
    }

    /// Returns the state of the file `new` and its current copies. Reads each copy that has no checksum
    /// record, to compute its checksum.
    fn inspect_target(&self, new: Fid, control: &Control) -> Result<Target> {
        let mut copies = Vec::new();
        for (index, copy) in self.stat_all(new).into_iter().enumerate() {
            match copy {
                Ok(copy) => copies.push(FoundCopy::current(index, copy)),
                Err(Error::Missing(_)) => {}
                Err(error) => return Err(error),
            }
        }
        copies.iter_mut().try_for_each(|found| self.read_checksum_if_unrecorded(found, control))?;

        // A tool may have deleted the reference, and a late remove may have moved the file's copy to the trash.
        let mut file = self.files().inspect(new)?;
        if let Some(LivingFile { expected, .. }) = &mut file
            && expected.reference.is_none()
            && copies.is_empty()
        {
            expected.reference = self.newest_version_in_trash(new, expected.size)?;
        }
        Ok(Target { file, residence: self.files().residence(new)?, copies })
    }

    fn newest_version_in_trash(&self, fid: Fid, size: Option<u64>) -> Result<Option<Version>> {
        let mut versions = Vec::new();
        for destination in self.destinations() {
            versions.extend(destination.trashed(fid)?.into_iter().filter_map(|entry| entry.copy.version));
        }
        Ok(versions
            .into_iter()
            .filter(|version| Some(version.size) == size)
            .max_by_key(|version| version.generation))
    }

    /// Returns whether the trash has a copy of `fid`. If the file was created only to receive a copy, a late
    /// remove request may have moved its earlier copy to the trash. A restore could still find that copy.
    fn has_copy_in_trash(&self, fid: Fid) -> Result<bool> {
        for destination in self.destinations() {
            if !destination.trashed(fid)?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads a copy if it has no record. It reads twice, because the checksum can become the new file's reference. A
    /// wrong one would make every restore fail.
    fn read_checksum_if_unrecorded(&self, found: &mut FoundCopy, control: &Control) -> Result<()> {
        if found.version.is_none() {
            let read = || self.destinations()[found.destination_index].read(&found.copy, None, control);
            let checksum = read()?;
            if read()? != checksum {
                return Err(Error::Unavailable(format!(
                    "two reads of the copy {} have returned different data; check the storage, and try again",
                    found.copy.location
                )));
            }

            let (size, mtime) = (found.copy.attributes.size, found.copy.attributes.mtime);
            found.version = Some(Version { generation: Generation(0), size, checksum, mtime });
        }
        Ok(())
    }
}

impl Rebind<'_> {
    /// An interrupted rebind can be planned and run again.
    pub fn run(self, control: &Control) -> Result<()> {
        let Self { archive, old, new, .. } = self;
        let destinations = archive.destinations();
        archive.check_writable()?;

        // Set the reference before creating the copies. The new file has no running HSM request. So if a new
        // copy lands in the trash, only the reference protects that copy from deletion.
        archive.files().set_reference(new, self.reference)?;
        for source in &self.sources {
            let is_in_place = old == new && source.is_current;
            if !is_in_place {
                destinations[source.destination_index].duplicate(&source.copy, new, control)?;
            }
        }
        for index in &self.destinations_to_clear {
            destinations[*index].remove(new)?;
        }

        // `remove` moves all copies of the old FID to the trash. Skip it if one of the copies could belong to
        // another file.
        if old != new && self.old_fid_has_one_version && !self.is_needed_by_old_fid()? {
            archive.remove(old)?;
        }
        Ok(())
    }

    fn is_needed_by_old_fid(&self) -> Result<bool> {
        let files = self.archive.files();
        let Some(file) = files.inspect(self.old)? else { return Ok(false) };
        if file.copy_state != CopyState::Current {
            return Ok(false);
        }

        // If neither the size nor a reference of the file is known, any copy would match the file. In that
        // case, check whether the file is empty. An imported file is not empty, and needs the copy. An empty
        // file does not need the copy, which is left over from an earlier file with the same FID.
        let expects_nothing = file.expected.size.is_none() && file.expected.reference.is_none();
        if expects_nothing && files.residence(self.old)?.is_none_or(|residence| residence.is_empty) {
            return Ok(false);
        }

        let is_own_copy = |copy: &CopyInfo| judge_copies(vec![Ok(copy.clone())], &file.expected)[0].is_ok();
        Ok(self.sources.iter().any(|source| is_own_copy(&source.copy)))
    }
}
