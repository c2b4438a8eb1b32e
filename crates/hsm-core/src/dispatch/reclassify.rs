//! Recomputes the classes of waiting requests, after a configuration reload or a lookup result.

use super::Dispatch;
use super::priorities::Rank;
use crate::context::Context;
use crate::ids::{ClassId, Handle};
use crate::table::{Cursor, Request, State};

impl Dispatch {
    /// Assigns a request to the class that the current configuration selects. The request must be detached:
    /// it is in no queue, and no mover runs it.
    pub(crate) fn recompute_class(&mut self, cx: &mut Context, handle: Handle) {
        let request = cx.table.at(handle);
        let data = request.data;
        let old = request.class;
        self.forget_location(handle);
        let key = self.classes.at(old).key;
        let rank = self.recompute_rank(cx, handle);
        let new = self.class_for(cx, key.list_key(), data, rank);
        self.set_class(cx, handle, new);
    }

    /// Starts a scan that reclassifies all requests.
    pub(super) fn reclassify_all(&mut self, cx: &mut Context) {
        self.reclassifying = Some(Cursor::default());
        cx.request_next_step();
    }

    /// Returns the next request of the scan that [`Self::reclassify_all`] has started, with its new rank.
    pub(crate) fn next_to_reclassify(&mut self, cx: &mut Context) -> Option<(Handle, Rank)> {
        let mut cursor = self.reclassifying.take()?;
        let mut unlimited = usize::MAX;
        let handle = cursor.next(&cx.table, &mut unlimited)?;
        self.reclassifying = cursor.unless_finished(&cx.table);
        Some((handle, self.recompute_rank(cx, handle)))
    }

    /// Returns the new class for a request with this rank, or `None` if it keeps its class. The caller must
    /// pass a new class to [`Self::set_class`].
    pub(crate) fn other_class(&mut self, cx: &mut Context, handle: Handle, rank: Rank) -> Option<ClassId> {
        let Request { state, data, class, .. } = *cx.table.at(handle);
        let new = self.class_for(cx, self.classes.at(class).key.list_key(), data, rank);
        // A running request keeps its class until it stops, because it is counted as running in the batch tag
        // of that class.
        if new == class || state == State::Running {
            self.release_class(cx, new);
            return None;
        }
        Some(new)
    }

    /// Changes the class of a request that is not in a queue.
    pub(crate) fn set_class(&mut self, cx: &mut Context, handle: Handle, class: ClassId) {
        let old = cx.table.set_class(handle, class);
        self.release_class(cx, old);
    }
}
