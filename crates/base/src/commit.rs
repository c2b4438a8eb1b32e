//! Holds effects back until their commit is durable, so that no peer sees a change that a crash could undo.
//!
//! There is no I/O and no clock here, so the daemons and the simulators run the same code. `coordinatool_hsm_core::commit` and
//! `coordinatool_ha_core::engine::CommitGate` decide which effect waits for which commit.

use std::collections::VecDeque;

/// Numbers commits from 1 on, and holds things back until their commit is durable. Commit 0 always is.
#[derive(Debug)]
pub struct Gate<T> {
    last: u64,
    durable: u64,
    held: VecDeque<(u64, T)>,
}

/// An effect that does not always wait in the gate itself: it can wait in the outbox of one of the peers `P`.
pub trait Route<P>: Sized {
    /// What is returned if the effect's peer has disconnected.
    type Undelivered;

    /// Implements [`Gate::route`].
    fn route(
        self,
        gate: &mut Gate<Self>,
        commit: u64,
        fsname: &str,
        peers: &mut P,
    ) -> Option<Self::Undelivered>;
}

impl<T> Default for Gate<T> {
    fn default() -> Self {
        Self { last: 0, durable: 0, held: VecDeque::new() }
    }
}

impl<T> Gate<T> {
    /// The number of a commit that goes to the store now.
    pub fn begin(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// The store has dealt with every commit up to this one.
    pub fn stored(&mut self, upto: u64) {
        self.durable = self.durable.max(upto);
    }

    /// The last commit that was begun.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// The last commit that the store has dealt with.
    pub fn durable(&self) -> u64 {
        self.durable
    }

    /// Whether the store owes no answer.
    pub fn all_stored(&self) -> bool {
        self.durable == self.last
    }

    /// Keeps something until `commit` is durable and all that was held before it is released.
    pub fn hold(&mut self, commit: u64, item: T) {
        self.held.push_back((commit, item));
    }

    /// Queues an effect until `commit` is durable. `commit` is 0 if the step that caused the effect stored nothing.
    #[must_use = "the coordinator has to release the state of an undelivered effect"]
    #[inline]
    pub fn route<P>(&mut self, commit: u64, effect: T, fsname: &str, peers: &mut P) -> Option<T::Undelivered>
    where
        T: Route<P>,
    {
        effect.route(self, commit, fsname, peers)
    }

    /// How many things are held.
    pub fn held(&self) -> usize {
        self.held.len()
    }

    /// The next thing whose commit is durable, if the caller is `ready` for it.
    pub fn release(&mut self, ready: impl FnOnce(&T) -> bool) -> Option<T> {
        self.held.front().filter(|(commit, item)| *commit <= self.durable && ready(item))?;
        self.held.pop_front().map(|(_, item)| item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_overtakes_what_waits() {
        let mut gate = Gate::default();
        let commit = gate.begin();
        gate.hold(commit, 'a');
        gate.hold(0, 'b');
        assert_eq!(gate.release(|_| true), None);
        gate.stored(commit);
        assert_eq!(gate.release(|item| *item == 'b'), None);
        assert_eq!(std::iter::from_fn(|| gate.release(|_| true)).collect::<String>(), "ab");
    }
}
