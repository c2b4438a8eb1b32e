//! Which mover is served next: first those whose own situation changed, then the least loaded of those who can take what is new.

use coordinatool_hsm_protocol::message::Lock;

use super::Dispatch;
use super::queues::ClassKey;
use super::tapes::TapeState;
use crate::context::Context;
use crate::ids::{ClassId, Handle, MoverId};
use crate::table::Place;

/// The class for which movers are being sought, and those that took nothing.
pub struct Round {
    class: Option<ClassId>,
    passed: Vec<MoverId>,
}

impl Round {
    /// The mover that was named last took nothing.
    pub fn pass(&mut self, mover: MoverId) {
        if self.class.is_some() {
            self.passed.push(mover);
        }
    }
}

impl Dispatch {
    /// What a mover can be given is looked for at the end of this step.
    pub(super) fn wake_mover(&mut self, mover: MoverId) {
        self.fresh_movers.insert(mover);
    }

    /// Movers are sought for a class at the end of this step.
    pub fn wake_class(&mut self, class: ClassId) {
        if self.classes.in_use(class) {
            self.fresh_classes.insert(class);
        }
    }

    pub fn begin_round(&mut self) -> Round {
        self.fresh_movers.append(&mut self.later_movers);
        Round { class: None, passed: Vec::new() }
    }

    /// Whom to serve next.
    pub fn next_mover(&mut self, cx: &Context, round: &mut Round) -> Option<MoverId> {
        loop {
            if let Some(class) = round.class.map(|class| self.classes.at(class))
                && !class.list.is_empty()
                && let Some(mover) = self.waiting_mover(cx, &class.key, 0, &round.passed)
            {
                return Some(mover);
            }
            round.class = None;
            round.passed.clear();
            if let Some(mover) = self.fresh_movers.pop_first() {
                return Some(mover);
            }
            if cx.lock != Lock::Unlocked {
                // Unlocking wakes everyone.
                self.fresh_classes.clear();
            }
            round.class = Some(self.fresh_classes.pop_first()?);
        }
    }

    /// Everybody may be able to work now.
    pub fn wake_everyone(&mut self) {
        for mover in self.movers.everyone() {
            if self.movers.at(mover).waiting.is_some() {
                self.fresh_movers.insert(mover);
            }
        }
    }

    /// The least loaded mover that waits for work of this class and takes items of that size.
    fn waiting_mover(&self, cx: &Context, key: &ClassKey, bytes: u64, passed: &[MoverId]) -> Option<MoverId> {
        if self.movers.is_closed(key.kind, key.archive_id) {
            return None;
        }
        let kind = key.kind.at();
        let tape = key.tape.is_some().then(|| self.tapes.at(key.tape).state);
        let fits = |mover: MoverId| {
            let has_tape = match tape {
                None => true,
                Some(TapeState::Ready) => self.has_room_for_tape(cx, mover),
                Some(TapeState::Mounted { mover: other, .. }) => other == mover,
                Some(_) => false,
            };
            has_tape
                && !passed.contains(&mover)
                && !self.movers.is_kept_from(mover, key.kind, key.archive_id)
                && self.movers.at(mover).recv.is_some_and(|recv| recv.max_bytes >= bytes)
        };
        let waits = |mover: &MoverId| {
            let entry = self.movers.at(*mover);
            let serves = self.serves_archive(*mover, key.archive_id);
            entry.is_connected() && entry.waiting.is_some() && entry.room(kind) > 0 && serves && fits(*mover)
        };
        // Data that is not UTF-8 reaches only our own movers unharmed, so they go before the others.
        let head = self.classes.find(key).map_or(Handle::NONE, |class| self.classes.at(class).list.head);
        let plain =
            head.is_none() || std::str::from_utf8(&cx.table.data.at(cx.table.at(head).data).bytes).is_ok();
        let exact = |mover: MoverId| plain || self.movers.at(mover).features.binary_data;
        let order = |mover: &MoverId| {
            let entry = self.movers.at(*mover);
            (!exact(*mover), entry.load(), entry.waiting)
        };
        if key.tag.is_some() {
            let limit = |mover: &MoverId| {
                let running = self.capacities.at(*mover).running_of(key.tag);
                running < self.slot_limit(*mover)
            };
            return self.tags.at(key.tag).slots.keys().copied().filter(waits).filter(limit).min_by_key(order);
        }
        match key.place {
            Place::Host(_) | Place::Set(_) => {
                self.movers.connected_of(self.hosts_at(&key.place)).filter(waits).min_by_key(order)
            }
            Place::Any => {
                let available = self.available.for_archive(key.archive_id);
                let first = |may: &dyn Fn(MoverId) -> bool| {
                    let waiting = available.iter().flatten().map(|set| set.waiting[kind].iter().copied());
                    let first = waiting.filter_map(|mut all| all.find(|&(_, _, mover)| may(mover)));
                    first.min().map(|(_, _, mover)| mover)
                };
                first(&|mover| fits(mover) && exact(mover)).or_else(|| first(&fits))
            }
        }
    }

    /// A request was set aside as too large for one mover: another may be waiting for it.
    pub(super) fn wake_for_oversized(&mut self, cx: &Context, key: &ClassKey, bytes: u64) {
        if let Some(mover) = self.waiting_mover(cx, key, bytes, &[]) {
            self.fresh_movers.insert(mover);
        }
    }
}
