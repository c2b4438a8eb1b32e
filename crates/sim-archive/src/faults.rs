//! The faults of the destinations and of Lustre that happen between calls.

use coordinatool_archive::posix::record::{self, Record};
use coordinatool_archive::{Checksum, Version, reference};

use super::directory;
use super::lustre::Lustre;
use super::mover::MAX_CLOCK_LEAD;
use super::storage::{Kind, Storage};
use super::world::{NANOS_PER_SECOND, World};

impl World {
    pub fn inject_fault(&mut self) {
        // Inject no fault during a rebind, or while the destinations hold the copies of the old file system.
        // The checker expects those copies to stay unchanged.
        if self.checker.foreign_contents.is_some() || !self.rebinding.is_empty() {
            return;
        }

        let index = self.rng.below(self.storages.len() as u64) as usize;
        match self.rng.below(16) {
            0..4 if self.scenario.damages_copies => self.damage_copy(index),
            4..7 if self.scenario.restores_destinations => self.back_up_or_restore_destination(index),
            7..10 if self.scenario.restores_mdt => self.back_up_or_restore_mdt(),
            10 if self.scenario.loses_xattrs => self.lose_xattrs(index),
            11 if self.scenario.reformats => self.reformat(),
            12 => self.storages[index].is_full ^= true,
            13 => self.lose_power(index),
            14 => self.restart_mdt(),
            15 if self.scenario.damages_copies && !self.scenario.lacks_xattrs => self.damage_record(index),
            _ => self.storages[index].is_full = false,
        }
    }

    /// Ends all faults, and waits until the grace period has passed on every clock.
    pub fn calm_down(&mut self) {
        self.log("the faults stop", format_args!(""));
        self.complete_late_calls();
        self.check_copies();
        self.restart_mdt();
        self.storages.iter_mut().for_each(|storage| storage.is_full = false);
        self.nanos += (MAX_CLOCK_LEAD.as_secs() + self.scenario.grace_seconds + 1) * NANOS_PER_SECOND;
        self.is_calm = true;
    }

    fn damage_copy(&mut self, index: usize) {
        let contents = &mut self.storages[index].contents;
        let names: Vec<_> = contents.copies().map(|(name, fid, _)| (name.clone(), fid)).collect();
        let Some((name, fid)) = self.rng.pick(&names).cloned() else { return };
        let Some(original) = contents.objects.remove(&name) else { return };

        let mut damaged = original.clone();
        match self.rng.below(4) {
            0 => damaged.bytes.clear(),
            1 => damaged.bytes.truncate(2),
            _ => damaged.bytes.fill(b'!'),
        }
        if !damaged.bytes.is_empty() {
            contents.objects.insert(name, damaged);
        }

        self.report.damaged_copies += 1;
        self.log("damage a copy", format_args!(""));
        self.log_storage(index);
        self.note_destroyed_copy(index, fid, original.bytes);
    }

    /// Changes a digit of the checksum in the record of a referenced copy. The data stays restorable.
    fn damage_record(&mut self, index: usize) {
        let Some(fid) = self.pick_file() else { return };
        let xattrs = &self.lustre.files[&fid].xattrs;
        let references: Vec<_> = xattrs.values().filter_map(|value| reference::decode(value).ok()).collect();
        let [(owner, reference)] = references[..] else { return };

        // Inject this fault only if the file's reference (the xattr that identifies its copy) cannot change.
        // A running archive request could replace the reference, and so could a backup.
        let may_lose_reference =
            !self.is_idle() || self.scenario.can_set_references_back() || self.scenario.has_other_tools();
        let (storage, path) = (&mut self.storages[index], directory::path(fid));
        if may_lose_reference || owner != fid || storage.record(&path) != Some(reference) {
            return;
        }
        let Some(copy) = storage.contents.objects.get_mut(&path) else { return };

        let version = Version { checksum: Checksum(reference.checksum.0 ^ 1), ..reference };
        copy.xattrs.insert(record::XATTR.to_owned(), Record { version, identity: None }.to_string().into());
        copy.has_damaged_record = true;
        self.report.damaged_records += 1;
        self.log("damage the record", format_args!("of {} in {index}", fid.oid));
    }

    fn back_up_or_restore_destination(&mut self, index: usize) {
        let storage = &mut self.storages[index];
        let Some(backup) = storage.backup.take() else {
            storage.backup = Some(storage.contents.clone());
            return;
        };

        // The administrator keeps the present owner, because the backup may be from an earlier file system.
        let replaced = std::mem::replace(&mut storage.contents, backup);
        let owner = storage.owner_name();
        storage.delete(owner);
        storage
            .contents
            .objects
            .extend(replaced.objects.get(owner).map(|file| (owner.to_owned(), file.clone())));
        storage.lose_staged_copies();
        storage.last_deleted = None;
        self.report.destination_backups += 1;
        self.log("restore a destination from its backup", format_args!(""));
        self.log_storage(index);

        self.checker.tampered.extend(self.storages[index].contents.copies().map(|(_, fid, _)| fid));
        for (_, fid, copy) in replaced.copies() {
            self.note_destroyed_copy(index, fid, copy.bytes.clone());
        }
    }

    /// Deletes the checksum records, which a directory stores in xattrs. A bucket cannot lose them, because
    /// they are part of its object keys.
    fn lose_xattrs(&mut self, index: usize) {
        if self.storages[index].kind == Kind::Bucket {
            return;
        }

        for copy in self.storages[index].contents.objects.values_mut() {
            let Some(fid) = copy.copy_of else { continue };
            copy.xattrs.clear();
            self.checker.tampered.insert(fid);
            self.checker.without_records.insert(fid);
        }
        self.report.lost_xattrs += 1;
        self.log("lose the xattrs", format_args!(""));
        self.log_storage(index);
    }

    /// Simulates a power loss, which loses only staged copies and the last deletion. All other changes are
    /// synced before their calls return, and `calls.rs` interrupts the calls themselves.
    fn lose_power(&mut self, index: usize) {
        let storage = &mut self.storages[index];
        storage.lose_staged_copies();
        if storage.kind == Kind::Bucket {
            return;
        }

        if let Some((name, copy)) = storage.last_deleted.take() {
            self.report.power_losses += 1;
            storage.insert(name, copy);
        }
        self.log("lose power", format_args!(""));
        self.log_storage(index);
    }

    fn restart_mdt(&mut self) {
        self.log("restart the MDT", format_args!(""));
        for file in self.lustre.files.values_mut() {
            self.report.forgotten_requests += u64::from(file.request.take().is_some());
        }
    }

    fn back_up_or_restore_mdt(&mut self) {
        if self.mdt_backup.is_none() {
            self.mdt_backup = Some(self.lustre.clone());
            self.log("back up the MDT", format_args!(""));
            return;
        }
        // Skip this fault while a mover is working, because all clients must mount the file system again.
        if !self.callers.is_empty() {
            return;
        }
        let Some(mut backup) = self.mdt_backup.take() else { return };

        // The data on the OSTs is newer than the MDT's backup, so only the files that were released still
        // match their copies.
        for file in backup.files.values_mut().filter(|file| !file.is_released) {
            file.data_version = self.unique_number();
        }
        // A real mover stores the id when it starts, and the simulated one only with its first request.
        backup.has_stored_id = self.lustre.has_stored_id;
        self.report.mdt_backups += 1;
        self.log("restore the MDT from its backup", format_args!(""));
        self.replace_file_system(backup);
        self.note_restored_mdt();
    }

    fn reformat(&mut self) {
        if !self.callers.is_empty() {
            return;
        }

        self.report.reformats += 1;
        self.log("reformat", format_args!(""));
        let id = self.unique_number();
        self.mdt_backup = None;
        let mut new = Lustre::format(id);
        if self.scenario.edits_xattrs && self.rng.one_in(2) {
            self.copy_tree_to(&mut new);
        }
        self.replace_file_system(new);
        self.note_reformat();
    }

    fn replace_file_system(&mut self, mut new: Lustre) {
        self.complete_late_calls();
        self.movers.clear();
        self.xattr_backups.clear();

        let released = self.lustre.files.iter().filter(|(_, file)| file.is_released);
        new.lost_files.extend(released.map(|(fid, file)| (*fid, file.bytes.clone())));
        self.lustre = new;
        self.restart_mdt();
    }
}

impl Storage {
    fn lose_staged_copies(&mut self) {
        self.contents.objects.retain(|path, _| !directory::is_staged(path));
    }
}
