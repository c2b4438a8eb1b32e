//! The slab that stores requests, and the intrusive lists that link them.

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::Kind;
use lustreapi_sys::Fid;

use super::request::{Request, State};
use crate::ids::{ClassId, DataId, Handle, Id, MoverId};

const CHUNK_BITS: u32 = 12;

const CHUNK: usize = 1 << CHUNK_BITS;

/// A doubly linked list through [`Request::next`] and [`Request::prev`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct List {
    pub head: Handle,
    pub tail: Handle,
    pub len: u32,
}

impl Default for List {
    fn default() -> Self {
        Self { head: Handle::NONE, tail: Handle::NONE, len: 0 }
    }
}

impl List {
    pub(crate) fn is_empty(&self) -> bool {
        self.head.is_none()
    }
}

/// Stores requests in chunks, with a free list of unused entries.
#[derive(Debug, Default)]
pub(crate) struct RequestSlab {
    /// The fixed chunk size saves a bounds check, which matters because each request is accessed about
    /// seventy times.
    chunks: Vec<Box<[Request; CHUNK]>>,
    free: Handle,
    live: u64,
    /// The most requests that were ever stored at one time.
    peak: u64,
}

impl RequestSlab {
    pub(super) fn at(&self, handle: Handle) -> &Request {
        &self.chunks[handle.index() >> CHUNK_BITS][handle.index() & (CHUNK - 1)]
    }

    pub(super) fn at_mut(&mut self, handle: Handle) -> &mut Request {
        &mut self.chunks[handle.index() >> CHUNK_BITS][handle.index() & (CHUNK - 1)]
    }

    pub(super) fn len(&self) -> u64 {
        self.live
    }

    /// Returns an exclusive upper bound of all handles allocated so far.
    pub(super) fn capacity(&self) -> u32 {
        u32::try_from(self.chunks.len() << CHUNK_BITS).unwrap_or(u32::MAX)
    }

    /// Returns the handles that were ever in use. These are the first `peak` handles, because the slab reuses
    /// all freed entries before it takes the next new one.
    pub(super) fn used_handles(&self) -> impl Iterator<Item = Handle> {
        (0..u32::try_from(self.peak).unwrap_or(u32::MAX)).map(Handle::new)
    }

    /// Takes an entry from the free list, which grows if it is empty.
    pub(super) fn allocate(&mut self) -> Handle {
        // In a new slab, `free` is the default handle and not `NONE`, so also check for an empty slab.
        if self.chunks.is_empty() || self.free.is_none() {
            self.add_chunk();
        }

        let handle = self.free;
        self.free = self.at(handle).next;
        self.live += 1;
        self.peak = self.peak.max(self.live);
        handle
    }

    /// Adds a chunk, whose entries become the free list.
    fn add_chunk(&mut self) {
        let first = self.capacity();
        let end = first + CHUNK as u32;
        assert!(end < Handle::NONE.raw(), "more than 4 billion requests");

        let successors = (first + 1..end).map(Handle::new).chain([Handle::NONE]);
        let chunk: Vec<Request> = successors.map(free_entry).collect();
        let Ok(chunk) = chunk.try_into() else {
            unreachable!("the chunk was built with exactly CHUNK entries")
        };
        self.chunks.push(chunk);
        self.free = Handle::new(first);
    }

    pub(super) fn release(&mut self, handle: Handle) {
        let next = self.free;
        let request = self.at_mut(handle);
        request.generation = request.generation.wrapping_add(1);
        request.state = State::Free;
        request.bits = 0;
        request.next = next;
        self.free = handle;
        self.live -= 1;
    }

    /// Inserts `handle` before `at`, or at the end of the list if `at` is `NONE`.
    pub(super) fn insert_before(&mut self, list: &mut List, at: Handle, handle: Handle) {
        let prev = if at.is_none() { list.tail } else { self.at(at).prev };
        let request = self.at_mut(handle);
        request.prev = prev;
        request.next = at;
        match prev {
            Handle::NONE => list.head = handle,
            prev => self.at_mut(prev).next = handle,
        }
        match at {
            Handle::NONE => list.tail = handle,
            at => self.at_mut(at).prev = handle,
        }
        list.len += 1;
    }

    pub(super) fn unlink(&mut self, list: &mut List, handle: Handle) {
        let Request { prev, next, .. } = *self.at(handle);
        match prev {
            Handle::NONE => list.head = next,
            prev => self.at_mut(prev).next = next,
        }
        match next {
            Handle::NONE => list.tail = prev,
            next => self.at_mut(next).prev = prev,
        }
        list.len -= 1;
    }
}

/// Returns an unused entry. `next` is the following entry of the free list.
fn free_entry(next: Handle) -> Request {
    Request {
        cookie: 0,
        fid: Fid::default(),
        timestamp: 0,
        queued: Mono(0),
        state_sequence: 0,
        class: ClassId::NONE,
        next,
        prev: Handle::NONE,
        waited_ms: 0,
        data: DataId::NONE,
        mover: MoverId::NONE,
        generation: 0,
        state: State::Free,
        kind: Kind::Archive,
        bits: 0,
    }
}
