//! Commands for individual resources and groups: start, stop and clear.

use coordinatool_base::time::Now;
use coordinatool_ha_model::command::{Denied, Goal};
use coordinatool_ha_model::ids::{GroupId, ResourceId};
use coordinatool_ha_model::state::Record;
use coordinatool_ha_model::state::record::GroupFlags;

use super::{Plan, Then};
use crate::engine::machine::Engine;
use crate::engine::view::View;
use crate::engine::view::management::{conflict, not_found};

impl View<'_> {
    /// Rejects a start or stop in a group that an operator or a job currently controls.
    fn require_managed(&self, verb: &str, target: &str, group: &GroupId) -> Result<(), Denied> {
        if self.groups.is_new(&target.into()) {
            return conflict(format!("Could not {verb} '{target}': it is not in service yet."));
        }
        if self.is_managed(group) {
            return Ok(());
        }
        if self.groups.is_held(group) {
            return conflict(format!(
                "Could not {verb} '{target}': {group} is not in service yet, or a job is working \
                     on its device."
            ));
        }
        conflict(format!("Could not {verb} '{target}': {group} is unmanaged or in maintenance."))
    }

    pub(in crate::engine) fn records_to_start(&self, resource: &ResourceId) -> Result<Vec<Record>, Denied> {
        Ok(self.plan_start(resource.as_str())?.records)
    }

    pub(super) fn plan_start(&self, target: &str) -> Result<Plan, Denied> {
        self.require_acting()?;
        let Some(resource) = self.config.resources.get(target) else {
            return not_found(format!("No group or resource is named '{target}'."));
        };
        let group = resource.group.clone();
        self.require_managed("start", target, &group)?;
        if self.group(&group)?.rules.is_stopped() {
            return conflict(format!(
                "Could not start '{target}': its group is configured with `level: stop`."
            ));
        }
        let flags = self.group_flags(&group);
        let mut records = vec![Record::GroupFlags {
            group: group.clone(),
            flags: GroupFlags { stopped: false, ..flags.clone() },
        }];
        // Starting a resource also starts its ancestors. Starting the root starts the whole group.
        let whole = resource.parent.is_none();
        let mut path: Vec<ResourceId> = Vec::new();
        let mut at = Some(resource.spec.id.clone());
        while let Some(name) = at {
            at = self.config.resources.get(&name).and_then(|resource| resource.parent.clone());
            path.push(name);
        }
        let members = self.config.groups.get(&group).map(|group| group.members.clone()).unwrap_or_default();
        for name in members {
            let was = self.state.stopped.contains(&name);
            let branch = self.config.resources.get(&name).and_then(|resource| resource.parent.as_ref());
            let beside = branch.is_some_and(|parent| path.contains(parent)) && !path.contains(&name);
            let stopped = if whole || path.contains(&name) {
                false
            } else {
                // Only the named resource was requested. If the whole group was stopped, its other members
                // stay stopped.
                was || (flags.stopped && beside)
            };
            if was != stopped {
                records.push(Record::ResourceStopped { resource: name, stopped });
            }
        }
        Ok(Plan {
            consequences: vec![format!("{target} and the resources that it depends on will be started")],
            records,
            goal: Goal::Up { group, resource: resource.spec.id.clone() },
            ..Plan::new("start", target)
        })
    }

    pub(super) fn plan_stop(&self, target: &str) -> Result<Plan, Denied> {
        self.require_acting()?;
        let Some(resource) = self.config.resources.get(target) else {
            return not_found(format!("No group or resource is named '{target}'."));
        };
        let group = resource.group.clone();
        self.require_managed("stop", target, &group)?;
        let whole = resource.parent.is_none();
        let record = if whole {
            Record::GroupFlags {
                group: group.clone(),
                flags: GroupFlags { stopped: true, ..self.group_flags(&group) },
            }
        } else {
            Record::ResourceStopped { resource: resource.spec.id.clone(), stopped: true }
        };
        let consequence = if resource.children.is_empty() {
            format!("{target} will be stopped and stay stopped until you start it")
        } else {
            format!("{target} and its dependents will be stopped and stay stopped until you start them")
        };
        Ok(Plan {
            consequences: vec![consequence],
            records: vec![record],
            goal: Goal::Down { group, resource: resource.spec.id.clone() },
            ..Plan::new("stop", target)
        })
    }

    pub(super) fn plan_clear(&self, target: Option<String>) -> Result<Plan, Denied> {
        let resources: Vec<ResourceId> = match &target {
            None => self.config.resources.keys().cloned().collect(),
            Some(name) => {
                if let Some(group) = self.config.groups.get(name.as_str()) {
                    group.members.clone()
                } else if let Some(resource) = self.config.resources.get(name.as_str()) {
                    vec![resource.spec.id.clone()]
                } else if self.config.hosts.contains_key(name.as_str()) {
                    let here = |failures: &Vec<coordinatool_ha_model::status::Failure>| {
                        failures.iter().any(|failure| failure.host.as_str() == name)
                    };
                    self.state
                        .failures
                        .iter()
                        .filter(|(_, failures)| here(failures))
                        .map(|(id, _)| id.clone())
                        .collect()
                } else {
                    return not_found(format!("No group, resource or host is named '{name}'."));
                }
            }
        };
        let object = target.unwrap_or_else(|| "cluster".to_owned());
        Ok(Plan {
            what: format!("clear the failures of {object}"),
            consequences: vec![
                "the recorded failures will be cleared, and resources that they kept stopped will be \
                 retried"
                    .to_owned(),
            ],
            then: Then::ClearFailures(resources),
            ..Plan::new("clear", object)
        })
    }
}

impl Engine {
    /// Discards the observed state of a group and probes its members on all candidate hosts, so that no
    /// action rests on old results.
    pub(super) fn reprobe_group(&mut self, now: Now, id: &GroupId) {
        let Some(group) = self.config.groups.get(id).cloned() else { return };
        for member in &group.members {
            let Some((definition, _)) = self.resources.definition_of(member) else { continue };
            self.resources.invalidate(definition, now);
            for host in self.resources.candidates(definition) {
                self.probe(now, definition, &host);
            }
        }
    }
}
