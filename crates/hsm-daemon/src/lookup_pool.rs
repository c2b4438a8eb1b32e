//! A thread pool for per-file lookups that may block, so that they stay off the main loop.
//!
//! A lookup blocks while the file's MDT is unavailable, and an external locator can hang. Each batch
//! therefore has a deadline, after which its results are reported as unknown. Results can be cached for a
//! limited time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_hsm_protocol::action::RequestKey;
use lustreapi_sys::Fid;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::recent::Recent;

/// Performs one kind of lookup.
pub(crate) trait Resolver: Send + Sync + 'static {
    type Query: Clone + Send + 'static;
    type Value: Clone + Send + 'static;

    /// The warning to log when a batch times out.
    const TIMEOUT_MESSAGE: &'static str;

    /// Returns the request that a query is about.
    fn key(query: &Self::Query) -> RequestKey;

    /// Looks up a batch on a pool thread, and may block indefinitely. Files whose lookup failed are missing
    /// from the result.
    fn resolve(&self, batch: &[Self::Query]) -> BTreeMap<Fid, Self::Value>;

    /// Returns whether an answer may be cached.
    fn is_cacheable(_answer: &Self::Value) -> bool {
        true
    }
}

/// Lookup results. `None` means unknown.
type Found<A> = Vec<(RequestKey, Option<A>)>;

/// When a batch times out.
#[derive(Debug, Clone, Copy)]
pub(crate) enum BatchTimeout {
    /// Measured from when the batch was queued, even if no thread has started it.
    SinceQueued(Duration),
    /// Measured from when a thread started the batch.
    SinceStarted(Duration),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct PoolConfig {
    /// Name of the pool's threads.
    pub name: &'static str,
    /// Number of worker threads.
    pub threads: usize,
    /// Maximum number of queries per batch.
    pub batch: usize,
    pub timeout: BatchTimeout,
    /// Maximum number of cached results.
    pub cache_capacity: usize,
    pub cache_lifetime: Duration,
}

/// Handle to the lookup threads. They exit when it is dropped.
pub(crate) struct Pool<O: Resolver> {
    shared: Arc<Shared<O>>,
}

struct Shared<O: Resolver> {
    resolver: O,
    on_result: Box<dyn Fn(Found<O::Value>) + Send + Sync>,
    config: PoolConfig,
    state: Mutex<State<O>>,
    batch_queued: Condvar,
    /// Notifies the timeout thread that a deadline may have been added.
    deadline_added: Condvar,
}

struct State<O: Resolver> {
    last_batch_number: u64,
    queue: VecDeque<u64>,
    /// Batches without a result, by batch number.
    unanswered: BTreeMap<u64, Vec<O::Query>>,
    /// Deadlines of the batches whose timeout has started.
    deadlines: BTreeSet<(Instant, u64)>,
    cache: Recent<Fid, O::Value>,
    closed: bool,
}

impl<O: Resolver> Drop for Pool<O> {
    fn drop(&mut self) {
        self.shared.state.lock().closed = true;
        self.shared.batch_queued.notify_all();
        self.shared.deadline_added.notify_all();
    }
}

impl<O: Resolver> Pool<O> {
    /// Starts the threads. The result of every query is passed to `on_result` exactly once.
    ///
    /// # Errors
    /// Fails if a thread cannot be created.
    pub(crate) fn start(
        resolver: O,
        config: PoolConfig,
        on_result: impl Fn(Found<O::Value>) + Send + Sync + 'static,
    ) -> io::Result<Self> {
        let state = State {
            last_batch_number: 0,
            queue: VecDeque::new(),
            unanswered: BTreeMap::new(),
            deadlines: BTreeSet::new(),
            cache: Recent::new(config.cache_capacity, config.cache_lifetime),
            closed: false,
        };
        let shared = Arc::new(Shared {
            resolver,
            on_result: Box::new(on_result),
            config,
            state: Mutex::new(state),
            batch_queued: Condvar::new(),
            deadline_added: Condvar::new(),
        });

        let spawn = |task: fn(&Shared<O>)| {
            let shared = Arc::clone(&shared);
            coordinatool_system::threads::spawn(config.name, move || task(&shared))
        };
        for _ in 0..config.threads {
            spawn(resolve_batches)?;
        }
        spawn(report_timeouts)?;
        Ok(Self { shared })
    }

    /// Queues lookups without blocking. Cached results are passed to `on_result` immediately, on the calling
    /// thread.
    pub(crate) fn look_up(&self, queries: Vec<O::Query>) {
        let config = &self.shared.config;
        let now = Instant::now();
        let mut cached = Vec::new();
        let mut uncached = Vec::new();

        let mut state = self.shared.state.lock();
        for query in queries {
            let key = O::key(&query);
            match state.cache.get(key.fid, now) {
                Some(answer) => cached.push((key, Some(answer))),
                None => uncached.push(query),
            }
        }

        for part in uncached.chunks(config.batch) {
            state.last_batch_number += 1;
            let number = state.last_batch_number;
            state.unanswered.insert(number, part.to_vec());
            state.queue.push_back(number);
            if let BatchTimeout::SinceQueued(timeout) = config.timeout {
                state.deadlines.insert((now + timeout, number));
            }
        }

        drop(state);
        self.shared.batch_queued.notify_all();
        self.shared.deadline_added.notify_all();
        if !cached.is_empty() {
            (self.shared.on_result)(cached);
        }
    }
}

/// The loop of a worker thread: resolves one batch at a time, without holding the lock, until the pool is
/// dropped. Answers that arrive after the batch's timeout are cached, but not delivered.
fn resolve_batches<O: Resolver>(shared: &Shared<O>) {
    let mut state = shared.state.lock();
    while !state.closed {
        let Some(number) = state.queue.pop_front() else {
            shared.batch_queued.wait(&mut state);
            continue;
        };
        // The batch may have timed out while all threads were blocked on an MDT.
        let Some(batch) = state.unanswered.get(&number).cloned() else { continue };
        if let BatchTimeout::SinceStarted(timeout) = shared.config.timeout {
            state.deadlines.insert((Instant::now() + timeout, number));
        }
        shared.deadline_added.notify_all();

        let answers = MutexGuard::unlocked(&mut state, || shared.resolver.resolve(&batch));
        let now = Instant::now();
        for (fid, answer) in answers.iter().filter(|(_, answer)| O::is_cacheable(answer)) {
            state.cache.add(*fid, answer.clone(), now);
        }

        // A batch that has timed out in the meantime already has its result.
        if state.unanswered.remove(&number).is_some() {
            let found = batch.iter().map(O::key).map(|key| (key, answers.get(&key.fid).cloned()));
            MutexGuard::unlocked(&mut state, || (shared.on_result)(found.collect()));
        }
    }
}

/// When a batch times out, reports the results of its queries as unknown.
fn report_timeouts<O: Resolver>(shared: &Shared<O>) {
    let mut state = shared.state.lock();
    while !state.closed {
        let Some(&(deadline, number)) = state.deadlines.first() else {
            shared.deadline_added.wait(&mut state);
            continue;
        };
        let left = deadline.saturating_duration_since(Instant::now());
        if state.unanswered.contains_key(&number) && !left.is_zero() {
            shared.deadline_added.wait_for(&mut state, left);
            continue;
        }

        state.deadlines.remove(&(deadline, number));
        let Some(batch) = state.unanswered.remove(&number) else { continue };
        tracing::warn!(requests = batch.len(), "{}", O::TIMEOUT_MESSAGE);
        let found = batch.iter().map(|query| (O::key(query), None));
        MutexGuard::unlocked(&mut state, || (shared.on_result)(found.collect()));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{self, Receiver, Sender};

    use super::*;

    /// Resolves object ids below 100, and hangs forever on object id 666.
    struct Numbers {
        asked: Sender<usize>,
    }

    impl Resolver for Numbers {
        type Query = RequestKey;
        type Value = u32;
        const TIMEOUT_MESSAGE: &'static str = "lookup timed out";

        fn key(query: &RequestKey) -> RequestKey {
            *query
        }

        fn resolve(&self, batch: &[RequestKey]) -> BTreeMap<Fid, u32> {
            self.asked.send(batch.len()).unwrap();
            while batch.iter().any(|key| key.fid.oid == 666) {
                std::thread::park();
            }
            let cached = batch.iter().filter(|key| key.fid.oid < 100);
            cached.map(|key| (key.fid, key.fid.oid)).collect()
        }
    }

    fn key(cookie: u64, oid: u32) -> RequestKey {
        RequestKey { cookie, fid: Fid::new(1, oid, 0) }
    }

    fn pool(
        timeout: BatchTimeout,
        lifetime: Duration,
    ) -> (Pool<Numbers>, Receiver<Found<u32>>, Receiver<usize>) {
        let (found, finds) = mpsc::channel();
        let (asked, asks) = mpsc::channel();
        let config = PoolConfig {
            name: "numbers",
            threads: 1,
            batch: 2,
            timeout,
            cache_capacity: 10,
            cache_lifetime: lifetime,
        };
        (
            Pool::start(Numbers { asked }, config, move |answers| found.send(answers).unwrap()).unwrap(),
            finds,
            asks,
        )
    }

    const LONG: Duration = Duration::from_secs(3600);

    #[test]
    fn lookups_are_batched_and_cached() {
        let (pool, finds, asks) = pool(BatchTimeout::SinceStarted(LONG), LONG);
        // Two requests can refer to the same file.
        pool.look_up(vec![key(1, 7), key(2, 7), key(3, 200)]);
        assert_eq!(finds.recv().unwrap(), [(key(1, 7), Some(7)), (key(2, 7), Some(7))]);
        assert_eq!(finds.recv().unwrap(), [(key(3, 200), None)]);
        pool.look_up(vec![key(4, 7)]);
        assert_eq!(finds.recv().unwrap(), [(key(4, 7), Some(7))]);
        assert_eq!(asks.try_iter().collect::<Vec<_>>(), [2, 1]);
    }

    #[test]
    fn hung_batch_times_out_and_queued_batch_only_with_since_queued() {
        let short = Duration::from_millis(20);
        let (pool, finds, _asks) = self::pool(BatchTimeout::SinceQueued(short), LONG);
        pool.look_up(vec![key(1, 666), key(2, 3), key(3, 4)]);
        assert_eq!(finds.recv().unwrap(), [(key(1, 666), None), (key(2, 3), None)]);
        assert_eq!(finds.recv().unwrap(), [(key(3, 4), None)]);

        let (pool, finds, _asks) = self::pool(BatchTimeout::SinceStarted(short), LONG);
        pool.look_up(vec![key(1, 666), key(2, 3), key(3, 4)]);
        assert_eq!(finds.recv().unwrap(), [(key(1, 666), None), (key(2, 3), None)]);
        let behind = &pool.shared.state.lock().unanswered;
        assert_eq!(behind.values().flatten().copied().collect::<Vec<_>>(), [key(3, 4)]);
    }
}
