//! Generates configuration changes while the cluster is running.

use std::sync::Arc;

use coordinatool_ha_api::ids::{GroupId, HostId, ResourceId};
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::{Config, Group, Host, Resource};
use coordinatool_sim_common::rng::Rng;

use super::device_names::{disk_of, is_cabled};
use super::scenario::{host_id, in_order};
use super::world::World;

impl World {
    /// Makes a random change to the configuration file, and usually sends a reload command.
    pub(super) fn change_configuration(&mut self) {
        let mut config = self.managers[self.leader].config.clone();
        let groups: Vec<GroupId> = config.groups.keys().cloned().collect();
        let rng = &mut self.rng.operator;
        let Some(group) = rng.pick(&groups).and_then(|id| config.groups.get(id)).cloned() else { return };
        let kind = rng.below(9);
        let what = match kind {
            0 => change_hosts(&mut config, &group, self.hosts.len(), rng),
            1 => back_to(&mut config, &self.scenario.config),
            2 => change_parameter(&mut config, &group, rng),
            3 => rename(&mut config, &group, rng),
            4 => retarget(&mut config, &group, rng),
            5 => remove_group(&mut config, &group),
            6 => remove_host(&mut config, rng),
            _ => rename_and_move(&mut config, &group, self.hosts.len(), rng),
        };
        let Some(what) = what else { return };
        self.report.renamed_and_moved += u64::from(kind > 6);
        self.report.reloads_with_reused_name += u64::from(!config.reused_storage_names().is_empty());
        self.log_trace(format_args!("configuration changed: {what}"));
        self.report.reloads += 1;
        let config = self.write_configuration(config);
        // Sometimes skip the reload, so that the manager sees the change only after a restart.
        if !self.rng.operator.one_in(5) {
            self.command(self.leader, Command::Reload { config: Box::new(config) });
        }
    }

    /// Writes a configuration to the managers' files and returns it as the managers would load it.
    pub(super) fn write_configuration(&mut self, mut config: Config) -> Config {
        self.checker.learn(&config);
        if self.scenario.lease().is_some() {
            config.source = Some(self.configurations.len().to_string().into());
            self.configurations.push(config.clone());
            self.managers.iter_mut().for_each(|manager| manager.config = config.clone());
        }
        self.managers[self.leader].config = config.clone();
        config
    }

    /// Manually stops active volumes that are no longer in the configuration.
    pub(super) fn stop_unconfigured(&mut self) {
        let config = &self.managers[self.leader].config;
        let known: Vec<String> =
            config.resources.values().filter_map(|resource| disk_of(&resource.spec)).collect();
        let mut unconfigured = Vec::new();
        for (number, host) in self.hosts.iter().enumerate() {
            let volumes = host.active.keys().filter(|volume| !known.contains(volume));
            unconfigured.extend(volumes.map(|volume| (number, volume.clone())));
            // Also stop all volumes on a host that was removed from the configuration, because the manager
            // does not stop them.
            if !config.hosts.contains_key(&host.id) {
                unconfigured.extend(host.active.keys().map(|volume| (number, volume.clone())));
            }
        }
        for (host, volume) in unconfigured {
            self.log_trace(format_args!("an administrator stops an unconfigured resource manually"));
            self.stop_volume(host, &volume);
        }
    }
}

fn change_hosts(config: &mut Config, group: &Group, hosts: usize, rng: &mut Rng) -> Option<String> {
    let mut all: Vec<HostId> = (0..hosts)
        .map(host_id)
        .filter(|id| config.hosts.contains_key(id) && is_cabled(config, group, id))
        .collect();
    if all.len() < 2 {
        return None;
    }
    let home = all.remove(rng.below(all.len() as u64) as usize);
    let failover: Vec<HostId> = all.into_iter().filter(|_| rng.one_in(2)).collect();
    let text = format!("{} has the home host {home} and the failover hosts {failover:?}", group.id);
    let group = Group { home, failover, ..group.clone() };
    config.groups.insert(group.id.clone(), Arc::new(group));
    Some(text)
}

fn back_to(config: &mut Config, first: &Config) -> Option<String> {
    *config = first.clone();
    Some("back to the initial configuration".to_owned())
}

fn some_member(config: &Config, group: &Group, rng: &mut Rng) -> Option<Resource> {
    config.resources.get(rng.pick(&group.members)?).map(|resource| (**resource).clone())
}

fn put(config: &mut Config, mut resource: Resource) {
    resource.identity = Resource::identify(&resource.spec);
    config.resources.insert(resource.spec.id.clone(), Arc::new(resource));
}

fn change_parameter(config: &mut Config, group: &Group, rng: &mut Rng) -> Option<String> {
    let mut resource = some_member(config, group, rng)?;
    let id = resource.spec.id.clone();
    resource.spec.parameters.insert("mountpoint".to_owned(), format!("/mnt/{id}/{}", rng.below(3)));
    put(config, resource);
    Some(format!("new mount point for {id}"))
}

/// Renames a resource and keeps its device. The root is never renamed, because its name is the group's name.
fn rename(config: &mut Config, group: &Group, rng: &mut Rng) -> Option<String> {
    let mut resource = some_member(config, group, rng)?;
    let old = resource.spec.id.clone();
    let new = ResourceId::from(format!("{}x", resource.spec.id));
    let parent = resource.parent.clone()?;
    for child in &resource.children {
        if let Some(child) = config.resources.get_mut(child) {
            Arc::make_mut(child).parent = Some(new.clone());
        }
    }
    if let Some(parent) = config.resources.get_mut(&parent) {
        let children = &mut Arc::make_mut(parent).children;
        children.iter_mut().filter(|child| **child == old).for_each(|child| *child = new.clone());
    }
    resource.spec.id = new.clone();
    config.resources.remove(&old);
    put(config, resource);
    let members = in_order(config, &group.root);
    config.groups.insert(group.id.clone(), Arc::new(Group { members, ..group.clone() }));
    Some(format!("{old} is renamed to {new}"))
}

/// Changes the name, mount point and hosts of a resource, so that only its device identifies it.
fn rename_and_move(config: &mut Config, group: &Group, hosts: usize, rng: &mut Rng) -> Option<String> {
    let renamed = rename(config, group, rng)?;
    let after = config.groups.get(&group.id)?.clone();
    let id = after.members.iter().find(|member| !group.members.contains(member))?;
    let mut resource = (**config.resources.get(id)?).clone();
    resource.spec.parameters.insert("mountpoint".to_owned(), format!("/mnt/{id}"));
    put(config, resource);
    let moved = change_hosts(config, &after, hosts, rng)?;
    Some(format!("{renamed}, with a new mount point; {moved}"))
}

/// Gives a resource a different device and keeps its name.
fn retarget(config: &mut Config, group: &Group, rng: &mut Rng) -> Option<String> {
    let mut resource = some_member(config, group, rng)?;
    let id = resource.spec.id.clone();
    let target = format!("dev-{id}-{}", rng.below(3));
    resource.spec.parameters.insert("target".to_owned(), target.clone());
    put(config, resource);
    Some(format!("{id} now uses {target}"))
}

fn remove_group(config: &mut Config, group: &Group) -> Option<String> {
    if config.groups.len() < 2 {
        return None;
    }
    config.groups.remove(&group.id);
    for member in &group.members {
        config.resources.remove(member);
    }
    Some(format!("group {} is removed", group.id))
}

fn remove_host(config: &mut Config, rng: &mut Rng) -> Option<String> {
    let hosts: Vec<Arc<Host>> = config.hosts.values().cloned().collect();
    if hosts.len() < 3 {
        return None;
    }
    let gone = rng.pick(&hosts)?.id.clone();
    config.hosts.remove(&gone);
    let groups: Vec<Arc<Group>> = config.groups.values().cloned().collect();
    for group in groups {
        let mut left: Vec<HostId> = group.hosts().filter(|host| **host != gone).cloned().collect();
        if left.is_empty() {
            left.push(config.hosts.keys().find(|host| is_cabled(config, &group, host))?.clone());
        }
        let home = left.remove(0);
        let group = Group { home, failover: left, ..(*group).clone() };
        config.groups.insert(group.id.clone(), Arc::new(group));
    }
    Some(format!("host {gone} is removed"))
}
