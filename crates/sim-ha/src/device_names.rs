//! Generates device names that are ambiguous: plain words, and one name for different disks on different
//! hosts.

use std::sync::Arc;

use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::config::{Config, Group, Resource};
use coordinatool_ha_model::protocol::ResourceSpec;
use coordinatool_sim_common::rng::Rng;

use super::scenario::host_id;

/// A resource parameter that only the simulator reads. It selects whether the even or the odd hosts are
/// cabled to the disk.
const SIDE: &str = "side";

/// Returns the physical disk that a resource uses.
pub(super) fn disk_of(spec: &ResourceSpec) -> Option<String> {
    let target = spec.parameters.get("target").or_else(|| spec.parameters.get("pool"))?;
    Some(spec.parameters.get(SIDE).map_or_else(|| target.clone(), |side| format!("{target} of side {side}")))
}

/// Returns whether a host is cabled to all disks of a group.
pub(super) fn is_cabled(config: &Config, group: &Group, host: &HostId) -> bool {
    let number: usize = host.as_str().trim_start_matches('h').parse().unwrap_or(0);
    let members = group.members.iter().filter_map(|member| config.resources.get(member));
    members
        .filter_map(|member| member.spec.parameters.get(SIDE))
        .all(|side| *side == (number % 2).to_string())
}

/// In some runs, gives the resources a kind that is unknown to the manager, or gives two groups the same
/// device name.
pub(super) fn vary(config: &mut Config, seed: u64) {
    let mut rng = Rng::stream(seed, "device names");
    if rng.one_in(4) {
        for resource in config.resources.values_mut().map(Arc::make_mut) {
            "site/volume".clone_into(&mut resource.spec.kind);
            resource.identity = Resource::identify(&resource.spec);
        }
    }
    let hosts = config.hosts.len();
    let floats = config.groups.values().any(|group| group.rules.floats);
    if hosts < 4 || config.groups.len() < 2 || floats || rng.one_in(2) {
        return;
    }
    for (side, group) in config.groups.values_mut().map(Arc::make_mut).take(2).enumerate() {
        group.home = host_id(side);
        group.failover = vec![host_id(side + 2)];
        let Some(resource) = group.members.last().and_then(|member| config.resources.get_mut(member)) else {
            continue;
        };
        let resource = Arc::make_mut(resource);
        resource.spec.parameters.insert("target".to_owned(), "mpatha".to_owned());
        resource.spec.parameters.insert(SIDE.to_owned(), side.to_string());
        resource.identity = Resource::identify(&resource.spec);
    }
}
