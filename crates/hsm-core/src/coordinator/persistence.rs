//! Writes requests and their assignments to the store, and lists the requests that the store should contain.

use coordinatool_hsm_protocol::action::ActionItem;
use coordinatool_hsm_protocol::store_op::StoreOp;

use super::Coordinator;
use crate::effect::Effects;
use crate::ids::{Handle, MoverId};
use crate::table::{ASSIGNMENT_STORED, Cursor, STORED, State, UNCONFIRMED_BY_MDT};

/// The maximum number of table entries that one call of `stored_slice` scans.
const MAX_SCANNED_ENTRIES: usize = 8192;

/// A JSON field that marks a stored request which its MDT has not confirmed yet. Such a request comes, for
/// example, from a saved list that a client has submitted with `queue`.
const UNCONFIRMED_MARK: &str = "\"hai_from_list\":true";

/// Removes the [`UNCONFIRMED_MARK`] field from an item. Returns whether it was present.
pub(super) fn take_unconfirmed_mark(item: &mut ActionItem) -> bool {
    let Some(before) = item.extra.strip_suffix(UNCONFIRMED_MARK) else { return false };
    item.extra = before.trim_end_matches(',').into();
    true
}

impl Coordinator {
    /// Appends up to `limit` of the requests that the store should hold after all operations issued so far,
    /// each with its assigned mover. Pass 0 as `from` in the first call. Returns `from` for the next call, or
    /// `None` at the end.
    ///
    /// A request that exists throughout the scan is returned exactly once, regardless of changes between the
    /// calls.
    pub fn stored_slice(
        &self,
        from: u32,
        limit: usize,
        out: &mut Vec<(ActionItem, Option<String>)>,
    ) -> Option<u32> {
        let mut cursor = Cursor(from);
        let mut budget = MAX_SCANNED_ENTRIES;
        let full = out.len().saturating_add(limit.max(1));
        while out.len() < full
            && let Some(handle) = cursor.next(&self.cx.table, &mut budget)
        {
            self.push_stored(handle, out);
        }
        cursor.unless_finished(&self.cx.table).map(|cursor| cursor.0)
    }

    fn push_stored(&self, handle: Handle, out: &mut Vec<(ActionItem, Option<String>)>) {
        let request = self.cx.table.at(handle);
        if !request.has(STORED) {
            return;
        }
        let mover = match request.mover {
            _ if !request.has(ASSIGNMENT_STORED) => None,
            MoverId::NONE => self.mdt.mover_of_bound(handle),
            running_on => Some(self.dispatch.movers.at(running_on).id.to_string()),
        };
        out.push((self.cx.table.item(handle), mover));
    }

    /// Writes a request to the store.
    pub(super) fn store(&mut self, handle: Handle, mut item: ActionItem, effects: &mut Effects) {
        self.cx.table.set_flags(handle, STORED);
        if self.cx.table.at(handle).has(UNCONFIRMED_BY_MDT) {
            let comma = if item.extra.is_empty() { "" } else { "," };
            item.extra = format!("{}{comma}{UNCONFIRMED_MARK}", item.extra).into();
        }
        effects.store.push(StoreOp::Put(item));
    }

    /// Removes a request's mover assignment from the store.
    pub(super) fn delete_stored_assignment(&mut self, handle: Handle, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        if request.has(ASSIGNMENT_STORED) {
            effects.store.push(StoreOp::Unassign { key: request.key() });
            self.cx.table.clear_flags(handle, ASSIGNMENT_STORED);
        }
    }

    pub(super) fn set_store_full(&mut self, full: bool) {
        self.cx.store_full = full;
        if !full && self.cx.table.has_unpersisted() {
            self.cx.request_next_step();
        }
    }

    /// Stores the requests that were admitted while the store was full.
    pub(super) fn persist_slice(&mut self, budget: &mut usize, effects: &mut Effects) {
        while !self.cx.store_full
            && *budget > 0
            && let Some(handle) = self.cx.table.take_unpersisted()
        {
            *budget -= 1;
            self.store(handle, self.cx.table.item(handle), effects);
            self.store_assignment(handle, effects);
        }
    }

    /// Stores the mover assignment of a stored request. Anonymous movers are skipped, because they cannot be
    /// recognized when they reconnect.
    pub(super) fn store_assignment(&mut self, handle: Handle, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        if request.state == State::Running
            && request.has(STORED)
            && self.dispatch.movers.at(request.mover).host.is_some()
        {
            let mover = String::from(&*self.dispatch.movers.at(request.mover).id);
            effects.store.push(StoreOp::Assign { key: request.key(), mover });
            self.cx.table.set_flags(handle, ASSIGNMENT_STORED);
        }
    }
}
