//! The calls that a directory and a bucket have in common, among them the transfer of a copy's data.

use std::fs::File;
use std::os::unix::fs::FileExt;

use coordinatool_archive::{Checksum, Error, NewCopy, Result};

use super::calls::{Condition, Task};
use super::storage::Storage;
use super::world::{Site, World};

const MAX_FILE_BYTES: usize = 64;

/// A mover's connection to one destination.
#[derive(Clone)]
pub struct Port {
    pub site: Site,
    pub index: usize,
}

impl Port {
    pub fn call<T>(&self, name: &'static str, effect: impl FnOnce(&mut Storage) -> T) -> Result<T> {
        self.site.call(name, |world| effect(&mut world.storages[self.index]))
    }

    pub fn minor_call<T>(&self, name: &'static str, effect: impl FnOnce(&mut Storage) -> T) -> Result<T> {
        self.site.minor_call(name, |world| effect(&mut world.storages[self.index]))
    }

    pub fn change<T>(
        &self,
        name: &'static str,
        effect: impl FnOnce(&mut Storage) -> T + Send + 'static,
    ) -> Result<T> {
        let index = self.index;
        self.site.change(name, move |world| {
            let result = effect(&mut world.storages[index]);
            world.log_storage(index);
            result
        })
    }

    /// Returns the data for a new copy, unless the destination is full.
    pub fn data_for(&self, new: &NewCopy<'_>) -> Result<Vec<u8>> {
        let bytes = self.read_source(new)?;
        let bytes = bytes.get(..new.metadata.attributes.size as usize).ok_or(Error::Changed)?.to_vec();

        if self.call("write the data", |storage| storage.is_full)? {
            self.site.world().report.full_destinations += 1;
            return Err(Error::Full("the destination is full".to_owned()));
        }
        Ok(bytes)
    }

    /// Only a restore uses a real file. An archive request reads the data from the Lustre model, so that
    /// users can change it during the copy.
    fn read_source(&self, new: &NewCopy<'_>) -> Result<Vec<u8>> {
        if self.site.world().task() == Some(Task::Restore) {
            self.site.note_chosen_bytes(new.fid);
            return read_whole(new.file);
        }
        self.site.file(new.fid).call("read the file", |file| file.bytes.clone())
    }

    /// Writes the first `size` bytes of a copy to `target`, and returns their checksum.
    pub fn read_copy(&self, name: &str, size: u64, target: Option<&File>) -> Result<Checksum> {
        let bytes = self.site.call("read a copy", |world| world.read_copy(self.index, name))?;
        let bytes = bytes.ok_or_else(|| Error::Unavailable(format!("{name} has vanished")))?;
        let Some(bytes) = bytes.get(..size as usize) else {
            return Err(Error::Damaged(format!("{name} ends early")));
        };

        if let Some(target) = target {
            target.write_all_at(bytes, 0).map_err(|error| Error::lustre("write the file", error))?;
        }
        Ok(Checksum::of(bytes))
    }
}

impl World {
    fn read_copy(&mut self, index: usize, name: &str) -> Option<Vec<u8>> {
        let storage = &self.storages[index];
        let copy = storage.contents.objects.get(name)?;
        let (mut bytes, fid) = (copy.bytes.clone(), copy.copy_of?);
        if let Some(caller) = self.callers.last_mut() {
            caller.has_read_from_trash = storage.is_in_trash(name);
        }

        if self.scenario.damages_copies && !self.is_calm && self.rng.one_in(10) {
            self.report.wrong_reads += 1;
            self.log("wrong data from", format_args!("{name}"));
            self.worsen_condition(Condition::Disturbed);
            self.checker.tampered.insert(fid);
            bytes.fill(b'?');
        }
        Some(bytes)
    }

    pub fn log_storage(&mut self, index: usize) {
        if self.is_traced {
            self.print("  ->", format_args!("{index}:{}", self.storages[index]));
        }
    }
}

pub fn read_whole(file: &File) -> Result<Vec<u8>> {
    let mut buffer = [0; MAX_FILE_BYTES];
    let length = file.read_at(&mut buffer, 0).map_err(|error| Error::lustre("read the file", error))?;
    Ok(buffer[..length].to_vec())
}
