//! The planned work in Pacemaker clusters: standby, maintenance and moves.
//!
//! Pacemaker's status does not tell who has caused a move. A move therefore counts as planned if the cluster
//! shows no failure that could have caused it.

use std::collections::BTreeSet;

use coordinatool_observer_api::cluster::{Pacemaker, PacemakerHost};

use super::{Downtime, is_down_or_recovering, server_names};
use crate::site::Site;
use crate::site::target::{MountState, Target};

/// How long a target may be unmounted for a move that no standby or maintenance explains. The time is short,
/// because the target may in fact have failed without Pacemaker noticing it yet.
const MAX_UNEXPLAINED_UNMOUNT_SECONDS: u64 = 300;

/// Returns one downtime for each cluster with nodes in standby or maintenance. It includes the cluster's
/// interrupted targets, unless a failure could be their cause. In a cluster without such nodes and without
/// failures, each interrupted target gets its own downtime, as a probable move.
pub(super) fn downtimes(site: &Site, now: u64) -> Vec<Downtime<'_>> {
    let interrupted: Vec<&Target> = site
        .targets
        .values()
        .map(|target| &**target)
        .filter(|target| is_down_or_recovering(target, now))
        .collect();

    let mut found = Vec::new();
    for cluster in site.pacemakers() {
        let out_of_service = cluster.hosts.iter().filter(|node| is_out_of_service(cluster, node));
        let out_of_service = server_names(site, out_of_service.map(|node| node.name.as_str()));
        let nodes = server_names(site, cluster.hosts.iter().map(|node| node.name.as_str()));

        // A target's state is unknown if its server's observer has no current data. Such a target counts as
        // moving only if its server is out of service, because only then is missing data expected.
        let moving = interrupted.iter().copied().filter(|target| {
            let possible_servers = if target.state == MountState::Unknown { &out_of_service } else { &nodes };
            possible_servers.contains(target.server.as_str())
        });

        if !out_of_service.is_empty() {
            let targets = if has_current_failure(cluster) {
                BTreeSet::new()
            } else {
                moving.map(Target::name).collect()
            };
            let description = describe_standby(cluster, &out_of_service);
            found.push(Downtime { description, servers: out_of_service, targets, ..Downtime::default() });
        } else if !has_current_failure(cluster) && cluster.failed_actions == 0 {
            found.extend(moving.map(unexplained_move));
        }
    }
    found
}

fn is_out_of_service(cluster: &Pacemaker, node: &PacemakerHost) -> bool {
    !node.unclean && (cluster.maintenance || node.maintenance || node.standby)
}

fn has_current_failure(cluster: &Pacemaker) -> bool {
    let has_failed =
        |node: &PacemakerHost| node.unclean || !(node.online || is_out_of_service(cluster, node));
    cluster.hosts.iter().any(has_failed) || cluster.resources.iter().any(|resource| resource.failed)
}

fn describe_standby(cluster: &Pacemaker, nodes: &BTreeSet<&str>) -> String {
    if cluster.maintenance {
        return "Pacemaker is in maintenance mode".to_owned();
    }
    format!("standby or maintenance of {} in Pacemaker", Vec::from_iter(nodes.iter().copied()).join(", "))
}

fn unexplained_move(target: &Target) -> Downtime<'_> {
    let ends = match target.state {
        MountState::Unmounted => Some(target.read_at + MAX_UNEXPLAINED_UNMOUNT_SECONDS),
        _ => None,
    };
    Downtime {
        description: format!("probably a planned move of {} (Pacemaker reports no failure)", target.name()),
        targets: [target.name()].into(),
        ends,
        ..Downtime::default()
    }
}
