//! Builds the cluster status.

use std::collections::BTreeMap;

use coordinatool_base::time::Now;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::config::displayed_value;
use coordinatool_ha_model::ids::{CommandId, GroupId, HostId, ResourceId};
use coordinatool_ha_model::protocol::Action;
use coordinatool_ha_model::status::{
    CommandStatus, GroupStatus, HostStatus, InitStatus, Phase, PowerStatus, ResourceStatus, Seen, SeenState,
    Status,
};

use super::View;
use crate::engine::parts::resources::{KnownState, StateOnHost};

impl View<'_> {
    /// Returns the current status of all hosts, groups, alerts and recent commands.
    pub fn status(&self, now: Now) -> Status {
        let mut hosts: Vec<(usize, HostStatus)> =
            self.hosts.keys().filter_map(|id| self.host_status(id)).collect();
        hosts.sort_by_key(|(position, _)| *position);
        let mut groups: Vec<(usize, GroupStatus)> = self
            .config
            .groups
            .values()
            .map(|group| (group.position, self.group_status(now, group)))
            .collect();
        groups.sort_by_key(|(position, _)| *position);
        let mut alerts = self.alerts(now);
        alerts.extend(self.without_failover(now));
        alerts.extend(self.alias_alerts());
        alerts.extend(self.service_node_alerts());
        alerts.extend(self.new_target_alerts());
        alerts.extend(self.hsm_alerts(now));
        alerts.sort();
        Status {
            cluster: self.config.settings.cluster.clone(),
            managed: self.leadership.manages(),
            epoch: self.state.epoch,
            superseded: self.leadership.superseded().is_some(),
            maintenance_until: self.state.maintenance_until,
            hosts: hosts.into_iter().map(|(_, host)| host).collect(),
            groups: groups.into_iter().map(|(_, group)| group).collect(),
            managers: Vec::new(),
            alerts,
            commands: self
                .state
                .commands
                .iter()
                .rev()
                .take(50)
                .filter_map(|(id, _)| self.command_status(*id))
                .collect(),
        }
    }

    /// Returns the status of an operator command. Commands are kept for longer than [`Status`] lists them.
    pub fn command_status(&self, id: CommandId) -> Option<CommandStatus> {
        self.state.commands.get(&id).map(|command| CommandStatus {
            id,
            what: command.what.clone(),
            by: command.by.clone(),
            reason: command.reason.clone(),
            at: command.at,
            progress: command.progress.clone(),
        })
    }

    pub fn waits_of(&self, group: &GroupId) -> String {
        self.groups.get(group).map(|entry| entry.waits_for.join("; ")).unwrap_or_default()
    }

    pub fn describe_group(&self, group: &GroupId) -> String {
        let Some(entry) = self.groups.get(group) else { return format!("{group} no longer exists") };
        let phase = match entry.phase {
            Phase::Unknown => "is waiting for probes of its state",
            Phase::Stopped => "is stopped",
            Phase::Planned => "is waiting to start",
            Phase::Starting => "is starting",
            Phase::Running => "is running",
            Phase::Partial => "is partially running",
            Phase::Stopping => "is stopping",
            Phase::Failed => "has failed",
            Phase::Frozen => "is frozen",
        };
        let waits = entry.waits_for.join("; ");
        if waits.is_empty() { format!("{group} {phase}") } else { format!("{group} {phase} ({waits})") }
    }

    fn host_status(&self, id: &HostId) -> Option<(usize, HostStatus)> {
        let host = self.hosts.get(id)?;
        let flags = self.state.hosts.get(id);
        let fencing = match &host.config {
            None => "no longer in the configuration".to_owned(),
            Some(config) if config.fencing.is_empty() => "no fence device".to_owned(),
            Some(config) => {
                let levels: Vec<String> = config
                    .fencing
                    .iter()
                    .map(|level| {
                        level
                            .devices
                            .iter()
                            .map(|device| device.name.as_str())
                            .collect::<Vec<_>>()
                            .join(" + ")
                    })
                    .collect();
                levels.join(", fallback ")
            }
        };
        let position = host.config.as_ref().map_or(usize::MAX, |config| config.position);
        let address = if host.address.contains(':') {
            format!("[{}]:{}", host.address, host.port)
        } else {
            format!("{}:{}", host.address, host.port)
        };
        Some((
            position,
            HostStatus {
                id: id.clone(),
                address,
                state: host.state,
                detail: host.detail.clone(),
                since: host.since.0,
                active: !flags.is_some_and(|flags| flags.deactivated),
                fenced: self.is_fenced(id),
                power: host.power.as_ref().map(|(said, at)| PowerStatus { said: said.to_string(), at: at.0 }),
                maintenance_until: flags.and_then(|flags| flags.maintenance_until),
                agent_version: host.agent.as_ref().map(|agent| agent.program.clone()),
                isolation: host.agent.as_ref().map(|agent| agent.isolation),
                fencing,
                self_protected: host.config.as_ref().is_some_and(|config| config.self_protection.is_some())
                    && host.agent.as_ref().is_some_and(|agent| agent.watchdog.is_some()),
            },
        ))
    }

    fn group_status(&self, now: Now, group: &Group) -> GroupStatus {
        let entry = self.groups.get(&group.id);
        let flags = self.state.groups.get(&group.id);
        let mut depths: BTreeMap<&ResourceId, usize> = BTreeMap::new();
        let mut resources = Vec::new();
        for member in &group.members {
            let Some(resource) = self.config.resources.get(member) else { continue };
            let depth =
                resource.parent.as_ref().and_then(|parent| depths.get(parent)).map_or(0, |depth| depth + 1);
            depths.insert(member, depth);
            let on = self.resources.definition_of(member).map(|(_, definition)| {
                definition.on.iter().map(|(host, known)| (host.clone(), self.seen(host, known))).collect()
            });
            resources.push(ResourceStatus {
                id: member.clone(),
                kind: resource.spec.kind.clone(),
                parameters: without_secrets(&resource.definition().parameters),
                parent: resource.parent.clone(),
                depth,
                on: on.unwrap_or_default(),
                failures: self.counting_failures(now, member).cloned().collect(),
                stopped_by_operator: self.state.stopped.contains(member),
            });
        }
        let planned = entry.and_then(|entry| entry.planned.as_ref());
        let home = planned.filter(|_| group.rules.floats).unwrap_or(&group.home);
        let init = (group.rules != Default::default()).then(|| InitStatus {
            level: group.rules.level.clone(),
            planned: planned.cloned(),
            testing: planned.is_some_and(|host| self.eligibility.is_running(&group.id, host)),
            passed_over: self.eligibility.failures(&group.id),
        });
        GroupStatus {
            id: group.id.clone(),
            init,
            managed: !flags.is_some_and(|flags| flags.unmanaged),
            phase: entry.map_or(Phase::Unknown, |entry| entry.phase),
            waits_for: entry.map(|entry| entry.waits_for.clone()).unwrap_or_default(),
            home: home.clone(),
            failover: group.hosts().filter(|host| *host != home).cloned().collect(),
            location: self.location(group),
            stopped_by_operator: flags.is_some_and(|flags| flags.stopped) || group.rules.is_stopped(),
            maintenance_until: flags.and_then(|flags| flags.maintenance_until),
            resources,
        }
    }

    fn seen(&self, host: &HostId, known: &StateOnHost) -> Seen {
        let state = match (known.pending, known.state) {
            (Some((_, Action::Start)), _) => SeenState::Starting,
            (Some((_, Action::Stop)), _) => SeenState::Stopping,
            (_, KnownState::Running { degraded: false }) => SeenState::Running,
            (_, KnownState::Running { degraded: true }) => SeenState::Degraded,
            (_, KnownState::Stopped | KnownState::NotInstalled) => SeenState::Stopped,
            (_, KnownState::Failed(_)) => SeenState::Error,
            (_, KnownState::Unknown) => match self.hosts.get(host) {
                // No resource can be running on a host that is off.
                Some(host) if host.off.is_some() => SeenState::Stopped,
                _ => SeenState::Unknown,
            },
        };
        let comment = match (&known.comment, state) {
            (Some(comment), _) => Some(comment.to_string()),
            (None, SeenState::Unknown) => {
                if known.unfinished.is_empty() {
                    self.hosts.get(host).filter(|host| !host.is_up()).map(|host| host.detail.clone())
                } else {
                    Some("an operation is unfinished".to_owned())
                }
            }
            _ => None,
        };
        Seen { state, comment, since: known.since.0 }
    }
}

/// The role `viewer` may read the status.
fn without_secrets(parameters: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    parameters.iter().map(|(name, value)| (name.clone(), displayed_value(name, value).to_owned())).collect()
}
