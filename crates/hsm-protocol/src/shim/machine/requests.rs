//! Passes a mover's requests to the copytool, and stops or fails the requests that the copytool must not run.

use coordinatool_base::time::Mono;
use lustreapi_sys::hal::{Item, ListBuilder};

use super::{CANCEL_UNSUPPORTED, RECONNECT_DELAY, Shim, log};
use crate::action::{Action, ActionItem, RequestKey};
use crate::errno::{EALREADY, EIO, ENOENT};
use crate::shim::event::{Effect, Level, MoverCompletion};
use crate::shim::in_flight::MdtReport;
use crate::shim::link::State;
use crate::wire::client::ReceivedList;

/// If the copytool is idle for this many `begin_timeout` periods, the mover assumes that the copytool has
/// dropped the requests that it has read but not begun. An idle copytool would not keep them in an internal
/// queue for so long.
const MAX_IDLE_TIMEOUTS: u32 = 10;

impl Shim {
    /// Queues a received list for the copytool, without the requests that the copytool already holds.
    pub(super) fn queue_list(&mut self, mut work: ReceivedList, effects: &mut Vec<Effect>) {
        work.items.retain(|item| {
            if item.action == Action::Cancel {
                return true;
            }
            let key = item.key();
            let is_new = self.in_flight.receive(item);
            if !is_new {
                let text = format!("ignoring a duplicate request for {}: it is already running", item.fid);
                log(effects, Level::Warn, text);
            } else if self.stopped_requests.remove(&key) {
                effects.push(Effect::Revived { key });
            }
            is_new
        });
        log(effects, Level::Info, format!("received {} requests", work.items.len()));
        if !work.items.is_empty() {
            self.unread_lists.push_back(work);
        }
    }

    /// Returns the next action list in the binary format that the copytool reads. If there is none, send
    /// [`Event::WorkWanted`](crate::shim::Event::WorkWanted).
    pub fn take_list(&mut self, now: Mono) -> Option<Vec<u8>> {
        let work = self.take_work(now)?;
        let mut list =
            ListBuilder::new(work.fsname.as_bytes(), work.archive_id, work.flags, self.config.item_length);
        for item in &work.items {
            list.push(&Item {
                action: item.action.hsma(),
                fid: item.fid,
                dfid: item.dfid,
                extent_offset: item.extent_offset,
                extent_length: item.extent_length,
                cookie: item.cookie,
                gid: item.gid,
                data: &item.data,
            });
        }
        Some(list.finish())
    }

    /// Like [`Self::take_list`], but does not encode the list.
    pub fn take_work(&mut self, now: Mono) -> Option<ReceivedList> {
        while let Some(mut work) = self.unread_lists.pop_front() {
            // Skip requests that were refused after the list arrived.
            work.items.retain(|item| item.action == Action::Cancel || self.in_flight.holds(&item.key()));
            if work.items.is_empty() {
                continue;
            }

            // Any user can request an extent, and `lhsmtool_posix` copies only that part. But the MDT then treats the
            // whole file as archived or restored (`hsm_cdt_request_completed`).
            for item in &mut work.items {
                if matches!(item.action, Action::Archive | Action::Restore) {
                    (item.extent_offset, item.extent_length) = (0, u64::MAX);
                }
            }

            let requests = work.items.iter().filter(|item| item.action != Action::Cancel);
            self.in_flight.mark_read(now, self.config.begin_timeout, requests.map(ActionItem::key));
            self.is_work_wanted = false;
            return Some(work);
        }
        None
    }

    /// Returns whether a list is queued for [`Self::take_list`].
    pub fn has_list(&self) -> bool {
        !self.unread_lists.is_empty()
    }

    /// Queues a completion for sending to the daemon, after it has been reported to the MDT.
    pub(super) fn completed(&mut self, completion: MoverCompletion, effects: &mut Vec<Effect>) {
        let confirms_cancel = completion.cancel && completion.status != CANCEL_UNSUPPORTED;

        // A copytool can acknowledge a cancel while its copy continues. The daemon would then let another mover
        // archive the file, and this copy could overwrite the newer one. A daemon that grants no lease may be the C
        // daemon, which does not order the requests of a file anyway.
        let is_postponed = confirms_cancel
            && self.lease.until().is_some()
            && self.in_flight.postpone_cancel_of_archive(completion);
        if !is_postponed {
            self.in_flight.queue_completion(completion, MdtReport::Sent);
        }

        if confirms_cancel {
            self.cancel_acknowledged(completion.key, effects);
        }
    }

    /// Prevents a request from beginning once the MDT and the daemon consider it cancelled.
    fn cancel_acknowledged(&mut self, key: RequestKey, effects: &mut Vec<Effect>) {
        if self.in_flight.awaits_begin(&key) {
            self.in_flight.forget(&key);
            self.stopped_requests.insert(key);
            effects.push(Effect::Refused { key });
        } else {
            // Before the library acknowledged the cancel, it forbade the copytool to begin this request. The
            // copytool is not waiting to begin the request, so allow it again.
            effects.push(Effect::Revived { key });
        }
    }

    /// Gives an abandoned request back to the daemon. To do so, the mover leaves the request out of its next
    /// `ehlo`, and the daemon then takes the request back.
    pub(super) fn return_to_daemon(&mut self, now: Mono, key: RequestKey) {
        if self.in_flight.forget(&key).is_none() {
            return;
        }
        self.stopped_requests.insert(key);

        // Only an `ehlo` can give the request back. If this connection has already sent its `ehlo`,
        // reconnect.
        if matches!(self.link.state, State::Handshake { .. } | State::Ready { .. }) {
            self.reconnect_at = self.reconnect_at.or(Some(now + RECONNECT_DELAY));
        }
    }

    pub(super) fn stop_unassigned(&mut self, key: &RequestKey, effects: &mut Vec<Effect>) {
        self.in_flight.forget_completions(key);
        self.deferrals.forget(key);
        if self.in_flight.forget(key).is_some() {
            log(effects, Level::Warn, format!("{key} is no longer assigned to this mover; stopping it"));
            self.stopped_requests.insert(*key);
            effects.push(Effect::Refused { key: *key });
        }
    }

    /// Gives up the REMOVE requests that have not begun, if the lease from a daemon with `failover on` has
    /// expired.
    ///
    /// The daemon may have assigned these requests to another mover after the expiry. If redis has lost the
    /// new assignment, the daemon would let this mover keep the requests, and they would run twice.
    pub(super) fn drop_expired_removes(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if self.epochs.highest().is_none() || self.lease.until().is_none_or(|until| now < until) {
            return;
        }
        let removes = self.in_flight.claims().filter(|item| item.action == Action::Remove);
        let keys: Vec<_> =
            removes.map(ActionItem::key).filter(|key| self.in_flight.awaits_begin(key)).collect();
        for key in keys {
            self.stop_unassigned(&key, effects);
        }
    }

    /// Returns whether the copytool has silently dropped a request that it read. This is assumed if the file
    /// no longer exists (except for a REMOVE, where that is normal), or if the copytool has been idle for too
    /// long to have the request in an internal queue.
    pub(super) fn was_dropped_by_copytool(&self, key: &RequestKey, is_file_gone: bool) -> bool {
        let Some(item) = self.in_flight.read_but_not_begun(key) else { return false };
        is_file_gone && item.action != Action::Remove
            || self.in_flight.idle_timeouts(key) >= MAX_IDLE_TIMEOUTS
    }

    /// Reports a failure for a request that the copytool has dropped. Otherwise the request would never
    /// complete.
    pub(super) fn fail_dropped(&mut self, key: &RequestKey, is_file_gone: bool, effects: &mut Vec<Effect>) {
        let Some(item) = self.in_flight.read_but_not_begun(key) else { return };
        let item = Box::new(item.clone());
        let status = if is_file_gone && item.action != Action::Remove { ENOENT } else { EIO };
        // If another request has archived the file in the meantime, failing this ARCHIVE with EIO can mark
        // the file dirty. EALREADY does not mark it dirty.
        let errno = if status == EIO && item.action == Action::Archive { EALREADY } else { status };

        let why = if status == ENOENT { "its file no longer exists" } else { "the copytool is idle" };
        log(
            effects,
            Level::Warn,
            format!("failing request {key}: the copytool received it but never began it, and {why}"),
        );

        let completion =
            MoverCompletion { key: *key, dfid: item.dfid, status, unheard: false, cancel: false };
        self.in_flight.queue_completion(completion, MdtReport::Sent);
        self.stopped_requests.insert(*key);
        effects.push(Effect::Refused { key: *key });
        effects.push(Effect::EndAtLustre { item, errno });
    }
}
