//! Which batches of records a state is the sum of. Numbers alone do not tell: etcd that went back gives them out again.

use serde::{Deserialize, Serialize};

use crate::ids::ManagerRun;

/// How many leaders are remembered.
const KEPT: usize = 128;

/// A batch of records in etcd.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Position {
    /// Its number, from 1.
    pub batch: u64,
    /// Who wrote it.
    pub run: ManagerRun,
}

/// The last batch of each leader, by their numbers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Lineage(Vec<Position>);

impl Lineage {
    /// Adds a batch, and with it all that its leader wrote before.
    pub fn add(&mut self, position: Position) {
        if !self.contains(position) {
            self.0.retain(|last| last.run != position.run);
            self.0.insert(self.0.partition_point(|last| last.batch <= position.batch), position);
            self.0.drain(..self.0.len().saturating_sub(KEPT));
        }
    }

    /// Adds all of another.
    pub fn join(&mut self, other: &Self) {
        other.0.iter().for_each(|position| self.add(*position));
    }

    /// Whether it has this batch, or one that is too old to be remembered.
    pub fn contains(&self, position: Position) -> bool {
        let forgotten = self.0.len() == KEPT && self.0.iter().all(|last| position.batch < last.batch);
        forgotten || self.0.iter().any(|last| last.run == position.run && last.batch >= position.batch)
    }

    /// The newest batch.
    pub fn last(&self) -> Option<Position> {
        self.0.last().copied()
    }

    /// Its number, 0 if there is none.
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
    fn a_number_that_was_given_out_again_is_another_batch() {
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
            (KEPT, true, false)
        );
    }
}
