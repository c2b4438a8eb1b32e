//! Adds requests to their queues and removes them.
//!
//! A request's queue is called its *class*. A request is *detached* while it is neither waiting nor running,
//! which never outlasts one event.

use lustreapi_sys::Fid;

use super::Dispatch;
use super::queues::set_member;
use crate::context::Context;
use crate::ids::{ClassId, Handle, Id};
use crate::table::{Request, State};

/// The position at which a request enters its queue.
#[derive(Debug, Clone, Copy)]
pub(crate) enum QueuePosition {
    Back,
    Front,
    /// At the front if the request is older than the current head, otherwise at the back.
    ByAge,
    /// In timestamp order, counted from the front. The value is the maximum number of requests that may stay
    /// ahead of the new one.
    InOrder(u32),
}

/// Returns the first request from `head` onward that is newer than `timestamp`, or that has `max_ahead`
/// requests before it. Returns `NONE` if the list ends first.
fn first_newer(cx: &Context, head: Handle, timestamp: i64, max_ahead: u32) -> Handle {
    for (handle, ahead) in cx.table.list_from(head).zip(0..) {
        if ahead == max_ahead || cx.table.at(handle).timestamp > timestamp {
            return handle;
        }
    }
    Handle::NONE
}

impl Dispatch {
    /// Puts a detached request into its queue.
    pub(crate) fn enqueue(&mut self, cx: &mut Context, handle: Handle, at: QueuePosition) {
        let Request { state, class, timestamp, .. } = *cx.table.at(handle);
        assert_eq!(state, State::Detached, "only a detached request can be queued");

        // Find the queued request before which `handle` is inserted. `NONE` stands for the end of the queue.
        let head = self.classes.at(class).list.head;
        let before = match at {
            QueuePosition::Front => head,
            QueuePosition::ByAge
                if head.is_some() && cx.table.waiting_since(handle) < cx.table.waiting_since(head) =>
            {
                head
            }
            QueuePosition::Back | QueuePosition::ByAge => Handle::NONE,
            QueuePosition::InOrder(max_ahead) => first_newer(cx, head, timestamp, max_ahead),
        };

        cx.table.enter(handle, State::Queued);
        cx.table.link(&mut self.classes.at_mut(class).list, before, handle);

        // Update the request counts of the class's share, tag and tape. Also re-sort the class among the
        // other classes.
        self.count_in_share(cx, class, 1);
        self.resort_class(cx, class);
        self.count_queued(cx, class, 1);
        let key = self.classes.at(class).key;
        self.add_to_tape_queue(cx, &key, handle);
        // This makes the scheduler look for a waiting mover that can take the request.
        self.changed_classes.insert(class);
    }

    fn count_queued(&mut self, cx: &mut Context, class: ClassId, change: i64) {
        let key = self.classes.at(class).key;
        self.count_for_hosts(cx, key.host_filter, change);
        if key.tag.is_some() {
            self.count_in_tag(cx, key.tag, change);
        }
    }

    /// Detaches a queued, oversized or limited request. Its class may keep an outdated sort key, so the
    /// caller must call [`Self::resort_class`] afterwards.
    pub(crate) fn take_out(&mut self, cx: &mut Context, handle: Handle) {
        let Request { state, class, .. } = *cx.table.at(handle);
        match state {
            State::Queued => {
                cx.table.unlink(&mut self.classes.at_mut(class).list, handle);
                self.count_in_share(cx, class, -1);
                self.count_queued(cx, class, -1);
                let key = self.classes.at(class).key;
                self.remove_from_tape_queue(cx, &key, handle);
            }
            State::Oversized => self.list_oversized(cx, handle, false),
            _ => self.leave_limited(cx, handle),
        }
        cx.table.leave(handle);
    }

    /// Requeues requests that were waiting for other requests of the file `fid`. At most one request of each
    /// class is requeued.
    pub(crate) fn requeue_file_waiters(&mut self, cx: &mut Context, fid: Fid) {
        let mut class = ClassId::FIRST;
        while let Some(handle) = cx.table.take_next_file_waiter(fid, class) {
            class = cx.table.at(handle).class.advanced(1);
            self.enqueue(cx, handle, QueuePosition::Front);
        }
    }

    /// Adds an oversized request to the run queues, or removes it.
    fn list_oversized(&mut self, cx: &mut Context, handle: Handle, listed: bool) {
        let waiting_since = cx.table.waiting_since(handle);
        let bytes = cx.table.buffer_bytes(handle);
        let key = *self.key_of(cx, handle);
        let Request { state_sequence, class, .. } = *cx.table.at(handle);
        self.update_run_queues(&key, |run_queue| {
            let oversized = &mut run_queue.oversized[key.kind.array_index()];
            set_member(&mut oversized.by_size, (bytes, state_sequence, handle), listed);
            set_member(&mut oversized.by_time, (waiting_since, state_sequence, handle), listed);
        });
        let change = if listed { 1 } else { -1 };
        self.count_in_share(cx, class, change);
        self.count_queued(cx, class, change);
    }

    /// Sets aside a detached request that does not fit into a mover's receive buffer. The request then waits
    /// for a mover with a larger buffer.
    pub(super) fn set_oversized(&mut self, cx: &mut Context, handle: Handle) {
        cx.table.enter(handle, State::Oversized);
        self.list_oversized(cx, handle, true);
        let key = *self.key_of(cx, handle);
        let bytes = cx.table.buffer_bytes(handle);
        cx.counts.oversized += 1;
        self.wake_for_oversized(cx, &key, bytes);
        let key = cx.table.at(handle).key();
        tracing::warn!(
            %key, bytes = bytes,
            "request does not fit into the mover's receive buffer (hal_size); waiting for a mover with a \
             larger buffer"
        );
    }
}
