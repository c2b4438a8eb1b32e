//! The status with additional structured fields. [`Status`] cannot get these fields, because it is part of
//! the stable Rust API.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alert::DetailedAlert;
use crate::ids::{Epoch, GroupId};
use crate::reasons::WaitReason;
use crate::status::{Alert, CommandStatus, GroupStatus, HostStatus, ManagerStatus, Status};

/// The status as the API sends it. The fields that also exist in [`Status`] are described there. The JSON of
/// this type can be read as a [`Status`], and the other way round.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DetailedStatus {
    pub cluster: String,
    pub managed: bool,
    pub epoch: Epoch,
    pub superseded: bool,
    pub maintenance_until: Option<i64>,
    pub hosts: Vec<HostStatus>,
    pub groups: Vec<GroupStatus>,
    pub alerts: Vec<DetailedAlert>,
    pub commands: Vec<CommandStatus>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub managers: Vec<ManagerStatus>,
    /// For each group that is waiting, the reasons in the order of [`GroupStatus::waits_for`]. Older managers
    /// send none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub wait_reasons: BTreeMap<GroupId, Vec<WaitReason>>,
}

impl From<DetailedStatus> for Status {
    fn from(status: DetailedStatus) -> Self {
        Self {
            cluster: status.cluster,
            managed: status.managed,
            epoch: status.epoch,
            superseded: status.superseded,
            maintenance_until: status.maintenance_until,
            hosts: status.hosts,
            groups: status.groups,
            alerts: status.alerts.into_iter().map(Alert::from).collect(),
            commands: status.commands,
            managers: status.managers,
        }
    }
}

impl From<Status> for DetailedStatus {
    fn from(status: Status) -> Self {
        Self {
            cluster: status.cluster,
            managed: status.managed,
            epoch: status.epoch,
            superseded: status.superseded,
            maintenance_until: status.maintenance_until,
            hosts: status.hosts,
            groups: status.groups,
            alerts: DetailedAlert::from_released(status.alerts),
            commands: status.commands,
            managers: status.managers,
            wait_reasons: BTreeMap::new(),
        }
    }
}
