//! Facts about hosts that are not connected, which a later manager process cannot obtain from their agents.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ids::{Epoch, HostId, Identity, ManagerId};

/// The stored facts about one host. They are deleted when the host responds again.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AbsentHost {
    /// Set if the host has shut down cleanly. Holds the resources that were seen stopped during the shutdown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shutdown: Option<BTreeSet<Identity>>,
    /// The managers that the agent may last have accepted, and that a takeover has replaced while the host
    /// was absent.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replaced_managers: Vec<ReplacedManager>,
}

/// A manager that an operator has replaced with `ctool ha takeover` or `ctool ha etcd detach`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedManager {
    pub manager: ManagerId,
    /// The new manager's epoch at the takeover. If the replaced manager has registered this epoch or a higher
    /// one, it has continued after the takeover, and the operator's confirmation no longer applies.
    pub takeover_epoch: Epoch,
}

impl AbsentHost {
    /// Returns true if a confirmed takeover covers an agent that has registered `epoch` from `manager`.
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
