//! The manager's status as returned by its API. The tests define their own types, so that they detect API
//! changes.

use std::collections::BTreeMap;

use serde::Deserialize;

/// A snapshot of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Status {
    pub managed: bool,
    pub epoch: u64,
    pub superseded: bool,
    pub hosts: Vec<Host>,
    pub groups: Vec<Group>,
    pub alerts: Vec<Alert>,
    pub commands: Vec<Command>,
    #[serde(default)]
    pub managers: Vec<Manager>,
}

/// One of several managers.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Manager {
    pub host: String,
    pub address: Option<String>,
    pub leads: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Host {
    pub id: String,
    /// `unseen`, `connected`, `suspect`, `agent_down`, `lost`, `fencing`, `off` or `refused`.
    pub state: String,
    pub detail: String,
    pub active: bool,
    pub fenced: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Group {
    pub id: String,
    pub managed: bool,
    /// `unknown`, `stopped`, `planned`, `starting`, `running`, `partial`, `stopping`, `failed` or `frozen`.
    pub phase: String,
    pub waits_for: Vec<String>,
    pub home: String,
    pub location: Option<String>,
    pub stopped_by_operator: bool,
    pub resources: Vec<Resource>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Resource {
    pub id: String,
    pub on: BTreeMap<String, Seen>,
    pub failures: Vec<Failure>,
}

/// The reported state of a resource on one host.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Seen {
    /// `running`, `degraded`, `starting`, `stopping`, `stopped`, `error` or `unknown`.
    pub state: String,
    pub comment: Option<String>,
}

/// A failure of a resource.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Failure {
    pub host: String,
    pub action: String,
    pub what: String,
}

/// A problem that needs an operator's attention.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Alert {
    pub kind: String,
    pub severity: String,
    pub object: String,
    pub text: String,
    pub command: Option<String>,
}

/// An operator's command.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Command {
    pub id: u64,
    pub what: String,
    /// `state`, and `doing`, `result` or `reason`.
    pub progress: BTreeMap<String, String>,
}

/// An entry in the manager's event log.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Event {
    pub event: String,
    pub object: String,
    pub host: Option<String>,
    pub by: String,
    pub comment: Option<String>,
}

impl Status {
    /// Returns a host. Panics if it is not configured.
    pub fn host(&self, id: &str) -> &Host {
        self.hosts.iter().find(|host| host.id == id).unwrap_or_else(|| panic!("there is no host {id}"))
    }

    /// Returns a group. Panics if it is not configured.
    pub fn group(&self, id: &str) -> &Group {
        self.groups.iter().find(|group| group.id == id).unwrap_or_else(|| panic!("there is no group {id}"))
    }

    /// Returns a resource. Panics if it is not configured.
    pub fn resource(&self, id: &str) -> &Resource {
        let mut all = self.groups.iter().flat_map(|group| &group.resources);
        all.find(|resource| resource.id == id).unwrap_or_else(|| panic!("there is no resource {id}"))
    }

    /// Returns whether the manager reports the whole group as running on this host.
    pub fn runs_on(&self, group: &str, host: &str) -> bool {
        let group = self.group(group);
        group.phase == "running" && group.location.as_deref() == Some(host)
    }

    pub fn is_connected(&self, host: &str) -> bool {
        self.host(host).state == "connected"
    }

    /// Returns the reported state of a resource on a host, or `none` if it cannot run there.
    pub fn seen(&self, resource: &str, host: &str) -> &str {
        self.resource(resource).on.get(host).map_or("none", |seen| &seen.state)
    }

    pub fn has_any_alert(&self, object: &str) -> bool {
        self.alerts.iter().any(|alert| alert.object == object)
    }

    /// Returns the texts of all alerts about `object`, one per line.
    pub fn alert_texts(&self, object: &str) -> String {
        let alerts = self.alerts.iter().filter(|alert| alert.object == object);
        alerts.map(|alert| alert.text.as_str()).collect::<Vec<_>>().join("\n")
    }
}
