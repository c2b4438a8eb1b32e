//! Decides when a term may dispatch remove requests.
//!
//! A remove that runs twice can delete a copy that was made in between. It could run twice if another term
//! dispatched it and this term's store lacks the assignment. Two rules prevent that:
//!
//! 1. A term dispatches removes only while the witness has recently shown that no higher epoch exists. A
//!    superseded term therefore stops dispatching them within one timeout, even if it keeps its lease on a
//!    second redis master.
//! 2. After locking its own epoch, a term waits until the other term has stopped and the leases of that
//!    term's movers have expired. Those movers have then either claimed their requests or stopped them.
//!
//! The wait is skipped if the predecessor was allowed to dispatch removes a moment ago and redis has lost
//! nothing since: no third term can have completed its own wait in between.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::failover::Epoch;

/// The safety margin that is added to a mover's lease. The coordinator adds the same margin.
const MOVER_LEASE_MARGIN: Duration = Duration::from_secs(1);

/// The durations that decide when a term may dispatch removes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Timing {
    /// How long a witness check is valid after it was sent.
    pub validity: Duration,
    /// The longest time for which an older term can continue after this term has locked its epoch in the
    /// witness file.
    pub timeout: Duration,
    pub mover_lease: Duration,
}

/// The state that decides whether one term may dispatch removes.
#[derive(Debug, Clone, Default)]
pub(super) struct RemovePermit {
    /// When this term or its predecessor last knew that no other term existed.
    last_exclusive: Option<Mono>,
    /// The epoch of the predecessor from which this permit was inherited. The first witness check uses it to
    /// detect a term between the predecessor and this term, and then clears it.
    inherited_from: Option<Epoch>,
    /// The earliest time for removes under rule 2 of the module's documentation: the movers of other terms
    /// have stopped by then.
    not_before: Mono,
    /// When the result of the last witness check expires. Removes stop then (rule 1 of the module's
    /// documentation).
    valid_until: Mono,
}

impl RemovePermit {
    /// Creates a permit that is inherited from the term with `epoch`. That term was still allowed to dispatch
    /// removes at the time `at`.
    pub(crate) fn inherited(epoch: Epoch, at: Mono) -> Self {
        Self { last_exclusive: Some(at), inherited_from: Some(epoch), ..Self::default() }
    }

    /// Records a witness check that was sent at `sent` and found no epoch above this term's. `highest_other`
    /// is the epoch of the newest other term that the check found.
    pub(crate) fn record_witness_check(
        &mut self,
        now: Mono,
        sent: Mono,
        highest_other: Option<Epoch>,
        timing: Timing,
    ) {
        let unknown_term = self.inherited_from.take().is_some_and(|known| highest_other > Some(known));
        let continuous = self.last_exclusive.is_some_and(|at| now.since(at) < timing.mover_lease);
        if unknown_term || !continuous {
            self.restart_wait(now, timing);
        }
        self.last_exclusive = Some(sent);
        self.valid_until = sent + timing.validity;
    }

    /// Starts the wait until the movers of other terms have stopped (rule 2 of the module's documentation).
    pub(crate) fn restart_wait(&mut self, now: Mono, timing: Timing) {
        self.not_before = now + timing.timeout + timing.mover_lease + MOVER_LEASE_MARGIN;
    }

    pub(crate) fn allows(&self, now: Mono) -> bool {
        self.not_before <= now && now < self.valid_until
    }

    /// Returns the next time at which [`Self::allows`] can change without an event.
    pub(crate) fn next_change(&self, now: Mono) -> Option<Mono> {
        [self.not_before, self.valid_until].into_iter().filter(|at| *at > now).min()
    }
}
