//! The alerts for a server: its health, its observer, its LNet interfaces and its ZFS pools.

use super::Severity::{Critical, Warning};
use super::{Alert, AlertSubject, Fault, outage};
use crate::site::report::{Interface, Pool};
use crate::site::storage::PLUGIN_PREFIX;
use crate::site::{ConnectionState, Server, Site};

pub(crate) fn find(site: &Site) -> impl Iterator<Item = Alert> {
    site.servers.iter().flat_map(|(name, server)| {
        let alerts = of_server(site, name, server).into_iter();
        alerts.map(|alert| alert.with_file_systems(server.file_systems()))
    })
}

fn of_server(site: &Site, name: &str, server: &Server) -> Vec<Alert> {
    // All other data of the server is outdated then.
    if let ConnectionState::Lost(why) = &server.connection {
        return vec![outage::observer_silent(site, name, server, why)];
    }

    let about = AlertSubject::server(name);
    let mut found = Vec::new();
    found.extend(failed_health_check(&about, server));
    found.extend(source_problems(&about, server));
    for interface in server.network.interfaces.iter().filter(|interface| interface.status == "down") {
        found.push(interface_down(&about, interface));
    }
    for pool in server.storage.pools.iter().filter(|pool| pool.health != "ONLINE") {
        found.push(unhealthy_pool(&about, server, pool));
    }
    found
}

fn failed_health_check(about: &AlertSubject<'_>, server: &Server) -> Option<Alert> {
    let health = server.host.health.as_ref().filter(|health| health.state != "healthy")?;
    let text = format!("Lustre's health check reports {}", health.state);
    let alert = about
        .alert(Fault::ServerUnhealthy, Critical, "health", text)
        .with_advice("The cause is a Lustre bug or a failing disk. On that server, run:")
        .with_command("journalctl -k");
    Some(alert)
}

/// Returns the alerts for the observer's sources that have no new reading, and then for incomplete ones.
fn source_problems(about: &AlertSubject<'_>, server: &Server) -> Vec<Alert> {
    let mut stuck = Vec::new();
    let mut incomplete = Vec::new();
    for (name, source) in &server.sources {
        if let Some(why) = &source.stuck {
            stuck.push(stuck_source(about, name, why));
        } else if let Some(problem) = source.lasting_problem() {
            incomplete.push(incomplete_source(about, name, problem));
        }
    }
    stuck.append(&mut incomplete);
    stuck
}

fn stuck_source(about: &AlertSubject<'_>, source: &str, why: &str) -> Alert {
    if let Some(plugin) = source.strip_prefix(PLUGIN_PREFIX) {
        let advice =
            "The web UI shows the plugin's last successful result. To test the plugin, run on that server:";
        return about
            .alert(Fault::Other, Warning, source, format!("storage plugin {plugin} failed: {why}"))
            .with_advice(advice)
            .with_command("coordinatool-observer plugin NAME");
    }

    let text = format!("the observer cannot read its `{source}` source: {why}");
    about
        .alert(Fault::ReadBlocked, Warning, source, text)
        .with_advice("Check for a hung disk or target. On that server, run:")
        .with_command("journalctl -k")
}

fn incomplete_source(about: &AlertSubject<'_>, source: &str, problem: &str) -> Alert {
    let text = format!("{source} metrics are missing: {problem}");
    about
        .alert(Fault::Other, Warning, &format!("{source} incomplete"), text)
        .with_advice("The observer logs the cause. On that server, run:")
        .with_command("journalctl -u coordinatool-observer")
}

fn interface_down(about: &AlertSubject<'_>, interface: &Interface) -> Alert {
    about
        .alert(Fault::Network, Critical, &interface.nid, format!("LNet interface {} is down", interface.nid))
        .with_advice("Check the cable and the driver. On that server, run:")
        .with_command("lnetctl net show -v")
}

fn unhealthy_pool(about: &AlertSubject<'_>, server: &Server, pool: &Pool) -> Alert {
    let severity = if pool.health == "DEGRADED" { Warning } else { Critical };
    let targets = server
        .targets
        .values()
        .filter(|target| target.facts.device.as_ref().is_some_and(|dataset| pool.contains(dataset)));
    about
        .alert(Fault::Storage, severity, &pool.name, format!("ZFS pool {} is {}", pool.name, pool.health))
        .with_targets(targets.map(|target| target.name()))
        .with_advice("To find the faulty disk, run on that server:")
        .with_command("zpool status -x")
}
