//! Imports a file that the HA configuration loader accepts, which includes all versions of HALO's format.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinatool_ha_model::config;
use coordinatool_ha_model::config::{Config, FenceDevice, Loaded, Parameter};

use super::report::Report;
use super::secrets::Secrets;
use crate::draft::{Device, Draft, Group, Host, Resource, render};

/// Copies the settings that HALO supports. Reports an error if the file has any other setting.
pub(super) fn import(loaded: &Loaded, secrets: &mut Secrets, report: &mut Report) -> Draft {
    let config = &loaded.config;
    let mut hosts: Vec<_> = config.hosts.values().collect();
    hosts.sort_by_key(|host| host.position);
    let hosts = hosts.into_iter().map(|host| self::host(host, secrets)).collect();
    let mut groups: Vec<_> = config.groups.values().filter(|group| group.clone_of.is_none()).collect();
    groups.sort_by_key(|group| group.position);
    let groups = groups.into_iter().map(|group| self::group(config, group)).collect();
    let draft = Draft { hosts, groups, ..Draft::default() };
    for warning in &loaded.warnings {
        report.warn(format!("line {}: {}", warning.line, warning.message));
    }
    // Load the rendered draft and compare it with the input. This detects every lost setting, including keys
    // that future versions add.
    let copy = config::load(&render(&draft), "generated configuration");
    if !copy.is_ok_and(|copy| without_secrets(&copy.config) == without_secrets(config)) {
        report.error(
            "settings that HALO does not support; this file is already a coordinatool \
                 configuration and needs no import, so use it unchanged"
                .to_owned(),
        );
    }
    draft
}

/// Blanks the secrets of fence devices, which the import moves into files.
fn without_secrets(config: &Config) -> Config {
    let mut config = config.clone();
    let levels = config.hosts.values_mut().flat_map(|host| &mut Arc::make_mut(host).fencing);
    for device in levels.flat_map(|level| &mut level.devices) {
        let values = Arc::make_mut(device).parameters.values_mut();
        for value in values.filter(|value| !matches!(value, Parameter::Plain(_))) {
            *value = Parameter::File(String::new());
        }
    }
    config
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
                let file = secrets.add(&format!("{host}-{name}"), &secret.0);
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
