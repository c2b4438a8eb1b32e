//! Leader election through etcd. One manager leads and holds a lease. The others keep a copy of its state and
//! can take over.
//!
//! A process starts as a [`Standby`] and becomes the [`Leader`] at most once. After losing leadership it
//! starts again with a new run id. Each manager has at most one etcd request in flight. As with a single
//! manager, only registered epochs and proofs decide whether a resource may start, so a lease that expires
//! early or late costs time but never safety. `docs/internals/ha-core.md` lists the keys.

pub mod authentication;
pub mod etcd;
pub mod gateway;
mod keys;
mod leader;
mod lease;
pub mod readiness;
mod restore;
mod standby;
mod standby_monitor;

pub use keys::Member;
pub use leader::Leader;
pub use lease::resign;
pub use restore::restore;
pub use standby::{LocalCopy, Standby};
pub use standby_monitor::StandbyMonitor;

use super::engine::Effect;

/// An action that results from an etcd response. The caller must complete each one before the next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Durably replace the local copy of the state with these bytes.
    ReplaceCopy(Vec<u8>),
    /// Durably append these bytes to the local copy of the state.
    ExtendCopy(Vec<u8>),
    /// This manager is now the leader. The bytes are the state from etcd, in the format of the state file.
    /// They are empty if etcd has no state.
    Elected(Vec<u8>),
    /// An effect that was held until etcd confirmed the leadership, and can now be executed.
    Confirmed(Effect),
    /// All commits up to this one are durable.
    Stored(u64),
    /// The state cannot be stored at present, for this reason.
    Failing(String),
    /// This manager is no longer the leader, for this reason.
    Deposed(&'static str),
}
