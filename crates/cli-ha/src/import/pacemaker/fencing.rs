//! Translates stonith devices and the fencing topology into the fence levels of each host.
//!
//! A level is imported with all its devices or not at all: a part of a level can report success while the
//! host still has power.
//!
//! An error in the report does not stop the translation. It means that the result lacks a resource or a
//! restriction of the input, and makes the import fail at its end.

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

/// Parameters that tune queries of the device, or that stop nodes from fencing each other. Only the manager
/// fences.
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

/// Two names of the parameter that selects a node on a fence device.
const PLUG_PARAMETERS: [&str; 2] = ["plug", "port"];

/// A fence device that can power off a particular node.
struct NodeDevice<'a> {
    primitive: &'a Primitive,
    /// The port or outlet of the node on the device, from `pcmk_host_map`.
    plug: Option<&'a str>,
}

/// Returns all hosts with their fence levels. A node's topology is the list of its levels, each with the ids
/// of its devices.
pub(super) fn hosts(cluster: &Cluster, secrets: &mut Secrets, report: &mut Report) -> Vec<Host> {
    let topologies: Vec<_> =
        cluster.nodes.iter().map(|node| device_ids_by_level(cluster, node, report)).collect();

    // Pacemaker lists the nodes of each device. The HA configuration lists the devices of each host.
    let mut devices_by_node: BTreeMap<&str, Vec<NodeDevice<'_>>> = BTreeMap::new();
    for primitive in &cluster.fence_devices {
        if !accept_or_report_agent(primitive, report) {
            continue;
        }
        report_untranslated_parameters(primitive, report);

        let mut nodes_with_device_in_level = Vec::new();
        for (node, topology) in cluster.nodes.iter().zip(&topologies) {
            if topology.iter().flatten().any(|level| level.contains(&primitive.id.as_str())) {
                nodes_with_device_in_level.push(node);
            }
        }
        for (node, plug) in fenceable_nodes(cluster, primitive, nodes_with_device_in_level, report) {
            devices_by_node.entry(node).or_default().push(NodeDevice { primitive, plug });
        }
    }

    let mut hosts = Vec::new();
    for (node, topology) in cluster.nodes.iter().zip(topologies) {
        let devices = devices_by_node.remove(node.name.as_str()).unwrap_or_default();
        let mut host = Host::named(&node.name);

        // If the fencing levels of a host are uncertain, it gets no fencing at all.
        if let Some(topology) = topology {
            for level in complete_levels(node, &topology, &devices, report) {
                let level =
                    level.into_iter().map(|device| translate_device(cluster, device, node, secrets, report));
                host.fencing.push(level.collect());
            }
        }
        hosts.push(host);
    }
    hosts
}

/// Returns the device ids of each fencing level of a node, or `None` if the levels are uncertain.
///
/// Levels for the node's name override levels for patterns and attributes. If several patterns or attributes
/// match, Pacemaker picks one at random (`find_topology_for_host`, Pacemaker 3.0).
fn device_ids_by_level<'a>(
    cluster: &'a Cluster,
    node: &Node,
    report: &mut Report,
) -> Option<Vec<Vec<&'a str>>> {
    // The unreadable level could apply to any node.
    if cluster.has_unreadable_level {
        return None;
    }

    // A selector is a pattern, or an attribute with its value.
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
            "fencing of {}: the fencing levels for {selectors} all match this host, so the choice is \
             ambiguous; write its `fencing` by hand",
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

/// Returns the devices of each fencing level of a node. `devices` lists every device that can power the node
/// off. `topology` has the device ids of each level. If `topology` is empty, each device becomes a level of
/// its own.
fn complete_levels<'a>(
    node: &Node,
    topology: &[Vec<&str>],
    devices: &'a [NodeDevice<'a>],
    report: &mut Report,
) -> Vec<Vec<&'a NodeDevice<'a>>> {
    // Without a topology any one device is enough. fence_kdump waits for a message from the host's crash
    // kernel, so it must come first, while the host still has power. `false` sorts before `true`.
    if topology.is_empty() {
        let mut devices: Vec<_> = devices.iter().collect();
        devices.sort_by_key(|device| device.primitive.kind != "fence_kdump");
        return devices.into_iter().map(|device| vec![device]).collect();
    }

    let name = &node.name;
    for id in devices.iter().map(|device| device.primitive.id.as_str()) {
        if !topology.iter().any(|level| level.contains(&id)) {
            report.warn(format!(
                "fence device {id} is not in any fencing level of {name}, so it is not used for that host"
            ));
        }
    }

    // A level is left out if one of its devices is missing: the others could report success while the host
    // still has power.
    let mut levels = Vec::new();
    for ids in topology {
        let level: Result<Vec<_>, _> =
            ids.iter().map(|id| devices.iter().find(|device| device.primitive.id == *id).ok_or(id)).collect();
        match level {
            Ok(level) => levels.push(level),
            Err(missing) => report.error(format!(
                "fencing level {} of {name}: {missing} is not a usable device for this host; write the \
                 complete level by hand",
                ids.join(",")
            )),
        }
    }
    levels
}

/// Reports a fence device that is disabled or has an unsupported agent. Returns false if the device is left
/// out.
fn accept_or_report_agent(primitive: &Primitive, report: &mut Report) -> bool {
    let object = format!("fence device {}", primitive.id);
    let agent = primitive.kind.as_str();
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

    if ["fence_scsi", "fence_mpath"].contains(&agent) {
        report.error(format!(
            "{object}: {agent} needs unfencing, which is not supported; add a power fence device"
        ));
    }
    true
}

/// Reports the parameters of a fence device that Pacemaker interprets and that cannot be translated.
fn report_untranslated_parameters(primitive: &Primitive, report: &mut Report) {
    let object = format!("fence device {}", primitive.id);
    for (name, value) in &primitive.parameters {
        match (name.as_str(), value.as_str()) {
            (name, _) if TRANSLATED.contains(&name) || IRRELEVANT.contains(&name) => {}

            // The manager always uses the actions off, on and status.
            ("action" | "option" | "pcmk_reboot_action", "off" | "reboot")
            | ("pcmk_off_action", "off")
            | ("pcmk_on_action", "on")
            | ("pcmk_status_action", "status") => {}
            ("action" | "option" | "pcmk_off_action" | "pcmk_on_action" | "pcmk_reboot_action", _) => {
                report.error(format!(
                    "{object}: {name}={value} is not supported; check that the actions off, on and status \
                     work with this agent"
                ));
            }
            // These do not change how a host is powered off, so losing them is only a warning.
            ("pcmk_action_limit" | "pcmk_status_action", _) => {
                report.warn(format!("{object}: {name}={value} is not imported"));
            }

            // The parameters without Pacemaker's prefix are passed to the agent.
            (name, _) if name.starts_with("pcmk_") => {
                report.error_unsupported(&format!("{object}: parameter {name}"))
            }
            _ => {}
        }
    }
}

/// Returns the nodes that a device can fence, each with its plug from `pcmk_host_map`, which is the device's
/// own name for the node. If the device lists no nodes, these are `nodes_with_device_in_level`. An empty
/// result has been reported as an error.
fn fenceable_nodes<'a>(
    cluster: &'a Cluster,
    primitive: &'a Primitive,
    nodes_with_device_in_level: Vec<&'a Node>,
    report: &mut Report,
) -> BTreeMap<&'a str, Option<&'a str>> {
    let id = &primitive.id;
    let mut targets = BTreeMap::new();
    let Some(listed) = listed_nodes(primitive, report) else { return targets };

    if listed.is_empty() {
        targets.extend(nodes_with_device_in_level.into_iter().map(|node| (node.name.as_str(), None)));
    }
    for (name, plug) in listed {
        if let Some(node) = cluster.node(name) {
            targets.insert(node.name.as_str(), plug);
        } else {
            report.warn(format!("fence device {id} lists {name}, which is not a cluster node"));
        }
    }

    // Without a host list, Pacemaker queries the device at run time. Do not guess from names: that could
    // power off the wrong host.
    if targets.is_empty() {
        report.error(format!(
            "fence device {id}: the input does not show which hosts it powers off; set pcmk_host_list and \
             import again, or add the device by hand"
        ));
    }
    targets
}

/// Returns the names in `pcmk_host_list`, and those in `pcmk_host_map` with their plugs. Reports an invalid
/// map and returns `None`.
fn listed_nodes<'a>(
    primitive: &'a Primitive,
    report: &mut Report,
) -> Option<Vec<(&'a str, Option<&'a str>)>> {
    let host_list = primitive.parameter("pcmk_host_list").unwrap_or_default().split([',', ';', ' ', '\t']);
    let mut listed: Vec<_> = host_list.filter(|name| !name.is_empty()).map(|name| (name, None)).collect();

    let host_map = primitive.parameter("pcmk_host_map").unwrap_or_default().split([';', ' ', '\t']);
    for entry in host_map.filter(|entry| !entry.is_empty()) {
        // An entry is `NODE:PLUG` or `NODE=PLUG`. Reject `a:1,b:2`: Pacemaker reads `1,b:2` as the plugs of
        // `a`, which is surely a mistake. Also reject backslash escapes, which are not translated.
        match entry.split_once([':', '=']) {
            Some((name, plug)) if !plug.is_empty() && !plug.contains(['\\', ':', '=']) => {
                listed.push((name, Some(plug)));
            }
            _ => {
                report.error(format!(
                    "fence device {}: {entry:?} in pcmk_host_map is not NODE:PLUG; add the device by hand",
                    primitive.id
                ));
                return None;
            }
        }
    }
    Some(listed)
}

/// Translates a fence device for one node. Secret parameters are added to `secrets`, and the device gets the
/// paths of their files.
fn translate_device(
    cluster: &Cluster,
    source: &NodeDevice<'_>,
    node: &Node,
    secrets: &mut Secrets,
    report: &mut Report,
) -> Device {
    let primitive = source.primitive;
    let object = format!("fence device {}", primitive.id);
    let mut device = Device { agent: primitive.kind.clone(), ..Device::default() };

    // A value that the input masks, for example as `******`, is probably a password too, whatever its name.
    for (name, value) in primitive.parameters.iter().filter(|(name, value)| is_for_agent(name, value)) {
        if is_secret(name) || is_hidden(value) {
            device.secrets.push((name.clone(), secrets.add(&format!("{}-{name}", primitive.id), value)));
        } else {
            device.parameters.push((name.clone(), value.clone()));
        }
    }

    // The manager sets `nodename` itself. If the input sets a different `nodename`, the agent could power off
    // the wrong host.
    if let Some(other) = primitive.parameter("nodename")
        && !other.eq_ignore_ascii_case(&node.name)
    {
        report.error(format!(
            "{object}: the agent gets nodename={} instead of {other}; set `plug` by hand",
            node.name
        ));
    }

    add_plug(&mut device, source, node, &object, report);
    device.settings = timing_settings(cluster, primitive, node, &object, report);
    device
}

/// Returns whether a parameter is passed to the fence agent as it is.
fn is_for_agent(name: &str, value: &str) -> bool {
    // Pacemaker replaces `dynamic` with the name of the node.
    let is_placeholder = PLUG_PARAMETERS.contains(&name) && value == "dynamic";
    !name.starts_with("pcmk_") && !RESERVED.contains(&name) && !is_placeholder
}

/// Adds the parameter that tells the agent which node to power on or off, as Pacemaker does at each call.
fn add_plug(device: &mut Device, source: &NodeDevice<'_>, node: &Node, object: &str, report: &mut Report) {
    let (names, plug) = match (source.primitive.parameter("pcmk_host_argument"), source.plug) {
        (Some("none"), _) => return,
        // If `pcmk_host_map` has no plug for the node, the fence agent uses `nodename` as the plug.
        (None | Some("plug" | "port"), None) => return,
        (None | Some("plug" | "port"), Some(plug)) => (PLUG_PARAMETERS.to_vec(), plug),
        (Some(name), plug) => (vec![name], plug.unwrap_or(&node.name)),
    };

    let Some((name, fixed)) = device.parameters.iter().find(|(name, _)| names.contains(&name.as_str()))
    else {
        return device.parameters.push((names[0].to_owned(), plug.to_owned()));
    };
    if source.plug.is_some() && fixed != plug {
        report.error(format!(
            "{object}: {name}={fixed} contradicts {}:{plug} in pcmk_host_map; set the right plug by hand",
            node.name
        ));
    }
}

/// Returns the timeout, the delay and the number of attempts of a device.
fn timing_settings(
    cluster: &Cluster,
    primitive: &Primitive,
    node: &Node,
    object: &str,
    report: &mut Report,
) -> Vec<(&'static str, String)> {
    // The manager only powers off, so the settings for `off` take precedence over those for `reboot`.
    let timeout = primitive
        .parameter("pcmk_off_timeout")
        .or(primitive.parameter("pcmk_reboot_timeout"))
        .or(cluster.properties.get("stonith-timeout").map(String::as_str));
    let attempts = primitive.parameter("pcmk_off_retries").or(primitive.parameter("pcmk_reboot_retries"));
    let delay = primitive.parameter("pcmk_delay_base").and_then(|text| delay_of(node, text));

    let mut settings = Vec::new();
    for (key, text) in [("timeout", timeout), ("delay", delay)] {
        if let Some(time) = text.and_then(|text| duration(object, key, text, report)) {
            settings.push((key, format_duration(time)));
        }
    }
    settings.extend(attempts.map(|count| ("attempts", count.to_owned())));
    settings
}

/// Reads `pcmk_delay_base`, which is a single duration, or one duration per node: `oss1:5s;oss2:0s`.
fn delay_of<'a>(node: &Node, text: &'a str) -> Option<&'a str> {
    if !text.contains(':') {
        return Some(text);
    }
    let mut by_node = text.split([';', ' ']).filter_map(|entry| entry.split_once(':'));
    by_node.find(|(name, _)| name.eq_ignore_ascii_case(&node.name)).map(|(_, delay)| delay)
}
