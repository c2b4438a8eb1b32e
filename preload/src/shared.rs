//! Memory shared between the process that owns the daemon connection and its forked children. It holds the
//! lease and the refused requests, which this mover may no longer run.

use std::io;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicI32, AtomicU32, AtomicU64, Ordering, fence};

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_mover_link::guards::SearchBudget;
use lustreapi_sys::Fid;

use crate::restore_outage::RestoreOutage;

/// Size of the hash table of refused requests, several times the number that a mover can hold. Only used
/// pages consume memory.
const SLOTS: usize = 1 << 17;
/// Number of consecutive slots probed for one request. If all are in use, the oldest refusal is evicted; its
/// attempt has long finished by then.
const PROBE_SLOTS: usize = 32;

/// Number of counters of running REMOVEs. Requests share them by hash. A collision only causes a cancel to be
/// ignored, which is always safe.
const REMOVE_COUNTERS: usize = 1 << 16;

const CANCEL_SLOTS: usize = 1 << 12;
/// An MDT counts its cookies up, so this covers more of its requests than a copytool holds at a time.
const ARCHIVE_ID_SLOTS: usize = 1 << 16;

/// Slot state: never used.
const EMPTY: u32 = 0;
/// Slot state: no attempt at the request may begin or continue.
const REFUSED: u32 = 1;
/// Slot state: the request was dispatched again. New attempts may begin, but earlier ones stay stopped.
const REVIVED: u32 = 2;
/// Slot state: being written. It stays in this state if the writing process dies.
const BUSY: u32 = 3;

#[derive(Debug)]
#[repr(C)]
struct Slot {
    state: AtomicU32,
    oid: AtomicU32,
    ver: AtomicU32,
    cookie: AtomicU64,
    seq: AtomicU64,
    generation: AtomicU64,
}

impl Slot {
    /// Returns the slot's state and generation if it holds this request.
    fn of(&self, key: &RequestKey) -> Option<(u32, u64)> {
        let state = self.state.load(Ordering::Acquire);
        let generation = self.generation.load(Ordering::Acquire);
        let fid = Fid::new(
            self.seq.load(Ordering::Acquire),
            self.oid.load(Ordering::Acquire),
            self.ver.load(Ordering::Acquire),
        );
        let is_match = matches!(state, REFUSED | REVIVED)
            && self.cookie.load(Ordering::Acquire) == key.cookie
            && fid == key.fid
            // Read the generation again, to detect that the slot was reused for another request in the
            // meantime.
            && self.generation.load(Ordering::Acquire) == generation;
        is_match.then_some((state, generation))
    }

    /// Tries to reserve the slot for writing.
    fn claim(&self) -> bool {
        let state = self.state.load(Ordering::Acquire);
        state != BUSY && self.state.compare_exchange(state, BUSY, Ordering::AcqRel, Ordering::Relaxed).is_ok()
    }
}

/// Returns the index of the first slot to probe for a request.
fn first_slot(key: &RequestKey) -> usize {
    let low = u64::from(key.fid.oid) << 32 | u64::from(key.fid.ver);
    let mixed = [key.fid.seq, low].into_iter().fold(key.cookie, |hash, word| {
        // Multiplying by the golden ratio constant spreads differences in the low bits to the high bits.
        (hash.rotate_left(23) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    });
    (mixed >> 40) as usize % SLOTS
}

/// The shared memory region. All zeros is its valid initial state.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Shared {
    /// Pid of the owner, the process that holds the connection to the daemon.
    owner: AtomicI32,
    /// Nonzero once the owner process has unregistered.
    closed: AtomicU32,
    /// When the owner process last serviced the connection, in nanoseconds since boot.
    driven_at: AtomicU64,
    /// Lease expiry in nanoseconds since boot; 0 if there is no lease.
    lease_until: AtomicU64,
    /// When the owner process last received data from the daemon, in nanoseconds since boot.
    daemon_heard_at: AtomicU64,
    search_budget: SearchBudget,
    pub(crate) restore_outage: RestoreOutage,
    /// Incremented for each refusal.
    generation: AtomicU64,
    slots: [Slot; SLOTS],
    running_removes: [AtomicU32; REMOVE_COUNTERS],
    /// The cookies of the latest cancels, each at the index that its value gives.
    cancels: [AtomicU64; CANCEL_SLOTS],
    /// For the latest requests, the low half of the cookie and the archive id, at the index that the cookie gives.
    archive_ids: [AtomicU64; ARCHIVE_ID_SLOTS],
}

impl Shared {
    /// Maps a new shared region, which is never unmapped.
    pub(crate) fn new() -> io::Result<&'static Self> {
        // SAFETY: this is an anonymous mapping of nonzero size at an address that the kernel chooses.
        let address = unsafe {
            libc::mmap(
                std::ptr::null_mut(),
                size_of::<Self>(),
                libc::PROT_READ | libc::PROT_WRITE,
                libc::MAP_SHARED | libc::MAP_ANONYMOUS,
                -1,
                0,
            )
        };
        if address == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let shared = NonNull::new(address.cast::<Self>())
            .ok_or_else(|| io::Error::other("mmap returned a null address"))?;
        // SAFETY: the mapping is page-aligned, large enough, zeroed (a valid state for all these atomics),
        // never unmapped, and accessed only through atomics.
        Ok(unsafe { shared.as_ref() })
    }

    /// Returns the pid of the process that holds the connection to the daemon.
    pub(crate) fn owner(&self) -> i32 {
        self.owner.load(Ordering::Acquire)
    }

    pub(crate) fn set_owner(&self, pid: i32) {
        self.owner.store(pid, Ordering::Release);
    }

    /// Records that the owner process has unregistered and no longer reads records.
    pub(crate) fn close(&self) {
        self.closed.store(1, Ordering::Release);
    }

    /// Returns whether the owner process has unregistered.
    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire) != 0
    }

    /// Returns when the owner process last serviced the connection.
    pub(crate) fn driven_at(&self) -> Mono {
        Mono(self.driven_at.load(Ordering::Acquire))
    }

    /// Records that the owner process has serviced the connection, and publishes the lease expiry.
    pub(crate) fn record_driven(&self, now: Mono, lease: Option<Mono>) {
        self.lease_until.store(lease.map_or(0, |until| until.0.max(1)), Ordering::Release);
        self.driven_at.store(now.0, Ordering::Release);
    }

    pub(crate) fn daemon_heard_at(&self) -> Mono {
        Mono(self.daemon_heard_at.load(Ordering::Acquire))
    }

    pub(crate) fn record_daemon_heard(&self, now: Mono) {
        self.daemon_heard_at.store(now.0, Ordering::Release);
    }

    /// Records that the copytool has received the cancel of a request.
    pub(crate) fn note_cancel(&self, cookie: u64) {
        self.cancels[cookie as usize % CANCEL_SLOTS].store(cookie, Ordering::Release);
    }

    pub(crate) fn has_received_cancel(&self, cookie: u64) -> bool {
        self.cancels[cookie as usize % CANCEL_SLOTS].load(Ordering::Acquire) == cookie
    }

    /// Records the archive id of a request. The copytool passes only the item on, and the id is in the item's list.
    pub(crate) fn note_archive_id(&self, cookie: u64, archive_id: u32) {
        let entry = cookie << 32 | u64::from(archive_id);
        self.archive_ids[cookie as usize % ARCHIVE_ID_SLOTS].store(entry, Ordering::Release);
    }

    pub(crate) fn archive_id(&self, cookie: u64) -> Option<u32> {
        let entry = self.archive_ids[cookie as usize % ARCHIVE_ID_SLOTS].load(Ordering::Acquire);
        ((entry >> 32) as u32 == cookie as u32).then_some(entry as u32)
    }

    pub(crate) fn search_budget(&self) -> &SearchBudget {
        &self.search_budget
    }

    /// Returns whether the lease that the owner process last published has expired.
    pub(crate) fn lease_expired(&self, now: Mono) -> bool {
        let until = self.lease_until.load(Ordering::Acquire);
        until != 0 && until <= now.0
    }

    /// Returns whether the daemon grants leases, according to the last report of the owner process.
    pub(crate) fn has_lease(&self) -> bool {
        self.lease_until.load(Ordering::Acquire) != 0
    }

    /// Returns the refusal counter. A new attempt stores it, so that only later refusals stop that attempt.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    /// Stops all attempts at a request and blocks new ones.
    pub(crate) fn refuse(&self, key: &RequestKey) {
        self.block(key, self.generation.fetch_add(1, Ordering::AcqRel) + 1);
    }

    /// Blocks new attempts, and stops those that began before `generation`.
    fn block(&self, key: &RequestKey, generation: u64) {
        if let Some((slot, ..)) = self.matching_slots(key).next() {
            // Update the slot in place, so that readers never miss the request.
            slot.generation.fetch_max(generation, Ordering::AcqRel);
            return slot.state.store(REFUSED, Ordering::Release);
        }
        let slot = loop {
            let Some(slot) = self.find_free_slot(key) else { return };
            // If another writer claimed the slot first, search again.
            if slot.claim() {
                break slot;
            }
        };
        slot.generation.store(generation, Ordering::Release);
        slot.cookie.store(key.cookie, Ordering::Release);
        slot.seq.store(key.fid.seq, Ordering::Release);
        slot.oid.store(key.fid.oid, Ordering::Release);
        slot.ver.store(key.fid.ver, Ordering::Release);
        slot.state.store(REFUSED, Ordering::Release);
    }

    /// Finds a slot for a new refusal: an unused one, or else the oldest.
    fn find_free_slot(&self, key: &RequestKey) -> Option<&Slot> {
        let mut oldest: Option<(&Slot, u64)> = None;
        for slot in self.window(key) {
            let state = slot.state.load(Ordering::Acquire);
            if state == EMPTY {
                return Some(slot);
            }
            let generation = slot.generation.load(Ordering::Acquire);
            if state != BUSY && oldest.is_none_or(|(_, oldest)| generation < oldest) {
                oldest = Some((slot, generation));
            }
        }
        oldest.map(|(slot, _)| slot)
    }

    /// Allows new attempts at a refused request.
    pub(crate) fn revive(&self, key: &RequestKey) {
        for slot in self.matching_slots(key).map(|(slot, ..)| slot) {
            slot.state.store(REVIVED, Ordering::Release);
        }
    }

    fn running_removes(&self, key: &RequestKey) -> &AtomicU32 {
        &self.running_removes[first_slot(key) % REMOVE_COUNTERS]
    }

    /// Counts a REMOVE as running, unless it is blocked. On success the caller must later call
    /// [`Self::end_remove`].
    ///
    /// This method and [`Self::try_cancel`] both write before they read, so at least one of them fails in a
    /// race.
    pub(crate) fn try_begin_remove(&self, key: &RequestKey) -> bool {
        self.running_removes(key).fetch_add(1, Ordering::SeqCst);
        fence(Ordering::SeqCst);
        let may_begin = self.may_begin(key);
        if !may_begin {
            self.end_remove(key);
        }
        may_begin
    }

    /// Records that a REMOVE has finished.
    pub(crate) fn end_remove(&self, key: &RequestKey) {
        // A parent and its child can both end the same action, so the counter may be zero already.
        let _ =
            self.running_removes(key).try_update(Ordering::SeqCst, Ordering::SeqCst, |n| n.checked_sub(1));
    }

    /// Blocks a request from beginning, so that its cancel can be acknowledged. Returns false if it is a
    /// REMOVE that has already begun.
    pub(crate) fn try_cancel(&self, key: &RequestKey) -> bool {
        let is_removing = || self.running_removes(key).load(Ordering::SeqCst) > 0;
        if is_removing() {
            return false;
        }
        let was_allowed = self.may_begin(key);
        self.block(key, 0);
        fence(Ordering::SeqCst);
        if !is_removing() {
            return true;
        }
        if was_allowed {
            self.revive(key);
        }
        false
    }

    /// Returns whether a new attempt at this request may begin.
    pub(crate) fn may_begin(&self, key: &RequestKey) -> bool {
        self.matching_slots(key).all(|(_, state, _)| state != REFUSED)
    }

    /// Returns whether an attempt that began in generation `began` must stop.
    pub(crate) fn is_stopped(&self, key: &RequestKey, began: u64) -> bool {
        self.matching_slots(key).any(|(_, _, generation)| generation > began)
    }

    fn window(&self, key: &RequestKey) -> impl Iterator<Item = &Slot> {
        let first = first_slot(key);
        (first..first + PROBE_SLOTS).map(|at| &self.slots[at % SLOTS])
    }

    /// Returns the slots that hold this request, with their state and generation. There can be several if two
    /// processes inserted it concurrently.
    fn matching_slots(&self, key: &RequestKey) -> impl Iterator<Item = (&Slot, u32, u64)> {
        let used = self.window(key).take_while(|slot| slot.state.load(Ordering::Acquire) != EMPTY);
        used.filter_map(|slot| slot.of(key).map(|(state, generation)| (slot, state, generation)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(cookie: u64) -> RequestKey {
        RequestKey { cookie, fid: Fid::new(0x2_0000_0402, 1, 0) }
    }

    #[test]
    fn a_refusal_stops_earlier_attempts_and_a_revival_allows_new_ones() {
        let shared = Shared::new().unwrap();
        let before = shared.generation();
        assert!(shared.may_begin(&key(1)) && !shared.is_stopped(&key(1), before));
        shared.refuse(&key(1));
        assert!(!shared.may_begin(&key(1)) && shared.is_stopped(&key(1), before));
        assert!(shared.may_begin(&key(2)) && !shared.is_stopped(&key(2), before));
        shared.revive(&key(1));
        let after = shared.generation();
        assert!(shared.may_begin(&key(1)));
        assert!(shared.is_stopped(&key(1), before) && !shared.is_stopped(&key(1), after));
    }

    /// A mover can hold many thousands of requests, and must remember every recent refusal in order to stop
    /// them. A table of 4,096 slots is too small for that.
    #[test]
    fn recent_refusals_are_remembered() {
        let shared = Shared::new().unwrap();
        let recent = SLOTS as u64 / 4;
        // Use consecutive cookies, as an MDT does, until every slot has been used.
        for cookie in 0..2 * SLOTS as u64 {
            shared.refuse(&key(cookie));
            let earlier = cookie.saturating_sub(recent);
            assert!(
                !shared.may_begin(&key(earlier)),
                "the refusal of cookie {earlier} was evicted at cookie {cookie}"
            );
        }
        assert!(shared.may_begin(&key(3 * SLOTS as u64)));
    }

    #[test]
    fn a_slot_held_by_a_dead_process_is_skipped() {
        let shared = Shared::new().unwrap();
        for slot in shared.window(&key(1)).take(PROBE_SLOTS - 1) {
            assert!(slot.claim() && !slot.claim());
        }
        shared.refuse(&key(1));
        assert!(!shared.may_begin(&key(1)));
        shared.revive(&key(1));
        assert!(shared.may_begin(&key(1)) && shared.is_stopped(&key(1), 0));
    }

    /// A repeated refusal reuses the request's slot, and also stops attempts that began since the previous
    /// one.
    #[test]
    fn a_request_may_be_refused_many_times() {
        let shared = Shared::new().unwrap();
        for _ in 0..10 {
            let before = shared.generation();
            shared.refuse(&key(1));
            assert!(shared.is_stopped(&key(1), before));
            shared.revive(&key(1));
        }
        assert_eq!(shared.matching_slots(&key(1)).count(), 1);
    }

    #[test]
    fn a_remove_and_its_cancel_never_both_succeed() {
        let shared = Shared::new().unwrap();
        assert!(shared.try_cancel(&key(1)) && !shared.try_begin_remove(&key(1)));
        assert!(shared.try_begin_remove(&key(2)) && !shared.try_cancel(&key(2)));
        assert!(!shared.is_stopped(&key(2), 0));
        let barrier = std::sync::Barrier::new(2);
        let race = |attempt: fn(&Shared, &RequestKey) -> bool| {
            let synchronized = |cookie| {
                barrier.wait();
                attempt(shared, &key(cookie))
            };
            (10..2000).map(synchronized).collect::<Vec<bool>>()
        };
        std::thread::scope(|scope| {
            let cancelled = scope.spawn(|| race(Shared::try_cancel));
            let begun = race(Shared::try_begin_remove);
            assert!(begun.into_iter().zip(cancelled.join().unwrap()).all(|both| both != (true, true)));
        });
    }

    #[test]
    fn only_a_granted_lease_expires() {
        let shared = Shared::new().unwrap();
        assert!(!shared.lease_expired(Mono(5)));
        shared.record_driven(Mono(5), Some(Mono(7)));
        assert!(!shared.lease_expired(Mono(6)) && shared.lease_expired(Mono(7)));
        shared.record_driven(Mono(8), None);
        assert!(!shared.lease_expired(Mono(9)));
    }
}
