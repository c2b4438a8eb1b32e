//! Gathers the facts about HSM from the services in `services.conf`.

use coordinatool_http_client::address::segment;

use super::lustre::{Mdts, Unreadable, parse_parameters};
use super::{HsmFacts, services};
use crate::site::client::{Client, Endpoint};
use crate::site::instance::State;
use crate::site::{Group, Site};

/// Returns the index in `site.hsm` of the group of daemons that serves `fsname`. If no group is known to
/// serve it, returns the first group that has not reported its file system.
pub(super) fn daemons_of(site: &Site, fsname: Option<&str>) -> Option<usize> {
    let served: Vec<Option<&str>> =
        site.hsm.iter().map(|group| group.status.as_ref().ok()?["fsname"].as_str()).collect();
    let matching = served.iter().position(|name| fsname.is_none() || *name == fsname);
    matching.or_else(|| served.iter().position(Option::is_none))
}

/// Returns the facts about a file system that the doctor knows only from its daemons in `services.conf`.
pub(super) async fn other_file_system(site: &Site, daemons: &Group) -> HsmFacts {
    let (daemon, standby) = services::listed_daemon(daemons);
    let mut facts = HsmFacts {
        is_requested: true,
        fsname: daemons.status.as_ref().ok().and_then(|status| status["fsname"].as_str()).map(str::to_owned),
        daemon,
        standby,
        mdts: Err(Unreadable::NoFileSystem),
        mgs_logs: Err(Unreadable::NotRootOnMgs),
        has_udev_rule: true,
    };
    add_mdts_from_observers(site, &mut facts).await;
    facts
}

/// Reads the parameters of the MDTs through the observers, unless this host is an MDS. That needs observers
/// with TLS, and a certificate with the role `admin`.
pub(super) async fn add_mdts_from_observers(site: &Site, facts: &mut HsmFacts) {
    let is_mds = facts.mdts.as_ref().is_ok_and(|mdts| !mdts.local.is_empty());
    let (Some(fsname), false) = (&facts.fsname, is_mds) else { return };

    let path = format!("/api/v1/hsm/{}/settings", segment(fsname));
    let responding = site.observers.iter().filter(|one| !matches!(one.state, State::Unreachable(_)));
    let endpoints = responding.map(|observer| observer.endpoint.clone()).collect();
    let listings =
        site.client.for_each(endpoints, |client, endpoint| listing(client, endpoint, path.clone())).await;

    let mut found = Mdts::default();
    for listing in listings {
        match listing {
            Ok(text) => found.local.extend(parse_parameters(&text)),
            Err(server) => drop(found.remote.insert(format!("any MDT on {server}"))),
        }
    }
    if found.local.is_empty() {
        return;
    }

    // Add the MDTs that this host connects to as a client, and that no observer has reported.
    let known = facts.mdts.iter().flat_map(|mdts| &mdts.remote);
    found.remote.extend(known.filter(|name| !found.local.contains_key(*name)).cloned());
    facts.mdts = Ok(found);
    // The MDSs are other hosts, so the udev rules of this host are irrelevant and must not cause a finding.
    facts.has_udev_rule = true;
}

/// Fetches the listing at `path` from an observer. On failure, the error is the name of the observer's
/// server.
async fn listing(client: Client, endpoint: Endpoint, path: String) -> Result<String, String> {
    match client.get(&endpoint, &path).await {
        Ok(response) if response.status.is_success() => {
            Ok(String::from_utf8_lossy(&response.body).into_owned())
        }
        _ => Err(endpoint.name),
    }
}
