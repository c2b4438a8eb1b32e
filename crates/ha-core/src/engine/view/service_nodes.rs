//! The hosts on which clients would not find a target, and the alerts for them.

use std::collections::BTreeMap;

use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::file_system::service_nodes::ServiceNodes;
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::status::{Alert, AlertKind};

use super::View;
use super::placement::{MAX_LISTED, Obstacle};

impl View<'_> {
    /// Returns the NIDs of targets and hosts that have been read so far.
    pub fn service_nodes(&self) -> ServiceNodes {
        ServiceNodes { targets: self.state.service_nodes.clone(), hosts: self.nids.of_hosts().clone() }
    }

    /// Returns an obstacle if clients would not find one of a group's targets on a host.
    pub fn is_no_service_node(&self, group: &Group, host: &HostId) -> Option<Obstacle> {
        let target = self.nids.unreachable_target(&group.id, host)?;
        Some(Obstacle::Other(format!(
            "{host} is not a service node of {target}, so clients would not find the target there"
        )))
    }

    /// Returns a critical alert for each target that is running on a host that is not one of its service
    /// nodes. Returns a warning for each other host that is configured for a target without being its service
    /// node.
    pub fn service_node_alerts(&self) -> Vec<Alert> {
        let nodes = self.service_nodes();
        let mut alerts = Vec::new();
        for (name, system) in &self.config.file_systems {
            let alert = |kind, object: &str, text: String| {
                Alert::new(kind, object, text, self.leadership.begun_at())
                    .with_command(format!("ctool fs nids {name}"))
            };
            let mut idle: BTreeMap<&HostId, Vec<&str>> = BTreeMap::new();
            for target in &system.targets {
                for host in nodes.unreachable_hosts(self.config, system, target) {
                    if self.resources.running_on(&target.resource) != Some(host) {
                        idle.entry(host).or_default().push(&target.name);
                        continue;
                    }
                    let nids =
                        nodes.targets.get(&target.name).map(|nids| nids.join(", ")).unwrap_or_default();
                    let text = format!(
                        "the target is running on {host}, which is not one of its service nodes, \
                             so clients try to reach it only at {nids}; move the target, or register \
                             the NIDs of {host}"
                    );
                    alerts.push(alert(AlertKind::TargetUnreachable, &target.name, text));
                }
            }
            for (host, targets) in idle {
                let mut names = targets.iter().take(MAX_LISTED).copied().collect::<Vec<_>>().join(", ");
                if targets.len() > MAX_LISTED {
                    names.push_str(&format!(" and {} more", targets.len() - MAX_LISTED));
                }
                let text = format!(
                    "the host is not a service node of {names}, so clients would not find these \
                         targets after a failover to it; remove the host from their `hosts`, or \
                         register its NIDs"
                );
                alerts.push(alert(AlertKind::NotServiceNode, host.as_str(), text));
            }
        }
        alerts
    }
}
