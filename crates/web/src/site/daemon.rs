//! The state and metrics of a file system's HSM daemon.

use std::sync::Arc;

use coordinatool_hsm_core::ops::{DeadLetter, Mover, Status};

use super::ConnectionState;
use crate::metrics::ObjectKind;

#[derive(Debug, Clone, Default)]
pub(crate) struct Daemon {
    pub connection: ConnectionState,
    /// The latest status received.
    pub status: Option<Arc<Status>>,
    /// The failed requests, oldest first.
    pub failed: Arc<[DeadLetter]>,
}

impl Daemon {
    /// Returns the state after a failed poll, which keeps the last known data.
    pub(crate) fn lost(&self, error: String) -> Self {
        Self { connection: ConnectionState::Lost(error), ..self.clone() }
    }
}

/// Returns the metric values of [`ObjectKind::Hsm`]. Rates are computed against the earlier status `before`.
pub(crate) fn values(status: &Status, before: Option<&Status>) -> Vec<f32> {
    let before = before.filter(|before| before.started == status.started && before.now < status.now);
    let rate = |grown: u64| Some(grown as f64 * 1e9 / status.now.abs_diff(before?.now) as f64);
    let bytes = |mover: &Mover| mover.bytes.iter().map(|count| count.bytes).sum::<u64>();
    // Compute the difference per mover, because the total drops when the daemon forgets a mover.
    let moved = |mover: &Mover| {
        bytes(mover).checked_sub(before?.movers.iter().find(|known| known.id == mover.id).map_or(0, bytes))
    };
    ObjectKind::Hsm.values(|name| match name {
        "hsm_waiting" => Some(status.queued.sum() as f64),
        "hsm_running" => Some(status.running.sum() as f64),
        "hsm_ended" => rate(status.done.sum().checked_sub(before?.done.sum())?),
        // The daemon reports sizes only with `count_bytes on`.
        "hsm_bytes" if status.movers.iter().all(|mover| mover.bytes.is_empty()) => None,
        "hsm_bytes" => rate(status.movers.iter().filter_map(moved).sum()),
        "hsm_oldest" => Some(oldest(status).unwrap_or(0) as f64),
        _ => Some(status.dead_letters as f64),
    })
}

/// Returns the age of the oldest queued request in seconds.
pub(crate) fn oldest(status: &Status) -> Option<u64> {
    status.top.classes.iter().filter_map(|class| class.load.oldest_ms).max().map(|age| age / 1000)
}
