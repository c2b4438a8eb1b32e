//! The I/O of HSM failover: the election's threads, and the work of a standby.
//!
//! `coordinatool_hsm_core::failover` makes the decisions, and `daemon/failover.rs` starts and finishes the
//! terms.

pub(crate) mod elector;
pub(crate) mod evict;
pub(crate) mod forward;
pub(crate) mod identity;

use std::time::Duration;

use coordinatool_config::defaults;
use coordinatool_hsm_core::failover::{Active, SwitchoverError};
use coordinatool_hsm_core::ops::{DaemonRole, Failover};
use tokio::sync::{mpsc, oneshot, watch};

/// The failover keys of the configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// `failover`.
    pub enabled: bool,
    /// `failover_timeout_ms`.
    pub timeout: Duration,
    /// `failover_evict_command`, split into words. Empty if there is none.
    pub evict_command: Vec<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            enabled: defaults::failover(),
            timeout: defaults::failover_timeout_ms(),
            evict_command: Vec::new(),
        }
    }
}

/// The election's current state, for other tasks and threads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct View {
    pub status: Failover,
    /// The active daemon, if it is another one.
    pub other_active: Option<Active>,
}

impl View {
    /// Returns whether this daemon is active and has recovered the queue.
    pub fn serves_here(&self) -> bool {
        self.status.role == DaemonRole::Active && self.status.serving
    }
}

/// An operator's command to hand over to a standby.
#[derive(Debug)]
pub(crate) struct SwitchoverRequest {
    /// The operator, for the log.
    pub who: String,
    pub to: Option<String>,
    /// Receives the name of the chosen standby. If this daemon is not active, it drops `reply` without
    /// sending.
    pub reply: oneshot::Sender<Result<String, SwitchoverError>>,
}

/// The API's access to the election.
#[derive(Debug, Clone)]
pub struct Handle {
    pub(crate) view: watch::Receiver<View>,
    pub(crate) switchovers: mpsc::Sender<SwitchoverRequest>,
}
