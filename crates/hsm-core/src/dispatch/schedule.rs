//! Builds the reply to one `recv`: requests with the same archive id and flags, one kind after another.
//!
//! [`super::choice`] decides which request goes next.

use coordinatool_hsm_protocol::action::Kind;

use super::Dispatch;
use super::choice::{Blocked, FirstPick, Source, SourceKind, tape_source};
use super::movers::MIN_BUFFER_BYTES;
use super::tapes::TapeState;
use crate::config::PRIORITIES;
use crate::context::Context;
use crate::ids::{ClassId, Handle, MoverId};

/// The maximum number of items of one kind in a reply. The C coordinatool 0.4 also examines at most 100.
const MAX_ITEMS_PER_KIND: u32 = 100;

/// The maximum number of requests that are set aside while one reply is built. Further work waits for the
/// next slice.
const MAX_SET_ASIDE: u32 = 256;

/// A reply to `recv` that is being built.
#[derive(Default)]
pub(crate) struct WorkListDraft {
    mover: MoverId,
    /// The archive id and flags of all its requests.
    list_key: (u32, u64),
    bytes: u64,
    max_bytes: u64,
    given: [u32; 3],
    set_aside: u32,
    full: bool,
    /// The priority classes that had a candidate for the mover.
    waiting: [bool; PRIORITIES],
    /// The class that must be served first.
    chosen: Option<ClassId>,
    /// The sources of the current kind, each with this mover's remaining quota.
    sources: Vec<Source>,
    /// The source index and the class of the request that [`Dispatch::next_for`] returned last.
    last: Option<(usize, ClassId)>,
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
        self.set_aside + self.given.iter().sum::<u32>()
    }

    /// Returns whether the reply must be sent although the mover could take more requests.
    fn must_end(&self) -> bool {
        // Like the C coordinatool, stop when less than the minimum buffer size is left.
        let is_buffer_full = self.bytes > 0 && self.bytes + MIN_BUFFER_BYTES > self.max_bytes;
        is_buffer_full || self.set_aside >= MAX_SET_ASIDE
    }

    /// Records that the latest candidate was set aside instead of dispatched.
    pub(crate) fn set_aside(&mut self) {
        self.set_aside += 1;
    }
}

impl Dispatch {
    /// Chooses the archive id and flags of an empty draft. Returns the kind that is due first. If an
    /// oversized request goes first, also returns that request, detached.
    ///
    /// Returns `None` if there is no work for the mover, or if the draft has set aside too many requests. If
    /// the first request is on a tape that is waiting for a mover, the tape is assigned to this mover.
    pub(crate) fn first_for(
        &mut self,
        cx: &mut Context,
        draft: &mut WorkListDraft,
        blocked: &impl Blocked,
    ) -> Option<(Kind, Option<Handle>)> {
        // Keep the step short: the mover is served again in the next one.
        if draft.set_aside >= MAX_SET_ASIDE {
            self.deferred_movers.insert(draft.mover);
            cx.slice_later();
            return None;
        }

        let (key, oversized) = loop {
            let (pick, waiting) = self.first_pick(cx, draft.mover, blocked);
            draft.waiting = waiting;
            match pick? {
                // The share of this class has had a turn since the class was sorted, so re-sort it and pick
                // again.
                FirstPick::Class(class) if self.is_stale(class) => self.refresh_class(cx, class),
                FirstPick::Class(class) => {
                    let key = self.classes.at(class).key;
                    if key.tape.is_some() && self.tapes.at(key.tape).state == TapeState::Ready {
                        self.mount(cx, key.tape, draft.mover);
                    }
                    // A plain class is not fixed here: `next_of` breaks ties between equally due classes by
                    // the timestamps of their requests.
                    draft.chosen = (!key.is_plain()).then_some(class);
                    break (key, None);
                }

                FirstPick::Oversized(handle) => {
                    // Restart the idle timer of its batch slot, if it has one.
                    self.keep_slot(cx, draft.mover, handle);
                    self.take_out(cx, handle);
                    break (*self.key_of(cx, handle), Some(handle));
                }
            }
        };

        draft.list_key = (key.archive_id, key.flags);
        Some((key.kind, oversized))
    }

    /// Starts to add requests of `kind`. Returns `false` if the draft cannot take more requests.
    pub(crate) fn begin_kind(&self, cx: &Context, draft: &mut WorkListDraft, kind: Kind) -> bool {
        let open = !draft.full && self.serves_archive(draft.mover, draft.list_key.0);
        if open {
            draft.sources = self.sources(cx, draft.mover, kind, draft.list_key);
        }
        open
    }

    /// Accounts for the latest candidate, which is being dispatched.
    pub(crate) fn account_dispatch(&mut self, cx: &Context, draft: &mut WorkListDraft, handle: Handle) {
        let key = *self.key_of(cx, handle);
        draft.bytes += cx.table.cost(handle);
        draft.given[key.kind.at()] += 1;
        if let Some((source, _)) = draft.last {
            draft.sources[source].left -= 1;
        }
        self.charge_share(&key);
        self.charge_priority(cx, key.priority, draft.waiting);
    }

    /// Finishes adding requests of `kind`. For removes, returns the heads of the queues that the mover will
    /// take from next, so that they can be checked in advance.
    pub(crate) fn end_kind(&mut self, cx: &Context, draft: &mut WorkListDraft, kind: Kind) -> Vec<Handle> {
        draft.chosen = None;
        let will_take_more_removes = kind == Kind::Remove
            && (draft.given[kind.at()] > 0 || self.movers.at(draft.mover).room(kind.at()) > 0);
        let mut heads = Vec::new();
        for source in &draft.sources {
            if let SourceKind::Plain(class) = source.what {
                self.refresh_class(cx, class);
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
    /// Returns `None` if no request is left for the mover, the mover has no capacity, the archive is paused
    /// for it, the draft has `MAX_ITEMS_PER_KIND` requests of this kind, or the draft is full. On the way, it
    /// may assign a tape to the mover, and it sets aside requests that are too large for the mover's buffer.
    pub(crate) fn next_for(
        &mut self,
        cx: &mut Context,
        draft: &mut WorkListDraft,
        kind: Kind,
        blocked: &impl Blocked,
    ) -> Option<Handle> {
        // The class of the previous request has a new head.
        if let Some((_, class)) = draft.last.take() {
            self.refresh_unless_plain(cx, class);
        }

        let mover = draft.mover;
        let (archive_id, flags) = draft.list_key;
        // Check the pause in every iteration, because a paused archive may allow just one trial request.
        while draft.given[kind.at()] < MAX_ITEMS_PER_KIND
            && self.movers.at(mover).room(kind.at()) > 0
            && !self.movers.is_paused_for(mover, kind, archive_id)
        {
            if draft.must_end() {
                draft.full = true;
                break;
            }

            // Choose the class. One whose share has had a turn since it was sorted may not be first any more.
            // `draft.chosen` is the pick of `first_for`, and is used only once.
            let chosen = draft.chosen.take().and_then(|chosen| self.source_of(chosen, &draft.sources));
            let (mut source, class) = chosen.or_else(|| self.next_of(cx, mover, &draft.sources, blocked))?;
            if self.is_stale(class) {
                self.refresh_class(cx, class);
                continue;
            }
            if draft.sources[source].what == SourceKind::Ready {
                source = self.mount_as_source(cx, draft, kind, class);
            }

            // Choose the request. On a tape, the positions of the copies decide, not the order of arrival.
            let next = match draft.sources[source].what {
                SourceKind::Tape(tape) => self.tapes.next(tape, (kind, archive_id, flags)),
                _ => Some(self.classes.at(class).list.head),
            };
            let Some(handle) = next else {
                draft.sources[source].left = 0;
                continue;
            };
            let class = cx.table.at(handle).class;

            // A request that would not even fit into an empty reply must not block its queue.
            let cost = cx.table.cost(handle);
            if cost > draft.max_bytes {
                self.take_out(cx, handle);
                self.refresh_unless_plain(cx, class);
                self.leave_tape(cx, handle);
                self.set_oversized(cx, handle);
                draft.set_aside();
                continue;
            }
            if draft.bytes + cost > draft.max_bytes {
                draft.full = true;
                break;
            }

            // Restart the idle timer of the request's batch slot, if it has one.
            self.keep_slot(cx, mover, handle);
            if let SourceKind::Tape(tape) = draft.sources[source].what {
                self.seek_to(cx, tape, handle);
            }
            self.take_out(cx, handle);
            draft.last = Some((source, class));
            return Some(handle);
        }
        None
    }

    /// Mounts the tape of `class` on the draft's mover. Returns the index of the new source for that tape.
    fn mount_as_source(
        &mut self,
        cx: &Context,
        draft: &mut WorkListDraft,
        kind: Kind,
        class: ClassId,
    ) -> usize {
        let (archive_id, flags) = draft.list_key;
        let tape = self.classes.at(class).key.tape;
        self.mount(cx, tape, draft.mover);
        draft.sources.push(tape_source(tape, kind, archive_id, flags));

        if !self.has_room_for_tape(cx, draft.mover) {
            for source in draft.sources.iter_mut().filter(|source| source.what == SourceKind::Ready) {
                source.left = 0;
            }
        }
        draft.sources.len() - 1
    }

    /// Re-sorts a class unless it is plain. Plain classes are re-sorted only once, when their kind is
    /// finished.
    fn refresh_unless_plain(&mut self, cx: &Context, class: ClassId) {
        if self.classes.in_use(class) && !self.classes.at(class).key.is_plain() {
            self.refresh_class(cx, class);
        }
    }

    /// Restarts the idle timer of the slot through which a batched request is about to be dispatched.
    fn keep_slot(&mut self, cx: &mut Context, mover: MoverId, handle: Handle) {
        let tag = self.key_of(cx, handle).tag;
        if tag.is_some()
            && let Some(&slot) = self.tags.at(tag).slots.get(&mover)
        {
            self.refresh_slot(cx, mover, slot as usize);
        }
    }
}
