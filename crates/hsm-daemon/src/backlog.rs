//! In-memory backlog of operations that could not be written to the store yet.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_hsm_protocol::store_op::StoreOp;
use coordinatool_hsm_store::{Store, key_of};

/// Unwritten store operations, in commit order.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    pub(super) groups: VecDeque<Vec<StoreOp>>,
    ops: usize,
    /// The number of operations that the last compaction has left.
    compacted: usize,
}

/// What the backlog's operations do to one request.
#[derive(PartialEq)]
enum RequestState {
    /// The request may already be in the store.
    Stored,
    /// The request was first added in this backlog.
    Added,
    /// The request was added and removed in this backlog.
    AddedAndRemoved,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Returns the number of operations.
    pub(super) fn len(&self) -> usize {
        self.ops
    }

    /// Appends a group of operations, and compacts the backlog when it has grown enough.
    pub(super) fn push(&mut self, ops: Vec<StoreOp>, store: &dyn Store) {
        if ops.is_empty() {
            return;
        }
        self.ops += ops.len();
        self.groups.push_back(ops);
        if self.ops > 2 * self.compacted + 10_000 {
            self.compact(&|key| store.may_hold(key));
        }
    }

    /// Appends all operations of `other`.
    pub(super) fn append(&mut self, other: Backlog, store: &dyn Store) {
        for ops in other.groups {
            self.push(ops, store);
        }
    }

    /// Removes the first `groups` groups after they have been written.
    pub(super) fn drop_first(&mut self, groups: usize) {
        for ops in self.groups.drain(..groups) {
            self.ops -= ops.len();
        }
    }

    /// Drops the operations of requests that were both added and removed within the backlog.
    ///
    /// Requests for which `may_be_stored` is true are kept, because their removal must reach the store. The
    /// store may contain such a request if it was appended before a sync failed, or if it is being stored
    /// again with different data.
    pub(super) fn compact(&mut self, may_be_stored: &dyn Fn(&RequestKey) -> bool) {
        let mut states: BTreeMap<RequestKey, RequestState> = BTreeMap::new();
        for op in self.groups.iter().flatten() {
            let key = key_of(op);
            let state = states.entry(key).or_insert_with(|| {
                if matches!(op, StoreOp::Put(_)) && !may_be_stored(&key) {
                    RequestState::Added
                } else {
                    RequestState::Stored
                }
            });
            match op {
                StoreOp::Remove { .. } if *state == RequestState::Added => {
                    *state = RequestState::AddedAndRemoved
                }
                StoreOp::Put(_) if *state == RequestState::AddedAndRemoved => *state = RequestState::Added,
                _ => {}
            }
        }

        self.retain(|key| states.get(key) != Some(&RequestState::AddedAndRemoved));
        self.compacted = self.ops;
    }

    /// Returns the requests that the store may contain and whose last operation in the backlog is a removal.
    pub(super) fn removed_requests(&self, may_be_stored: &dyn Fn(&RequestKey) -> bool) -> Vec<RequestKey> {
        let last: BTreeMap<RequestKey, &StoreOp> =
            self.groups.iter().flatten().map(|op| (key_of(op), op)).collect();
        let removed_requests =
            last.into_iter().filter(|(key, op)| matches!(op, StoreOp::Remove { .. }) && may_be_stored(key));
        removed_requests.map(|(key, _)| key).collect()
    }

    /// Drops all operations of these requests.
    pub(super) fn forget(&mut self, keys: &BTreeSet<RequestKey>) {
        self.retain(|key| !keys.contains(key));
        self.compacted = self.compacted.min(self.ops);
    }

    fn retain(&mut self, keep: impl Fn(&RequestKey) -> bool) {
        for ops in &mut self.groups {
            ops.retain(|op| keep(&key_of(op)));
        }
        self.groups.retain(|ops| !ops.is_empty());
        self.ops = self.groups.iter().map(Vec::len).sum();
    }
}
