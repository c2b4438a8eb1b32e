//! The parameters of a file system, for people and programs.

use serde::{Deserialize, Serialize};

pub use crate::file_system::llog::Method;
use crate::ids::HostId;
use crate::jobs::order::ParameterChange;

/// The answer to `GET file-systems/{name}/parameters`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParametersStatus {
    /// Lustre's `fsname`.
    pub file_system: String,
    /// How parameters are set with this MGS. `None`: its logs could not be read, so nothing was compared.
    pub method: Option<Method>,
    /// Those of the catalog, then others that are set; or the one that was asked for.
    pub parameters: Vec<ParameterStatus>,
    /// What is missing here, and why: hosts that did not answer, targets that are not mounted.
    pub warnings: Vec<String>,
}

/// One parameter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParameterStatus {
    /// As `lctl get_param` takes it: `osc.scratch-*.max_dirty_mb`.
    pub name: String,
    /// What the catalog says of it.
    pub description: Option<Description>,
    /// What the logs of the MGS hold for it or for a part of it. Where two overlap, the later one holds.
    pub settings: Vec<Permanent>,
    /// What the servers have.
    pub values: Vec<LiveValue>,
    /// Who has set it, when and why, oldest first.
    pub changes: Vec<ParameterChange>,
    /// Where these three disagree.
    pub differences: Vec<Difference>,
}

impl ParameterStatus {
    /// Whether it is more than an entry of the catalog: it is set, or something differs.
    pub fn is_notable(&self) -> bool {
        !self.settings.is_empty() || !self.differences.is_empty()
    }

    /// The values that the servers have, each once.
    pub fn live(&self) -> Vec<&str> {
        let mut values: Vec<&str> = self.values.iter().map(|live| live.value.as_str()).collect();
        values.sort_unstable();
        values.dedup();
        values
    }

    /// The value from which an edit begins: the last that is set for all that the name stands for, else the one that all servers
    /// have, else the default. What only some targets have is none.
    pub fn present(&self) -> Option<&str> {
        let whole = self.settings.iter().rfind(|setting| super::name::covers(&setting.name, &self.name));
        match (whole, self.live().as_slice()) {
            (Some(setting), _) => Some(&setting.value),
            (None, &[value]) => Some(value),
            (None, []) if self.settings.is_empty() => self.description.as_ref()?.default.as_deref(),
            (None, _) => None,
        }
    }
}

/// An entry of the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    /// `osc.max_dirty_mb`.
    pub short_name: String,
    /// What it does, in one line.
    pub help: String,
    /// Which values it takes, in words: `1 to 256`.
    pub range: String,
    /// `seconds`, `MiB`; empty for a count or a word.
    pub unit: String,
    /// Where Lustre has one that depends neither on the machine nor on the version.
    pub default: Option<String>,
    /// Who uses it.
    pub side: Side,
    /// Its name for `lctl conf_param`, where it has one; `xxxx` stands for an index.
    pub conf_param: Option<String>,
}

/// Who uses a parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Side {
    /// Servers.
    Server,
    /// Clients. A server has it only where it mounts the file system as well.
    Client,
    /// Both.
    Both,
}

/// A setting in the logs of the MGS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permanent {
    /// As `lctl get_param` takes it, also if `conf_param` has set it.
    pub name: String,
    /// As it was typed.
    pub value: String,
    /// Its name for `lctl conf_param`, if that has set it.
    pub conf_param: Option<String>,
}

/// What a server has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveValue {
    /// Which server.
    pub host: HostId,
    /// Without wildcards: `mdt.scratch-MDT0000.hsm_control`.
    pub name: String,
    /// As `lctl get_param` prints it.
    pub value: String,
}

/// Something that is not as it was set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// Of what kind.
    pub kind: DifferenceKind,
    /// The server, where it is about one.
    pub host: Option<HostId>,
    /// In a sentence that names the parameter and both values.
    pub message: String,
}

/// Kinds of differences.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    /// A server has another value than the logs of the MGS.
    NotAsLogged,
    /// The logs hold a setting that was not made through the manager.
    SetByHand,
    /// A setting that was made through the manager is gone from the logs.
    RemovedByHand,
    /// It is not set, and a server has another value than the default, or than the others.
    ChangedByHand,
}
