//! What goes into one answer to `recv`: requests of one archive id and flags, kind after kind.
//!
//! What goes next of all that a mover may take is decided in [`super::choice`].

use coordinatool_hsm_protocol::action::Kind;

use super::Dispatch;
use super::choice::{Blocked, Pick, Source, SourceKind, tape_source};
use super::movers::SMALLEST_BUFFER;
use super::tapes::TapeState;
use crate::config::PRIORITIES;
use crate::context::Context;
use crate::ids::{ClassId, Handle, MoverId};

/// The most items of one kind in one answer (C 0.4 looks at a hundred).
const MOST_PER_KIND: u32 = 100;

/// How many requests may be set aside while one answer is put together; the rest waits for the next slice.
const MOST_SET_ASIDE: u32 = 256;

/// An answer to `recv` in the making.
#[derive(Default)]
pub struct Draft {
    mover: MoverId,
    /// Archive id and flags of everything in it.
    list_key: (u32, u64),
    bytes: u64,
    max_bytes: u64,
    given: [u32; 3],
    set_aside: u32,
    full: bool,
    /// The priority classes from which the mover could have had something.
    waiting: [bool; PRIORITIES],
    /// The class that goes before all others.
    chosen: Option<ClassId>,
    /// Where the present kind is taken from, each with what this mover may have of it.
    sources: Vec<Source>,
    /// The source and class of the request that was named last.
    last: Option<(usize, ClassId)>,
}

impl Draft {
    pub fn new(mover: MoverId, max_bytes: u64) -> Self {
        Self { mover, max_bytes, ..Self::default() }
    }

    pub fn mover(&self) -> MoverId {
        self.mover
    }

    /// How many requests were given or set aside.
    pub fn progress(&self) -> u32 {
        self.set_aside + self.given.iter().sum::<u32>()
    }

    /// The request that was named last is not given.
    pub fn set_aside(&mut self) {
        self.set_aside += 1;
    }
}

impl Dispatch {
    /// Decides what an empty draft is for. Returns the kind that is due first, and a loose request if an oversized one goes first.
    pub fn first_for(
        &mut self,
        cx: &mut Context,
        draft: &mut Draft,
        blocked: &impl Blocked,
    ) -> Option<(Kind, Option<Handle>)> {
        if draft.set_aside >= MOST_SET_ASIDE {
            self.later_movers.insert(draft.mover);
            cx.slice_later();
            return None;
        }
        let (key, oversized) = loop {
            let (pick, waiting) = self.first_pick(cx, draft.mover, blocked);
            draft.waiting = waiting;
            match pick? {
                Pick::Class(class) if self.is_stale(class) => self.refresh_class(cx, class),
                Pick::Class(class) => {
                    let key = self.classes.at(class).key;
                    if key.tape.is_some() && self.tapes.at(key.tape).state == TapeState::Ready {
                        self.mount(cx, key.tape, draft.mover);
                    }
                    // Of plain classes that are due at the same time the oldest request goes first, wherever it is.
                    draft.chosen = (!key.is_plain()).then_some(class);
                    break (key, None);
                }
                Pick::Oversized(handle) => {
                    self.keep_slot(cx, draft.mover, handle);
                    self.take_out(cx, handle);
                    break (*self.key_of(cx, handle), Some(handle));
                }
            }
        };
        draft.list_key = (key.archive_id, key.flags);
        Some((key.kind, oversized))
    }

    /// Turns to a kind. `false` when nothing more goes into the draft.
    pub fn begin_kind(&self, cx: &Context, draft: &mut Draft, kind: Kind) -> bool {
        let open = !draft.full && self.serves_archive(draft.mover, draft.list_key.0);
        if open {
            draft.sources = self.sources(cx, draft.mover, kind, draft.list_key);
        }
        open
    }

    /// The request that was named last goes to the mover.
    pub fn give(&mut self, cx: &Context, draft: &mut Draft, handle: Handle) {
        let key = *self.key_of(cx, handle);
        draft.bytes += cx.table.cost(handle);
        draft.given[key.kind.at()] += 1;
        if let Some((source, _)) = draft.last {
            draft.sources[source].left -= 1;
        }
        self.charge_share(&key);
        self.charge_priority(cx, key.priority, draft.waiting);
    }

    /// Nothing more of a kind is taken. Returns the first requests of the queues of removes that the mover will come back to.
    pub fn end_kind(&mut self, cx: &Context, draft: &mut Draft, kind: Kind) -> Vec<Handle> {
        draft.chosen = None;
        let comes_back = kind == Kind::Remove
            && (draft.given[kind.at()] > 0 || self.movers.at(draft.mover).room(kind.at()) > 0);
        let mut heads = Vec::new();
        for source in &draft.sources {
            if let SourceKind::Plain(class) = source.what {
                self.refresh_class(cx, class);
                if comes_back {
                    heads.push(self.classes.at(class).list.head);
                }
            }
        }
        heads
    }

    /// The next request of a kind for the mover. It is loose: it is given ([`Self::give`]) or set aside before the next call.
    pub fn next_for(
        &mut self,
        cx: &mut Context,
        draft: &mut Draft,
        kind: Kind,
        blocked: &impl Blocked,
    ) -> Option<Handle> {
        if let Some((_, class)) = draft.last.take() {
            self.refresh_unless_plain(cx, class);
        }
        let mover = draft.mover;
        let (archive_id, flags) = draft.list_key;
        let sources = &mut draft.sources;
        // To a paused archive it may be one request that is let through.
        while draft.given[kind.at()] < MOST_PER_KIND
            && self.movers.at(mover).room(kind.at()) > 0
            && !self.movers.is_kept_from(mover, kind, archive_id)
        {
            // As C: nothing more once the smallest buffer would not fit.
            if (draft.bytes + SMALLEST_BUFFER > draft.max_bytes && draft.bytes > 0)
                || draft.set_aside >= MOST_SET_ASIDE
            {
                draft.full = true;
                break;
            }
            let wanted = draft.chosen.take().and_then(|chosen| self.source_of(chosen, sources));
            let (mut at, class) = wanted.or_else(|| self.next_of(cx, mover, sources, blocked))?;
            if self.is_stale(class) {
                self.refresh_class(cx, class);
                continue;
            }
            if sources[at].what == SourceKind::Ready {
                let tape = self.classes.at(class).key.tape;
                self.mount(cx, tape, mover);
                sources.push(tape_source(tape, kind, archive_id, flags));
                at = sources.len() - 1;
                if !self.has_room_for_tape(cx, mover) {
                    let ready = sources.iter_mut().filter(|source| source.what == SourceKind::Ready);
                    ready.for_each(|source| source.left = 0);
                }
            }
            let head = match sources[at].what {
                SourceKind::Tape(tape) => self.tapes.next(tape, (kind, archive_id, flags)),
                _ => Some(self.classes.at(class).list.head),
            };
            let Some(head) = head else {
                sources[at].left = 0;
                continue;
            };
            let class = cx.table.at(head).class;
            let cost = cx.table.cost(head);
            if cost > draft.max_bytes {
                self.take_out(cx, head);
                self.refresh_unless_plain(cx, class);
                self.leave_tape(cx, head);
                self.set_oversized(cx, head);
                draft.set_aside += 1;
                continue;
            }
            if draft.bytes + cost > draft.max_bytes {
                draft.full = true;
                break;
            }
            self.keep_slot(cx, mover, head);
            if let SourceKind::Tape(tape) = sources[at].what {
                self.wind_to(cx, tape, head);
            }
            self.take_out(cx, head);
            draft.last = Some((at, class));
            return Some(head);
        }
        None
    }

    /// Plain classes are refreshed once, when the answer is complete.
    fn refresh_unless_plain(&mut self, cx: &Context, class: ClassId) {
        if self.classes.in_use(class) && !self.classes.at(class).key.is_plain() {
            self.refresh_class(cx, class);
        }
    }

    /// A request is about to leave its tag's queue for the mover: the slot begins a new idle time.
    fn keep_slot(&mut self, cx: &mut Context, mover: MoverId, handle: Handle) {
        let tag = self.key_of(cx, handle).tag;
        if tag.is_some()
            && let Some(&slot) = self.tags.at(tag).slots.get(&mover)
        {
            self.refresh_slot(cx, mover, slot as usize);
        }
    }
}
