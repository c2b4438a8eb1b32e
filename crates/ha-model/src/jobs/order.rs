//! Commands that have jobs, as an operator gives them.

use serde::{Deserialize, Serialize};

use super::task::{PluginAction, Secrets};
use crate::ids::HostId;

/// What shall be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JobOrder {
    /// Make a file system: all its targets are in service.
    Create(String),
    /// The same for one that runs, and has new targets.
    Extend(String),
    /// All targets of a file system run.
    Start(String),
    /// None of them does.
    Stop(String),
    /// A file system uses the NIDs of the configuration.
    Nids {
        /// Which.
        file_system: String,
        /// By writing its configuration logs anew, which drops pools and what `conf_param` has set.
        writeconf: bool,
    },
    /// An OST is retired.
    Retire {
        /// Which.
        target: String,
        /// How far.
        how: Retirement,
    },
    /// A stopped target is checked.
    Check {
        /// Which.
        target: String,
        /// And mended.
        repair: bool,
    },
    /// Everything is stopped, and the servers are off.
    ShutDownSite {
        /// Hosts that stay on.
        except: Vec<HostId>,
    },
    /// The servers are on, and what [`Self::ShutDownSite`] has stopped runs.
    StartSite {
        /// Hosts that are neither switched on nor waited for.
        except: Vec<HostId>,
    },
    /// A parameter is set, or is not set any more.
    Parameter(ParameterOrder),
    /// A storage plugin does something.
    Plugin {
        /// Where.
        host: HostId,
        /// What.
        action: PluginAction,
        /// With which secret arguments.
        secrets: Secrets,
    },
}

/// How far an OST is retired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retirement {
    /// It gets no new objects.
    NoNewObjects,
    /// Nobody uses it any more, and it is stopped.
    Deactivate,
    /// The same, and the MGS forgets it: from Lustre 2.16 on.
    Delete,
}

/// A change of a parameter, and the calls of `lctl` that make it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParameterOrder {
    /// Of which file system.
    pub file_system: String,
    /// What is recorded once the MGS has it.
    pub setting: Setting,
    /// Arguments of the calls where the MGS runs, one after the other.
    pub on_mgs: Vec<Vec<String>>,
    /// Arguments of the calls on other hosts, after these.
    pub on_servers: Vec<(HostId, Vec<String>)>,
}

/// A parameter and its new value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// As `lctl set_param` takes it.
    pub name: String,
    /// `None`: it is not set any more.
    pub value: Option<String>,
    /// What all servers had while it was not set, if that was seen and they agreed.
    pub before: Option<String>,
}

/// Who has set a parameter, when and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ParameterChange {
    /// What.
    #[serde(flatten)]
    pub setting: Setting,
    /// Who.
    pub by: String,
    /// Why.
    pub reason: Option<String>,
    /// When (wall clock, nanoseconds).
    pub at: i64,
}

/// What an operator does to a command that has jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Steering {
    /// No new step begins.
    Pause,
    /// Steps begin again.
    Resume,
    /// No new step begins, and those that run are killed.
    Cancel,
    /// What has failed, or was cancelled, is tried again.
    Retry,
}
