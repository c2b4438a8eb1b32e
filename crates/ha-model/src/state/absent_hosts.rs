//! Stored facts about hosts that are not connected. A later manager process needs these facts, and cannot ask
//! the agents of such hosts.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::ids::{Epoch, HostId, Identity, ManagerId};
use serde::{Deserialize, Serialize};

/// The stored facts about one host. They are deleted when the host responds again.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AbsentHost {
    /// Set if the host has shut down cleanly. Holds the resources that were seen stopped during the shutdown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shutdown: Option<BTreeSet<Identity>>,
    /// The managers that were replaced by a takeover while the host was absent. The host's agent may still be
    /// registered with one of these managers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replaced_managers: Vec<ReplacedManager>,
}

/// A manager that an operator has replaced with `ctool ha takeover` or `ctool ha etcd detach`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedManager {
    pub manager: ManagerId,
    /// The new manager's epoch at the takeover. If the replaced manager has registered this epoch or a higher
    /// one with an agent, then the replaced manager kept running after the takeover. In that case, the
    /// operator's confirmation of the takeover no longer applies.
    pub takeover_epoch: Epoch,
}

impl AbsentHost {
    /// Returns true if a confirmed takeover has replaced `manager`, and `epoch` is from before that takeover.
    /// `epoch` is the epoch that the agent has registered from `manager`.
    pub fn has_replaced(&self, manager: ManagerId, epoch: Epoch) -> bool {
        self.replaced_managers.iter().any(|old| old.manager == manager && epoch < old.takeover_epoch)
    }
}

pub(super) fn apply(all: &mut BTreeMap<HostId, AbsentHost>, host: &HostId, facts: &AbsentHost) {
    if *facts == AbsentHost::default() {
        all.remove(host);
    } else {
        all.insert(host.clone(), facts.clone());
    }
}
