//! A model of the administrator, who adopts destinations and rebinds copies. The model follows
//! `crates/mover/src/maintenance`.

use coordinatool_archive::{Adopt, Checksum, Fid, RebindMode};

use super::calls::Task;
use super::lustre::{Lustre, LustreFile, Tool};
use super::world::{Site, World};

const MAX_REBIND_ATTEMPTS: usize = 3;

/// The file that the administrator wants back.
#[derive(Debug, Clone)]
pub struct Source {
    pub fid: Fid,
    pub bytes: Vec<u8>,
    mtime: i64,
    /// The destinations that have its copy.
    pub destinations: Vec<usize>,
    pub has_record: bool,
    has_later_file: bool,
}

impl Site {
    pub fn administer(&self) {
        if !self.world().callers.is_empty() {
            return;
        }

        self.world().complete_late_calls();
        self.calmly(|| self.adopt());
        let Some(source) = self.world().pick_rebind_source() else { return };

        let victim = self.world().pick_wrong_rebind_target(&source.bytes);
        match victim {
            Some(new) => self.rebind_by_mistake(source.fid, new),
            None => self.recover(source.fid, source.bytes),
        }
        self.world().rebinding.clear();
    }

    pub fn adopt(&self) {
        let destinations = self.world().storages.len();
        let Lustre { id, has_stored_id, .. } = self.world().lustre;
        self.world().checker.foreign_contents = None;

        for index in 0..destinations {
            let mut world = self.world();
            let storage = &mut world.storages[index];
            if storage.owner().is_some_and(|owner| !has_stored_id || owner != id) {
                storage.delete(storage.owner_name());
            }
            drop(world);

            // Ignore the result, because no faults are injected during an adoption.
            let _ = self.on_mover(Task::Administer, |mover| {
                mover.archive.adopt_destination(index, Adopt::EvenIfEmpty)
            });
        }
    }

    pub fn calmly<T>(&self, work: impl FnOnce() -> T) -> T {
        self.world().is_calm = true;
        let result = work();
        self.world().is_calm = false;
        result
    }

    fn rebind_by_mistake(&self, old: Fid, new: Fid) {
        let is_released = self.world().lustre.files[&new].is_released;
        let is_accepted = self.rebind(old, new);

        // A rebind to a released file needs no check here: the checker notices if a released file has lost
        // its copy.
        let mut world = self.world();
        world.report.refused_rebinds += u64::from(!is_accepted);
        if !is_released {
            world.check_rebind_to_file_with_data(new, is_accepted);
        }
    }

    /// Creates a released placeholder, and gives it the copies of `old` that hold `bytes`.
    fn recover(&self, old: Fid, bytes: Vec<u8>) {
        // After a reformat, FIDs are reused. Create further placeholders, so that `old` can become the FID of
        // this file's placeholder or of an unrelated one.
        while self.world().wants_another_placeholder(old) {
            self.create_placeholder(old, &bytes);
        }
        let new = self.create_placeholder(old, &bytes);

        // Look for the source only after the placeholders exist. If another tool has archived a placeholder
        // with the FID `old`, that tool has overwritten the old copy.
        let source = self.world().find_source(old, &bytes);
        let is_released = self.world().lustre.files[&new].is_released;
        let is_rebound =
            source.is_some() && is_released && (0..MAX_REBIND_ATTEMPTS).any(|_| self.rebind(old, new));

        let mut world = self.world();
        match source {
            Some(source) if is_rebound => world.finish_recovery(&source, new),
            _ => drop(world.lustre.files.remove(&new)),
        }
    }

    /// The placeholder has the size of the lost file, and sometimes its mtime.
    fn create_placeholder(&self, old: Fid, bytes: &[u8]) -> Fid {
        let mut world = self.world();
        let mtime = match world.find_source(old, bytes) {
            Some(source) if world.rng.one_in(2) => source.mtime,
            _ => world.new_mtime(),
        };
        let (ctime, data_version) = (world.clock_seconds(), world.unique_number());
        let zeros = vec![0; bytes.len()];
        let fid = world.lustre.create(LustreFile {
            bytes: zeros,
            mtime,
            ctime,
            data_version,
            ..LustreFile::default()
        });
        world.checker.placeholders.insert(fid);
        world.log("create a placeholder", format_args!("{}, mtime {mtime}", fid.oid));
        let is_archived = world.archive_with_other_tool(fid);
        drop(world);

        if !is_archived {
            self.world().submit(fid, Task::Archive);
            self.calmly(|| self.run_request(fid));
        }
        self.world().release(fid);
        fid
    }

    fn rebind(&self, old: Fid, new: Fid) -> bool {
        self.world().log("rebind", format_args!("{} to {}", old.oid, new.oid));
        self.world().rebinding = vec![old, new];
        let result = self.on_mover(Task::Administer, |mover| {
            mover.archive.plan_rebind(old, new, RebindMode::Command, &mover.control)?.run(&mover.control)
        });
        result.is_ok()
    }
}

impl World {
    /// Returns a lost or released file that has a copy outside the trash.
    fn pick_rebind_source(&mut self) -> Option<Source> {
        let released = self.lustre.files.iter().filter(|(_, file)| file.is_released);
        let lost = self.lustre.lost_files.iter().map(|(fid, bytes)| (fid, bytes));
        let files = released.map(|(fid, file)| (fid, &file.bytes)).chain(lost);

        let with_data = files.filter(|(_, bytes)| bytes.iter().any(|byte| *byte != 0));
        let sources: Vec<Source> =
            with_data.filter_map(|(fid, bytes)| self.find_source(*fid, bytes)).collect();
        self.rng.pick(&sources).cloned()
    }

    fn wants_another_placeholder(&mut self, old: Fid) -> bool {
        self.lustre.next_fid() <= old && !self.rng.one_in(3)
    }

    fn find_source(&self, fid: Fid, bytes: &[u8]) -> Option<Source> {
        let checksum = Checksum::of(bytes);
        let mut destinations = Vec::new();
        let mut intact = Vec::new();
        for (index, storage) in self.storages.iter().enumerate() {
            for (name, copy) in storage.copies_of(fid) {
                // Avoid a file with a damaged copy. A rebind trusts the copies' records, so it could prefer
                // the damaged copy to an intact one.
                let is_intact = copy.bytes == bytes;
                if copy.has_damaged_record
                    || (!is_intact && storage.record(name).is_some_and(|own| own.checksum == checksum))
                {
                    return None;
                }
                if is_intact && !storage.is_in_trash(name) {
                    destinations.push(index);
                    intact.push((copy.mtime, storage.record(name)));
                }
            }
        }

        let mut copies = self.storages.iter().flat_map(|storage| storage.visible_copies(fid));
        Some(Source {
            fid,
            bytes: bytes.to_vec(),
            mtime: intact.first()?.0,
            destinations,
            has_record: intact.iter().all(|(_, record)| record.is_some()),
            has_later_file: copies.any(|(_, copy)| copy.is_first_archive() && copy.bytes != bytes),
        })
    }

    fn finish_recovery(&mut self, source: &Source, new: Fid) {
        self.report.rebinds += 1;
        self.report.rebinds_of_earlier_files += u64::from(source.has_later_file);
        self.report.rebinds_without_record += u64::from(!source.has_record);
        self.note_rebind(source, new);

        if let Some(file) = self.lustre.files.get_mut(&new) {
            file.bytes.clone_from(&source.bytes);
            file.version_of_copy = None;
            file.archiver = if source.has_record { Tool::Mover } else { Tool::LhsmtoolPosix };
        }
    }

    /// Sometimes returns a file with other data, as a mistake in a list of FIDs would.
    fn pick_wrong_rebind_target(&mut self, bytes: &[u8]) -> Option<Fid> {
        let fid = self.pick_file()?;
        let file = &self.lustre.files[&fid];

        // A released file that our mover has not archived may have no reference to its copy. It then looks
        // like a placeholder, so do not choose such a file.
        let is_known_to_have_data = !file.is_released || file.archiver == Tool::Mover;
        let has_own_data = is_known_to_have_data && !file.holds_only_zeros() && file.bytes != bytes;
        if has_own_data && self.rng.one_in(3) { Some(fid) } else { None }
    }
}
