//! Commands for individual resources and groups: start, stop and clear.

use std::collections::BTreeSet;

use coordinatool_base::time::Now;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::{GroupId, ResourceId};
use coordinatool_ha_model::command::{Denial, Goal};
use coordinatool_ha_model::config::{Group, Resource};
use coordinatool_ha_model::state::record::GroupFlags;
use coordinatool_ha_model::state::{JobRecord, Record};

use super::{CommandPlan, FollowUp};
use crate::engine::machine::Engine;
use crate::engine::view::View;
use crate::engine::view::management::{conflict, not_found};

impl View<'_> {
    /// Rejects a start or stop in a group that an operator or a job currently controls.
    fn require_managed(&self, verb: &str, target: &str, group: &GroupId) -> Result<(), Denial> {
        if self.groups.is_not_in_service(&target.into()) {
            return conflict(format!("Could not {verb} '{target}': it is not in service yet."));
        }
        if self.is_managed(group) {
            return Ok(());
        }
        if self.groups.is_held_by_job(group) {
            return conflict(format!(
                "Could not {verb} '{target}': {group} is not in service yet, or a job is working \
                     on its device."
            ));
        }
        conflict(format!("Could not {verb} '{target}': {group} is unmanaged or in maintenance."))
    }

    pub(in crate::engine) fn records_to_start(&self, resource: &ResourceId) -> Result<Vec<Record>, Denial> {
        Ok(self.plan_start(resource.as_str())?.records)
    }

    pub(super) fn plan_start(&self, target: &str) -> Result<CommandPlan, Denial> {
        let resource = self.managed_resource("start", target)?;
        let group = self.group(&resource.group)?;
        if group.rules.is_stopped() {
            return conflict(format!(
                "Could not start '{target}': its group is configured with `level: stop`."
            ));
        }

        let mut records = match resource.parent {
            None => self.renew_stop_flags(&group.members),
            Some(_) => self.renew_stop_flags(self.with_ancestors(&resource.spec.id)),
        };
        records.extend(self.flags_for_start(group, resource));
        Ok(CommandPlan {
            consequences: vec![format!("{target} and the resources that it depends on will be started")],
            records,
            goal: Goal::Up { group: group.id.clone(), resource: resource.spec.id.clone() },
            ..CommandPlan::new(EventKind::Start, target)
        })
    }

    /// Withdraws the stop of a running resource in observe mode, which refuses any other start. Otherwise a stop from a
    /// restored backup would unmount the target as soon as the manager acts.
    pub(super) fn plan_withdrawal_of_stop(&self, target: &str) -> Option<CommandPlan> {
        let resource = self.config.resources.get(target)?;
        let group = self.config.groups.get(&resource.group)?;
        let host = self.resources.running_on(&resource.spec.id)?;
        if self.leadership.manages() || !self.has_own_stop(&resource.spec.id) {
            return None;
        }

        Some(CommandPlan {
            consequences: vec![format!("{target} is running on {host}, and will no longer be stopped")],
            records: self.flags_for_start(group, resource),
            ..CommandPlan::new(EventKind::Start, target)
        })
    }

    /// Returns the records that let a resource and its ancestors run. Starting the root starts the whole
    /// group.
    pub(in crate::engine) fn flags_for_start(&self, group: &Group, resource: &Resource) -> Vec<Record> {
        let flags = self.group_flags(&group.id);
        let was_group_stopped = flags.stopped;
        let mut records = vec![Record::GroupFlags {
            group: group.id.clone(),
            flags: GroupFlags { stopped: false, ..flags },
        }];

        let is_root = resource.parent.is_none();
        let needed: Vec<&ResourceId> = self.with_ancestors(&resource.spec.id).collect();
        for member in &group.members {
            let was_stopped = self.state.stopped.contains(member);
            let stopped = if is_root || needed.contains(&member) {
                false
            } else {
                // The operator did not ask to start this member, so it must stay stopped when the group's
                // `stopped` flag is cleared. It is enough to mark the topmost member of each such branch as
                // stopped, because its descendants then stay stopped too.
                let parent = self.config.resources.get(member).and_then(|member| member.parent.as_ref());
                let is_top_of_branch = parent.is_some_and(|parent| needed.contains(&parent));
                was_stopped || (was_group_stopped && is_top_of_branch)
            };

            if stopped != was_stopped {
                records.push(Record::ResourceStopped { resource: member.clone(), stopped });
            }

            if stopped && !was_stopped && !self.groups.is_not_in_service(member) {
                records.extend(self.inherit_stop_doubts(&group.root, member));

                // `ctool site start` must still start the member.
                if self.starts_with_site(member) {
                    records.push(Record::Job(JobRecord::StoppedWithSite { group: member.as_str().into() }));
                }
            }
        }
        records
    }

    /// Returns the resource that a start or stop names, if the manager may act on it.
    fn managed_resource(&self, verb: &str, target: &str) -> Result<&Resource, Denial> {
        self.require_acting()?;
        let Some(resource) = self.config.resources.get(target) else {
            return not_found(format!("No group or resource is named '{target}'."));
        };
        self.require_managed(verb, target, &resource.group)?;
        Ok(resource)
    }

    pub(super) fn plan_stop(&self, target: &str) -> Result<CommandPlan, Denial> {
        let resource = self.managed_resource("stop", target)?;
        let group = resource.group.clone();

        // Stopping the root stops the whole group.
        let record = if resource.parent.is_none() {
            let flags = GroupFlags { stopped: true, ..self.group_flags(&group) };
            Record::GroupFlags { group: group.clone(), flags }
        } else {
            Record::ResourceStopped { resource: resource.spec.id.clone(), stopped: true }
        };

        let consequence = if resource.parent.is_none() && self.starts_with_site(&resource.spec.id) {
            format!("{target} was stopped with the site, and stays stopped until you start it or the site")
        } else if resource.children.is_empty() {
            format!("{target} will be stopped and stay stopped until you start it")
        } else {
            format!("{target} and its dependents will be stopped and stay stopped until you start them")
        };
        let definition = self.resources.definition_of(&resource.spec.id);
        let was_located = definition
            .is_some_and(|(_, one)| one.candidates.values().any(|observed| observed.may_be_active()));
        Ok(CommandPlan {
            consequences: vec![consequence],
            records: [
                self.renew_stop_flags([&resource.spec.id]),
                vec![record],
                self.renew_earlier_stops(&group),
                self.confirm_stops(&resource.spec.id),
            ]
            .concat(),
            goal: Goal::Down { group, resource: resource.spec.id.clone(), was_located },
            ..CommandPlan::new(EventKind::Stop, target)
        })
    }

    pub(super) fn plan_clear(&self, target: Option<String>) -> Result<CommandPlan, Denial> {
        let removals = target.as_deref().map(|name| self.unconfirmed_removals(name)).unwrap_or_default();
        let mut resources = match &target {
            Some(name) if !removals.is_empty() => self.resources_to_clear(name).unwrap_or_default(),
            Some(name) => self.resources_to_clear(name)?,
            None => self.config.resources.keys().cloned().collect(),
        };

        let removed: BTreeSet<_> = removals.iter().map(|(name, _)| name).collect();
        let mut consequences: Vec<_> = removed
            .iter()
            .map(|name| format!("{name} will be forgotten, unless it is still mounted or registered"))
            .collect();
        if removed.is_empty() || !resources.is_empty() {
            consequences.push(
                "the recorded failures will be cleared, and the manager will try again to start the resources that \
                 are stopped because of these failures"
                    .to_owned(),
            );
        }

        // A disk's refusal protects against a double mount, so only a command that names it may drop it.
        let is_named = |name: &str| {
            self.config.resources.contains_key(name)
                || self.config.groups.contains_key(name)
                || self.disk_refusal(&name.into()).is_some()
        };
        if !target.as_deref().is_some_and(is_named) {
            for kept in resources.extract_if(.., |resource| self.disk_refusal(resource).is_some()) {
                consequences.push(format!(
                    "{kept} will stay stopped, because its disk is in use; make sure that nothing else uses the \
                     disk, then run `ctool ha clear {kept}`"
                ));
            }
        }

        let object = target.unwrap_or_else(|| "cluster".to_owned());
        Ok(CommandPlan {
            what: format!("clear the failures of {object}"),
            consequences,
            records: removals.iter().map(|(_, mark)| mark.removal()).collect(),
            follow_up: FollowUp::ClearFailures(resources),
            ..CommandPlan::new(EventKind::Clear, object)
        })
    }

    /// Returns the members of a group, a single resource, or the resources that have failed on a host.
    fn resources_to_clear(&self, name: &str) -> Result<Vec<ResourceId>, Denial> {
        if let Some(group) = self.config.groups.get(name) {
            return Ok(group.members.clone());
        }
        if let Some(resource) = self.config.resources.get(name) {
            return Ok(vec![resource.spec.id.clone()]);
        }
        if self.disk_refusal(&name.into()).is_some() {
            return Ok(vec![name.into()]);
        }
        if !self.config.hosts.contains_key(name) {
            return not_found(format!("No group, resource or host is named '{name}'."));
        }

        let all = self.state.failures.iter();
        let on_host =
            all.filter(|(_, failures)| failures.iter().any(|failure| failure.host.as_str() == name));
        Ok(on_host.map(|(id, _)| id.clone()).collect())
    }
}

impl Engine {
    /// Discards the observed state of a group and probes its members on all candidate hosts. The group's
    /// starts and stops wait for the answers, so that they are not based on old results.
    pub(super) fn reprobe_group(&mut self, now: Now, id: &GroupId) {
        let Some(group) = self.config.groups.get(id).cloned() else { return };
        for member in &group.members {
            let Some((definition, _)) = self.resources.definition_of(member) else { continue };
            // An operator may have removed the cause of a failed stop.
            self.forget_failed_stops(now, definition);
            self.resources.require_reprobe(definition, now);
            for host in self.resources.candidate_hosts(definition) {
                self.probe(now, definition, &host);
            }
        }
    }
}
