//! Walks over requests that go on in slices while requests come and go.

use super::Table;
use super::request::{BOOKMARKED, State};
use super::slab::List;
use crate::ids::{Handle, Id};

/// Where a walk over all requests stands. A request keeps its place from admission to its end, so a walk meets each at most
/// once, and every one that is there all the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Cursor(pub u32);

impl Cursor {
    /// The next request. Each place that is looked at, used or not, costs one of `left`.
    pub fn next(&mut self, table: &Table, left: &mut usize) -> Option<Handle> {
        while *left > 0 && self.0 < table.capacity() {
            *left -= 1;
            let handle = Handle::new(self.0);
            self.0 += 1;
            if table.at(handle).state != State::Free {
                return Some(handle);
            }
        }
        None
    }

    /// Where to go on; `None` at the end.
    pub fn rest(self, table: &Table) -> Option<Self> {
        (self.0 < table.capacity()).then_some(self)
    }
}

/// Where a walk along a list stands: when that request leaves the list, the bookmark goes on to the next.
#[derive(Debug)]
#[must_use]
pub struct Bookmark(usize);

impl Table {
    /// Puts a request before another one of a list, `NONE` for the end.
    pub fn link(&mut self, list: &mut List, before: Handle, handle: Handle) {
        self.slab.insert_before(list, before, handle);
    }

    pub fn unlink(&mut self, list: &mut List, handle: Handle) {
        self.move_bookmarks(handle);
        self.slab.unlink(list, handle);
    }

    /// A request and those behind it in its list; nothing for `NONE`.
    pub fn list_from(&self, first: Handle) -> impl Iterator<Item = Handle> {
        let some = |handle: Handle| handle.is_some().then_some(handle);
        std::iter::successors(some(first), move |&at| some(self.at(at).next))
    }

    pub fn bookmark(&mut self, at: Handle) -> Bookmark {
        self.set(at, BOOKMARKED, true);
        let unused = self.bookmarks.iter().position(Option::is_none).unwrap_or_else(|| {
            self.bookmarks.push(None);
            self.bookmarks.len() - 1
        });
        self.bookmarks[unused] = Some(at);
        Bookmark(unused)
    }

    /// Gives a bookmark back. Returns where it stands; `NONE` at the end of its list.
    pub fn resume(&mut self, bookmark: Bookmark) -> Handle {
        self.bookmarks[bookmark.0].take().unwrap_or(Handle::NONE)
    }

    pub(super) fn move_bookmarks(&mut self, handle: Handle) {
        let request = self.slab.at_mut(handle);
        if !request.has(BOOKMARKED) {
            return;
        }
        request.set(BOOKMARKED, false);
        let next = request.next;
        for bookmark in self.bookmarks.iter_mut().flatten().filter(|at| **at == handle) {
            *bookmark = next;
            if next.is_some() {
                self.slab.at_mut(next).set(BOOKMARKED, true);
            }
        }
    }
}
