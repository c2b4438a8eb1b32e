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
        systems.flat_map(|system| self.service_node_alerts_of(system, &nodes)).collect()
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
         only at {nids}; move the target, or register the NIDs of {host}"
    )
}

/// Describes a host to which `targets` could fail over, although it is not their service node.
fn describe_at_risk(targets: &[&str]) -> String {
    let mut names = targets[..targets.len().min(MAX_LISTED)].join(", ");
    if targets.len() > MAX_LISTED {
        names.push_str(&format!(" and {} more", targets.len() - MAX_LISTED));
    }

    format!(
        "the host is not a service node of {names}, so clients would not find these targets after a \
         failover to it; remove the host from the `hosts` of these targets, or register its NIDs"
    )
}
