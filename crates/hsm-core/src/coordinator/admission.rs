//! Admission of requests from Lustre, from `queue` messages, and from movers that are already running them.
//!
//! A request is *detached* while it is neither waiting nor running, which never outlasts one event. The
//! caller then queues it or starts it.

use coordinatool_base::time::Now;
use coordinatool_hsm_protocol::action::{Action, ActionItem, Kind};
use coordinatool_hsm_protocol::message::{Queue, Reply};

use super::Coordinator;
use crate::dispatch::QueuePosition;
use crate::effect::Effects;
use crate::errno::{EINVAL, ENOSPC};
use crate::event::{ConnId, Event};
use crate::ids::Handle;
use crate::table::{MAY_PREDATE_DAEMON, NO_FLAGS, REDELIVERED, State, UNCONFIRMED_BY_MDT};
use crate::views::ReportLine;
use crate::views::feed::RequestChange;

/// Returns whether the request's data is truncated, as it is when a client read the request from
/// `active_requests`.
fn is_truncated(item: &ActionItem) -> bool {
    const MARK: &str = "\"hai_data_truncated\"";
    if item.extra.is_empty() {
        return false;
    }
    let Some(at) = item.extra.find(MARK) else {
        return false;
    };
    item.extra[at + MARK.len()..].trim_start_matches([':', ' ']).starts_with("true")
}

/// Returns the reply to a `queue` message that is rejected as a whole.
fn refusal(status: i32, error: &'static str) -> Reply {
    Reply::Queue { enqueued: 0, skipped: 0, status, error }
}

/// The placeholder for an item's timestamp. Admission replaces it with the current time.
const NO_TIMESTAMP: i64 = 0;

/// Returns whether a client may queue this item. Only the MDT may send cancels, and only a remove may lack an
/// archive id.
fn may_be_queued(item: &ActionItem) -> bool {
    item.action != Action::Cancel && (item.archive_id != 0 || item.action == Action::Remove)
}

impl Coordinator {
    /// Handles a list from Lustre's kernel pipe (KUC). Its requests are accepted even when the store is full,
    /// because the MDT has no other coordinator to send them to.
    pub(super) fn handle_delivery(&mut self, items: Vec<ActionItem>, effects: &mut Effects) {
        for mut item in items {
            if item.action == Action::Cancel {
                self.cancel(item, effects);
                continue;
            }
            item.timestamp = NO_TIMESTAMP;
            self.admit_and_queue(item, NO_FLAGS, effects);
        }
    }

    /// Handles a `queue` message, with which a client submits a saved list of requests. Valid items are
    /// admitted even if other items are invalid, and a request that is already known counts as skipped.
    ///
    /// The error replies are part of the C-compatible protocol, including the signs of their statuses.
    pub(super) fn handle_queue(&mut self, conn: ConnId, queue: Queue, effects: &mut Effects) {
        let Some(items) = queue.items else {
            return effects.reply(conn, refusal(EINVAL, "No hsm_action_items set"));
        };
        if queue.fsname.is_some_and(|name| name != self.cx.config.fsname) {
            return effects.reply(conn, refusal(EINVAL, "Bad fsname"));
        }
        if self.cx.store_full {
            return effects.reply(conn, refusal(-ENOSPC, "No space left on device"));
        }

        // The list may be outdated, so the MDT must confirm each request before it runs. Without Lustre,
        // nothing could confirm it.
        let origin_flags = if self.cx.config.ask_lustre {
            MAY_PREDATE_DAEMON | UNCONFIRMED_BY_MDT
        } else {
            MAY_PREDATE_DAEMON
        };
        let mut invalid = queue.bad_items;
        let mut enqueued = 0;
        let mut skipped = 0;
        for mut item in items {
            if !may_be_queued(&item) {
                invalid += 1;
                continue;
            }

            // The request's age counts from now, whatever timestamp the client has sent.
            item.timestamp = NO_TIMESTAMP;
            let is_new = self.admit_and_queue(item, origin_flags, effects);
            if is_new {
                enqueued += 1;
            } else {
                skipped += 1;
            }
        }

        let (status, error) =
            if invalid > 0 { (-EINVAL, "Error while parsing hsm action items") } else { (0, "") };
        effects.reply(conn, Reply::Queue { enqueued, skipped, status, error });
    }

    /// Queues the archive requests that a [search](crate::forgotten) has found. As with a saved list,
    /// each is resubmitted only if the MDT's log still has it, and its file still needs it.
    pub fn queue_forgotten_archives(&mut self, now: Now, items: Vec<ActionItem>, effects: &mut Effects) {
        // The ticks do what `handle` does before and after any event.
        self.handle(now, Event::Tick, effects);
        if self.store_recovery.is_some() || !self.cx.config.ask_lustre {
            return;
        }

        for item in items {
            if may_be_queued(&item) && self.cx.table.find(item.key()).is_none() {
                tracing::warn!(key = %item.key(), "adopting an archive request that its MDT may have forgotten");
                self.admit_and_queue(item, MAY_PREDATE_DAEMON | UNCONFIRMED_BY_MDT, effects);
            }
        }
        self.handle(now, Event::Tick, effects);
    }

    /// Admits and queues a request, or handles it as a duplicate. Returns whether it was new.
    ///
    /// `origin_flags` gives its origin. It is [`NO_FLAGS`] for a fresh delivery from the MDT, and includes
    /// [`MAY_PREDATE_DAEMON`] if the request may predate the daemon's start. [`UNCONFIRMED_BY_MDT`] means
    /// that it comes from a saved list, which may be outdated, truncated or from another file system. Such an
    /// entry therefore does not count as a new delivery of a known request.
    pub(super) fn admit_and_queue(
        &mut self,
        item: ActionItem,
        origin_flags: u16,
        effects: &mut Effects,
    ) -> bool {
        let Some(known) = self.cx.table.find(item.key()) else {
            let earlier = self.cx.table.find_by_cookie(item.key());
            let Some(new) = self.admit(item, origin_flags, effects) else { return false };
            self.take_over_cookie(new, earlier, effects);
            self.enqueue_admitted(new, effects);
            return true;
        };

        self.cx.counts.duplicates += 1;
        self.cx.table.add_alias(known, item.dfid);
        if origin_flags & UNCONFIRMED_BY_MDT == 0 {
            self.delivered_again(known, item.dfid, effects);
        } else {
            tracing::info!(
                key = %item.key(),
                "skipping a request from a client's `queue` message: the request is already known"
            );
        }
        false
    }

    /// Queues a newly admitted request, or sets it aside if it cannot be dispatched yet.
    fn enqueue_admitted(&mut self, handle: Handle, effects: &mut Effects) {
        self.write_report_line(handle, ReportLine::Queued, effects);
        if self.mdt.hold_if_bound(&mut self.cx, handle) {
            return;
        }

        // After a takeover, a mover may already be running a request that came from an MDT's listing, because
        // the store may have lost both the request and its assignment. Wait for the movers' claims.
        if self.cx.leadership.is_some() && self.cx.config.ask_lustre && self.must_hold_for_claims(handle) {
            return self.cx.table.hold_for_claims(handle);
        }

        // Set a blocked request aside now, so that movers do not have to skip it at the head of the queue.
        if !self.set_aside_for_file(handle, effects)
            && !self.dispatch.set_aside_behind_limited(&mut self.cx, handle)
        {
            self.dispatch.enqueue(&mut self.cx, handle, QueuePosition::Back);
        }
    }

    fn delivered_again(&mut self, handle: Handle, dfid: lustreapi_sys::Fid, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let key = request.key();
        if request.state == State::Running {
            // If the current attempt fails, the request must run again, because the MDT is waiting for the
            // result of this second delivery.
            self.cx.table.set_flags(handle, REDELIVERED);
            self.cx.counts.redeliveries += 1;
            tracing::info!(%key, "received a duplicate of a running request");
        } else {
            tracing::info!(%key, "received a duplicate of a queued request");
        }
        let decision = self.mdt.redelivered(&mut self.cx, handle, dfid, effects);
        self.apply_decision(decision, effects);
    }

    /// Adds a new request to the table and the store, and leaves it detached. An existing timestamp is kept.
    ///
    /// Returns the request's handle, or `None` for a cancel or an invalid FID. The request must not be in the
    /// table yet. `origin_flags` are set on the request, and record whether it is a fresh delivery from the
    /// MDT.
    pub(super) fn admit(
        &mut self,
        mut item: ActionItem,
        origin_flags: u16,
        effects: &mut Effects,
    ) -> Option<Handle> {
        let kind = Kind::of(item.action)?;
        let key = item.key();
        if key.fid.seq == u64::MAX {
            // The stores reserve this FID sequence for their own records.
            tracing::error!(%key, "refusing a request with an invalid FID: no MDT uses this sequence");
            return None;
        }

        if item.timestamp <= NO_TIMESTAMP {
            item.timestamp = self.cx.next_timestamp();
        }
        let handle = self.insert(&item, kind);
        self.cx.table.set_flags(handle, origin_flags);
        // A newer ARCHIVE supersedes the resubmitted REMOVEs of its file.
        self.mdt.supersede_resubmitted_removes(&self.cx, handle, effects);

        // The MDT does not deliver the request again, so a full store must not reject it. It is stored once
        // there is space.
        if self.cx.store_full {
            self.cx.table.persist_later(handle);
            // The level is only `info`, because the daemon's I/O code has already logged that the store is
            // full, and the status counts these requests.
            tracing::info!(%key, "store is full; this request would be lost in a crash");
        } else {
            self.store(handle, item, effects);
        }

        // Notify the log, the event feed and the user's reporting file.
        self.views.announce_request(&self.cx, handle, RequestChange::Admitted);
        self.write_report_line(handle, ReportLine::New, effects);
        Some(handle)
    }

    /// Adds a new request to all in-memory state and leaves it detached.
    pub(super) fn insert(&mut self, item: &ActionItem, kind: Kind) -> Handle {
        let handle = self.dispatch.admit(&mut self.cx, item, kind, is_truncated(item));
        self.mdt.admitted(&mut self.cx, handle);
        self.avoid_tried_movers(handle);

        if kind == Kind::Restore {
            self.dispatch.exempt_blocked_archives(&mut self.cx, item.fid);
        }
        if kind != Kind::Archive {
            self.archive_usage.mark_used(item.archive_id);
        }

        self.views.admitted(&mut self.cx, handle);
        self.cx.counts.admitted += 1;
        self.cx.counts.pending[kind.array_index()] += 1;
        handle
    }
}
