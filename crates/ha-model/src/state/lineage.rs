//! Tracks which batches of records a state contains. Batch numbers alone are not enough, because an etcd that
//! has lost records assigns the same numbers again.

use coordinatool_ha_api::ids::ManagerRun;
use serde::{Deserialize, Serialize};

const MAX_LEADERS: usize = 128;

/// Identifies a batch of records in etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Position {
    /// The 1-based batch number.
    pub batch: u64,
    /// The manager process that wrote the batch.
    pub run: ManagerRun,
}

/// The last batch of each recent leader, sorted by batch number.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Lineage(Vec<Position>);

impl Lineage {
    /// Adds a batch, which implies all earlier batches of the same leader.
    pub fn add(&mut self, position: Position) {
        if !self.contains(position) {
            self.0.retain(|last| last.run != position.run);
            self.0.insert(self.0.partition_point(|last| last.batch <= position.batch), position);
            self.0.drain(..self.0.len().saturating_sub(MAX_LEADERS));
        }
    }

    /// Adds all batches of another lineage.
    pub fn join(&mut self, other: &Self) {
        other.0.iter().for_each(|position| self.add(*position));
    }

    /// Returns whether the lineage includes this batch. A batch that is older than all retained entries is
    /// assumed to be included.
    pub fn contains(&self, position: Position) -> bool {
        let forgotten = self.0.len() == MAX_LEADERS && self.0.iter().all(|last| position.batch < last.batch);
        forgotten || self.0.iter().any(|last| last.run == position.run && last.batch >= position.batch)
    }

    /// Returns whether `other` ends with a batch that is not part of this history.
    pub fn lacks_last_of(&self, other: &Self) -> bool {
        other.last().is_some_and(|last| !self.contains(last))
    }

    /// Returns true if both lineages have batches of the same leader, and therefore a common history.
    pub fn shares_a_leader_with(&self, other: &Self) -> bool {
        self.0.iter().any(|ours| other.0.iter().any(|theirs| ours.run == theirs.run))
    }

    /// Returns the newest batch.
    pub fn last(&self) -> Option<Position> {
        self.0.last().copied()
    }

    /// Returns the number of the newest batch, or 0 if there is none.
    pub fn highest(&self) -> u64 {
        self.last().map_or(0, |last| last.batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(batch: u64, run: u64) -> Position {
        Position { batch, run: ManagerRun(run) }
    }

    #[test]
    fn reused_batch_number_is_a_different_batch() {
        let mut lineage = Lineage::default();
        [at(3, 1), at(5, 1), at(9, 2)].into_iter().for_each(|position| lineage.add(position));
        for (position, contained) in
            [(at(4, 1), true), (at(6, 1), false), (at(9, 2), true), (at(10, 2), false), (at(1, 3), false)]
        {
            assert_eq!(lineage.contains(position), contained, "{position:?}");
        }
        (10..200).for_each(|batch| lineage.add(at(batch, batch)));
        assert_eq!(
            (lineage.0.len(), lineage.contains(at(4, 1)), lineage.contains(at(150, 1))),
            (MAX_LEADERS, true, false)
        );
    }
}
