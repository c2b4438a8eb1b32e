//! How requests come in: from Lustre, from `queue`, from a mover that still runs them.

use coordinatool_hsm_protocol::action::{Action, ActionItem, Kind};
use coordinatool_hsm_protocol::message::{Queue, Reply};

use super::Coordinator;
use crate::dispatch::At;
use crate::effect::Effects;
use crate::event::ConnId;
use crate::ids::Handle;
use crate::table::{LISTED, RECOVERED, REDELIVERED, State};
use crate::views::Line;
use crate::views::feed::RequestChange;

/// Whether the client that read a request from `active_requests` saw only the first bytes of its data.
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

impl Coordinator {
    /// Requests of a KUC list. They are taken even when the store is full: the MDT has no other coordinator.
    pub(super) fn lustre(&mut self, items: Vec<ActionItem>, effects: &mut Effects) {
        for mut item in items {
            if item.action == Action::Cancel {
                self.cancel(item, effects);
                continue;
            }
            item.timestamp = 0;
            self.admit_and_queue(item, 0, effects);
        }
    }

    /// `queue`: the good items are kept even when others are bad.
    pub(super) fn queue(&mut self, conn: ConnId, queue: Queue, effects: &mut Effects) {
        let mut reply = |enqueued, skipped, status, error| {
            let reply = Reply::Queue { enqueued, skipped, status, error };
            effects.reply(conn, reply);
        };
        let Some(items) = queue.items else {
            return reply(0, 0, 22, "No hsm_action_items set");
        };
        if queue.fsname.is_some_and(|name| name != self.cx.config.fsname) {
            return reply(0, 0, 22, "Bad fsname");
        }
        if self.cx.store_full {
            return reply(0, 0, -28, "No space left on device");
        }
        let mut bad = queue.bad_items;
        let mut enqueued = 0;
        let mut skipped = 0;
        for mut item in items {
            // Cancels belong to the MDT; only a remove may lack its archive.
            if item.action == Action::Cancel || (item.archive_id == 0 && item.action != Action::Remove) {
                bad += 1;
                continue;
            }
            item.timestamp = 0;
            // Without a Lustre, what clients queue is what an MDT would have sent.
            let marks = if self.cx.config.ask_lustre { RECOVERED | LISTED } else { RECOVERED };
            let new = self.admit_and_queue(item, marks, effects);
            *(if new { &mut enqueued } else { &mut skipped }) += 1;
        }
        let (status, error) = if bad > 0 { (-22, "Error while parsing hsm action items") } else { (0, "") };
        let reply = Reply::Queue { enqueued, skipped, status, error };
        effects.reply(conn, reply);
    }

    /// Returns whether the request is new. `marks` say where it comes from: none for one that the MDT handed over just now,
    /// [`RECOVERED`] for one that may be from before we started. [`LISTED`] is for a list that somebody has saved, which may be
    /// old, or cut, or another file system's: it tells nothing of a request that is here.
    pub(super) fn admit_and_queue(&mut self, item: ActionItem, marks: u16, effects: &mut Effects) -> bool {
        let Some(known) = self.cx.table.find(item.key()) else {
            let Some(new) = self.admit(item, marks, effects) else { return false };
            self.enqueue_admitted(new, effects);
            return true;
        };
        self.cx.counts.duplicates += 1;
        self.cx.table.add_alias(known, item.dfid);
        if marks & LISTED == 0 {
            self.delivered_again(known, item.dfid, effects);
        } else {
            tracing::info!(key = %item.key(), "duplicate: listed, and known here");
        }
        false
    }

    /// A new request enters its queue.
    fn enqueue_admitted(&mut self, handle: Handle, effects: &mut Effects) {
        self.report(handle, Line::Assign, effects);
        if self.mdt.came_bound(&mut self.cx, handle) {
            return;
        }
        let request = self.cx.table.at(handle);
        // Not to be found at the head of its queue by each mover in turn.
        if self.cx.table.is_kept_by_file(request.fid, request.kind) {
            self.wait_for_file(handle);
        } else if !self.mdt.check_if_copy_gone(&mut self.cx, handle, effects)
            && !self.dispatch.joins_limited(&mut self.cx, handle)
        {
            self.dispatch.enqueue(&mut self.cx, handle, At::Back);
        }
    }

    fn delivered_again(&mut self, handle: Handle, dfid: lustreapi_sys::Fid, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        let key = request.key();
        if request.state == State::Running {
            // The MDT wants it run again, should the attempt that is under way fail.
            self.cx.table.set(handle, REDELIVERED, true);
            self.cx.counts.redeliveries += 1;
            tracing::info!(%key, "duplicate of a running request");
        } else {
            tracing::info!(%key, "duplicate of a queued request");
        }
        let decision = self.mdt.redelivered(&mut self.cx, handle, dfid, effects);
        self.carry_out(decision, effects);
    }

    /// Takes a request that is not known; it is loose. Its timestamp is kept when it has one.
    pub(super) fn admit(
        &mut self,
        mut item: ActionItem,
        marks: u16,
        effects: &mut Effects,
    ) -> Option<Handle> {
        let kind = Kind::of(item.action)?;
        let key = item.key();
        if key.fid.seq == u64::MAX {
            // Stores keep records under such FIDs.
            tracing::error!(%key, "no MDT gives out such a FID: refused");
            return None;
        }
        if item.timestamp <= 0 {
            item.timestamp = self.cx.next_timestamp();
        }
        let handle = self.insert(&item, kind);
        self.cx.table.set(handle, marks, true);
        if self.cx.store_full {
            self.cx.table.persist_later(handle);
            // The shell has said once that it is full, and status counts them.
            tracing::info!(%key, "the store is full: this request would not survive a crash");
        } else {
            self.store(handle, item, effects);
        }
        self.views.request_changed(&self.cx, handle, None, RequestChange::Admitted);
        self.report(handle, Line::New, effects);
        Some(handle)
    }

    /// Adds a request that is not there; it is loose.
    pub(super) fn insert(&mut self, item: &ActionItem, kind: Kind) -> Handle {
        let handle = self.dispatch.admit(&mut self.cx, item, kind, is_truncated(item));
        self.mdt.admitted(&mut self.cx, handle);
        self.avoid_tried_movers(handle);
        self.views.admitted(&mut self.cx, handle);
        self.cx.counts.admitted += 1;
        self.cx.counts.pending[kind.at()] += 1;
        handle
    }
}
