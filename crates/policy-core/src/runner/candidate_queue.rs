//! The candidates that a run has yet to process. A run can last for days, and many rules can run at the same
//! time. The candidates are therefore packed into about a third of their size.

use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::time::Timestamp;

use super::selection::Candidate;
use crate::Fid;

#[derive(Debug)]
pub struct CandidateQueue {
    /// LEB128 numbers. A candidate's time and FID sequence are relative to those of the one before it.
    packed: Box<[u8]>,
    /// The start of the first remaining candidate.
    offset: usize,
    /// The candidate before `offset`.
    previous: Candidate,
    removed: Amount,
}

impl CandidateQueue {
    pub fn new(candidates: &[Candidate]) -> Self {
        let origin = Candidate::new(Timestamp::default(), Fid::default(), 0);
        let mut packed = Vec::new();
        let mut previous = &origin;
        for candidate in candidates {
            pack(candidate, previous, &mut packed);
            previous = candidate;
        }
        Self { packed: packed.into(), offset: 0, previous: origin, removed: Amount::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.offset == self.packed.len()
    }

    /// Returns the next `count` candidates, or all if fewer remain.
    pub(super) fn first(&self, count: usize) -> Vec<Candidate> {
        self.read(count).0
    }

    pub(super) fn remove_first(&mut self, count: usize) {
        let (removed, next_offset) = self.read(count);
        self.offset = next_offset;
        self.previous = removed.last().copied().unwrap_or(self.previous);
        removed.iter().for_each(|candidate| self.removed.add_file(candidate.size));
    }

    /// Returns the sum of the removed candidates and the next `count`.
    pub(super) fn amount_up_to(&self, count: usize) -> Amount {
        let mut amount = self.removed;
        self.first(count).iter().for_each(|candidate| amount.add_file(candidate.size));
        amount
    }

    /// Returns the next `count` candidates, and the offset after them.
    fn read(&self, count: usize) -> (Vec<Candidate>, usize) {
        let mut rest = &self.packed[self.offset..];
        let mut candidates = Vec::new();
        while !rest.is_empty() && candidates.len() < count {
            candidates.push(unpack(candidates.last().unwrap_or(&self.previous), &mut rest));
        }
        (candidates, self.packed.len() - rest.len())
    }
}

fn pack(candidate: &Candidate, previous: &Candidate, output: &mut Vec<u8>) {
    let numbers = [
        (candidate.since.0 ^ previous.since.0).cast_unsigned(),
        candidate.fid.seq ^ previous.fid.seq,
        u64::from(candidate.fid.ver) << u32::BITS | u64::from(candidate.fid.oid),
        candidate.size,
        u64::from(candidate.attempts) << 1 | u64::from(candidate.is_likely_skipped),
    ];
    for mut number in numbers {
        while number >= 0x80 {
            output.push(number as u8 | 0x80);
            number >>= 7;
        }
        output.push(number as u8);
    }
}

fn unpack(previous: &Candidate, input: &mut &[u8]) -> Candidate {
    let [since, sequence, object, size, retries] = std::array::from_fn(|_| next_number(input));
    Candidate {
        since: Timestamp(since.cast_signed() ^ previous.since.0),
        fid: Fid::new(sequence ^ previous.fid.seq, object as u32, (object >> u32::BITS) as u32),
        size,
        attempts: (retries >> 1) as u32,
        is_likely_skipped: retries & 1 == 1,
    }
}

fn next_number(input: &mut &[u8]) -> u64 {
    let mut number = 0;
    let mut shift = 0;
    while let Some(byte) = input.split_off_first() {
        number |= u64::from(byte & 0x7f) << shift;
        shift += 7;
        if *byte < 0x80 {
            break;
        }
    }
    number
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn candidates_come_back_unchanged_and_in_order(
            fields: Vec<(bool, i64, (u64, u32, u32), u64, u32)>,
            batch_size in 1..9_usize,
        ) {
            let mut candidates = Vec::new();
            for (is_likely_skipped, since, (seq, oid, ver), size, attempts) in fields {
                let candidate = Candidate::new(Timestamp(since), Fid::new(seq, oid, ver), size);
                candidates.push(Candidate { is_likely_skipped, attempts, ..candidate });
            }

            let mut queue = CandidateQueue::new(&candidates);
            for batch in candidates.chunks(batch_size) {
                queue.remove_first(0);
                prop_assert_eq!(queue.first(batch_size), batch);
                queue.remove_first(batch.len());
            }
            prop_assert!(queue.is_empty());
        }
    }
}
