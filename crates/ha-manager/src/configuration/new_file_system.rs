//! Turns a choice of disks and roles into the file of a new file system.
//!
//! A caller only selects among the disks and hosts that the agents report. No other text of the request
//! reaches the file, apart from the validated name, so a caller cannot add options, agents or commands.

use std::collections::BTreeSet;

use coordinatool_ha_model::file_system::device::Device;
use coordinatool_ha_model::file_system::draft::{Draft, scalar, why_not};
use coordinatool_ha_model::file_system::names::{check_fsname, short_name};
use coordinatool_ha_model::file_system::site::Site;
use coordinatool_ha_model::file_system::{FileSystem, Role};
use coordinatool_ha_model::ids::HostId;
use serde::Deserialize;

const MAX_DISKS: usize = 4096;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct DiskChoice {
    serial: String,
    role: Role,
    home: HostId,
}

struct NewTarget<'a> {
    name: String,
    choice: &'a DiskChoice,
    device: &'a Device,
    /// The home host, and then the hosts that see the disk under the same path.
    hosts: Vec<&'a HostId>,
}

/// The targets of each role are numbered in the order of `choices`. The surveys must include signatures.
pub(crate) fn draft(site: Site<'_>, name: &str, choices: &[DiskChoice]) -> Result<Draft, String> {
    check_fsname(name)?;
    if site.config.file_systems.contains_key(name) || site.mounts().any(|mount| mount.system == Some(name)) {
        return Err("a file system or a draft with this name already exists".to_owned());
    }
    check_choices(choices)?;
    let mut targets = Vec::new();
    for role in [Role::Mgt, Role::Mdt, Role::Ost] {
        for (choice, index) in choices.iter().filter(|choice| choice.role == role).zip(0..) {
            let target = new_target(site, choice, short_name(role, index));
            targets
                .push(target.map_err(|why| format!("the disk {:?} cannot be used: {why}", choice.serial))?);
        }
    }
    let mgs_owner = shared_mgs(site, &targets[0])?;
    let mut warnings = site.silences();
    for target in targets.iter().filter(|target| target.hosts.len() == 1) {
        warnings.push(format!("{} cannot fail over: no other host has {}", target.name, target.device.path));
    }
    warnings.extend(mgs_owner.map(|owner| format!("{name} shares the MGS of {}", owner.name)));
    Ok(Draft { text: yaml(site, name, &targets, mgs_owner)?, warnings, extends: false })
}

fn check_choices(choices: &[DiskChoice]) -> Result<(), String> {
    if choices.len() > MAX_DISKS {
        return Err(format!("choose at most {MAX_DISKS} disks"));
    }
    let count = |role| choices.iter().filter(|choice| choice.role == role).count();
    if count(Role::Mdt) == 0 || count(Role::Ost) == 0 || count(Role::Mgt) > 1 {
        return Err("choose at least one MDT, at least one OST and at most one MGT".to_owned());
    }
    let mut serials = BTreeSet::new();
    match choices.iter().find(|choice| !serials.insert(&choice.serial)) {
        Some(repeated) => Err(format!("the disk {:?} is chosen twice", repeated.serial)),
        None => Ok(()),
    }
}

fn new_target<'a>(site: Site<'a>, choice: &'a DiskChoice, name: String) -> Result<NewTarget<'a>, String> {
    let serial = Some(&choice.serial);
    let mut configured = site.config.file_systems.values().flat_map(|system| &system.targets);
    if let Some(owner) = configured.find(|target| target.serial.as_ref() == serial) {
        return Err(format!("it belongs to the target {}", owner.name));
    }
    let devices = site.answers().flat_map(|(host, survey)| survey.devices.iter().map(move |one| (host, one)));
    let views: Vec<_> = devices.filter(|(_, device)| device.serial.as_ref() == serial).collect();
    if let Some(why) = why_not(&views) {
        return Err(why);
    }
    let Some(&(home, device)) = views.iter().find(|(host, _)| **host == choice.home) else {
        return Err(format!("the host {:?} does not report it", choice.home.as_str()));
    };
    let partners = views.iter().filter(|(host, other)| *host != home && other.path == device.path);
    let hosts = [home].into_iter().chain(partners.map(|(host, _)| *host)).collect();
    Ok(NewTarget { name, choice, device, hosts })
}

/// Returns the file system whose MGS already runs on the hosts of `first`, the target that would otherwise
/// hold the new MGS. A server can run only one (`server_start_mgs` in `lustre/target/tgt_mount.c`).
fn shared_mgs<'a>(site: Site<'a>, first: &NewTarget<'_>) -> Result<Option<&'a FileSystem>, String> {
    let overlaps = |hosts: &[HostId]| hosts.iter().any(|host| first.hosts.contains(&host));
    let mut owners = site.config.file_systems.values().filter(|system| system.targets.contains(&system.mgs));
    match owners.find(|system| overlaps(&system.mgs.hosts)) {
        Some(owner) if first.choice.role == Role::Mgt => Err(format!(
            "the MGT's hosts already run the MGS of {}, and a server can run only one; choose no MGT",
            owner.name
        )),
        // The disks would be formatted, but the targets could not register.
        Some(owner) if !site.mounts().any(|mount| mount.is_mgs() && owner.mgs.hosts.contains(mount.host)) => {
            Err(format!(
                "it must share the MGS of {0}, which is not running; create or start {0} first",
                owner.name
            ))
        }
        Some(owner) => Ok(Some(owner)),
        None => match site.mounts().find(|mount| mount.is_mgs() && overlaps(&site.hosts(mount))) {
            Some(mount) => Err(format!(
                "{} already runs an MGS, and a server can run only one; import its file system first",
                mount.host
            )),
            None => Ok(None),
        },
    }
}

fn yaml(
    site: Site<'_>,
    name: &str,
    targets: &[NewTarget<'_>],
    mgs_owner: Option<&FileSystem>,
) -> Result<String, String> {
    let mut lines = vec![format!("name: {}", scalar(name))];
    lines.extend(mgs_owner.map(|owner| format!("mgs: {}", scalar(&owner.name))));
    lines.push("nids:".to_owned());
    let mut hosts: BTreeSet<_> = targets.iter().flat_map(|target| target.hosts.iter().copied()).collect();
    hosts.extend(mgs_owner.iter().flat_map(|owner| &owner.mgs.hosts));
    for host in hosts {
        let configured = site.config.file_systems.values().find_map(|system| system.nids.get(host));
        let nids = configured.map_or(site.nids(host), Vec::as_slice);
        if nids.is_empty() {
            return Err(format!("{host} reports no NIDs; start LNet on it"));
        }
        lines.push(format!("  {}: {}", scalar(host.as_str()), list(nids.iter().map(String::as_str))));
    }
    lines.push("targets:".to_owned());
    for (position, target) in targets.iter().enumerate() {
        lines.push(format!("- name: {}", target.name));
        if position == 0 && target.choice.role == Role::Mdt && mgs_owner.is_none() {
            lines.push("  mgs: true".to_owned());
        }
        lines.push(format!("  hosts: {}", list(target.hosts.iter().map(|host| host.as_str()))));
        lines.push(format!("  device: {}", scalar(&target.device.path)));
        lines.push(format!("  serial: {}", scalar(&target.choice.serial)));
        lines.push("  format: true".to_owned());
    }
    Ok(lines.join("\n") + "\n")
}

fn list<'a>(items: impl Iterator<Item = &'a str>) -> String {
    format!("[{}]", items.map(scalar).collect::<Vec<_>>().join(", "))
}
