//! The global state of the coordinator, for status and metrics.

use coordinatool_hsm_protocol::message::Lock;

/// The global state of the coordinator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Overview {
    /// The wall clock, in nanoseconds since the epoch.
    pub now: i64,
    /// Whether dispatch is locked.
    pub lock: Lock,
    /// The store is full.
    pub store_full: bool,
    /// How many times a configuration has been loaded.
    pub configurations: u32,
}
