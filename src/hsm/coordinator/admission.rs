//! How requests come in: from Lustre, from `queue`, from a mover that still runs them.

use super::Coordinator;
use crate::hsm::action::{Action, ActionItem, Kind};
use crate::hsm::effect::{Effects, Reply};
use crate::hsm::event::{ConnId, Queue};
use crate::hsm::table::{Handle, LISTED, RECOVERED, REDELIVERED, State};
use crate::hsm::views::feed::RequestChange;
use crate::time::Mono;

/// What came of a request that was handed in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Admitted {
    /// It is new, and loose.
    New(Handle),
    /// It was known.
    Known(Handle),
}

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
            self.admit_and_queue(item, effects);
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
        let (mut enqueued, mut skipped) = (0, 0);
        for mut item in items {
            // Cancels belong to the MDT; only a remove may lack its archive.
            if item.action == Action::Cancel || (item.archive_id == 0 && item.action != Action::Remove) {
                bad += 1;
                continue;
            }
            item.timestamp = 0;
            // Without a Lustre, what clients queue is what an MDT would have sent.
            let new = match self.cx.config.ask_lustre {
                true => self.admit_listed(item, effects),
                false => self.admit_older(item, effects),
            };
            *(if new { &mut enqueued } else { &mut skipped }) += 1;
        }
        let (status, error) = if bad > 0 { (-22, "Error while parsing hsm action items") } else { (0, "") };
        let reply = Reply::Queue { enqueued, skipped, status, error };
        effects.reply(conn, reply);
    }

    /// Takes a request of a list that somebody has saved: it may be old, or cut, or another file system's. So it is not done
    /// before its MDT has said that it still has it, and tells nothing of a request that is here.
    fn admit_listed(&mut self, item: ActionItem, effects: &mut Effects) -> bool {
        let dfid = item.dfid;
        match self.admit_as(item, RECOVERED | LISTED, effects) {
            Some(Admitted::New(handle)) => {
                self.enqueue_admitted(handle, effects);
                true
            }
            Some(Admitted::Known(handle)) => {
                self.cx.counts.duplicates += 1;
                self.cx.table.add_alias(handle, dfid);
                tracing::info!(key = %self.cx.table.at(handle).key(), "duplicate: listed, and known here");
                false
            }
            None => false,
        }
    }

    /// Takes a request that the MDT handed over just now. Returns whether it is new.
    fn admit_and_queue(&mut self, item: ActionItem, effects: &mut Effects) -> bool {
        self.admit_with(item, 0, effects)
    }

    /// The same for one that the MDT handed over at any time, possibly before we started.
    pub(super) fn admit_older(&mut self, item: ActionItem, effects: &mut Effects) -> bool {
        self.admit_with(item, RECOVERED, effects)
    }

    fn admit_with(&mut self, item: ActionItem, flags: u16, effects: &mut Effects) -> bool {
        let dfid = item.dfid;
        match self.admit_as(item, flags, effects) {
            Some(Admitted::New(handle)) => {
                self.enqueue_admitted(handle, effects);
                true
            }
            Some(Admitted::Known(handle)) => {
                self.delivered_again(handle, dfid, effects);
                false
            }
            None => false,
        }
    }

    /// A new request enters its queue.
    fn enqueue_admitted(&mut self, handle: Handle, effects: &mut Effects) {
        self.views.report_new(&self.cx, handle, effects);
        self.views.report_assign(&self.cx, &self.movers, &self.dispatch, handle, effects);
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
            self.dispatch.enqueue(&mut self.cx, &mut self.movers, handle, false);
        }
    }

    fn delivered_again(&mut self, handle: Handle, dfid: lustreapi_sys::Fid, effects: &mut Effects) {
        self.cx.counts.duplicates += 1;
        self.cx.table.add_alias(handle, dfid);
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

    /// Takes a request, if it is not known. Its timestamp is kept when it has one.
    pub(super) fn admit(&mut self, item: ActionItem, effects: &mut Effects) -> Option<Admitted> {
        self.admit_as(item, 0, effects)
    }

    fn admit_as(&mut self, mut item: ActionItem, flags: u16, effects: &mut Effects) -> Option<Admitted> {
        let kind = Kind::of(item.action)?;
        let key = item.key();
        if let Some(handle) = self.cx.table.find(key) {
            return Some(Admitted::Known(handle));
        }
        if key.fid.seq == u64::MAX {
            // Stores keep records under such FIDs.
            tracing::error!(%key, "no MDT gives out such a FID: refused");
            return None;
        }
        if item.timestamp <= 0 {
            item.timestamp = self.cx.next_timestamp();
        }
        let handle = self.insert(&item, kind);
        self.cx.table.set(handle, flags, true);
        if self.cx.store_full {
            self.cx.table.persist_later(handle);
            // The shell has said once that it is full, and status counts them.
            tracing::info!(%key, "the store is full: this request would not survive a crash");
        } else {
            self.store(handle, item, effects);
        }
        self.views.request_changed(&self.cx, &self.movers, handle, None, RequestChange::Admitted);
        Some(Admitted::New(handle))
    }

    /// Adds a request that is not there; it is loose.
    pub(super) fn insert(&mut self, item: &ActionItem, kind: Kind) -> Handle {
        let data = self.cx.table.intern(&item.data, is_truncated(item));
        let class = self.dispatch.class_of_new(&mut self.cx, &mut self.movers, item, kind, data);
        let handle = self.cx.table.add(item, kind, self.queued_at(item.timestamp), class, data);
        self.dispatch.admitted(&mut self.cx, handle);
        self.mdt.admitted(&mut self.cx, handle);
        self.views.admitted(&mut self.cx, handle);
        self.cx.counts.admitted += 1;
        self.cx.counts.pending[kind.at()] += 1;
        handle
    }

    /// When a request with this timestamp came, on the clock of deadlines.
    fn queued_at(&self, timestamp: i64) -> Mono {
        let age = self.cx.now.wall.0.saturating_sub(timestamp).max(0) as u64;
        Mono(self.cx.now.mono.0.saturating_sub(age))
    }
}
