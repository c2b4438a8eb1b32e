//! Words and names of high availability.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::CommandFactory;
use coordinatool_cli_common::api::Api;
use coordinatool_cli_ha::{WITHOUT_HA, halo, manager_socket, options, validate};
use coordinatool_ha_model::status::Status;

use super::names::{Kind, soon};
use super::words::Given;

/// `ha`, and once more those of its commands that may be typed without it.
pub(super) fn subcommands() -> Vec<clap::Command> {
    let mut ha = options::Options::command().name("ha");
    ha.build();
    let alone: Vec<_> = WITHOUT_HA.iter().filter_map(|name| ha.find_subcommand(name).cloned()).collect();
    std::iter::once(ha).chain(alone).collect()
}

/// All that `halo` can be asked.
pub fn halo() -> clap::Command {
    let mut halo = halo::options::Options::command();
    halo.build();
    halo
}

pub(super) fn names(kind: Kind, given: &Given) -> Option<BTreeSet<String>> {
    soon(manager(kind, given)).or_else(|| configured(kind))
}

/// Hosts, groups and resources, each with what it is.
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

/// Without a manager its configuration says it, on whose host that may be read.
fn configured(kind: Kind) -> Option<BTreeSet<String>> {
    let config = validate::usual()?;
    let hosts = config.hosts.keys().map(|id| (Kind::Host, id.to_string()));
    let groups = config.groups.keys().map(|id| (Kind::Group, id.to_string()));
    let resources = config.resources.keys().map(|id| (Kind::Resource, id.to_string()));
    Some(chosen(kind, hosts.chain(groups).chain(resources)))
}
