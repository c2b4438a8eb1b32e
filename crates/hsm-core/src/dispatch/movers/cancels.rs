//! Delivers the cancels of running requests to their movers.

use std::collections::VecDeque;

use coordinatool_hsm_protocol::action::ActionItem;

use super::Movers;
use crate::context::Context;
use crate::dispatch::Dispatch;
use crate::ids::{Handle, MoverId};
use crate::outcome::CancelledBy;
use crate::table::{CANCELLING, ITEM_BYTES};

/// A cancel for a running request.
#[derive(Debug)]
pub(crate) struct Cancel {
    /// The cancel as the mover receives it.
    pub item: ActionItem,
    pub sent: bool,
    pub cancelled_by: CancelledBy,
}

impl Movers {
    pub(crate) fn cancel_of(&self, handle: Handle) -> Option<&Cancel> {
        self.cancels.get(&handle)
    }

    /// Queues an already sent cancel again, for a mover that reconnected and still runs the request.
    pub(super) fn resend_cancel(&mut self, cx: &mut Context, handle: Handle, mover: MoverId) {
        if let Some(cancel) = self.cancels.get_mut(&handle)
            && cancel.sent
        {
            cancel.sent = false;
            cx.counts.pending_cancel += 1;
            self.entries.at_mut(mover).cancels.push_back(handle);
        }
    }

    /// Removes and returns the cancel of a running request, if it has one.
    pub(crate) fn drop_cancel(&mut self, cx: &mut Context, handle: Handle) -> Option<Cancel> {
        let cancel = self.cancels.remove(&handle)?;
        let running_on = cx.table.at(handle).mover;
        cx.table.clear_flags(handle, CANCELLING);
        if !cancel.sent {
            cx.counts.pending_cancel -= 1;
            self.entries.at_mut(running_on).cancels.retain(|&other| other != handle);
        }
        Some(cancel)
    }

    /// Takes the cancels for one reply: as many with the same archive id and flags as fit into `max_bytes`.
    ///
    /// The first cancel in the mover's queue determines the archive id and flags. The returned cancels are
    /// marked as sent, so the caller must send them.
    pub(super) fn take_cancels(
        &mut self,
        cx: &mut Context,
        mover: MoverId,
        max_bytes: u64,
    ) -> Vec<ActionItem> {
        let mut items: Vec<ActionItem> = Vec::new();
        let mut used_bytes = 0;
        let mut waiting = std::mem::take(&mut self.entries.at_mut(mover).cancels);
        let mut postponed = VecDeque::new();

        while let Some(handle) = waiting.pop_front() {
            let Some(cancel) = self.cancels.get_mut(&handle) else {
                continue;
            };

            // All items of a reply have the same archive id and flags.
            let list_key = (cancel.item.archive_id, cancel.item.flags);
            if items.first().is_some_and(|first| (first.archive_id, first.flags) != list_key) {
                postponed.push_back(handle);
                continue;
            }

            let mut item = cancel.item.clone();
            // A cancel that is too large even for an empty reply loses its data. The mover needs only the
            // cookie and the file.
            if ITEM_BYTES + item.data.len() as u64 > max_bytes {
                item.data = Box::default();
            }
            let bytes = ITEM_BYTES + item.data.len() as u64;
            if used_bytes + bytes > max_bytes {
                postponed.push_back(handle);
                break;
            }

            cancel.sent = true;
            cx.counts.pending_cancel -= 1;
            used_bytes += bytes;
            items.push(item);
        }

        // The cancels that remain keep their order.
        postponed.append(&mut waiting);
        self.entries.at_mut(mover).cancels = postponed;
        items
    }
}

impl Dispatch {
    /// Queues a cancel for a running request. It is sent to the mover before any other work.
    pub(crate) fn cancel(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        mut item: ActionItem,
        cancelled_by: CancelledBy,
    ) {
        item.timestamp = cx.next_timestamp();
        cx.table.set_flags(handle, CANCELLING);
        self.movers.cancels.insert(handle, Cancel { item, sent: false, cancelled_by });
        cx.counts.pending_cancel += 1;
        let mover = cx.table.at(handle).mover;
        self.movers.entries.at_mut(mover).cancels.push_back(handle);
        self.wake_mover(mover);
    }
}
