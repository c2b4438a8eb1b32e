//! Operator commands that run as jobs.

use coordinatool_ha_api::file_system::parameters::Setting;
use coordinatool_ha_api::ids::HostId;

use super::task::{PluginAction, Secrets};

/// A command that runs as jobs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JobOrder {
    /// Create a file system by putting all its targets into service.
    Create(String),
    /// Put the new targets of an existing file system into service.
    Extend(String),
    /// Start all targets of a file system.
    Start(String),
    /// Stop all targets of a file system.
    Stop(String),
    /// Make a file system use the configured NIDs.
    Nids {
        file_system: String,
        /// Regenerate the configuration logs. This drops pools and `conf_param` settings.
        writeconf: bool,
    },
    /// Retire an OST.
    Retire { target: String, how: Retirement },
    /// Run a file system check on a stopped target.
    Check {
        target: String,
        /// Also repair the errors found.
        repair: bool,
    },
    /// Stop all groups and shut the servers down.
    ShutDownSite {
        /// Hosts that stay on.
        except: Vec<HostId>,
    },
    /// Power the servers on, and start the groups that [`Self::ShutDownSite`] stopped.
    StartSite {
        /// Hosts that are neither powered on nor waited for.
        except: Vec<HostId>,
    },
    /// Set or unset a Lustre parameter.
    Parameter(ParameterOrder),
    /// Run an action of a storage plugin.
    Plugin {
        host: HostId,
        action: PluginAction,
        /// Arguments that are never stored or shown.
        secrets: Secrets,
    },
}

/// The extent to which an OST is retired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retirement {
    /// Stop creating new objects on the OST.
    NoNewObjects,
    /// Deactivate the OST for all clients and MDTs, and stop it.
    Deactivate,
    /// Deactivate the OST and delete it from the MGS. Requires Lustre 2.16 or later.
    Delete,
}

/// A parameter change and the `lctl` calls that apply it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParameterOrder {
    pub file_system: String,
    /// The setting to record once the MGS has it.
    pub setting: Setting,
    /// The arguments of the calls to run on the MGS's host, in sequence.
    pub on_mgs: Vec<Vec<String>>,
    /// The arguments of the calls to run on the servers, after those on the MGS.
    pub on_servers: Vec<(HostId, Vec<String>)>,
}

/// An operator's action on a command that has jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Steering {
    /// Start no new steps.
    Pause,
    /// Continue a paused command.
    Resume,
    /// Start no new steps, and kill the running ones.
    Cancel,
    /// Run the failed or cancelled jobs again.
    Retry,
}
