//! The requests that this mover holds. Only one request per file runs at a time: the coordinator can dispatch the
//! next one while a stopped attempt is still in a system call.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use coordinatool_archive::Fid;
use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::ActionItem;

use super::statistics::CopiedBytes;
use crate::attempt::{Attempt, Stop};

#[derive(Debug)]
struct Running {
    attempt: Arc<Attempt>,
    progress_reported_at: Mono,
}

#[derive(Debug, Default)]
pub struct Requests {
    running: BTreeMap<Fid, Running>,
    waiting: VecDeque<Attempt>,
    finished_bytes: CopiedBytes,
}

impl Requests {
    pub fn is_empty(&self) -> bool {
        self.running.is_empty() && self.waiting.is_empty()
    }

    pub fn add(&mut self, attempt: Attempt) {
        self.waiting.push_back(attempt);
    }

    /// Marks the next request whose file is free as running.
    pub fn start_next(&mut self, now: Mono) -> Option<Arc<Attempt>> {
        let index = self.waiting.iter().position(|attempt| !self.running.contains_key(&attempt.item.fid))?;
        let attempt = Arc::new(self.waiting.remove(index)?);
        self.running
            .insert(attempt.item.fid, Running { attempt: Arc::clone(&attempt), progress_reported_at: now });
        Some(attempt)
    }

    /// Returns whether the coordinator expects the result. That of a revoked attempt could be mistaken for the
    /// result of a later attempt at the same request.
    pub fn finish(&mut self, fid: Fid) -> bool {
        let Some(Running { attempt, .. }) = self.running.remove(&fid) else { return false };
        self.finished_bytes.add(attempt.item.action, attempt.done_bytes());
        attempt.stop_reason() != Some(Stop::Revoked)
    }

    pub fn stop(&self, reason: Stop, selected: impl Fn(&ActionItem) -> bool) {
        let all = self.running.values().map(|running| &*running.attempt).chain(&self.waiting);
        all.filter(|attempt| selected(&attempt.item)).for_each(|attempt| attempt.stop(reason));
    }

    /// Returns the transfers that need a progress report, and restarts their interval.
    pub fn take_progress_due(&mut self, now: Mono, interval: Duration) -> Vec<Arc<Attempt>> {
        let mut due = Vec::new();
        for Running { attempt, progress_reported_at } in self.running.values_mut() {
            if now.since(*progress_reported_at) >= interval && attempt.transfer.get().is_some() {
                *progress_reported_at = now;
                due.push(Arc::clone(attempt));
            }
        }
        due
    }

    pub fn copied_bytes(&self) -> CopiedBytes {
        let mut bytes = self.finished_bytes;
        for Running { attempt, .. } in self.running.values() {
            bytes.add(attempt.item.action, attempt.done_bytes());
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_archive::Control;
    use coordinatool_hsm_protocol::action::Action;

    use super::*;

    #[test]
    fn a_request_that_is_dispatched_again_waits_for_its_revoked_attempt() {
        let fid = Fid::new(0x400, 1, 0);
        let attempt = || Attempt::new(ActionItem::new(Action::Archive, fid, 7, 1), Control::default());
        let mut requests = Requests::default();
        requests.add(attempt());
        let first = requests.start_next(Mono(0)).unwrap();
        requests.stop(Stop::Revoked, |_| true);
        requests.stop(Stop::Cancelled, |_| true);
        requests.add(attempt());
        assert!(first.control.check().is_err() && requests.start_next(Mono(0)).is_none());
        assert!(!requests.finish(fid));
        assert_eq!(requests.start_next(Mono(0)).unwrap().stop_reason(), None);
        assert!(requests.finish(fid) && requests.is_empty());
    }
}
