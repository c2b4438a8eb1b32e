//! Sends work to movers that are waiting in `recv`.
//!
//! A *work list* is the reply to one `recv`. A request is *set aside* when it leaves its queue to wait for
//! something other than a mover. A request is *detached* while it is neither waiting nor running, which never
//! outlasts one event.

use coordinatool_hsm_protocol::action::{ActionItem, KINDS, Kind};
use coordinatool_hsm_protocol::message::{Lock, WorkList};
use coordinatool_hsm_protocol::recall;

use super::Coordinator;
use crate::context::Context;
use crate::dispatch::movers::RecvReply;
use crate::dispatch::{Blocked, WorkListDraft, WorkListStart};
use crate::effect::{Effect, Effects};
use crate::ids::{Handle, MoverId};
use crate::mdt::Mdt;
use crate::views::ReportLine;
use crate::views::feed::RequestChange;

/// The maximum number of items for which a new work list reserves memory in advance.
const TYPICAL_LIST_LENGTH: u32 = 16;

/// Returns a predicate for requests that must stay queued: remove requests while they are held, and requests
/// that need a pre-dispatch check while no further check can start.
fn blocked(mdt: &Mdt) -> impl Blocked {
    |cx: &Context, handle| {
        (cx.removes_held && cx.table.at(handle).kind == Kind::Remove) || mdt.is_blocked(cx, handle)
    }
}

impl Coordinator {
    /// Dispatches requests to waiting movers.
    pub(super) fn dispatch_round(&mut self, effects: &mut Effects) {
        let mut round = self.dispatch.begin_round();
        while let Some(mover) = self.dispatch.next_mover(&self.cx, &mut round) {
            if !self.serve(mover, effects) {
                round.pass(mover);
            }
        }
    }

    /// Sends cancels or requests to a waiting mover. Returns `false` if there were none for it.
    ///
    /// A reply has either cancels or requests, and ends the mover's wait. Also returns `false` if the mover
    /// is not waiting in `recv`.
    fn serve(&mut self, mover: MoverId, effects: &mut Effects) -> bool {
        // Clear the waiting state first. Otherwise every dispatched request would re-sort the mover among the
        // waiting ones.
        let Some(reply) = self.dispatch.movers.begin_recv_reply(&mut self.cx, mover) else { return false };
        let RecvReply { conn, max_bytes, waiting_since, cancels } = reply;
        // Limit the number of pre-dispatch checks that are started for this mover.
        self.mdt.reset_check_budget();

        // Cancels are sent even while dispatch is locked, because they stop work. They get a list of their
        // own, so that the mover does not process new requests before them.
        let items = if cancels.is_empty() && self.cx.effective_lock() == Lock::Unlocked {
            self.build_and_start_work_list(mover, max_bytes, effects)
        } else {
            cancels
        };

        // All items have the same archive id and flags. Without an item, the mover keeps waiting.
        let Some(&ActionItem { archive_id, flags, .. }) = items.first() else {
            self.dispatch.movers.keep_waiting(mover, waiting_since);
            self.dispatch.reindex_mover(&mut self.cx, mover);
            return false;
        };

        // Only some movers can receive request data that is not text.
        let binary_data = self.dispatch.movers.at(mover).features.binary_data;
        if !binary_data {
            self.warn_about_binary_data(mover, &items);
        }
        self.dispatch.reindex_mover(&mut self.cx, mover);
        let list = WorkList { archive_id, flags, items, binary_data };
        effects.visible.push(Effect::Work { conn, list });
        true
    }

    fn warn_about_binary_data(&self, mover: MoverId, items: &[ActionItem]) {
        for item in items.iter().filter(|item| std::str::from_utf8(&item.data).is_err()) {
            tracing::warn!(
                key = %item.key(),
                mover = %self.dispatch.movers.at(mover).id,
                "request data is not valid UTF-8 and the mover's library does not support binary data; \
                 sending replacement characters"
            );
        }
    }

    /// Builds a work list for a mover. The most urgent request determines the archive id and the flags, which
    /// all requests of a list share. Requests of its kind come first, and the other kinds fill the rest of
    /// the list.
    ///
    /// The returned requests already count as running on the mover, so the caller must send them. Candidates
    /// that cannot run yet are set aside, and the list may be empty.
    fn build_and_start_work_list(
        &mut self,
        mover: MoverId,
        max_bytes: u64,
        effects: &mut Effects,
    ) -> Vec<ActionItem> {
        let mut draft = WorkListDraft::new(mover, max_bytes);
        let mut items = Vec::new();

        // A work list has one archive id and one set of flags. If all its candidates are set aside, start
        // again with the most urgent request that is left.
        while items.is_empty() {
            let progress_before = draft.progress();
            let start = self.dispatch.begin_work_list(&mut self.cx, &mut draft, &blocked(&self.mdt));
            let Some(WorkListStart { first_kind, oversized }) = start else { break };

            // A request that was too large for another mover is in no queue, so the loop below would miss it.
            if let Some(handle) = oversized {
                self.add_to_work_list(handle, &mut draft, &mut items, effects);
            }
            let other_kinds = KINDS.into_iter().filter(|&kind| kind != first_kind);
            for kind in std::iter::once(first_kind).chain(other_kinds) {
                if !self.dispatch.begin_kind(&self.cx, &mut draft, kind) {
                    break;
                }
                self.take_all_of_kind(kind, &mut draft, &mut items, effects);
            }

            // Without progress, this loop would never end.
            debug_assert!(
                draft.progress() > progress_before,
                "the first picked request must be dispatched or set aside"
            );
            if draft.progress() == progress_before {
                break;
            }
        }
        items
    }

    /// Adds as many requests of one kind to the work list as the mover can take.
    fn take_all_of_kind(
        &mut self,
        kind: Kind,
        draft: &mut WorkListDraft,
        items: &mut Vec<ActionItem>,
        effects: &mut Effects,
    ) {
        loop {
            let next = self.dispatch.take_next_request(&mut self.cx, draft, kind, &blocked(&self.mdt));
            let Some(handle) = next else { break };
            self.add_to_work_list(handle, draft, items, effects);
        }

        for head in self.dispatch.end_kind(&self.cx, draft, kind) {
            self.mdt.look_ahead(&mut self.cx, head, effects);
        }
    }

    /// Adds a detached request to the work list, or sets it aside if it must wait for its file, a limit or
    /// the MDT.
    ///
    /// A request that is added starts at once: it counts as running on the draft's mover, and its assignment
    /// is stored.
    fn add_to_work_list(
        &mut self,
        handle: Handle,
        draft: &mut WorkListDraft,
        items: &mut Vec<ActionItem>,
        effects: &mut Effects,
    ) {
        let fid = self.cx.table.at(handle).fid;

        // A request waits while a conflicting request for its file is running. An ARCHIVE also waits for the
        // older REMOVEs of its file, and a REMOVE for the older ARCHIVEs.
        if self.cx.table.must_wait_for_file(handle) {
            let was_next_for_file = self.cx.table.give_up_file_turn(handle);
            self.wait_for_file(handle);
            // If this request was the next to run for its file, it may have blocked an older request of the
            // same class.
            if was_next_for_file {
                self.dispatch.requeue_file_waiters(&mut self.cx, fid);
            }
            return draft.set_aside();
        }

        if self.dispatch.set_aside_if_limited(&mut self.cx, handle) {
            return draft.set_aside();
        }

        // The request may have become harmful while it waited, such as the REMOVE of a file that has been
        // released since. The MDT is queried first.
        if !self.mdt.may_dispatch(&self.cx, handle) {
            self.mdt.set_aside_for_check(&mut self.cx, handle, effects);
            return draft.set_aside();
        }

        self.dispatch.account_dispatch(&self.cx, draft, handle);
        self.start_and_list(handle, draft.mover(), items, effects);
    }

    /// Starts a detached request on a mover, and appends it to the items of that mover's work list.
    fn start_and_list(
        &mut self,
        handle: Handle,
        mover: MoverId,
        items: &mut Vec<ActionItem>,
        effects: &mut Effects,
    ) {
        self.write_report_line(handle, ReportLine::Sent(mover), effects);
        self.start_on_mover(handle, mover, effects);
        // If the mover has failed to write to this archive before, this ARCHIVE tests whether the mover can
        // write again.
        self.dispatch.movers.mark_if_trial(&self.cx, handle, mover);

        let entry = self.dispatch.movers.at(mover);
        self.views.request_changed(&self.cx, handle, Some(&entry.id), RequestChange::Sent);

        if items.is_empty() {
            let room = entry.room(self.cx.table.at(handle).kind.array_index());
            items.reserve_exact(TYPICAL_LIST_LENGTH.min(room.saturating_add(1)) as usize);
        }

        let mut item = self.cx.table.item_for_mover(handle);
        if let Some(location) = self.dispatch.recall_permit(&self.cx, handle) {
            recall::add_permit(&mut item, location);
        }
        items.push(item);
    }
}
