//! Imports a file that the HA configuration loader accepts, which includes all versions of HALO's format.

use std::collections::BTreeSet;
use std::sync::Arc;

use coordinatool_alert::receiver::Parameter;
use coordinatool_ha_api::ids::ResourceId;
use coordinatool_ha_model::config;
use coordinatool_ha_model::config::{Config, FenceDevice, Loaded};

use super::report::Report;
use super::secrets::Secrets;
use crate::draft::{Device, Draft, Group, Host, Resource, render};

/// Copies the settings that HALO supports. Reports an error if the file has any other setting.
pub(super) fn import(loaded: &Loaded, secrets: &mut Secrets, report: &mut Report) -> Draft {
    let config = &loaded.config;
    let hosts = config.hosts_in_file_order().into_iter().map(|host| self::host(host, secrets)).collect();
    let groups = groups(config);
    let draft = Draft { hosts, groups, ..Draft::default() };
    for warning in &loaded.warnings {
        report.warn(format!("line {}: {}", warning.line, warning.message));
    }

    // Load the rendered draft and compare it with the input. This detects every lost setting, including keys
    // that future versions add.
    let copy = config::load(&render(&draft), "generated configuration");
    if !copy.is_ok_and(|copy| without_secrets(&copy.config) == without_secrets(config)) {
        let error = "the file has settings that HALO does not support; it is already a coordinatool \
             configuration and needs no import, so use it unchanged";
        report.error(error.to_owned());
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

    let mut fencing = Vec::new();
    for level in &host.fencing {
        fencing.push(
            level.devices.iter().map(|device| self::device(host.id.as_str(), device, secrets)).collect(),
        );
    }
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

fn groups(config: &Config) -> Vec<Group> {
    let (instances, written): (Vec<&config::Group>, Vec<&config::Group>) =
        config.groups_in_file_order().into_iter().partition(|group| group.clone_of.is_some());
    let mut groups: Vec<Group> = written.into_iter().map(|group| self::group(config, group)).collect();

    // The loader has turned each resource with several parents into a clone, whose instances are the
    // dependents of those parents. The generated file must list such a resource only once, as the input did.
    let dependents: BTreeSet<&ResourceId> =
        config.resources.values().flat_map(|parent| &parent.children).collect();
    let mut shared: Vec<&config::Group> =
        instances.into_iter().filter(|group| dependents.contains(&group.root)).collect();
    shared.dedup_by(|next, first| next.clone_of == first.clone_of);

    // A draft has resources only inside groups. Which group lists them does not matter in the file.
    if let Some(last) = groups.last_mut() {
        last.resources.extend(shared.into_iter().flat_map(|instance| resources(config, instance)));
    }
    groups
}

fn group(config: &Config, group: &config::Group) -> Group {
    Group {
        root: group.root.to_string(),
        home: group.home.to_string(),
        failover: group.failover.iter().map(ToString::to_string).collect(),
        resources: resources(config, group),
        ..Group::default()
    }
}

fn resources(config: &Config, group: &config::Group) -> Vec<Resource> {
    let members = group.members.iter().filter_map(|id| config.resources.get(id));
    members.map(|member| resource(config, member)).collect()
}

fn resource(config: &Config, resource: &config::Resource) -> Resource {
    // The instances of a cloned dependent are adjacent in `children`, so `dedup` leaves one name for them.
    let children = resource.children.iter().filter_map(|id| config.resources.get(id));
    let mut dependents: Vec<String> = children.map(|child| child.spec_as_written().id.to_string()).collect();
    dependents.dedup();

    let spec = resource.spec_as_written();
    Resource {
        name: spec.id.to_string(),
        kind: spec.kind,
        parameters: spec.parameters.into_iter().collect(),
        dependents,
        ..Resource::default()
    }
}
