//! The state as a whole, for status and metrics.

use coordinatool_hsm_protocol::message::Lock;

/// The state as a whole.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Overview {
    /// The wall clock, in nanoseconds since the epoch.
    pub now: i64,
    /// Whether work is handed out.
    pub lock: Lock,
    /// The store takes no more.
    pub store_full: bool,
    /// How often a configuration was loaded.
    pub configurations: u32,
}
