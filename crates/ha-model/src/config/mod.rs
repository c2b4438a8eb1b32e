//! The HA configuration: HALO's YAML format unchanged, extended by optional keys.

mod check;
mod clones;
mod difference;
mod etcd;
mod exclusivity;
mod fencing;
mod file_systems;
mod groups;
mod halo_pairs;
pub mod halo_state;
mod host;
pub mod keys;
mod load;
pub mod model;
mod notify;
mod on_server;
mod order;
mod processes;
pub mod replication;
mod resource;
mod rules;
mod secrets;
mod settings;
mod shared;
mod shared_fencing;
mod storage_names;

use coordinatool_ha_api::ids::ResourceId;

pub use coordinatool_yaml::Problem;
pub use difference::difference;
pub use file_systems::mount_options::mount_options_to_copy;
pub use host::DEFAULT_PORT;
pub use load::{File, Loaded, load, load_with};
pub use model::*;
pub use notify::ExplicitTopics;
pub use on_server::{HostFiles, Installed, check_host, check_installed, check_mode, check_unique};
pub use secrets::{displayed_value, is_secret, may_be_secret};
pub use shared_fencing::{
    IPMI_AGENTS, SharedFenceDevice, shared_fence_devices, shared_fence_devices_by_host,
};

/// Returns a resource, its parent, and so on up to the root of its group.
pub fn with_ancestors<'a>(
    config: &'a Config,
    resource: &'a ResourceId,
) -> impl Iterator<Item = &'a ResourceId> {
    std::iter::successors(Some(resource), |child| config.resources.get(*child)?.parent.as_ref())
}
