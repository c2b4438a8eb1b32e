//! The way to one MDT: queues with a bound, and the threads that empty them.
//!
//! Each call waits while the MDT is away and holds one of this client's places for changes there (`max_mod_rpcs_in_flight`,
//! 7 by default, which movers on this node need as well), so threads are few: two for ends and keepalives, one for
//! everything else, which cannot hold up an end that way.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::call::{Call, Kind};

/// Threads for ends and keepalives.
const END_THREADS: usize = 2;
/// Threads for states and requests.
const QUESTION_THREADS: usize = 1;

/// Most calls of each kind that wait. The core bounds what it has under way; this bounds it once more, so that an MDT that
/// is away for hours costs no memory.
const MOST_ENDS: usize = 65_536;
const MOST_KEEPALIVES: usize = 4_096;
const MOST_QUESTIONS: usize = 4_096;

/// From one keepalive to the next: 10,000 a second to one MDT, whatever `keepalive_rate` says.
const KEEPALIVE_GAP: Duration = Duration::from_micros(100);

/// Makes one call and tells what came of it.
pub(super) type Make = Arc<dyn Fn(&Call) + Send + Sync>;

/// The way to one MDT.
#[derive(Debug)]
pub(super) struct MdtQueue(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    queues: Mutex<Queues>,
    for_ends: Condvar,
    for_questions: Condvar,
}

#[derive(Debug, Default)]
struct Queues {
    ends: VecDeque<Call>,
    keepalives: VecDeque<Call>,
    /// When the next keepalive may go.
    keepalive_at: Option<Instant>,
    questions: VecDeque<Call>,
    closed: bool,
}

/// What a thread is to do.
#[derive(Debug)]
enum Next {
    Make(Call),
    /// Nothing, for so long.
    Pause(Duration),
    Wait,
}

impl MdtQueue {
    /// Starts its threads.
    pub(super) fn start(make: &Make) -> io::Result<Self> {
        let mdt_queue = Self(Arc::default());
        for (name, count, kind) in
            [("mdt", END_THREADS, Kind::End), ("mdt-ask", QUESTION_THREADS, Kind::Question)]
        {
            for _ in 0..count {
                let shared = Arc::clone(&mdt_queue.0);
                let make = Arc::clone(make);
                // Those that were started end with the queue.
                std::thread::Builder::new().name(name.into()).spawn(move || shared.serve(kind, &make))?;
            }
        }
        Ok(mdt_queue)
    }

    /// Queues a call. Hands it back if too many wait.
    pub(super) fn push(&self, call: Call) -> Result<(), Call> {
        let mut queues = self.0.queues.lock();
        let (queue, most, wake) = match call.kind() {
            Kind::End => (&mut queues.ends, MOST_ENDS, &self.0.for_ends),
            Kind::KeepAlive => (&mut queues.keepalives, MOST_KEEPALIVES, &self.0.for_ends),
            Kind::Question => (&mut queues.questions, MOST_QUESTIONS, &self.0.for_questions),
        };
        if queue.len() >= most {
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
        self.0.for_ends.notify_all();
        self.0.for_questions.notify_all();
    }
}

impl Queues {
    /// What a thread for ends and keepalives is to do.
    fn next(&mut self, now: Instant) -> Next {
        if let Some(end) = self.ends.pop_front() {
            return Next::Make(end);
        }
        match self.keepalive_at {
            Some(at) if at > now && !self.keepalives.is_empty() => return Next::Pause(at - now),
            _ => {}
        }
        match self.keepalives.pop_front() {
            Some(call) => {
                self.keepalive_at = Some(now + KEEPALIVE_GAP);
                Next::Make(call)
            }
            None => Next::Wait,
        }
    }
}

impl Shared {
    /// Makes questions, or ends and keepalives, until the queue is dropped.
    fn serve(&self, kind: Kind, make: &Make) {
        let mut queues = self.queues.lock();
        while !queues.closed {
            let (next, wake) = match kind {
                Kind::Question => {
                    (queues.questions.pop_front().map_or(Next::Wait, Next::Make), &self.for_questions)
                }
                Kind::End | Kind::KeepAlive => (queues.next(Instant::now()), &self.for_ends),
            };
            match next {
                Next::Make(call) => MutexGuard::unlocked(&mut queues, || make(&call)),
                Next::Pause(gap) => _ = wake.wait_for(&mut queues, gap),
                Next::Wait => wake.wait(&mut queues),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
    use coordinatool_hsm_protocol::lustre_call::LustreCall;
    use lustreapi_sys::Fid;

    use super::*;

    fn key(cookie: u64) -> RequestKey {
        RequestKey { cookie, fid: Fid::new(0x2_0000_0401, cookie as u32, 0) }
    }

    fn keepalive(cookie: u64) -> Call {
        Call::Ask(LustreCall::KeepAlive { key: key(cookie), number: 0 })
    }

    fn state(cookie: u64) -> Call {
        Call::Ask(LustreCall::State { key: key(cookie), number: 0 })
    }

    fn end(cookie: u64) -> Call {
        let fid = key(cookie).fid;
        let item = ActionItem::new(Action::Archive, fid, cookie, 1);
        Call::End(Box::new(item), libc::ECANCELED)
    }

    /// Each has a file of that number.
    fn cookie(call: &Call) -> u64 {
        call.fid().oid.into()
    }

    /// A queue whose calls say that they began and end when they are let.
    fn mdt_queue() -> (MdtQueue, mpsc::Receiver<(Kind, u64)>, mpsc::Sender<()>) {
        let (began, calls) = mpsc::channel();
        let (release, gate) = mpsc::channel::<()>();
        let gate = Mutex::new(gate);
        let make: Make = Arc::new(move |call| {
            let _ = began.send((call.kind(), cookie(call)));
            // One waits with the lock, the others for it: each is let by one message.
            let _ = gate.lock().recv();
        });
        (MdtQueue::start(&make).unwrap(), calls, release)
    }

    #[test]
    fn two_calls_are_under_way_and_questions_have_a_thread_of_their_own() {
        let (mdt_queue, calls, release) = mdt_queue();
        for number in 1..=5 {
            mdt_queue.push(keepalive(number)).unwrap();
        }
        let mut first = [calls.recv().unwrap(), calls.recv().unwrap()];
        first.sort_by_key(|(_, cookie)| *cookie);
        assert_eq!(first, [(Kind::KeepAlive, 1), (Kind::KeepAlive, 2)]);
        // Both threads are busy, as with an MDT that is away: a question is asked all the same, an end is next.
        mdt_queue.push(state(6)).unwrap();
        assert_eq!(calls.recv().unwrap(), (Kind::Question, 6));
        mdt_queue.push(state(7)).unwrap();
        mdt_queue.push(end(8)).unwrap();
        assert_eq!(calls.try_recv(), Err(mpsc::TryRecvError::Empty));
        for _ in 0..8 {
            release.send(()).unwrap();
        }
        let later: Vec<_> = (0..5).map(|_| calls.recv().unwrap()).collect();
        let place = |cookie| later.iter().position(|(_, other)| *other == cookie);
        assert!(place(8) < place(3), "an end goes before keepalives: {later:?}");
        assert!(place(7).is_some());
    }

    #[test]
    fn what_is_too_much_comes_back() {
        let (mdt_queue, calls, _release) = mdt_queue();
        let fill = |make: &dyn Fn(u64) -> Call, busy: u64| {
            for number in 0..busy {
                mdt_queue.push(make(number)).unwrap();
                calls.recv().unwrap();
            }
            let mut taken = 0;
            while mdt_queue.push(make(taken)).is_ok() {
                taken += 1;
            }
            taken as usize
        };
        assert_eq!(fill(&end, 2), MOST_ENDS);
        assert_eq!(fill(&state, 1), MOST_QUESTIONS);
        assert_eq!(fill(&keepalive, 0), MOST_KEEPALIVES);
    }

    #[test]
    fn keepalives_keep_a_distance_that_ends_do_not_wait_for() {
        let mut queues = Queues::default();
        queues.keepalives.extend([keepalive(1), keepalive(2)]);
        let now = Instant::now();
        assert!(matches!(queues.next(now), Next::Make(call) if cookie(&call) == 1));
        assert!(matches!(queues.next(now), Next::Pause(gap) if gap == KEEPALIVE_GAP));
        queues.ends.push_back(end(3));
        assert!(matches!(queues.next(now), Next::Make(call) if cookie(&call) == 3));
        let later = now + KEEPALIVE_GAP;
        assert!(matches!(queues.next(later), Next::Make(call) if cookie(&call) == 2));
        assert!(matches!(queues.next(later), Next::Wait));
    }
}
