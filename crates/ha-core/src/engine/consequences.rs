//! The preview of a reload: its effect on running resources.
//!
//! The preview applies the new configuration to a scratch engine, so it identifies resources by the same code
//! as the reload.

use coordinatool_base::time::Now;
use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_api::reasons::join;
use coordinatool_ha_model::config::{Config, Group};
use coordinatool_ha_model::state::State;

use super::event::{LostState, Start};
use super::machine::Engine;
use super::view::View;

impl View<'_> {
    /// Describes for the operator what a reload with `new` would do. Changes nothing.
    pub(super) fn consequences_of_reload(&self, now: Now, new: &Config) -> Vec<String> {
        let mut consequences = Vec::new();
        if new.settings.etcd != self.config.settings.etcd {
            consequences
                .push("the changed etcd settings take effect on each manager when it restarts".to_owned());
        }

        let scratch = self.scratch_engine_with(now, new);
        let after = scratch.view();
        if !self.may_act() && after.may_act() {
            consequences.extend(self.consequences_of_stored_commands());
        }
        for group in self.config.groups.values() {
            consequences.extend(self.consequences_of_removal(group, &after));
        }
        for group in new.groups.values() {
            consequences.extend(self.consequences_for_group(group, &after));
        }

        for (id, resource) in &new.resources {
            if self.config.resources.get(id).is_some_and(|old| old.definition() != resource.definition()) {
                consequences.push(format!(
                    "the kind or the parameters of {id} change; the resource starts with the new settings \
                     only after it is proven stopped with the old settings on all hosts"
                ));
            }
        }
        consequences
    }

    /// Describes the jobs and stops that take effect when the manager begins to act. After the restore of a backup, they can be
    /// long outdated.
    pub(super) fn consequences_of_stored_commands(&self) -> Vec<String> {
        let mut consequences = Vec::new();
        for (id, command) in self.state.commands.iter().filter(|(id, _)| self.jobs.get(id).is_some()) {
            consequences.push(format!(
                "command {id} ({}) will continue; if it is outdated, run `ctool job cancel {id}` while `manage` is false",
                command.what
            ));
        }

        for group in self.config.groups.values().filter(|group| self.is_managed(&group.id)) {
            for member in group.members.iter().filter(|member| self.has_own_stop(member)) {
                // Before a takeover the agents refuse this manager, so it has observed nothing.
                let Some((_, definition)) = self.resources.definition_of(member) else { continue };
                let state = match self.resources.running_on(member) {
                    Some(host) => format!("is running on {host}"),
                    None if definition.candidates.values().all(|observed| observed.is_stopped()) => continue,
                    None => "may be running".to_owned(),
                };
                consequences.push(format!(
                    "{member} {state}, and will be stopped because of an earlier command; to keep it running, run \
                     `ctool ha start {member}` while `manage` is false"
                ));
            }
        }
        consequences
    }

    /// Builds a scratch engine with this engine's observations and operator decisions, and applies `config`
    /// to it. Its effects are never executed.
    fn scratch_engine_with(&self, now: Now, config: &Config) -> Engine {
        // Copy only the parts of the state that decide where a resource may be, and whether it is managed.
        let state = State {
            candidates: self.state.candidates.clone(),
            storage_scopes: self.state.storage_scopes.clone(),
            groups: self.state.groups.clone(),
            hosts: self.state.hosts.clone(),
            stopped: self.marks().map(|mark| mark.stored_name()).collect(),
            maintenance_until: self.state.maintenance_until,
            went_back: self.state.went_back.clone(),
            in_service: self.state.in_service.clone(),
            retired: self.state.retired.clone(),
            ..State::default()
        };

        let start = Start {
            config: config.clone(),
            manage: self.leadership.manages_by_default(),
            state,
            lost: LostState::No,
            new_manager: self.leadership.manager(),
            run: self.leadership.run(),
        };

        // A manager that another one has replaced starts and stops nothing, so the preview must know that
        // too.
        let mut scratch = Engine::idle(now, start, self.resources.clone());
        if let Some(epoch) = self.leadership.superseded() {
            scratch.leadership.supersede(epoch);
        }
        scratch.apply_configuration(now, Some(self.config));
        scratch
    }

    /// Describes the effect on members of a running group that have no replacement in the new configuration.
    /// `group` is from the current configuration, and `after` is the view with the new one. Returns `None` if
    /// the group is not running, or if no running member is affected.
    fn consequences_of_removal(&self, group: &Group, after: &View<'_>) -> Option<String> {
        let id = &group.id;
        let host = self.current_host(group)?;
        let is_removed = !after.config.groups.contains_key(id);

        // When a reload removes a process resource, the manager stops it. Any other removed resource keeps
        // running.
        let is_process_group = group.rules.level.is_some();
        if is_process_group {
            return if is_removed { Some(format!("{id} will be stopped on {host}")) } else { None };
        }

        let mut dropped: Vec<&ResourceId> =
            group.members.iter().filter(|member| !self.has_replacement(member, after)).collect();
        if is_removed && dropped.len() == group.members.len() {
            return Some(format!("{id} will no longer be managed; it keeps running on {host}"));
        }

        dropped.retain(|member| {
            self.resources.state_of(member, &host).is_some_and(|observed| observed.is_running_or_changing())
        });
        if dropped.is_empty() {
            return None;
        }
        Some(format!(
            "these resources will no longer be managed but keep running on {host}: {}",
            join(&dropped, ", ")
        ))
    }

    /// Returns true if a group of the new configuration contains the resource `member`, under the same name
    /// or under another one.
    fn has_replacement(&self, member: &ResourceId, after: &View<'_>) -> bool {
        let Some((definition, _)) = self.resources.definition_of(member) else { return false };
        after
            .resources
            .same_resource(definition)
            .filter_map(|(_, other)| after.config.resources.get(&other.spec.id))
            .any(|resource| after.config.groups.contains_key(&resource.group))
    }

    /// Describes the effect on a group of the new configuration. `after` is the view with that configuration.
    /// An existing group that is not running or is already frozen gets no description.
    fn consequences_for_group(&self, group: &Group, after: &View<'_>) -> Vec<String> {
        let id = &group.id;
        let old = self.config.groups.get(id);

        // A reload can combine resources that run on different hosts into one group.
        let members_by_host = after.members_by_host(group);
        if members_by_host.len() > 1 && !after.is_remote_mount(group) {
            let was_frozen = old.is_some_and(|old| self.members_by_host(old).len() > 1);
            if was_frozen {
                return Vec::new();
            }
            let hosts: Vec<&HostId> = members_by_host.keys().collect();
            return vec![format!(
                "{id} will be frozen: its resources are active on more than one host ({}), so the manager \
                 will take no action on the group",
                join(&hosts, ", ")
            )];
        }

        // Several hosts may mount the same remote file system. The scratch engine cannot tell which of them
        // runs the group, so take the host from the current engine.
        let location = if after.is_remote_mount(group) {
            old.and_then(|old| self.current_host(old))
        } else {
            after.current_host(group)
        };
        match location {
            Some(host) => self.consequences_for_running_group(group, &host, after),
            None if old.is_some() => Vec::new(),
            None if after.may_act() && after.is_managed(id) && !after.is_stopped_by_operator(group) => {
                vec![format!(
                    "{id} will be probed on all its hosts and started if it is not running anywhere"
                )]
            }
            None => vec![format!("{id} will be probed on all its hosts but not started")],
        }
    }

    /// Describes the effect of the reload on `group`, whose resources are running on `host`. `group` is from
    /// the new configuration.
    fn consequences_for_running_group(&self, group: &Group, host: &HostId, after: &View<'_>) -> Vec<String> {
        let id = &group.id;
        let old = self.config.groups.get(id);
        let may_stay = group.hosts().any(|own| own == host);

        // A member with a new name may be a running resource that was renamed.
        let mut consequences = Vec::new();
        for member in group.members.iter().filter(|member| !self.config.resources.contains_key(*member)) {
            let Some(previous) = after.active_under_other_name(member, host) else { continue };
            let mut text = format!("{member} is the same resource as {previous}, which is running on {host}");
            if may_stay {
                text.push_str(&format!(
                    "; the resource keeps running if a probe with the new definition finds it active; \
                     otherwise you must stop and start {id}"
                ));
            }
            consequences.push(text);
        }

        // Next, describe the effect on the group as a whole. The setting `level` selects which processes of a
        // group run.
        if !may_stay && after.may_act() && after.is_managed(id) {
            consequences.push(format!(
                "{id} will move away from {host}, which is no longer one of its configured hosts; the move \
                 begins as soon as a configured host can run the group"
            ));
        } else if !may_stay {
            consequences.push(format!(
                "{id} stays on {host} until it is managed again, although {host} is no longer one of its \
                 hosts"
            ));
        } else if old.is_some_and(|old| old.rules.level != group.rules.level) {
            consequences.push(format!(
                "the `level` of {id} changes: on {host}, the processes that the new level does not include \
                 will be stopped, then the processes that it adds will be started"
            ));
        } else if old.is_none() && consequences.is_empty() {
            consequences.push(format!("{id} stays on {host}, where its resources are running"));
        }
        consequences
    }

    /// Returns the other name under which a configured resource is active on a host, if there is one.
    fn active_under_other_name(&self, resource: &ResourceId, host: &HostId) -> Option<&ResourceId> {
        let (definition, _) = self.resources.definition_of(resource)?;
        let active = self.resources.same_resource(definition).filter(|(_, other)| {
            other.candidates.get(host).is_some_and(|observed| observed.is_running_or_changing())
        });
        active.map(|(_, other)| &other.spec.id).find(|name| *name != resource)
    }
}
