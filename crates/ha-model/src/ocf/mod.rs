//! The pure parts of the OCF resource agent API: exit codes, metadata and environment variables.

pub mod environment;
pub mod metadata;
pub mod outcome;

pub use outcome::{Monitored, Outcome, Recovery};
