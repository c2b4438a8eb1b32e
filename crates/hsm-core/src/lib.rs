//! The HSM coordinator: decides which request goes to which mover, and when.
//!
//! [`Coordinator`] is a pure state machine. The shell (the daemon's I/O code) passes it [`Event`]s with the
//! current time and carries out the [`Effect`]s that it returns. The simulator does the same with a virtual
//! clock. This crate never reads a socket, a file or a clock.
//!
//! The parts are layered: `table`, then `mdt` and `dispatch` (which contains the movers), then `views`, then
//! `coordinator`. Each part keeps its state and its timers in private fields. The coordinator owns all parts
//! and gives each part access only to the layers below it. The other modules define shared types. Those
//! that clients of the API need are in `coordinatool_hsm_api`.
//!
//! Terms used throughout the crate:
//!
//! - A *mover* is a connected copytool.
//! - A *step* is one call of [`Coordinator::handle`]. Work that is too large for one step is done in
//!   *slices*.
//! - A request's *data* is the string that the user passed with `lfs hsm_* --data`. A *hint* is one
//!   `NAME=VALUE` item in it.
//! - A request's *kind* is restore, remove or archive.
//! - A *class* is a FIFO queue of requests that every scheduling decision treats alike.
//! - A request is *detached* while it is neither queued nor running. This state never outlasts a step.
//! - To *complete* a request at the MDT is to send `HSM_COPY_END`. To *resubmit* it is to create a new
//!   request at the MDT.
//! - A *store record* is a named value that the store (journal or redis) keeps next to the requests.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

pub mod adoption;
pub mod alerts;
pub mod bucket;
mod collections;
pub mod commit;
pub mod config;
mod context;
mod coordinator;
mod dispatch;
pub mod effect;
mod errno;
pub mod event;
pub mod failover;
pub mod forgotten;
mod ids;
mod lookup;
mod mdt;
pub mod operator;
pub mod ops;
mod outcome;
pub mod recalls;
mod released;
pub mod restore_ahead;
mod table;
pub mod views;

pub use config::{HsmConfig, limits};
pub use coordinator::Coordinator;
pub use counters::Counters;
pub use dispatch::movers::{StalledMover, StuckMover, UnresponsiveMover};
pub use dispatch::{NoEligibleMover, NoEligibleMover as Stranded};
pub use effect::{Effect, Effects};
pub use event::{ConnId, Event};
pub use lookup::{Attributes, LocateRequest, Located, Location, WantedAttributes};
pub use mdt::OverdueRestores;
pub use operator::{CancelReport, OperatorCommand, OperatorCommandId, OperatorReply};
pub use views::BlockedByZeroLimit;
pub use views::TopWalk;

pub use crate::views::{feed, listing, mover_views, overview, reason};

/// Counters and gauges of the coordinator.
pub mod counters {
    pub use coordinatool_hsm_api::Counters;
}

/// Released files whose copy is not in the archive.
pub mod missing {
    pub use super::mdt::MissingCopies;
}

/// Archives to which movers cannot write.
pub mod paused {
    pub use coordinatool_hsm_api::views::PausedArchive;
}

/// Quarantine of movers that fail too often.
pub mod quarantine {
    pub use super::config::QuarantineConfig;
}

/// Copytools that are refused because another copytool uses the same id.
pub mod refused {
    pub use super::dispatch::movers::RefusedMover;
}

#[cfg(test)]
mod tests;
