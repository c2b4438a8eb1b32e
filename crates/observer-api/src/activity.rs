//! The facts of the sources `jobs` and `clients`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The number of jobs, and of clients, that are reported per target. A server can have tens of thousands.
pub const MAX_BUSIEST_PER_TARGET: usize = 100;

/// The operations, the bytes read and the bytes written, each per second.
pub type RateSummary = [f64; 3];

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ActivityReading {
    pub targets: Vec<TargetActivity>,
    /// The sums over this server's targets. `None` if the observer is too old to compute rates.
    pub file_systems: Option<BTreeMap<String, CurrentRates>>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TargetActivity {
    pub target: String,
    /// Only the source `clients` has this part.
    #[serde(flatten)]
    pub connected: Option<ConnectedClients>,
    /// The number of jobs with statistics. Only the source `jobs` has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jobs: Option<u64>,
    /// At most [`MAX_BUSIEST_PER_TARGET`].
    pub busiest: Vec<ActorTotals>,
    /// `None` in the first reading of a target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<CurrentRates>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct ConnectedClients {
    /// `None` on an OST, because a client drops its connection to an OST that it does not use.
    pub clients: Option<u64>,
}

/// The cumulative counters of one job or client.
#[derive(Debug, Serialize, Deserialize)]
pub struct ActorTotals {
    pub id: String,
    pub operations: u64,
    pub read_bytes: u64,
    pub write_bytes: u64,
}

/// The rates since the observer's previous reading.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CurrentRates {
    /// The time since that reading. Only the rates of a target have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seconds: Option<f64>,
    pub total: RateSummary,
    pub top: Vec<ActorRates>,
    pub users: Vec<ActorRates>,
    /// The sums over the nodes of each job. Empty unless the job ids contain a host name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub whole_jobs: Vec<ActorRates>,
}

/// The rates of one job, client or user. Only the rates of a file system have `user` and `by_operation`.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ActorRates {
    pub id: String,
    pub rates: RateSummary,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The calls per second of each operation that has occurred.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by_operation: Option<BTreeMap<String, f64>>,
}
