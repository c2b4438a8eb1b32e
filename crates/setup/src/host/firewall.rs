//! Opens the services' ports in firewalld's default zone.

use std::ops::RangeInclusive;

use coordinatool_base::error::Result;

use super::program::{QUERY_TIMEOUT, command, is_installed, run};
use crate::service::Service;

const PROGRAM: &str = "firewall-cmd";

/// Returns the services whose ports must be opened. Without a running firewalld, there are none.
///
/// The ports of a `new` service are opened unless the default zone has them. An administrator may later move
/// them to another zone or rule, so those of a `known` service are opened only if they are nowhere. That can
/// happen if the service's package was removed in between.
pub(super) async fn closed(new: Vec<Service>, known: Vec<Service>) -> Result<Vec<Service>> {
    let query = async |arguments: &[&str]| run(&mut command(PROGRAM, arguments), QUERY_TIMEOUT).await;
    let has_ports = new.iter().chain(&known).any(|service| service.ports().next().is_some());
    if !has_ports || !is_installed(PROGRAM) || query(&["--state"]).await.is_err() {
        return Ok(Vec::new());
    }

    let mut closed = Vec::new();
    if !new.is_empty() {
        let open = query(&["--permanent", "--list-services"]).await?;
        closed.extend(new.into_iter().filter(|service| !is_listed(*service, &open)));
    }
    if !known.is_empty() {
        let running = query(&["--list-all-zones"]).await?;
        let stored = query(&["--permanent", "--list-all-zones"]).await?;
        if !has_zone_that_accepts_all(&running) {
            let is_open = |service: &Service| is_listed(*service, &running) && is_listed(*service, &stored);
            closed.extend(known.into_iter().filter(|service| !is_open(service)));
        }
    }
    Ok(closed)
}

/// Returns whether a listing of firewall-cmd has all ports of a service, by name or by number. It may have
/// them as `services: NAME`, `ports: 1/tcp 2-9/tcp`, or in a rich rule as `name="NAME"` or `port="1"`.
fn is_listed(service: Service, listing: &str) -> bool {
    let words: Vec<&str> = listing.split_whitespace().collect();
    let has_name = |name: &str| words.iter().any(|word| *word == name || *word == format!("name=\"{name}\""));
    let has_port =
        |port: &u16| words.iter().filter_map(|word| port_range(word)).any(|range| range.contains(port));
    service.firewall_services().iter().all(|(name, ports)| has_name(name) || ports.iter().all(has_port))
}

fn port_range(word: &str) -> Option<RangeInclusive<u16>> {
    let range = word.strip_suffix("/tcp").or_else(|| word.strip_prefix("port=\"")?.strip_suffix('"'))?;
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    Some(first.parse().ok()?..=last.parse().ok()?)
}

/// Returns whether a zone such as `trusted` is in use. The site's network may be in that zone.
fn has_zone_that_accepts_all(listing: &str) -> bool {
    listing.split("\n\n").any(|zone| {
        let value = |key: &str| zone.lines().find_map(|line| line.trim().strip_prefix(key)).map(str::trim);
        let has_members =
            ["interfaces:", "sources:"].into_iter().filter_map(value).any(|list| !list.is_empty());
        has_members && value("target:") == Some("ACCEPT")
    })
}

/// The running firewalld may not know a service whose package is new, and a reload would discard the rules
/// that others have added at run time. So it gets port numbers, and the stored configuration gets the names.
pub(super) async fn open(services: &[Service]) -> Result {
    if services.is_empty() {
        return Ok(());
    }

    let ports = services.iter().flat_map(|service| service.ports());
    let ports: Vec<String> = ports.map(|port| format!("--add-port={port}/tcp")).collect();
    run(command(PROGRAM, &[]).args(&ports), QUERY_TIMEOUT).await?;

    // firewalld notices the file of a new service only after some seconds, and may miss it.
    let names = services.iter().flat_map(|service| service.firewall_services());
    let names = names.map(|(name, _)| format!("--add-service={name}"));
    if run(command(PROGRAM, &["--permanent"]).args(names), QUERY_TIMEOUT).await.is_err() {
        run(command(PROGRAM, &["--permanent"]).args(&ports), QUERY_TIMEOUT).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_that_an_administrator_has_moved_counts_as_open() {
        for (listing, is_open) in [
            ("public\n  services: ssh coordinatool-hsm\n", true),
            ("public\n  services: coordinatool-hsm-plain\n  ports: 5124/tcp 5125/udp\n", false),
            ("public\n  ports: 5100-5200/tcp\n", true),
            (
                "rule family=\"ipv4\" source address=\"10.0.0.0/8\" service name=\"coordinatool-hsm\" accept",
                true,
            ),
            ("rule port port=\"5124-5125\" protocol=\"tcp\" accept", true),
        ] {
            assert_eq!(is_listed(Service::Daemon, listing), is_open, "{listing}");
        }

        let zones = "public (active)\n  target: default\n  interfaces: eth0\n\n\
                     trusted\n  target: ACCEPT\n  interfaces: \n  sources: ";
        assert!(!has_zone_that_accepts_all(zones));
        assert!(has_zone_that_accepts_all(&format!("{zones}10.0.0.0/8")));
    }
}
