//! The simulated interface to a destination: the part that is the same for directories and buckets.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use coordinatool_archive::{
    Adopt, Checksum, Control, CopyInfo, Destination, Error, Fid, FileSystemId, Generation, NewCopy, Purpose,
    Result, Trashed, Version,
};

use super::calls::{Condition, Task};
use super::lustre::OpenFile;
use super::storage::{Kind, Storage, StoredCopy};
use super::world::{Site, World};
use super::{bucket, directory};

pub struct Port {
    pub site: Site,
    pub index: usize,
    pub kind: Kind,
}

impl Port {
    pub fn call<T>(&self, name: &'static str, effect: impl FnOnce(&mut Storage) -> T) -> Result<T> {
        self.site.call(name, |world| effect(&mut world.storages[self.index]))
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

    /// Reads the data for a new copy, and passes its checksum to `new.approve`, which may reject the copy.
    pub fn prepare_copy(&self, new: &NewCopy<'_>) -> Result<StoredCopy> {
        let size = new.metadata.attributes.size;
        let bytes = self.read_source(new)?;
        let bytes = bytes.get(..size as usize).ok_or(Error::Changed)?.to_vec();

        if self.call("write the data", |storage| storage.is_full)? {
            let mut world = self.site.world();
            world.report.full_destinations += 1;
            return Err(Error::Full("the destination is full".to_owned()));
        }

        let checksum = Checksum::of(&bytes);
        (new.approve)(checksum)?;
        let record =
            Version { generation: new.generation, size, checksum, mtime: new.metadata.attributes.mtime };
        let is_first_archive = new.metadata.is_first_archive();
        let data_version = new.metadata.data_version_for(checksum).map(|version| version.encode(new.fid));
        Ok(StoredCopy { is_first_archive, data_version, ..StoredCopy::new(new.fid, bytes, record) })
    }

    /// Only a restore uses a real file. An archive request reads the data from the Lustre model, so that
    /// users can change it during the copy.
    fn read_source(&self, new: &NewCopy<'_>) -> Result<Vec<u8>> {
        let is_repair = self.site.world().callers.last().is_some_and(|caller| caller.task == Task::Restore);
        if is_repair {
            return super::mover::read_whole(new.file);
        }
        OpenFile { site: &self.site, fid: new.fid }.call("read the file", |file| file.bytes.clone())
    }
}

impl Destination for Port {
    fn name(&self) -> &str {
        "the destination"
    }

    fn probe(&self, _adopt: Adopt) -> Result<()> {
        self.call("probe", |_| ())
    }

    fn owner(&self) -> Result<Option<FileSystemId>> {
        self.call("read the owner", |storage| storage.owner)
    }

    fn set_owner(&self, owner: FileSystemId) -> Result<()> {
        self.call("record the owner", |storage| storage.owner = storage.owner.or(Some(owner)))
    }

    /// Always false, because the simulated administrator never hands an archive over to another file system.
    fn is_handed_over(&self) -> Result<bool> {
        Ok(false)
    }

    fn mark_handed_over(&self) -> Result<()> {
        Err(Error::Other { errno: libc::ENOTSUP, message: "the hand-over is not simulated".to_owned() })
    }

    fn owner_location(&self) -> String {
        "the record of the owner".to_owned()
    }

    fn store(&self, new: &NewCopy<'_>, _control: &Control) -> Result<()> {
        match self.kind {
            Kind::Directory => directory::store(self, new),
            Kind::Bucket => bucket::store(self, new),
        }
    }

    fn stat(&self, fid: Fid) -> Result<Option<CopyInfo>> {
        self.find(fid, None, Purpose::Inspect)
    }

    fn find(&self, fid: Fid, reference: Option<Version>, _purpose: Purpose) -> Result<Option<CopyInfo>> {
        match self.kind {
            Kind::Directory => self.call("inspect a copy", |storage| storage.describe(&directory::path(fid))),
            Kind::Bucket => bucket::find(self, fid, reference),
        }
    }

    fn generations(&self, fid: Fid) -> Result<Vec<Generation>> {
        self.call("list a file's generations", |storage| {
            let is_listed = |name: &str| storage.kind == Kind::Bucket || !storage.is_displaced(name);
            let copies = storage.copies_of(fid).filter(|(name, _)| is_listed(name));
            copies.filter_map(|(_, copy)| copy.record).map(|record| record.generation).collect()
        })
    }

    fn other_copies(&self, fid: Fid) -> Result<Vec<CopyInfo>> {
        self.call("list the other copies", |storage| {
            let current = storage.visible_copies(fid).last().map(|(name, _)| name);
            let others = storage.copies_outside_trash(fid).filter(|(name, _)| Some(*name) != current);
            others.filter_map(|(name, _)| storage.describe(name)).collect()
        })
    }

    fn layout(&self, _copy: &CopyInfo) -> Result<Option<Vec<u8>>> {
        Ok(None)
    }

    fn read(&self, copy: &CopyInfo, target: Option<&File>, _control: &Control) -> Result<Checksum> {
        self.refuse_if_cold(copy)?;
        let bytes = self.site.call("read a copy", |world| world.read_copy(self.index, copy))?;
        let bytes = bytes.ok_or_else(|| Error::Unavailable(format!("{} has vanished", copy.location)))?;
        let Some(bytes) = bytes.get(..copy.attributes.size as usize) else {
            return Err(Error::Damaged(format!("{} ends early", copy.location)));
        };

        if let Some(target) = target {
            target.write_all_at(bytes, 0).map_err(|error| Error::lustre("write the file", error))?;
        }
        Ok(Checksum::of(bytes))
    }

    fn check_readable(&self, copy: &CopyInfo) -> Result<()> {
        self.refuse_if_cold(copy)
    }

    fn remove(&self, fid: Fid) -> Result<bool> {
        // An entry in the trash needs space too.
        let has_no_room =
            |storage: &mut Storage| storage.is_full && storage.newest_visible_copy(fid).is_some();
        if self.site.world().scenario.trash_needs_room && self.call("create a trash entry", has_no_room)? {
            return Err(Error::Full("the destination is full".to_owned()));
        }

        match self.kind {
            Kind::Directory => directory::remove(self, fid),
            Kind::Bucket => bucket::move_to_trash(self, fid, Generation(0)..Generation(u64::MAX)),
        }
    }

    fn list(&self, after: Option<Fid>, limit: usize) -> Result<Vec<Fid>> {
        self.call("list the copies", |storage| {
            let visible = storage.contents.copies.iter().filter(|(name, _)| storage.is_visible(name));
            let fids: BTreeSet<Fid> = visible.map(|(_, copy)| copy.fid).collect();
            fids.into_iter().filter(|fid| Some(*fid) > after).take(limit).collect()
        })
    }

    fn duplicate(&self, copy: &CopyInfo, new: Fid, _control: &Control) -> Result<()> {
        self.remove(new)?;
        match self.kind {
            Kind::Directory => directory::duplicate(self, copy, new),
            Kind::Bucket => bucket::duplicate(self, copy, new),
        }
    }

    fn visit_trash(&self, visit: &mut dyn FnMut(Fid) -> Result<()>) -> Result<()> {
        let fids: BTreeSet<Fid> = self.call("list the trash", |storage| {
            storage.contents.trash.values().map(|(fid, _)| *fid).collect()
        })?;
        fids.into_iter().try_for_each(visit)
    }

    fn trashed(&self, fid: Fid) -> Result<Vec<Trashed>> {
        self.call("list a file's trash", |storage| {
            let entries = storage.contents.trash.iter().filter(|(_, (owner, _))| *owner == fid);
            entries
                .filter_map(|(name, (_, since))| {
                    Some(Trashed { copy: storage.describe(name)?, since: *since })
                })
                .collect()
        })
    }

    fn reinstate(&self, trashed: &Trashed) -> Result<()> {
        match self.kind {
            Kind::Directory => directory::reinstate(self, &trashed.copy),
            Kind::Bucket => bucket::take_from_trash(self, trashed.copy.location.clone()),
        }
    }

    fn delete(&self, trashed: &Trashed) -> Result<()> {
        let name = trashed.copy.location.clone();
        self.change("delete a copy", move |storage| storage.delete(&name))
    }

    fn clean(&self, _min_age: Duration) -> Result<u64> {
        Ok(0)
    }
}

impl World {
    fn read_copy(&mut self, index: usize, copy: &CopyInfo) -> Option<Vec<u8>> {
        let mut bytes = self.storages[index].contents.copies.get(&copy.location)?.bytes.clone();
        if self.scenario.damages_copies && !self.is_calm && self.rng.one_in(10) {
            self.report.wrong_reads += 1;
            self.log("wrong data from", format_args!("{}", copy.location));
            self.worsen_condition(Condition::Disturbed);
            self.checker.tampered.insert(copy.fid);
            bytes.fill(b'?');
        }
        Some(bytes)
    }

    pub fn log_storage(&mut self, index: usize) {
        let contents = std::mem::take(&mut self.storages[index].contents);
        self.log("  ->", format_args!("{index}:{contents}"));
        self.storages[index].contents = contents;
    }
}
