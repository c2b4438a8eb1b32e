//! Builds the cluster status.

use std::collections::BTreeMap;

use coordinatool_base::time::Now;
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::ids::{CommandId, GroupId, HostId, ResourceId};
use coordinatool_ha_api::reasons::{GroupActivity, WaitReason, join};
use coordinatool_ha_api::status::{
    CommandStatus, GroupStatus, HostStatus, InitStatus, Phase, PowerStatus, ResourceStatus, Seen, SeenState,
};
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::config::displayed_value;
use coordinatool_ha_model::protocol::Action;

use super::View;
use crate::engine::parts::hosts::HostEntry;
use crate::engine::parts::resources::{ObservedState, StateOnHost};

/// The number of recent commands that the status lists.
const MAX_LISTED_COMMANDS: usize = 50;

impl View<'_> {
    /// Returns the current status of all hosts, groups, alerts and recent commands.
    pub(crate) fn status(&self, now: Now) -> DetailedStatus {
        // A host that is no longer configured comes last.
        let mut hosts: Vec<_> = self.hosts.iter().collect();
        hosts.sort_by_key(|(_, host)| host.config.as_ref().map_or(usize::MAX, |config| config.position));
        let mut groups: Vec<_> = self.config.groups.values().collect();
        groups.sort_by_key(|group| group.position);
        let recent_commands = self.state.commands.keys().rev().take(MAX_LISTED_COMMANDS);

        DetailedStatus {
            cluster: self.config.settings.cluster.clone(),
            managed: self.leadership.manages(),
            epoch: self.state.epoch,
            superseded: self.leadership.superseded().is_some(),
            maintenance_until: self.state.maintenance_until,
            hosts: hosts.into_iter().map(|(id, host)| self.host_status(id, host)).collect(),
            groups: groups.into_iter().map(|group| self.group_status(now, group)).collect(),
            alerts: self.alerts(now),
            commands: recent_commands.filter_map(|id| self.command_status(*id)).collect(),
            managers: Vec::new(),
            wait_reasons: self.wait_reasons(),
        }
    }

    fn wait_reasons(&self) -> BTreeMap<GroupId, Vec<WaitReason>> {
        let waiting = self.groups.iter().filter(|(_, group)| !group.waits_for.is_empty());
        waiting.map(|(id, group)| (id.clone(), group.waits_for.clone())).collect()
    }

    /// Returns the status of an operator command. Commands are kept for longer than the status lists them.
    pub(crate) fn command_status(&self, id: CommandId) -> Option<CommandStatus> {
        self.state.commands.get(&id).map(|command| CommandStatus {
            id,
            what: command.what.clone(),
            by: command.by.clone(),
            reason: command.reason.clone(),
            at: command.at,
            progress: command.progress.clone(),
        })
    }

    /// Returns the reasons why a group is waiting, as one text.
    pub(crate) fn describe_waits(&self, group: &GroupId) -> String {
        self.groups.get(group).map(|entry| join(&entry.waits_for, "; ")).unwrap_or_default()
    }

    pub(crate) fn group_activity(&self, group: &GroupId) -> GroupActivity {
        let entry = self.groups.get(group);
        GroupActivity {
            group: group.clone(),
            phase: entry.map(|entry| entry.phase),
            reasons: entry.map(|entry| entry.waits_for.clone()).unwrap_or_default(),
        }
    }

    pub(crate) fn describe_group(&self, group: &GroupId) -> String {
        self.group_activity(group).to_string()
    }

    /// Builds the status of a host. `active` means that no operator has deactivated it. `fenced` means that
    /// it was fenced, or that an automatic fencing was attempted, since its last reset.
    fn host_status(&self, id: &HostId, host: &HostEntry) -> HostStatus {
        let is_ipv6 = host.address.contains(':');
        let address = if is_ipv6 {
            format!("[{}]:{}", host.address, host.port)
        } else {
            format!("{}:{}", host.address, host.port)
        };
        let agent = host.agent.as_ref();

        HostStatus {
            id: id.clone(),
            address,
            state: host.state,
            detail: host.detail.clone(),
            since: host.since.0,
            active: self.is_activated(id),
            fenced: self.is_fenced(id),
            power: self
                .fencing
                .of(id)
                .power
                .as_ref()
                .map(|(outcome, at)| PowerStatus { said: outcome.to_string(), at: at.0 }),
            maintenance_until: self.host_flags(id).maintenance_until,
            agent_version: agent.map(|agent| agent.program.clone()),
            isolation: agent.map(|agent| agent.isolation),
            fencing: describe_fence_devices(host),
            self_protected: host.wants_self_protection()
                && agent.is_some_and(|agent| agent.watchdog.is_some()),
        }
    }

    /// Builds the status of a group. `managed` shows only the operator's flag, so it stays true during a
    /// maintenance and while a job keeps the manager from acting on the group.
    fn group_status(&self, now: Now, group: &Group) -> GroupStatus {
        let entry = self.groups.get(&group.id);
        let flags = self.group_flags(&group.id);

        // A floating group may run on any of many hosts and has no home. Show its chosen host as the home.
        let planned = entry.and_then(|entry| entry.planned.as_ref());
        let home = match planned {
            Some(planned) if group.rules.floats => planned,
            _ => &group.home,
        };

        GroupStatus {
            id: group.id.clone(),
            init: self.init_status(group, planned),
            managed: !flags.unmanaged,
            phase: entry.map_or(Phase::Unknown, |entry| entry.phase),
            waits_for: entry.iter().flat_map(|entry| &entry.waits_for).map(ToString::to_string).collect(),
            home: home.clone(),
            failover: group.hosts().filter(|host| *host != home).cloned().collect(),
            location: self.current_host(group),
            stopped_by_operator: flags.stopped || group.rules.is_stopped(),
            maintenance_until: flags.maintenance_until.max(self.inherited_maintenance(group)),
            resources: self.member_statuses(now, group),
        }
    }

    fn init_status(&self, group: &Group, planned: Option<&HostId>) -> Option<InitStatus> {
        if group.rules == Default::default() {
            return None;
        }
        Some(InitStatus {
            level: group.rules.level.clone(),
            planned: planned.cloned(),
            testing: planned.is_some_and(|host| self.eligibility.is_running(&group.id, host)),
            passed_over: self.eligibility.failures(&group.id),
        })
    }

    /// Builds the status of each member of a group, with secret parameters hidden. Only the configured
    /// definition of a member is shown, and only the failures that still count toward its failure limits.
    fn member_statuses(&self, now: Now, group: &Group) -> Vec<ResourceStatus> {
        let mut depths: BTreeMap<&ResourceId, usize> = BTreeMap::new();
        let mut statuses = Vec::new();
        for member in &group.members {
            let Some(resource) = self.config.resources.get(member) else { continue };

            // Each parent comes before its children, so its depth is known.
            let parent_depth = resource.parent.as_ref().and_then(|parent| depths.get(parent));
            let depth = parent_depth.map_or(0, |depth| depth + 1);
            depths.insert(member, depth);

            let candidates = self
                .resources
                .definition_of(member)
                .into_iter()
                .flat_map(|(_, definition)| &definition.candidates);
            statuses.push(ResourceStatus {
                id: member.clone(),
                kind: resource.spec.kind.clone(),
                parameters: without_secrets(&resource.definition().parameters),
                parent: resource.parent.clone(),
                depth,
                on: candidates
                    .map(|(host, observed)| (host.clone(), self.displayed_state(host, observed)))
                    .collect(),
                failures: self.counting_failures(now, member).cloned().collect(),
                stopped_by_operator: self.state.stopped.contains(member),
            });
        }
        statuses
    }

    /// Returns the state of a resource on a host, as the status shows it.
    fn displayed_state(&self, id: &HostId, observed: &StateOnHost) -> Seen {
        let host = self.hosts.get(id);
        let state = match (observed.pending, observed.state) {
            (Some((_, Action::Start)), _) => SeenState::Starting,
            (Some((_, Action::Stop)), _) => SeenState::Stopping,
            (_, ObservedState::Running { degraded: false }) => SeenState::Running,
            (_, ObservedState::Running { degraded: true }) => SeenState::Degraded,
            (_, ObservedState::Stopped | ObservedState::NotInstalled) => SeenState::Stopped,
            (_, ObservedState::Failed(_)) => SeenState::Error,
            // No resource can be running on a host that is off.
            (_, ObservedState::Unknown) if host.is_some_and(|host| host.off_proof.is_some()) => {
                SeenState::Stopped
            }
            (_, ObservedState::Unknown) => SeenState::Unknown,
        };

        // Without a comment from the resource agent, explain why the state is unknown.
        let comment = match &observed.comment {
            Some(comment) => Some(comment.to_string()),
            None if state != SeenState::Unknown => None,
            None if !observed.unfinished.is_empty() => Some("an operation is unfinished".to_owned()),
            None => host.filter(|host| !host.is_up()).map(|host| host.detail.clone()),
        };
        Seen { state, comment, since: observed.since.0 }
    }
}

/// Hides the values of secret parameters, because even the role `viewer` may read the status.
fn without_secrets(parameters: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    parameters.iter().map(|(name, value)| (name.clone(), displayed_value(name, value).to_owned())).collect()
}

/// Lists the fence devices of a host by level, or describes why it has none.
fn describe_fence_devices(host: &HostEntry) -> String {
    let Some(config) = &host.config else { return "no longer in the configuration".to_owned() };
    if config.fencing.is_empty() {
        return "no fence device".to_owned();
    }

    let mut levels = Vec::new();
    for level in &config.fencing {
        let names: Vec<&str> = level.devices.iter().map(|device| device.name.as_str()).collect();
        levels.push(names.join(" + "));
    }
    levels.join(", fallback ")
}
