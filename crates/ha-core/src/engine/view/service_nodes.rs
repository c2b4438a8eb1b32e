//! The hosts on which clients would not find a target, and the alerts for them.

use std::collections::BTreeMap;

use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::file_system::service_nodes::ServiceNodes;
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::status::{Alert, AlertKind};

use super::View;
use super::placement::{NAMED, Obstacle};

impl View<'_> {
    /// The NIDs of targets and hosts, as far as they were read.
    pub fn service_nodes(&self) -> ServiceNodes {
        ServiceNodes { targets: self.state.service_nodes.clone(), hosts: self.nids.of_hosts().clone() }
    }

    /// Why a group must not be started on a host, if clients would not find one of its targets there.
    pub fn is_no_service_node(&self, group: &Group, host: &HostId) -> Option<Obstacle> {
        let target = self.nids.unreachable_target(&group.id, host)?;
        Some(Obstacle::Other(format!("clients do not look for {target} on {host}")))
    }

    /// A critical alert for each target that runs where clients do not look for it, and a warning for each host that is configured
    /// for targets of a file system in vain.
    pub fn service_node_alerts(&self) -> Vec<Alert> {
        let nodes = self.service_nodes();
        let mut alerts = Vec::new();
        for (name, system) in &self.config.file_systems {
            let alert = |kind, object: &str, text: String| {
                Alert::new(kind, object, text, self.leadership.begun_at())
                    .with_command(format!("coordinatool-client fs nids {name}"))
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
                        "it runs on {host}, which is not one of its service nodes: clients look for it only at {nids}; move it, or register the NIDs of {host}"
                    );
                    alerts.push(alert(AlertKind::TargetUnreachable, &target.name, text));
                }
            }
            for (host, targets) in idle {
                let mut names = targets.iter().take(NAMED).copied().collect::<Vec<_>>().join(", ");
                if targets.len() > NAMED {
                    names.push_str(&format!(" and {} more", targets.len() - NAMED));
                }
                let text = format!(
                    "it is not a service node of {names}, so clients would not find them after a failover to it; remove it from their hosts, or register its NIDs"
                );
                alerts.push(alert(AlertKind::NotServiceNode, host.as_str(), text));
            }
        }
        alerts
    }
}
