//! The status of a file system's parameters, for the API and the command line.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::parameter_patterns::{covers, partial_name};
use crate::ids::HostId;

/// The response to `GET file-systems/{name}/parameters`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ParametersStatus {
    /// Lustre's `fsname`.
    pub file_system: String,
    /// The command that sets parameters on this MGS. `None` if its logs could not be read, in which case
    /// `differences` are not computed.
    pub method: Option<Method>,
    /// The catalog's parameters followed by others that are set, or only the requested parameter.
    pub parameters: Vec<ParameterStatus>,
    /// Reasons why the data is incomplete, such as unresponsive hosts and unmounted targets.
    pub warnings: Vec<String>,
}

/// The status of one parameter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ParameterStatus {
    /// The name for `lctl get_param`, such as `osc.scratch-*.max_dirty_mb`.
    pub name: String,
    /// The catalog entry, if there is one.
    pub description: Option<Description>,
    /// The settings in the MGS logs that match at least one parameter of this name. If two settings match the
    /// same parameter, the later one takes precedence.
    pub settings: Vec<Permanent>,
    /// The live values on the servers.
    pub values: Vec<LiveValue>,
    /// The changes made through the manager, oldest first.
    pub changes: Vec<ParameterChange>,
    /// Inconsistencies between `settings`, `values` and `changes`.
    pub differences: Vec<Difference>,
}

impl ParameterStatus {
    /// Returns whether the parameter has a setting in the MGS logs, or any entry in `differences`.
    pub fn is_notable(&self) -> bool {
        !self.settings.is_empty() || !self.differences.is_empty()
    }

    /// Returns the distinct live values.
    pub fn live(&self) -> Vec<&str> {
        let mut values: Vec<&str> = self.values.iter().map(|live| live.value.as_str()).collect();
        values.sort_unstable();
        values.dedup();
        values
    }

    /// Returns the initial value for an edit form: the last setting that covers the whole name, else the
    /// value that all servers share, else the default. A value that only some targets have is not used.
    pub fn present(&self) -> Option<&str> {
        let whole = self.settings.iter().rfind(|setting| covers(&setting.name, &self.name));
        match (whole, self.live().as_slice()) {
            (Some(setting), _) => Some(&setting.value),
            (None, &[value]) => Some(value),
            (None, []) if self.settings.is_empty() => self.description.as_ref()?.default.as_deref(),
            (None, _) => None,
        }
    }
}

/// An entry of the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Description {
    /// For example `osc.max_dirty_mb`.
    pub short_name: String,
    /// A one-line description.
    pub help: String,
    /// A description of the valid values, such as `1 to 256`.
    pub range: String,
    /// For example `seconds` or `MiB`. Empty for a count or a keyword.
    pub unit: String,
    /// The default, if it depends on neither the machine nor the Lustre version.
    pub default: Option<String>,
    pub side: Side,
    /// The name for `lctl conf_param`, if there is one. `xxxx` is a placeholder for a target index.
    pub conf_param: Option<String>,
}

/// The kind of node that a parameter applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Side {
    Server,
    /// A server has a client parameter only if it also mounts the file system.
    Client,
    Both,
}

/// A setting in the MGS logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Permanent {
    /// The name for `lctl get_param`, even if the setting was made with `conf_param`.
    pub name: String,
    /// The value as the administrator entered it.
    pub value: String,
    /// The `lctl conf_param` name, if the setting was made with that command.
    pub conf_param: Option<String>,
}

impl Permanent {
    /// Returns whether setting or unsetting `name` replaces this setting. One `set_param` pattern can replace
    /// several `conf_param` settings, because `conf_param` has one setting per target.
    pub fn is_replaced_by_change_of(&self, name: &str) -> bool {
        if self.conf_param.is_some() {
            return covers(name, &self.name);
        }
        name == self.name || partial_name(name).is_some_and(|partial| partial == self.name)
    }
}

/// The current value of a parameter on one server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LiveValue {
    pub host: HostId,
    /// The name without wildcards, such as `mdt.scratch-MDT0000.hsm_control`.
    pub name: String,
    /// The value as `lctl get_param` prints it.
    pub value: String,
}

/// An inconsistency between the recorded changes, the MGS logs and the live values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Difference {
    pub kind: DifferenceKind,
    /// The affected server, if the difference concerns one.
    pub host: Option<HostId>,
    /// A description that names the parameter and both values.
    pub message: String,
}

/// Kinds of differences.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    /// A server's value differs from the MGS logs.
    NotAsLogged,
    /// The logs contain a setting that was not made through the manager.
    SetByHand,
    /// A setting that was made through the manager is missing from the logs.
    RemovedByHand,
    /// The MGS logs have no setting for the parameter, and a server's value differs from the default or from
    /// the values of other servers.
    ChangedByHand,
}

/// The two commands that set a parameter permanently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Method {
    /// `lctl set_param -P`.
    SetParam,
    /// `lctl conf_param`.
    ConfParam,
}

/// A parameter and its new value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Setting {
    /// The name for `lctl set_param`.
    pub name: String,
    /// `None` unsets the parameter.
    pub value: Option<String>,
    /// The value that the servers had before the parameter was set on the MGS. `None` if that value was not
    /// observed, or if it differed between servers.
    pub before: Option<String>,
}

/// A parameter change in the history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ParameterChange {
    #[serde(flatten)]
    pub setting: Setting,
    /// The operator who made the change.
    pub by: String,
    /// The reason that the operator gave.
    pub reason: Option<String>,
    /// Wall-clock time in nanoseconds.
    pub at: i64,
}
