//! Renders file systems and their targets as text.

use std::collections::BTreeMap;

use coordinatool_cli_common::table::{Table, columns};
use coordinatool_cli_common::text::one_line;
use coordinatool_ha_api::file_system::Role;
use coordinatool_ha_api::file_system::status::{FileSystemStatus, TargetState};

pub(crate) fn systems(all: &[FileSystemStatus]) -> String {
    let mut table = Table::new(&["NAME", "CONFIGURED", "MDTS", "OSTS", "TARGETS", "MOUNT"]);
    for system in all {
        let [mdts, osts] = [Role::Mdt, Role::Ost]
            .map(|role| system.targets.iter().filter(|target| target.role == role).count());
        let configured = if system.configured { "yes" } else { "no" }.to_owned();
        let name = system.name.clone();
        let source = cell(system.source.as_deref());
        table.row(vec![name, configured, mdts.to_string(), osts.to_string(), states(system), source]);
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

pub(crate) fn targets(system: &FileSystemStatus) -> String {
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
