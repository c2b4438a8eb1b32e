//! The facts of the source `network`.

use serde::{Deserialize, Serialize};

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Network {
    pub interfaces: Vec<Interface>,
    pub routes: Vec<Route>,
    /// The host's connections that cannot carry requests. Each leads to one target.
    pub disconnected: Vec<Connection>,
    /// The segments sent, and those sent again. Only a host whose LNet uses TCP reports them.
    pub tcp_segments: Option<[u64; 2]>,
}

/// An LNet interface of this host, as reported by `lnetctl net show -v 4`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Interface {
    pub nid: String,
    /// `up` or `down`.
    pub status: String,
    /// Messages sent.
    pub send_count: Option<u64>,
    /// Messages received.
    pub recv_count: Option<u64>,
    /// Messages dropped.
    pub drop_count: Option<u64>,
    /// Failed sends: the sum of the error counters under `health stats`.
    pub error_count: Option<u64>,
    /// LNet health value; 1000 means fully healthy.
    pub health: Option<u64>,
}

impl Interface {
    /// Returns the number of failed and dropped messages.
    pub fn errors(&self) -> Option<u64> {
        self.drop_count.into_iter().chain(self.error_count).reduce(u64::saturating_add)
    }
}

/// A route of this host to another LNet network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    pub net: String,
    /// The NID of the router.
    pub gateway: String,
    /// `up` or `down`.
    pub state: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Connection {
    pub target: String,
    pub owner: ConnectionOwner,
    /// A name from `ptlrpc_import_state_name` (lustre/include/lustre_import.h), or [`DEACTIVATED`].
    pub state: String,
}

pub const DEACTIVATED: &str = "DEACTIVATED";

/// The local end of a connection to a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConnectionOwner {
    Mdt,
    #[serde(other)]
    Client,
}
