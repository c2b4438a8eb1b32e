//! Tracks the requests that the copytool holds and the completions that the daemon has not acknowledged.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use coordinatool_base::time::Mono;

use super::event::MoverCompletion;
use crate::action::{Action, ActionItem, RequestKey};

/// A request that the daemon dispatched to this mover and that has not completed.
#[derive(Debug)]
struct HeldRequest {
    item: ActionItem,
    stage: Stage,
    idle: IdleTimeouts,
    /// The acknowledgement of a cancel, which is sent when the request ends.
    postponed_cancel: Option<MoverCompletion>,
}

/// Counts how many `begin_timeout` periods a request has waited since the copytool's last activity.
#[derive(Debug, Clone, Copy, Default)]
struct IdleTimeouts {
    count: u32,
    /// The value of [`InFlight::activity_count`] during the counted periods.
    activity_count: u64,
}

/// The copytool's progress on a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Received from the daemon, but not yet read by the copytool.
    Waiting,
    /// Read by the copytool. If the copytool has not begun the request by this time, the mover checks whether
    /// the file still exists.
    Taken(Mono),
    Begun,
}

/// Whether the mover has passed a completion on to the MDT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MdtReport {
    Sent,
    Withheld,
}

/// A completion that the daemon has not acknowledged.
#[derive(Debug)]
struct PendingCompletion {
    completion: MoverCompletion,
    report: MdtReport,
    /// The item to claim in the next `ehlo`. `None` if the copytool is still running the request (this
    /// completion acknowledges a cancel) or the daemon never dispatched it.
    item: Option<ActionItem>,
}

/// The requests in flight and the queue of unacknowledged completions.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    requests: BTreeMap<RequestKey, HeldRequest>,
    completions: VecDeque<PendingCompletion>,
    /// Number of entries at the front of `completions` that were sent on the current connection.
    sent_count: usize,
    /// Incremented whenever the copytool reads a list, begins a request or completes one.
    activity_count: u64,
}

impl InFlight {
    /// Records an item from the daemon. Returns whether to pass it to the copytool, which is false for a
    /// duplicate.
    pub(super) fn receive(&mut self, item: &ActionItem) -> bool {
        // If the copytool read the request but never began it, assume that the copytool has dropped the
        // request, and accept the new dispatch.
        let is_new = !self.holds(&item.key()) || self.read_but_not_begun(&item.key()).is_some();
        if is_new {
            self.requests.insert(
                item.key(),
                HeldRequest {
                    item: item.clone(),
                    stage: Stage::Waiting,
                    idle: IdleTimeouts::default(),
                    postponed_cancel: None,
                },
            );
        }
        is_new
    }

    /// Records that the copytool has read a list with these requests.
    pub(super) fn mark_read(
        &mut self,
        now: Mono,
        begin_timeout: Duration,
        keys: impl Iterator<Item = RequestKey>,
    ) {
        self.activity_count += 1;
        for key in keys {
            if let Some(request) = self.requests.get_mut(&key)
                && request.stage == Stage::Waiting
            {
                request.stage = Stage::Taken(now + begin_timeout);
            }
        }
    }

    /// Records that the copytool has begun a request.
    pub(super) fn mark_begun(&mut self, key: &RequestKey) {
        self.activity_count += 1;
        if let Some(request) = self.requests.get_mut(key) {
            request.stage = Stage::Begun;
        }
    }

    /// Returns for how many consecutive `begin_timeout` periods this request has waited while the copytool
    /// was completely idle. The result is a count rather than a duration: after the process has been
    /// suspended, a long time may have passed although the copytool had no chance to run.
    pub(super) fn idle_timeouts(&self, key: &RequestKey) -> u32 {
        let Some(HeldRequest { idle, .. }) = self.requests.get(key) else { return 0 };
        let is_idle = idle.activity_count == self.activity_count
            && !self.requests.values().any(|request| request.stage == Stage::Begun);
        if is_idle { idle.count } else { 0 }
    }

    /// Queues a completion for sending to the daemon.
    pub(super) fn queue_completion(&mut self, completion: MoverCompletion, report: MdtReport) {
        self.activity_count += 1;
        let mut item = None;
        if !completion.cancel
            && let Some(request) = self.requests.remove(&completion.key)
        {
            if let Some(cancel) = request.postponed_cancel {
                self.queue_completion(cancel, MdtReport::Sent);
            }
            item = Some(request.item);
        }
        self.completions.push_back(PendingCompletion { completion, report, item });
    }

    /// Keeps the acknowledgement of a cancel until its request ends, if that is an ARCHIVE that has begun. Returns
    /// whether it did.
    pub(super) fn postpone_cancel_of_archive(&mut self, cancel: MoverCompletion) -> bool {
        let Some(request) = self.requests.get_mut(&cancel.key) else { return false };
        let is_archiving = request.item.action == Action::Archive && request.stage == Stage::Begun;
        if is_archiving {
            request.postponed_cancel = Some(cancel);
        }
        is_archiving
    }

    /// Removes a request and returns its item. No completion is queued for the request.
    pub(super) fn forget(&mut self, key: &RequestKey) -> Option<ActionItem> {
        self.requests.remove(key).map(|request| request.item)
    }

    /// Discards the queued completions of a request that no longer belongs to this mover.
    pub(super) fn forget_completions(&mut self, key: &RequestKey) {
        self.sent_count -= self
            .completions
            .iter()
            .take(self.sent_count)
            .filter(|pending| pending.completion.key == *key)
            .count();
        self.completions.retain(|pending| pending.completion.key != *key);
    }

    /// Returns the next completion to send to the daemon, and whether that completion was reported to the
    /// MDT. Marks the completion as sent on this connection.
    pub(super) fn take_next_unsent(&mut self) -> Option<(MoverCompletion, MdtReport)> {
        let pending = self.completions.get(self.sent_count)?;
        self.sent_count += 1;
        Some((pending.completion, pending.report))
    }

    /// Removes and returns the oldest sent completion, which the daemon has just acknowledged.
    pub(super) fn pop_acknowledged(&mut self) -> Option<MoverCompletion> {
        if self.sent_count == 0 {
            return None;
        }
        self.sent_count -= 1;
        self.completions.pop_front().map(|pending| pending.completion)
    }

    /// Marks all completions as unsent, so that the next connection resends them.
    pub(super) fn disconnected(&mut self) {
        self.sent_count = 0;
    }

    /// Returns the requests to claim in the next `ehlo`: those the copytool holds, and those with an
    /// unacknowledged completion.
    pub(super) fn claims(&self) -> impl Iterator<Item = &ActionItem> {
        let completed = self.completions.iter().filter_map(|pending| pending.item.as_ref());
        let completed = completed.filter(|item| !self.requests.contains_key(&item.key()));
        self.requests.values().map(|request| &request.item).chain(completed)
    }

    /// Returns whether the copytool holds this request.
    pub(super) fn holds(&self, key: &RequestKey) -> bool {
        self.requests.contains_key(key)
    }

    pub(super) fn has_archive_or_remove(&self) -> bool {
        self.requests.values().any(|request| request.item.action != Action::Restore)
    }

    /// Returns whether the copytool holds this request and has not begun it.
    pub(super) fn awaits_begin(&self, key: &RequestKey) -> bool {
        self.requests.get(key).is_some_and(|request| request.stage != Stage::Begun)
    }

    /// Returns the item if the copytool has read the request but not begun it.
    pub(super) fn read_but_not_begun(&self, key: &RequestKey) -> Option<&ActionItem> {
        self.requests
            .get(key)
            .filter(|request| matches!(request.stage, Stage::Taken(_)))
            .map(|request| &request.item)
    }

    /// Returns the requests whose begin timeout has expired, and restarts that timeout.
    pub(super) fn restart_expired_begin_timeouts(
        &mut self,
        now: Mono,
        begin_timeout: Duration,
    ) -> Vec<RequestKey> {
        let mut expired = Vec::new();
        for (key, request) in &mut self.requests {
            if let Stage::Taken(at) = &mut request.stage
                && *at <= now
            {
                *at = now + begin_timeout;
                if request.idle.activity_count != self.activity_count {
                    request.idle = IdleTimeouts { count: 0, activity_count: self.activity_count };
                }
                request.idle.count += 1;
                expired.push(*key);
            }
        }
        expired
    }

    /// Returns the earliest time at which the `begin_timeout` of a request expires.
    pub(super) fn next_begin_deadline(&self) -> Option<Mono> {
        self.requests
            .values()
            .filter_map(|request| match request.stage {
                Stage::Taken(at) => Some(at),
                Stage::Waiting | Stage::Begun => None,
            })
            .min()
    }

    /// Returns the number of requests that the copytool holds.
    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    /// Returns the number of unacknowledged completions.
    pub(super) fn unacknowledged(&self) -> usize {
        self.completions.len()
    }
}
