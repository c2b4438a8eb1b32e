//! Gives each MDT its own threads, so that more MDTs do more work, and one that is down delays only its own files.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::policy::Scope;
use coordinatool_policy_core::ports::{Error, Result};
use coordinatool_system::parallel;
use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::Lustre;

/// `None` stands for the FIDs whose MDT is unknown. The calls for them report the error.
type Mdt = Option<MdtIndex>;

/// What all handles of one mount know about its MDTs.
#[derive(Debug, Default)]
pub(crate) struct Mdts {
    by_sequence: Mutex<HashMap<u64, MdtIndex>>,
    /// The files whose reads were given up, and have not returned yet. Each of them occupies a thread.
    hanging: Mutex<BTreeMap<Mdt, HashSet<Fid>>>,
}

impl Lustre {
    /// Returns a handle whose calls work on this many files in parallel.
    #[must_use]
    pub fn with_threads(&self, threads: usize, scope: Scope) -> Self {
        Self { threads, thread_scope: scope, ..self.clone() }
    }

    /// Returns a handle that gives up the reads on an MDT, or a listing, if no request has returned for this long.
    #[must_use]
    pub fn with_patience(&self, patience: Duration) -> Self {
        Self { patience, ..self.clone() }
    }

    pub(crate) fn mdt_index(&self, fid: Fid) -> io::Result<MdtIndex> {
        if let Some(mdt) = self.known_mdts.by_sequence.lock().get(&fid.seq) {
            return Ok(*mdt);
        }
        let mdt = MdtIndex(self.mount.mdt_of(fid)?);
        self.known_mdts.by_sequence.lock().insert(fid.seq, mdt);
        Ok(mdt)
    }

    /// Returns the number of threads for a call whose files are on these MDTs.
    pub(crate) fn threads_for(&self, fids: &[Fid]) -> usize {
        let mdts: BTreeSet<Mdt> = fids.iter().map(|fid| self.mdt_index(*fid).ok()).collect();
        self.threads_per_mdt(mdts.len()) * mdts.len()
    }

    fn threads_per_mdt(&self, mdts: usize) -> usize {
        match self.thread_scope {
            Scope::PerMdt => self.threads,
            Scope::Total => (self.threads / mdts.max(1)).max(1),
        }
    }

    /// Returns the positions in `fids`, for each MDT.
    pub(crate) fn positions_by_mdt(&self, fids: impl IntoIterator<Item = Fid>) -> BTreeMap<Mdt, Vec<usize>> {
        let mut positions: BTreeMap<Mdt, Vec<usize>> = BTreeMap::new();
        for (position, fid) in fids.into_iter().enumerate() {
            positions.entry(self.mdt_index(fid).ok()).or_default().push(position);
        }
        positions
    }

    /// Calls `work` with each position in `fids`, and returns the results in that order. It waits for every call, as
    /// a change of the file system must.
    pub(crate) fn map_by_mdt<R: Send>(&self, fids: &[Fid], work: impl Fn(usize) -> R + Sync) -> Vec<R> {
        let lanes = Vec::from_iter(self.positions_by_mdt(fids.iter().copied()).into_values());
        let threads = self.threads_per_mdt(lanes.len());
        let results = parallel::map(lanes.len(), &lanes, |positions| {
            parallel::map(threads, positions, |position| (*position, work(*position)))
        });
        in_original_order(results.into_iter().flatten())
    }

    /// Calls `read` for each file, and returns the results in the order of `files`. A read that is given up continues
    /// in the background, so it must change nothing.
    pub(crate) fn read_by_mdt<T: Send + 'static, R: Send + 'static>(
        &self,
        files: Vec<(Fid, T)>,
        read: impl Fn(&Self, Fid, T) -> Result<R> + Send + Sync + 'static,
    ) -> Vec<Result<R>> {
        let files: Vec<_> =
            files.into_iter().map(|(fid, item)| (self.mdt_index(fid).ok(), fid, item)).collect();
        let mdts: BTreeSet<Mdt> = files.iter().map(|(mdt, ..)| *mdt).collect();
        let lustre = self.clone();
        let limits = Limits { threads: self.threads_per_mdt(mdts.len()), patience: self.patience };
        read_all(&self.known_mdts, files, limits, move |fid, item| read(&lustre, fid, item))
    }
}

/// Each result comes with its original position.
pub(crate) fn in_original_order<T>(results: impl Iterator<Item = (usize, T)>) -> Vec<T> {
    let mut results = Vec::from_iter(results);
    results.sort_unstable_by_key(|(position, _)| *position);
    results.into_iter().map(|(_, result)| result).collect()
}

#[derive(Debug, Clone, Copy)]
struct Limits {
    /// For each MDT.
    threads: usize,
    patience: Duration,
}

/// The reads of one call on one MDT.
struct Lane<T, R> {
    mdt: Mdt,
    state: Mutex<LaneState<T, R>>,
    ended: Condvar,
}

/// Each number is the position of a file in the call.
struct LaneState<T, R> {
    waiting: VecDeque<(usize, Fid, T)>,
    running: BTreeMap<usize, Fid>,
    results: Vec<(usize, Result<R>)>,
    last_progress: Instant,
}

impl<T, R> LaneState<T, R> {
    fn has_ended(&self) -> bool {
        self.waiting.is_empty() && self.running.is_empty()
    }
}

impl<T, R> Lane<T, R> {
    /// Runs on each thread of the lane.
    fn work(&self, mdts: &Mdts, read: &impl Fn(Fid, T) -> Result<R>) {
        let mut state = self.state.lock();
        while let Some((position, fid, item)) = state.waiting.pop_front() {
            state.running.insert(position, fid);
            let result = MutexGuard::unlocked(&mut state, || read(fid, item));

            if state.running.remove(&position).is_none() {
                mdts.hanging.lock().entry(self.mdt).or_default().remove(&fid);
                return;
            }
            state.results.push((position, result));
            state.last_progress = Instant::now();
        }
        if state.has_ended() {
            self.ended.notify_all();
        }
    }

    /// Returns the results when all reads have returned, or when none has for the time `patience`.
    fn finish(&self, mdts: &Mdts, patience: Duration) -> Vec<(usize, Result<R>)> {
        let mut state = self.state.lock();
        while !state.has_ended() {
            match patience.checked_sub(state.last_progress.elapsed()) {
                Some(remaining) => drop(self.ended.wait_for(&mut state, remaining)),
                None => {
                    state.waiting.clear();
                    let given_up = std::mem::take(&mut state.running).into_values();
                    mdts.hanging.lock().entry(self.mdt).or_default().extend(given_up);
                }
            }
        }
        std::mem::take(&mut state.results)
    }
}

fn read_all<T: Send + 'static, R: Send + 'static>(
    mdts: &Arc<Mdts>,
    files: Vec<(Mdt, Fid, T)>,
    limits: Limits,
    read: impl Fn(Fid, T) -> Result<R> + Send + Sync + 'static,
) -> Vec<Result<R>> {
    let mut results: Vec<Option<Result<R>>> = files.iter().map(|_| None).collect();
    let places: Vec<_> = files.iter().map(|(mdt, fid, _)| (*mdt, *fid)).collect();
    let mut waiting: BTreeMap<Mdt, VecDeque<_>> = BTreeMap::new();
    for (position, (mdt, fid, item)) in files.into_iter().enumerate() {
        waiting.entry(mdt).or_default().push_back((position, fid, item));
    }

    let read = Arc::new(read);
    let mut lanes = Vec::new();
    for (mdt, mut waiting) in waiting {
        // A second read of a file that hangs would only occupy another thread.
        let hanging = mdts.hanging.lock().get(&mdt).cloned().unwrap_or_default();
        waiting.retain(|(_, fid, _)| !hanging.contains(fid));
        let threads = limits.threads.saturating_sub(hanging.len()).min(waiting.len());
        if threads == 0 {
            continue;
        }

        let state = LaneState {
            waiting,
            running: BTreeMap::new(),
            results: Vec::new(),
            last_progress: Instant::now(),
        };
        let lane = Arc::new(Lane { mdt, state: Mutex::new(state), ended: Condvar::new() });
        for _ in 0..threads {
            let (mdts, lane, read) = (Arc::clone(mdts), Arc::clone(&lane), Arc::clone(&read));
            std::thread::spawn(move || lane.work(&mdts, &*read));
        }
        lanes.push(lane);
    }

    for (position, result) in lanes.iter().flat_map(|lane| lane.finish(mdts, limits.patience)) {
        results[position] = Some(result);
    }
    let results = results.into_iter().zip(places);
    results.map(|(result, (mdt, fid))| result.unwrap_or_else(|| Err(given_up(mdt, fid)))).collect()
}

fn given_up(mdt: Mdt, fid: Fid) -> Error {
    let mdt = mdt.map_or("its MDT".to_owned(), |mdt| format!("MDT{:04x}", mdt.0));
    Error::Unresponsive(format!("cannot read {fid}: {mdt} or an OST does not respond"))
}

#[cfg(test)]
mod tests {
    use parking_lot::RwLock;

    use super::*;

    const STOPPED: u64 = 1;

    /// Reads the files 1 to `count` on each of two MDTs, and returns the FIDs that were read.
    fn read(mdts: &Arc<Mdts>, count: u32, patience: Duration, stop: &Arc<RwLock<()>>) -> Vec<Fid> {
        let file = |seq, oid| (Some(MdtIndex(seq as u32)), Fid::new(seq, oid, 0), ());
        let files = (1..=count).flat_map(|oid| [file(STOPPED, oid), file(2, oid)]).collect();
        let stop = Arc::clone(stop);
        let results = read_all(mdts, files, Limits { threads: 2, patience }, move |fid, ()| {
            if fid.seq == STOPPED {
                drop(stop.read());
            }
            Ok(fid)
        });
        assert!(results.iter().all(|result| matches!(result, Ok(_) | Err(Error::Unresponsive(_)))));
        results.into_iter().flatten().collect()
    }

    #[test]
    fn a_stopped_mdt_delays_one_call_and_then_only_its_own_files() {
        let (mdts, stop) = (Arc::default(), Arc::new(RwLock::new(())));
        let others: Vec<_> = (1..=5).map(|oid| Fid::new(2, oid, 0)).collect();

        let stopped = stop.write();
        assert_eq!(read(&mdts, 5, Duration::from_secs(2), &stop), others);
        assert_eq!(read(&mdts, 5, Duration::MAX, &stop), others);

        drop(stopped);
        while mdts.hanging.lock().values().any(|fids| !fids.is_empty()) {
            std::thread::yield_now();
        }
        assert_eq!(read(&mdts, 5, Duration::MAX, &stop).len(), 10);
    }
}
