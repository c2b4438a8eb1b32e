//! Several managers over etcd: one leads by a lease, the others keep copies of its state and take over.
//!
//! A process begins as a [`Standby`], becomes the [`Leader`] at most once, and begins anew with another run id when that is
//! over. Each has one request to etcd open at a time. Whether a resource may be started rests on seals and proofs, as with
//! one manager: a lease that ends early or late costs time, never safety. `docs/ha-managers.md` lists the keys.

pub mod etcd;
pub mod gateway;
mod keys;
mod leader;
mod lease;
mod restore;
mod standby;

pub use keys::Member;
pub use leader::Leader;
pub use lease::resign;
pub use restore::restore;
pub use standby::{LocalCopy, Standby};

use super::engine::Effect;

/// What follows from an answer of etcd. Each is dealt with before the next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// The local copy is this from now on, durably.
    ReplaceCopy(Vec<u8>),
    /// This is appended to the local copy, durably.
    ExtendCopy(Vec<u8>),
    /// This manager leads. What etcd holds, in the form of the state's file; empty if it holds nothing.
    Elected(Vec<u8>),
    /// An effect that has waited for a confirmation of the lead.
    Confirmed(Effect),
    /// All commits up to this one are durable.
    Stored(u64),
    /// Nothing can be stored for now: why.
    Failing(String),
    /// This manager leads no more: why.
    Deposed(&'static str),
}
