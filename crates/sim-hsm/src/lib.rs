//! The simulators of the HSM coordinator: one with a single daemon, and one with failover between daemons.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

pub mod failover;
pub mod hsm;
mod listing;
mod model_file;
mod stale_pipe;
