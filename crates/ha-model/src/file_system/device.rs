//! Block devices in the agent protocol. The survey itself is in [`coordinatool_ha_api::file_system::device`].

use std::collections::BTreeMap;

use coordinatool_ha_api::file_system::device::Survey;
use serde::{Deserialize, Serialize};

/// An agent's response to a survey. Readers that need no mount options parse it as a [`Survey`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DetailedSurvey {
    #[serde(flatten)]
    pub survey: Survey,
    /// `None` from an agent of an earlier release.
    pub mount_options: Option<MountOptions>,
}

/// The options that the kernel shows for each mounted target of a server, by mount point.
pub type MountOptions = BTreeMap<String, String>;

/// Identifies a device in a job step. The step runs only if the device at `path` has this `serial`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceName {
    /// See `Device::serial`.
    pub serial: String,
    pub path: String,
}
