//! The administrator adopts destinations and rebinds copies. It follows `crates/mover/src/maintenance`.

use coordinatool_archive::{Adopt, Fid};

use super::calls::Task;
use super::lustre::{LustreFile, Tool};
use super::storage::Kind;
use super::world::{Site, World};

const MAX_REBIND_ATTEMPTS: usize = 3;

impl Site {
    pub fn administer(&self) {
        if !self.world().callers.is_empty() {
            return;
        }

        self.world().complete_late_calls();
        self.calmly(|| self.adopt());
        let Some((old, bytes)) = self.world().pick_rebind_source() else { return };

        let victim = self.world().pick_wrong_rebind_target(&bytes);
        match victim {
            Some(new) if self.rebind(old, new) => {}
            Some(_) => self.world().report.refused_rebinds += 1,
            None => self.recover(old, bytes),
        }
        self.world().rebinding.clear();
    }

    pub fn adopt(&self) {
        let destinations = self.world().storages.len();
        let id = self.world().lustre.id;
        self.world().checker.foreign_contents = None;

        for index in 0..destinations {
            self.world().storages[index].owner.take_if(|owner| *owner != id);
            // The callers have stopped the faults.
            let _ = self.on_mover(Task::Administer, |mover| {
                mover.archive.adopt_destination(index, Adopt::EvenIfEmpty)
            });
        }
    }

    fn calmly(&self, work: impl FnOnce()) {
        self.world().is_calm = true;
        work();
        self.world().is_calm = false;
    }

    /// Creates a released placeholder, and gives it the copies of `old`.
    fn recover(&self, old: Fid, bytes: Vec<u8>) {
        let mtime = self.world().new_mtime();
        let placeholder = LustreFile { bytes: vec![0; bytes.len()], mtime, ..LustreFile::default() };
        let new = self.world().lustre.create(placeholder);

        // After a reformat, the placeholder can have the FID whose copy it is meant to get.
        if new != old {
            self.world().submit(new, Task::Archive);
            self.calmly(|| self.run_request(new));
        }
        let is_released = self.world().release(new);
        let is_rebound = is_released && (0..MAX_REBIND_ATTEMPTS).any(|_| self.rebind(old, new));

        let mut world = self.world();
        if is_rebound {
            world.report.rebinds += 1;
            world.lustre.files.entry(new).and_modify(|file| file.bytes = bytes);
        } else {
            world.lustre.files.remove(&new);
        }
    }

    fn rebind(&self, old: Fid, new: Fid) -> bool {
        self.world().log("rebind", format_args!("{} to {}", old.oid, new.oid));
        self.world().rebinding = vec![old, new];
        self.on_mover(Task::Administer, |mover| mover.archive.rebind(old, new, &mover.control)).is_ok()
    }
}

impl World {
    /// Returns a lost or released file whose copies are in place. A rebind has no reference to tell which is right.
    fn pick_rebind_source(&mut self) -> Option<(Fid, Vec<u8>)> {
        let released = self.lustre.files.iter().filter(|(_, file)| file.is_released);
        let mut sources: Vec<_> = released.map(|(fid, file)| (*fid, file.bytes.clone())).collect();
        sources.extend(self.lustre.lost_files.iter().cloned());

        sources.retain(|(fid, bytes)| {
            self.storages.iter().all(|storage| {
                let copy = storage.newest_visible_copy(*fid);

                // A later object could leave the trash of a bucket during the rebind.
                let last = storage.copies_of(*fid).last().map(|(_, copy)| copy);
                let stays_newest = storage.kind == Kind::Directory || copy == last;
                stays_newest && copy.is_some_and(|copy| copy.bytes == *bytes && copy.record.is_some())
            })
        });
        self.rng.pick(&sources).cloned()
    }

    /// Sometimes returns a released file with other data, as a mistake in a list of FIDs would.
    fn pick_wrong_rebind_target(&mut self, bytes: &[u8]) -> Option<Fid> {
        let fid = self.pick_file()?;
        let file = &self.lustre.files[&fid];
        let has_own_data = file.is_released && file.archiver == Tool::Mover && file.bytes != bytes;
        if has_own_data && self.rng.one_in(2) { Some(fid) } else { None }
    }
}
