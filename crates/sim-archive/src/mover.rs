//! A model of the mover's workers around the shipped archive. It follows `crates/mover/src/worker`.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_archive::reference::{References, store_and_refer};
use coordinatool_archive::{
    Archive, Attributes, Control, DataVersion, Destination, Error, Expected, Fid, Metadata, Result,
};
use coordinatool_sim_common::violation::GeneralCheck;
use rustix::fs::{MemfdFlags, memfd_create};

use super::calls::{Caller, Condition, Task};
use super::destination::Port;
use super::lustre::{LustreFile, OpenFile, Request, Tool};
use super::world::{Site, World};

const MAX_FILE_BYTES: usize = 64;
pub const MAX_CLOCK_LEAD: Duration = Duration::from_secs(3600);

pub struct Mover {
    pub archive: Archive,
    pub control: Control,
    /// Receives the data of a restore.
    volatile: Arc<File>,
    clock_lead: Duration,
}

impl Site {
    /// Runs `work` on a mover that is not frozen.
    pub fn on_mover<T>(&self, task: Task, work: impl FnOnce(&Mover) -> Result<T>) -> Result<T> {
        let mover = self.idle_mover()?;
        let caller = Caller { task, condition: Condition::Undisturbed, clock_lead: mover.clock_lead };
        self.world().callers.push(caller);
        let result = work(&mover);

        let mut world = self.world();
        if let Err(error) = &result {
            world.log("failed:", format_args!("{error}"));
        }
        if world.callers.pop().is_some_and(|caller| caller.condition == Condition::Crashed) {
            let position = world.callers.len();
            world.movers[position] = None;
        }
        result
    }

    fn idle_mover(&self) -> Result<Arc<Mover>> {
        let mut world = self.world();
        let position = world.callers.len();
        if world.movers.len() <= position {
            world.movers.resize(position + 1, None);
        }

        // Sometimes replace the mover, so that requests also go to movers that have just started and whose
        // clocks differ.
        if let Some(mover) = world.movers[position].clone()
            && !world.rng.one_in(10)
        {
            return Ok(mover);
        }
        let mover = Arc::new(self.start_mover(&mut world)?);
        world.movers[position] = Some(Arc::clone(&mover));
        Ok(mover)
    }

    fn start_mover(&self, world: &mut World) -> Result<Mover> {
        let second = if world.storages.len() > 1 { Some(self.port(world, 1)) } else { None };
        let site = self.clone();
        let archive = Archive::new(self.port(world, 0), second, Arc::new(self.clone()))
            .with_clock(move || site.world().clock());

        let volatile = world.volatile_file().map_err(|error| {
            world.checker.violation = Some(
                GeneralCheck::NoUnexpectedError
                    .violated(format!("the simulator cannot create a file in memory: {error}")),
            );
            Error::Cancelled
        })?;
        Ok(Mover { archive, control: Control::default(), volatile, clock_lead: world.clock_lead() })
    }

    fn port(&self, world: &World, index: usize) -> Box<dyn Destination> {
        Box::new(Port { site: self.clone(), index, kind: world.storages[index].kind })
    }

    /// Runs the file's request, even if a frozen mover is already working on that request.
    pub fn run_request(&self, fid: Fid) {
        let Some(request) = self.world().lustre.files.get(&fid).and_then(|file| file.request) else { return };
        self.world().log("run", format_args!("{request:?} of {}", fid.oid));

        let result = self.on_mover(request.task, |mover| {
            let worker = Worker { mover, file: OpenFile { site: self, fid }, request };
            match request.task {
                Task::Archive => worker.archive(),
                Task::Restore => worker
                    .restore_after_recalls()
                    .inspect_err(|error| self.world().check_failed_restore(fid, error)),
                Task::Remove => worker.remove(),
                Task::EmptyTrash | Task::Administer => Ok(()),
            }
        });

        // A failed request ends, or waits for another mover.
        let mut world = self.world();
        let dirties =
            request.task == Task::Archive && world.scenario.lustre.behaviour().failed_archive_dirties;
        if result.is_err()
            && world.rng.one_in(2)
            && let Some(file) = world.lustre.files.get_mut(&fid)
        {
            let has_ended = file.request.take_if(|current| *current == request).is_some();
            // Skip released files. The HSM simulator checks that a failed archive request for such a file is
            // never reported to the MDT.
            if has_ended && dirties && file.archived_version.is_some() && !file.is_released {
                file.is_dirty = true;
            }
        }
    }

    /// Removes a copy without a request on the MDT. This models a remove that has been frozen for any length
    /// of time, and the remove of a deleted file.
    pub fn remove_without_request(&self) {
        let fid = {
            let mut world = self.world();
            let living = world.lustre.files.keys().copied();
            let fids: Vec<Fid> = living.chain(world.lustre.lost_files.last().map(|(fid, _)| *fid)).collect();
            let Some(&fid) = world.rng.pick(&fids) else { return };
            if world.rebinding.first() == Some(&fid) {
                return;
            }
            world.log("remove without a request", format_args!("{}", fid.oid));
            fid
        };

        if self.on_mover(Task::Remove, |mover| mover.archive.remove(fid)) == Ok(true) {
            self.world().report.stray_removes += 1;
        }
    }

    pub fn empty_a_trash(&self) {
        let destinations = self.world().storages.len() as u64;
        let index = self.world().rng.below(destinations);
        self.empty_trash(index as usize);
    }

    pub fn empty_trash(&self, index: usize) {
        let grace_period = Duration::from_secs(self.world().scenario.grace_seconds);
        self.world().log("empty the trash", format_args!("{index}"));

        // `on_mover` has logged the error, and the next pass repeats the work.
        let _ = self.on_mover(Task::EmptyTrash, |mover| {
            let (emptied, result) = mover.archive.empty_trash(index, grace_period);
            let report = &mut self.world().report;
            report.deleted += emptied.deleted;
            report.reinstated += emptied.reinstated;
            result
        });
    }
}

impl World {
    /// Returns the volatile file for the next mover thread. The files are reused, because creating a file for
    /// each mover would take a third of the time of a seed.
    fn volatile_file(&mut self) -> std::io::Result<Arc<File>> {
        while self.volatile_files.len() <= self.callers.len() {
            self.volatile_files.push(Arc::new(memfd_create("volatile", MemfdFlags::CLOEXEC)?.into()));
        }
        Ok(Arc::clone(&self.volatile_files[self.callers.len()]))
    }

    /// Chooses how far the clock of a host is ahead.
    fn clock_lead(&mut self) -> Duration {
        if self.scenario.has_wrong_clocks && self.rng.one_in(3) {
            Duration::from_secs(self.rng.below(MAX_CLOCK_LEAD.as_secs()))
        } else {
            Duration::ZERO
        }
    }
}

struct Worker<'a> {
    mover: &'a Mover,
    file: OpenFile<'a>,
    request: Request,
}

impl Worker<'_> {
    fn archive(&self) -> Result<()> {
        let Self { mover, file, .. } = self;
        let was_archived = self.check_not_released()?;
        self.check_active()?;
        let data_version = file.call("read the data version", |file| file.data_version)?;
        let unchanged = || {
            let current = file.call("read the data version", |file| (file.data_version, file.is_released))?;
            if current == (data_version, false) { Ok(()) } else { Err(Error::Changed) }
        };

        let mut attempts = 0;
        store_and_refer(file, file.fid, |reference| {
            attempts += 1;
            let metadata = Metadata {
                data_version: Some(DataVersion(data_version)),
                was_archived,
                reference,
                ..file.call("read the attributes", metadata)?
            };
            mover.archive.store(file.fid, &mover.volatile, &metadata, &unchanged, &mover.control)
        })?;

        // The client compares the data version once more, but the file can change right after that.
        self.complete(|file| file.accept_archive(data_version, Tool::Mover))?;
        let report = &mut file.site.world().report;
        report.archives += 1;
        report.repeated_archives += attempts - 1;
        Ok(())
    }

    /// Models all dispatches of one restore. The daemon repeats a restore until no recall is left to wait
    /// for.
    fn restore_after_recalls(&self) -> Result<()> {
        loop {
            match self.restore() {
                Err(Error::Cold(mut copy)) => {
                    self.file.site.world().check_recall_is_needed(self.file.fid);
                    copy.recall()?;
                }
                result => return result,
            }
        }
    }

    fn restore(&self) -> Result<()> {
        let Self { mover, file, .. } = self;
        let fid = file.fid;
        self.check_active()?;

        let references = References::read(file, fid)?;
        let reference = references.current();
        let mut metadata =
            Metadata { was_archived: true, reference, ..file.call("read the attributes", metadata)? };
        let (size, inode) = file.call("read the size at release", |file| {
            (file.is_released.then_some(file.size()), file.inode())
        })?;
        let expected = Expected {
            size,
            mtime: Some(metadata.attributes.mtime),
            stamp: metadata.stamp,
            reference,
            origin: None,
            inode: Some(inode),
        };

        mover.volatile.set_len(0).map_err(|error| Error::lustre("create the temporary file", error))?;
        let restored =
            mover.archive.find_restore_sources(fid, &expected)?.restore(&mover.volatile, &mover.control)?;
        let bytes = read_whole(&mover.volatile)?;
        file.site.world().note_chosen_bytes(fid, &bytes);
        let is_from_trash =
            file.site.world().storages.iter().any(|one| one.is_in_trash(&restored.copy.location));

        if let Some(version) = restored.new_reference(&metadata)
            && references.replace(file, fid, version).is_ok()
        {
            file.site.world().report.new_references += 1;
        }
        metadata.attributes.size = restored.copy.attributes.size;
        if restored.needs_repair()
            && restored.repair(&mover.volatile, &metadata, &|| self.check_active(), &mover.control).is_ok()
        {
            file.site.world().report.repairs += 1;
        }

        let data_version = file.site.world().unique_number();
        self.complete(|file| {
            file.is_released = false;
            file.data_version = data_version;
            file.archived_version = Some(file.data_version);
        })?;
        let mut world = file.site.world();
        world.report.restores += 1;
        world.report.restores_from_trash += u64::from(is_from_trash);
        world.check_restored_bytes(fid, bytes, inode.released_version().map(|version| version.0));
        Ok(())
    }

    fn remove(&self) -> Result<()> {
        self.check_active()?;

        // Check that the file is not released, and mark it as lost. `prevent_release` checks again
        // afterwards, so the two steps act as one.
        self.file.call("mark the file as lost", |file| {
            file.is_lost |= file.archived_version.is_some() && !file.is_released;
            if file.is_released { Err(Error::Cancelled) } else { Ok(()) }
        })??;
        self.mover.archive.remove(self.file.fid)?;

        self.complete(|file| {
            file.archived_version = None;
            file.is_lost = false;
        })?;
        self.file.site.world().report.removes += 1;
        Ok(())
    }

    /// Fails if the file is released. Otherwise returns whether the file is archived.
    fn check_not_released(&self) -> Result<bool> {
        self.file.call("read the flags", |file| {
            if file.is_released { Err(Error::Cancelled) } else { Ok(file.archived_version.is_some()) }
        })?
    }

    fn check_active(&self) -> Result<()> {
        let is_active = self.file.call("confirm the request", |file| file.request == Some(self.request))?;
        if is_active { Ok(()) } else { Err(Error::Cancelled) }
    }

    /// Succeeds if the MDT has accepted the completion, even if its reply is lost. The checker must see its
    /// effect.
    fn complete(&self, effect: impl FnOnce(&mut LustreFile)) -> Result<()> {
        let mut is_accepted = false;
        let reply = self.file.call("complete the request", |file| {
            is_accepted = file.request.take_if(|current| *current == self.request).is_some();
            if is_accepted {
                effect(file);
            }
        });
        if is_accepted {
            return Ok(());
        }

        self.file.site.world().report.rejected_completions += u64::from(reply.is_ok());
        Err(Error::Cancelled)
    }
}

fn metadata(file: &mut LustreFile) -> Metadata {
    let attributes = Attributes { size: file.size(), mtime: file.mtime, ..Attributes::default() };
    Metadata { attributes, stamp: file.stamp, ..Metadata::default() }
}

pub fn read_whole(file: &File) -> Result<Vec<u8>> {
    let mut buffer = [0; MAX_FILE_BYTES];
    let length = file.read_at(&mut buffer, 0).map_err(|error| Error::lustre("read the file", error))?;
    Ok(buffer[..length].to_vec())
}
