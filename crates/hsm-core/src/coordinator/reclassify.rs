//! Moves waiting requests between classes.
//!
//! A *class* is a FIFO queue of requests that every scheduling decision treats alike. Its requests have the
//! same kind, archive id, flags, eligible hosts, batch tag, priority, share and tape.

use coordinatool_hsm_protocol::action::RequestKey;

use super::Coordinator;
use crate::dispatch::{QueuePosition, Rank};
use crate::effect::{Effect, Effects};
use crate::ids::Handle;
use crate::lookup::{Attributes, Located};
use crate::table::{HostFilter, Request, State};
use crate::views::ReportLine;

impl Coordinator {
    /// Moves a request into the class (the queue) for its new priority, share, tape and eligible hosts, which
    /// are in `rank`.
    ///
    /// Does nothing if the request is running or is already in that class. A queued request goes to the front
    /// of its new queue if it is older than the first request there, and otherwise to the back.
    pub(super) fn reclassify(&mut self, handle: Handle, rank: Rank, effects: &mut Effects) {
        let Some(new_class) = self.dispatch.other_class(&mut self.cx, handle, rank) else { return };
        let Request { state, fid, .. } = *self.cx.table.at(handle);

        // These requests are in no queue, so only their class changes.
        if matches!(state, State::Investigating | State::BoundToLostMover) {
            return self.dispatch.set_class(&mut self.cx, handle, new_class);
        }

        let old_host_filter = self.dispatch.key_of(&self.cx, handle).host_filter;
        self.take_from_queue(handle);
        let was_next_for_file = self.cx.table.give_up_file_turn(handle);
        self.dispatch.set_class(&mut self.cx, handle, new_class);

        // Return the request to the kind of wait in which it was.
        match state {
            State::WaitsForFile => {
                self.wait_for_file(handle);
                // The request may have been waiting only for an earlier request of the same file in its old
                // class.
                self.dispatch.requeue_file_waiters(&mut self.cx, fid);
            }
            // The request was recovered, and a mover may still report that it is running the request.
            State::AwaitingClaim => self.cx.table.hold_for_claims(handle),
            State::Checking => self.mdt.set_aside_for_check(&mut self.cx, handle, effects),
            _ => {
                let is_still_limited =
                    state == State::Limited && self.dispatch.set_aside_if_limited(&mut self.cx, handle);
                if !is_still_limited {
                    self.enqueue_in_new_class(handle, old_host_filter, effects);
                }
            }
        }

        // Only one request per file and class is queued at a time. If the moved request was the queued one,
        // the file's next request in the old class may be queued now.
        if was_next_for_file {
            self.dispatch.requeue_file_waiters(&mut self.cx, fid);
        }
    }

    /// Queues a detached request by its age. If the request now waits for another host, a line is added to
    /// its user's reporting file.
    fn enqueue_in_new_class(&mut self, handle: Handle, old_host_filter: HostFilter, effects: &mut Effects) {
        self.dispatch.enqueue(&mut self.cx, handle, QueuePosition::ByAge);
        if self.dispatch.key_of(&self.cx, handle).host_filter != old_host_filter {
            self.write_report_line(handle, ReportLine::Queued, effects);
        }
    }

    /// Moves waiting requests into their current classes, for example after a configuration reload.
    pub(super) fn reclassify_slice(&mut self, budget: &mut usize, effects: &mut Effects) {
        while *budget > 0
            && let Some((handle, rank)) = self.dispatch.next_to_reclassify(&mut self.cx)
        {
            *budget -= 1;
            self.reclassify(handle, rank, effects);
        }
    }

    /// Emits the next owner lookups and locator queries.
    pub(super) fn send_lookups(&mut self, effects: &mut Effects) {
        if let Some((keys, wanted)) = self.dispatch.take_due_lookups(&mut self.cx) {
            effects.visible.push(Effect::LookUp { keys, wanted });
        }
        effects.visible.extend(self.dispatch.take_locator_queries(&mut self.cx).map(Effect::Locate));
    }

    pub(super) fn apply_file_attributes(
        &mut self,
        found: Vec<(RequestKey, Option<Attributes>)>,
        effects: &mut Effects,
    ) {
        tracing::debug!(event = "owners_received", files = found.len(), "received file owners");
        for (key, attributes) in found {
            if let Some((handle, rank)) = self.dispatch.lookup_answered(&self.cx, key, attributes) {
                self.reclassify(handle, rank, effects);
            }
        }
    }

    pub(super) fn apply_locations(&mut self, found: Vec<(RequestKey, Located)>, effects: &mut Effects) {
        tracing::debug!(event = "located", requests = found.len(), "located");
        for (key, located) in found {
            if let Some((handle, rank)) = self.dispatch.locator_answered(&self.cx, key, located) {
                self.reclassify(handle, rank, effects);
                self.dispatch.review_tape_later(rank.tape);
            }
        }
    }
}
