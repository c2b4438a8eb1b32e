//! What the store is told of requests, and what it should hold.

use coordinatool_hsm_protocol::action::ActionItem;
use coordinatool_hsm_protocol::store_op::StoreOp;

use super::Coordinator;
use crate::effect::Effects;
use crate::ids::{Handle, MoverId};
use crate::table::{ASSIGNED, Cursor, LISTED, STORED, State};

/// The most entries looked at in one slice.
const LOOK: usize = 8192;

/// Member of an item in a store whose request came from a list and was not known to its MDT yet.
const FROM_LIST: &str = "\"hai_from_list\":true";

/// Takes the mark of [`FROM_LIST`] off an item. Returns whether it was there.
pub(super) fn take_from_list(item: &mut ActionItem) -> bool {
    let Some(before) = item.extra.strip_suffix(FROM_LIST) else { return false };
    item.extra = before.trim_end_matches(',').into();
    true
}

impl Coordinator {
    /// Appends some of the requests that the store should hold after all operations given out so far, with the mover each is
    /// assigned to, and returns where to go on; `None` when that was all. Begins at 0.
    ///
    /// A request that is there all the time is given once, however much changes between the calls.
    pub fn stored_slice(
        &self,
        from: u32,
        limit: usize,
        out: &mut Vec<(ActionItem, Option<String>)>,
    ) -> Option<u32> {
        let mut cursor = Cursor(from);
        let mut left = LOOK;
        let full = out.len().saturating_add(limit.max(1));
        while out.len() < full
            && let Some(handle) = cursor.next(&self.cx.table, &mut left)
        {
            self.push_stored(handle, out);
        }
        cursor.rest(&self.cx.table).map(|cursor| cursor.0)
    }

    fn push_stored(&self, handle: Handle, out: &mut Vec<(ActionItem, Option<String>)>) {
        let request = self.cx.table.at(handle);
        if !request.has(STORED) {
            return;
        }
        let mover = match request.owner {
            _ if !request.has(ASSIGNED) => None,
            MoverId::NONE => self.mdt.mover_of_bound(handle),
            owner => Some(self.dispatch.movers.at(owner).id.to_string()),
        };
        out.push((self.cx.table.item(handle, true), mover));
    }

    /// Gives a request to the store.
    pub(super) fn store(&mut self, handle: Handle, mut item: ActionItem, effects: &mut Effects) {
        self.cx.table.set(handle, STORED, true);
        if self.cx.table.at(handle).has(LISTED) {
            let comma = if item.extra.is_empty() { "" } else { "," };
            item.extra = format!("{}{comma}{FROM_LIST}", item.extra).into();
        }
        effects.store.push(StoreOp::Put(item));
    }

    /// The store forgets the request's mover.
    pub(super) fn unassign(&mut self, handle: Handle, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        if request.has(ASSIGNED) {
            effects.store.push(StoreOp::Unassign { key: request.key() });
            self.cx.table.set(handle, ASSIGNED, false);
        }
    }

    pub(super) fn set_store_full(&mut self, full: bool) {
        self.cx.store_full = full;
        if !full && self.cx.table.has_unpersisted() {
            self.cx.slice_later();
        }
    }

    /// Gives the store what it could not take when it was full.
    pub(super) fn persist_slice(&mut self, left: &mut usize, effects: &mut Effects) {
        while !self.cx.store_full
            && *left > 0
            && let Some(handle) = self.cx.table.take_unpersisted()
        {
            *left -= 1;
            self.store(handle, self.cx.table.item(handle, true), effects);
            self.assign(handle, effects);
        }
    }

    /// The store learns the mover of a request that it has, unless that has no name to come back under.
    pub(super) fn assign(&mut self, handle: Handle, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        if request.state == State::Running
            && request.has(STORED)
            && self.dispatch.movers.at(request.owner).host.is_some()
        {
            let mover = String::from(&*self.dispatch.movers.at(request.owner).id);
            effects.store.push(StoreOp::Assign { key: request.key(), mover });
            self.cx.table.set(handle, ASSIGNED, true);
        }
    }
}
