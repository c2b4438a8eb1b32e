//! Bounded call queues for one MDT, and the threads that execute the calls.
//!
//! A call blocks while the MDT is unavailable, and it occupies one of this client's modifying RPC slots
//! (`max_mod_rpcs_in_flight`, 7 by default), which movers on this node also need. There are therefore few
//! threads: two for completions and keepalives, and a separate one for all other calls, so that those cannot
//! delay a completion.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_hsm_protocol::lustre_call::LustreCall;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::call::{Call, Kind};

/// Number of threads for completions and keepalives.
const END_THREADS: usize = 2;
/// Number of threads for state queries and new requests.
const QUERY_THREADS: usize = 1;

/// Queue limits per kind of call. The HSM coordinator (`hsm-core`) already limits its outstanding calls; this
/// second limit keeps memory bounded if an MDT is down for hours.
const MAX_QUEUED_ENDS: usize = 65_536;
const MAX_QUEUED_KEEPALIVES: usize = 4_096;
const MAX_QUEUED_QUERIES: usize = 4_096;

/// Minimum interval between keepalives. It caps them at 10,000 per second per MDT, regardless of
/// `keepalive_rate`.
const MIN_KEEPALIVE_INTERVAL: Duration = Duration::from_micros(100);

/// Executes one call and reports its result.
pub(super) type Execute = Arc<dyn Fn(&Call) + Send + Sync>;

/// The call queues of one MDT. Dropping it stops their threads.
#[derive(Debug)]
pub(super) struct MdtQueue(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    queues: Mutex<Queues>,
    ends_ready: Condvar,
    queries_ready: Condvar,
}

#[derive(Debug, Default)]
struct Queues {
    ends: VecDeque<Call>,
    keepalives: VecDeque<Call>,
    /// The number of keepalives that were moved to the front of the queue, because they are part of the
    /// check of a recovered request. See [`Queues::prefer_keepalive`].
    preferred_keepalives: usize,
    /// Earliest time for the next keepalive.
    keepalive_at: Option<Instant>,
    queries: VecDeque<Call>,
    closed: bool,
}

/// The next step for a worker thread.
#[derive(Debug)]
enum Next {
    Execute(Call),
    /// Sleep for this long, or until a call is queued.
    Pause(Duration),
    Wait,
}

impl MdtQueue {
    /// Creates the queues and starts their threads.
    pub(super) fn start(execute: &Execute) -> io::Result<Self> {
        let mdt_queue = Self(Arc::default());
        for (name, count, kind) in
            [("mdt", END_THREADS, Kind::Complete), ("mdt-ask", QUERY_THREADS, Kind::Query)]
        {
            for _ in 0..count {
                let shared = Arc::clone(&mdt_queue.0);
                let execute = Arc::clone(execute);
                // If a spawn fails, dropping the queue stops the threads that have already started.
                coordinatool_system::threads::spawn(name, move || shared.serve(kind, &execute))?;
            }
        }
        Ok(mdt_queue)
    }

    /// Queues a call, or returns it if its queue is full.
    pub(super) fn push(&self, call: Call) -> Result<(), Call> {
        let mut queues = self.0.queues.lock();
        if let Call::Other(LustreCall::State { key, .. }) = &call {
            queues.prefer_keepalive(*key);
        }
        let (queue, limit, wake) = match call.kind() {
            Kind::Complete => (&mut queues.ends, MAX_QUEUED_ENDS, &self.0.ends_ready),
            Kind::KeepAlive => (&mut queues.keepalives, MAX_QUEUED_KEEPALIVES, &self.0.ends_ready),
            Kind::Query => (&mut queues.queries, MAX_QUEUED_QUERIES, &self.0.queries_ready),
        };
        if queue.len() >= limit {
            return Err(call);
        }
        queue.push_back(call);
        wake.notify_one();
        Ok(())
    }
}

impl Drop for MdtQueue {
    fn drop(&mut self) {
        self.0.queues.lock().closed = true;
        self.0.ends_ready.notify_all();
        self.0.queries_ready.notify_all();
    }
}

impl Queues {
    /// If the latest keepalive is for this request, moves it ahead of the periodic keepalives.
    ///
    /// Before the daemon dispatches a recovered request, it checks the request with a keepalive and then a
    /// state query. A mover waits for both replies. At the same time, every recovered request gets a periodic
    /// keepalive. If the keepalive of a check waited behind the periodic keepalives, every check could be
    /// outdated before it has finished. No request would then be dispatched until all periodic keepalives
    /// were sent.
    fn prefer_keepalive(&mut self, request: RequestKey) {
        let is_of_check = matches!(
            self.keepalives.back(),
            Some(Call::Other(LustreCall::KeepAlive { key, .. })) if *key == request
        );
        if is_of_check
            && self.preferred_keepalives < self.keepalives.len()
            && let Some(call) = self.keepalives.pop_back()
        {
            self.keepalives.insert(self.preferred_keepalives, call);
            self.preferred_keepalives += 1;
        }
    }

    /// Returns the next step for a thread that handles completions and keepalives. Completions go first.
    fn next(&mut self, now: Instant) -> Next {
        if let Some(end) = self.ends.pop_front() {
            return Next::Execute(end);
        }
        match self.keepalive_at {
            Some(at) if at > now && !self.keepalives.is_empty() => return Next::Pause(at - now),
            _ => {}
        }
        match self.keepalives.pop_front() {
            Some(call) => {
                self.preferred_keepalives = self.preferred_keepalives.saturating_sub(1);
                self.keepalive_at = Some(now + MIN_KEEPALIVE_INTERVAL);
                Next::Execute(call)
            }
            None => Next::Wait,
        }
    }
}

impl Shared {
    /// Worker loop: executes calls of this kind until the queue is dropped. Completions and keepalives share
    /// their workers.
    fn serve(&self, kind: Kind, execute: &Execute) {
        let mut queues = self.queues.lock();
        while !queues.closed {
            let (next, wake) = match kind {
                Kind::Query => {
                    (queues.queries.pop_front().map_or(Next::Wait, Next::Execute), &self.queries_ready)
                }
                Kind::Complete | Kind::KeepAlive => (queues.next(Instant::now()), &self.ends_ready),
            };
            match next {
                Next::Execute(call) => MutexGuard::unlocked(&mut queues, || execute(&call)),
                Next::Pause(gap) => _ = wake.wait_for(&mut queues, gap),
                Next::Wait => wake.wait(&mut queues),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use coordinatool_hsm_protocol::action::{Action, ActionItem};
    use lustreapi_sys::Fid;

    use super::*;

    fn key(cookie: u64) -> RequestKey {
        RequestKey { cookie, fid: Fid::new(0x2_0000_0401, cookie as u32, 0) }
    }

    fn keepalive(cookie: u64) -> Call {
        Call::Other(LustreCall::KeepAlive { key: key(cookie), number: 0 })
    }

    fn state(cookie: u64) -> Call {
        Call::Other(LustreCall::State { key: key(cookie), number: 0 })
    }

    fn end(cookie: u64) -> Call {
        let fid = key(cookie).fid;
        let item = ActionItem::new(Action::Archive, fid, cookie, 1);
        Call::Complete(Box::new(item), libc::ECANCELED)
    }

    /// Returns a test call's cookie, which equals its file's object id.
    fn cookie(call: &Call) -> u64 {
        call.fid().oid.into()
    }

    /// Returns a queue whose calls report their start and then block until the test releases them.
    fn mdt_queue() -> (MdtQueue, mpsc::Receiver<(Kind, u64)>, mpsc::Sender<()>) {
        let (began, calls) = mpsc::channel();
        let (release, gate) = mpsc::channel::<()>();
        let gate = Mutex::new(gate);
        let execute: Execute = Arc::new(move |call| {
            let _ = began.send((call.kind(), cookie(call)));
            // One thread waits on the channel and the others on its lock, so each message releases one call.
            let _ = gate.lock().recv();
        });
        (MdtQueue::start(&execute).unwrap(), calls, release)
    }

    #[test]
    fn two_calls_run_concurrently_and_queries_have_their_own_thread() {
        let (mdt_queue, calls, release) = mdt_queue();
        for number in 1..=5 {
            mdt_queue.push(keepalive(number)).unwrap();
        }
        let mut first = [calls.recv().unwrap(), calls.recv().unwrap()];
        first.sort_by_key(|(_, cookie)| *cookie);
        assert_eq!(first, [(Kind::KeepAlive, 1), (Kind::KeepAlive, 2)]);
        // Both threads are blocked, as with an unavailable MDT. A query still runs, and a completion goes
        // ahead of the keepalives.
        mdt_queue.push(state(6)).unwrap();
        assert_eq!(calls.recv().unwrap(), (Kind::Query, 6));
        mdt_queue.push(state(7)).unwrap();
        mdt_queue.push(end(8)).unwrap();
        assert_eq!(calls.try_recv(), Err(mpsc::TryRecvError::Empty));
        for _ in 0..8 {
            release.send(()).unwrap();
        }
        let later: Vec<_> = (0..5).map(|_| calls.recv().unwrap()).collect();
        let place = |cookie| later.iter().position(|(_, other)| *other == cookie);
        assert!(place(8) < place(3), "a completion must run before queued keepalives: {later:?}");
        assert!(place(7).is_some());
    }

    #[test]
    fn a_full_queue_returns_the_call() {
        let (mdt_queue, calls, _release) = mdt_queue();
        let fill = |execute: &dyn Fn(u64) -> Call, busy: u64| {
            for number in 0..busy {
                mdt_queue.push(execute(number)).unwrap();
                calls.recv().unwrap();
            }
            let mut taken = 0;
            while mdt_queue.push(execute(taken)).is_ok() {
                taken += 1;
            }
            taken as usize
        };
        assert_eq!(fill(&end, 2), MAX_QUEUED_ENDS);
        assert_eq!(fill(&state, 1), MAX_QUEUED_QUERIES);
        assert_eq!(fill(&keepalive, 0), MAX_QUEUED_KEEPALIVES);
    }

    #[test]
    fn the_keepalives_of_checks_go_before_the_periodic_ones() {
        let mdt_queue = MdtQueue(Arc::default());
        let calls = [
            keepalive(1),
            keepalive(2),
            keepalive(3),
            state(3),
            state(4),
            keepalive(5),
            state(5),
            keepalive(6),
        ];
        for call in calls {
            mdt_queue.push(call).unwrap();
        }
        let mut queues = mdt_queue.0.queues.lock();
        let mut now = Instant::now();
        let mut order = Vec::new();
        while let Next::Execute(call) = queues.next(now) {
            order.push(cookie(&call));
            now += MIN_KEEPALIVE_INTERVAL;
        }
        assert_eq!((order, queues.preferred_keepalives), (vec![3, 5, 1, 2, 6], 0));
    }

    #[test]
    fn keepalives_are_rate_limited_but_completions_are_not() {
        let mut queues = Queues::default();
        queues.keepalives.extend([keepalive(1), keepalive(2)]);
        let now = Instant::now();
        assert!(matches!(queues.next(now), Next::Execute(call) if cookie(&call) == 1));
        assert!(matches!(queues.next(now), Next::Pause(gap) if gap == MIN_KEEPALIVE_INTERVAL));
        queues.ends.push_back(end(3));
        assert!(matches!(queues.next(now), Next::Execute(call) if cookie(&call) == 3));
        let later = now + MIN_KEEPALIVE_INTERVAL;
        assert!(matches!(queues.next(later), Next::Execute(call) if cookie(&call) == 2));
        assert!(matches!(queues.next(later), Next::Wait));
    }
}
