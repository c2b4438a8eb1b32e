//! Creates and removes classes, and keeps them sorted in their run queues.

use super::Dispatch;
use super::priorities::Rank;
use super::queues::{Class, ClassKey, ListKey, RunQueue, SortKey, set_member};
use super::tapes::TapeState;
use crate::context::Context;
use crate::ids::{ClassId, DataId};
use crate::table::List;

impl Dispatch {
    /// Returns the class for a request and takes a reference to it. [`Self::plan`] must have been called for
    /// `data`.
    ///
    /// The class and its batch tag are created if necessary. `release_class` drops the reference.
    pub(super) fn class_for(
        &mut self,
        cx: &mut Context,
        list_key: ListKey,
        data: DataId,
        rank: Rank,
    ) -> ClassId {
        let (kind, archive_id, flags) = list_key;
        let place = rank.place.unwrap_or_else(|| self.place_of(cx, kind, data));
        let tag = self.tag_for(cx, list_key, place, data);
        let Rank { priority, share, tape, .. } = rank;
        let key = ClassKey { kind, archive_id, flags, place, tag, priority, share, tape };

        let existing = self.classes.find(&key);
        self.join_share(&key, existing.is_none());
        if let Some(class) = existing {
            self.classes.at_mut(class).refs += 1;
            return class;
        }

        // A new class keeps its tag and its tape from being removed.
        if tag.is_some() {
            self.tags.at_mut(tag).refs += 1;
        }
        self.tapes.hold(tape);
        self.classes.insert(
            key,
            Class { key, list: List::default(), refs: 1, running: 0, sort_key: None, listed: false },
        )
    }

    pub(super) fn release_class(&mut self, cx: &mut Context, class: ClassId) {
        let entry = self.classes.at_mut(class);
        entry.refs -= 1;
        let key = entry.key;
        let last = entry.refs == 0;
        assert!(
            !last || (entry.list.is_empty() && entry.sort_key.is_none() && !entry.listed),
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
            self.queues_mut(key.place).update(key.archive_id, change);
        } else {
            change(&mut self.tags.at_mut(key.tag).run_queue);
        }
    }

    /// Re-sorts a class in its run queues by its current first request and its share's turn.
    pub(crate) fn refresh_class(&mut self, cx: &Context, id: ClassId) {
        let class = self.classes.at(id);
        let key = class.key;
        let old = class.sort_key;
        let head = class.list.head;
        let new = if head.is_none() { None } else { self.sort_key(cx, &key, head) };
        if old != new {
            self.classes.at_mut(id).sort_key = new;
            self.resort_class(&key, id, old, new);
        }
        self.list_class(&key, id, head.is_some());
    }

    /// Removes a class from its run queues. [`Self::refresh_class`] inserts it again.
    pub(super) fn leave_run_queues(&mut self, id: ClassId) {
        let old = self.classes.at_mut(id).sort_key.take();
        let key = self.classes.at(id).key;
        self.resort_class(&key, id, old, None);
    }

    fn resort_class(&mut self, key: &ClassKey, id: ClassId, old: Option<SortKey>, new: Option<SortKey>) {
        if old == new {
            return;
        }
        let priority = key.priority.at();
        if key.tape.is_none() {
            self.update_run_queues(key, |run_queue| run_queue.by_priority[priority].resort(id, old, new));
            self.update_group(key, |group| group.by_priority[priority].resort(id, old, new));
        } else if self.tapes.at(key.tape).state == TapeState::Ready {
            self.update_run_queues(key, |run_queue| run_queue.tapes[priority].resort(id, old, new));
            self.update_group(key, |group| group.tapes[priority].resort(id, old, new));
        } else {
            self.tapes.at_mut(key.tape).by_priority[priority].resort(id, old, new);
        }
    }

    /// Adds the class to the indexes of non-empty classes, or removes it.
    fn list_class(&mut self, key: &ClassKey, id: ClassId, listed: bool) {
        if self.classes.at(id).listed == listed {
            return;
        }
        self.classes.at_mut(id).listed = listed;
        if key.tag.is_some() {
            return set_member(&mut self.tags.at_mut(key.tag).classes, id, listed);
        }
        if let Some(tape) = key.known_tape() {
            set_member(&mut self.tapes.at_mut(tape).classes, id, listed);
        }
        set_member(&mut self.shown, (key.place, key.kind as u8, id), listed);
    }
}
