//! The candidates of a run, in one queue for each MDT. An MDT limits its own HSM requests, so in a single queue the
//! files of a busy MDT would hold up those of the others.

use std::collections::BTreeMap;

use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::index::MdtIndex;

use super::candidate_queue::CandidateQueue;
use super::selection::Candidate;
use crate::Fid;
use crate::ports::{FileSystem, Result};

/// The queue of all files whose MDT is unknown, or does not matter.
const SHARED: MdtIndex = MdtIndex(0);

/// Remembers the MDT of each sequence of FIDs.
#[derive(Debug, Default)]
struct MdtsBySequence(BTreeMap<u64, MdtIndex>);

impl MdtsBySequence {
    /// If the MDT cannot be found, the check of the file will report the error.
    fn find(&mut self, fid: Fid, mdt_of: impl Fn(Fid) -> Result<MdtIndex>) -> MdtIndex {
        *self.0.entry(fid.seq).or_insert_with(|| mdt_of(fid).unwrap_or(SHARED))
    }
}

/// Returns the candidates so that the MDTs take turns, and each keeps its own order. Files of the same age are often in
/// one directory, so a batch of them would keep only one MDT busy.
///
/// The last candidate stays last, because it can be the one that reaches `max_bytes`.
pub(super) fn interleaved(
    candidates: &[Candidate],
    mdt_of: impl Fn(Fid) -> Result<MdtIndex>,
) -> Vec<Candidate> {
    let Some((last, others)) = candidates.split_last() else { return Vec::new() };
    let mut by_sequence = MdtsBySequence::default();
    let mut turns: BTreeMap<MdtIndex, usize> = BTreeMap::new();
    let mut with_turns = Vec::with_capacity(others.len());
    for candidate in others {
        let turn = turns.entry(by_sequence.find(candidate.fid, &mdt_of)).or_default();
        with_turns.push((*turn, candidate));
        *turn += 1;
    }

    with_turns.sort_by_key(|(turn, _)| *turn);
    with_turns.into_iter().map(|(_, candidate)| *candidate).chain([*last]).collect()
}

#[derive(Debug)]
pub(super) struct CandidatesByMdt {
    queues: Vec<(MdtIndex, CandidateQueue)>,
    /// The last queue waits for the others, and has only the file that reaches `max_bytes`. If that file went
    /// earlier, the run would continue beyond its limit.
    ends_at_byte_limit: bool,
    by_sequence: MdtsBySequence,
}

impl CandidatesByMdt {
    /// Keeps the order of all candidates, for a rule that submits no requests.
    pub(super) fn together(candidates: &[Candidate]) -> Self {
        let queues = vec![(SHARED, CandidateQueue::new(candidates))];
        Self { queues, ends_at_byte_limit: false, by_sequence: MdtsBySequence::default() }
    }

    pub(super) fn new(
        mut candidates: Vec<Candidate>,
        ends_at_byte_limit: bool,
        file_system: &dyn FileSystem,
    ) -> Self {
        let mut by_sequence = MdtsBySequence::default();
        let mut mdt_of = |fid| by_sequence.find(fid, |fid| file_system.mdt_of(fid));

        let last = if ends_at_byte_limit { candidates.pop() } else { None };
        let mut lists: BTreeMap<MdtIndex, Vec<Candidate>> = BTreeMap::new();
        for candidate in candidates {
            lists.entry(mdt_of(candidate.fid)).or_default().push(candidate);
        }

        let lists = lists.into_iter().chain(last.map(|last| (mdt_of(last.fid), vec![last])));
        let queues = lists.map(|(mdt, list)| (mdt, CandidateQueue::new(&list))).collect();
        Self { queues, ends_at_byte_limit, by_sequence }
    }

    pub(super) fn of(&self, fid: Fid) -> MdtIndex {
        self.by_sequence.0.get(&fid.seq).copied().unwrap_or(SHARED)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ready().is_empty()
    }

    /// Returns the MDTs that have candidates for the next step.
    pub(super) fn mdts(&self) -> Vec<MdtIndex> {
        self.ready().into_iter().map(|position| self.queues[position].0).collect()
    }

    /// `counts` has a number for each of [`Self::mdts`].
    pub(super) fn first(&self, counts: &[usize]) -> Vec<Candidate> {
        let ready = self.ready().into_iter().zip(counts);
        ready.flat_map(|(position, count)| self.queues[position].1.first(*count)).collect()
    }

    pub(super) fn remove_first(&mut self, counts: &[usize]) {
        for (position, count) in self.ready().into_iter().zip(counts) {
            self.queues[position].1.remove_first(*count);
        }
    }

    /// Returns the sum of the removed candidates and the next `count` of each MDT.
    pub(super) fn amount_up_to(&self, count: usize) -> Amount {
        let ready = self.ready();
        let mut amount = Amount::default();
        for (position, (_, queue)) in self.queues.iter().enumerate() {
            amount.add(queue.amount_up_to(if ready.contains(&position) { count } else { 0 }));
        }
        amount
    }

    /// Returns the positions of the queues from which the next step takes candidates.
    fn ready(&self) -> Vec<usize> {
        let mut ready: Vec<_> =
            (0..self.queues.len()).filter(|position| !self.queues[*position].1.is_empty()).collect();
        if self.ends_at_byte_limit && ready.len() > 1 {
            ready.pop();
        }
        ready
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mdts_take_turns() {
        let candidate = |(sequence, oid)| Candidate::new(Default::default(), Fid::new(sequence, oid, 0), 0);
        let oldest_first = [(1, 1), (1, 2), (3, 3), (2, 4), (2, 5), (2, 6)].map(candidate);
        let ordered = interleaved(&oldest_first, |fid| Ok(MdtIndex(fid.seq as u32 % 2)));
        assert_eq!(Vec::from_iter(ordered.iter().map(|candidate| candidate.fid.oid)), [1, 4, 2, 5, 3, 6]);
    }
}
