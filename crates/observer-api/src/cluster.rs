//! The facts of the source `cluster`. They are an empty object unless Pacemaker is running.

use serde::{Deserialize, Serialize};

/// The Pacemaker status, from `crm_mon`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Pacemaker {
    pub hosts: Vec<PacemakerHost>,
    pub resources: Vec<PacemakerResource>,
    /// The whole cluster is in maintenance mode.
    pub maintenance: bool,
    /// The number of failed resource actions that have not been cleaned up.
    pub failed_actions: usize,
}

/// A Pacemaker node.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PacemakerHost {
    pub name: String,
    pub online: bool,
    pub standby: bool,
    pub maintenance: bool,
    /// The node is unresponsive but not confirmed to be down, so Pacemaker will fence it.
    pub unclean: bool,
}

/// A Pacemaker resource.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PacemakerResource {
    pub id: String,
    pub agent: String,
    pub role: String,
    #[serde(default)]
    pub active: bool,
    pub managed: bool,
    pub failed: bool,
    pub hosts: Vec<String>,
}
