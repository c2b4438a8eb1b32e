//! Movers: their sessions, leases and absence, and what they may be given.

mod absence;
mod done;
pub(super) mod error_window;
pub(super) mod policy;
mod policy_records;
pub mod quarantine;
pub mod refused;
pub(super) mod registry;
pub(super) mod sessions;
