//! The mover processes. Each runs the shipped workers, archive and destinations, with the part of the HSM daemon
//! that dispatches a request again.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_archive::bucket::Bucket;
use coordinatool_archive::posix::{Options, Posix};
use coordinatool_archive::{Adopt, Archive, Control, Destination, Error, Fid, Result};
use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Action, ActionItem};
use coordinatool_hsm_protocol::recall::{DeferralCause, add_permit};
use coordinatool_mover::worker::{
    Attempt, AttemptEnd, AvailableDestinations, MoverProcess, Observation, Worker, WorkerSettings,
};
use coordinatool_mover_link::guards::SearchBudget;
use coordinatool_sim_common::violation::GeneralCheck;
use rustix::fs::{MemfdFlags, memfd_create};

use super::calls::{Caller, Condition, Task};
use super::data::Port;
use super::directory;
use super::storage::Kind;
use super::world::{Site, World};

pub(crate) const ARCHIVE_ID: u32 = 1;
pub const MAX_CLOCK_LEAD: Duration = Duration::from_secs(3600);

pub struct Mover {
    pub archive: Archive,
    pub control: Control,
    site: Site,
    search_budget: SearchBudget,
    clock_lead: Duration,
}

impl Site {
    /// Runs `work` on a mover that is not frozen.
    pub fn on_mover<T>(&self, task: Task, work: impl FnOnce(&Mover) -> Result<T>) -> Result<T> {
        let mover = self.idle_mover()?;
        let caller = Caller {
            task,
            condition: Condition::Undisturbed,
            clock_lead: mover.clock_lead,
            has_read_from_trash: false,
        };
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
        let second = if world.storages.len() > 1 { Some(self.destination(world, 1)) } else { None };
        let site = self.clone();
        let archive = Archive::new(self.destination(world, 0), second, Arc::new(self.clone()))
            .with_clock(move || site.world().clock());

        world.create_volatile_file().map_err(|error| {
            world.checker.violation = Some(
                GeneralCheck::NoUnexpectedError
                    .violated(format!("the simulator cannot create a file in memory: {error}")),
            );
            Error::Cancelled
        })?;
        Ok(Mover {
            archive,
            control: Control::default(),
            site: self.clone(),
            search_budget: SearchBudget::default(),
            clock_lead: world.clock_lead(),
        })
    }

    fn destination(&self, world: &World, index: usize) -> Box<dyn Destination> {
        let port = Port { site: self.clone(), index };
        match world.storages[index].kind {
            Kind::Directory => {
                Box::new(Posix::on_volume(port, Path::new(directory::ROOT), Options::default()))
            }
            Kind::Bucket => Box::new(Bucket::new(port)),
        }
    }

    /// Gives the new destinations their markers, but no owner yet.
    pub fn mark_destinations(&self) {
        let _ = self.calmly(|| {
            self.on_mover(Task::Administer, |mover| {
                mover.archive.destinations().iter().try_for_each(|one| one.probe(Adopt::EvenIfEmpty))
            })
        });
    }

    /// Runs the file's request, even if a frozen mover is already working on that request.
    pub fn run_request(&self, fid: Fid) {
        let Some(request) = self.world().lustre.files.get(&fid).and_then(|file| file.request) else { return };
        self.world().log("run", format_args!("{request:?} of {}", fid.oid));

        let action = match request.task {
            Task::Archive => Action::Archive,
            Task::Restore => Action::Restore,
            Task::Remove => Action::Remove,
            Task::EmptyTrash | Task::Administer => return,
        };
        let _ = self.on_mover(request.task, |mover| {
            mover.run_after_recalls(&ActionItem::new(action, fid, request.cookie, ARCHIVE_ID));
            Ok(())
        });

        // If the mover has not ended the request, the daemon fails it or keeps it for another mover.
        let mut world = self.world();
        if world.rng.one_in(2)
            && let Some(file) = world.lustre.files.get_mut(&fid)
        {
            file.request.take_if(|current| *current == request);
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
    /// Creates the volatile file for the next mover thread. The files are reused, because creating a file for
    /// each restore would take much of the time of a seed.
    fn create_volatile_file(&mut self) -> std::io::Result<()> {
        while self.volatile_files.len() <= self.callers.len() {
            self.volatile_files.push(Arc::new(memfd_create("volatile", MemfdFlags::CLOEXEC)?.into()));
        }
        Ok(())
    }

    /// Returns the file that receives the data of the running thread's restores.
    pub fn volatile_of_caller(&self) -> Arc<File> {
        Arc::clone(&self.volatile_files[self.callers.len() - 1])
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

impl Mover {
    /// Runs all dispatches of one request. The daemon repeats a restore until no recall is left to wait for.
    fn run_after_recalls(&self, request: &ActionItem) {
        let mut item = request.clone();
        while self.site.world().condition() != Condition::Crashed {
            let attempt = Attempt::new(item, Control::default());
            let AttemptEnd::Deferred(restore) = Worker::new(self, &attempt).run() else { return };

            item = request.clone();
            if restore.cause == DeferralCause::Cold {
                self.site.world().check_recall_is_needed(item.fid);
                add_permit(&mut item, &restore.location);
            }
        }
    }
}

impl MoverProcess for Mover {
    type Lustre = Site;

    fn lustre(&self) -> &Site {
        &self.site
    }

    fn settings(&self) -> WorkerSettings {
        let trash_period = Duration::from_secs(self.site.world().scenario.grace_seconds);
        WorkerSettings { copies_xattrs: true, trash_period }
    }

    fn archives(&self, _archive_id: u32) -> impl Iterator<Item = &Archive> {
        std::iter::once(&self.archive)
    }

    fn archive(&self, _archive_id: u32) -> Option<&Archive> {
        Some(&self.archive)
    }

    fn available_destinations(&self, _archive_id: u32) -> AvailableDestinations {
        AvailableDestinations::All
    }

    fn has_lease(&self) -> bool {
        true
    }

    /// The lease never expires. A mover can freeze just after it has checked the lease, so no guarantee may rest
    /// on it.
    fn wait_for_lease(&self, _timeout: Duration) -> bool {
        true
    }

    fn can_defer(&self) -> bool {
        true
    }

    fn search_budget(&self) -> &SearchBudget {
        &self.search_budget
    }

    fn now(&self) -> Mono {
        Mono(self.site.world().nanos)
    }

    fn sleep(&self, duration: Duration, control: &Control) -> Result<()> {
        let mut world = self.site.world();
        if world.condition() == Condition::Crashed {
            return Err(Error::Cancelled);
        }
        world.nanos += duration.as_nanos() as u64;
        control.check()
    }

    fn observe(&self, attempt: &Attempt, observation: Observation<'_>) {
        let mut world = self.site.world();
        match observation {
            Observation::RepairedCopy => world.report.repairs += 1,
            Observation::Delayed { error, .. } => {
                world.report.retries += 1;
                world.log("retry after:", format_args!("{error}"));
            }
            Observation::Failed(error) => {
                world.log("failed:", format_args!("{error}"));
                match (attempt.item.action, error) {
                    (Action::Restore, Error::Cold(_)) => {}
                    (Action::Restore, _) => world.check_failed_restore(attempt.item.fid, error),
                    (Action::Remove, _) => world.check_failed_remove(attempt.item.fid, error),
                    _ => {}
                }
            }
            _ => {}
        }
    }
}
