//! The hosts on which clients would not find a target, and the alerts for them.

use std::collections::BTreeMap;

use coordinatool_ha_api::alert::DetailedAlert;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_api::reasons::MAX_LISTED;
use coordinatool_ha_api::status::AlertKind;
use coordinatool_ha_api::suggestion::SuggestedCommand;
use coordinatool_ha_model::file_system::FileSystem;
use coordinatool_ha_model::file_system::service_nodes::ServiceNodes;

use super::View;

impl View<'_> {
    /// Returns the NIDs of targets and hosts that have been read so far.
    pub(crate) fn service_nodes(&self) -> ServiceNodes {
        ServiceNodes { targets: self.state.service_nodes.clone(), hosts: self.nids.of_hosts().clone() }
    }

    /// Returns a critical alert for each target that is running on a host that is not one of its service
    /// nodes. Returns a warning for each other host that is configured for a target without being its service
    /// node.
    pub(crate) fn service_node_alerts(&self) -> Vec<DetailedAlert> {
        let nodes = self.service_nodes();
        let systems = self.config.file_systems.values();
        let mut alerts = Vec::new();
        for system in systems {
            alerts.extend(self.service_node_alerts_of(system, &nodes));
            alerts.extend(self.omitted_service_node_alerts(system, &nodes));
            alerts.extend(self.unregistered_target_alerts(system));
        }
        alerts
    }

    /// Returns a critical alert for each running target that the MGS does not list. A writeconf of an MDT erases the
    /// registrations of all targets (`mgs_target_reg` in `lustre/mgs/mgs_handler.c`).
    fn unregistered_target_alerts(&self, system: &FileSystem) -> Vec<DetailedAlert> {
        let since = self.leadership.started_at_wall();
        let mut alerts = Vec::new();
        for target in &system.targets {
            if self.nids.is_unregistered(&system.name, &target.name)
                && self.resources.running_on(&target.resource).is_some()
            {
                let text = format!(
                    "the target is running, but the MGS does not list it, so new clients cannot use it; register all \
                     targets again with `ctool fs nids {} --writeconf`",
                    system.name
                );
                alerts.push(DetailedAlert::new(AlertKind::TargetUnreachable, &target.name, text, since));
            }
        }
        alerts
    }

    /// Returns a warning for each host whose targets were formatted to fail over, but have no second host. An import
    /// leaves out a host that is down or cannot see the disks.
    fn omitted_service_node_alerts(&self, system: &FileSystem, nodes: &ServiceNodes) -> Vec<DetailedAlert> {
        let mut by_host: BTreeMap<&HostId, Vec<&str>> = BTreeMap::new();
        for target in system.targets.iter().filter(|target| nodes.lacks_failover_host(self.config, target)) {
            target.hosts.iter().for_each(|host| by_host.entry(host).or_default().push(&target.name));
        }

        let alert = |(host, targets): (&HostId, Vec<&str>)| {
            let text = format!(
                "no failover host is configured for {}, although the MGS lists a second service node; add that host to \
                 `hosts`, or drop its NIDs with `ctool fs nids {}`",
                abbreviated(&targets),
                system.name
            );
            DetailedAlert::new(
                AlertKind::NoFailoverHost,
                host.as_str(),
                text,
                self.leadership.started_at_wall(),
            )
            .with_detail(&system.name)
        };
        by_host.into_iter().map(alert).collect()
    }

    /// Returns the alerts of one file system: one for each target that runs on a host where clients cannot
    /// find it, and one for each host where that would happen after a failover.
    fn service_node_alerts_of(&self, system: &FileSystem, nodes: &ServiceNodes) -> Vec<DetailedAlert> {
        let since = self.leadership.started_at_wall();
        let mut alerts = Vec::new();

        let mut at_risk: BTreeMap<&HostId, Vec<&str>> = BTreeMap::new();
        for target in &system.targets {
            for host in nodes.unreachable_hosts(self.config, system, target) {
                if self.resources.running_on(&target.resource) == Some(host) {
                    let text = describe_unreachable(&target.name, host, nodes);
                    alerts.push(DetailedAlert::new(AlertKind::TargetUnreachable, &target.name, text, since));
                } else {
                    at_risk.entry(host).or_default().push(&target.name);
                }
            }
        }

        for (host, targets) in at_risk {
            let alert = DetailedAlert::new(
                AlertKind::NotServiceNode,
                host.as_str(),
                describe_at_risk(&targets),
                since,
            );
            alerts.push(alert.with_detail(&system.name));
        }

        let remedy = SuggestedCommand::ChangeNids { file_system: system.name.clone() };
        alerts.into_iter().map(|alert| alert.with_suggestion(remedy.clone())).collect()
    }
}

fn describe_unreachable(target: &str, host: &HostId, nodes: &ServiceNodes) -> String {
    let nids = nodes.targets.get(target).map(|nids| nids.join(", ")).unwrap_or_default();
    format!(
        "the target is running on {host}, which is not one of its service nodes, so clients try to reach it \
         only at {nids}; move the target, or correct or register the NIDs of {host}"
    )
}

pub(super) fn abbreviated(targets: &[&str]) -> String {
    let mut names = targets[..targets.len().min(MAX_LISTED)].join(", ");
    if targets.len() > MAX_LISTED {
        names.push_str(&format!(" and {} more", targets.len() - MAX_LISTED));
    }
    names
}

/// Describes a host to which `targets` could fail over, although it is not their service node.
fn describe_at_risk(targets: &[&str]) -> String {
    let names = abbreviated(targets);
    format!(
        "the host is not a service node of {names}, so clients would not find these targets after a \
         failover to it; remove the host from the `hosts` of these targets, or correct or register its NIDs"
    )
}
