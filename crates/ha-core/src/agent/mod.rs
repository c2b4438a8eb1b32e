//! The agent on a server, as a pure state machine: epoch registrations, operations, intents and
//! heartbeats.
//!
//! The agent only decides whether to accept an operation. It makes three checks at the moment when it
//! *executes* the operation, not only on arrival:
//!
//! 1. The operation's epoch is the registered epoch.
//! 2. The operation came from the connection that registered most recently.
//! 3. For a start, the heartbeat that the request refers to is recent.
//!
//! A request that was delayed in the socket of a dead or paused manager therefore has no effect.

pub mod event;
mod machine;
mod operations;
mod sessions;
mod shutdown;
#[cfg(test)]
mod tests;

pub use event::{Effect, Effects, Event, Identity, Intent, IntentRecord};
pub use machine::Agent;
