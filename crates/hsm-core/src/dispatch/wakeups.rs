//! Decides which mover is served next. Movers whose own state changed go first, followed by the least loaded
//! movers that can take newly queued requests.

use coordinatool_hsm_protocol::message::Lock;

use super::Dispatch;
use super::queues::ClassKey;
use super::tapes::TapeState;
use crate::context::Context;
use crate::ids::{ClassId, Handle, MoverId};
use crate::table::HostFilter;

/// The state of one dispatch round: the class being offered, and the movers that took none of its requests.
pub(crate) struct Round {
    class: Option<ClassId>,
    passed: Vec<MoverId>,
}

impl Round {
    /// Skips `mover` for the current class, because it took no request.
    pub(crate) fn pass(&mut self, mover: MoverId) {
        if self.class.is_some() {
            self.passed.push(mover);
        }
    }
}

/// A request for which a mover is sought.
struct Offer<'a> {
    key: &'a ClassKey,
    /// The space that the request needs in a mover's buffer.
    bytes: u64,
    /// The movers that have already declined the class in this round.
    passed: &'a [MoverId],
    has_binary_data: bool,
}

impl Dispatch {
    /// Schedules a mover to be served at the end of this step.
    pub(super) fn wake_mover(&mut self, mover: MoverId) {
        self.changed_movers.insert(mover);
    }

    /// Schedules a class to be offered to movers at the end of this step.
    pub(crate) fn wake_class(&mut self, class: ClassId) {
        if self.classes.in_use(class) {
            self.changed_classes.insert(class);
        }
    }

    pub(crate) fn begin_round(&mut self) -> Round {
        self.changed_movers.append(&mut self.deferred_movers);
        Round { class: None, passed: Vec::new() }
    }

    /// Returns the next mover to serve.
    pub(crate) fn next_mover(&mut self, cx: &Context, round: &mut Round) -> Option<MoverId> {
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
                // While dispatch is locked, the changed classes need not be remembered, because unlocking
                // wakes all movers.
                self.changed_classes.clear();
            }
            round.class = Some(self.changed_classes.pop_first()?);
        }
    }

    /// Schedules all waiting movers to be served.
    pub(crate) fn wake_everyone(&mut self) {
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
        let offer = Offer { key, bytes, passed, has_binary_data: self.head_has_binary_data(cx, key) };

        // A batch goes only to the movers on which it holds a slot.
        if key.tag.is_some() {
            let holders = self.tags.at(key.tag).slots.keys().copied();
            let below_limit = holders
                .filter(|&mover| self.capacities.at(mover).running_of(key.tag) < self.slot_limit(mover));
            return self.least_loaded(cx, &offer, below_limit);
        }
        if key.host_filter != HostFilter::Any {
            return self.least_loaded(cx, &offer, self.movers.connected_of(self.hosts_at(&key.host_filter)));
        }

        // Any mover may take the request, so use the index of waiting movers instead of examining them all.
        self.first_waiting(key, |mover| {
            self.accepts(cx, mover, &offer) && self.gets_data_intact(mover, &offer)
        })
        .or_else(|| self.first_waiting(key, |mover| self.accepts(cx, mover, &offer)))
    }

    /// Returns whether the data of the class's first request is not valid UTF-8.
    fn head_has_binary_data(&self, cx: &Context, key: &ClassKey) -> bool {
        let head = self.classes.find(key).map_or(Handle::NONE, |class| self.classes.at(class).list.head);
        head.is_some() && std::str::from_utf8(&cx.table.data.at(cx.table.at(head).data).bytes).is_err()
    }

    /// Only movers with our library receive non-UTF-8 data intact, so they are preferred for such requests.
    fn gets_data_intact(&self, mover: MoverId, offer: &Offer<'_>) -> bool {
        !offer.has_binary_data || self.movers.at(mover).features.binary_data
    }

    /// Returns whether `mover` can take the offered request. The mover must already be waiting for requests
    /// of that kind and archive id.
    fn accepts(&self, cx: &Context, mover: MoverId, offer: &Offer<'_>) -> bool {
        let key = offer.key;
        let can_read_tape = key.tape.is_none()
            || match self.tapes.at(key.tape).state {
                TapeState::AwaitingMover => self.has_room_for_tape(cx, mover),
                TapeState::Mounted { mover: holder, .. } => holder == mover,
                TapeState::Idle | TapeState::Gathering | TapeState::Draining { .. } => false,
            };

        can_read_tape
            && !offer.passed.contains(&mover)
            && !self.movers.is_paused_for(mover, key.kind, key.archive_id)
            && self.movers.at(mover).recv.is_some_and(|recv| recv.max_bytes >= offer.bytes)
    }

    /// Returns the least loaded of `movers` that is waiting and can take the request. On a tie, the mover
    /// that has waited longest wins.
    fn least_loaded(
        &self,
        cx: &Context,
        offer: &Offer<'_>,
        movers: impl Iterator<Item = MoverId>,
    ) -> Option<MoverId> {
        let able = movers.filter(|&mover| {
            let entry = self.movers.at(mover);
            entry.is_connected()
                && entry.waiting.is_some()
                && entry.room(offer.key.kind.array_index()) > 0
                && self.serves_archive(mover, offer.key.archive_id)
                && self.accepts(cx, mover, offer)
        });

        able.min_by_key(|&mover| {
            let entry = self.movers.at(mover);
            (!self.gets_data_intact(mover, offer), entry.load(), entry.waiting)
        })
    }

    /// Returns the least loaded suitable mover among those that wait for requests of this kind and archive.
    fn first_waiting(&self, key: &ClassKey, is_suitable: impl Fn(MoverId) -> bool) -> Option<MoverId> {
        let sets = self.available.for_archive(key.archive_id).into_iter().flatten();
        let firsts = sets.filter_map(|set| {
            set.waiting[key.kind.array_index()].iter().find(|&&(_, _, mover)| is_suitable(mover))
        });
        firsts.min().map(|&(_, _, mover)| mover)
    }

    /// Wakes a waiting mover whose buffer is large enough for a request that was set aside as oversized.
    pub(super) fn wake_for_oversized(&mut self, cx: &Context, key: &ClassKey, bytes: u64) {
        if let Some(mover) = self.waiting_mover(cx, key, bytes, &[]) {
            self.changed_movers.insert(mover);
        }
    }
}
