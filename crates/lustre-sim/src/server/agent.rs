//! The write end of a copytool's pipe, and the thread that fills it as the kernel would.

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
    /// What the MDT waits for.
    pub delivery: DeliveryId,
    outcome: Outcome,
    /// Receivers that have not got it yet.
    left: AtomicUsize,
    written: AtomicBool,
}

impl Broadcast {
    /// For so many receivers. `outcome` is what the MDT hears if one of them gets it.
    pub fn new(delivery: DeliveryId, outcome: Outcome, receivers: usize) -> Arc<Self> {
        let left = AtomicUsize::new(receivers);
        let written = AtomicBool::new(false);
        Arc::new(Self { delivery, outcome, left, written })
    }

    /// One of the receivers has got it, or is gone. Returns what the MDT is to hear after the last of them: one is enough.
    pub fn settle(&self, written: bool) -> Option<Outcome> {
        self.written.fetch_or(written, Ordering::AcqRel);
        let last = self.left.fetch_sub(1, Ordering::AcqRel) == 1;
        let written = self.written.load(Ordering::Acquire);
        last.then_some(if written { self.outcome } else { Outcome::Failed(mdt::Errno::PIPE) })
    }
}

/// A frame on its way.
pub struct Frame {
    /// What it is a part of; none for a copy that the MDT does not know of.
    pub broadcast: Option<Arc<Broadcast>>,
    /// KUC header and list.
    pub bytes: Arc<[u8]>,
    /// How long to wait first.
    pub delay: Duration,
    /// Close the pipe behind it.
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

/// What the pipe's thread reports: whether a frame was written. After one that was not, the pipe is closed.
pub type Report = Box<dyn Fn(Option<Arc<Broadcast>>, bool) + Send>;

impl AgentPipe {
    /// Starts the thread that writes into `pipe`. `report` is called from it after each frame.
    pub fn start(pipe: OwnedFd, report: Report) -> std::io::Result<Arc<Self>> {
        // Nobody else has this description: the copytool closes its copy after registering.
        rustix::io::ioctl_fionbio(&pipe, true)?;
        let agent = Arc::new(Self { queue: Mutex::default(), changed: Condvar::new() });
        let thread = Arc::clone(&agent);
        std::thread::Builder::new().name("kuc".into()).spawn(move || thread.run(&pipe, &report))?;
        Ok(agent)
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }

    /// Adds a frame.
    pub fn push(&self, frame: Frame) {
        self.lock().frames.push_back(frame);
        self.changed.notify_all();
    }

    /// Closes the pipe, whatever is still to be written.
    pub fn close(&self) {
        self.lock().closed = true;
        self.changed.notify_all();
    }

    /// Frames that wait, and whether the thread waits for room.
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
        // Reported without the lock: the reports take the server's.
        for frame in left {
            report(frame.broadcast, false);
        }
    }

    /// Writes everything, waiting for room. Fails when the reader or the registration is gone.
    fn write(&self, pipe: &OwnedFd, mut bytes: &[u8]) -> Result<(), ()> {
        /// How soon a registration's end is noticed while the pipe is full.
        const LOOK: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };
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
                    let _ = poll(&mut wait, Some(&LOOK));
                }
                Err(_) => return Err(()),
            }
        }
        self.lock().full = false;
        Ok(())
    }
}
