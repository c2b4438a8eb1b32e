//! Tasks: the job steps and queries that an agent runs. Each is an ordinary operation of a built-in resource
//! agent.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_alert::receiver::Secret;
use coordinatool_ha_api::ids::{OperationId, ResourceId};
use serde::{Deserialize, Serialize};

use crate::file_system::device::DeviceName;
use crate::file_system::format::Format;
use crate::protocol::{Action, Operation, ResourceSpec};

/// The resource kind of tasks.
pub const KIND: &str = "coordinatool/task";
/// The parameter that holds a [`Query`] or a [`Change`], as JSON.
pub const TASK: &str = "task";
/// The parameter that holds secrets, as a JSON object. It is never stored, logged or put into an environment.
pub const SECRETS: &str = "secrets";
/// Maximum size of a query result in bytes, chosen so that it fits into a frame as a JSON string.
pub const MAX_ANSWER: usize = 400 << 10;
/// The timeout of a query.
pub const QUERY_TIME: Duration = Duration::from_secs(30);

/// A read-only request to an agent. Its result is JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Query {
    /// Returns a [`coordinatool_ha_api::file_system::device::Survey`].
    Survey {
        /// Also detect the devices' content. Without this, no device is opened.
        signatures: bool,
    },
    /// Returns the [`crate::file_system::format::Condition`] of a new target.
    Examine(Format),
    /// Runs a read-only `lctl` command with these arguments and returns [`Printed`].
    Lctl(Vec<String>),
    /// Returns the output that a [`Change`] has written so far, as a string.
    Output(OperationId),
    /// Returns a storage plugin's plan for an action, as a list of sentences.
    Plugin(PluginAction),
}

/// A survey for the list of file systems. It must not block while a ZFS pool is being imported. It is encoded
/// as [`Query::Survey`] with one more field, which an older agent ignores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ListingQuery {
    /// With `skip_pools`, `Device::in_use` omits the use by a ZFS pool, so the result never proves that a
    /// device is free.
    Survey { signatures: bool, skip_pools: bool },
}

impl ListingQuery {
    /// See [`Query::operation`].
    pub fn operation(&self, name: ResourceId) -> Operation {
        operation(name, Action::Query, self, QUERY_TIME)
    }
}

/// The exit code and output of a program, whether it succeeded or not.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Printed {
    pub code: i32,
    /// Standard output.
    pub output: String,
    /// Standard error.
    pub errors: String,
}

/// A job step. Its exit code is that of its program, and its output is stored on the server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Format a device, if it is still blank or unused.
    Format(Format),
    /// Mount a new target, so that it registers with the MGS.
    FirstMount(Format),
    /// Run maintenance on a target that is not mounted on any host.
    Offline {
        device: DeviceName,
        /// The label that the device must have.
        label: String,
        work: OfflineWork,
    },
    /// Run `lctl` with these arguments.
    Lctl(Vec<String>),
    /// Shut the server down.
    PowerOff,
    /// Apply an action of a storage plugin.
    Plugin(PluginAction),
}

/// Maintenance on an unmounted target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OfflineWork {
    /// Run `tunefs.lustre` with these arguments.
    Tunefs(Vec<String>),
    /// Run `e2fsck`.
    Check {
        /// Also repair the errors that can be fixed without confirmation.
        repair: bool,
    },
    /// Mount the target as an MGS only, run `lctl replace_nids` for each pair of target and NIDs, and unmount
    /// it.
    ReplaceNids(Vec<(String, String)>),
}

/// An action for a storage plugin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginAction {
    /// The plugin's file name.
    pub plugin: String,
    /// `locate`, `replace`, ...
    pub action: String,
    /// The id of the storage component to act on.
    pub component: String,
    /// Additional arguments of the action.
    #[serde(default)]
    pub arguments: BTreeMap<String, String>,
}

/// Arguments that are never stored or shown.
pub type Secrets = BTreeMap<String, Secret>;

impl Query {
    /// Wraps the query in an operation. An agent runs only one operation per `name` at a time.
    pub fn operation(&self, name: ResourceId) -> Operation {
        operation(name, Action::Query, self, QUERY_TIME)
    }
}

impl Change {
    /// Returns the device that the change writes to.
    pub fn device(&self) -> Option<&DeviceName> {
        match self {
            Self::Format(format) | Self::FirstMount(format) => Some(&format.device),
            Self::Offline { device, .. } => Some(device),
            Self::Lctl(_) | Self::PowerOff | Self::Plugin(_) => None,
        }
    }

    /// Wraps the change in an operation, which is named after the device if there is one, and otherwise after
    /// `job`.
    pub fn operation(&self, job: &str, secrets: &Secrets) -> Operation {
        let name = self.device().map_or_else(|| job.into(), |device| operation_on(&device.serial));
        // Work on a large device can take arbitrarily long, so the timeout is a week. An operator can cancel
        // the job earlier.
        let time = if matches!(self, Self::Lctl(_) | Self::PowerOff) { 600 } else { 7 * 86_400 };
        let mut operation = operation(name, Action::Change, self, Duration::from_secs(time));
        if !secrets.is_empty() {
            let plain: BTreeMap<_, _> = secrets.iter().map(|(name, Secret(text))| (name, text)).collect();
            operation.resource.parameters.insert(SECRETS.to_owned(), serde_json::json!(plain).to_string());
        }
        operation
    }
}

/// Formats the change as the equivalent command line.
impl std::fmt::Display for Change {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Format(format) => {
                write!(f, "mkfs.lustre {} {}", format.arguments.join(" "), format.device.path)
            }
            Self::FirstMount(format) => {
                f.write_str("mount -t lustre ")?;
                if !format.mount_options.is_empty() {
                    write!(f, "-o {} ", format.mount_options.join(","))?;
                }
                write!(f, "{} {}", format.device.path, format.mountpoint)
            }
            Self::Offline { device, work, .. } => work.write_command_line(f, &device.path),
            Self::Lctl(arguments) => write!(f, "lctl {}", arguments.join(" ")),
            Self::PowerOff => f.write_str("systemctl poweroff"),
            Self::Plugin(PluginAction { plugin, action, component, arguments }) => {
                write!(f, "{plugin} {action} {component}")?;
                arguments.iter().try_for_each(|(name, value)| write!(f, " {name}={value}"))
            }
        }
    }
}

impl OfflineWork {
    fn write_command_line(&self, f: &mut std::fmt::Formatter<'_>, path: &str) -> std::fmt::Result {
        match self {
            Self::Tunefs(arguments) => write!(f, "tunefs.lustre {} {path}", arguments.join(" ")),
            Self::Check { repair: true } => write!(f, "e2fsck -f -p {path}"),
            Self::Check { repair: false } => write!(f, "e2fsck -f -n {path}"),
            Self::ReplaceNids(all) => write!(f, "lctl replace_nids for {} targets, on {path}", all.len()),
        }
    }
}

/// Returns the operation name that all changes to the device with this serial share. The name must never
/// change, because agents store it on disk with their unfinished operations.
pub fn operation_on(serial: &str) -> ResourceId {
    format!("device {serial}").into()
}

/// Returns a copy of the operation that is safe to store and report.
pub fn without_secrets(operation: &Operation) -> Operation {
    let mut shown = operation.clone();
    if shown.resource.kind == KIND {
        shown.resource.parameters.remove(SECRETS);
    }
    shown
}

pub(crate) fn operation(id: ResourceId, action: Action, task: &impl Serialize, time: Duration) -> Operation {
    let parameters = BTreeMap::from([(TASK.to_owned(), serde_json::json!(task).to_string())]);
    let resource = ResourceSpec { id, kind: KIND.to_owned(), parameters };
    Operation { resource, action, timeout_ms: time.as_millis().try_into().ok() }
}
