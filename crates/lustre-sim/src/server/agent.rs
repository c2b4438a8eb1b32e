//! The write end of a copytool's pipe, and the thread that writes action lists to it as the kernel would.

use std::collections::VecDeque;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use crate::mdt::{self, DeliveryId, Outcome};

/// A list that goes to every receiver of a mount (`libcfs_kkuc_group_put`).
pub struct Broadcast {
    /// The delivery whose outcome the MDT is waiting for.
    pub delivery: DeliveryId,
    outcome: Outcome,
    /// The number of receivers whose write has not finished.
    left: AtomicUsize,
    written: AtomicBool,
}

impl Broadcast {
    /// Creates a broadcast to `receivers` pipes. The MDT gets `outcome` if at least one write succeeds.
    pub fn new(delivery: DeliveryId, outcome: Outcome, receivers: usize) -> Arc<Self> {
        let left = AtomicUsize::new(receivers);
        let written = AtomicBool::new(false);
        Arc::new(Self { delivery, outcome, left, written })
    }

    /// Records the result of one receiver's write. After the last receiver, returns the outcome for the MDT,
    /// which is a failure only if no write succeeded.
    pub fn settle(&self, written: bool) -> Option<Outcome> {
        self.written.fetch_or(written, Ordering::AcqRel);
        let last = self.left.fetch_sub(1, Ordering::AcqRel) == 1;
        let written = self.written.load(Ordering::Acquire);
        last.then_some(if written { self.outcome } else { Outcome::Failed(mdt::Errno::PIPE) })
    }
}

/// A frame that is queued for a pipe.
pub struct Frame {
    /// The broadcast that this frame belongs to, or `None` if the MDT is not waiting for the frame.
    pub broadcast: Option<Arc<Broadcast>>,
    /// KUC header and list.
    pub bytes: Arc<[u8]>,
    /// The delay before the frame is written.
    pub delay: Duration,
    /// Whether to close the pipe after this frame.
    pub last: bool,
}

#[derive(Default)]
struct Queue {
    frames: VecDeque<Frame>,
    closed: bool,
    full: bool,
}

/// One registered copytool's pipe.
pub struct AgentPipe {
    queue: Mutex<Queue>,
    changed: Condvar,
}

/// The callback through which the writer thread reports whether a frame was written. A failed write closes
/// the pipe.
pub type Report = Box<dyn Fn(Option<Arc<Broadcast>>, bool) + Send>;

impl AgentPipe {
    /// Starts the thread that writes to `pipe`. The thread calls `report` after each frame.
    pub fn start(pipe: OwnedFd, report: Report) -> std::io::Result<Arc<Self>> {
        // Non-blocking mode applies to all copies of the descriptor. Setting it is safe, because the copytool
        // closes its copy of the write end after registering.
        rustix::io::ioctl_fionbio(&pipe, true)?;
        let agent = Arc::new(Self { queue: Mutex::default(), changed: Condvar::new() });
        let thread = Arc::clone(&agent);
        std::thread::Builder::new().name("kuc".into()).spawn(move || thread.run(&pipe, &report))?;
        Ok(agent)
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    pub fn push(&self, frame: Frame) {
        self.lock().frames.push_back(frame);
        self.changed.notify_all();
    }

    /// Closes the pipe and discards the queued frames.
    pub fn close(&self) {
        self.lock().closed = true;
        self.changed.notify_all();
    }

    /// Returns the number of queued frames, and whether the writer is blocked on a full pipe.
    pub fn backlog(&self) -> (usize, bool) {
        let queue = self.lock();
        (queue.frames.len(), queue.full)
    }

    fn run(&self, pipe: &OwnedFd, report: &Report) {
        loop {
            let (bytes, delay) = {
                let mut queue = self.lock();
                while queue.frames.is_empty() && !queue.closed {
                    self.changed.wait(&mut queue);
                }
                match queue.frames.front() {
                    Some(frame) if !queue.closed => (Arc::clone(&frame.bytes), frame.delay),
                    _ => break,
                }
            };
            if !delay.is_zero() {
                self.changed.wait_while_for(&mut self.lock(), |queue| !queue.closed, delay);
            }
            let written = self.write(pipe, &bytes);
            let Some(frame) = self.lock().frames.pop_front() else { break };
            match written {
                Ok(()) => {
                    report(frame.broadcast, true);
                    if frame.last {
                        break;
                    }
                }
                Err(()) => {
                    report(frame.broadcast, false);
                    break;
                }
            }
        }
        let left: Vec<Frame> = {
            let mut queue = self.lock();
            queue.closed = true;
            queue.full = false;
            queue.frames.drain(..).collect()
        };
        // Report outside the queue's lock, because the callback takes the server's lock.
        for frame in left {
            report(frame.broadcast, false);
        }
    }

    /// Writes all bytes, waiting while the pipe is full. Fails if the reader closes the pipe or the copytool
    /// is unregistered.
    fn write(&self, pipe: &OwnedFd, mut bytes: &[u8]) -> Result<(), ()> {
        /// How often a writer that is blocked on a full pipe checks whether the copytool was unregistered.
        const CLOSE_CHECK_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };
        while !bytes.is_empty() {
            match rustix::io::write(pipe, bytes) {
                Ok(n) => bytes = &bytes[n..],
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => {
                    {
                        let mut queue = self.lock();
                        queue.full = true;
                        if queue.closed {
                            return Err(());
                        }
                    }
                    let end = pipe.as_fd();
                    let mut wait = [PollFd::new(&end, PollFlags::OUT)];
                    let _ = poll(&mut wait, Some(&CLOSE_CHECK_INTERVAL));
                }
                Err(_) => return Err(()),
            }
        }
        self.lock().full = false;
        Ok(())
    }
}
