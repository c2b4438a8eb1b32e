//! Cancels from the MDT.
//!
//! A cancel of a request that waits ends both at once. One of a running request goes to its mover, ahead of everything else;
//! whatever the mover then says ends both, unless it says that it cannot cancel.

use coordinatool_hsm_protocol::action::{Action, ActionItem};
use coordinatool_hsm_protocol::errno::{EALREADY, ECANCELED};

use super::Coordinator;
use crate::effect::Effects;
use crate::ids::Handle;
use crate::outcome::Outcome;
use crate::table::{CANCELLING, State};
use crate::views::Line;

impl Coordinator {
    /// A cancel in a KUC list. Its cookie and FID are those of its victim.
    pub(super) fn cancel(&mut self, item: ActionItem, effects: &mut Effects) {
        let key = item.key();
        let table = &self.cx.table;
        let known = table.find_any(key.cookie, key.fid).or_else(|| table.find_alias(key.cookie, item.dfid));
        let Some(handle) = known else {
            tracing::info!(%key, "cancel of a request that is not here");
            self.cx.counts.unknown_cancels += 1;
            // It may be an ARCHIVE, whose file was archived and released since: see `harmless_error`.
            let errno = if self.cx.config.ask_lustre { EALREADY } else { ECANCELED };
            self.mdt.end(&self.cx, item, errno, effects);
            return;
        };
        if self.cx.table.at(handle).has(CANCELLING) {
            tracing::info!(%key, "the same cancel again");
            return;
        }
        self.report(handle, Line::Cancel, effects);
        let request = self.cx.table.at(handle);
        let state = request.state;
        let owner = request.owner;
        if state == State::Running {
            tracing::info!(%key, mover = %self.dispatch.movers.at(owner).id, "cancel goes to the mover");
            self.dispatch.cancel(&mut self.cx, handle, item, false);
            return;
        }
        tracing::info!(%key, "cancelled while it waited");
        self.end_waiting(handle, item, false, effects);
    }

    /// A request that waits is cancelled, by a user or an operator: the MDT is told at once, under the names of `item`.
    pub(super) fn end_waiting(
        &mut self,
        handle: Handle,
        item: ActionItem,
        by_operator: bool,
        effects: &mut Effects,
    ) {
        if self.mdt.is_copy_gone(&self.cx, handle) {
            tracing::info!(key = %item.key(), "the cancel comes too late: the copy is gone");
            return;
        }
        let errno = self.mdt.cancel_error(&self.cx, handle, by_operator);
        self.withdraw(handle);
        self.end_loose(handle, item, errno, effects);
    }

    /// A loose request has ended by a cancel.
    fn end_loose(&mut self, handle: Handle, item: ActionItem, errno: i32, effects: &mut Effects) {
        let fid = self.cx.table.at(handle).fid;
        self.views.set_outcome(handle, Outcome::Cancelled, ECANCELED);
        self.mdt.clear_failure(self.cx.table.target(handle), effects);
        self.mdt.end_cancelled(&self.cx, item, errno, effects);
        self.forget(handle, effects);
        self.dispatch.release_file(&mut self.cx, fid);
    }

    /// A running request with a cancel has lost its mover: nobody else gets it.
    pub(super) fn end_cancelled(&mut self, handle: Handle, effects: &mut Effects) {
        let cancel = self.dispatch.movers.drop_cancel(&mut self.cx, handle);
        let by_operator = cancel.as_ref().is_some_and(|cancel| cancel.by_operator);
        let item = cancel.map_or_else(|| self.cx.table.item(handle, true), |cancel| cancel.item);
        let errno = self.mdt.cancel_error(&self.cx, handle, by_operator);
        self.stop(handle);
        self.end_loose(handle, item, errno, effects);
    }

    /// The MDT calls it cancelled, though no cancel has come.
    pub(super) fn cancelled_at_mdt(&mut self, handle: Handle, effects: &mut Effects) {
        if self.cx.table.at(handle).has(CANCELLING) {
            return;
        }
        self.cx.counts.found_cancelled += 1;
        let item = self.cx.table.item(handle, true);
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
