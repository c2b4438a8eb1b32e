//! Completion of `halo`, and of the names of hosts, groups and resources.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::CommandFactory;
use coordinatool_cli_common::api::Api;
use coordinatool_cli_ha::commands::validate;
use coordinatool_cli_ha::{manager_socket, options};
use coordinatool_ha_api::status::Status;

use super::lookup::{Given, Kind, with_timeout};

/// Returns the command tree of `halo`.
pub fn halo() -> clap::Command {
    let mut halo = options::halo::Options::command();
    halo.build();
    halo
}

pub(super) fn names(kind: Kind, given: &Given) -> Option<BTreeSet<String>> {
    with_timeout(manager(kind, given)).or_else(|| configured(kind))
}

/// Returns the names in `all` that an argument of this kind accepts.
fn chosen(kind: Kind, all: impl Iterator<Item = (Kind, String)>) -> BTreeSet<String> {
    let fits = |of: Kind| match kind {
        Kind::Object => true,
        Kind::Resource => of != Kind::Host,
        kind => of == kind,
    };
    all.filter(|(of, _)| fits(*of)).map(|(_, name)| name).collect()
}

async fn manager(kind: Kind, given: &Given) -> Option<BTreeSet<String>> {
    let api = Api::new(&manager_socket(given.get("socket").map(PathBuf::from)));
    let status: Status = api.get("/api/v1/ha/status").await.ok()?;
    let hosts = status.hosts.iter().map(|host| (Kind::Host, host.id.to_string()));
    let groups = status.groups.iter().map(|group| (Kind::Group, group.id.to_string()));
    let resources = status.groups.iter().flat_map(|group| &group.resources);
    let resources = resources.map(|resource| (Kind::Resource, resource.id.to_string()));
    Some(chosen(kind, hosts.chain(groups).chain(resources)))
}

/// Reads the names from the local configuration. This is the fallback if no manager responds.
fn configured(kind: Kind) -> Option<BTreeSet<String>> {
    let config = validate::usual()?;
    let hosts = config.hosts.keys().map(|id| (Kind::Host, id.to_string()));
    let groups = config.groups.keys().map(|id| (Kind::Group, id.to_string()));
    let resources = config.resources.keys().map(|id| (Kind::Resource, id.to_string()));
    Some(chosen(kind, hosts.chain(groups).chain(resources)))
}
