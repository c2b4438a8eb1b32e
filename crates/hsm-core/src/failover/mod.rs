//! Elects the active daemon among the daemons that share a redis store (`failover on`).
//!
//! [`Election`] is a pure state machine. A *term* is one daemon's time as the active daemon, and has an
//! [`Epoch`]. Three mechanisms work together:
//!
//! - **The lease** is a record in redis that the active daemon rewrites several times per timeout. A standby
//!   takes over when the record has not changed for a whole timeout on its own monotonic clock. The active
//!   daemon stops earlier: less than one timeout after it sent its last confirmed renewal.
//! - **Epochs** order the terms. Redis can lose writes and can have two masters, so two daemons can both hold
//!   a lease. A daemon ends its term as soon as a mover or Lustre reports a higher epoch.
//! - **The witness** is a file in Lustre on which each term locks the byte at its epoch. Daemons that reach
//!   different redis masters see each other there. Remove requests depend on it (`removes.rs`), because a
//!   remove that runs twice can destroy data.

mod election;
mod lease;
mod members;
pub mod records;
mod removes;
#[cfg(test)]
mod tests;
mod view;

use std::time::Duration;

use coordinatool_base::time::Mono;
pub use coordinatool_hsm_protocol::failover::Epoch;
use coordinatool_hsm_protocol::failover::{Exchange, Observation};

pub use self::election::Election;
use self::records::Identity;
pub use self::view::{Active, SwitchoverError};

/// The default of `failover_timeout_ms`.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3);

/// The settings of one daemon's election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// The daemon's name, which is unique among its peers.
    pub name: String,
    /// A random id of this process.
    pub run: u64,
    pub identity: Identity,
    /// `failover_timeout_ms`.
    pub timeout: Duration,
    /// How long a mover may keep working without a reply from its daemon (`lease_ms`).
    pub mover_lease: Duration,
    /// Whether the mount supports the file locks with which daemons see each other's epochs. They need the
    /// mount option `flock`.
    pub has_epoch_locks: bool,
}

impl Config {
    /// How long a term lasts after a renewal was sent. The remaining tenth of the timeout allows for clocks
    /// that run at different rates.
    fn validity(&self) -> Duration {
        self.timeout * 9 / 10
    }

    /// The interval between two renewals, member updates or witness checks.
    fn write_interval(&self) -> Duration {
        self.timeout / 6
    }

    /// The interval at which a standby reads the lease. It bounds the delay of a switchover.
    fn poll_interval(&self) -> Duration {
        (self.timeout / 60).min(Duration::from_millis(50))
    }
}

/// An input of the election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The time returned by [`Election::next_deadline`] has arrived. A tick is harmless at any other time.
    Tick,
    /// The result of [`Effect::Exchange`].
    Exchanged(Result<Observation, String>),
    /// The result of [`Effect::CheckWitness`]: the highest epoch that another daemon has locked.
    Witnessed(Result<Option<Epoch>, String>),
    /// A mover has seen this epoch.
    MoverReported(Epoch),
    /// The term has recovered the queue and is serving.
    Serving {
        /// Whether the store reported that it may lack assignments.
        may_lack_assignments: bool,
    },
    /// The shell has finished the term, either after [`Effect::Interrupt`] or because the shell itself has
    /// decided to stop.
    Finished(Finish),
    /// The configuration was reloaded, and `lease_ms` has this value.
    MoverLease(Duration),
    /// The process is about to exit, and has finished its term if it had one. [`Election::has_left`] becomes
    /// true once the peers have been informed.
    Leave,
}

/// How a term has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finish {
    /// The daemon has deregistered from Lustre and stored all requests. The lease is released.
    Clean {
        /// The standby that should take over, or `None` for any standby.
        successor: Option<String>,
    },
    /// The lease was lost, or the store could not keep redis up to date. The daemon has saved its requests on
    /// its own disk, and takes the lease again unless another daemon has taken it.
    Interrupted,
    /// The term could not start, because redis did not accept the queue. The string gives the reason. As
    /// after `Interrupted`, the lease is not released: only this daemon's disk has all requests.
    NotStored(String),
    /// The term could not start, for this reason. The lease is released, so that a standby can try.
    Failed(String),
}

/// An output of the election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Perform this exchange with the redis master. [`Event::Exchanged`] must follow.
    Exchange(Exchange),
    /// Lock the given epoch, if any, in the witness file, and then look for the locks of other daemons.
    /// [`Event::Witnessed`] must follow.
    CheckWitness(Option<Epoch>),
    /// Start a term. [`Event::Finished`] must follow eventually.
    Lead(Term),
    /// The term may now send messages until this time.
    Extend(Mono),
    /// The term may now dispatch remove requests (`true`), or must hold them. It starts by holding them.
    AllowRemoves(bool),
    /// The term must stop immediately.
    Interrupt(Interruption),
    /// The term should finish cleanly in favor of this standby, because only the standby reaches Lustre.
    HandOver(String),
}

/// A term that has just begun.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Term {
    pub epoch: Epoch,
    /// No message may be sent after this time, unless [`Effect::Extend`] moves it.
    pub valid_until: Mono,
    /// The redis master that granted the lease, as in [`Observation::process`]. The term must store its queue
    /// in that same redis process.
    pub redis_process: String,
    /// Whether redis is known to have every assignment that a mover has received.
    pub intact: bool,
    /// The daemons whose terms have ended without a handover. The MDTs may have requests for them that the
    /// store lacks, and may still be sending more.
    pub predecessors: Vec<Predecessor>,
}

/// The daemon of an earlier term.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Predecessor {
    pub name: String,
    /// The UUID of the predecessor's Lustre client mount.
    pub lustre_client: Option<String>,
    /// One of the addresses on which the predecessor was listening, as `HOST:PORT`.
    pub address: Option<String>,
}

/// Why a term must stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Interruption {
    #[error("the lease in redis could not be renewed within failover_timeout_ms")]
    Expired,
    #[error("the lease in redis was deleted or taken by another daemon")]
    LeaseLost,
    #[error("redis has restarted or has a new master, so it may have lost writes")]
    RedisChanged,
    #[error("another daemon has become active with the higher epoch {0}")]
    Superseded(Epoch),
}
