//! Sends work to movers that are waiting in `recv`.

use coordinatool_hsm_protocol::action::{ActionItem, KINDS, Kind};
use coordinatool_hsm_protocol::message::{Lock, WorkList};

use super::Coordinator;
use crate::context::Context;
use crate::dispatch::movers::Answer;
use crate::dispatch::{Blocked, Draft};
use crate::effect::{Effect, Effects};
use crate::ids::{Handle, MoverId};
use crate::mdt::Mdt;
use crate::table::Request;
use crate::views::Line;
use crate::views::feed::RequestChange;

/// Returns a predicate for requests that must stay queued: remove requests while they are held, and requests
/// that need a pre-dispatch check while no further check can start.
fn blocked(mdt: &Mdt) -> impl Blocked {
    |cx: &Context, handle| {
        (cx.removes_held && cx.table.at(handle).kind == Kind::Remove) || mdt.is_blocked(cx, handle)
    }
}

impl Coordinator {
    /// Dispatches requests to waiting movers.
    pub(super) fn dispatch(&mut self, effects: &mut Effects) {
        let mut round = self.dispatch.begin_round();
        while let Some(mover) = self.dispatch.next_mover(&self.cx, &mut round) {
            if !self.serve(mover, effects) {
                round.pass(mover);
            }
        }
    }

    /// Sends cancels or requests to a waiting mover. Returns `false` if there were none for it.
    fn serve(&mut self, mover: MoverId, effects: &mut Effects) -> bool {
        // Clear the waiting state first. Otherwise every dispatched request would re-sort the mover among the
        // waiting ones.
        let Some(answer) = self.dispatch.movers.stop_waiting(&mut self.cx, mover) else { return false };
        let Answer { conn, max_bytes, since, cancels: mut items } = answer;
        self.mdt.allow_checks();
        // Cancels are sent even while dispatch is locked, because they stop work. They get a list of their
        // own, so that the mover does not process new requests before them.
        if items.is_empty() && self.cx.effective_lock() == Lock::Unlocked {
            items = self.draft_work(mover, max_bytes, effects);
        }
        let Some(&ActionItem { archive_id, flags, .. }) = items.first() else {
            self.dispatch.movers.keep_waiting(mover, since);
            self.dispatch.refresh_mover(&mut self.cx, mover);
            return false;
        };
        let binary_data = self.dispatch.movers.at(mover).features.binary_data;
        if !binary_data {
            for item in items.iter().filter(|item| std::str::from_utf8(&item.data).is_err()) {
                tracing::warn!(
                    key = %item.key(),
                    mover = %self.dispatch.movers.at(mover).id,
                    "request data is not valid UTF-8 and the mover's library does not support \
                         binary data; sending replacement characters"
                );
            }
        }
        self.dispatch.refresh_mover(&mut self.cx, mover);
        let list = WorkList { archive_id, flags, items, binary_data };
        effects.visible.push(Effect::Work { conn, list });
        true
    }

    /// Builds a work list whose requests share one archive id and the same flags. The kind that is due first
    /// leads, followed by restores, removes and archives.
    fn draft_work(&mut self, mover: MoverId, max_bytes: u64, effects: &mut Effects) -> Vec<ActionItem> {
        let mut draft = Draft::new(mover, max_bytes);
        let mut items = Vec::new();
        while items.is_empty() {
            let before = draft.progress();
            let Some((first, oversized)) =
                self.dispatch.first_for(&mut self.cx, &mut draft, &blocked(&self.mdt))
            else {
                break;
            };
            if let Some(handle) = oversized {
                self.take(handle, &mut draft, &mut items, effects);
            }
            for kind in std::iter::once(first).chain(KINDS.into_iter().filter(|&kind| kind != first)) {
                if !self.dispatch.begin_kind(&self.cx, &mut draft, kind) {
                    break;
                }
                loop {
                    let next = self.dispatch.next_for(&mut self.cx, &mut draft, kind, &blocked(&self.mdt));
                    let Some(handle) = next else { break };
                    self.take(handle, &mut draft, &mut items, effects);
                }
                for head in self.dispatch.end_kind(&self.cx, &mut draft, kind) {
                    self.mdt.look_ahead(&mut self.cx, head, effects);
                }
            }
            debug_assert!(
                draft.progress() > before,
                "the first picked request must be dispatched or set aside"
            );
            if draft.progress() == before {
                break;
            }
        }
        items
    }

    /// Adds a detached request to the work list, or sets it aside if it must wait for its file, a limit or
    /// the MDT.
    fn take(
        &mut self,
        handle: Handle,
        draft: &mut Draft,
        items: &mut Vec<ActionItem>,
        effects: &mut Effects,
    ) {
        let Request { fid, kind, .. } = *self.cx.table.at(handle);
        if self.cx.table.must_wait_for_file(handle) {
            let was_next_for_file = self.cx.table.clear_released(handle);
            self.wait_for_file(handle);
            // An older request of the same class may have been waiting behind this one.
            if was_next_for_file {
                self.dispatch.release_file(&mut self.cx, fid);
            }
            return draft.set_aside();
        }
        if self.dispatch.set_aside_if_limited(&mut self.cx, handle) {
            return draft.set_aside();
        }
        if !self.mdt.may_send(&self.cx, handle) {
            self.mdt.check_first(&mut self.cx, handle, effects);
            return draft.set_aside();
        }
        let mover = draft.mover();
        self.dispatch.give(&self.cx, draft, handle);
        self.report(handle, Line::Sent(mover), effects);
        self.start(handle, mover, effects);
        self.dispatch.movers.try_archive(&self.cx, handle, mover);
        let item = self.cx.table.item(handle, false);
        self.views.request_changed(
            &self.cx,
            handle,
            Some(&self.dispatch.movers.at(mover).id),
            RequestChange::Sent,
        );
        if items.is_empty() {
            // Reserve capacity for a typical list.
            items.reserve_exact(1 + self.dispatch.movers.at(mover).room(kind.at()).min(15) as usize);
        }
        items.push(item);
    }
}
