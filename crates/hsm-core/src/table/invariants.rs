//! Checks the table's invariants, for tests and simulations.
//!
//! A *class* is a FIFO queue of requests that every scheduling decision treats alike. If several requests of
//! one class have waited for the same file, they return to the queue one at a time. The request that has
//! returned has the flag `NEXT_FOR_FILE`.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_hsm_protocol::action::Kind;
use lustreapi_sys::Fid;

use super::Table;
use super::request::{CLAIMED_BY_MOVER, NEXT_FOR_FILE, State};
use super::slab::List;
use crate::ids::Handle;

impl Table {
    /// # Panics
    /// If an invariant is violated.
    pub(crate) fn check(&self) {
        let mut awaiting_claim = BTreeSet::new();
        self.walk(self.awaiting_claim, |handle| {
            awaiting_claim.insert(handle);
        });
        for handle in self.handles() {
            let request = self.at(handle);
            assert_eq!(
                self.find(request.key()),
                Some(handle),
                "request {} must be indexed by its key",
                request.key()
            );
            assert_eq!(request.state == State::AwaitingClaim, awaiting_claim.contains(&handle));
            let wait = (request.fid, request.class, request.timestamp, handle);
            assert_eq!(request.state == State::WaitsForFile, self.file_waits.contains(&wait));
        }
        self.check_files();
    }

    /// Iterates over all requests.
    pub(crate) fn handles(&self) -> impl Iterator<Item = Handle> + '_ {
        self.slab.used_handles().filter(|&handle| self.at(handle).state != State::Free)
    }

    /// Calls `visit` for each request of a list and checks the list's links.
    pub(crate) fn walk(&self, list: List, mut visit: impl FnMut(Handle)) {
        let mut at = list.head;
        let mut before = Handle::NONE;
        let mut len = 0;
        while at.is_some() {
            assert_eq!(self.at(at).prev, before, "the backward link must match the forward link");
            visit(at);
            len += 1;
            before = at;
            at = self.at(at).next;
        }
        assert_eq!((before, len), (list.tail, list.len), "tail and length of a list");
    }

    /// Checks the rules for requests that concern the same file, and the indexes that enforce these rules.
    fn check_files(&self) {
        // Collect the running requests of each file from scratch.
        let mut running_by_file: BTreeMap<_, Vec<Handle>> = BTreeMap::new();
        for handle in self.handles() {
            let request = self.at(handle);
            if request.state == State::Running {
                running_by_file.entry(request.fid).or_default().push(handle);
            }
            if request.has(NEXT_FOR_FILE) {
                assert_eq!(self.next_for_file.get(&(request.fid, request.class)), Some(&handle));
            }
        }

        // `self.running_by_file` must list the requests that were just collected. The running requests of one
        // file must not conflict with each other.
        assert_eq!(running_by_file.len(), self.running_by_file.len());
        for (fid, running) in running_by_file {
            let mut indexed =
                self.running_by_file.get(&fid).map(|indexed| indexed.to_vec()).unwrap_or_default();
            indexed.sort_unstable();
            assert_eq!(indexed, running, "running requests of file {fid}");
            self.check_no_conflict(fid, &running);
        }

        // A wait for a file ends only when another request of that file completes. Without such a request,
        // this one would wait forever.
        for &(fid, class, _, handle) in &self.file_waits {
            let is_blocked =
                self.must_wait_for_file(handle) || self.next_for_file.contains_key(&(fid, class));
            assert!(
                is_blocked,
                "request {} waits for its file, but no other request blocks it",
                self.at(handle).key()
            );
        }
    }

    /// Checks that a file has at most one running request, or else one restore and either one archive or one
    /// stalled remove.
    fn check_no_conflict(&self, fid: Fid, running: &[Handle]) {
        // Requests that a mover has claimed are exempt, because the coordinator did not choose to run them.
        let chosen = running.iter().copied().filter(|&handle| !self.at(handle).has(CLAIMED_BY_MOVER));
        let (restores, writes): (Vec<Handle>, Vec<Handle>) =
            chosen.partition(|&handle| self.at(handle).kind == Kind::Restore);
        assert!(restores.len() <= 1 && writes.len() <= 1, "conflicting requests are running for file {fid}");

        let is_removing =
            writes.iter().any(|&handle| self.at(handle).kind == Kind::Remove && !self.is_stalled(handle));
        assert!(
            !is_removing || restores.is_empty(),
            "a remove and a restore are both running for file {fid}"
        );
    }
}
