//! The facts of the source `storage` and of the storage plugins (`docs/reference/storage-plugins.md`).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The device and pool lists of the `storage` source. They are used in addition to the components, because
/// older observers report no components, and components have only numeric WWIDs.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Storage {
    pub devices: Vec<Device>,
    pub mounts: Vec<Mount>,
    pub pools: Vec<Pool>,
}

impl Storage {
    /// Returns the block device for a path under `/dev`.
    pub fn device(&self, path: &str) -> Option<&Device> {
        self.devices.iter().find(|device| {
            device.mapped_as.as_deref() == Some(path) || path.strip_prefix("/dev/") == Some(&device.name)
        })
    }

    /// Returns the ZFS pool that contains a dataset.
    pub fn pool(&self, dataset: &str) -> Option<&Pool> {
        self.pools.iter().find(|pool| pool.name == pool_of(dataset))
    }
}

/// Returns the pool of a ZFS dataset.
pub fn pool_of(dataset: &str) -> &str {
    dataset.split_once('/').map_or(dataset, |(pool, _)| pool)
}

/// A whole block device (not a partition).
#[derive(Debug, Serialize, Deserialize)]
pub struct Device {
    /// Kernel name, such as `sda` or `dm-3`.
    pub name: String,
    /// Device mapper path, such as `/dev/mapper/mpatha`.
    pub mapped_as: Option<String>,
    pub bytes: u64,
    pub model: Option<String>,
    /// Identifies the device on every server that sees it.
    pub wwid: Option<String>,
    /// The underlying devices, such as the paths of a multipath device or the disks of a volume.
    pub consists_of: Vec<String>,
}

/// A Lustre mount on this host, of a target or of a client.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Mount {
    /// The target's device or dataset, or the file system that the client has mounted.
    pub source: String,
    /// The mount point.
    pub path: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Pool {
    pub name: String,
    pub bytes: Option<u64>,
    pub free_bytes: Option<u64>,
    pub health: String,
}

/// The facts of a plugin. The facts of the source `storage` have the same field, beside those of [`Storage`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ComponentList {
    pub components: Vec<Component>,
}

/// One element of the storage stack, such as a disk, a RAID array or a pool.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Component {
    /// Unique among the components of the same source.
    pub id: String,
    /// The type of component, such as `disk`, `raid` or `enclosure`.
    pub kind: String,
    /// Display name, if it differs from the id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Identifies the device on every server that sees it. The format is that of `wwid::plain_wwid`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wwid: Option<String>,
    /// Ids of the components that this one consists of or needs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<String>,
    /// Descriptive properties, such as model, size and slot.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, Value>,
    /// `None` if the component does not report its health.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<ComponentState>,
    /// Describes why the component is degraded or has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Counters and measurements, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub statistics: BTreeMap<String, Value>,
    /// Names of the actions that the plugin can perform on this component.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<String>,
}

/// The health of a storage component, ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ComponentState {
    Ok,
    /// The component works, but has lost redundancy or is about to fail.
    Degraded,
    /// The component does not work.
    Failed,
}

impl Component {
    /// Returns whether this component of the source `storage` is a target's device, or the pool of its dataset.
    /// `mount.lustre` records a device under its real name or its device mapper name.
    pub fn holds(&self, device: &str) -> bool {
        match self.kind.as_str() {
            "pool" => Some(pool_of(device)) == self.name.as_deref(),
            _ => Some(device) == self.name.as_deref() || device.strip_prefix("/dev/") == Some(&self.id),
        }
    }

    /// Creates a component that has only an id and a kind.
    pub fn new(id: impl Into<String>, kind: &str) -> Self {
        Self { id: id.into(), kind: kind.to_owned(), ..Self::default() }
    }

    /// Adds an attribute unless `value` is `None`.
    pub fn describe(&mut self, name: &str, value: Option<impl Into<Value>>) {
        self.attributes.extend(value.map(|value| (name.to_owned(), value.into())));
    }

    /// Adds a statistic unless `value` is `None`.
    pub fn count(&mut self, name: &str, value: Option<u64>) {
        self.statistics.extend(value.map(|value| (name.to_owned(), value.into())));
    }

    /// Sets the state. `problem` is discarded if the state is [`ComponentState::Ok`].
    pub fn set_state(&mut self, state: ComponentState, problem: impl Into<String>) {
        self.state = Some(state);
        self.problem = if state == ComponentState::Ok { None } else { Some(problem.into()) };
    }

    /// Returns the display name.
    pub fn title(&self) -> &str {
        self.name.as_ref().unwrap_or(&self.id)
    }
}
