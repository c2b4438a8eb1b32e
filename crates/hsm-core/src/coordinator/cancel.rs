//! Cancels that arrive from the MDT.
//!
//! Cancelling a waiting request completes the request and the cancel immediately. The cancel of a running
//! request is sent to its mover before any other work. The mover's next `done` completes both, unless the
//! mover reports that it cannot cancel.

use coordinatool_hsm_protocol::action::{Action, ActionItem};
use coordinatool_hsm_protocol::errno::{EALREADY, ECANCELED};

use super::Coordinator;
use crate::effect::Effects;
use crate::ids::Handle;
use crate::outcome::{CancelledBy, Outcome};
use crate::table::{CANCELLING, Request, State};
use crate::views::ReportLine;

impl Coordinator {
    /// Handles a cancel from the MDT. Its cookie and FID identify the request to cancel.
    ///
    /// If the request is unknown, the cancel itself is completed at the MDT with an error. A waiting REMOVE
    /// whose copy is already gone is not cancelled.
    pub(super) fn cancel(&mut self, item: ActionItem, effects: &mut Effects) {
        let key = item.key();
        let table = &self.cx.table;
        let found = table.find_any(key.cookie, key.fid).or_else(|| table.find_alias(key.cookie, item.dfid));
        let Some(handle) = found else {
            return self.cancel_unknown_request(item, effects);
        };

        if self.cx.table.at(handle).has(CANCELLING) {
            tracing::info!(%key, "ignoring a duplicate cancel");
            return;
        }
        if self.ignore_cancel_if_copy_gone(handle) {
            return;
        }
        self.write_report_line(handle, ReportLine::Cancel, effects);

        // Only its mover can stop a running request, so the request stays until that mover sends `done`.
        let Request { state, mover, .. } = *self.cx.table.at(handle);
        if state == State::Running {
            tracing::info!(%key, mover = %self.dispatch.movers.at(mover).id, "sending a cancel to the mover");
            self.dispatch.cancel(&mut self.cx, handle, item, CancelledBy::User);
            return;
        }

        tracing::info!(%key, "cancelled a waiting request");
        self.complete_cancelled_waiting(handle, item, CancelledBy::User, effects);
    }

    /// Completes a cancel at the MDT, which would otherwise keep the unknown request until its timeout.
    fn cancel_unknown_request(&mut self, cancel: ActionItem, effects: &mut Effects) {
        tracing::info!(key = %cancel.key(), "received a cancel for an unknown request");
        self.cx.counts.unknown_cancels += 1;

        // The unknown request may be an ARCHIVE whose file has since been archived and released. Any error
        // except EALREADY would mark that file dirty, and the file could then never be restored.
        let errno = if self.cx.config.ask_lustre { EALREADY } else { ECANCELED };
        self.mdt.fail_at_mdt(&self.cx, cancel, errno, effects);
    }

    /// Returns whether a cancel comes too late, and logs it if so. A cancel is too late for a waiting REMOVE
    /// whose copy is already gone.
    ///
    /// The MDT must still learn of that removal. Otherwise the file could be released without a copy.
    pub(super) fn ignore_cancel_if_copy_gone(&self, handle: Handle) -> bool {
        let request = self.cx.table.at(handle);
        let is_too_late = request.state != State::Running && self.mdt.is_copy_gone(&self.cx, handle);
        if is_too_late {
            let key = request.key();
            tracing::info!(%key, "too late to cancel the REMOVE: the copy has already been removed");
        }
        is_too_late
    }

    /// Cancels a waiting request for a user or an operator. It is completed at the MDT immediately, using the
    /// cookie and FIDs of `item`. The caller must have ruled out that it is a REMOVE whose copy is already
    /// gone.
    pub(super) fn complete_cancelled_waiting(
        &mut self,
        handle: Handle,
        item: ActionItem,
        cancelled_by: CancelledBy,
        effects: &mut Effects,
    ) {
        let errno = self.mdt.cancel_error(&self.cx, handle, cancelled_by);
        self.take_from_queue(handle);
        self.complete_cancelled(handle, item, errno, effects);
    }

    /// Completes a detached request as cancelled.
    fn complete_cancelled(&mut self, handle: Handle, item: ActionItem, errno: i32, effects: &mut Effects) {
        self.views.set_outcome(handle, Outcome::Cancelled, ECANCELED);
        self.mdt.clear_failure(self.cx.table.target(handle), effects);
        self.mdt.complete_cancelled_at_mdt(&self.cx, item, errno, effects);
        self.remove_request(handle, effects);
    }

    /// Handles a request that has a pending cancel, after its mover has stopped running it. The request is
    /// completed as cancelled. It is requeued instead if the coordinator itself sent the cancel because an
    /// MDT had reused the request's cookie.
    pub(super) fn complete_cancelled_running(&mut self, handle: Handle, effects: &mut Effects) {
        let cancel = self.dispatch.movers.drop_cancel(&mut self.cx, handle);
        if self.is_interrupted(handle) {
            return self.requeue(handle, effects);
        }

        let cancelled_by = cancel.as_ref().map_or(CancelledBy::User, |cancel| cancel.cancelled_by);
        let item = cancel.map_or_else(|| self.cx.table.item(handle), |cancel| cancel.item);
        let errno = self.mdt.cancel_error(&self.cx, handle, cancelled_by);
        self.take_from_mover(handle);
        self.complete_cancelled(handle, item, errno, effects);
    }

    /// Cancels a request that the MDT reports as cancelled although the cancel itself has not arrived.
    pub(super) fn cancelled_at_mdt(&mut self, handle: Handle, effects: &mut Effects) {
        if self.cx.table.at(handle).has(CANCELLING) {
            return;
        }
        self.cx.counts.found_cancelled += 1;

        let item = self.cx.table.item(handle);
        let cancel = ActionItem {
            action: Action::Cancel,
            dfid: item.fid,
            extent_offset: 0,
            extent_length: u64::MAX,
            data: Box::default(),
            extra: Box::default(),
            ..item
        };
        self.cancel(cancel, effects);
    }
}
