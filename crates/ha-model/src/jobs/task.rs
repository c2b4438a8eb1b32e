//! What an agent does for jobs and for those who ask. Each is an operation like a start, of a resource agent that is built in.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::config::Secret;
use crate::file_system::device::DeviceName;
use crate::file_system::format::Format;
use crate::ids::{OrderId, ResourceId};
use crate::protocol::{Action, Operation, ResourceSpec};

/// The kind of these operations.
pub const KIND: &str = "coordinatool/task";
/// The parameter that holds a [`Query`] or a [`Change`], as JSON.
pub const TASK: &str = "task";
/// The parameter that holds secrets, as a JSON object. It is never stored, logged or put into an environment.
pub const SECRETS: &str = "secrets";
/// No answer is longer, in bytes: as a text inside JSON it fits into a frame.
pub const MAX_ANSWER: usize = 400 << 10;
/// How long a query may take.
pub const QUERY_TIME: Duration = Duration::from_secs(30);

/// A question that changes nothing. Its answer is JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Query {
    /// Answered by a [`crate::file_system::device::Survey`].
    Survey {
        /// Also read what is written on the devices. Without this no device is opened.
        signatures: bool,
    },
    /// How far a new target is: a [`crate::file_system::format::Condition`].
    Examine(Format),
    /// Run `lctl` with these arguments, which only read: [`Printed`].
    Lctl(Vec<String>),
    /// What a [`Change`] has printed so far: a string.
    Output(OrderId),
    /// What a storage plugin would do: a list of sentences.
    Plugin(PluginAction),
}

/// What a program has printed, however it ended.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Printed {
    /// Its exit code.
    pub code: i32,
    /// Its standard output.
    pub output: String,
    /// Its standard error.
    pub errors: String,
}

/// A step of a job. It ends with the exit code of its program; what that prints stays on the server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// Format a device, if it is still blank or unused.
    Format(Format),
    /// Mount a new target, so that it registers with the MGS.
    FirstMount(Format),
    /// Do something to a target that is mounted nowhere.
    Offline {
        /// Its device.
        device: DeviceName,
        /// The label that this must have.
        label: String,
        /// What.
        work: OfflineWork,
    },
    /// Run `lctl` with these arguments.
    Lctl(Vec<String>),
    /// Shut the server down.
    PowerOff,
    /// Have a storage plugin change something.
    Plugin(PluginAction),
}

/// What is done to a target that is mounted nowhere.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OfflineWork {
    /// `tunefs.lustre` with these arguments.
    Tunefs(Vec<String>),
    /// `e2fsck`.
    Check {
        /// Also mend what can be mended without a question.
        repair: bool,
    },
    /// Mount it as an MGS and nothing else, run `lctl replace_nids` for each of these targets and NIDs, and unmount it.
    ReplaceNids(Vec<(String, String)>),
}

/// What a storage plugin is asked to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginAction {
    /// The name of its file.
    pub plugin: String,
    /// `locate`, `replace`, ...
    pub action: String,
    /// The id of one of its components.
    pub component: String,
    /// Further arguments.
    #[serde(default)]
    pub arguments: BTreeMap<String, String>,
}

/// Arguments that are never stored or shown.
pub type Secrets = BTreeMap<String, Secret>;

impl Query {
    /// As an operation. An agent runs one of each name at a time.
    pub fn operation(&self, name: ResourceId) -> Operation {
        operation(name, Action::Query, self, QUERY_TIME)
    }
}

impl Change {
    /// The device that it writes to.
    pub fn device(&self) -> Option<&DeviceName> {
        match self {
            Self::Format(format) | Self::FirstMount(format) => Some(&format.device),
            Self::Offline { device, .. } => Some(device),
            Self::Lctl(_) | Self::PowerOff | Self::Plugin(_) => None,
        }
    }

    /// As an operation, named after its device if it has one, else after `job`.
    pub fn operation(&self, job: &str, secrets: &Secrets) -> Operation {
        let name = self.device().map_or_else(|| job.into(), |device| operation_on(&device.serial));
        // Nobody knows how long a large device takes: who loses patience cancels.
        let time = if matches!(self, Self::Lctl(_) | Self::PowerOff) { 600 } else { 7 * 86_400 };
        let mut operation = operation(name, Action::Change, self, Duration::from_secs(time));
        if !secrets.is_empty() {
            let plain: BTreeMap<_, _> = secrets.iter().map(|(name, Secret(text))| (name, text)).collect();
            operation.resource.parameters.insert(SECRETS.to_owned(), serde_json::json!(plain).to_string());
        }
        operation
    }
}

/// As it would be typed, for people.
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
            Self::Offline { device: DeviceName { path, .. }, work, .. } => match work {
                OfflineWork::Tunefs(arguments) => write!(f, "tunefs.lustre {} {path}", arguments.join(" ")),
                OfflineWork::Check { repair } => {
                    write!(f, "e2fsck -f -{} {path}", if *repair { 'p' } else { 'n' })
                }
                OfflineWork::ReplaceNids(all) => {
                    write!(f, "lctl replace_nids for {} targets, on {path}", all.len())
                }
            },
            Self::Lctl(arguments) => write!(f, "lctl {}", arguments.join(" ")),
            Self::PowerOff => f.write_str("systemctl poweroff"),
            Self::Plugin(PluginAction { plugin, action, component, arguments }) => {
                write!(f, "{plugin} {action} {component}")?;
                arguments.iter().try_for_each(|(name, value)| write!(f, " {name}={value}"))
            }
        }
    }
}

/// The name of every change to the device with this serial.
pub fn operation_on(serial: &str) -> ResourceId {
    format!("device {serial}").into()
}

/// An operation as it may be stored and told of.
pub fn without_secrets(operation: &Operation) -> Operation {
    let mut shown = operation.clone();
    if shown.resource.kind == KIND {
        shown.resource.parameters.remove(SECRETS);
    }
    shown
}

fn operation(id: ResourceId, action: Action, task: &impl Serialize, time: Duration) -> Operation {
    let parameters = BTreeMap::from([(TASK.to_owned(), serde_json::json!(task).to_string())]);
    let resource = ResourceSpec { id, kind: KIND.to_owned(), parameters };
    Operation { resource, action, timeout_ms: time.as_millis().try_into().ok() }
}
