//! From a configuration that can be read, HALO's of any age among them, to a draft.

use std::collections::BTreeMap;

use super::Imported;
use super::secrets::Secrets;
use crate::client::ha::draft::{Device, Draft, Group, Host, Resource};
use crate::ha::config::{self, Config, FenceDevice, Parameter};

/// Writes a configuration anew.
pub(super) fn import(config: &Config, secrets: &mut Secrets) -> Imported {
    let mut hosts: Vec<_> = config.hosts.values().collect();
    hosts.sort_by_key(|host| host.position);
    let hosts = hosts.into_iter().map(|host| self::host(host, secrets)).collect();
    let mut groups: Vec<_> = config.groups.values().filter(|group| group.clone_of.is_none()).collect();
    groups.sort_by_key(|group| group.position);
    let groups = groups.into_iter().map(|group| self::group(config, group)).collect();
    let mut lost = Vec::new();
    if has_more(config) {
        lost.push("what HALO has no keys for: this file is read as it is, and needs no import".to_owned());
    }
    Imported { draft: Draft { hosts, groups, ..Draft::default() }, lost, ..Imported::default() }
}

/// Whether there is more than HALO's keys can say.
fn has_more(config: &Config) -> bool {
    let resource = |resource: &config::Resource| {
        let times = [
            resource.start_timeout,
            resource.stop_timeout,
            resource.monitor_timeout,
            resource.monitor_interval,
        ];
        times.iter().any(Option::is_some)
            || config::Resource::is_instance(&resource.spec)
            || !resource.after.is_empty()
            || resource.monitor_depth != 0
            || resource.failures != config::FailurePolicy::default()
    };
    let host = |host: &config::Host| host.self_protection.is_some() || host.fencing.len() > 1;
    config.settings != config::Settings::default()
        || !config.file_systems.is_empty()
        || config.resources.values().any(|found| resource(found))
        || config.hosts.values().any(|found| host(found))
        || config.groups.values().any(|group| group.auto_failback || group.rules != config::Rules::default())
}

fn host(host: &config::Host, secrets: &mut Secrets) -> Host {
    let mut settings = Vec::new();
    if host.address != host.id.as_str() {
        settings.push(("address", host.address.clone()));
    }
    if host.port != config::DEFAULT_PORT {
        settings.push(("port", host.port.to_string()));
    }
    let mut level = |level: &config::FenceLevel| -> Vec<Device> {
        level.devices.iter().map(|device| self::device(host.id.as_str(), device, secrets)).collect()
    };
    let fencing = host.fencing.iter().map(&mut level).collect();
    Host { name: host.id.to_string(), settings, fencing }
}

fn device(host: &str, device: &FenceDevice, secrets: &mut Secrets) -> Device {
    let mut written = Device { agent: device.agent.clone(), ..Device::default() };
    for (name, value) in &device.parameters {
        match value {
            Parameter::Plain(text) => written.parameters.push((name.clone(), text.clone())),
            Parameter::File(file) => written.secrets.push((name.clone(), file.clone())),
            Parameter::Secret(secret) => {
                let file = secrets.keep(&format!("{host}-{name}"), &secret.0);
                written.secrets.push((name.clone(), file));
            }
        }
    }
    written
}

fn group(config: &Config, group: &config::Group) -> Group {
    let resource = |id| {
        let resource: &config::Resource = config.resources.get(id)?;
        let parameters: &BTreeMap<String, String> = &resource.spec.parameters;
        Some(Resource {
            name: resource.spec.id.to_string(),
            kind: resource.spec.kind.clone(),
            parameters: parameters.clone().into_iter().collect(),
            dependents: resource.children.iter().map(ToString::to_string).collect(),
            ..Resource::default()
        })
    };
    Group {
        root: group.root.to_string(),
        home: group.home.to_string(),
        failover: group.failover.iter().map(ToString::to_string).collect(),
        resources: group.members.iter().filter_map(resource).collect(),
        ..Group::default()
    }
}
