//! Requests that wait and belong elsewhere now: after another configuration, or when something about them has become known.

use super::Dispatch;
use super::priorities::Rank;
use crate::context::Context;
use crate::ids::{ClassId, Handle};
use crate::table::{Cursor, Request, State};

impl Dispatch {
    /// A loose request goes into the class where it belongs by the present configuration.
    pub fn renew_class(&mut self, cx: &mut Context, handle: Handle) {
        let request = cx.table.at(handle);
        let data = request.data;
        let old = request.class;
        self.forget_location(handle);
        let key = self.classes.at(old).key;
        let rank = self.rank_again(cx, handle);
        let new = self.class_for(cx, key.list_key(), data, rank);
        self.set_class(cx, handle, new);
    }

    /// All requests are to be looked at again.
    pub(super) fn reclassify_all(&mut self, cx: &mut Context) {
        self.reclassifying = Some(Cursor::default());
        cx.slice_later();
    }

    /// The next of these, and where it stands now.
    pub fn next_to_reclassify(&mut self, cx: &mut Context) -> Option<(Handle, Rank)> {
        let mut cursor = self.reclassifying.take()?;
        let mut unlimited = usize::MAX;
        let handle = cursor.next(&cx.table, &mut unlimited)?;
        self.reclassifying = cursor.rest(&cx.table);
        Some((handle, self.rank_again(cx, handle)))
    }

    /// The class to which a request is to move with this rank, if any: [`Self::set_class`] follows.
    pub fn other_class(&mut self, cx: &mut Context, handle: Handle, rank: Rank) -> Option<ClassId> {
        let Request { state, data, class, .. } = *cx.table.at(handle);
        let new = self.class_for(cx, self.classes.at(class).key.list_key(), data, rank);
        // What runs counts in its tag, so it keeps its class until it stops.
        if new == class || state == State::Running {
            self.release_class(cx, new);
            return None;
        }
        Some(new)
    }

    /// Moves a request that is in no queue.
    pub fn set_class(&mut self, cx: &mut Context, handle: Handle, class: ClassId) {
        let old = cx.table.set_class(handle, class);
        self.release_class(cx, old);
    }
}
