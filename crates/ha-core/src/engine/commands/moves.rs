//! Commands that move groups: deactivate, leave, failback and move.

use std::sync::Arc;

use coordinatool_base::time::Now;
use coordinatool_ha_model::command::{Denied, DeniedKind, Goal};
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::{GroupId, HostId};
use coordinatool_ha_model::state::Record;
use coordinatool_ha_model::state::record::{GroupFlags, HostFlags};
use coordinatool_ha_model::status::Phase;

use super::{Plan, Then};
use crate::engine::view::View;
use crate::engine::view::management::conflict;

impl View<'_> {
    pub(super) fn plan_deactivate(&self, now: Now, host: HostId, force: bool) -> Result<Plan, Denied> {
        self.require_acting()?;
        self.require_host(&host)?;
        let partners = self.partners(&host);
        if !force && !partners.is_empty() && partners.iter().all(|partner| !self.is_active(partner)) {
            return conflict(format!(
                "Could not deactivate '{host}': Partner host is already deactivated. You cannot deactivate both hosts in a pair."
            ));
        }
        let mut consequences = Vec::new();
        for id in self.groups_on(&host) {
            let Some(group) = self.config.groups.get(&id) else { continue };
            if !self.is_managed(&id) {
                consequences.push(format!("{id} will not be moved, because it is not managed"));
                continue;
            }
            if let Some(leader) = &group.rules.together_with {
                consequences.push(format!("{id} will follow {leader}"));
                continue;
            }
            match self.choose(now, group, Some(&host)) {
                Ok(destination) => consequences.push(format!("{id} will move from {host} to {destination}")),
                Err(reasons) if force => consequences.push(format!(
                    "{id} will stay, because no other host can run it: {}",
                    reasons.join(", ")
                )),
                Err(reasons) => {
                    let why = reasons.join(", ");
                    return conflict(format!(
                        "Could not deactivate '{host}': no other host can run {id}: {why}"
                    ));
                }
            }
        }
        for group in self.groups_bound_for(now, &host).filter(|_| !force) {
            if let Err(reasons) = self.choose(now, group, Some(&host)) {
                let why = reasons.join(", ");
                return conflict(format!(
                    "Could not deactivate '{host}': {} is about to start there, and no other host \
                         can run it: {why}",
                    group.id
                ));
            }
        }
        if consequences.is_empty() {
            consequences.push(format!("no group will be placed on {host}; none is running there now"));
        }
        let flags = HostFlags { deactivated: true, ..self.host_flags(&host) };
        Ok(Plan {
            consequences,
            records: vec![Record::HostFlags { host: host.clone(), flags }],
            goal: Goal::Empty(host.clone()),
            ..Plan::new("deactivate", host)
        })
    }

    pub(super) fn plan_leave(&self, now: Now, host: HostId) -> Result<Plan, Denied> {
        self.require_acting()?;
        self.require_host(&host)?;
        let fate = |group: &Arc<Group>| match (
            &group.id,
            &group.rules.together_with,
            self.choose(now, group, Some(&host)),
        ) {
            (id, ..) if !self.is_managed(id) => format!("{id} will not be moved, because it is not managed"),
            (id, Some(leader), _) => format!("{id} will follow {leader}"),
            (id, _, Ok(_)) => format!("{id} will be stopped on {host} and started on another host"),
            (id, _, Err(_)) => {
                format!("{id} will be stopped and stay down, because no other host can run it")
            }
        };
        let there = self.groups_on(&host).into_iter().filter_map(|id| self.config.groups.get(&id));
        let flags = HostFlags { deactivated: true, left: true, ..self.host_flags(&host) };
        Ok(Plan {
            consequences: there
                .map(fate)
                .chain([format!("no group or clone will run on {host} until it is activated")])
                .collect(),
            records: vec![Record::HostFlags { host: host.clone(), flags }],
            goal: Goal::Empty(host.clone()),
            ..Plan::new("leave", host)
        })
    }

    /// Returns the groups that would be started on this host because they must leave their current host or
    /// are not running.
    fn groups_bound_for<'a>(&'a self, now: Now, host: &'a HostId) -> impl Iterator<Item = &'a Group> {
        let groups = self.groups.of_host(host);
        groups.filter_map(|id| self.config.groups.get(id)).map(AsRef::as_ref).filter(move |group| {
            self.is_managed(&group.id)
                && group.clone_of.is_none()
                && !self.is_stopped_by_operator(group)
                && match self.location(group) {
                    Some(at) => at != *host && !self.is_active(&at),
                    None => true,
                }
                && self.choose_any(now, group).is_ok_and(|destination| destination == *host)
        })
    }

    /// Returns the reason why a group is frozen, if it is. A frozen group cannot be moved.
    fn why_frozen(&self, id: &GroupId) -> Option<String> {
        let frozen = self.groups.get(id).is_some_and(|entry| entry.phase == Phase::Frozen);
        frozen.then(|| format!("{id} is frozen: {}", self.waits_of(id)))
    }

    pub(super) fn plan_failback(&self, now: Now, host: HostId) -> Result<Plan, Denied> {
        self.require_acting()?;
        self.require_host(&host)?;
        let refuse = |why: &str| conflict(format!("Could not perform failback onto '{host}': {why}"));
        if self.partners(&host).is_empty() {
            return Err(Denied {
                kind: DeniedKind::Invalid,
                message: "Host does not have a failover partner.".to_owned(),
            });
        }
        if !self.is_active(&host) {
            return refuse("Host is deactivated. Please activate it before running resources on it.");
        }
        if !self.hosts.is_up(&host) {
            return refuse("Host is not connected.");
        }
        let mut records = Vec::new();
        let mut groups = Vec::new();
        let mut consequences = Vec::new();
        for group in
            self.config.groups.values().filter(|group| group.home == host && self.is_managed(&group.id))
        {
            let has_no_home = group.rules.floats || group.rules.together_with.is_some();
            if has_no_home || group.clone_of.is_some() || self.location(group).as_ref() == Some(&host) {
                continue;
            }
            if let Some(why) = self.why_frozen(&group.id) {
                return refuse(&why);
            }
            if let Err(why) = self.can_run_on(now, group, &host) {
                return refuse(&why.to_string());
            }
            consequences.push(format!("{} will move from {} to {host}", group.id, self.located(group)));
            let flags = GroupFlags { wanted_on: Some(host.clone()), ..self.group_flags(&group.id) };
            records.push(Record::GroupFlags { group: group.id.clone(), flags });
            groups.push(group.id.clone());
        }
        Ok(Plan {
            event: "failback",
            object: host.to_string(),
            what: format!("failback onto {host}"),
            consequences,
            records,
            then: Then::Nothing,
            goal: Goal::On { groups, host },
        })
    }

    pub(super) fn plan_move(&self, now: Now, id: &GroupId, to: Option<HostId>) -> Result<Plan, Denied> {
        self.require_acting()?;
        let group = self.group(id)?;
        if group.clone_of.is_some() {
            return conflict(format!("Could not move '{id}': a clone instance cannot leave its host."));
        }
        if !self.is_managed(id) {
            return conflict(format!("Could not move '{id}': the group is unmanaged or in maintenance."));
        }
        if let Some(why) = self.why_frozen(id) {
            return conflict(format!("Could not move '{id}': {why}."));
        }
        let location = self.location(group);
        let to = match to {
            Some(to) => {
                self.require_host(&to)?;
                if !group.hosts().any(|host| *host == to) {
                    let hosts: Vec<&str> = group.hosts().map(HostId::as_str).collect();
                    return conflict(format!(
                        "Could not move '{id}' to '{to}': the group is configured to run only on {}.",
                        hosts.join(", ")
                    ));
                }
                if let Err(why) = self.can_run_on(now, group, &to) {
                    return conflict(format!("Could not move '{id}' to '{to}': {why}."));
                }
                to
            }
            None => match self.choose(now, group, location.as_ref()) {
                Ok(to) => to,
                Err(reasons) => return conflict(format!("Could not move '{id}': {}.", reasons.join(", "))),
            },
        };
        let consequence = match &location {
            Some(from) if *from == to => format!("{id} is already on {to}"),
            Some(from) => format!("{id} will be stopped on {from} and started on {to}"),
            None => format!("{id} will be started on {to}"),
        };
        let flags = GroupFlags { wanted_on: Some(to.clone()), ..self.group_flags(id) };
        Ok(Plan {
            event: "move",
            object: id.to_string(),
            what: format!("move {id} to {to}"),
            consequences: vec![consequence],
            records: vec![Record::GroupFlags { group: id.clone(), flags }],
            then: Then::Nothing,
            goal: Goal::On { groups: vec![id.clone()], host: to },
        })
    }
}
