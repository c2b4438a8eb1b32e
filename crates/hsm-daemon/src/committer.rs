//! Runs the store on a dedicated thread and makes many commits durable with one sync (group commit). With an
//! asynchronous store such as redis, several syncs can be in flight.
//!
//! Operations that cannot be written are kept in memory and retried in order. All later operations queue
//! behind them, so the store never has a gap.
//!
//! A *commit* is the numbered set of store operations from one step of the core. A *snapshot* is a copy of
//! all requests, which the store asks for when it must rebuild its data.

use std::collections::{BTreeSet, VecDeque};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use coordinatool_hsm_protocol::store_op::StoreOp;
use coordinatool_hsm_store::{Health, Snapshot, Store, StoreError};

use super::backlog::Backlog;
use super::job_queue::{self, Next, Reader, Writer};

/// Interval between attempts to write the backlog or to find free space in a full store.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of removals per append to a full store, which reserves only a little space for them.
const MAX_REMOVALS_PER_APPEND: usize = 256;

/// A notification from the store thread.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Report {
    /// All commits up to `upto` have been processed.
    Done {
        /// Number of the last processed commit.
        upto: u64,
        /// The commits that are not durable, each with a positive errno. They stay in memory and are retried.
        failed: Vec<(u64, i32)>,
    },
    /// The store became full (`true`) or has free space again (`false`).
    Full(bool),
    /// The store needs a snapshot of all requests ([`Store::wants_snapshot`]). Pass its parts to
    /// [`Committer::snapshot`].
    WantsSnapshot(u64),
    /// The store accepted a part of this snapshot and is ready for the next part.
    SnapshotTaken(u64),
    /// The store's health changed.
    Health(Health),
    /// The result of closing the store.
    Closed(Result<(), String>),
}

#[derive(Debug)]
enum Job {
    Commit(u64, Vec<StoreOp>),
    Snapshot(Snapshot),
    Close,
}

/// Handle for sending commits to the store thread.
#[derive(Debug)]
pub struct Committer {
    jobs: Writer<Job>,
    thread: Option<JoinHandle<()>>,
}

impl Committer {
    /// Starts the store thread. `report` is called on that thread.
    ///
    /// # Errors
    /// Fails if the thread cannot be created.
    pub fn start(
        store: Box<dyn Store>,
        report: impl FnMut(Report) + Send + 'static,
    ) -> std::io::Result<Self> {
        Self::start_reading(store, |_| true, report)
    }

    /// Starts the store thread, which calls `read` before it processes any commit. The thread exits if `read`
    /// returns `false`. `report` is also called on that thread.
    ///
    /// # Errors
    /// Fails if the thread cannot be created.
    pub fn start_reading(
        mut store: Box<dyn Store>,
        read: impl FnOnce(&mut dyn Store) -> bool + Send + 'static,
        report: impl FnMut(Report) + Send + 'static,
    ) -> std::io::Result<Self> {
        let (jobs, queue) = job_queue::queue()?;
        let work = move || {
            if read(store.as_mut()) {
                Worker::new(store, Box::new(report)).run(&queue);
            }
        };
        let thread = std::thread::Builder::new().name("store".into()).spawn(work)?;
        Ok(Self { jobs, thread: Some(thread) })
    }

    /// Queues a commit. Commit numbers must increase.
    pub fn commit(&self, number: u64, ops: Vec<StoreOp>) {
        // The send cannot be lost: the thread only exits after `close` or with the process.
        self.jobs.send(ops.len().max(1), Job::Commit(number, ops));
    }

    /// Queues a part of the requested snapshot. The part must reflect all commits queued so far.
    pub fn snapshot(&self, part: Snapshot) {
        self.jobs.send(job_queue::URGENT, Job::Snapshot(part));
    }

    /// Tells the thread to sync all commits, mark the store as cleanly closed and exit. The result arrives as
    /// [`Report::Closed`].
    pub fn close(&self) {
        self.jobs.send(job_queue::URGENT, Job::Close);
    }

    /// Waits for the thread to exit after [`Committer::close`].
    pub fn join(&mut self) {
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Commits that are made durable by the same sync.
#[derive(Default)]
struct Group {
    /// Number of the last commit in the group.
    upto: u64,
    /// The commits that could not be written, each with a positive errno.
    failed: Vec<(u64, i32)>,
    /// The appended operations, by commit number.
    written: Vec<(u64, Arc<Vec<StoreOp>>)>,
}

/// An append that has failed, completely or in part.
struct NotAppended {
    /// A positive errno.
    errno: i32,
    /// The index of the first operation that was not appended.
    first: usize,
}

/// Whether another commit may follow at once. If so, the store may postpone a sync to collect a larger batch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MoreCommits {
    MayFollow,
    NoneWaiting,
}

struct Worker {
    store: Box<dyn Store>,
    report: Box<dyn FnMut(Report) + Send>,
    /// Commits appended since the last sync started.
    open: Group,
    /// Groups whose sync is in flight, oldest first.
    in_flight: VecDeque<Group>,
    backlog: Backlog,
    is_full: bool,
    /// Number of the last snapshot that was requested.
    requested_snapshot: u64,
    health: Health,
}

impl Worker {
    fn new(store: Box<dyn Store>, report: Box<dyn FnMut(Report) + Send>) -> Self {
        Self {
            store,
            report,
            open: Group::default(),
            in_flight: VecDeque::new(),
            backlog: Backlog::default(),
            is_full: false,
            requested_snapshot: 0,
            health: Health::default(),
        }
    }

    /// The main loop of the store thread. Runs until `Job::Close`, or until the `Committer` is dropped, in
    /// which case the store is not closed. While the store is full or there is a backlog (operations whose
    /// write has failed), retries every `RETRY_INTERVAL`.
    fn run(mut self, queue: &Reader<Job>) {
        if !self.store.has_room() {
            // A previous run filled the store.
            self.mark_full(&format!("{}: no space left", self.store.describe()));
        }

        // The retry deadline is kept across iterations, so that a steady stream of commits cannot postpone
        // it.
        let mut retry_at: Option<Instant> = None;
        loop {
            let maintenance_at = self.maintain_store().map(|wait| Instant::now() + wait);
            self.try_begin_sync(MoreCommits::NoneWaiting);

            if self.backlog.is_empty() && !self.is_full {
                retry_at = None;
            } else if retry_at.is_none() {
                retry_at = Some(Instant::now() + RETRY_INTERVAL);
            } else if retry_at.is_some_and(|at| at <= Instant::now()) {
                self.retry_backlog();
                retry_at = None;
                continue;
            }

            let deadline = retry_at.into_iter().chain(maintenance_at).min();
            match self.wait_for_work(queue, deadline) {
                Next::Job(job) => {
                    if self.process_jobs(job, queue).is_break() {
                        return;
                    }
                }
                // The store has a reply to a sync, or must check whether one has timed out.
                Next::Readable => self.advance_syncs(),
                Next::Timeout => {}
                Next::Disconnected => return,
            }
        }
    }

    /// Waits for a job, for progress of an in-flight sync, or until the deadline `until`.
    fn wait_for_work(&self, queue: &Reader<Job>, until: Option<Instant>) -> Next<Job> {
        let Some(syncs) = self.store.under_way() else { return queue.next(until) };
        let at = until.map_or(syncs.until, |until| until.min(syncs.until));
        // Do not wake up for every commit: a small batch would have to wait for the in-flight sync anyway.
        let next = queue.next_or_readable(syncs.descriptor, syncs.enough, Some(at));
        // Let the store check whether the sync has timed out.
        if matches!(next, Next::Timeout) && Instant::now() >= syncs.until { Next::Readable } else { next }
    }

    /// Runs the store's background maintenance and reports snapshot requests and health changes. Returns the
    /// time until the next call is due.
    fn maintain_store(&mut self) -> Option<Duration> {
        let wait = self.store.tend();
        if let Some(number) = self.store.wants_snapshot()
            && number != self.requested_snapshot
        {
            self.requested_snapshot = number;
            (self.report)(Report::WantsSnapshot(number));
        }
        let health = self.store.health();
        if health != self.health {
            self.health = health.clone();
            (self.report)(Report::Health(health));
        }
        wait
    }

    fn write_snapshot_part(&mut self, part: &Snapshot) {
        if let Err(error) = self.store.snapshot(part) {
            tracing::error!("{error}; writing the snapshot of all requests will be retried later");
            return;
        }
        (self.report)(Report::SnapshotTaken(part.number));
    }

    /// Processes `first` and then queued jobs, until a sync starts, a snapshot part has been processed, or
    /// the queue is empty. Breaks if the store was closed.
    fn process_jobs(&mut self, first: Job, queue: &Reader<Job>) -> ControlFlow<()> {
        let mut next = Some(first);
        while let Some(job) = next {
            match job {
                Job::Commit(number, ops) => self.append_commit(number, ops),
                Job::Snapshot(part) => {
                    // The snapshot part must be written after all earlier commits.
                    self.finish_syncs();
                    self.write_snapshot_part(&part);
                    break;
                }
                Job::Close => {
                    self.finish_syncs();
                    self.close();
                    return ControlFlow::Break(());
                }
            }

            let has_begun_sync = self.try_begin_sync(MoreCommits::MayFollow);
            if has_begun_sync {
                break;
            }
            next = queue.try_next();
        }
        ControlFlow::Continue(())
    }

    /// Adds a commit to the open group. The operations that cannot be appended go to the backlog.
    fn append_commit(&mut self, number: u64, ops: Vec<StoreOp>) {
        self.open.upto = number;
        let mut ops = Arc::new(ops);

        // A commit must not overtake the backlog, or the store would have a gap.
        let appended = if self.backlog.is_empty() {
            self.append(&ops)
        } else {
            Err(NotAppended { errno: if self.is_full { libc::ENOSPC } else { libc::EIO }, first: 0 })
        };
        if let Err(NotAppended { errno, first }) = appended {
            self.open.failed.push((number, errno));
            let mut written = Arc::unwrap_or_clone(ops);
            self.backlog.push(written.split_off(first), self.store.as_ref());
            ops = Arc::new(written);
        }

        if !ops.is_empty() {
            self.open.written.push((number, ops));
        }
    }

    /// Starts a sync of the appended commits if the store is ready for one, and returns whether it did.
    fn try_begin_sync(&mut self, more: MoreCommits) -> bool {
        if self.open.upto == 0 || !self.store.wants_sync(more == MoreCommits::MayFollow) {
            return false;
        }

        let group = std::mem::take(&mut self.open);
        let done = if group.written.is_empty() { Ok(0) } else { self.store.begin_sync() };
        self.in_flight.push_back(group);
        self.report_done(done);
        true
    }

    /// Advances the in-flight syncs and reports those that finished.
    fn advance_syncs(&mut self) {
        let done = self.store.go_on();
        self.report_done(done);
    }

    /// Blocks until every appended commit is durable or has failed.
    fn finish_syncs(&mut self) {
        loop {
            self.try_begin_sync(MoreCommits::NoneWaiting);
            match self.store.under_way() {
                Some(syncs) => drop(job_queue::readable(syncs.descriptor, Some(syncs.until))),
                None => return,
            }
            self.advance_syncs();
        }
    }

    /// Reports the in-flight groups that have finished, oldest first. `done` is the number of completed
    /// syncs. A group that wrote nothing needs no sync.
    fn report_done(&mut self, done: Result<usize, StoreError>) {
        let mut done = match done {
            Ok(count) => count,
            Err(error) => {
                // This call empties `written` in every group, so the loop below reports all groups.
                self.move_unsynced_to_backlog(&error);
                0
            }
        };
        while let Some(group) = self.in_flight.front() {
            if !group.written.is_empty() {
                if done == 0 {
                    return;
                }
                done -= 1;
            }
            if let Some(Group { upto, failed, .. }) = self.in_flight.pop_front() {
                (self.report)(Report::Done { upto, failed });
            }
        }
    }

    /// Moves all unsynced commits to the front of the backlog after a sync failed. They may or may not have
    /// reached the disk; writing them again is idempotent.
    fn move_unsynced_to_backlog(&mut self, error: &StoreError) {
        let errno = self.handle_error(error);
        let mut backlog = Backlog::default();
        for group in self.in_flight.iter_mut().chain([&mut self.open]) {
            for (number, ops) in group.written.drain(..) {
                group.failed.push((number, errno));
                backlog.push(Arc::unwrap_or_clone(ops), self.store.as_ref());
            }
            group.failed.sort_unstable();
            group.failed.dedup_by_key(|(number, _)| *number);
        }
        backlog.append(std::mem::take(&mut self.backlog), self.store.as_ref());
        self.backlog = backlog;
    }

    /// Appends a commit's operations, except for those that can never be stored.
    fn append(&mut self, ops: &Arc<Vec<StoreOp>>) -> Result<(), NotAppended> {
        match self.store.append_shared(ops) {
            Ok(()) => Ok(()),
            Err(StoreError::Unstorable { .. }) => self.append_one_by_one(ops),
            Err(error) => Err(NotAppended { errno: self.handle_error(&error), first: 0 }),
        }
    }

    /// Appends each operation separately, skipping those that can never be stored.
    fn append_one_by_one(&mut self, ops: &[StoreOp]) -> Result<(), NotAppended> {
        for (index, op) in ops.iter().enumerate() {
            match self.store.append(std::slice::from_ref(op)) {
                Ok(()) => {}
                Err(error @ StoreError::Unstorable { .. }) => {
                    tracing::error!(
                        "{error}; the request is still processed, but will be lost if the daemon restarts"
                    );
                }
                Err(error) => return Err(NotAppended { errno: self.handle_error(&error), first: index }),
            }
        }
        Ok(())
    }

    /// Tries to write the backlog, in order and up to the first failure. Blocks until the syncs have
    /// finished.
    ///
    /// In a store without room, first writes only the removals, to free space. Once the backlog is empty,
    /// reports that the store is no longer full. The commits that were reported as failed are not reported
    /// again.
    fn retry_backlog(&mut self) {
        self.finish_syncs();

        if self.is_full && !self.store.has_room() {
            self.write_removals();
            if !self.store.has_room() {
                return;
            }
        }

        // The operations leave the backlog only when they are durable.
        let mut appended = 0;
        while let Some(ops) = self.backlog.groups.get(appended).cloned()
            && self.append(&Arc::new(ops)).is_ok()
        {
            appended += 1;
        }
        if self.sync() {
            self.backlog.drop_first(appended);
        }

        if self.backlog.is_empty() {
            tracing::warn!("{}: writes succeed again; all requests are stored", self.store.describe());
            if self.is_full {
                self.is_full = false;
                (self.report)(Report::Full(false));
            }
        }
    }

    /// Takes the operations that remove stored requests from the backlog, and writes them first. Only
    /// removals free space in a full store. In their normal order, they could wait forever behind a new
    /// request that does not fit.
    fn write_removals(&mut self) {
        let removed = self.backlog.removed_requests(&|key| self.store.may_hold(key));
        let mut written = BTreeSet::new();
        for part in removed.chunks(MAX_REMOVALS_PER_APPEND) {
            let ops: Vec<StoreOp> = part.iter().map(|&key| StoreOp::Remove { key }).collect();
            if let Err(error) = self.store.append(&ops) {
                self.handle_error(&error);
                break;
            }
            written.extend(part.iter().copied());
        }
        if !written.is_empty() && self.sync() {
            self.backlog.forget(&written);
        }
    }

    /// Syncs the store and returns whether that succeeded. After a failure the caller writes the operations
    /// again, which is idempotent.
    fn sync(&mut self) -> bool {
        self.store.sync().map_err(|error| self.handle_error(&error)).is_ok()
    }

    /// Logs an error, notes whether the store is full, and returns the errno for the affected commits.
    fn handle_error(&mut self, error: &StoreError) -> i32 {
        match error {
            StoreError::Full { .. } => {
                self.mark_full(&error.to_string());
                libc::ENOSPC
            }
            other => {
                tracing::error!(
                    "{other}; requests are still processed, but may be lost if the daemon restarts"
                );
                libc::EIO
            }
        }
    }

    fn mark_full(&mut self, why: &str) {
        if !self.is_full {
            tracing::error!(
                "{why}; until space is freed, `queue` requests from clients are rejected, and \
                     requests from Lustre are processed but will be lost if the daemon restarts"
            );
        }
        self.is_full = true;
        (self.report)(Report::Full(true));
    }

    fn close(&mut self) {
        if !self.backlog.is_empty() {
            self.retry_backlog();
        }
        let lost = self.backlog.len();
        let result = self.store.close().map_err(|error| error.to_string());
        let result = match (result, lost) {
            (Ok(()), 0) => Ok(()),
            (Ok(()), lost) => Err(format!("{lost} changes could not be stored")),
            (error, _) => error,
        };
        (self.report)(Report::Closed(result));
    }
}

#[cfg(test)]
#[path = "committer_tests.rs"]
mod tests;
