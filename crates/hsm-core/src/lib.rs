//! The coordinator: which request goes to which mover, and when.
//!
//! [`Coordinator`] is a pure state machine. The shell hands it [`Event`]s with the time and carries out the
//! [`Effect`]s it answers with; the simulator does the same with a virtual clock. Nothing here reads a socket, a file or a
//! clock.
//!
//! Its parts are layered: `table`, then `mdt` and `dispatch` (which contains the movers), then `views`, then `coordinator`.
//! Each part keeps its state and its timers in private fields. Only the coordinator owns the parts, and it lends a part
//! nothing but lower layers. The other modules define types that all parts share.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool` has the
//! stable names.

pub mod bucket;
mod collections;
pub mod commit;
pub mod config;
mod context;
mod coordinator;
pub mod counters;
mod dispatch;
pub mod effect;
pub mod event;
mod ids;
mod lookup;
mod mdt;
pub mod operator;
pub mod ops;
mod outcome;
pub mod restore_ahead;
mod selection;
mod table;
pub mod views;

pub use config::{HsmConfig, limits};
pub use coordinator::Coordinator;
pub use counters::Counters;
pub use dispatch::{NoEligibleMover, NoEligibleMover as Stranded};
pub use effect::{Effect, Effects};
pub use event::{ConnId, Event};
pub use lookup::{Attributes, Located, Location, Sought, Wanted};
pub use operator::{AskId, CancelReport, OperatorReply, Order};
pub use views::TopWalk;

pub use crate::views::{feed, listing, mover_views, overview, reason};

/// Released files whose copy is not in the archive.
pub mod missing {
    pub use super::mdt::MissingCopies;
}

/// Archives to which movers cannot write.
pub mod paused {
    pub use super::dispatch::movers::PausedArchive;
}

/// Movers that fail too often.
pub mod quarantine {
    pub use super::config::QuarantineConfig;
}

/// Copytools that are refused since another one has their id.
pub mod refused {
    pub use super::dispatch::movers::RefusedMover;
}

#[cfg(test)]
mod tests;
