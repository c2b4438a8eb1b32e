//! From stonith devices and their topology to the fence levels of hosts.

use std::collections::BTreeMap;

use super::{Cluster, Primitive};
use crate::client::ha::draft::{Device, Host};
use crate::client::ha::import::Imported;
use crate::client::ha::import::secrets::Secrets;
use crate::ha::config::is_secret;

/// Hosts with their fence devices.
pub(super) fn hosts(cluster: &Cluster, secrets: &mut Secrets, imported: &mut Imported) -> Vec<Host> {
    let mut devices: BTreeMap<&str, Vec<(&str, Device)>> = BTreeMap::new();
    for primitive in cluster.primitives.iter().filter(|primitive| primitive.class == "stonith") {
        if !primitive.kind.starts_with("fence_") {
            let what = format!(
                "fence device {}: {} is no agent of the fence-agents API",
                primitive.id, primitive.kind
            );
            imported.lost.push(what);
            continue;
        }
        let targets = targets(cluster, primitive, imported);
        if targets.is_empty() {
            imported
                .lost
                .push(format!("fence device {}: it does not say which hosts it powers off", primitive.id));
        }
        for (node, plug) in targets {
            let device = device(cluster, primitive, node, plug.as_deref(), secrets);
            devices.entry(node).or_default().push((&primitive.id, device));
        }
        unused(primitive, imported);
    }
    let mut host = |node: &String| {
        let mut own = devices.remove(node.as_str()).unwrap_or_default();
        let mut levels: Vec<_> = cluster.levels.iter().filter(|level| level.node == *node).collect();
        levels.sort_by_key(|level| level.index);
        let mut fencing = Vec::new();
        for level in levels {
            let mut take = |id: &String| {
                let place = own.iter().position(|(device, _)| device == id);
                if place.is_none() {
                    imported.lost.push(format!(
                        "fence device {id} in level {} of {node}: it is not for {node}",
                        level.index
                    ));
                }
                place.map(|place| own.remove(place).1)
            };
            fencing.push(level.devices.iter().filter_map(&mut take).collect());
        }
        // Without a topology any device will do; with one, only what is in it. A dump is written before the power is off, or never.
        if fencing.is_empty() {
            own.sort_by_key(|(_, device)| device.agent != "fence_kdump");
            fencing = own.into_iter().map(|(_, device)| vec![device]).collect();
        }
        fencing.retain(|level: &Vec<Device>| !level.is_empty());
        Host { fencing, ..Host::named(node) }
    };
    cluster.nodes.iter().map(&mut host).collect()
}

/// Which nodes a device powers off, with the name that each has there.
fn targets<'a>(
    cluster: &'a Cluster,
    primitive: &Primitive,
    imported: &mut Imported,
) -> Vec<(&'a str, Option<String>)> {
    let known = |name: &str| cluster.nodes.iter().find(|node| *node == name).map(String::as_str);
    let get = |name: &str| primitive.parameters.get(name).map(String::as_str).unwrap_or_default();
    let separated = |text: &'static [char], from: &str| -> Vec<String> {
        from.split(text).map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
    };
    let map = separated(&[';', ' ', '\t'], get("pcmk_host_map"));
    let mapped: Vec<_> = map
        .iter()
        .filter_map(|pair| pair.split_once([':', '=']))
        .filter_map(|(node, plug)| Some((known(node)?, Some(plug.to_owned()))))
        .collect();
    let listed = separated(&[',', ';', ' ', '\t'], get("pcmk_host_list"));
    let listed: Vec<_> = listed.iter().filter_map(|node| Some((known(node)?, None))).collect();
    if !mapped.is_empty() || !listed.is_empty() {
        let more = listed.into_iter().filter(|(node, _)| !mapped.iter().any(|(mapped, _)| mapped == node));
        return mapped.iter().cloned().chain(more).collect();
    }
    // Pacemaker asks the device then. Its name, or what it is told, may say as much.
    let says = |node: &&String| {
        let names = |text: &str| {
            let mut parts = text.split(|c: char| !c.is_ascii_alphanumeric());
            parts.any(|part| part == node.as_str()) || text == node.as_str()
        };
        names(&primitive.id) || primitive.parameters.values().any(|value| names(value))
    };
    let said: Vec<_> = cluster.nodes.iter().filter(says).collect();
    if let [node] = said.as_slice() {
        imported.notes.push(format!("fence device {}: by its name it is taken for {node}'s", primitive.id));
        return vec![(node.as_str(), None)];
    }
    Vec::new()
}

/// Times that Pacemaker keeps beside the agent's parameters.
const TAKEN: &[&str] = &[
    "pcmk_host_list",
    "pcmk_host_map",
    "pcmk_host_check",
    "pcmk_off_timeout",
    "pcmk_off_retries",
    "pcmk_delay_base",
];

fn unused(primitive: &Primitive, imported: &mut Imported) {
    let unused =
        |name: &&String| name.starts_with("pcmk_") && !TAKEN.contains(&name.as_str()) || is_action(name);
    for name in primitive.parameters.keys().filter(unused) {
        imported.notes.push(format!("{name} of fence device {} means nothing here", primitive.id));
    }
}

/// What the manager says itself.
fn is_action(name: &str) -> bool {
    matches!(name, "action" | "nodename" | "option")
}

fn device(
    cluster: &Cluster,
    primitive: &Primitive,
    node: &str,
    plug: Option<&str>,
    secrets: &mut Secrets,
) -> Device {
    let get = |name: &str| primitive.parameters.get(name);
    let mut device = Device { agent: primitive.kind.clone(), ..Device::default() };
    for (name, value) in &primitive.parameters {
        let is_plug = plug.is_some() && matches!(name.as_str(), "plug" | "port");
        if name.starts_with("pcmk_") || is_action(name) || is_plug {
            continue;
        }
        if is_secret(name) {
            device.secrets.push((name.clone(), secrets.keep(&format!("{}-{name}", primitive.id), value)));
        } else {
            device.parameters.push((name.clone(), value.clone()));
        }
    }
    if let Some(plug) = plug {
        device.parameters.push(("plug".to_owned(), plug.to_owned()));
    }
    // A time may be given for each node: `oss1:5s;oss2:0s`.
    let delay = get("pcmk_delay_base").and_then(|text| {
        let own =
            text.split([';', ' ']).find_map(|part| part.split_once(':').filter(|(name, _)| *name == node));
        own.map(|(_, time)| time).or(Some(text.as_str()).filter(|text| !text.contains(':')))
    });
    let timeout = get("pcmk_off_timeout").or_else(|| cluster.properties.get("stonith-timeout"));
    for (name, value) in
        [("timeout", timeout.and_then(|text| super::time(text))), ("delay", delay.and_then(super::time))]
    {
        device.settings.extend(value.map(|value| (name, value)));
    }
    let attempts = get("pcmk_off_retries")
        .filter(|text| text.parse().is_ok_and(|count: u32| (1..=100).contains(&count)));
    device.settings.extend(attempts.map(|count| ("attempts", count.clone())));
    device
}
