//! Delays the effects of a state change, such as messages, until the commit that stores the change is
//! durable. No peer can then see a change that a crash could undo.
//!
//! There is no I/O and no clock here, so the daemons and the simulators run the same code.
//! `coordinatool_hsm_core::commit` and `coordinatool_ha_core::engine::CommitGate` decide which effect waits
//! for which commit.

use std::collections::VecDeque;

/// Numbers commits, starting at 1, and holds items back until their commit is durable. Commit 0 is always
/// durable.
#[derive(Debug)]
pub struct Gate<T> {
    last: u64,
    durable: u64,
    held: VecDeque<(u64, T)>,
}

/// An effect, such as a message, for one of the peers `P`. It is queued either in the [`Gate`], to wait for
/// its commit, or directly in the peer's outgoing queue.
pub trait Route<P>: Sized {
    /// The value that is returned if the effect's peer has disconnected.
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
    /// Allocates the number of a commit that is about to be sent to the store.
    pub fn begin(&mut self) -> u64 {
        self.last += 1;
        self.last
    }

    /// Records that the store has completed all commits up to and including `upto`.
    pub fn stored(&mut self, upto: u64) {
        self.durable = self.durable.max(upto);
    }

    /// Returns the number of the most recently started commit.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// Returns the number of the last commit that the store has completed.
    pub fn durable(&self) -> u64 {
        self.durable
    }

    /// Returns whether the store has completed every started commit.
    pub fn all_stored(&self) -> bool {
        self.durable == self.last
    }

    /// Holds `item` until `commit` is durable and all earlier items have been released.
    pub fn hold(&mut self, commit: u64, item: T) {
        self.held.push_back((commit, item));
    }

    /// Queues an effect until `commit` is durable. `commit` is 0 if the state change that caused the effect
    /// had nothing to store.
    #[must_use = "the coordinator has to release the state of an undelivered effect"]
    #[inline]
    pub fn route<P>(&mut self, commit: u64, effect: T, fsname: &str, peers: &mut P) -> Option<T::Undelivered>
    where
        T: Route<P>,
    {
        effect.route(self, commit, fsname, peers)
    }

    /// Returns the number of held items.
    pub fn held(&self) -> usize {
        self.held.len()
    }

    /// Removes and returns the oldest item if its commit is durable and `ready` accepts it.
    pub fn release(&mut self, ready: impl FnOnce(&T) -> bool) -> Option<T> {
        let (commit, oldest) = self.held.front()?;
        if *commit > self.durable || !ready(oldest) {
            return None;
        }
        self.held.pop_front().map(|(_, item)| item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_released_in_order() {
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
