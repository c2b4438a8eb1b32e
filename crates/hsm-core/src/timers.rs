//! What the coordinator wakes up for. Timers that are due at the same time come in this order.
//!
//! That order goes to and fro between the parts, so it is one list for all. The coordinator hands each timer to the `due` of its part.

/// What is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timer {
    /// Work that was cut into slices goes on.
    Slice,
    /// A mover has been away for too long.
    Grace(u32),
    /// A peer whose id is taken by another has waited long enough (index of hosts).
    Probe(u32),
    /// A slot of a mover is to be looked at.
    Slot(u32, u32),
    /// Requests recovered without a mover are let go.
    Settle,
    /// Progress reports and the removal of old reporting files.
    Report,
    /// An end that the MDT could not take is tried again.
    PendingEnd,
    /// The MDT is asked again about requests that wait for its word.
    Checks,
    /// An MDT is asked to take restores again that were bound to a mover.
    Bound,
    /// Requests are kept alive.
    KeepAlive,
    /// Requests that the MDT may have forgotten are looked at.
    LostRequest,
    /// Work that no mover can take is looked for.
    NoEligibleMover,
    /// The MDT is asked again for requests that failed.
    Retry,
    /// A mover's allowance changes by time.
    Policy,
    /// Limits of hints and users are looked at.
    Limits,
    /// Archives that took nothing are tried again.
    Archives,
    /// A tape has gathered requests, or was with its mover, for long enough.
    Tape(u32),
    /// Requests have waited to be located for long enough.
    Locations,
}
