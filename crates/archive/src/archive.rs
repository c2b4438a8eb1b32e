//! The operations on one archive id, over its one or two destinations.

use std::fs::File;
use std::sync::OnceLock;
use std::time::SystemTime;

use crate::selection::{Candidate, select};
use crate::{
    Adopt, Checksum, Control, CopyInfo, Destination, Error, Expected, Fid, Generation, Metadata, NewCopy,
    Result, Stamp, Stored,
};

pub struct Archive {
    destinations: Vec<Box<dyn Destination>>,
}

/// How thoroughly [`Archive::verify`] checks a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    Length,
    /// Reads the data. A copy without a `version` has no checksum to compare it with.
    Checksum,
}

/// The state of a file in one destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub destination: String,
    pub result: Result<CopyInfo>,
}

impl Archive {
    /// Restores prefer `first`.
    pub fn new(first: Box<dyn Destination>, second: Option<Box<dyn Destination>>) -> Self {
        Self { destinations: [first].into_iter().chain(second).collect() }
    }

    pub fn destinations(&self) -> &[Box<dyn Destination>] {
        &self.destinations
    }

    /// Probes every destination, and returns the first error.
    pub fn probe(&self, adopt: Adopt) -> Result<()> {
        let results: Vec<_> = self.destinations.iter().map(|destination| destination.probe(adopt)).collect();
        results.into_iter().collect()
    }

    /// Makes a durable copy of `file` the current one in every destination.
    ///
    /// `unchanged` must fail with [`Error::Changed`] if the file's data version differs from the one that was
    /// read before `metadata`. Every visible copy is therefore a consistent snapshot, and the newest one is
    /// right for a released file, whether or not Lustre learns of this archive.
    pub fn store(
        &self,
        fid: Fid,
        file: &File,
        metadata: &Metadata,
        unchanged: &(dyn Fn() -> Result<()> + Sync),
        control: &Control,
    ) -> Result<Pending> {
        let previous = self.stat_all(fid);
        if let Some(error) = errors(&previous).find(|error| !error.is_loss()) {
            return Err(error.clone());
        }
        let generation = next_generation(&previous, metadata.stamp).max(clock_generation());
        let checksum = OnceLock::new();
        let approve = |written| {
            control.check()?;
            if *checksum.get_or_init(|| written) == written { unchanged() } else { Err(Error::Changed) }
        };
        let mut pending = Pending { stored: Vec::new(), stamp: None };
        for (destination, previous) in self.destinations.iter().zip(&previous) {
            let checksum = checksum.get().copied();
            let previous = previous.as_ref().ok();
            let new = NewCopy { fid, file, metadata, generation, checksum, previous, approve: &approve };
            match destination.store(&new, control) {
                Ok(stored) => pending.stored.push(stored),
                Err(error) => {
                    if let Err(error) = pending.roll_back() {
                        tracing::warn!("cannot roll back the failed archive of {fid}: {error}");
                    }
                    return Err(error);
                }
            }
        }
        let is_first = previous.iter().all(|copy| matches!(copy, Err(Error::Missing(_))));
        if !is_first || metadata.stamp.is_some() {
            pending.stamp = checksum.get().map(|&checksum| Stamp { generation, checksum });
        }
        Ok(pending)
    }

    /// Finds the copies to restore from. Fails if none can be right.
    pub fn locate(&self, fid: Fid, expected: &Expected) -> Result<Located<'_>> {
        let copies = self.stat_each(fid, |index, destination| match index {
            0 => destination.stat_before_read(fid),
            _ => destination.stat(fid),
        });
        let candidates = select(copies.clone(), expected);
        if candidates.iter().all(Result::is_err) {
            return Err(overall_error(&candidates));
        }
        Ok(Located { archive: self, copies, candidates })
    }

    /// Returns the current copy of each destination without judging it.
    pub fn stat(&self, fid: Fid) -> Vec<Finding> {
        self.findings(self.stat_all(fid))
    }

    /// Checks the copy of each destination by the rules of a restore.
    pub fn verify(&self, fid: Fid, expected: &Expected, depth: Depth, control: &Control) -> Vec<Finding> {
        let candidates = select(self.stat_all(fid), expected);
        self.findings(self.destinations.iter().zip(candidates).map(|(destination, candidate)| {
            let candidate = candidate?;
            if depth == Depth::Checksum {
                candidate.check(destination.read(&candidate.copy, None, control)?)?;
            }
            Ok(candidate.copy)
        }))
    }

    /// Deletes all copies. Returns whether there was one.
    pub fn remove(&self, fid: Fid) -> Result<bool> {
        // After a failed remove the file can still be released, so do not start one that cannot finish.
        for destination in &self.destinations[1..] {
            destination.probe(Adopt::Never)?;
        }
        self.destinations.iter().try_fold(false, |found, destination| Ok(destination.remove(fid)? || found))
    }

    /// Moves the copies of `old` to `new`, replacing its copies. An interrupted call can be repeated.
    pub fn rebind(&self, old: Fid, new: Fid, control: &Control) -> Result<()> {
        let copies = self.stat_all(old);
        if copies.iter().all(Result::is_err) || errors(&copies).any(|error| !error.is_loss()) {
            return Err(overall_error(&copies));
        }
        for (destination, copy) in self.destinations.iter().zip(&copies) {
            if let Ok(copy) = copy
                && old != new
            {
                destination.rebind(copy, new, control)?;
            }
        }
        Ok(())
    }

    fn stat_all(&self, fid: Fid) -> Vec<Result<CopyInfo>> {
        self.stat_each(fid, |_, destination| destination.stat(fid))
    }

    fn stat_each(
        &self,
        fid: Fid,
        stat: impl Fn(usize, &dyn Destination) -> Result<Option<CopyInfo>>,
    ) -> Vec<Result<CopyInfo>> {
        let missing = |name| Error::Missing(format!("{name} has no copy of {fid}"));
        self.destinations
            .iter()
            .enumerate()
            .map(|(index, destination)| {
                stat(index, &**destination)?.ok_or_else(|| missing(destination.name()))
            })
            .collect()
    }

    fn findings(&self, results: impl IntoIterator<Item = Result<CopyInfo>>) -> Vec<Finding> {
        let names = self.destinations.iter().map(|destination| destination.name().to_owned());
        names.zip(results).map(|(destination, result)| Finding { destination, result }).collect()
    }
}

/// An archive that Lustre has not accepted yet. Drop it if the outcome is unknown: that is always safe.
#[must_use]
pub struct Pending {
    stored: Vec<Box<dyn Stored>>,
    stamp: Option<Stamp>,
}

impl Pending {
    /// Returns the stamp to set on the Lustre file before reporting success. A first archive needs none.
    pub fn stamp(&self) -> Option<Stamp> {
        self.stamp
    }

    /// Deletes the previous copies, after Lustre has accepted the archive. An error only wastes space.
    pub fn confirm(self) -> Result<()> {
        let results: Vec<_> = self.stored.into_iter().map(Stored::confirm).collect();
        results.into_iter().collect()
    }

    /// Returns to the previous copies. Only allowed if Lustre has certainly not accepted the archive.
    pub fn roll_back(self) -> Result<()> {
        let results: Vec<_> = self.stored.into_iter().map(Stored::roll_back).collect();
        results.into_iter().collect()
    }
}

/// The copies of a file, in the order of the destinations.
pub struct Located<'a> {
    archive: &'a Archive,
    copies: Vec<Result<CopyInfo>>,
    candidates: Vec<Result<Candidate>>,
}

impl<'a> Located<'a> {
    /// Returns the stored layout, if there is one.
    pub fn layout(&self) -> Result<Option<Vec<u8>>> {
        let mut layout = None;
        for (destination, candidate) in self.archive.destinations.iter().zip(&self.candidates) {
            if let Ok(candidate) = candidate
                && !matches!(layout, Some(Ok(_)))
            {
                layout = Some(destination.layout(&candidate.copy));
            }
        }
        layout.unwrap_or(Ok(None))
    }

    /// Writes the first good copy to the empty file `target`, which the caller then syncs. After an error,
    /// `target` can hold wrong data.
    pub fn restore(mut self, target: &File, control: &Control) -> Result<Restored<'a>> {
        let resize = |size| target.set_len(size).map_err(|error| Error::lustre("resize the file", error));
        // If either copy could be current, only reading the one without a checksum shows that they agree.
        let undecided = self
            .candidates
            .iter()
            .position(|candidate| matches!(candidate, Ok(Candidate { must_equal: Some(_), .. })));
        for (index, destination) in self.archive.destinations.iter().enumerate() {
            let Ok(candidate) = &self.candidates[index] else { continue };
            if undecided.is_some_and(|undecided| undecided != index) {
                continue;
            }
            let read = destination.read(&candidate.copy, Some(target), control);
            match read.and_then(|checksum| candidate.check(checksum).map(|()| checksum)) {
                Ok(checksum) => {
                    resize(candidate.copy.attributes.size)?;
                    return Ok(Restored { copy: candidate.copy.clone(), checksum, located: self });
                }
                Err(error @ (Error::Cancelled | Error::Lustre { .. })) => return Err(error),
                Err(error) => self.candidates[index] = Err(error),
            }
            resize(0)?;
        }
        Err(overall_error(&self.candidates))
    }
}

pub struct Restored<'a> {
    /// The copy that was used.
    pub copy: CopyInfo,
    checksum: Checksum,
    located: Located<'a>,
}

impl Restored<'_> {
    /// Returns the problem of the other destination's copy, if one was noticed.
    pub fn fault(&self) -> Option<&Error> {
        errors(&self.located.candidates).next()
    }

    pub fn needs_repair(&self) -> bool {
        self.fault().is_some_and(Error::is_loss)
    }

    /// Replaces the other destination's missing or damaged copy with the restored data in `file`.
    ///
    /// Call it before completing the restore, while the file cannot change. `still_running` must fail if
    /// Lustre has ended the request.
    pub fn repair(
        &self,
        file: &File,
        metadata: &Metadata,
        still_running: &(dyn Fn() -> Result<()> + Sync),
        control: &Control,
    ) -> Result<()> {
        let Located { archive, copies, candidates } = &self.located;
        let Some(index) = candidates.iter().position(|copy| copy.as_ref().is_err_and(Error::is_loss)) else {
            return Ok(());
        };
        let new = NewCopy {
            fid: self.copy.fid,
            file,
            metadata,
            // Not from the clock: a delayed repair must not outrank a later archive.
            generation: next_generation(copies, metadata.stamp),
            checksum: Some(self.checksum),
            previous: copies[index].as_ref().ok(),
            approve: &|written| if written == self.checksum { still_running() } else { Err(Error::Changed) },
        };
        archive.destinations[index].store(&new, control)?.confirm()
    }
}

fn clock_generation() -> Generation {
    Generation(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64)
}

fn next_generation(copies: &[Result<CopyInfo>], stamp: Option<Stamp>) -> Generation {
    let stored = copies.iter().flatten().filter_map(|copy| Some(copy.version?.generation));
    let newest = stored.chain(stamp.map(|stamp| stamp.generation)).max();
    newest.map_or_else(clock_generation, |newest| Generation(newest.0.saturating_add(1)))
}

fn errors<T>(results: &[Result<T>]) -> impl Iterator<Item = &Error> {
    results.iter().filter_map(|result| result.as_ref().err())
}

/// Combines the errors of all destinations. Data is lost only if every copy is known to be unusable.
fn overall_error<T>(results: &[Result<T>]) -> Error {
    let message = errors(results).map(Error::to_string).collect::<Vec<_>>().join("; ");
    match errors(results).find(|error| !error.is_loss()) {
        Some(Error::Unavailable(_)) => Error::Unavailable(message),
        Some(&Error::Other { errno, .. }) => Error::Other { errno, message },
        Some(error) => error.clone(),
        None if errors(results).any(|error| matches!(error, Error::Damaged(_))) => Error::Damaged(message),
        None => Error::Missing(message),
    }
}
