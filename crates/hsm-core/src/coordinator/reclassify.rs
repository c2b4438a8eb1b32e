//! Moves waiting requests between classes.

use coordinatool_hsm_protocol::action::RequestKey;

use super::Coordinator;
use crate::dispatch::{QueuePosition, Rank};
use crate::effect::{Effect, Effects};
use crate::ids::Handle;
use crate::lookup::{Attributes, Located};
use crate::table::{Request, State};
use crate::views::ReportLine;

impl Coordinator {
    /// Moves a request into the class that matches `rank`.
    ///
    /// Does nothing if the request is running or is already in that class. A queued request goes to the front
    /// of its new queue if it is older than the first request there, and otherwise to the back.
    pub(super) fn reclassify(&mut self, handle: Handle, rank: Rank, effects: &mut Effects) {
        let Some(new_class) = self.dispatch.other_class(&mut self.cx, handle, rank) else { return };
        let Request { state, fid, .. } = *self.cx.table.at(handle);

        // These requests are in no queue, so only their class changes.
        if matches!(state, State::Lost | State::Bound) {
            return self.dispatch.set_class(&mut self.cx, handle, new_class);
        }

        let old_place = self.dispatch.key_of(&self.cx, handle).place;
        self.withdraw(handle);
        let was_next_for_file = self.cx.table.clear_released(handle);
        self.dispatch.set_class(&mut self.cx, handle, new_class);

        // Return the request to the kind of wait in which it was.
        match state {
            State::WaitsForFile => {
                self.wait_for_file(handle);
                // The request may have been blocked only by its predecessor in the old class.
                self.dispatch.release_file(&mut self.cx, fid);
            }
            State::Settling => self.cx.table.hold_for_claims(handle),
            State::Checking => self.mdt.check_first(&mut self.cx, handle, effects),
            State::Limited if self.dispatch.set_aside_if_limited(&mut self.cx, handle) => {}
            // The request was queued or oversized, or its limit is no longer reached.
            _ => {
                self.dispatch.enqueue(&mut self.cx, handle, QueuePosition::ByAge);
                if self.dispatch.key_of(&self.cx, handle).place != old_place {
                    self.report(handle, ReportLine::Assign, effects);
                }
            }
        }

        // The request has given up its turn at its file, so pass the turn on.
        if was_next_for_file {
            self.dispatch.release_file(&mut self.cx, fid);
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
    pub(super) fn look_up(&mut self, effects: &mut Effects) {
        if let Some((keys, wanted)) = self.dispatch.look_up(&mut self.cx) {
            effects.visible.push(Effect::LookUp { keys, wanted });
        }
        effects.visible.extend(self.dispatch.locate(&mut self.cx).map(Effect::Locate));
    }

    pub(super) fn looked_up(&mut self, found: Vec<(RequestKey, Option<Attributes>)>, effects: &mut Effects) {
        tracing::debug!(files = found.len(), "received file owners");
        for (key, attributes) in found {
            if let Some((handle, rank)) = self.dispatch.looked_up(&self.cx, key, attributes) {
                self.reclassify(handle, rank, effects);
            }
        }
    }

    pub(super) fn located(&mut self, found: Vec<(RequestKey, Located)>, effects: &mut Effects) {
        tracing::debug!(requests = found.len(), "located");
        for (key, located) in found {
            if let Some((handle, rank)) = self.dispatch.located(&self.cx, key, located) {
                self.reclassify(handle, rank, effects);
                self.dispatch.review_tape_later(rank.tape);
            }
        }
    }
}
