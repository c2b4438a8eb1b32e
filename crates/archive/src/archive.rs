//! The operations on one archive id, over its one or two destinations.

use std::fs::File;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

use crate::confirm::Confirmed;
use crate::error::overall_error;
use crate::hand_over::check_not_handed_over;
use crate::known_damage::KnownDamage;
use crate::owner::{Ownership, RecordOwner};
use crate::restore::RestoreSources;
use crate::room::OldestEntries;
use crate::selection::{self, judge_copies};
use crate::sightings::{DestinationView, Occasion, Sighting};
use crate::trash::{self, Emptied, InTrash, Trash};
use crate::{
    Adopt, Control, CopyInfo, Destination, Error, Expected, Fid, FileSystem, Generation, Metadata, NewCopy,
    OldDestinations, Purpose, RecallNeed, Result, Version,
};

pub struct Archive {
    destinations: Vec<Box<dyn Destination>>,
    /// The ownership of each destination, in the order of the destinations.
    ownership: [Ownership; 2],
    /// In the order of the destinations. Empty except in a mover.
    views: Vec<DestinationView>,
    files: Arc<dyn FileSystem>,
    /// In the order of the destinations. When one is full, all running requests notice it, and the lock lets only
    /// one of them make room.
    pub(crate) oldest_in_trash: Mutex<[OldestEntries; 2]>,
    old_destinations: OldDestinations,
    pub(crate) known_damage: KnownDamage,
    clock: Box<dyn Fn() -> SystemTime + Send + Sync>,
}

/// How thoroughly [`Archive::verify`] checks a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    Length,
    /// Reads the data. A copy without a `version` has no checksum to compare it with.
    Checksum,
    /// Like `Checksum`, but like `Length` for a copy that may be on tape or in cold storage.
    ChecksumWithoutRecall,
}

/// The state of a file in one destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub destination: String,
    pub result: Result<CopyInfo>,
}

impl Archive {
    /// Restores prefer `first`.
    pub fn new(
        first: Box<dyn Destination>,
        second: Option<Box<dyn Destination>>,
        files: Arc<dyn FileSystem>,
    ) -> Self {
        Self {
            destinations: [first].into_iter().chain(second).collect(),
            ownership: Default::default(),
            views: Vec::new(),
            files,
            oldest_in_trash: Mutex::default(),
            old_destinations: OldDestinations::default(),
            known_damage: KnownDamage::default(),
            clock: Box::new(SystemTime::now),
        }
    }

    /// Adds the destinations from which recovered files are restored.
    #[must_use]
    pub fn with_old_destinations(self, old_destinations: OldDestinations) -> Self {
        Self { old_destinations, ..self }
    }

    /// Makes [`Self::store`] fail while movers see different directories under a destination. `views` has the
    /// order of the destinations.
    #[must_use]
    pub fn with_views(self, views: Vec<DestinationView>) -> Self {
        Self { views, ..self }
    }

    pub fn old_destinations(&self) -> &OldDestinations {
        &self.old_destinations
    }

    /// Turns off the check that the destinations belong to this file system. Use this for the archive of
    /// another file system, after selecting its destinations by their recorded owner.
    pub(crate) fn without_owner_checks(self) -> Self {
        Self { ownership: [Ownership::verified(), Ownership::verified()], ..self }
    }

    /// Replaces each destination and then each old destination, usually with a wrapper around it.
    #[must_use]
    pub fn map_destinations(
        mut self,
        mut map: impl FnMut(Box<dyn Destination>) -> Box<dyn Destination>,
    ) -> Self {
        self.destinations = self.destinations.into_iter().map(&mut map).collect();
        self.old_destinations = self.old_destinations.map(map);
        self
    }

    /// Replaces the system's clock, for a simulation.
    #[must_use]
    pub fn with_clock(self, clock: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        Self { clock: Box::new(clock), ..self }
    }

    pub(crate) fn now(&self) -> SystemTime {
        (self.clock)()
    }

    pub(crate) fn files(&self) -> &dyn FileSystem {
        &*self.files
    }

    pub fn destinations(&self) -> &[Box<dyn Destination>] {
        &self.destinations
    }

    /// Probes every destination, and returns the first error.
    pub fn probe(&self, adopt: Adopt) -> Result<()> {
        let results: Vec<_> = self.indexes().map(|index| self.probe_destination(index, adopt)).collect();
        results.into_iter().collect()
    }

    /// Checks that a destination is available, and that it belongs to the file system. A [split](Self::split)
    /// destination passes, because it still serves restores.
    pub fn probe_destination(&self, index: usize, adopt: Adopt) -> Result<()> {
        let destination = &*self.destinations[index];
        let view = self.views.get(index);

        // If this destination has got copies before, an empty directory is a mount point without its mount.
        let adopt = match view {
            Some(view) if adopt == Adopt::EvenIfEmpty && view.was_used(&*self.files)? => {
                Adopt::IfItHoldsCopies
            }
            _ => adopt,
        };
        destination.probe(adopt)?;

        let when = if adopt == Adopt::Never { RecordOwner::Never } else { RecordOwner::IfCopiesMatch };
        self.ownership[index].verify(destination, &*self.files, when)?;

        match view {
            Some(view) if when != RecordOwner::Never && !self.ownership[index].is_handed_over() => {
                view.compare(destination, &*self.files, Occasion::Probe)
            }
            _ => Ok(()),
        }
    }

    /// Returns an error if the latest probe or archive request has found that movers see different directories
    /// under a destination.
    pub fn split(&self, index: usize) -> Option<Error> {
        self.views.get(index)?.split()
    }

    /// Declares that this host sees the right directory under a destination. Returns the records of the other
    /// directories, which it has deleted. Only an administrator's command may call this.
    pub fn forget_other_directories(&self, index: usize) -> Result<Vec<Sighting>> {
        let Some(view) = self.views.get(index) else { return Ok(Vec::new()) };
        view.forget_others(&*self.destinations[index], &*self.files)
    }

    /// Records this file system as the owner of a destination that has no owner. The copies in the
    /// destination are not checked. Only an administrator's command may call this.
    pub fn adopt_destination(&self, index: usize, adopt: Adopt) -> Result<()> {
        let destination = &*self.destinations[index];
        destination.probe(adopt)?;
        self.ownership[index].verify(destination, &*self.files, RecordOwner::Always)
    }

    /// Makes a durable copy of `file` the current one in every destination. Returns its version, which the
    /// caller must store as the file's reference before Lustre learns of the success.
    ///
    /// `check_unchanged` must fail with [`Error::Changed`] if the file's data version differs from the one
    /// that was read before `metadata`. Every copy is therefore a consistent snapshot, and the newest one is
    /// right for a released file, whether or not Lustre learns of this archive.
    ///
    /// The destinations are written one after the other. If the second one fails, the first keeps its new
    /// copy. A destination that is full first deletes the oldest copies in its trash.
    pub fn store(
        &self,
        fid: Fid,
        file: &File,
        metadata: &Metadata,
        check_unchanged: &(dyn Fn() -> Result<()> + Sync),
        control: &Control,
    ) -> Result<Version> {
        // Both branches record this file system as the owner of a destination that has no owner.
        // `check_writable` also queries whether a destination was handed over to another file system. The
        // first archive of a file replaces none of its copies, so it can skip that query.
        if metadata.is_first_archive() {
            self.check_all_are_own()?;
        } else {
            self.check_writable()?;
        }

        for (view, destination) in self.views.iter().zip(&self.destinations) {
            view.permit_new_copy(&**destination, &*self.files)?;
        }

        // The generation is a number that orders the copies of one file.
        let generation = self.choose_generation(fid, metadata)?;

        // Each destination calls `approve` with the checksum of what it has written, before it publishes its
        // copy. All must have got the same bytes as the first.
        let first_checksum = OnceLock::new();
        let approve = |written| {
            control.check()?;
            if *first_checksum.get_or_init(|| written) == written {
                check_unchanged()
            } else {
                Err(Error::Changed)
            }
        };
        for index in self.indexes() {
            let checksum = first_checksum.get().copied();
            let new = NewCopy { fid, file, metadata, generation, checksum, approve: &approve };
            self.store_in(index, &new, control)?;
        }

        // A destination cannot succeed without calling `approve`, so the checksum is known.
        let checksum = *first_checksum.get().ok_or(Error::Changed)?;
        Ok(Version { generation, size: metadata.attributes.size, checksum, mtime: metadata.attributes.mtime })
    }

    /// Returns a generation that is higher than every earlier generation of the file, even if a clock was
    /// wrong.
    fn choose_generation(&self, fid: Fid, metadata: &Metadata) -> Result<Generation> {
        // The reference does not tell which generations the file has had. It may have been set back, and a
        // failed request leaves a copy without a reference.
        let mut of_copies = Vec::new();
        if !metadata.is_first_archive() {
            for destination in &self.destinations {
                of_copies.extend(destination.generations(fid)?);
            }
        }

        Ok(Generation::of_archive(Generation::newest(of_copies, metadata), self.now()))
    }

    pub(crate) fn store_in(&self, index: usize, new: &NewCopy<'_>, control: &Control) -> Result<()> {
        self.require_owner(index, RecordOwner::IfCopiesMatch)?;
        self.store_making_room(index, new, control)
    }

    /// Finds the copies to restore from. Fails if no copy can hold the file's current version, or if all such
    /// copies are in cold storage.
    pub fn find_restore_sources(&self, fid: Fid, expected: &Expected) -> Result<RestoreSources<'_>> {
        let search = || match self.origin_in_use(fid, expected)? {
            Some(origin) => self.find_sources_of_origin(&origin),
            None => {
                let Confirmed { expected, copies } = self.find_confirmed(fid, expected, Purpose::Read);
                RestoreSources::new(self, copies, &expected)
            }
        };
        match search() {
            // Search again, because the first search misses a copy that leaves the trash at the same time.
            Err(error) if error.is_missing_or_damaged() => search(),
            result => result,
        }
    }

    /// Returns the current copy of each destination without judging it.
    pub fn stat(&self, fid: Fid) -> Vec<Finding> {
        self.findings(self.stat_all(fid))
    }

    /// Checks the copy in each destination as a restore would. If a copy has lost its checksum record, its
    /// finding shows the `version` from the file's reference. If a recovered file has no copy of its own, the
    /// findings describe the old destinations.
    pub fn verify(&self, fid: Fid, expected: &Expected, depth: Depth, control: &Control) -> Vec<Finding> {
        self.verify_origin(fid, expected, depth, control).unwrap_or_else(|| {
            let Confirmed { expected, copies } = self.find_confirmed(fid, expected, Purpose::Inspect);
            self.verify_copies(copies, &expected, depth, control)
        })
    }

    pub(crate) fn verify_copies(
        &self,
        copies: Vec<Result<CopyInfo>>,
        expected: &Expected,
        depth: Depth,
        control: &Control,
    ) -> Vec<Finding> {
        let candidates = judge_copies(copies, expected);
        self.findings(self.destinations.iter().zip(candidates).map(|(destination, candidate)| {
            let candidate = candidate?;
            let copy = candidate.described_copy();
            match depth {
                Depth::Length => {}
                Depth::Checksum => drop(candidate.read(&**destination, None, control)?),
                Depth::ChecksumWithoutRecall if self.needs_recall(&**destination, &copy)? => {}
                Depth::ChecksumWithoutRecall => match candidate.read(&**destination, None, control) {
                    // Some servers reveal a cold copy only by refusing the read, which starts no recall.
                    Ok(_) | Err(Error::Cold(_)) => {}
                    Err(error) => return Err(error),
                },
            }
            Ok(copy)
        }))
    }

    pub(crate) fn needs_recall(&self, destination: &dyn Destination, copy: &CopyInfo) -> Result<bool> {
        match destination.recall_need(copy)? {
            RecallNeed::No => Ok(false),
            RecallNeed::Yes => Ok(true),
            RecallNeed::UnlessDataFitsIn(bytes) => Ok(!self.files.data_fits_in(copy.fid, bytes)?),
        }
    }

    /// Moves all copies to the trash. Returns whether there was one.
    pub fn remove(&self, fid: Fid) -> Result<bool> {
        self.check_writable()?;

        let mut found = false;
        for index in self.indexes() {
            found |= self.remove_making_room(index, fid)?;
        }
        Ok(found)
    }

    /// Deletes the copies that have been in the trash of a destination for `trash_period`, unless an existing
    /// file needs them. Returns what was done, also after an error.
    pub fn empty_trash(&self, index: usize, trash_period: Duration) -> (Emptied, Result<()>) {
        let mut trash = self.trash(index, trash_period);
        // Check the owner again. If another file system has been mounted since the last check, every file
        // would appear deleted.
        let result = self.probe_destination(index, Adopt::IfItHoldsCopies).and_then(|()| trash.empty());
        (trash.emptied, result)
    }

    /// Like [`Self::empty_trash`], but for one file in all destinations. It does not matter how long the
    /// copies have been in the trash.
    pub fn empty_trash_of(&self, fid: Fid) -> Result<()> {
        for index in self.indexes() {
            self.probe_destination(index, Adopt::IfItHoldsCopies)?;
            self.trash(index, Duration::ZERO).empty_file(fid)?;
        }
        Ok(())
    }

    pub(crate) fn trash(&self, index: usize, trash_period: Duration) -> Trash<'_> {
        let destination = &*self.destinations[index];
        Trash {
            destination,
            files: &*self.files,
            trash_period,
            clock: &*self.clock,
            latest_entry: None,
            emptied: Emptied::default(),
            deleted_bytes: 0,
        }
    }

    /// Like [`Self::check_all_are_own`], but also fails if a destination was handed over to another file
    /// system after the last probe.
    pub(crate) fn check_writable(&self) -> Result<()> {
        self.check_all_are_own()?;
        self.destinations.iter().try_for_each(|destination| check_not_handed_over(&**destination))
    }

    /// Checks that all destinations are available and belong to this file system. If a destination has no
    /// owner, records this file system as its owner. A change must reach all destinations, so call this
    /// before starting a change.
    fn check_all_are_own(&self) -> Result<()> {
        self.require_owner(0, RecordOwner::IfCopiesMatch)?;
        for index in self.indexes().skip(1) {
            self.destinations[index].probe(Adopt::Never)?;
            self.require_owner(index, RecordOwner::IfCopiesMatch)?;
        }
        Ok(())
    }

    pub(crate) fn require_owner(&self, index: usize, when: RecordOwner) -> Result<()> {
        self.ownership[index].require(&*self.destinations[index], &*self.files, when)
    }

    fn indexes(&self) -> std::ops::Range<usize> {
        0..self.destinations.len()
    }

    pub(crate) fn stat_all(&self, fid: Fid) -> Vec<Result<CopyInfo>> {
        self.find_all(fid, &Expected::default(), Purpose::Inspect)
    }

    pub(crate) fn find_all(&self, fid: Fid, expected: &Expected, purpose: Purpose) -> Vec<Result<CopyInfo>> {
        // A restore reads the second copy only if the first copy is bad. So only inspect the second copy, and
        // do not fetch its data early.
        let purposes = [purpose, Purpose::Inspect];
        let mut copies = Vec::new();
        for index in self.indexes() {
            match self.find(index, fid, expected, purposes[index]).transpose() {
                Some(copy) => copies.push(copy),
                None => {
                    return vec![Err(undecided(fid, &*self.destinations[index])); self.destinations.len()];
                }
            }
        }
        copies
    }

    /// Returns the best copy in a destination, which can be a copy in the trash. Returns `None` if the search
    /// in the trash ends with [`InTrash::Undecided`].
    fn find(
        &self,
        index: usize,
        fid: Fid,
        expected: &Expected,
        purpose: Purpose,
    ) -> Result<Option<CopyInfo>> {
        self.require_owner(index, RecordOwner::Never)?;
        let destination = &self.destinations[index];
        let current = destination.find(fid, expected.reference_unless_outdated(), purpose)?;

        if selection::may_be_in_trash(current.as_ref(), expected) {
            match trash::search(&**destination, &destination.trashed(fid)?, expected)? {
                InTrash::Copy(copy) => return Ok(Some(copy.clone())),
                InTrash::Undecided => return Ok(None),
                InTrash::NothingBetter => {}
            }
        }
        current
            .map(Some)
            .ok_or_else(|| Error::Missing(format!("{} has no copy of {fid}", destination.name())))
    }

    fn findings(&self, results: impl IntoIterator<Item = Result<CopyInfo>>) -> Vec<Finding> {
        let names = self.destinations.iter().map(|destination| destination.name().to_owned());
        names.zip(results).map(|(destination, result)| Finding { destination, result }).collect()
    }
}

fn undecided(fid: Fid, destination: &dyn Destination) -> Error {
    Error::Missing(format!(
        "the trash of {} holds another tool's copy of {fid}, and the mover cannot tell which version is \
         current; move the correct copy from the trash back to its original location",
        destination.name()
    ))
}

/// Fails if the result for any destination is unknown. A missing or damaged copy is a known result.
pub(crate) fn check_reachable<T>(results: &[Result<T>]) -> Result<()> {
    let is_unknown = |result: &Result<T>| result.as_ref().is_err_and(|error| !error.is_missing_or_damaged());
    if results.iter().any(is_unknown) { Err(overall_error(results)) } else { Ok(()) }
}
