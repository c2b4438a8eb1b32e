//! Translates stonith devices and the fencing topology into the fence levels of each host.
//!
//! A level is imported with all its devices or not at all: a part of a level can report success while the host still has power.

use std::collections::BTreeMap;

use coordinatool_ha_model::config::is_secret;

use super::cluster::{Cluster, Level, Node, Primitive, Target};
use super::operations::duration;
use super::values::format_duration;
use crate::draft::{Device, Host};
use crate::import::report::Report;
use crate::import::secrets::{Secrets, is_hidden};

/// Parameters that Pacemaker interprets itself and that are translated.
const TRANSLATED: &[&str] = &[
    "pcmk_delay_base",
    "pcmk_host_argument",
    "pcmk_host_check",
    "pcmk_host_list",
    "pcmk_host_map",
    "pcmk_off_retries",
    "pcmk_off_timeout",
    "pcmk_reboot_retries",
    "pcmk_reboot_timeout",
];

/// Parameters that tune queries of the device, or that stop nodes from fencing each other. Only the manager fences.
const IRRELEVANT: &[&str] = &[
    "pcmk_delay_max",
    "pcmk_list_action",
    "pcmk_list_retries",
    "pcmk_list_timeout",
    "pcmk_monitor_action",
    "pcmk_monitor_retries",
    "pcmk_monitor_timeout",
    "pcmk_on_retries",
    "pcmk_on_timeout",
    "pcmk_status_retries",
    "pcmk_status_timeout",
];

/// Parameters of the agent that the manager sets itself.
const RESERVED: [&str; 3] = ["action", "nodename", "option"];

/// A fence device that can power off a particular node.
struct Outlet<'a> {
    primitive: &'a Primitive,
    /// The name of the node on the device, from `pcmk_host_map`.
    alias: Option<&'a str>,
}

/// Returns all hosts with their fence levels.
pub(super) fn hosts(cluster: &Cluster, secrets: &mut Secrets, report: &mut Report) -> Vec<Host> {
    let topologies: Vec<_> = cluster.nodes.iter().map(|node| topology(cluster, node, report)).collect();
    let mut outlets: BTreeMap<&str, Vec<Outlet<'_>>> = BTreeMap::new();
    for primitive in &cluster.fence_devices {
        if !is_usable(primitive, report) {
            continue;
        }
        let in_level =
            |levels: &Option<Vec<Vec<&str>>>| levels.iter().flatten().flatten().any(|id| *id == primitive.id);
        let users = cluster.nodes.iter().zip(&topologies).filter(|(_, levels)| in_level(levels));
        for (node, alias) in targets(cluster, primitive, users.map(|(node, _)| node).collect(), report) {
            outlets.entry(node).or_default().push(Outlet { primitive, alias });
        }
    }
    let mut hosts = Vec::new();
    for (node, topology) in cluster.nodes.iter().zip(topologies) {
        let outlets = outlets.remove(node.name.as_str()).unwrap_or_default();
        let mut host = Host::named(&node.name);
        for level in topology.map(|topology| levels(node, &topology, &outlets, report)).unwrap_or_default() {
            host.fencing.push(
                level.into_iter().map(|outlet| device(cluster, outlet, node, secrets, report)).collect(),
            );
        }
        hosts.push(host);
    }
    hosts
}

/// Returns the device ids of each fencing level of a node, or `None` if the levels are uncertain.
///
/// Levels for the node's name override levels for patterns and attributes. If several patterns or attributes
/// match, Pacemaker picks one at random (`find_topology_for_host`, Pacemaker 3.0).
fn topology<'a>(cluster: &'a Cluster, node: &Node, report: &mut Report) -> Option<Vec<Vec<&'a str>>> {
    if cluster.has_unreadable_level {
        return None;
    }
    let mut by_name = Vec::new();
    let mut by_selector: BTreeMap<String, Vec<&Level>> = BTreeMap::new();
    for level in &cluster.levels {
        match &level.target {
            Target::Node(name) if *name == node.name => by_name.push(level),
            Target::Pattern(pattern) if pattern.is_match(&node.name) => {
                by_selector.entry(pattern.to_string()).or_default().push(level);
            }
            Target::Attribute { name, value } if node.attributes.get(name) == Some(value) => {
                by_selector.entry(format!("{name}={value}")).or_default().push(level);
            }
            _ => {}
        }
    }
    if by_name.is_empty() && by_selector.len() > 1 {
        let selectors = by_selector.into_keys().collect::<Vec<_>>().join(" and ");
        report.error(format!(
            "fencing of {}: the fencing levels for {selectors} all match this host, so the choice \
                 is ambiguous; write its `fencing` by hand",
            node.name
        ));
        return None;
    }
    let levels = if by_name.is_empty() { by_selector.into_values().flatten().collect() } else { by_name };
    // Pacemaker joins levels that have the same index.
    let mut by_index: BTreeMap<u32, Vec<&str>> = BTreeMap::new();
    for level in levels {
        by_index.entry(level.index).or_default().extend(level.devices.iter().map(String::as_str));
    }
    Some(by_index.into_values().collect())
}

fn levels<'a>(
    node: &Node,
    topology: &[Vec<&str>],
    outlets: &'a [Outlet<'a>],
    report: &mut Report,
) -> Vec<Vec<&'a Outlet<'a>>> {
    let name = &node.name;
    if topology.is_empty() {
        // Without a topology any one device is enough. fence_kdump must come first, while the host still has power.
        let mut outlets: Vec<_> = outlets.iter().collect();
        outlets.sort_by_key(|outlet| outlet.primitive.kind != "fence_kdump");
        return outlets.into_iter().map(|outlet| vec![outlet]).collect();
    }
    for Outlet { primitive, .. } in outlets {
        if !topology.iter().flatten().any(|id| *id == primitive.id) {
            report.warn(format!(
                "fence device {} is not in any fencing level of {name}, so it is not used for that \
                     host",
                primitive.id
            ));
        }
    }
    let mut levels = Vec::new();
    for ids in topology {
        let find = |id: &&str| outlets.iter().find(|outlet| outlet.primitive.id == *id).ok_or(id.to_string());
        match ids.iter().map(find).collect() {
            Ok(level) => levels.push(level),
            Err(missing) => report.error(format!(
                "fencing level {} of {name}: {missing} is not a usable device for this host; write the complete level by hand",
                ids.join(",")
            )),
        }
    }
    levels
}

/// Returns whether a fence device can be imported. Reports its unsupported parameters.
fn is_usable(primitive: &Primitive, report: &mut Report) -> bool {
    let object = format!("fence device {}", primitive.id);
    let agent = &primitive.kind;
    if primitive.is_disabled() {
        report.warn(format!("{object} is disabled (target-role=Stopped), and is not imported"));
        return false;
    }
    if !agent.starts_with("fence_") {
        report.error(format!(
            "{object}: {agent} does not use the fence-agents API; add a fence_* agent by hand"
        ));
        return false;
    }
    if ["fence_scsi", "fence_mpath"].contains(&agent.as_str()) {
        report.error(format!(
            "{object}: {agent} needs unfencing, which is not supported; add a power fence device"
        ));
    }
    for (name, value) in &primitive.parameters {
        match (name.as_str(), value.as_str()) {
            (name, _) if TRANSLATED.contains(&name) || IRRELEVANT.contains(&name) => {}
            ("action" | "option" | "pcmk_reboot_action", "off" | "reboot")
            | ("pcmk_off_action", "off")
            | ("pcmk_on_action", "on")
            | ("pcmk_status_action", "status") => {}
            ("action" | "option" | "pcmk_off_action" | "pcmk_on_action" | "pcmk_reboot_action", _) => report.error(format!(
                "{object}: {name}={value} is not supported; check that the actions off, on and status work with this agent"
            )),
            ("pcmk_action_limit" | "pcmk_status_action", _) => {
                report.warn(format!("{object}: {name}={value} is not imported"));
            }
            (name, _) if name.starts_with("pcmk_") => report.unknown(&format!("{object}: parameter {name}")),
            _ => {}
        }
    }
    true
}

/// Returns the nodes that a device can fence, with their aliases. `users` are the nodes that have the device in a level.
fn targets<'a>(
    cluster: &'a Cluster,
    primitive: &'a Primitive,
    users: Vec<&'a Node>,
    report: &mut Report,
) -> BTreeMap<&'a str, Option<&'a str>> {
    let id = &primitive.id;
    let entries = |name: &str, separators: &'static [char]| {
        let text = primitive.parameters.get(name).map_or("", String::as_str);
        text.split(separators).filter(|entry| !entry.is_empty())
    };
    let mut listed: Vec<_> =
        entries("pcmk_host_list", &[',', ';', ' ', '\t']).map(|name| (name, None)).collect();
    for entry in entries("pcmk_host_map", &[';', ' ', '\t']) {
        // A comma separates several plugs of one node. A second colon suggests that the comma was meant to
        // separate nodes, which Pacemaker misreads.
        let is_plain = |alias: &str| !alias.is_empty() && !alias.contains(['\\', ':', '=']);
        match entry.split_once([':', '=']).filter(|(_, alias)| is_plain(alias)) {
            Some((name, alias)) => listed.push((name, Some(alias))),
            None => {
                report.error(format!(
                    "fence device {id}: {entry:?} in pcmk_host_map is not NODE:PLUG; add the device by hand"
                ));
                return BTreeMap::new();
            }
        }
    }
    let mut targets = BTreeMap::new();
    for (name, alias) in &listed {
        match cluster.node(name) {
            Some(node) => drop(targets.insert(node.name.as_str(), *alias)),
            None => report.warn(format!("fence device {id} lists {name}, which is not a cluster node")),
        }
    }
    if listed.is_empty() {
        targets.extend(users.into_iter().map(|node| (node.name.as_str(), None)));
    }
    // Without a host list, Pacemaker queries the device at run time. Do not guess from names: that could
    // power off the wrong host.
    if targets.is_empty() {
        report.error(format!(
            "fence device {id}: the input does not show which hosts it powers off; set pcmk_host_list and import again, \
             or add the device by hand"
        ));
    }
    targets
}

fn device(
    cluster: &Cluster,
    outlet: &Outlet<'_>,
    node: &Node,
    secrets: &mut Secrets,
    report: &mut Report,
) -> Device {
    let Outlet { primitive, alias } = *outlet;
    let object = format!("fence device {}", primitive.id);
    let get = |name: &str| primitive.parameters.get(name).map(String::as_str);
    let mut device = Device { agent: primitive.kind.clone(), ..Device::default() };
    for (name, value) in &primitive.parameters {
        // Pacemaker replaces `dynamic` with the name of the node.
        let is_placeholder = ["plug", "port"].contains(&name.as_str()) && value == "dynamic";
        if name.starts_with("pcmk_") || RESERVED.contains(&name.as_str()) || is_placeholder {
            continue;
        }
        if is_secret(name) || is_hidden(value) {
            device.secrets.push((name.clone(), secrets.add(&format!("{}-{name}", primitive.id), value)));
        } else {
            device.parameters.push((name.clone(), value.clone()));
        }
    }
    if let Some(other) = get("nodename").filter(|name| !name.eq_ignore_ascii_case(&node.name)) {
        report.error(format!(
            "{object}: the agent gets nodename={} instead of {other}; set `plug` by hand",
            node.name
        ));
    }
    // Without an alias, agents take the plug from `nodename`.
    let (names, value) = match get("pcmk_host_argument") {
        None | Some("plug" | "port") => (vec!["plug", "port"], alias),
        Some("none") => (Vec::new(), None),
        Some(name) => (vec![name], alias.or(Some(&node.name))),
    };
    if let Some((name, value)) = names.first().zip(value) {
        match device.parameters.iter().find(|(fixed, _)| names.contains(&fixed.as_str())) {
            None => device.parameters.push(((*name).to_owned(), value.to_owned())),
            Some((fixed, other)) if alias.is_some() && other != value => report.error(format!(
                "{object}: {fixed}={other} contradicts {}:{value} in pcmk_host_map; set the right plug by hand",
                node.name
            )),
            Some(_) => {}
        }
    }
    device.settings = settings(cluster, primitive, node, &object, report);
    device
}

fn settings(
    cluster: &Cluster,
    primitive: &Primitive,
    node: &Node,
    object: &str,
    report: &mut Report,
) -> Vec<(&'static str, String)> {
    let get = |name: &str| primitive.parameters.get(name).map(String::as_str);
    // The delay is a single duration, or one duration per node: `oss1:5s;oss2:0s`.
    let delay = get("pcmk_delay_base").and_then(|text| {
        let mut per_node = text.split([';', ' ']).filter_map(|entry| entry.split_once(':'));
        let own = per_node.find(|(name, _)| name.eq_ignore_ascii_case(&node.name));
        own.map(|(_, time)| time).or(Some(text).filter(|text| !text.contains(':')))
    });
    let default_timeout = cluster.properties.get("stonith-timeout").map(String::as_str);
    let timeout = get("pcmk_off_timeout").or(get("pcmk_reboot_timeout")).or(default_timeout);
    let mut settings = Vec::new();
    for (key, text) in [("timeout", timeout), ("delay", delay)] {
        let time = text.and_then(|text| duration(object, key, text, report));
        settings.extend(time.map(|time| (key, format_duration(time))));
    }
    let attempts = get("pcmk_off_retries").or(get("pcmk_reboot_retries"));
    settings.extend(attempts.map(|count| ("attempts", count.to_owned())));
    settings
}
