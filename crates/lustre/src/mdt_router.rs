//! Routes each call to the queue of the MDT that holds its file.
//!
//! The kernel maps a FID sequence to its MDT, and that lookup can block on an unavailable MDT. A call
//! therefore waits only for the lookup of its own sequence, and several lookups run concurrently.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use lustreapi_sys::Fid;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::call::Call;
use super::link::LustreCallback;
use super::mdt_queue::{Execute, MdtQueue};

/// Number of concurrent sequence lookups.
const LOOKUP_THREADS: usize = 4;
/// Maximum number of FID sequences whose MDT is cached. One sequence covers about 100,000 files created by
/// one client.
const MAX_CACHED_SEQUENCES: usize = 100_000;
/// Maximum number of calls that wait for a sequence lookup.
const MAX_WAITING_CALLS: usize = 8_192;
/// Pseudo index for files whose MDT lookup failed. The kernel still routes their calls correctly, but they
/// share one queue.
const ANY_MDT: u32 = u32::MAX;

/// Returns the index of the MDT that holds a file, or `None` if the lookup fails. May block.
pub(super) type FindMdt = Arc<dyn Fn(Fid) -> Option<u32> + Send + Sync>;

/// Routes calls to the queues of all MDTs.
pub(super) struct Router(Arc<Shared>);

struct Shared {
    find: FindMdt,
    execute: Execute,
    notify: LustreCallback,
    state: Mutex<State>,
    lookup_ready: Condvar,
}

#[derive(Default)]
struct State {
    /// Cache of the MDT index for each FID sequence.
    mdt_by_sequence: BTreeMap<u64, u32>,
    /// [`Router::forget`] increments this number. The result of a lookup is not cached if the number has
    /// changed since the lookup started.
    cache_generation: u64,
    /// Calls that wait for a lookup, by sequence.
    waiting: BTreeMap<u64, Vec<Call>>,
    waiting_calls: usize,
    /// One FID of each sequence whose lookup has not started.
    pending_lookups: VecDeque<Fid>,
    mdt_queues: BTreeMap<u32, MdtQueue>,
    closed: bool,
}

impl Router {
    /// Starts the lookup threads. Per-MDT threads start on demand.
    pub(super) fn start(find: FindMdt, execute: Execute, notify: LustreCallback) -> io::Result<Self> {
        let state = Mutex::default();
        let router = Self(Arc::new(Shared { find, execute, notify, state, lookup_ready: Condvar::new() }));
        for _ in 0..LOOKUP_THREADS {
            let shared = Arc::clone(&router.0);
            // If a spawn fails, dropping the router stops the threads that have already started.
            coordinatool_system::threads::spawn("mdt-find", move || shared.serve())?;
        }
        Ok(router)
    }

    /// Queues a call. It fails with EAGAIN if the queue is full.
    pub(super) fn route(&self, call: Call) {
        let seq = call.fid().seq;
        let refused = {
            let mut state = self.0.state.lock();
            match state.mdt_by_sequence.get(&seq).copied() {
                Some(mdt) => state.send(mdt, call, &self.0.execute).err(),
                None if state.waiting_calls >= MAX_WAITING_CALLS => Some(call),
                None => {
                    state.waiting_calls += 1;
                    if !state.waiting.contains_key(&seq) {
                        state.pending_lookups.push_back(call.fid());
                        self.0.lookup_ready.notify_one();
                    }
                    state.waiting.entry(seq).or_default().push(call);
                    None
                }
            }
        };
        self.0.refuse(refused);
    }

    /// Clears the sequence cache, because the file system was remounted and may have been reformatted.
    pub(super) fn forget(&self) {
        let mut state = self.0.state.lock();
        state.mdt_by_sequence.clear();
        state.cache_generation += 1;
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        self.0.state.lock().closed = true;
        self.0.lookup_ready.notify_all();
    }
}

impl State {
    /// Queues a call for an MDT, or returns it if the queue is full or cannot be started.
    fn send(&mut self, mdt: u32, call: Call, execute: &Execute) -> Result<(), Call> {
        let mdt_queue = match self.mdt_queues.entry(mdt) {
            Entry::Occupied(mdt_queue) => mdt_queue.into_mut(),
            Entry::Vacant(place) => match MdtQueue::start(execute) {
                Ok(mdt_queue) => place.insert(mdt_queue),
                Err(error) => {
                    tracing::error!("cannot start threads for MDT {mdt}: {error}");
                    return Err(call);
                }
            },
        };
        mdt_queue.push(call)
    }

    fn finish_lookup(
        &mut self,
        seq: u64,
        mdt: Option<u32>,
        cache_generation: u64,
        execute: &Execute,
    ) -> Vec<Call> {
        // The result of a lookup from before a remount is not cached.
        if cache_generation == self.cache_generation
            && let Some(mdt) = mdt
        {
            if self.mdt_by_sequence.len() >= MAX_CACHED_SEQUENCES {
                self.mdt_by_sequence.clear();
            }
            self.mdt_by_sequence.insert(seq, mdt);
        }

        let calls = self.waiting.remove(&seq).unwrap_or_default();
        self.waiting_calls -= calls.len();
        calls.into_iter().filter_map(|call| self.send(mdt.unwrap_or(ANY_MDT), call, execute).err()).collect()
    }
}

impl Shared {
    fn serve(&self) {
        let mut state = self.state.lock();
        while !state.closed {
            let Some(fid) = state.pending_lookups.pop_front() else {
                self.lookup_ready.wait(&mut state);
                continue;
            };
            let cache_generation = state.cache_generation;
            let mdt = MutexGuard::unlocked(&mut state, || (self.find)(fid));
            let refused = state.finish_lookup(fid.seq, mdt, cache_generation, &self.execute);
            MutexGuard::unlocked(&mut state, || self.refuse(refused));
        }
    }

    fn refuse(&self, calls: impl IntoIterator<Item = Call>) {
        for call in calls {
            let fid = call.fid();
            tracing::debug!(%fid, "rejecting a Lustre call: the queue for the file's MDT is full");
            (self.notify)(call.failed(libc::EAGAIN));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::sync::mpsc::{Receiver, channel};
    use std::time::Duration;

    use coordinatool_hsm_protocol::action::RequestKey;
    use coordinatool_hsm_protocol::lustre_call::LustreCall;

    use super::*;
    use crate::link::FromLustre;

    fn state_of(seq: u64, cookie: u64) -> Call {
        Call::Other(LustreCall::State { key: RequestKey { cookie, fid: Fid::new(seq, 1, 0) }, number: 0 })
    }

    /// Returns a router whose executed calls all report ESTALE.
    fn router(find: FindMdt) -> (Router, Receiver<FromLustre>) {
        let (send, results) = channel();
        let made = send.clone();
        let execute: Execute = Arc::new(move |call| drop(made.send(call.failed(libc::ESTALE))));
        let notify: LustreCallback = Arc::new(move |message| drop(send.send(message)));
        (Router::start(find, execute, notify).unwrap(), results)
    }

    fn next(results: &Receiver<FromLustre>) -> FromLustre {
        results.recv_timeout(Duration::from_secs(60)).unwrap()
    }

    #[test]
    fn a_blocked_lookup_does_not_delay_other_sequences() {
        let (release, gate) = channel::<()>();
        let gate = Mutex::new(gate);
        let looked_up = Arc::new(AtomicU32::new(0));
        let count = Arc::clone(&looked_up);
        let find: FindMdt = Arc::new(move |fid| {
            count.fetch_add(1, Ordering::SeqCst);
            if fid.seq == 0x400 {
                let _ = gate.lock().recv();
            }
            Some(0)
        });
        let (router, results) = router(find);
        router.route(state_of(0x400, 1));
        router.route(state_of(0x400, 2));
        for cookie in 3..20 {
            router.route(state_of(0x500, cookie));
            assert_eq!(next(&results), state_of(0x500, cookie).failed(libc::ESTALE));
        }
        release.send(()).unwrap();
        for cookie in [1, 2] {
            assert_eq!(next(&results), state_of(0x400, cookie).failed(libc::ESTALE));
        }
        assert_eq!(looked_up.load(Ordering::SeqCst), 2, "each sequence must be looked up exactly once");
        router.forget();
        router.route(state_of(0x500, 20));
        next(&results);
        assert_eq!(looked_up.load(Ordering::SeqCst), 3);
    }

    #[test]
    fn excess_calls_are_rejected_and_calls_with_an_unknown_mdt_still_run() {
        let (release, gate) = channel::<()>();
        let gate = Mutex::new(gate);
        let find: FindMdt = Arc::new(move |_| {
            let _ = gate.lock().recv();
            None
        });
        let (router, results) = router(find);
        for cookie in 0..=MAX_WAITING_CALLS as u64 {
            router.route(state_of(0x400, cookie));
        }
        assert_eq!(next(&results), state_of(0x400, MAX_WAITING_CALLS as u64).failed(libc::EAGAIN));
        release.send(()).unwrap();
        // Every waiting call is either executed or rejected because the MDT's queue is full.
        let answers: Vec<_> = (0..MAX_WAITING_CALLS).map(|_| next(&results)).collect();
        assert!(answers.contains(&state_of(0x400, 0).failed(libc::ESTALE)));
    }
}
