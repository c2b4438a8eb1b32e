//! The coordinator: which request goes to which mover, and when.
//!
//! [`Coordinator`] is a pure state machine. The shell hands it [`Event`]s with the time and carries out the
//! [`Effect`]s it answers with; the simulator does the same with a virtual clock. Nothing here reads a socket, a file or a
//! clock.
//!
//! Its parts stand on each other in one order, and each keeps its state to itself: `table`; `movers` and `mdt`; `dispatch`;
//! `views`; `coordinator`. The files beside them are the words that all of them share. `docs/development.md` says more.

pub mod action;
pub mod bucket;
mod collections;
pub mod config;
mod context;
mod coordinator;
pub mod counters;
mod dispatch;
pub mod effect;
mod errno;
pub mod event;
mod lookup;
pub mod lustre_call;
mod mdt;
pub mod message;
mod movers;
pub mod operator;
mod outcome;
pub mod reconcile;
pub mod restore_ahead;
mod selection;
pub mod store_op;
mod table;
mod timers;
pub mod views;

pub use crate::time;
pub(crate) use collections::index;
pub use config::limits;
pub use views::{feed, listing, mover_views, overview, reason};

pub use action::{Action, ActionItem, RequestKey};
pub use config::HsmConfig;
pub use coordinator::{Coordinator, SETTLING};
pub use counters::Counters;
pub use dispatch::{NoEligibleMover, NoEligibleMover as Stranded};
pub use effect::{Effect, Effects, StatusCursor};
pub use event::{ConnId, Event};
pub use lookup::{Attributes, Located, Location, Sought, Wanted};
pub use lustre_call::{FileState, LustreAnswer, LustreCall};
pub use operator::{AskId, CancelReport, OperatorReply, Order};
pub use time::{Mono, Now, Wall};
pub use views::TopWalk;

/// Released files whose copy is not in the archive.
pub mod missing {
    pub use super::mdt::MissingCopies;
}

/// Archives to which movers cannot write.
pub mod paused {
    pub use super::movers::PausedArchive;
}

/// Movers that fail too often.
pub mod quarantine {
    pub use super::config::QuarantineConfig;
}

/// Copytools that are refused since another one has their id.
pub mod refused {
    pub use super::movers::RefusedMover;
}

#[cfg(test)]
mod tests;
