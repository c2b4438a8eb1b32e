//! Finds the movers whose ARCHIVEs or REMOVEs hang although the mover responds, as on a hard NFS mount.
//!
//! Keepalives stop the MDT from timing these requests out. They can fill its `max_requests`, and then no restore
//! reaches the daemon. Copytools report their progress only to the MDT, so the daemon watches for completions.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Action, Kind};

use super::MoversView;

/// A mover that runs requests of one kind, but has ended none for the MDT's `active_request_timeout`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StuckMover {
    pub id: String,
    pub action: Action,
    pub running: u32,
    pub timeout: Duration,
}

impl MoversView<'_> {
    /// Restores have an alert of their own, and so do unresponsive movers.
    pub(crate) fn stuck_movers(&self, now: Mono, timeout: Duration) -> Vec<StuckMover> {
        let mut stuck = Vec::new();
        for entry in self.connected.values().map(|&mover| self.movers.at(mover)) {
            for kind in [Kind::Archive, Kind::Remove] {
                let running = entry.running[kind.array_index()];
                let is_overdue = now.since(entry.last_progress[kind.array_index()]) > timeout;
                if running > 0 && is_overdue && entry.is_responsive() && !timeout.is_zero() {
                    stuck.push(StuckMover {
                        id: entry.id.to_string(),
                        action: kind.action(),
                        running,
                        timeout,
                    });
                }
            }
        }
        stuck
    }
}
