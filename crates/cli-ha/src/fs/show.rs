//! `ctool fs list` and `ctool fs show`.

use std::collections::BTreeMap;

use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::{print, print_error, say};
use coordinatool_cli_common::table::{Table, columns};
use coordinatool_cli_common::text::one_line;
use coordinatool_ha_model::file_system::Role;
use coordinatool_ha_model::file_system::status::{FileSystemStatus, Listing, TargetState};

use super::super::Outcome;

/// Prints the file system `name`, or a list of all file systems.
pub(super) async fn run(api: &Api, name: Option<&str>, json: bool) -> Outcome {
    let listing: Listing = match api.get("/api/v1/ha/file-systems?warnings=true").await {
        Ok(listing) => listing,
        Err(error) => return Outcome::failed(error),
    };
    listing.warnings.iter().for_each(|warning| print_error(&format!("warning: {}", one_line(warning))));
    match name.map(|name| listing.find(name)) {
        Some(Err(error)) => return Outcome::failed(error),
        Some(Ok(system)) if json => say(&format!("{:#}", serde_json::json!(system))),
        Some(Ok(system)) => print(&targets(system)),
        None if json => say(&format!("{:#}", serde_json::json!(listing.file_systems))),
        None if listing.file_systems.is_empty() => {
            say("no file systems found; draft one with `ctool fs discover --devices NAME`");
        }
        None => print(&systems(&listing.file_systems)),
    }
    Outcome::Done
}

fn systems(all: &[FileSystemStatus]) -> String {
    let mut table = Table::new(&["NAME", "CONFIGURED", "MDTS", "OSTS", "TARGETS", "MOUNT"]);
    for system in all {
        let count = |role| system.targets.iter().filter(|target| target.role == role).count().to_string();
        let configured = if system.configured { "yes" } else { "no" }.to_owned();
        let name = system.name.clone();
        let source = cell(system.source.as_deref());
        table.row(vec![name, configured, count(Role::Mdt), count(Role::Ost), states(system), source]);
    }
    let mut out = String::new();
    table.print(columns(), &mut out);
    out
}

/// Counts the targets by state, as in `1 new, 3 running`.
fn states(system: &FileSystemStatus) -> String {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    system.targets.iter().for_each(|target| *counts.entry(target.state.to_string()).or_default() += 1);
    counts.iter().map(|(state, count)| format!("{count} {state}")).collect::<Vec<_>>().join(", ")
}

fn targets(system: &FileSystemStatus) -> String {
    let name = &system.name;
    let mgs = cell(system.mgs.as_deref());
    let source = cell(system.source.as_deref());
    let mut out = format!("{name}: {}\nMGS: {mgs}\nclients mount: {source}\n\n", states(system));
    let mut table = Table::new(&["TARGET", "STATE", "ON", "HOSTS", "DEVICE", "SERIAL"]);
    for target in &system.targets {
        table.row(vec![
            target.name.clone(),
            target.state.to_string(),
            cell(target.location.as_ref().map(|host| host.as_str())),
            target.hosts.join(" "),
            one_line(&target.device),
            cell(target.serial.as_deref()),
        ]);
    }
    table.print(columns(), &mut out);
    out + &next_step(system).map(|step| format!("\n{step}\n")).unwrap_or_default()
}

fn next_step(system: &FileSystemStatus) -> Option<String> {
    let name = &system.name;
    match system.targets.iter().filter(|target| target.state == TargetState::New).count() {
        0 if system.configured => None,
        0 if system.found => Some(format!("add it to the configuration with `ctool fs import {name}`")),
        0 => Some("load its configuration file with `ctool ha reload`".to_owned()),
        new if new == system.targets.len() => {
            Some(format!("format and start it with `ctool fs create {name}`"))
        }
        _ => Some(format!("format and start the new targets with `ctool fs extend {name}`")),
    }
}

fn cell(text: Option<&str>) -> String {
    text.map_or("-".to_owned(), one_line)
}
