//! Builds the reply to one `recv`: requests with the same archive id and flags, one kind after another.
//!
//! [`super::choice`] decides which request goes next.
//!
//! The *draft* is the reply that is being built. A *class* is a FIFO queue of requests that every scheduling
//! decision treats alike. A request is *set aside* when it leaves its queue to wait for something else, such
//! as its file or a mover with a larger buffer.

use coordinatool_hsm_protocol::action::Kind;

use super::Dispatch;
use super::choice::{Blocked, ClassOffer, FirstPick, Source, SourceKind, tape_source};
use super::movers::MIN_BUFFER_BYTES;
use super::queues::ListKey;
use super::tapes::TapeState;
use crate::config::PRIORITIES;
use crate::context::Context;
use crate::ids::{ClassId, Handle, MoverId};

/// The maximum number of items of one kind in a reply. The C coordinatool 0.4 also examines at most 100.
const MAX_ITEMS_PER_KIND: u32 = 100;

/// The maximum number of requests that are set aside while one reply is built. Further work waits for the
/// next step.
const MAX_SET_ASIDE: u32 = 256;

/// A reply to `recv` that is being built.
#[derive(Default)]
pub(crate) struct WorkListDraft {
    mover: MoverId,
    /// The archive id and flags that all requests of the reply share.
    archive_id: u32,
    flags: u64,
    bytes: u64,
    max_bytes: u64,
    dispatched: [u32; 3],
    set_aside: u32,
    full: bool,
    /// The priority classes that had a candidate for the mover.
    waiting_priorities: [bool; PRIORITIES],
    /// The class (queue) from which the reply must take its first request.
    first_class: Option<ClassId>,
    /// The queues from which the mover may take requests of the kind that is being added. Each entry has the
    /// number of requests that the mover may still take from it.
    sources: Vec<Source>,
    /// The class of the request that [`Dispatch::take_next_request`] returned last, and the entry of
    /// `sources` from which it came.
    last_taken: Option<ClassOffer>,
}

/// The request with which a work list starts.
pub(crate) struct WorkListStart {
    /// The kind of the most urgent request.
    pub first_kind: Kind,
    /// The most urgent request, if it had been set aside as too large for another mover. It is detached.
    pub oversized: Option<Handle>,
}

impl WorkListDraft {
    pub(crate) fn new(mover: MoverId, max_bytes: u64) -> Self {
        Self { mover, max_bytes, ..Self::default() }
    }

    pub(crate) fn mover(&self) -> MoverId {
        self.mover
    }

    /// Returns how many requests were dispatched or set aside.
    pub(crate) fn progress(&self) -> u32 {
        self.set_aside + self.dispatched.iter().sum::<u32>()
    }

    fn list_key(&self, kind: Kind) -> ListKey {
        (kind, self.archive_id, self.flags)
    }

    /// Returns whether the reply must be sent although the mover could take more requests.
    fn must_end(&self) -> bool {
        // Like the C coordinatool, stop when less than the minimum buffer size is left.
        let is_buffer_full = self.bytes > 0 && self.bytes + MIN_BUFFER_BYTES > self.max_bytes;
        is_buffer_full || self.set_aside >= MAX_SET_ASIDE
    }

    /// Counts one more request that was taken for this reply, but was then set aside instead of dispatched.
    pub(crate) fn set_aside(&mut self) {
        self.set_aside += 1;
    }
}

impl Dispatch {
    /// Starts a work list in `draft`, which must be empty. Finds the most urgent request that the mover may
    /// take, and gives the list that request's archive id and flags.
    ///
    /// Returns `None` if there is no work for the mover, or if too many requests have been set aside for this
    /// list. If the first request is on a tape that is waiting for a mover, the tape is assigned to this
    /// mover.
    pub(crate) fn begin_work_list(
        &mut self,
        cx: &mut Context,
        draft: &mut WorkListDraft,
        blocked: &impl Blocked,
    ) -> Option<WorkListStart> {
        // Keep the step short: the mover is served again in the next one.
        if draft.set_aside >= MAX_SET_ASIDE {
            self.deferred_movers.insert(draft.mover);
            cx.request_next_step();
            return None;
        }

        let (key, oversized) = loop {
            let candidates = self.first_candidates(cx, draft.mover, blocked);
            draft.waiting_priorities = candidates.waiting_priorities();
            match candidates.best(cx, self)? {
                // The sort key is outdated: a request of the class's share was dispatched after the class was
                // sorted. Re-sort the class and pick again.
                FirstPick::Class(class) if self.has_outdated_sort_key(class) => self.resort_class(cx, class),
                FirstPick::Class(class) => {
                    let key = self.classes.at(class).key;
                    if key.tape.is_some() && self.tapes.at(key.tape).state == TapeState::AwaitingMover {
                        self.mount(cx, key.tape, draft.mover);
                    }
                    // The work list starts with this class, unless the class is plain (default priority, no
                    // share and no tape). For a plain class, the choice is repeated later, and the timestamps
                    // of the requests then break ties.
                    draft.first_class = if key.is_plain() { None } else { Some(class) };
                    break (key, None);
                }

                // This request was too large for another mover. It is in no queue, so it is detached here and
                // returned for the caller to add.
                FirstPick::Oversized(handle) => {
                    self.restart_idle_timer_for_request(cx, draft.mover, handle);
                    self.take_out(cx, handle);
                    break (*self.key_of(cx, handle), Some(handle));
                }
            }
        };

        draft.archive_id = key.archive_id;
        draft.flags = key.flags;
        Some(WorkListStart { first_kind: key.kind, oversized })
    }

    /// Prepares to add requests of `kind` to the work list in `draft`. Returns `false` if the list is full,
    /// or if its mover does not serve its archive.
    pub(crate) fn begin_kind(&self, cx: &Context, draft: &mut WorkListDraft, kind: Kind) -> bool {
        let open = !draft.full && self.serves_archive(draft.mover, draft.archive_id);
        if open {
            draft.sources = self.sources(cx, draft.mover, draft.list_key(kind));
        }
        open
    }

    /// Counts a dispatched request against the reply's size, the mover's quota, the request's share and its
    /// priority class. `handle` is the request that was taken last.
    pub(crate) fn account_dispatch(&mut self, cx: &Context, draft: &mut WorkListDraft, handle: Handle) {
        let key = *self.key_of(cx, handle);
        draft.bytes += cx.table.buffer_bytes(handle);
        draft.dispatched[key.kind.array_index()] += 1;
        if let Some(offer) = draft.last_taken {
            draft.sources[offer.source].quota -= 1;
        }
        self.charge_share(&key);
        self.charge_priority(cx, key.priority, draft.waiting_priorities);
    }

    /// Finishes adding requests of `kind`. For removes, returns the heads of the queues that the mover will
    /// take from next, so that they can be checked in advance.
    pub(crate) fn end_kind(&mut self, cx: &Context, draft: &mut WorkListDraft, kind: Kind) -> Vec<Handle> {
        draft.first_class = None;
        let will_take_more_removes = kind == Kind::Remove
            && (draft.dispatched[kind.array_index()] > 0
                || self.movers.at(draft.mover).room(kind.array_index()) > 0);
        let mut heads = Vec::new();
        for source in &draft.sources {
            if let SourceKind::PlainClass(class) = source.queues {
                self.resort_class(cx, class);
                if will_take_more_removes {
                    heads.push(self.classes.at(class).list.head);
                }
            }
        }
        heads
    }

    /// Detaches and returns the mover's next request of `kind`. The caller must dispatch it
    /// ([`Self::account_dispatch`]) or set it aside before the next call.
    ///
    /// Returns `None` if no request is left for the mover, or if the mover or the work list in `draft` can
    /// take no more. This function may also assign a tape to the mover. It sets aside requests that are too
    /// large for the mover's buffer.
    pub(crate) fn take_next_request(
        &mut self,
        cx: &mut Context,
        draft: &mut WorkListDraft,
        kind: Kind,
        blocked: &impl Blocked,
    ) -> Option<Handle> {
        // The previous request has left its class. That class now has a different first request, so re-sort
        // it in its run queues.
        if let Some(previous) = draft.last_taken.take() {
            self.resort_unless_plain(cx, previous.class);
        }

        while self.may_take_another(draft, kind) {
            if draft.must_end() {
                draft.full = true;
                break;
            }

            // If a request of the class's share was dispatched after the class was sorted, the class may no
            // longer be first. Choose again in that case.
            let mut offer = self.choose_class(cx, draft, blocked)?;
            if self.has_outdated_sort_key(offer.class) {
                self.resort_class(cx, offer.class);
                continue;
            }
            // The class is on a tape that no mover holds, so this mover gets the tape.
            if draft.sources[offer.source].queues == SourceKind::UnmountedTapes {
                offer.source = self.mount_as_source(cx, draft, kind, offer.class);
            }
            let Some(handle) = self.offered_request(draft, kind, offer) else {
                draft.sources[offer.source].quota = 0;
                continue;
            };

            // A request that would not even fit into an empty reply must not block its queue.
            let bytes = cx.table.buffer_bytes(handle);
            if bytes > draft.max_bytes {
                self.move_to_oversized(cx, handle);
                draft.set_aside();
                continue;
            }
            if draft.bytes + bytes > draft.max_bytes {
                draft.full = true;
                break;
            }

            self.take_from_source(cx, draft, offer.source, handle);
            return Some(handle);
        }
        None
    }

    /// Returns whether the mover has capacity for another request of `kind` in this reply. This is asked for
    /// each request, because a paused archive may allow just one trial request.
    fn may_take_another(&self, draft: &WorkListDraft, kind: Kind) -> bool {
        draft.dispatched[kind.array_index()] < MAX_ITEMS_PER_KIND
            && self.movers.at(draft.mover).room(kind.array_index()) > 0
            && !self.movers.is_paused_for(draft.mover, kind, draft.archive_id)
    }

    /// Returns the class from which the next request is taken. If `draft.first_class` is set, that class is
    /// preferred once.
    fn choose_class(
        &self,
        cx: &Context,
        draft: &mut WorkListDraft,
        blocked: &impl Blocked,
    ) -> Option<ClassOffer> {
        let first = draft.first_class.take().and_then(|class| self.offer_of(class, &draft.sources));
        first.or_else(|| self.best_offer(cx, draft.mover, &draft.sources, blocked))
    }

    /// Returns the request to take from an offered class. On a mounted tape, requests go in the order of
    /// their copies' positions, not in the order of arrival.
    fn offered_request(&self, draft: &WorkListDraft, kind: Kind, offer: ClassOffer) -> Option<Handle> {
        match draft.sources[offer.source].queues {
            SourceKind::MountedTape(tape) => self.tapes.next(tape, draft.list_key(kind)),
            _ => Some(self.classes.at(offer.class).list.head),
        }
    }

    /// Sets a queued request aside until a mover with a larger buffer asks for work.
    fn move_to_oversized(&mut self, cx: &mut Context, handle: Handle) {
        let class = cx.table.at(handle).class;
        self.take_out(cx, handle);
        self.resort_unless_plain(cx, class);
        self.leave_tape(cx, handle);
        self.set_oversized(cx, handle);
    }

    /// Detaches a request that is about to be dispatched from the source with this index.
    fn take_from_source(
        &mut self,
        cx: &mut Context,
        draft: &mut WorkListDraft,
        source: usize,
        handle: Handle,
    ) {
        let class = cx.table.at(handle).class;
        self.restart_idle_timer_for_request(cx, draft.mover, handle);
        if let SourceKind::MountedTape(tape) = draft.sources[source].queues {
            self.seek_to(cx, tape, handle);
        }

        self.take_out(cx, handle);
        draft.last_taken = Some(ClassOffer { source, class });
    }

    /// Assigns the tape of `class` to the mover for which `draft` is being built. Adds the tape to
    /// `draft.sources`, and returns its index there.
    fn mount_as_source(
        &mut self,
        cx: &Context,
        draft: &mut WorkListDraft,
        kind: Kind,
        class: ClassId,
    ) -> usize {
        let tape = self.classes.at(class).key.tape;
        self.mount(cx, tape, draft.mover);
        draft.sources.push(tape_source(tape, draft.list_key(kind)));

        if !self.has_room_for_tape(cx, draft.mover) {
            for source in
                draft.sources.iter_mut().filter(|source| source.queues == SourceKind::UnmountedTapes)
            {
                source.quota = 0;
            }
        }
        draft.sources.len() - 1
    }

    /// Re-sorts a class unless it is plain. A plain class is re-sorted only once, after all requests of its
    /// kind have been added to the reply.
    fn resort_unless_plain(&mut self, cx: &Context, class: ClassId) {
        if self.classes.in_use(class) && !self.classes.at(class).key.is_plain() {
            self.resort_class(cx, class);
        }
    }

    /// Restarts the idle timer of the slot through which a batched request is about to be dispatched.
    fn restart_idle_timer_for_request(&mut self, cx: &mut Context, mover: MoverId, handle: Handle) {
        let tag = self.key_of(cx, handle).tag;
        if tag.is_some()
            && let Some(&slot) = self.tags.at(tag).slots.get(&mover)
        {
            self.restart_idle_timer(cx, mover, slot as usize);
        }
    }
}
