//! Finds the groups that cannot share a host, although no `apart_from` says so.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::ids::{GroupId, HostId};
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::storage;

/// A mount point or a role that only one target on a host can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Exclusive<'a> {
    /// A second mount would hide the first, whose monitor and stop then fail.
    Mountpoint(&'a str),
    Mgs,
}

/// Returns the rivals of each group that has any.
pub(super) fn find(config: &Config) -> BTreeMap<GroupId, BTreeSet<GroupId>> {
    let all_mgs: BTreeSet<_> = config.file_systems.values().map(|system| &system.mgs.resource).collect();

    let mut users: BTreeMap<(&HostId, Exclusive<'_>), BTreeSet<&GroupId>> = BTreeMap::new();
    for target in config.resources.values().filter(|resource| storage::is_target(&resource.spec)) {
        let mut needs = Vec::from_iter(storage::mountpoint(&target.spec).map(Exclusive::Mountpoint));
        if all_mgs.contains(&target.spec.id) {
            needs.push(Exclusive::Mgs);
        }
        for host in config.hosts_of(target) {
            for need in &needs {
                users.entry((host, *need)).or_default().insert(&target.group);
            }
        }
    }

    let mut rivals: BTreeMap<GroupId, BTreeSet<GroupId>> = BTreeMap::new();
    for groups in users.values().filter(|groups| groups.len() > 1) {
        for &group in groups {
            let others = groups.iter().copied().filter(|other| *other != group);
            rivals.entry(group.clone()).or_default().extend(others.cloned());
        }
    }
    rivals
}
