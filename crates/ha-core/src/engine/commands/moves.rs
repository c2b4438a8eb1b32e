//! Commands that move groups: deactivate, leave, failback and move.
//!
//! The *partners* of a host are the other hosts of its groups. A group is *stranded* if no other host can run
//! it.

use coordinatool_base::time::Now;
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::{GroupId, HostId};
use coordinatool_ha_api::reasons::describe_obstacles;
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::command::{Denial, DeniedKind, DeniedOperation, Goal};
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::state::Record;
use coordinatool_ha_model::state::record::{GroupFlags, HostFlags};

use super::CommandPlan;
use crate::engine::view::View;
use crate::engine::view::management::conflict;

/// What happens to a group when its host is deactivated.
enum Evacuation<'a> {
    Unmanaged,
    /// The group follows this other group, which its setting `together_with` names.
    Follows(&'a GroupId),
    MovesTo(HostId),
    /// No other host can run the group, for these reasons.
    Stranded(String),
}

/// Commands that empty a host.
impl View<'_> {
    /// Plans to move the managed groups off a host, and to place no new ones there. Clones keep running.
    /// Without `force`, the command is rejected if a group would have no other host. With it, such a group
    /// stays on the host.
    pub(super) fn plan_deactivate(&self, now: Now, host: HostId, force: bool) -> Result<CommandPlan, Denial> {
        self.require_acting()?;
        self.require_host(&host)?;
        if !force {
            self.check_deactivation_strands_nothing(now, &host)?;
        }

        let mut consequences = Vec::new();
        for (id, evacuation) in self.evacuations(now, &host) {
            consequences.push(match evacuation {
                Evacuation::Unmanaged => format!("{id} will not be moved, because it is not managed"),
                Evacuation::Follows(companion) => format!("{id} will follow {companion}"),
                Evacuation::MovesTo(destination) => format!("{id} will move from {host} to {destination}"),
                Evacuation::Stranded(why) => {
                    format!("{id} will stay, because no other host can run it: {why}")
                }
            });
        }
        if consequences.is_empty() {
            consequences.push(format!("no group will be placed on {host}; no group is running there now"));
        }

        let flags = HostFlags { deactivated: true, ..self.host_flags(&host) };
        Ok(CommandPlan {
            consequences,
            records: super::renewals::decide_activation(&host, flags),
            goal: self.goal_of_deactivation(now, &host),
            ..CommandPlan::new(EventKind::Deactivate, host)
        })
    }

    /// An empty host is no success if a group that was running there cannot start elsewhere.
    fn goal_of_deactivation(&self, now: Now, host: &HostId) -> Goal {
        let mut goals = vec![Goal::Empty(host.clone())];
        for group in self.groups_on(host).iter().filter_map(|id| self.config.groups.get(id)) {
            let was_running = self.hosts.is_up(host) && self.phase(&group.id) == Some(Phase::Running);
            if was_running
                && group.clone_of.is_none()
                && matches!(self.evacuation(now, group, host), Evacuation::MovesTo(_))
            {
                goals.push(Goal::Up { group: group.id.clone(), resource: group.root.clone() });
            }
        }
        if goals.len() == 1 { Goal::Empty(host.clone()) } else { Goal::All(goals) }
    }

    /// Checks that every group that is on a host, or is about to start there, has another host. Unmanaged
    /// groups and groups that follow a `together_with` companion are not checked. The check also fails if all
    /// partners of the host are deactivated.
    fn check_deactivation_strands_nothing(&self, now: Now, host: &HostId) -> Result<(), Denial> {
        let deactivate = DeniedOperation::Deactivate { host: host.clone() };

        // HALO rejects the deactivation if the partner is deactivated, even if no group runs on the host.
        // Keep HALO's message too, because scripts may match it.
        let partners = self.partners(host);
        if !partners.is_empty() && partners.iter().all(|partner| !self.is_activated(partner)) {
            return Err(deactivate.because(
                "Partner host is already deactivated. You cannot deactivate both hosts in a pair.",
            ));
        }

        for (id, evacuation) in self.evacuations(now, host) {
            if let Evacuation::Stranded(why) = evacuation {
                return Err(deactivate.because(format!("no other host can run {id}: {why}")));
            }
        }

        // Also reject the command if a group is about to start on this host, and no other host can run that
        // group.
        for group in self.groups.of_host(host).filter_map(|id| self.config.groups.get(id)) {
            if self.is_about_to_start_on(now, group, host)
                && let Err(obstacles) = self.best_host_except(now, group, Some(host))
            {
                return Err(deactivate.because(format!(
                    "{} is about to start on this host, and no other host can run it: {}",
                    group.id,
                    describe_obstacles(&obstacles)
                )));
            }
        }
        Ok(())
    }

    /// Returns true if a group would be started on a host, because it must leave its current host or is not
    /// running.
    fn is_about_to_start_on(&self, now: Now, group: &Group, host: &HostId) -> bool {
        if !self.is_managed(&group.id) || group.clone_of.is_some() || self.is_stopped_by_operator(group) {
            return false;
        }

        let needs_a_host = self
            .current_host(group)
            .is_none_or(|location| location != *host && !self.is_activated(&location));
        needs_a_host && self.host_to_start_on(now, group).is_ok_and(|destination| destination == *host)
    }

    /// Plans to empty a host. Unlike a deactivation, this also stops its clones, and the managed groups that
    /// no other host can run.
    pub(super) fn plan_leave(&self, now: Now, host: HostId) -> Result<CommandPlan, Denial> {
        self.require_acting()?;
        self.require_host(&host)?;

        let mut consequences = Vec::new();
        for (id, evacuation) in self.evacuations(now, &host) {
            consequences.push(match evacuation {
                Evacuation::Unmanaged => format!("{id} will not be moved, because it is not managed"),
                Evacuation::Follows(companion) => format!("{id} will follow {companion}"),
                Evacuation::MovesTo(_) => {
                    format!("{id} will be stopped on {host} and started on another host")
                }
                Evacuation::Stranded(_) => {
                    format!("{id} will be stopped and stay down, because no other host can run it")
                }
            });
        }
        consequences.push(format!("no group or clone will run on {host} until it is activated"));

        // The flag `left` also stops the clones on the host, and the groups that have no other host.
        let flags = HostFlags { deactivated: true, left: true, ..self.host_flags(&host) };
        Ok(CommandPlan {
            consequences,
            records: vec![Record::HostFlags { host: host.clone(), flags }],
            goal: Goal::Empty(host.clone()),
            ..CommandPlan::new(EventKind::Leave, host)
        })
    }

    /// Returns the groups on a host, and what happens to each if the host is deactivated.
    fn evacuations(&self, now: Now, host: &HostId) -> Vec<(&GroupId, Evacuation<'_>)> {
        let groups = self.groups_on(host).into_iter().filter_map(|id| self.config.groups.get(&id));
        groups.map(|group| (&group.id, self.evacuation(now, group, host))).collect()
    }

    fn evacuation<'a>(&self, now: Now, group: &'a Group, host: &HostId) -> Evacuation<'a> {
        if !self.is_managed(&group.id) {
            return Evacuation::Unmanaged;
        }
        if let Some(companion) = &group.rules.together_with {
            return Evacuation::Follows(companion);
        }

        match self.best_host_except(now, group, Some(host)) {
            Ok(destination) => Evacuation::MovesTo(destination),
            Err(obstacles) => Evacuation::Stranded(describe_obstacles(&obstacles)),
        }
    }
}

/// Commands that choose the destination of groups.
impl View<'_> {
    pub(super) fn plan_failback(&self, now: Now, host: HostId) -> Result<CommandPlan, Denial> {
        self.require_acting()?;
        self.require_host(&host)?;
        let groups = self.groups_to_fail_back(now, &host)?;

        let mut consequences = Vec::new();
        for group in &groups {
            let from =
                self.current_host(group).map_or_else(|| "(not running)".to_owned(), |from| from.to_string());
            consequences.push(format!("{} will move from {from} to {host}", group.id));
        }

        let ids: Vec<GroupId> = groups.iter().map(|group| group.id.clone()).collect();
        Ok(CommandPlan {
            what: format!("failback onto {host}"),
            consequences,
            records: ids.iter().map(|id| self.destination_record(id, &host)).collect(),
            goal: Goal::On { groups: ids, host: host.clone() },
            ..CommandPlan::new(EventKind::Failback, host)
        })
    }

    /// Returns the managed groups that are away from their home `host`. Fails unless all of them can return.
    /// Floating groups, clone instances and groups with `together_with` have no home, and are left out.
    fn groups_to_fail_back(&self, now: Now, host: &HostId) -> Result<Vec<&Group>, Denial> {
        // A partner is another host of one of this host's groups. Without a partner, none of these groups can
        // be running on another host.
        if self.partners(host).is_empty() {
            let reason = "Host does not have a failover partner.".to_owned();
            return Err(Denial { kind: DeniedKind::Invalid, operation: None, reason });
        }

        let failback = DeniedOperation::Failback { host: host.clone() };
        if !self.is_activated(host) {
            return Err(
                failback.because("Host is deactivated. Please activate it before running resources on it.")
            );
        }
        if !self.hosts.is_up(host) {
            return Err(failback.because("Host is not connected."));
        }

        let mut groups = Vec::new();
        for group in self.config.groups.values().filter(|group| self.is_away_from_home(group, host)) {
            if let Some(why) = self.why_frozen(&group.id) {
                return Err(failback.because(why));
            }
            if let Err(obstacle) = self.can_run_on(now, group, host) {
                return Err(failback.because(obstacle));
            }
            groups.push(group.as_ref());
        }
        Ok(groups)
    }

    /// Returns true for a managed group that has `host` as its home, and is not there.
    fn is_away_from_home(&self, group: &Group, host: &HostId) -> bool {
        let has_home = !group.rules.floats && group.rules.together_with.is_none() && group.clone_of.is_none();
        has_home
            && group.home == *host
            && self.is_managed(&group.id)
            && self.current_host(group).as_ref() != Some(host)
    }

    /// Plans the move of a group to `to`, or to the best other host if `to` is `None`. The plan only stores
    /// the destination. The reconciliation of the group then stops the group and starts it at the
    /// destination.
    pub(super) fn plan_move(
        &self,
        now: Now,
        id: &GroupId,
        to: Option<HostId>,
    ) -> Result<CommandPlan, Denial> {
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

        let location = self.current_host(group);
        let to = match to {
            Some(to) => {
                self.check_destination(now, group, &to)?;
                to
            }
            None => self.best_host_except(now, group, location.as_ref()).or_else(|obstacles| {
                conflict(format!("Could not move '{id}': {}.", describe_obstacles(&obstacles)))
            })?,
        };

        let consequence = match &location {
            Some(from) if *from == to => format!("{id} is already on {to}"),
            Some(from) => format!("{id} will be stopped on {from} and started on {to}"),
            None => format!("{id} will be started on {to}"),
        };
        Ok(CommandPlan {
            what: format!("move {id} to {to}"),
            consequences: vec![consequence],
            records: vec![self.destination_record(id, &to)],
            goal: Goal::On { groups: vec![id.clone()], host: to },
            ..CommandPlan::new(EventKind::Move, id)
        })
    }

    fn check_destination(&self, now: Now, group: &Group, to: &HostId) -> Result<(), Denial> {
        self.require_host(to)?;
        let id = &group.id;

        if !group.hosts().any(|host| host == to) {
            let hosts: Vec<&str> = group.hosts().map(HostId::as_str).collect();
            return conflict(format!(
                "Could not move '{id}' to '{to}': the group is configured to run only on {}.",
                hosts.join(", ")
            ));
        }
        match self.can_run_on(now, group, to) {
            Ok(()) => Ok(()),
            Err(obstacle) => conflict(format!("Could not move '{id}' to '{to}': {obstacle}.")),
        }
    }

    /// Returns the reason why a group is frozen, if it is. A frozen group cannot be moved.
    fn why_frozen(&self, id: &GroupId) -> Option<String> {
        if self.phase(id) != Some(Phase::Frozen) {
            return None;
        }
        Some(format!("{id} is frozen: {}", self.describe_waits(id)))
    }

    fn destination_record(&self, group: &GroupId, destination: &HostId) -> Record {
        let flags = GroupFlags { wanted_on: Some(destination.clone()), ..self.group_flags(group) };
        Record::GroupFlags { group: group.clone(), flags }
    }
}
