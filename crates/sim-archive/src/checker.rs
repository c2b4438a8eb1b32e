//! Compares the true bytes of files and copies. It reads no record, reference or checksum.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_archive::{Checksum, Error, Fid};
use coordinatool_sim_common::violation::Violation;

use super::administrator::Source;
use super::calls::Condition;
use super::lustre::{LustreFile, Tool};
use super::storage::{Contents, Kind, Storage};
use super::world::World;
use super::{Check, Exemption};

/// What the simulator itself has done to the copies.
#[derive(Debug, Default)]
pub struct Checker {
    pub violation: Option<Violation>,
    /// The copies whose loss is no violation. Each entry has the index of a destination, a file and its
    /// bytes.
    destroyed: BTreeSet<(usize, Fid, Vec<u8>)>,
    /// The files for which a fault may have removed all evidence that identifies a copy written by another
    /// tool.
    pub tampered: BTreeSet<Fid>,
    pub without_records: BTreeSet<Fid>,
    pub archived_by_other_tools: BTreeSet<Fid>,
    /// The files whose xattrs one of root's tools has changed.
    edited: BTreeSet<Fid>,
    /// The files that were created for a rebind. Their data version identifies no copy.
    pub placeholders: BTreeSet<Fid>,
    /// The files that have returned from a backup of the MDT, each with its ctime in the first such backup.
    rewound: BTreeMap<Fid, i64>,
    /// The files for which a restore has chosen wrong bytes with an excuse. It may store their reference before
    /// it completes.
    misled: BTreeSet<Fid>,
    /// The contents of each destination, which must stay unchanged from a reformat of Lustre until the new
    /// file system adopts the destinations. `None` at other times.
    pub foreign_contents: Option<Vec<(usize, Contents)>>,
}

impl World {
    fn fail(&mut self, violation: Violation) {
        self.log("VIOLATION:", format_args!("{violation}"));
        self.checker.violation.get_or_insert(violation);
    }

    /// `released_version` is the data version that the file had before the restore.
    pub fn check_restored_bytes(&mut self, fid: Fid, bytes: Vec<u8>, released_version: Option<u64>) {
        self.add_to_fingerprint(&bytes);
        self.report.restores_after_edits += u64::from(self.checker.edited.contains(&fid));
        let file = &self.lustre.files[&fid];
        if self.must_be_restorable(fid, file) {
            Check::RestoreSucceeds.reached();
        }

        if bytes != file.bytes
            && let Some(exemption) = self.excuse_for_wrong_bytes(fid, file, released_version)
        {
            exemption.count();
            self.lustre.files.remove(&fid);
            return;
        }

        // Another tool stores no reference in the file. After a fault has changed its copies, the right copy
        // may be impossible to identify, so wrong bytes are tolerated.
        if file.archiver != Tool::Mover && self.checker.tampered.contains(&fid) {
            if bytes != file.bytes {
                Exemption::WrongBytesOfOtherTool.count();
                self.lustre.files.remove(&fid);
            }
            return;
        }

        let check = match file.archiver {
            Tool::Mover => Check::RestoredBytesAreRight,
            Tool::PreviousMover | Tool::LhsmtoolPosix => Check::OtherToolsBytesAreRight,
        };
        check.reached();
        if bytes != file.bytes {
            let (restored, right) = (bytes.escape_ascii(), file.bytes.escape_ascii());
            self.fail(
                check.violated(format!("file {} was restored as {restored}, but it held {right}", fid.oid)),
            );
        }
    }

    pub fn note_chosen_bytes(&mut self, fid: Fid, bytes: &[u8]) {
        if let Some(file) = self.lustre.files.get(&fid)
            && file.is_released
            && file.bytes != bytes
            && self.excuse_for_wrong_bytes(fid, file, file.archived_version).is_some()
        {
            self.checker.misled.insert(fid);
        }
    }

    fn excuse_for_wrong_bytes(
        &self,
        fid: Fid,
        file: &LustreFile,
        released_version: Option<u64>,
    ) -> Option<Exemption> {
        if self.has_lost_all_evidence(fid, released_version) {
            return Some(Exemption::WrongBytesAfterTwoFaults);
        }

        let has_proof = self.has_proof(fid, file, released_version);
        let is_misled = !has_proof && !file.has_telling_mtime && self.may_have_copy_from_the_future(fid);
        if is_misled { Some(Exemption::WrongBytesWithForgedMtime) } else { None }
    }

    /// Returns whether Lustre's data version identifies the file's copy.
    fn has_proof(&self, fid: Fid, file: &LustreFile, archived_version: Option<u64>) -> bool {
        // Without the mtime, the data version cannot overrule a reference that a wrong clock has made seem later.
        let may_be_overruled =
            self.scenario.has_wrong_clocks && self.checker.edited.contains(&fid) && !file.has_telling_mtime;
        archived_version == file.version_of_copy && !self.checker.tampered.contains(&fid) && !may_be_overruled
    }

    /// Returns whether a tool has changed the file's reference, and the archive cannot make up for that.
    fn has_lost_all_evidence(&self, fid: Fid, archived_version: Option<u64>) -> bool {
        let Checker { edited, tampered, archived_by_other_tools, placeholders, .. } = &self.checker;
        let has_proof = archived_version == self.lustre.files[&fid].version_of_copy;
        let may_be_out_of_order = self.scenario.has_wrong_clocks && !has_proof;
        edited.contains(&fid)
            && (may_be_out_of_order
                || [tampered, archived_by_other_tools, placeholders].iter().any(|set| set.contains(&fid)))
    }

    /// Returns whether a copy that Lustre does not know can have a higher generation than the file's own.
    fn may_have_copy_from_the_future(&self, fid: Fid) -> bool {
        self.scenario.has_wrong_clocks || self.checker.rewound.contains_key(&fid)
    }

    /// Returns whether nothing tells the file's version from another one of the same size, which seems later.
    fn is_ambiguous(&self, fid: Fid, file: &LustreFile) -> bool {
        if self.has_proof(fid, file, file.archived_version) || !self.may_have_copy_from_the_future(fid) {
            return false;
        }

        let has_old_ctime =
            !self.scenario.has_wrong_clocks && self.checker.rewound.get(&fid) == Some(&file.ctime);
        let mut copies = self.storages.iter().flat_map(|storage| storage.copies_of(fid));
        copies.any(|(_, copy)| copy.bytes != file.bytes && (!has_old_ctime || copy.mtime == file.mtime))
    }

    /// Returns whether a late remove has made it impossible to tell if a placeholder was rebound.
    fn is_removed_placeholder(&self, fid: Fid, file: &LustreFile) -> bool {
        let is_zeros = |bytes: &[u8]| bytes.iter().all(|byte| *byte == 0);
        let mut copies = self.storages.iter().flat_map(|storage| storage.copies_of(fid));
        let is_removed = |(index, storage): (usize, &Storage)| {
            self.intact_copies(index, fid, &file.bytes).all(|name| storage.is_in_trash(name))
        };

        self.checker.placeholders.contains(&fid)
            && copies.any(|(_, copy)| is_zeros(&copy.bytes) != file.holds_only_zeros())
            && self.storages.iter().enumerate().all(is_removed)
    }

    pub fn check_failed_restore(&mut self, fid: Fid, error: &Error) {
        if Exemption::RestoreFailsUnderFault.count_if(self.condition() != Condition::Undisturbed) {
            return;
        }

        self.report.refused_restores += 1;
        let file = &self.lustre.files[&fid];
        if self.must_be_restorable(fid, file) {
            if Exemption::RestoreFailsBesideLaterCopy.count_if(self.is_ambiguous(fid, file))
                || Exemption::RestoreFailsForPlaceholder.count_if(self.is_removed_placeholder(fid, file))
            {
                return;
            }
            self.fail(
                Check::RestoreSucceeds
                    .violated(format!("file {} has a good copy, but its restore failed: {error}", fid.oid)),
            );
        } else if self.responsible_destinations(fid, file).next().is_none() {
            Exemption::RestoreFailsWithoutCopy.count();
        } else {
            Exemption::RestoreFailsWithoutEvidence.count();
        }
    }

    /// Checks that no destination has a warm copy that the restore should have used.
    pub fn check_recall_is_needed(&mut self, fid: Fid) {
        self.report.recalls += 1;
        let Checker { tampered, without_records, archived_by_other_tools, edited, .. } = &self.checker;
        let has_doubts =
            [tampered, without_records, archived_by_other_tools, edited].iter().any(|set| set.contains(&fid));
        let is_disturbed = self.condition() != Condition::Undisturbed;
        if has_doubts || is_disturbed || self.is_ambiguous(fid, &self.lustre.files[&fid]) {
            Exemption::RecallWithDoubts.count();
            return;
        }

        // A restore considers one copy per destination, so a warm duplicate beside a cold copy does not
        // count.
        Check::WarmCopyIsPreferred.reached();
        let file = &self.lustre.files[&fid];
        let warm = self.responsible_destinations(fid, file).find(|&index| {
            self.intact_copies(index, fid, &file.bytes).all(|name| !self.storages[index].is_cold(name))
        });
        if let Some(index) = warm {
            self.fail(Check::WarmCopyIsPreferred.violated(format!(
                "file {} needs a recall, although destination {index} has a warm copy",
                fid.oid
            )));
        }
    }

    fn must_be_restorable(&self, fid: Fid, file: &LustreFile) -> bool {
        let Checker { tampered, without_records, archived_by_other_tools, .. } = &self.checker;
        if self.checker.edited.contains(&fid) {
            let has_evidence = file.archived_version == file.version_of_copy || file.has_telling_mtime;
            return has_evidence && !self.has_lost_all_evidence(fid, file.archived_version);
        }
        if !archived_by_other_tools.contains(&fid) && !without_records.contains(&fid) {
            return self.responsible_destinations(fid, file).next().is_some();
        }

        // The file may have no reference (the xattr that identifies its copy). The right copy can then be
        // identified in only two ways: it has the file's mtime, or it is the newest copy in every
        // destination.
        let mut copies = self.storages.iter().map(|storage| storage.newest_visible_copy(fid));
        let is_in_place = copies.all(|copy| copy.is_some_and(|copy| copy.bytes == file.bytes));
        let is_intact = self.responsible_destinations(fid, file).count() == self.storages.len();
        let has_evidence = file.has_telling_mtime && !tampered.contains(&fid);
        has_evidence || (file.archiver == Tool::Mover && is_in_place && is_intact)
    }

    /// Returns the destinations that must have an intact copy of a file.
    fn responsible_destinations(&self, fid: Fid, file: &LustreFile) -> impl Iterator<Item = usize> {
        let written = if file.archiver == Tool::LhsmtoolPosix { 1 } else { self.storages.len() };
        (0..written).filter(move |index| !self.checker.destroyed.contains(&(*index, fid, file.bytes.clone())))
    }

    /// Runs after every event.
    pub fn check_copies(&mut self) {
        if let Some(violation) = self.find_missing_copy().or_else(|| self.find_changed_foreign_archive()) {
            self.fail(violation);
        }
    }

    fn find_missing_copy(&self) -> Option<Violation> {
        for (fid, file) in &self.lustre.files {
            let is_identifiable = file.archiver == Tool::Mover || !self.checker.tampered.contains(fid);
            let is_placeholder = self.rebinding.contains(fid) && file.holds_only_zeros();
            if !file.is_or_can_be_released()
                || Exemption::CopyOfOtherTool.count_if(!is_identifiable)
                || Exemption::CopyAfterTwoFaults
                    .count_if(self.has_lost_all_evidence(*fid, file.archived_version))
                || Exemption::CopyAfterWrongRestore.count_if(self.checker.misled.contains(fid))
                || Exemption::CopyOfPlaceholder.count_if(is_placeholder)
            {
                continue;
            }

            for index in self.responsible_destinations(*fid, file) {
                Check::NeededCopyExists.reached();
                if self.intact_copies(index, *fid, &file.bytes).next().is_none() {
                    return Some(Check::NeededCopyExists.violated(format!(
                        "destination {index} has lost the last copy of file {}",
                        fid.oid
                    )));
                }
            }
        }
        None
    }

    fn find_changed_foreign_archive(&self) -> Option<Violation> {
        for (index, contents) in self.checker.foreign_contents.iter().flatten() {
            Check::ForeignArchiveIsUnchanged.reached();
            if self.storages[*index].contents != *contents {
                return Some(
                    Check::ForeignArchiveIsUnchanged.violated(format!(
                        "a new file system has changed destination {index} of the old one"
                    )),
                );
            }
        }
        None
    }

    pub fn check_failed_remove(&mut self, fid: Fid, error: &Error) {
        if self.condition() != Condition::Undisturbed {
            return;
        }

        Check::FullArchiveCanBeEmptied.reached();
        if matches!(error, Error::Full(_)) {
            self.fail(
                Check::FullArchiveCanBeEmptied
                    .violated(format!("the copy of file {} cannot be removed: {error}", fid.oid)),
            );
        }
    }

    pub fn check_rebind_to_file_with_data(&mut self, fid: Fid, is_accepted: bool) {
        Check::RebindNeedsPlaceholder.reached();
        if is_accepted {
            self.fail(
                Check::RebindNeedsPlaceholder.violated(format!(
                    "file {} is not released, but has got the copy of another file",
                    fid.oid
                )),
            );
        }
    }

    pub fn note_edited_xattrs(&mut self, fid: Fid) {
        self.checker.edited.insert(fid);
    }

    /// Records a rebind. The faults that the checker has noted for the old file now apply to the new file
    /// too.
    pub fn note_rebind(&mut self, source: &Source, new: Fid) {
        let Checker { destroyed, tampered, without_records, archived_by_other_tools, .. } = &mut self.checker;
        for files in [tampered, without_records, archived_by_other_tools] {
            if files.contains(&source.fid) {
                files.insert(new);
            }
        }

        for index in (0..self.storages.len()).filter(|index| !source.destinations.contains(index)) {
            destroyed.insert((index, new, source.bytes.clone()));
        }
    }

    pub fn check_trash_is_emptied(&mut self) {
        Check::TrashIsEmptied.reached();
        let leftover = self.storages.iter().find_map(|storage| {
            let mut trashed = storage.contents.copies().filter(|(name, ..)| storage.is_in_trash(name));
            trashed.find(|(_, fid, _)| !self.lustre.files.contains_key(fid)).map(|(name, ..)| name.clone())
        });
        if let Some(name) = leftover {
            self.fail(
                Check::TrashIsEmptied
                    .violated(format!("the copy {name} of a deleted file stays in the trash")),
            );
        }
    }

    /// Records that a fault has destroyed a copy with these bytes, so that their loss is no violation. The
    /// loss still is a violation if the destination has a spare copy that the product must use.
    pub fn note_destroyed_copy(&mut self, index: usize, fid: Fid, bytes: Vec<u8>) {
        self.checker.tampered.insert(fid);

        // While a mover is working, tolerate the loss even if there is a spare copy. The mover may already
        // have decided to delete that copy.
        let file = self.lustre.files.get(&fid);
        let is_needed = file.is_some_and(|file| file.is_or_can_be_released() && file.bytes == bytes);
        let has_spare_copy = is_needed && self.has_spare_copy(index, fid, &bytes);
        Exemption::UnusableSpareCopy.count_if(
            is_needed && !has_spare_copy && self.intact_copies(index, fid, &bytes).next().is_some(),
        );
        if !has_spare_copy || Exemption::SpareCopyWhileMoverWorks.count_if(!self.is_idle()) {
            self.checker.destroyed.insert((index, fid, bytes));
        }
    }

    fn has_spare_copy(&self, index: usize, fid: Fid, bytes: &[u8]) -> bool {
        // A restore reads only one of the objects that are outside the trash of a bucket.
        let storage = &self.storages[index];
        // The trash deletes a cold duplicate of a cold copy, because it can read neither.
        let has_hidden_damage = storage.copies_of(fid).any(|(name, copy)| {
            storage.is_cold(name)
                && copy.bytes != bytes
                && storage.record(name).is_some_and(|own| own.checksum == Checksum::of(bytes))
        });
        self.intact_copies(index, fid, bytes)
            .filter(|name| !storage.contents.objects[*name].has_damaged_record)
            .filter(|name| !(has_hidden_damage && storage.is_cold(name)))
            .any(|name| storage.kind == Kind::Directory || storage.is_in_trash(name))
    }

    /// Records that the MDT was restored from a backup. The copies of the file versions in that backup may
    /// have been deleted from the trash since the backup was made.
    pub fn note_restored_mdt(&mut self) {
        // Another tool may have archived a file after the backup was made. The restored MDT has then lost
        // that archive request, but nothing in the copy shows this. So treat such a file as archived by
        // another tool.
        for (fid, file) in &mut self.lustre.files {
            if self.checker.archived_by_other_tools.contains(fid) && file.archiver == Tool::Mover {
                Exemption::ArchiverAfterMdtBackup.count();
                file.archiver = Tool::PreviousMover;
            }
        }

        for (fid, file) in &self.lustre.files {
            self.checker.tampered.insert(*fid);
            self.checker.rewound.entry(*fid).or_insert(file.ctime);
            for index in 0..self.storages.len() {
                if file.is_released && !self.has_spare_copy(index, *fid, &file.bytes) {
                    Exemption::CopyDeletedBeforeMdtBackup.count();
                    self.checker.destroyed.insert((index, *fid, file.bytes.clone()));
                }
            }
        }
    }

    pub fn note_reformat(&mut self) {
        let mut foreign = Vec::new();
        for (index, storage) in self.storages.iter().enumerate() {
            // A destination without a recorded owner counts as in use only if it has copies outside the
            // trash.
            let is_in_use = storage.contents.copies().any(|(name, ..)| storage.is_visible(name));
            if storage.owner().is_some() || is_in_use {
                foreign.push((index, storage.contents.clone()));
            } else {
                Exemption::UnownedDestination.count();
            }
        }
        self.checker.foreign_contents = Some(foreign);
    }

    fn intact_copies(&self, index: usize, fid: Fid, bytes: &[u8]) -> impl Iterator<Item = &String> {
        // A restore finds a displaced object by the checksum in its key.
        let storage = &self.storages[index];
        let intact = storage.copies_of(fid).filter(move |(_, copy)| copy.bytes == bytes);
        intact
            .map(|(name, _)| name)
            .filter(|name| storage.kind == Kind::Bucket || !storage.is_displaced(name))
    }
}
