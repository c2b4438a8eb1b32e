//! Answers to movers that wait for work.

use coordinatool_hsm_protocol::action::{ActionItem, KINDS};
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

/// What cannot be sent, and cannot be asked about now, stays in its queue.
fn blocked(mdt: &Mdt) -> impl Blocked {
    |cx: &Context, handle| mdt.is_blocked(cx, handle)
}

impl Coordinator {
    /// Gives work to movers that wait.
    pub(super) fn dispatch(&mut self, effects: &mut Effects) {
        let mut round = self.dispatch.begin_round();
        while let Some(mover) = self.dispatch.next_mover(&self.cx, &mut round) {
            if !self.serve(mover, effects) {
                round.pass(mover);
            }
        }
    }

    /// Answers a mover that waits, if there is anything for it. Returns whether it was answered.
    fn serve(&mut self, mover: MoverId, effects: &mut Effects) -> bool {
        // Each request that it is given would move it among those that wait.
        let Some(answer) = self.dispatch.movers.stop_waiting(&mut self.cx, mover) else { return false };
        let Answer { conn, max_bytes, since, cancels: mut items } = answer;
        self.mdt.allow_checks();
        // A lock does not keep cancels, since they stop work. They go alone, so that nothing that is to be begun stands
        // between them and the mover's threads.
        if items.is_empty() && self.cx.lock == Lock::Unlocked {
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
                    "the mover's library cannot take data that is not UTF-8: it gets replacement characters"
                );
            }
        }
        self.dispatch.refresh_mover(&mut self.cx, mover);
        let list = WorkList { archive_id, flags, items, binary_data };
        effects.visible.push(Effect::Work { conn, list });
        true
    }

    /// Adds what fits of one archive id and flags: the kind that is due first, then restores, removes, archives.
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
            debug_assert!(draft.progress() > before, "what was picked first can be taken or set aside");
            if draft.progress() == before {
                break;
            }
        }
        items
    }

    /// Gives a loose request to the mover, unless it must wait for its file, a limit or the MDT.
    fn take(
        &mut self,
        handle: Handle,
        draft: &mut Draft,
        items: &mut Vec<ActionItem>,
        effects: &mut Effects,
    ) {
        let Request { fid, kind, .. } = *self.cx.table.at(handle);
        if self.cx.table.is_kept_by_file(fid, kind) {
            self.cx.table.clear_released(handle);
            self.wait_for_file(handle);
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
            // For what it will have, as a rule.
            items.reserve_exact(1 + self.dispatch.movers.at(mover).room(kind.at()).min(15) as usize);
        }
        items.push(item);
    }
}
