//! Requests that enter and leave their queues.

use lustreapi_sys::Fid;

use super::Dispatch;
use crate::hsm::collections::NIL;
use crate::hsm::context::Context;
use crate::hsm::movers::Movers;
use crate::hsm::table::{Handle, Request, State};

impl Dispatch {
    /// Puts a loose request into its queue, about where its age belongs.
    pub fn enqueue_by_age(&mut self, cx: &mut Context, movers: &mut Movers, handle: Handle) {
        let list = self.classes.at(cx.table.at(handle).class).list;
        let older = |other: Handle| other != NIL && cx.table.due(handle) < cx.table.due(other);
        self.enqueue(cx, movers, handle, older(list.head));
    }

    /// Puts a loose request into its queue.
    pub fn enqueue(&mut self, cx: &mut Context, movers: &mut Movers, handle: Handle, front: bool) {
        let class = cx.table.at(handle).class;
        let before = if front { self.classes.at(class).list.head } else { NIL };
        self.enqueue_before(cx, movers, handle, before);
    }

    /// Puts a loose request back near the head of its queue, behind at most `steps` that came before it.
    pub fn enqueue_in_order(&mut self, cx: &mut Context, movers: &mut Movers, handle: Handle, steps: u32) {
        let request = cx.table.at(handle);
        let timestamp = request.timestamp;
        let mut at = self.classes.at(request.class).list.head;
        for _ in 0..steps {
            if at == NIL || cx.table.at(at).timestamp > timestamp {
                break;
            }
            at = cx.table.at(at).next;
        }
        self.enqueue_before(cx, movers, handle, at);
    }

    fn enqueue_before(&mut self, cx: &mut Context, movers: &mut Movers, handle: Handle, before: Handle) {
        let Request { state, class, .. } = *cx.table.at(handle);
        assert_eq!(state, State::Loose, "only a loose request can be queued");
        cx.table.enter(handle, State::Queued);
        cx.table.link(&mut self.classes.at_mut(class).list, before, handle);
        self.count_in_share(cx, class, 1);
        self.refresh_class(cx, class);
        self.count_queued(cx, movers, class, 1);
        let key = self.classes.at(class).key;
        self.tape_queued(cx, &key, handle);
        self.fresh_classes.insert(class);
    }

    fn count_queued(&mut self, cx: &mut Context, movers: &mut Movers, class: u32, change: i64) {
        let key = self.classes.at(class).key;
        self.count_at_place(cx, movers, key.place, change);
        if key.tag != NIL {
            self.count_in_tag(cx, movers, key.tag, change);
        }
    }

    /// Takes a request out of where it waits here. It is loose then. Its class may be in its run queues under a time that has
    /// passed: [`Self::refresh_class`] follows.
    pub fn take_out(&mut self, cx: &mut Context, movers: &mut Movers, handle: Handle) {
        let Request { state, class, .. } = *cx.table.at(handle);
        match state {
            State::Queued => {
                cx.table.unlink(&mut self.classes.at_mut(class).list, handle);
                self.count_in_share(cx, class, -1);
                self.count_queued(cx, movers, class, -1);
                let key = self.classes.at(class).key;
                self.tape_unqueued(cx, &key, handle);
            }
            State::Oversized => {
                let key = self.classes.at(class).key;
                let (due, cost) = (cx.table.due(handle), cx.table.cost(handle));
                let linked = cx.table.at(handle).linked;
                self.update_run_queues(&key, |run_queue| {
                    let oversized = &mut run_queue.oversized[key.kind.at()];
                    oversized.by_cost.remove(&(cost, linked, handle));
                    oversized.by_time.remove(&(due, linked, handle));
                });
                self.count_in_share(cx, class, -1);
                self.count_queued(cx, movers, class, -1);
            }
            _ => self.leave_limited(cx, handle),
        }
        cx.table.leave(handle);
    }

    /// Lets go what waits for a file, one request of each class.
    pub fn release_file(&mut self, cx: &mut Context, movers: &mut Movers, fid: Fid) {
        let mut class = 0;
        while let Some(handle) = cx.table.release_next(fid, class) {
            class = cx.table.at(handle).class + 1;
            self.enqueue(cx, movers, handle, true);
        }
    }

    /// A loose request is too large for the buffer of a mover that met it: it waits for another.
    pub(super) fn set_oversized(&mut self, cx: &mut Context, movers: &mut Movers, handle: Handle) {
        cx.table.enter(handle, State::Oversized);
        let (due, cost) = (cx.table.due(handle), cx.table.cost(handle));
        let Request { linked, class, .. } = *cx.table.at(handle);
        let key = self.classes.at(class).key;
        self.update_run_queues(&key, |run_queue| {
            let oversized = &mut run_queue.oversized[key.kind.at()];
            oversized.by_cost.insert((cost, linked, handle));
            oversized.by_time.insert((due, linked, handle));
        });
        self.count_in_share(cx, class, 1);
        self.count_queued(cx, movers, class, 1);
        cx.counts.oversized += 1;
        self.wake_for_oversized(cx, movers, &key, cost);
        let key = cx.table.at(handle).key();
        tracing::warn!(%key, bytes = cost, "request is larger than a mover's buffer and waits for another mover");
    }
}
