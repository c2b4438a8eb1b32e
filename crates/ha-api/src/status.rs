//! The status that the HA engine reports to the API, the command line and the web UI.

use std::collections::BTreeMap;

use coordinatool_alert::Severity;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use super::alert_kind::AlertKind;
use super::command::Progress;
use super::ids::{CommandId, Epoch, GroupId, HostId, ResourceId};
use super::ocf::Recovery;

/// A snapshot of the cluster. Wall-clock times are nanoseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// Name of the cluster.
    pub cluster: String,
    /// True if the manager acts on resources, false if it only observes.
    pub managed: bool,
    /// The manager's epoch.
    pub epoch: Epoch,
    /// Another manager has taken over, and this manager only observes.
    pub superseded: bool,
    /// The end of the cluster-wide maintenance, if one is active.
    pub maintenance_until: Option<i64>,
    /// In configuration order.
    pub hosts: Vec<HostStatus>,
    /// In configuration order.
    pub groups: Vec<GroupStatus>,
    /// Problems that need an operator, most urgent first.
    pub alerts: Vec<Alert>,
    /// Running and recently finished commands, newest first.
    pub commands: Vec<CommandStatus>,
    /// With etcd, all running managers, starting with the leader.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub managers: Vec<ManagerStatus>,
}

/// The status of one manager in a cluster with several.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ManagerStatus {
    /// The name of the manager's machine.
    pub host: String,
    /// The address of the manager's API.
    pub address: Option<String>,
    /// True for the leader, false for a standby.
    pub leads: bool,
}

impl ManagerStatus {
    /// Returns true if this is a standby, and `alerts` reports that it is not ready to lead.
    pub fn is_unready_standby(&self, alerts: &[Alert]) -> bool {
        !self.leads
            && alerts
                .iter()
                .any(|alert| alert.kind == AlertKind::StandbyNotReady && alert.object == self.host)
    }
}

/// The status of a host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HostStatus {
    pub id: HostId,
    /// `address:port` of the host's agent.
    pub address: String,
    pub state: HostState,
    /// A description of why the host is in `state`, and since when.
    pub detail: String,
    /// When the host entered `state`.
    pub since: i64,
    /// The host may run groups: it is not deactivated.
    pub active: bool,
    /// The host was fenced and has not been reset since.
    pub fenced: bool,
    /// The last power state that the host's fence devices reported.
    pub power: Option<PowerStatus>,
    /// The end of the host's maintenance, if one is active.
    pub maintenance_until: Option<i64>,
    pub agent_version: Option<String>,
    /// How the agent tracks the processes of operations.
    pub isolation: Option<Isolation>,
    /// The host's fence devices, or the reason why it cannot be fenced.
    pub fencing: String,
    /// Whether a hardware watchdog resets the host when it loses contact with the manager.
    pub self_protected: bool,
}

/// How an agent finds all processes of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Isolation {
    /// A cgroup for each operation.
    Cgroup,
    /// Without cgroups, the agent uses process groups and scans the environments of all processes. This
    /// method can miss a child process.
    Scan,
}

/// The state of a host, as the manager sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Default, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum HostState {
    /// This manager has not reached the host yet.
    #[default]
    Unseen,
    /// The manager's epoch is registered with the agent, and heartbeats arrive.
    Connected,
    /// Heartbeats are missing, but the detection time has not passed yet.
    Suspect,
    /// The agent is down, but the host's kernel responds, and `agent_grace` has not expired.
    AgentDown,
    /// The host is unresponsive and may be fenced.
    Lost,
    /// The host is being powered off.
    Fencing,
    /// A fence device reports that the host is off.
    Off,
    /// The host is reachable but must not be used. [`HostStatus::detail`] has the reason.
    Refused,
}

/// A power state reported by fence devices.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PowerStatus {
    /// `on`, `off`, or an error message.
    pub said: String,
    /// The time of the report.
    pub at: i64,
}

impl PowerStatus {
    /// `ON` and `OFF` are the values of the field `said` if the power state is known.
    pub const ON: &str = "on";
    pub const OFF: &str = "off";

    /// Returns whether the host was on, or `None` if the fence devices have failed to report that.
    pub fn is_on(&self) -> Option<bool> {
        match self.said.as_str() {
            Self::ON => Some(true),
            Self::OFF => Some(false),
            _ => None,
        }
    }
}

/// The status of a resource group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupStatus {
    pub id: GroupId,
    /// Whether the manager acts on this group.
    pub managed: bool,
    pub phase: Phase,
    /// Reasons why the group is waiting, frozen or failed, each with the command that fixes it.
    pub waits_for: Vec<String>,
    /// The home host. For a group with `hosts`, this is its current host.
    pub home: HostId,
    /// The other hosts on which the group may run.
    pub failover: Vec<HostId>,
    /// The current host, if any resource of the group is running.
    pub location: Option<HostId>,
    pub stopped_by_operator: bool,
    /// The end of the group's maintenance, if one is active.
    pub maintenance_until: Option<i64>,
    /// The group's resources, each parent before its children.
    pub resources: Vec<ResourceStatus>,
    /// Set for a group with `hosts`, `test`, `processes`, `apart_from` or `together_with`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub init: Option<InitStatus>,
}

/// The run level and the eligibility tests of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InitStatus {
    /// The configured level, if the group has processes.
    pub level: Option<String>,
    /// The host on which the group is running or about to start.
    pub planned: Option<HostId>,
    /// The group's test is running on the planned host.
    pub testing: bool,
    /// Hosts on which the group's test failed, with the reasons.
    pub passed_over: BTreeMap<HostId, String>,
}

/// The life-cycle phase of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The group's location is unknown.
    Unknown,
    /// The group is not running on any host.
    Stopped,
    /// A host was chosen, and the manager is collecting proof that the group is inactive elsewhere.
    Planned,
    Starting,
    /// All resources are running.
    Running,
    /// Only some resources are running, and the manager is not allowed to start the others.
    Partial,
    Stopping,
    /// The group has failed, and is not restarted until an operator clears its failures.
    Failed,
    /// The group may be active on several hosts, so the manager does not act on it.
    Frozen,
}

/// The status of a resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResourceStatus {
    pub id: ResourceId,
    /// The resource agent, as `provider/type`.
    pub kind: String,
    /// A value that may be a secret is replaced by `(secret)`.
    pub parameters: BTreeMap<String, String>,
    /// The resource that this one depends on.
    pub parent: Option<ResourceId>,
    /// The depth in the group's tree; the root has 0.
    pub depth: usize,
    /// The known state on each host where the resource may be active.
    pub on: BTreeMap<HostId, Seen>,
    /// Failures that have not expired or been cleared.
    pub failures: Vec<Failure>,
    pub stopped_by_operator: bool,
}

/// The known state of a resource on one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Seen {
    pub state: SeenState,
    /// The resource agent's explanation, or the reason why the state is unknown.
    pub comment: Option<String>,
    /// When the resource entered `state`.
    pub since: i64,
}

/// The state of a resource on one host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SeenState {
    Running,
    /// Running, but the resource agent reports a problem.
    Degraded,
    Starting,
    Stopping,
    Stopped,
    /// The resource agent reports an error. The resource may be active.
    Error,
    Unknown,
}

/// A failure of a resource.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Failure {
    pub at: i64,
    pub host: HostId,
    /// [`Self::START`], [`Self::STOP`], [`Self::MONITOR`] or [`Self::REFUSED_START`].
    pub action: String,
    /// A description of the failure.
    pub what: String,
    /// Whether to retry on this host, on another host, or not at all.
    #[serde(default = "soft")]
    pub recovery: Recovery,
    /// Nanoseconds to subtract when the failure's age is computed from `at`. They account for the time in
    /// which no manager was running, and for changes to the clock.
    #[serde(default)]
    pub shift: i64,
}

impl Failure {
    pub const START: &str = "start";
    pub const STOP: &str = "stop";
    pub const MONITOR: &str = "monitor";
    /// The `action` of a start that the multi-mount protection of the resource's disk has refused.
    pub const REFUSED_START: &str = "refused_start";

    pub fn is_stop(&self) -> bool {
        self.action == Self::STOP
    }

    pub fn is_refused_start(&self) -> bool {
        self.action == Self::REFUSED_START
    }

    /// Returns the time from which the failure's age is measured for the failure window.
    pub fn counts_from(&self) -> i64 {
        self.at.saturating_add(self.shift)
    }
}

fn soft() -> Recovery {
    Recovery::Soft
}

/// A problem that needs an operator.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Alert {
    pub severity: Severity,
    /// The affected host, group or resource, or the cluster.
    pub object: String,
    /// A description of the problem.
    pub text: String,
    /// The command line that fixes the problem, if there is one.
    pub command: Option<String>,
    /// When the problem began.
    pub since: i64,
    /// The cause, for programs. This is the last field, so that alerts sort by severity, object and text.
    #[serde(default)]
    pub kind: AlertKind,
}

impl Alert {
    /// Creates an alert with the severity of its kind and no command.
    pub fn new(kind: AlertKind, object: &str, text: impl Into<String>, since: i64) -> Self {
        Self {
            severity: kind.severity(),
            object: object.to_owned(),
            text: text.into(),
            command: None,
            since,
            kind,
        }
    }

    /// Sets the command line that fixes the problem.
    #[must_use]
    pub fn with_command(self, command: impl Into<Option<String>>) -> Self {
        Self { command: command.into(), ..self }
    }
}

/// The status of an operator's command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CommandStatus {
    pub id: CommandId,
    /// A description of the command.
    pub what: String,
    /// The operator who gave the command.
    pub by: String,
    /// The reason that the operator gave.
    pub reason: Option<String>,
    /// When the command was given.
    pub at: i64,
    pub progress: Progress,
}
