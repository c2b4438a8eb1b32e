//! The state and metrics of a file system's HSM daemon.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinatool_hsm_api::{ApiStatus, DeadLetter, FidText, Mover};
use serde::{Deserialize, Serialize};

use super::ConnectionState;
use crate::metrics::ObjectKind;
use crate::time::seconds;

/// The file of an HSM request. The same FID can exist in several file systems.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct HsmFile {
    pub file_system: String,
    pub fid: FidText,
}

impl HsmFile {
    pub(crate) fn new(file_system: &str, fid: FidText) -> Self {
        Self { file_system: file_system.to_owned(), fid }
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Daemon {
    pub connection: ConnectionState,
    /// The latest status received.
    pub status: Option<Arc<ApiStatus>>,
    /// The failed requests, oldest first.
    pub failed: Arc<[DeadLetter]>,
    /// Since when each mover has been disconnected, by the daemon's clock. The daemon itself forgets a mover after
    /// `client_grace_ms`.
    pub absent_movers: BTreeMap<String, u64>,
    /// Since when the daemon has listed no mover at all.
    pub without_movers_since: Option<u64>,
}

impl Daemon {
    /// Returns the state after a successful poll.
    pub(crate) fn responding(&self, status: Arc<ApiStatus>, failed: Arc<[DeadLetter]>) -> Self {
        // A mover that was drained first has left on purpose.
        let is_expected = |mover: &&Mover| mover.is_mover && !mover.anonymous && !mover.drained;

        // A new daemon does not list the movers that have not connected to it yet.
        let mut absent_movers = self.absent_movers.clone();
        let earlier = self.status.iter().flat_map(|earlier| &earlier.movers);
        for mover in earlier.chain(&status.movers).filter(is_expected) {
            absent_movers.entry(mover.id.clone()).or_insert(seconds(mover.away_since.unwrap_or(status.now)));
        }
        for mover in status.movers.iter().filter(|mover| mover.connected || mover.drained) {
            absent_movers.remove(&mover.id);
        }

        let without_movers_since = if status.movers.iter().any(|mover| mover.is_mover) {
            None
        } else {
            self.without_movers_since.or(Some(seconds(status.now)))
        };
        let connection = ConnectionState::Responding;
        Self { connection, status: Some(status), failed, absent_movers, without_movers_since }
    }

    /// Returns the state after a failed poll, which keeps the last known data.
    pub(crate) fn lost(&self, error: String) -> Self {
        Self { connection: ConnectionState::Lost(error), ..self.clone() }
    }
}

/// Returns the metric values of [`ObjectKind::Hsm`]. Rates are computed against the earlier status `before`.
pub(crate) fn values(status: &ApiStatus, before: Option<&ApiStatus>) -> Vec<f32> {
    // The counters start again when the daemon restarts.
    let before = before.filter(|before| before.started == status.started && before.now < status.now);

    ObjectKind::Hsm.values(|name| match name {
        "hsm_waiting" => Some(status.queued.sum() as f64),
        "hsm_running" => Some(status.running.sum() as f64),
        "hsm_ended" => Some(per_second(status.done.sum().checked_sub(before?.done.sum())?, before?, status)),
        // The daemon reports sizes only with `count_bytes on`.
        "hsm_bytes" if status.movers.iter().all(|mover| mover.bytes.is_empty()) => None,
        "hsm_bytes" => Some(per_second(bytes_moved_between(before?, status), before?, status)),
        "hsm_oldest" => Some(oldest(status).unwrap_or(0) as f64),
        _ => Some(status.dead_letters as f64),
    })
}

fn per_second(increase: u64, before: &ApiStatus, status: &ApiStatus) -> f64 {
    increase as f64 * 1e9 / status.now.abs_diff(before.now) as f64
}

/// Computes the difference per mover, because the total drops when the daemon forgets a mover.
fn bytes_moved_between(before: &ApiStatus, status: &ApiStatus) -> u64 {
    let differences = status.movers.iter().map(|mover| {
        let earlier = before.movers.iter().find(|known| known.id == mover.id);
        total_bytes(mover).saturating_sub(earlier.map_or(0, total_bytes))
    });
    differences.sum()
}

fn total_bytes(mover: &Mover) -> u64 {
    mover.bytes.iter().map(|count| count.bytes).sum()
}

/// Returns the age of the oldest queued request in seconds.
pub(crate) fn oldest(status: &ApiStatus) -> Option<u64> {
    status.top.classes.iter().filter_map(|class| class.load.oldest_ms).max().map(|age| age / 1000)
}
