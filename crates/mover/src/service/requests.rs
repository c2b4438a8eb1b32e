//! The requests that this mover holds. Only one request per file runs at a time: the coordinator can dispatch
//! the next one while a stopped attempt is still in a system call. There are two exceptions:
//!
//! - An attempt that is stuck in an unavailable destination, because its call may never return.
//! - A restore does not wait for an archive or a remove. If the file was released during an archive, that archive's
//!   next read waits for the restore.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::thread::ThreadId;
use std::time::Duration;

use coordinatool_archive::Fid;
use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};

use super::statistics::CopiedBytes;
use crate::attempt::{Attempt, StopReason};
use crate::availability::{HANG_TIMEOUT, SLOW_CALL};

#[derive(Debug)]
struct Running {
    attempt: Arc<Attempt>,
    progress_reported_at: Mono,
    transferred_bytes: u64,
    /// When the attempt started, or `transferred_bytes` last changed.
    advanced_at: Mono,
}

/// At most one request runs in each lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    Restore(Fid),
    ArchiveOrRemove(Fid),
}

impl Lane {
    fn of(item: &ActionItem) -> Self {
        if item.action == Action::Restore { Self::Restore(item.fid) } else { Self::ArchiveOrRemove(item.fid) }
    }
}

#[derive(Debug, Default)]
pub(super) struct Requests {
    running: BTreeMap<Lane, Running>,
    waiting: VecDeque<Attempt>,
    finished_bytes: CopiedBytes,
}

impl Requests {
    pub(super) fn is_empty(&self) -> bool {
        self.running.is_empty() && self.waiting.is_empty()
    }

    pub(super) fn add(&mut self, attempt: Attempt) {
        self.waiting.push_back(attempt);
    }

    /// Finds the first waiting request that need not wait for a running one, and marks it as running.
    pub(super) fn start_next(&mut self, now: Mono) -> Option<Arc<Attempt>> {
        let index = self.waiting.iter().position(|attempt| self.may_start(&attempt.item))?;
        let attempt = Arc::new(self.waiting.remove(index)?);

        // The memory of an archive that waits for this restore must not keep the restore waiting.
        if let Some(overtaken) = self.running.get(&Lane::ArchiveOrRemove(attempt.item.fid)) {
            overtaken.attempt.control.write_off_memory();
        }

        let running = Running {
            attempt: Arc::clone(&attempt),
            progress_reported_at: now,
            transferred_bytes: 0,
            advanced_at: now,
        };
        self.running.insert(Lane::of(&attempt.item), running);
        Some(attempt)
    }

    fn may_start(&self, item: &ActionItem) -> bool {
        !self.running.contains_key(&Lane::of(item)) && !self.running.contains_key(&Lane::Restore(item.fid))
    }

    /// Returns whether the coordinator expects the result. It does not for a revoked attempt, whose result
    /// could be mistaken for the result of a later attempt at the same request.
    pub(super) fn finish(&mut self, attempt: &Arc<Attempt>) -> bool {
        let lane = Lane::of(&attempt.item);
        // If this attempt was abandoned, another attempt for the same file may be running by now.
        if !self.running.get(&lane).is_some_and(|running| Arc::ptr_eq(&running.attempt, attempt)) {
            return false;
        }

        self.running.remove(&lane);
        self.finished_bytes.add(attempt.item.action, attempt.done_bytes());
        attempt.stop_reason() != Some(StopReason::Revoked)
    }

    pub(super) fn sample_progress(&mut self, now: Mono) {
        for running in self.running.values_mut() {
            let transferred_bytes = running.attempt.control.transferred_bytes();
            if transferred_bytes != running.transferred_bytes {
                running.transferred_bytes = transferred_bytes;
                running.advanced_at = now;
            }
        }
    }

    /// Returns the threads of the archives and removes that have stopped making progress.
    pub(super) fn stalled_writers(&self, now: Mono) -> Vec<ThreadId> {
        self.running
            .values()
            .filter(|running| running.attempt.item.action != Action::Restore)
            .filter(|running| now.since(running.advanced_at) >= SLOW_CALL)
            .filter_map(|running| running.attempt.thread.get().copied())
            .collect()
    }

    /// Revokes and forgets each attempt that runs on one of `threads` and has stopped making progress.
    /// Returns the requests that must go back to the coordinator.
    pub(super) fn abandon_stalled(&mut self, now: Mono, threads: &[ThreadId]) -> Vec<RequestKey> {
        let stalled: Vec<_> = self
            .running
            .values()
            .filter(|running| running.attempt.thread.get().is_some_and(|thread| threads.contains(thread)))
            .filter(|running| now.since(running.advanced_at) >= HANG_TIMEOUT)
            .map(|running| Arc::clone(&running.attempt))
            .collect();

        let mut to_return = Vec::new();
        for attempt in stalled {
            if self.finish(&attempt) {
                to_return.push(attempt.item.key());
            }
            attempt.stop(StopReason::Revoked);
            // Return the attempt's memory to the budget. Otherwise stuck threads could hold all memory, and
            // block the other destinations too.
            attempt.control.write_off_memory();
        }
        to_return
    }

    pub(super) fn stop(&self, reason: StopReason, selected: impl Fn(&ActionItem) -> bool) {
        let all = self.running.values().map(|running| &*running.attempt).chain(&self.waiting);
        all.filter(|attempt| selected(&attempt.item)).for_each(|attempt| attempt.stop(reason));
    }

    /// Returns the transfers that need a progress report, and restarts their interval.
    pub(super) fn take_progress_due(&mut self, now: Mono, interval: Duration) -> Vec<Arc<Attempt>> {
        let mut due = Vec::new();
        for Running { attempt, progress_reported_at, .. } in self.running.values_mut() {
            if now.since(*progress_reported_at) >= interval && attempt.transfer.get().is_some() {
                *progress_reported_at = now;
                due.push(Arc::clone(attempt));
            }
        }
        due
    }

    pub(super) fn copied_bytes(&self) -> CopiedBytes {
        let mut bytes = self.finished_bytes;
        for Running { attempt, .. } in self.running.values() {
            bytes.add(attempt.item.action, attempt.done_bytes());
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_archive::{Control, Limits};

    use super::*;

    #[test]
    fn a_request_that_is_dispatched_again_waits_for_its_revoked_attempt() {
        let fid = Fid::new(0x400, 1, 0);
        let attempt = || Attempt::new(ActionItem::new(Action::Archive, fid, 7, 1), Control::default());
        let mut requests = Requests::default();
        requests.add(attempt());
        let first = requests.start_next(Mono(0)).unwrap();
        requests.stop(StopReason::Revoked, |_| true);
        requests.stop(StopReason::Cancelled, |_| true);
        requests.add(attempt());
        assert!(first.control.check().is_err() && requests.start_next(Mono(0)).is_none());
        assert!(!requests.finish(&first));
        let second = requests.start_next(Mono(0)).unwrap();
        assert_eq!(second.stop_reason(), None);
        assert!(requests.finish(&second) && requests.is_empty());
    }

    #[test]
    fn a_restore_waits_neither_for_an_archive_of_its_file_nor_for_its_memory() {
        let limits = Limits::new(100, None);
        let attempt = |action, cookie| {
            Attempt::new(ActionItem::new(action, Fid::new(0x400, 1, 0), cookie, 1), Control::new(&limits))
        };
        let mut requests = Requests::default();
        requests.add(attempt(Action::Archive, 1));
        let archive = requests.start_next(Mono(0)).unwrap();
        let _buffer = archive.control.reserve(100).unwrap();

        requests.add(attempt(Action::Remove, 2));
        requests.add(attempt(Action::Restore, 3));
        let restore = requests.start_next(Mono(0)).unwrap();
        assert_eq!(restore.item.action, Action::Restore);
        assert!(restore.control.try_reserve(50).is_some());

        assert!(requests.finish(&archive) && requests.start_next(Mono(0)).is_none());
        assert!(requests.finish(&restore));
        assert_eq!(requests.start_next(Mono(0)).unwrap().item.action, Action::Remove);
    }

    #[test]
    fn a_stalled_attempt_is_abandoned_and_its_late_end_does_not_affect_its_successor() {
        let item = ActionItem::new(Action::Restore, Fid::new(0x400, 1, 0), 7, 1);
        let thread = std::thread::current().id();
        let limits = Limits::new(100, None);
        let mut requests = Requests::default();
        requests.add(Attempt::new(item.clone(), Control::new(&limits)));
        let first = requests.start_next(Mono(0)).unwrap();
        first.thread.set(thread).unwrap();
        let buffer = first.control.reserve(100).unwrap();

        let advanced_at = Mono(0) + HANG_TIMEOUT;
        first.control.advance(1).unwrap();
        requests.sample_progress(advanced_at);
        assert_eq!(requests.abandon_stalled(advanced_at, &[thread]), []);

        let now = advanced_at + HANG_TIMEOUT;
        assert_eq!(requests.abandon_stalled(now, &[]), []);
        assert_eq!(requests.abandon_stalled(now, &[thread]), [item.key()]);
        assert_eq!(first.stop_reason(), Some(StopReason::Revoked));

        requests.add(Attempt::new(item, Control::new(&limits)));
        let second = requests.start_next(now).unwrap();
        let _buffer = second.control.try_reserve(75).unwrap();
        drop(buffer);
        assert!(second.control.try_reserve(1).is_none(), "the memory was returned twice");
        assert!(!requests.finish(&first));
        assert!(requests.finish(&second));
    }
}
