//! The tests that a host runs so that setup can compare it with the other hosts.

use serde::{Deserialize, Serialize};

/// A request to one host.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Probe {
    /// The paths of empty files to create, to look for, and to delete. A file that one host creates in the
    /// archive must appear on the others.
    pub create: Vec<String>,
    pub find: Vec<String>,
    pub delete: Vec<String>,
    pub connect: Vec<Address>,
    /// Whether to test that the running services do their work.
    pub check_services: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Address {
    pub host: String,
    pub port: u16,
}

/// The tests of a [`Probe`] that have failed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ProbeFailures {
    /// Each file that could not be created, examined or deleted, with the cause.
    pub file_errors: Vec<(String, String)>,
    pub not_found: Vec<String>,
    pub connections: Vec<(Address, ConnectFailure)>,
    /// Each running unit that does not do its work, with the cause.
    pub units: Vec<(String, String)>,
}

/// A refused connection is no failure: it shows that the port is reachable, and the service may start later.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ConnectFailure {
    #[error("the name does not resolve")]
    UnknownName,
    #[error("no response")]
    Timeout,
    #[error("{0}")]
    Rejected(String),
}
