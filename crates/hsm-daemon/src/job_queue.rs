//! A channel between two threads whose reader can wait for a job and a file descriptor at the same time.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering, fence};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, TryRecvError};
use std::time::Instant;

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec};

/// A job with this weight always wakes the reader.
pub(super) const URGENT: usize = 1 << 40;

/// Wakes the reader through an eventfd while the reader is polling a file descriptor.
#[derive(Debug)]
struct Waker {
    /// The total weight at which the reader must be woken, or 0 if it is not polling. The writer resets this
    /// to 0 when it wakes the reader.
    wake_threshold: AtomicUsize,
    /// Total weight of the queued jobs.
    waiting: AtomicUsize,
    event: OwnedFd,
}

impl Waker {
    fn wake_if_needed(&self) {
        // Pairs with the fence in `next_or_readable`: either the reader sees the job, or the writer sees that
        // the reader is waiting.
        fence(Ordering::SeqCst);
        let wake_threshold = self.wake_threshold.load(Ordering::Relaxed);
        let enough = wake_threshold > 0 && self.waiting.load(Ordering::Relaxed) >= wake_threshold;
        if enough && self.wake_threshold.swap(0, Ordering::Relaxed) > 0 {
            // The write only fails if the eventfd counter would overflow.
            let _ = rustix::io::write(&self.event, &1_u64.to_ne_bytes());
        }
    }
}

/// The sending half of the queue.
#[derive(Debug)]
pub(super) struct Writer<J> {
    jobs: Sender<(usize, J)>,
    waker: Arc<Waker>,
}

/// The receiving half of the queue.
#[derive(Debug)]
pub(super) struct Reader<J> {
    jobs: Receiver<(usize, J)>,
    waker: Arc<Waker>,
}

/// The reason why a wait ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next<J> {
    Job(J),
    /// The descriptor is readable.
    Readable,
    /// The deadline passed, or the wakeup was spurious.
    Timeout,
    /// The writer was dropped.
    Disconnected,
}

/// Creates a queue.
///
/// # Errors
/// Fails if the process is out of file descriptors.
pub(super) fn queue<J>() -> io::Result<(Writer<J>, Reader<J>)> {
    let (send, jobs) = mpsc::channel();
    let event = rustix::event::eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
    let waker = Arc::new(Waker { wake_threshold: AtomicUsize::new(0), waiting: AtomicUsize::new(0), event });
    Ok((Writer { jobs: send, waker: Arc::clone(&waker) }, Reader { jobs, waker }))
}

impl<J> Writer<J> {
    /// Queues a job with the given weight. The job is discarded if the reader was dropped.
    pub(super) fn send(&self, weight: usize, job: J) {
        // `URGENT` already exceeds the weight of all jobs that fit in memory, so capping `weight` changes
        // nothing.
        let weight = weight.min(URGENT);
        self.waker.waiting.fetch_add(weight, Ordering::Relaxed);
        if self.jobs.send((weight, job)).is_ok() {
            self.waker.wake_if_needed();
        }
    }
}

impl<J> Drop for Writer<J> {
    fn drop(&mut self) {
        // Close the channel before waking the reader, so that the reader sees it closed.
        let (closed, _) = mpsc::channel();
        self.jobs = closed;
        self.waker.waiting.fetch_add(URGENT, Ordering::Relaxed);
        self.waker.wake_if_needed();
    }
}

impl<J> Reader<J> {
    fn taken(&self, (weight, job): (usize, J)) -> J {
        self.waker.waiting.fetch_sub(weight, Ordering::Relaxed);
        job
    }

    /// Returns a queued job without blocking.
    pub(super) fn try_next(&self) -> Option<J> {
        self.jobs.try_recv().ok().map(|job| self.taken(job))
    }

    /// Waits for a job, or until the deadline `until`.
    pub(super) fn next(&self, until: Option<Instant>) -> Next<J> {
        let job = match until {
            None => self.jobs.recv().map_err(|_| RecvTimeoutError::Disconnected),
            Some(at) => self.jobs.recv_timeout(at.saturating_duration_since(Instant::now())),
        };
        match job {
            Ok(job) => Next::Job(self.taken(job)),
            Err(RecvTimeoutError::Timeout) => Next::Timeout,
            Err(RecvTimeoutError::Disconnected) => Next::Disconnected,
        }
    }

    /// Waits until `descriptor` is readable, the queued jobs weigh at least `enough`, or the deadline passes.
    /// If enough jobs are already queued, they take priority over the descriptor.
    pub(super) fn next_or_readable(
        &self,
        descriptor: BorrowedFd<'_>,
        enough: usize,
        until: Option<Instant>,
    ) -> Next<J> {
        // Announce the wait before looking at the queue. See `Waker::wake_if_needed`.
        let enough = enough.max(1);
        self.waker.wake_threshold.store(enough, Ordering::Relaxed);
        fence(Ordering::SeqCst);

        let next = if self.waker.waiting.load(Ordering::Relaxed) >= enough {
            // The weight is added before the job is sent, so the job may only be visible on the next call.
            self.try_receive()
        } else {
            self.wait_for_wakeup(descriptor, until)
        };
        self.waker.wake_threshold.store(0, Ordering::Relaxed);
        next
    }

    fn wait_for_wakeup(&self, descriptor: BorrowedFd<'_>, until: Option<Instant>) -> Next<J> {
        let [is_readable, was_woken] = wait([descriptor, self.waker.event.as_fd()], until);
        if is_readable {
            return Next::Readable;
        }
        if !was_woken {
            return Next::Timeout;
        }

        // The wakeup may be for a job that was already received.
        let _ = rustix::io::read(&self.waker.event, &mut [0; 8]);
        self.try_receive()
    }

    fn try_receive(&self) -> Next<J> {
        match self.jobs.try_recv() {
            Ok(job) => Next::Job(self.taken(job)),
            Err(TryRecvError::Empty) => Next::Timeout,
            Err(TryRecvError::Disconnected) => Next::Disconnected,
        }
    }
}

/// Waits until `descriptor` is readable or the deadline passes. Returns whether it is readable.
pub(super) fn readable(descriptor: BorrowedFd<'_>, until: Option<Instant>) -> bool {
    wait([descriptor], until)[0]
}

fn wait<const N: usize>(descriptors: [BorrowedFd<'_>; N], until: Option<Instant>) -> [bool; N] {
    let mut waiting = descriptors.map(|descriptor| PollFd::from_borrowed_fd(descriptor, PollFlags::IN));
    let left = until.map(|at| at.saturating_duration_since(Instant::now()));
    let left = left.map(|left| Timespec::try_from(left).unwrap_or_default());
    // A signal ends the wait early. Callers treat that as a timeout and check again.
    let _ = rustix::event::poll(&mut waiting, left.as_ref());
    std::array::from_fn(|at| !waiting[at].revents().is_empty())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// In every interleaving of the two threads, the reader is woken for each job even though its descriptor
    /// never becomes readable.
    #[test]
    fn no_wakeup_is_lost() {
        const JOBS: u32 = 20_000;
        let (writer, reader) = queue().unwrap();
        let (silent, _kept) = rustix::pipe::pipe().unwrap();
        let (ask, asked) = mpsc::channel();
        let other = std::thread::spawn(move || {
            for job in 0..JOBS {
                asked.recv().unwrap();
                writer.send(1, (job, 1));
                writer.send(2, (job, 2));
            }
        });
        for job in 0..JOBS {
            ask.send(()).unwrap();
            for (weight, enough) in [(1, 3), (2, 2)] {
                loop {
                    match reader.next_or_readable(silent.as_fd(), enough, None) {
                        Next::Timeout => {}
                        next => {
                            assert_eq!(next, Next::Job((job, weight)));
                            break;
                        }
                    }
                }
            }
        }
        other.join().unwrap();
        while reader.next_or_readable(silent.as_fd(), 1, None) != Next::Disconnected {}
    }

    #[test]
    fn wait_ends_on_job_data_timeout_or_disconnect() {
        let (writer, reader) = queue().unwrap();
        let (read, write) = rustix::pipe::pipe().unwrap();
        let at = Some(Instant::now() + Duration::from_millis(1));
        let both = |until| reader.next_or_readable(read.as_fd(), 10, until);
        assert_eq!((reader.next(at), both(at)), (Next::Timeout, Next::Timeout));
        assert!(!readable(read.as_fd(), at));
        writer.send(9, 1);
        assert_eq!(both(at), Next::Timeout, "the queued weight is below the threshold");
        writer.send(1, 2);
        assert_eq!(both(None), Next::Job(1));
        rustix::io::write(&write, b"x").unwrap();
        assert!(readable(read.as_fd(), None));
        assert_eq!(both(None), Next::Readable);
        assert_eq!((reader.try_next(), reader.try_next()), (Some(2), None));
        writer.send(URGENT, 3);
        assert_eq!(both(None), Next::Job(3));
        writer.send(1, 4);
        assert_eq!((reader.next(None), reader.try_next()), (Next::Job(4), None));
        drop(writer);
        assert_eq!((reader.next(None), both(None)), (Next::Disconnected, Next::Disconnected));
    }
}
