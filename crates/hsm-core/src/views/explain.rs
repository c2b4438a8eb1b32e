//! Explains why a request is waiting, using the same state and rules as the scheduler.

use coordinatool_base::time::{Mono, Wall};
use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::message::Lock;

use super::Inspector;
use super::reason::Reason;
use super::{Explanation, Find, Position};
use crate::dispatch::movers::{MoverTimer, Quarantine};
use crate::dispatch::{ClassKey, DispatchTimer, TapeState};
use crate::ids::{Handle, Id, MoverId, TagId, TapeId};
use crate::table::{CANCELLING, Place, REDELIVERED, STORED, State};

/// The maximum number of requests, movers or slots that an explanation lists.
const MAX_LISTED: usize = 64;

/// The maximum number of requests counted in each direction to find a queue position. Beyond that, the
/// position is estimated.
const MAX_COUNTED_REQUESTS: u64 = 4096;

impl Inspector<'_> {
    pub fn explain(&self, find: &Find) -> Vec<Explanation> {
        let handles = match *find {
            Find::File(fid) => self.cx.table.of_file(fid, MAX_LISTED),
            Find::Request(key) => self.cx.table.find_any(key.cookie, key.fid).into_iter().collect(),
        };
        handles.into_iter().map(|handle| self.explain_one(handle)).collect()
    }

    fn explain_one(&self, handle: Handle) -> Explanation {
        let request = self.cx.table.at(handle);
        let tag = self.queues.classes.at(request.class).key.tag;
        let position = (request.state == State::Queued).then(|| self.position(handle));
        let mut reasons = Vec::new();
        self.reasons(handle, &mut reasons);
        if let Some(position) = position.filter(|position| position.ahead > 0) {
            reasons.push(Reason::Behind { ahead: position.ahead });
        }
        if reasons.is_empty() {
            reasons.push(Reason::NextStep);
        }
        Explanation {
            request: self.request_view(handle),
            position,
            tag: tag.is_some().then(|| self.label(tag).into()),
            reasons,
            cancel: request
                .has(CANCELLING)
                .then(|| self.movers.cancel_of(handle).is_some_and(|cancel| cancel.sent)),
            durable: request.has(STORED),
            redelivered: request.has(REDELIVERED),
            attempts: self.mdt.attempts(self.cx, handle),
        }
    }

    /// Returns the position of a queued request in its queue.
    fn position(&self, handle: Handle) -> Position {
        let list = self.queues.classes.at(self.cx.table.at(handle).class).list;
        let of = u64::from(list.len);
        let steps = |next: &dyn Fn(Handle) -> Handle| {
            let mut at = next(handle);
            let mut steps = 0;
            while at.is_some() && steps < MAX_COUNTED_REQUESTS {
                at = next(at);
                steps += 1;
            }
            at.is_none().then_some(steps)
        };
        if let Some(ahead) = steps(&|at| self.cx.table.at(at).prev) {
            return Position { ahead, of, exact: true };
        }
        if let Some(behind) = steps(&|at| self.cx.table.at(at).next) {
            return Position { ahead: of - behind - 1, of, exact: true };
        }
        // Estimate the position from the sequence numbers. They ascend along the queue, except for the few
        // requests that were put at the front.
        let number = |at: Handle| self.cx.table.at(at).linked;
        let first = number(list.head);
        let last = number(list.tail);
        let own = number(handle);
        let span = last.saturating_sub(first).max(1);
        let ahead = u128::from(of) * u128::from(own.saturating_sub(first).min(span)) / u128::from(span);
        let most = of.saturating_sub(MAX_COUNTED_REQUESTS + 1);
        Position { ahead: (ahead as u64).clamp(MAX_COUNTED_REQUESTS.min(most), most), of, exact: false }
    }

    fn name(&self, mover: MoverId) -> String {
        self.movers.at(mover).id.to_string()
    }

    fn reasons(&self, handle: Handle, reasons: &mut Vec<Reason>) {
        let request = self.cx.table.at(handle);
        let state = request.state;
        let fid = request.fid;
        let kind = request.kind;
        let class = request.class;
        if state == State::Running {
            return reasons.push(self.why_running(handle));
        }
        if self.cx.effective_lock() != Lock::Unlocked {
            reasons.push(Reason::Locked { quitting: self.cx.lock == Lock::LockedQuit });
        }
        if self.cx.removes_held && kind == Kind::Remove {
            reasons.push(Reason::RemovesHeld);
        }
        if state == State::Settling {
            let until = self.wall_time(self.settle_until).unwrap_or(self.cx.now.wall);
            return reasons.push(Reason::Settling { until });
        }
        if state == State::Lost {
            return reasons.push(Reason::Doubtful);
        }
        if state == State::Bound {
            return reasons.push(Reason::Bound);
        }
        if state == State::Checking {
            reasons.push(Reason::Asking);
        }
        self.why_file(handle, reasons);
        if state == State::WaitsForFile {
            if let Some(other) = self.cx.table.next_of_file(fid, class) {
                reasons.push(Reason::FileTurn { key: self.cx.table.at(other).key() });
            }
            return;
        }
        if let Some(reached) = self.queues.limit_reached(self.cx, handle) {
            let until = reached.until.map(|at| self.cx.now.wall_at(at));
            reasons.push(Reason::Limit { name: reached.group.name(), running: reached.running, until });
        }
        if state != State::Limited {
            self.why_no_mover(handle, self.queues.classes.at(class).key, kind, reasons);
        }
    }

    fn why_running(&self, handle: Handle) -> Reason {
        let request = self.cx.table.at(handle);
        let entry = self.movers.at(request.owner);
        if !entry.is_connected() {
            return self.away(request.owner);
        }
        let waited = i64::from(request.waited_ms).saturating_mul(1_000_000);
        Reason::Running { mover: entry.id.to_string(), since: Wall(request.timestamp.saturating_add(waited)) }
    }

    fn away(&self, mover: MoverId) -> Reason {
        let entry = self.movers.at(mover);
        let until =
            self.wall_time(self.movers.timers().at(&MoverTimer::Grace(mover))).unwrap_or(self.cx.now.wall);
        Reason::MoverAway { mover: entry.id.to_string(), since: entry.disconnected_at, until }
    }

    /// Adds a reason for each running or older request that blocks this one's file.
    fn why_file(&self, handle: Handle, reasons: &mut Vec<Reason>) {
        let request = self.cx.table.at(handle);
        let mut older = self.cx.table.predecessors(handle).map(|other| self.cx.table.at(other));
        if let Some(other) = older.find(|other| other.state != State::Running) {
            reasons.push(Reason::FileTurn { key: other.key() });
        }
        if !self.cx.table.is_blocked_by_file(request.fid, request.kind) {
            return;
        }
        for other in self.cx.table.running_for(request.fid).take(MAX_LISTED) {
            if request.kind == Kind::Restore && other.kind == Kind::Archive {
                continue;
            }
            let key = other.key();
            let action = other.kind.action();
            let mover = self.name(other.owner);
            reasons.push(Reason::FileBusy { key, action, mover });
        }
    }

    /// Adds the reason that no connected mover serves the archive, and one for each refused copytool that
    /// would serve it.
    fn why_archive_has_no_mover(&self, archive_id: u32, reasons: &mut Vec<Reason>) {
        reasons.push(Reason::NoMover { archive_id });
        let refused = self.roster.refused_movers(self.cx.now).into_iter();
        let serves = |ids: &[u32]| ids.is_empty() || ids.contains(&archive_id);
        let refused = refused.filter(|refused| serves(&refused.archive_ids));
        reasons.extend(
            refused.take(MAX_LISTED).map(|refused| Reason::Refused { mover: refused.id, peer: refused.peer }),
        );
    }

    /// Adds the reasons why no mover is taking the request.
    fn why_no_mover(&self, handle: Handle, key: ClassKey, kind: Kind, reasons: &mut Vec<Reason>) {
        let present = |mover: &MoverId| self.movers.at(*mover).is_present();
        let by_place: Vec<MoverId> = match key.place {
            Place::Any => self.movers.connected_movers().filter(present).collect(),
            _ => self.movers.connected_of(self.dispatch.hosts_at(&key.place)).collect(),
        };
        if by_place.is_empty() {
            return reasons.push(self.no_connected_mover(key));
        }
        let serving: Vec<MoverId> = by_place
            .iter()
            .copied()
            .filter(|&mover| self.dispatch.serves_archive(mover, key.archive_id))
            .collect();
        if serving.is_empty() {
            match key.place {
                Place::Any => self.why_archive_has_no_mover(key.archive_id, reasons),
                _ => {
                    reasons.extend(by_place.into_iter().take(MAX_LISTED).map(|mover| Reason::NotServed {
                        mover: self.name(mover),
                        archive_id: key.archive_id,
                    }))
                }
            }
            return;
        }
        let (kept, serving): (Vec<MoverId>, Vec<MoverId>) =
            serving.into_iter().partition(|&mover| self.movers.is_paused_for(mover, kind, key.archive_id));
        if !kept.is_empty() {
            let mut all = self.roster.paused_archives(self.cx).into_iter();
            reasons.extend(all.find(|paused| paused.archive_id == key.archive_id).map(Reason::ArchivePaused));
        }
        if serving.is_empty() {
            return;
        }
        let Some(serving) = self.why_tape(key, serving, reasons) else { return };
        let candidates = match key.tag {
            TagId::NONE => serving,
            tag if self.queues.tags.at(tag).slots.is_empty() => {
                return self.why_no_slot(&serving, reasons);
            }
            tag => self.queues.tags.at(tag).slots.keys().copied().filter(present).collect(),
        };
        if candidates.is_empty() && key.tag.is_none() {
            return;
        }
        if candidates.is_empty() {
            // The movers that hold the batch's slots are disconnected and keep the slots during their grace
            // period.
            let away = self.queues.tags.at(key.tag).slots.keys().take(MAX_LISTED);
            return reasons.extend(away.map(|&mover| self.away(mover)));
        }
        let cost = self.cx.table.cost(handle);
        let buffers = candidates.iter().filter_map(|&mover| self.movers.at(mover).recv);
        let largest = buffers.map(|recv| recv.max_bytes).max();
        if let Some(largest) = largest.filter(|&largest| largest < cost) {
            reasons.push(Reason::TooLarge { bytes: cost, largest });
        }
        // Cap the size, so that `TooLarge` is not repeated for each mover.
        let cost = largest.map_or(cost, |largest| cost.min(largest));
        let obstacles: Option<Vec<Reason>> =
            candidates.iter().take(MAX_LISTED).map(|&mover| self.obstacle(mover, key, kind, cost)).collect();
        // If any mover has no obstacle, report none: that mover is about to take this request or those ahead
        // of it.
        reasons.extend(obstacles.into_iter().flatten());
    }

    /// Adds the reasons related to the request's tape. Returns the movers that could still take the request,
    /// or `None` if no mover could.
    fn why_tape(
        &self,
        key: ClassKey,
        serving: Vec<MoverId>,
        reasons: &mut Vec<Reason>,
    ) -> Option<Vec<MoverId>> {
        if key.tape.is_none() {
            return Some(serving);
        }
        if key.tape == TapeId::PENDING {
            reasons.push(Reason::Locating);
            return None;
        }
        let entry = self.queues.tape(key.tape);
        let tape = entry.name.to_string();
        match entry.state {
            TapeState::Idle | TapeState::Gathering => {
                let until = self.wall_time(self.dispatch.timers().at(&DispatchTimer::Tape(key.tape)));
                reasons.push(Reason::TapeGathers { tape, until });
                None
            }
            TapeState::Mounted { mover, .. } => {
                reasons.push(Reason::TapeMounted { tape, mover: self.name(mover), leaving: false });
                Some(serving.into_iter().filter(|&other| other == mover).collect())
            }
            TapeState::Draining { mover } => {
                reasons.push(Reason::TapeMounted { tape, mover: self.name(mover), leaving: true });
                None
            }
            TapeState::Ready => {
                let (free, busy): (Vec<MoverId>, Vec<MoverId>) =
                    serving.into_iter().partition(|&mover| self.dispatch.has_room_for_tape(self.cx, mover));
                let busy = busy.into_iter().take(MAX_LISTED);
                reasons.extend(busy.map(|mover| Reason::TapesBusy { mover: self.name(mover) }));
                (!free.is_empty()).then_some(free)
            }
        }
    }

    fn no_connected_mover(&self, key: ClassKey) -> Reason {
        match key.place {
            Place::Any => Reason::NoMover { archive_id: key.archive_id },
            Place::Host(host) => {
                let entry = self.movers.host(host);
                let since = entry.mover.is_some().then(|| self.movers.at(entry.mover).disconnected_at);
                Reason::HostAbsent { mover: entry.name.to_string(), since: since.filter(|at| at.0 > 0) }
            }
            Place::Set(set) => {
                let hosts = self.queues.sets[set.index()].hosts.iter().take(MAX_LISTED);
                let movers = hosts.map(|&host| self.movers.host(host).name.to_string()).collect();
                Reason::HostsAbsent { movers }
            }
        }
    }

    /// Returns the first reason why this mover does not take a request, in the scheduler's order, or `None`
    /// if there is none.
    fn obstacle(&self, mover: MoverId, key: ClassKey, kind: Kind, cost: u64) -> Option<Reason> {
        let entry = self.movers.at(mover);
        let name = || entry.id.to_string();
        if let Some(barred) = self.why_barred(mover) {
            return Some(barred);
        }
        let quarantine = self.movers.policy(mover).and_then(|policy| policy.quarantine);
        if matches!(quarantine, Some(Quarantine::Trial(given)) if given.is_some()) {
            return Some(Reason::OnTrial { mover: name() });
        }
        let Some(recv) = entry.recv else {
            return Some(Reason::MoverNotAsking { mover: name() });
        };
        if entry.room(kind.at()) == 0 {
            let running = entry.running[kind.at()];
            let most = [recv.max_restore, recv.max_remove, recv.max_archive][kind.at()];
            return Some(match most.filter(|&most| running >= most) {
                Some(most) => Reason::MoverFull { mover: name(), running, most },
                None => Reason::MoverLimit {
                    mover: name(),
                    running: u32::try_from(entry.load()).unwrap_or(u32::MAX),
                    until: self.movers.rate_limit_opens_at(self.cx, mover).map(|at| self.cx.now.wall_at(at)),
                },
            });
        }
        let of_tag = self.queues.capacities.at(mover).running_of(key.tag);
        if key.tag.is_some() && of_tag >= self.dispatch.slot_limit(mover) {
            return Some(Reason::BatchFull {
                mover: name(),
                running: of_tag,
                most: self.dispatch.slot_limit(mover),
            });
        }
        if recv.max_bytes < cost {
            return Some(Reason::TooLarge { bytes: cost, largest: recv.max_bytes });
        }
        entry.waiting.is_none().then(|| Reason::MoverNotAsking { mover: name() })
    }

    /// Returns a reason if the mover is unresponsive, drained or in quarantine.
    fn why_barred(&self, mover: MoverId) -> Option<Reason> {
        if !self.movers.at(mover).is_responsive() {
            return Some(Reason::MoverNotAsking { mover: self.name(mover) });
        }
        let policy = self.movers.policy(mover)?;
        match policy.quarantine {
            _ if policy.drained => Some(Reason::Draining { mover: self.name(mover) }),
            Some(Quarantine::Until(at)) => {
                Some(Reason::Quarantined { mover: self.name(mover), until: self.cx.now.wall_at(at) })
            }
            _ => None,
        }
    }

    fn wall_time(&self, deadline: Option<Mono>) -> Option<Wall> {
        deadline.map(|at| self.cx.now.wall_at(at))
    }

    /// Adds reasons that name the holders of the slots that a batch is waiting for.
    fn why_no_slot(&self, serving: &[MoverId], reasons: &mut Vec<Reason>) {
        let before = reasons.len();
        for &mover in serving {
            reasons.extend(self.why_barred(mover));
            for slot in self
                .queues
                .capacities
                .at(mover)
                .slots
                .iter()
                .filter(|slot| slot.tag.is_some() && !slot.lapsed)
            {
                let tag = self.queues.tags.at(slot.tag);
                let idle = tag.queued == 0 && tag.running == 0;
                let until = if idle { Some(slot.idle_at) } else { slot.max_at };
                reasons.push(Reason::SlotHeld {
                    mover: self.name(mover),
                    tag: self.label(slot.tag).into(),
                    until: until.map(|at| self.cx.now.wall_at(at)),
                });
            }
            if reasons.len() - before >= MAX_LISTED {
                return;
            }
        }
        if reasons.len() == before {
            reasons.push(Reason::NoSlot);
        }
    }
}
