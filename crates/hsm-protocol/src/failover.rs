//! The types of HSM failover that movers, the election and the redis store share.

use std::fmt;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Identifies one term of an active daemon. A later term has a higher epoch.
///
/// An epoch is at least the time at which its term began, in microseconds since 1970. It therefore keeps
/// increasing when redis has lost the previous epoch, and JSON readers that use doubles represent it exactly.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema,
)]
#[serde(transparent)]
pub struct Epoch(pub u64);

impl Epoch {
    /// The highest number that a double represents exactly.
    const MAX: u64 = 1 << 53;
    /// The highest epoch that a daemon accepts from a mover. As a time, this epoch is in the year 2112.
    /// Without this limit, one faulty mover could use up all epochs.
    pub const MAX_FROM_MOVER: Self = Self(Self::MAX / 2);

    /// Returns `None` for a number that no daemon uses as an epoch.
    pub fn checked(number: u64) -> Option<Self> {
        (1..=Self::MAX).contains(&number).then_some(Self(number))
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The term of the daemon that answered a mover's `ehlo`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leadership {
    pub epoch: Epoch,
    /// A standby takes over when the daemon has not responded for this long. The mover waits no longer than
    /// that for a reply.
    pub timeout: Duration,
}

/// One round trip between a daemon's election and redis. The records are JSON that only the election reads.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Exchange {
    /// The daemon's name and its new member record, if the record is due for an update.
    pub member: Option<(String, String)>,
    /// The names of member records to delete.
    pub forget: Vec<String>,
    pub swap: Option<Swap>,
}

/// Replaces the lease record, but only if the current lease record is `expected` and the redis process is
/// `process`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Swap {
    /// See [`Observation::process`].
    pub process: String,
    /// The lease record that redis must currently have. `None` means that redis must have no lease record.
    pub expected: Option<String>,
    pub new: String,
}

/// The state of redis after an [`Exchange`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Observation {
    /// Identifies the redis master. It changes at every restart and promotion, which are the events that can
    /// lose confirmed writes.
    pub process: String,
    /// Whether the exchange's [`Swap`] was executed.
    pub swapped: bool,
    pub lease: Option<String>,
    /// The name and the member record of each daemon.
    pub members: Vec<(String, String)>,
    /// The generation of the last daemon that wrote to the queue, or 0. With failover, a daemon's generation
    /// equals its epoch.
    pub generation: u64,
}
