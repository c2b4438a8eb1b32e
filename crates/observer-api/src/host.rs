//! The facts of the source `host`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Host {
    pub version: Option<String>,
    pub health: Option<Health>,
    pub load: Option<f64>,
    /// Busy and total CPU ticks.
    pub cpu_ticks: Option<[u64; 2]>,
    pub memory_used: Option<f64>,
    /// For each RPC service, its requests and the microseconds for which they have waited for a thread.
    #[serde(default)]
    pub queue_waits: BTreeMap<String, [u64; 2]>,
    /// The services in which an NRS policy was holding requests back, although threads were idle.
    #[serde(default)]
    pub rate_limited: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Health {
    pub state: String,
    #[serde(default)]
    pub unhealthy_targets: Vec<String>,
}
