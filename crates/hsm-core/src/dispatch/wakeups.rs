//! Decides which mover is served next. Movers whose own state changed go first, followed by the least loaded
//! movers that can take newly queued requests.

use coordinatool_hsm_protocol::message::Lock;

use super::Dispatch;
use super::queues::ClassKey;
use super::tapes::TapeState;
use crate::context::Context;
use crate::ids::{ClassId, Handle, MoverId};
use crate::table::Place;

/// The state of one dispatch round: the class being offered, and the movers that took none of its requests.
pub struct Round {
    class: Option<ClassId>,
    passed: Vec<MoverId>,
}

impl Round {
    /// Skips `mover` for the current class, because it took no request.
    pub fn pass(&mut self, mover: MoverId) {
        if self.class.is_some() {
            self.passed.push(mover);
        }
    }
}

impl Dispatch {
    /// Schedules a mover to be served at the end of this step.
    pub(super) fn wake_mover(&mut self, mover: MoverId) {
        self.changed_movers.insert(mover);
    }

    /// Schedules a class to be offered to movers at the end of this step.
    pub fn wake_class(&mut self, class: ClassId) {
        if self.classes.in_use(class) {
            self.changed_classes.insert(class);
        }
    }

    pub fn begin_round(&mut self) -> Round {
        self.changed_movers.append(&mut self.deferred_movers);
        Round { class: None, passed: Vec::new() }
    }

    /// Returns the next mover to serve.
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
            if let Some(mover) = self.changed_movers.pop_first() {
                return Some(mover);
            }
            if cx.effective_lock() != Lock::Unlocked {
                // The classes can be dropped, because unlocking wakes all movers.
                self.changed_classes.clear();
            }
            round.class = Some(self.changed_classes.pop_first()?);
        }
    }

    /// Schedules all waiting movers to be served.
    pub fn wake_everyone(&mut self) {
        for mover in self.movers.everyone() {
            if self.movers.at(mover).waiting.is_some() {
                self.changed_movers.insert(mover);
            }
        }
    }

    /// Returns the least loaded waiting mover that can take a request of this class with a size of `bytes`.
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
                && !self.movers.is_paused_for(mover, key.kind, key.archive_id)
                && self.movers.at(mover).recv.is_some_and(|recv| recv.max_bytes >= bytes)
        };
        let waits = |mover: &MoverId| {
            let entry = self.movers.at(*mover);
            let serves = self.serves_archive(*mover, key.archive_id);
            entry.is_connected() && entry.waiting.is_some() && entry.room(kind) > 0 && serves && fits(*mover)
        };
        // Only movers with our library receive non-UTF-8 data intact, so prefer them for such requests.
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

    /// Wakes a waiting mover whose buffer is large enough for a request that was set aside as oversized.
    pub(super) fn wake_for_oversized(&mut self, cx: &Context, key: &ClassKey, bytes: u64) {
        if let Some(mover) = self.waiting_mover(cx, key, bytes, &[]) {
            self.changed_movers.insert(mover);
        }
    }
}
