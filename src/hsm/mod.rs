//! The coordinator: which request goes to which mover, and when.
//!
//! [`Coordinator`] is a pure state machine. The shell hands it [`Event`]s with the time and carries out the
//! [`Effect`]s it answers with; the simulator does the same with a virtual clock. Nothing here reads a socket, a file or a
//! clock.

pub mod action;
mod admission;
mod bulk_cancel;
mod cancel;
pub mod config;
mod coordinator;
pub mod counters;
mod dispatch;
pub mod effect;
pub mod event;
mod invariants;
mod mdt;
mod movers;
pub mod operator;
mod recent;
mod recovery;
pub mod restore_ahead;
mod startup;
mod table;
mod timers;
pub mod views;

pub use crate::time;
pub use dispatch::bucket;
pub use dispatch::limits;
pub use dispatch::paused_archives as paused;
pub use mdt::lustre_call;
pub use mdt::missing_copies as missing;
pub use mdt::reconcile;
pub use movers::quarantine;
pub use movers::refused;
pub(crate) use table::index;
pub use views::feed;
pub use views::listing;
pub use views::mover_views;
pub use views::overview;
pub use views::reason;

pub use action::{Action, ActionItem, RequestKey};
pub use config::HsmConfig;
pub use coordinator::Coordinator;
pub use counters::Counters;
pub use dispatch::attributes::{Attributes, Wanted};
pub use dispatch::locations::{Located, Location, Sought};
pub use dispatch::no_eligible_mover::Stranded;
pub use effect::{Effect, Effects};
pub use event::{ConnId, Event};
pub use mdt::lustre_call::{FileState, LustreAnswer, LustreCall};
pub use operator::{AskId, CancelReport, OperatorReply, Order};
pub use recovery::SETTLING;
pub use time::{Mono, Now, Wall};
pub use views::top::TopWalk;

/// A running answer to `status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StatusCursor(pub u64);

#[cfg(test)]
mod tests;
