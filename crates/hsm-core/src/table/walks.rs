//! Scans that continue across steps while requests are added and removed.

use super::Table;
use super::request::{BOOKMARKED, State};
use super::slab::List;
use crate::ids::{Handle, Id};

/// The position of a scan of all requests. A request keeps its slab entry for its whole life, so a scan
/// visits it at most once, and always visits it if it exists throughout the scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Cursor(pub u32);

impl Cursor {
    /// Returns the next request. Each examined slab entry, used or not, decrements `budget`.
    pub(crate) fn next(&mut self, table: &Table, budget: &mut usize) -> Option<Handle> {
        while *budget > 0 && self.0 < table.capacity() {
            *budget -= 1;
            let handle = Handle::new(self.0);
            self.0 += 1;
            if table.at(handle).state != State::Free {
                return Some(handle);
            }
        }
        None
    }

    /// Returns how far the scan has come, on a scale from 0 to `complete`. The scan must be unfinished.
    pub(crate) fn progress(self, table: &Table, complete: u32) -> u32 {
        (u64::from(self.0) * u64::from(complete) / u64::from(table.capacity())) as u32
    }

    /// Returns the cursor, or `None` if the scan has reached the end.
    pub(crate) fn unless_finished(self, table: &Table) -> Option<Self> {
        (self.0 < table.capacity()).then_some(self)
    }
}

/// The position of a suspended list scan. If its request leaves the list, the bookmark moves to the next
/// request.
#[derive(Debug)]
#[must_use]
pub(crate) struct Bookmark(usize);

impl Table {
    /// Inserts `handle` before `before`, or at the end of the list if `before` is `NONE`.
    pub(crate) fn link(&mut self, list: &mut List, before: Handle, handle: Handle) {
        self.slab.insert_before(list, before, handle);
    }

    pub(crate) fn unlink(&mut self, list: &mut List, handle: Handle) {
        self.move_bookmarks(handle);
        self.slab.unlink(list, handle);
    }

    /// Iterates over a list starting at `first`. The iterator is empty if `first` is `NONE`.
    pub(crate) fn list_from(&self, first: Handle) -> impl Iterator<Item = Handle> {
        let some = |handle: Handle| handle.is_some().then_some(handle);
        std::iter::successors(some(first), move |&at| some(self.at(at).next))
    }

    pub(crate) fn bookmark(&mut self, at: Handle) -> Bookmark {
        self.set_flags(at, BOOKMARKED);
        let unused = self.bookmarks.iter().position(Option::is_none).unwrap_or_else(|| {
            self.bookmarks.push(None);
            self.bookmarks.len() - 1
        });
        self.bookmarks[unused] = Some(at);
        Bookmark(unused)
    }

    /// Releases a bookmark and returns its request, or `NONE` at the end of the list.
    pub(crate) fn resume(&mut self, bookmark: Bookmark) -> Handle {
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
