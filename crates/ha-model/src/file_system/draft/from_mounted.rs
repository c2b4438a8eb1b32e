//! A file system as it is mounted. Nothing of it is ours to format.

use std::collections::{BTreeMap, BTreeSet};

use super::text::Text;
use super::{Draft, Registered};
use crate::file_system::Role;
use crate::file_system::names::short_name;
use crate::file_system::service_nodes::ServiceNodes;
use crate::file_system::site::{Mount, Site};
use crate::ids::HostId;

/// Drafts a file system that the configuration does not have.
///
/// # Errors
/// What stands in the way, a line each.
pub fn from_mounted(site: Site<'_>, name: &str, registered: &Registered) -> Result<Draft, Vec<String>> {
    if site.config.file_systems.contains_key(name) {
        return Err(vec![format!("the configuration has {name} already")]);
    }
    let mut warnings = site.silences();
    let mut mounts = site.targets(name);
    let obstacles = obstacles(site, name, &mounts);
    if !obstacles.is_empty() {
        return Err([obstacles, warnings].concat());
    }
    mounts.dedup_by(|second, first| {
        let is_same = first.target.label == second.target.label;
        warnings
            .extend(is_same.then(|| {
                format!("{} is mounted on {} AND on {}", first.name(name), first.host, second.host)
            }));
        is_same
    });
    let missing = registered.keys().filter(|known| mounts.iter().all(|mount| mount.target.label != **known));
    warnings.extend(
        missing.map(|target| format!("{target} is known to the MGS but not mounted: add it by hand")),
    );
    let nodes = service_nodes(site, name, &mounts, registered);
    warnings.extend(mounts.iter().flat_map(|mount| doubts(site, mount, &mount.name(name), &nodes)));

    let mut text = Text::default();
    text.comments([
        format!("{name} as it was mounted. Each target's first host is its home."),
        "Nothing else may mount them: `ha validate --host-checks` looks for that on a server.".to_owned(),
    ]);
    text.comments(&warnings);
    text.top("name", name);
    let mgs = site.mgs(name);
    mgs.and_then(|mgs| site.owner(&mgs)).iter().for_each(|owner| text.top("mgs", owner));
    let hosts: BTreeSet<HostId> = mounts.iter().chain(&mgs).flat_map(|mount| site.hosts(mount)).collect();
    let nids = hosts.iter().map(|host| (host, site.nids(host)));
    text.nids(&nids.filter(|(_, nids)| !nids.is_empty()).collect::<Vec<_>>());
    text.line("targets:");
    for mount in &mounts {
        text.target(&short_name(mount.role, mount.index), None, mount.is_mgs() && mount.role == Role::Mdt);
        if let Some(resource) = site.resource(mount) {
            text.key("resource", resource.spec.id.as_str());
        } else {
            let mut hosts = site.hosts(mount);
            hosts.retain(|host| !is_left_out(site, mount, &mount.name(name), host, &nodes));
            text.hosts(&hosts);
            text.key("device", &mount.target.device);
            text.key("mountpoint", &mount.target.mountpoint);
        }
        mount.target.serial.iter().for_each(|serial| text.key("serial", serial));
    }
    Ok(Draft { text: text.0, warnings, extends: false })
}

fn obstacles(site: Site<'_>, name: &str, mounts: &[Mount<'_>]) -> Vec<String> {
    if mounts.is_empty() {
        return vec![format!("no target of {name} is mounted")];
    }
    let datasets =
        mounts.iter().filter(|mount| !mount.target.device.starts_with('/') && site.resource(mount).is_none());
    let dataset = |mount: &Mount<'_>| {
        format!(
            "{} is on ZFS ({}): it needs its resource in ha.yaml, below that of its pool; `ha discover {}` writes both",
            mount.name(name),
            mount.target.device,
            mount.host
        )
    };
    let mut all: Vec<String> = datasets.map(dataset).collect();
    if !mounts.iter().any(|mount| (mount.role, mount.index) == (Role::Mdt, 0)) {
        all.push(format!("{name}-MDT0000 is not mounted on any of the hosts"));
    }
    match site.mgs(name) {
        None => all.push(format!("the MGS of {name} is not mounted on any of the hosts")),
        Some(mgs @ Mount { system: Some(other), .. }) if other != name && site.owner(&mgs).is_none() => {
            all.push(format!(
                "the MGS of {name} is on {}: `fs import {other}` comes first",
                mgs.target.label
            ));
        }
        Some(_) => {}
    }
    all
}

/// The NIDs of the hosts, and those at which clients look for the targets. A separate MGT is expected where MDT0000 looks for it.
fn service_nodes(site: Site<'_>, name: &str, mounts: &[Mount<'_>], registered: &Registered) -> ServiceNodes {
    let mut targets = registered.clone();
    let mgt = mounts.iter().find(|mount| mount.role == Role::Mgt);
    let mdt = mounts.iter().find(|mount| (mount.role, mount.index) == (Role::Mdt, 0));
    if let Some((mgt, mdt)) = mgt.zip(mdt) {
        let nids = mdt.target.mgs_nodes.iter().flat_map(|node| node.split(','));
        targets.insert(mgt.name(name), nids.filter(|nid| *nid != "0@lo").map(str::to_owned).collect());
    }
    let hosts = site.answers().map(|(host, survey)| (host.clone(), survey.nids.clone())).collect();
    ServiceNodes { targets, hosts }
}

/// Whether a host that sees the device of a target is left out of its `hosts`.
fn is_left_out(site: Site<'_>, mount: &Mount<'_>, name: &str, host: &HostId, nodes: &ServiceNodes) -> bool {
    site.config.settings.check_service_nodes
        && site.resource(mount).is_none()
        && mount.role != Role::Mgt
        && host != mount.host
        && nodes.is_unreachable(name, host, &BTreeMap::new())
}

/// What may keep a target from failing over.
fn doubts(site: Site<'_>, mount: &Mount<'_>, name: &str, nodes: &ServiceNodes) -> Vec<String> {
    let hosts = site.hosts(mount);
    let mut all = Vec::new();
    if site.resource(mount).is_none() {
        let serial = mount.target.serial.as_deref();
        all.extend(
            serial
                .is_none()
                .then(|| format!("{name} has no serial, so it is not known which other hosts see it")),
        );
        let file = serial.and_then(|serial| serial.strip_prefix("loop:")).filter(|_| hosts.len() > 1);
        all.extend(
            file.map(|file| format!("{name} can only fail over if {file} is the same file on its hosts")),
        );
        for (host, paths) in site.others(mount).into_iter().filter(|(host, _)| !hosts.contains(host)) {
            let paths = paths.join(", ");
            all.push(format!("{name} cannot fail over to {host}, which calls its device {paths}: give that one name on all hosts"));
        }
    }
    for host in hosts.iter().filter(|host| nodes.is_unreachable(name, host, &BTreeMap::new())) {
        let advice = if is_left_out(site, mount, name, host, nodes) {
            ", so it is left out of its hosts: to fail over to it, add it there and run `fs nids`"
        } else {
            ": `fs nids` tells them"
        };
        all.push(format!("clients do not look for {name} on {host}{advice}"));
    }
    all
}
