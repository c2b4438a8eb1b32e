//! The state of the copytool registration and of the guard against a second daemon, as `ctool hsm status`
//! reports it.

use std::collections::BTreeSet;
use std::time::Instant;

use super::guard::Claim;

/// Written by the threads that access Lustre, and read by the API.
#[derive(Debug, Clone, Default)]
pub struct Health {
    /// Set while the daemon is not registered with the MDTs.
    pub unregistered: Option<Unregistered>,
    /// When the latest successful registration began.
    pub registered_at: Option<Instant>,
    /// Indexes of the file system's MDTs. Empty until all of them have responded once.
    pub mdts: BTreeSet<u32>,
    /// The claims that this daemon deleted when it started. They belong to daemons that exited without ending
    /// their registration.
    pub predecessors: Vec<Claim>,
    /// Indexes of the MDTs whose HSM coordinator is stopped.
    pub stopped_mdts: Vec<u32>,
    /// Set to the cause if the guard cannot currently detect a second daemon.
    pub guard_error: Option<String>,
    /// The latest daemon that was refused because this one is running, and when.
    pub refused_daemon: Option<(Claim, Instant)>,
}

/// A period without a registration.
#[derive(Debug, Clone)]
pub struct Unregistered {
    /// When the registration was lost.
    pub since: Instant,
    /// The latest error. `None` while the first attempt is still waiting for an MDT.
    pub error: Option<String>,
}

impl Health {
    /// Starts a period without a registration, or updates the error of the current one.
    pub(super) fn note_unregistered(&mut self, error: Option<String>) {
        let period = self.unregistered.get_or_insert(Unregistered { since: Instant::now(), error: None });
        if error.is_some() {
            period.error = error;
        }
    }
}
