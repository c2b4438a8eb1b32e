//! The alerts for a server: its health, its observer, its LNet interfaces and routes, and its ZFS
//! pools.

use std::collections::BTreeMap;

use coordinatool_observer_api::network::{Interface, Route};
use coordinatool_observer_api::source_name;
use coordinatool_observer_api::storage::pool_of;

use super::Severity::{Critical, Warning};
use super::kernel::was_during_failover;
use super::{Alert, AlertSubject, Fault, abbreviated_list, outage};
use crate::site::{ConnectionState, Server, Site};
use crate::url::Url;

pub(crate) fn find(site: &Site) -> impl Iterator<Item = Alert> {
    let of_servers = site.servers.iter().flat_map(|(name, server)| {
        let alerts = of_server(site, name, server).into_iter();
        alerts.map(|alert| alert.with_file_systems(server.file_systems()))
    });
    of_servers.chain(dead_routers(site))
}

fn of_server(site: &Site, name: &str, server: &Server) -> Vec<Alert> {
    // If the observer does not respond, all other data of the server is outdated.
    if let ConnectionState::Lost(why) = &server.connection {
        return vec![outage::observer_silent(site, name, server, why)];
    }

    let about = AlertSubject::server(name);
    let mut found = Vec::new();
    found.extend(failed_health_check(&about, server));
    found.extend(source_problems(site, &about, server));
    for interface in server.network.interfaces.iter().filter(|interface| interface.status == "down") {
        found.push(interface_down(&about, interface));
    }
    for (pool, state) in pool_states(server) {
        found.extend(pool_alert(&about, server, pool, state));
    }
    found
}

fn failed_health_check(about: &AlertSubject<'_>, server: &Server) -> Option<Alert> {
    let health = server.host.health.as_ref().filter(|health| health.state != "healthy")?;
    let text = format!("Lustre's health check reports {}", health.state);
    let alert = about.alert(Fault::ServerUnhealthy, "health", text).with_command("journalctl -k");
    Some(alert)
}

/// Returns the alerts for the observer's sources that have no new reading, followed by the alerts for sources
/// whose readings are incomplete.
fn source_problems(site: &Site, about: &AlertSubject<'_>, server: &Server) -> Vec<Alert> {
    let mut stuck = Vec::new();
    let mut incomplete = Vec::new();
    for (name, source) in &server.sources {
        if let Some(why) = &source.stuck {
            // `zpool status` waits while the host imports a pool, which takes half a minute after a crash.
            if name == source_name::STORAGE
                && was_during_failover(site, &server.file_systems().collect(), server.responded_at)
            {
                continue;
            }
            stuck.push(stuck_source(about, name, why));
        } else if let Some(problem) = source.lasting_problem() {
            incomplete.push(incomplete_source(about, name, problem));
        }
    }
    stuck.append(&mut incomplete);
    stuck
}

fn stuck_source(about: &AlertSubject<'_>, source: &str, why: &str) -> Alert {
    if let Some(plugin) = source.strip_prefix(source_name::PLUGIN_PREFIX) {
        let advice =
            "The web UI shows the plugin's last successful result. To test the plugin, run on that server:";
        return about
            .alert(Fault::Other, source, format!("storage plugin {plugin} failed: {why}"))
            .with_advice(advice)
            .with_command("coordinatool-observer plugin NAME");
    }

    let text = format!("the observer cannot read its {source} source: {why}");
    about.alert(Fault::ReadBlocked, source, text).with_command("journalctl -k")
}

fn incomplete_source(about: &AlertSubject<'_>, source: &str, problem: &str) -> Alert {
    let text = format!("{source} metrics are missing: {problem}");
    about
        .alert(Fault::Other, &format!("{source} incomplete"), text)
        .with_advice("The observer logs the cause. On that server, run:")
        .with_command("journalctl -u coordinatool-observer")
}

fn interface_down(about: &AlertSubject<'_>, interface: &Interface) -> Alert {
    about
        .graded_alert(
            Fault::Network,
            Critical,
            &interface.nid,
            format!("LNet interface {} is down", interface.nid),
        )
        .with_advice("Check the cable and the driver. On that server, run:")
        .with_command("lnetctl net show -v")
}

/// Returns one alert per LNet router, because many hosts use the same one.
fn dead_routers(site: &Site) -> Vec<Alert> {
    let mut by_gateway = BTreeMap::<&str, Vec<DeadRoute<'_>>>::new();
    for (name, server) in site.servers.iter().filter(|(_, server)| server.is_fresh(source_name::NETWORK)) {
        let routes = &server.network.routes;
        for route in routes.iter().filter(|route| route.state == "down") {
            let has_alternative = routes.iter().any(|other| other.net == route.net && other.state == "up");
            by_gateway.entry(&route.gateway).or_default().push(DeadRoute {
                host: name,
                route,
                has_alternative,
            });
        }
    }
    by_gateway.iter().map(|(gateway, routes)| dead_router(site, gateway, routes)).collect()
}

struct DeadRoute<'a> {
    host: &'a str,
    route: &'a Route,
    /// The host has a working route to the same network.
    has_alternative: bool,
}

fn dead_router(site: &Site, gateway: &str, routes: &[DeadRoute<'_>]) -> Alert {
    let mut hosts: Vec<_> = routes.iter().map(|dead| dead.host).collect();
    hosts.dedup();
    let host_list = abbreviated_list(hosts.iter().map(ToString::to_string));

    let (severity, consequence) = match routes.iter().find(|dead| !dead.has_alternative) {
        Some(last) => (Critical, format!("{} has no route left to {}", last.host, last.route.net)),
        None => (Warning, "other routers carry its traffic".to_owned()),
    };
    // A route is also down if the router is up but has lost the remote network (`lnet_is_route_alive`,
    // lnet/lnet/router.c).
    let alert = AlertSubject::server(gateway)
        .graded_alert(
            Fault::Network,
            severity,
            "router",
            format!("LNet router is down for {host_list}; {consequence}"),
        )
        .with_advice(format!("Check the router and its links to both networks. On {host_list}, run:"))
        .with_command("lnetctl route show -v")
        .with_file_systems(site.file_systems_on(hosts.iter().copied()));
    Alert { servers: hosts.into_iter().map(str::to_owned).collect(), page: Url::new("/servers"), ..alert }
}

/// Returns the state of each ZFS pool, by name.
fn pool_states(server: &Server) -> BTreeMap<&str, &str> {
    let mut states: BTreeMap<_, _> =
        server.storage.pools.iter().map(|pool| (&*pool.name, &*pool.health)).collect();
    // `zpool` can hang on a suspended pool, which leaves its last result outdated.
    if server.is_fresh(source_name::DISKS) {
        let pools = server.disks.latest.pools.values();
        let suspended = pools.filter(|pool| pool.state.as_deref() == Some("SUSPENDED"));
        states.extend(suspended.map(|pool| (&*pool.name, "SUSPENDED")));
    }
    states
}

/// Returns the alert for a ZFS pool in this `state`, or `None` if it is online and has no data errors.
///
/// The advice follows `status_callback` (cmd/zpool/zpool_main.c) and `zfs_ioc_clear` (module/zfs/zfs_ioctl.c)
/// of OpenZFS.
fn pool_alert(about: &AlertSubject<'_>, server: &Server, pool: &str, state: &str) -> Option<Alert> {
    let details = server.components.get(source_name::STORAGE).and_then(|components| components.pool(pool));
    let suspended_by = details.and_then(|pool| pool.attributes.get("suspended_by")?.as_str());
    let data_errors = details.and_then(|pool| pool.statistics.get("data_errors")?.as_u64()).unwrap_or(0);

    let (severity, problem, advice) = match state {
        "SUSPENDED" if suspended_by == Some("multihost") => (
            Critical,
            "is SUSPENDED because its multihost writes failed or were delayed".to_owned(),
            "Another server may have imported the pool, and the disks may be healthy. Find out why I/O \
             paused, then reboot this server. Before ZFS 2.2.4, zpool clear cannot resume the pool.",
        ),
        "SUSPENDED" => (
            Critical,
            "is SUSPENDED".to_owned(),
            "All I/O to the pool hangs. Reconnect its devices, then run zpool clear. With multihost=on and \
             ZFS before 2.2.4, reboot the server instead.",
        ),
        "ONLINE" | "DEGRADED" if data_errors > 0 => (
            Critical,
            format!("is {state} and has {data_errors} permanent data errors"),
            "Reading the damaged objects fails. Find the faulty disk, and restore the affected files from a \
             backup or the HSM archive.",
        ),
        "ONLINE" => return None,
        "DEGRADED" => (Warning, "is DEGRADED".to_owned(), "Find and replace the faulty disk."),
        _ => (Critical, format!("is {state}"), "Find the missing or faulty disks."),
    };

    let targets = server.targets.values();
    let targets = targets.filter(|target| target.facts.device.as_deref().map(pool_of) == Some(pool));
    let targets: Vec<_> = targets.map(|target| target.name()).collect();
    let mut text = format!("ZFS pool {pool} {problem}");
    if !targets.is_empty() {
        text += &format!("; affected targets: {}", abbreviated_list(targets.iter().map(ToString::to_string)));
    }

    let alert = about
        .graded_alert(Fault::Storage, severity, pool, text)
        .with_targets(targets)
        .with_advice(format!("{advice} For details, run on that server:"))
        .with_command(format!("zpool status -v {pool}"));
    Some(alert)
}
