//! The JSON types that the web UI writes and `ctool status` reads (`docs/reference/web-api.md`).
//!
//! Fields may be added but never changed, and a reader must accept newer web UIs.
//!
//! This crate is internal to coordinatool. Its interface can change in any version.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

use std::collections::BTreeMap;

use coordinatool_alert::{Alert, AlertId, Severity};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub const SITE_PATH: &str = "/api/v1/site";
pub const SUMMARY_PATH: &str = "/api/v1/summary";

/// Whether somebody has to act on an alert.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AlertState {
    Acknowledged,
    Muted,
    /// Planned work explains the alert, and has not taken longer than expected.
    Planned,
    #[serde(other)]
    Open,
}

impl AlertState {
    /// Returns whether the alert counts for the health of the site. An acknowledged fault still affects the users.
    pub fn counts(self) -> bool {
        matches!(self, Self::Open | Self::Acknowledged)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Acknowledged => "acknowledged",
            Self::Muted => "muted",
            Self::Planned => "planned",
            Self::Open => "open",
        }
    }
}

/// Identifies an alert in the status of the service that has raised it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct AlertSource {
    pub service: AlertingService,
    /// The name of the file system or of the cluster.
    pub name: String,
    pub id: AlertId,
}

impl AlertSource {
    /// The id of the web UI's own alert about a service that is down with all its standbys. `name` is then the
    /// address of one of them.
    pub fn id_of_outage() -> AlertId {
        AlertId::new("service_down", "")
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AlertingService {
    HsmDaemon,
    PolicyEngine,
    HaManager,
    #[serde(other)]
    Other,
}

/// A service that responds to the web UI, which therefore repeats its alerts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MonitoredService {
    pub service: AlertingService,
    /// The name of the file system or of the cluster.
    pub name: String,
}

/// The state that the dashboard shows for a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FileSystemHealth {
    Healthy,
    Warning,
    Critical,
    /// Planned work explains all its alerts.
    Planned,
    /// All its alerts are muted.
    Muted,
    /// An operator has stopped some of its targets.
    Stopped,
    /// No observer reports its targets, and it has no alert.
    NotChecked,
    /// It has no alert, but data that should be there is missing.
    #[serde(other)]
    Unknown,
}

/// The verdict on the site, without any names.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Summary {
    /// The numbers of the alerts that are neither muted nor planned.
    pub critical: usize,
    pub warning: usize,
    /// A file system has the health `unknown`, or the web UI has not polled all services yet.
    pub is_partly_unknown: bool,
}

/// An MDT or OST.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TargetStatus {
    pub name: String,
    pub file_system: String,
    /// Null unless the target is known to be mounted.
    pub server: Option<String>,
    pub recovering: bool,
    /// What the target's page shows as its state, such as `mounted` and `slow`. The words are for people.
    pub states: Vec<String>,
    /// The current value of each metric, or null if it is unknown. The names are those of widgets.
    pub figures: BTreeMap<String, Option<f32>>,
}

/// A server or a client that has an observer.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ServerStatus {
    pub name: String,
    /// Whether its observer has answered the last poll. If not, the other fields are outdated.
    pub responding: bool,
    pub lustre_version: Option<String>,
    /// The content of Lustre's `health_check`.
    pub lustre_health: Option<String>,
    pub targets: Vec<String>,
    /// From 0 to 1.
    pub cpu: Option<f64>,
    pub memory: Option<f64>,
}

/// The part of the response at [`SITE_PATH`] that the command line needs.
#[derive(Debug, Deserialize)]
pub struct SiteReport {
    pub summary: Summary,
    pub alerts: Vec<SiteAlert>,
    pub incidents: Vec<SiteIncident>,
    pub file_systems: Vec<SiteFileSystem>,
    pub targets: Vec<TargetStatus>,
    pub servers: Vec<ServerStatus>,
    pub services: Vec<MonitoredService>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SiteAlert {
    #[serde(flatten)]
    pub common: Alert<String, Value>,
    pub key: String,
    pub state: AlertState,
    pub source: Option<AlertSource>,
    pub advice: String,
    pub command: Option<String>,
}

#[derive(Debug, Deserialize)]
pub struct SiteIncident {
    pub id: u64,
    pub severity: Severity,
    pub began: u64,
    pub planned: bool,
    /// The `key` of each alert, with the cause first.
    pub alerts: Vec<String>,
    pub timeline: Vec<Step>,
}

/// An entry of an incident's timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Step {
    /// A Unix time.
    pub at: u64,
    pub text: String,
}

#[derive(Debug, Deserialize)]
pub struct SiteFileSystem {
    pub name: String,
    pub health: FileSystemHealth,
    /// Why the health is unknown.
    pub unknown_because: Option<String>,
}
