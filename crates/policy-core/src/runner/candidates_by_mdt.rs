//! The candidates of a run, in one queue for each MDT. An MDT limits its own HSM requests, so in a single queue the
//! files of a busy MDT would hold up those of the others.

use std::collections::BTreeMap;

use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::index::MdtIndex;

use super::candidate_queue::CandidateQueue;
use super::selection::Candidate;
use crate::Fid;
use crate::ports::FileSystem;

/// The queue of all files whose MDT is unknown, or does not matter.
const SHARED: MdtIndex = MdtIndex(0);

#[derive(Debug)]
pub(super) struct CandidatesByMdt {
    queues: BTreeMap<MdtIndex, CandidateQueue>,
    by_sequence: BTreeMap<u64, MdtIndex>,
}

impl CandidatesByMdt {
    /// Keeps the order of all candidates, for a rule that submits no requests.
    pub(super) fn together(candidates: &[Candidate]) -> Self {
        Self { queues: [(SHARED, CandidateQueue::new(candidates))].into(), by_sequence: BTreeMap::new() }
    }

    pub(super) fn new(candidates: Vec<Candidate>, file_system: &dyn FileSystem) -> Self {
        let mut by_sequence = BTreeMap::new();
        let mut lists: BTreeMap<MdtIndex, Vec<Candidate>> = BTreeMap::new();
        for candidate in candidates {
            // The check of the file will report the error.
            let find = || file_system.mdt_of(candidate.fid).unwrap_or(SHARED);
            lists
                .entry(*by_sequence.entry(candidate.fid.seq).or_insert_with(find))
                .or_default()
                .push(candidate);
        }
        Self {
            queues: lists.into_iter().map(|(mdt, list)| (mdt, CandidateQueue::new(&list))).collect(),
            by_sequence,
        }
    }

    pub(super) fn of(&self, fid: Fid) -> MdtIndex {
        self.by_sequence.get(&fid.seq).copied().unwrap_or(SHARED)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queues.values().all(CandidateQueue::is_empty)
    }

    /// Returns the MDTs that have candidates left.
    pub(super) fn mdts(&self) -> Vec<MdtIndex> {
        self.queues.iter().filter(|(_, queue)| !queue.is_empty()).map(|(mdt, _)| *mdt).collect()
    }

    /// `counts` has a number for each of [`Self::mdts`].
    pub(super) fn first(&self, counts: &[usize]) -> Vec<Candidate> {
        let queues = self.queues.values().filter(|queue| !queue.is_empty());
        queues.zip(counts).flat_map(|(queue, count)| queue.first(*count)).collect()
    }

    pub(super) fn remove_first(&mut self, counts: &[usize]) {
        for (queue, count) in self.queues.values_mut().filter(|queue| !queue.is_empty()).zip(counts) {
            queue.remove_first(*count);
        }
    }

    /// Returns the sum of the removed candidates and the next `count` of each MDT.
    pub(super) fn amount_up_to(&self, count: usize) -> Amount {
        let mut amount = Amount::default();
        self.queues.values().for_each(|queue| amount.add(queue.amount_up_to(count)));
        amount
    }
}
