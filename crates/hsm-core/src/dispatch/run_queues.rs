//! Creates and removes classes, and keeps them sorted in their run queues.
//!
//! A *class* is a FIFO queue of requests that every scheduling decision treats alike. A *run queue* orders
//! classes by their first requests, so that the most urgent class is found quickly.

use super::Dispatch;
use super::priorities::Rank;
use super::queues::{Class, ClassKey, ListKey, RunQueue, SortKey, set_member};
use super::tapes::TapeState;
use crate::context::Context;
use crate::ids::{ClassId, DataId};
use crate::table::List;

impl Dispatch {
    /// Returns the class (the queue) for a request, and counts the request in it.
    /// [`Self::apply_host_mappings`] must have been called for `data`.
    ///
    /// The class and its batch tag are created if necessary. `release_class` undoes the counting.
    pub(super) fn class_for(
        &mut self,
        cx: &mut Context,
        list_key: ListKey,
        data: DataId,
        rank: Rank,
    ) -> ClassId {
        let (kind, archive_id, flags) = list_key;
        // A restriction by the locator or by the search for a copy takes precedence over the host mappings.
        let host_filter = rank.host_filter.unwrap_or_else(|| self.host_filter_of(cx, kind, data));
        let tag = self.tag_for(cx, list_key, host_filter, data);
        let Rank { priority, share, tape, .. } = rank;
        let key = ClassKey { kind, archive_id, flags, host_filter, tag, priority, share, tape };

        let existing = self.classes.find(&key);
        let is_new_class = existing.is_none();
        self.join_share(&key, is_new_class);
        if let Some(class) = existing {
            self.classes.at_mut(class).requests += 1;
            return class;
        }

        // A new class refers to its tag and its tape, which keeps them from being removed.
        if tag.is_some() {
            self.tags.at_mut(tag).refs += 1;
        }
        self.tapes.hold(tape);
        self.classes.insert(
            key,
            Class { key, list: List::default(), requests: 1, running: 0, sort_key: None, is_indexed: false },
        )
    }

    pub(super) fn release_class(&mut self, cx: &mut Context, class: ClassId) {
        let entry = self.classes.at_mut(class);
        entry.requests -= 1;
        let key = entry.key;
        let last = entry.requests == 0;
        assert!(
            !last || (entry.list.is_empty() && entry.sort_key.is_none() && !entry.is_indexed),
            "an unreferenced class must be empty and in no run queue"
        );
        self.leave_share(&key, last);
        if !last {
            return;
        }
        self.classes.remove(&key);
        self.tapes.release(key.tape);
        if key.tag.is_some() {
            self.tags.at_mut(key.tag).refs -= 1;
            self.forget_tag_if_unused(cx, key.tag);
        }
    }

    /// Applies `change` to every run queue that holds work of this class.
    pub(super) fn update_run_queues(&mut self, key: &ClassKey, mut change: impl FnMut(&mut RunQueue)) {
        if key.tag.is_none() {
            self.queues_mut(key.host_filter).update(key.archive_id, change);
        } else {
            change(&mut self.tags.at_mut(key.tag).run_queue);
        }
    }

    /// Re-sorts a class in its run queues by its current first request and its share's turn.
    pub(crate) fn resort_class(&mut self, cx: &Context, id: ClassId) {
        let class = self.classes.at(id);
        let key = class.key;
        let old = class.sort_key;
        let head = class.list.head;
        let new = if head.is_none() { None } else { self.sort_key(cx, &key, head) };
        if old != new {
            self.classes.at_mut(id).sort_key = new;
            self.move_in_run_queues(&key, id, old, new);
        }
        self.list_class(&key, id, head.is_some());
    }

    /// Removes a class from its run queues. [`Self::resort_class`] inserts it again.
    pub(super) fn leave_run_queues(&mut self, id: ClassId) {
        let old = self.classes.at_mut(id).sort_key.take();
        let key = self.classes.at(id).key;
        self.move_in_run_queues(&key, id, old, None);
    }

    fn move_in_run_queues(
        &mut self,
        key: &ClassKey,
        id: ClassId,
        old: Option<SortKey>,
        new: Option<SortKey>,
    ) {
        if old == new {
            return;
        }
        let priority = key.priority.index();
        if key.tape.is_none() {
            self.update_run_queues(key, |run_queue| run_queue.by_priority[priority].resort(id, old, new));
            self.update_group(key, |group| group.by_priority[priority].resort(id, old, new));
        } else if self.tapes.at(key.tape).state == TapeState::AwaitingMover {
            self.update_run_queues(key, |run_queue| run_queue.tapes[priority].resort(id, old, new));
            self.update_group(key, |group| group.tapes[priority].resort(id, old, new));
        } else {
            self.tapes.at_mut(key.tape).by_priority[priority].resort(id, old, new);
        }
    }

    /// Adds the class to the indexes of non-empty classes, or removes it.
    fn list_class(&mut self, key: &ClassKey, id: ClassId, listed: bool) {
        if self.classes.at(id).is_indexed == listed {
            return;
        }
        self.classes.at_mut(id).is_indexed = listed;
        if key.tag.is_some() {
            return set_member(&mut self.tags.at_mut(key.tag).classes, id, listed);
        }
        if let Some(tape) = key.known_tape() {
            set_member(&mut self.tapes.at_mut(tape).classes, id, listed);
        }
        set_member(&mut self.shown, (key.host_filter, key.kind as u8, id), listed);
    }
}
