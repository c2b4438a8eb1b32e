//! Turns a choice of disks and roles into the file of a new file system.
//!
//! A caller only selects among the disks and hosts that the agents report. No other text of the request
//! reaches the file, apart from the validated name, so a caller cannot add options, agents or commands.
//!
//! A *survey* is an agent's list of the devices, mounted targets and NIDs of its host.

use std::collections::BTreeSet;

use coordinatool_ha_api::file_system::device::{Device, why_not_free};
use coordinatool_ha_api::file_system::{Draft, Role};
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::file_system::FileSystem;
use coordinatool_ha_model::file_system::draft::scalar;
use coordinatool_ha_model::file_system::names::{check_fsname, short_name};
use coordinatool_ha_model::file_system::site::Site;
use schemars::JsonSchema;
use serde::Deserialize;

const MAX_DISKS: usize = 4096;

/// A disk that becomes a target of the new file system.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DiskChoice {
    /// The serial number, as `GET /api/v1/ha/devices` lists it.
    serial: String,
    role: Role,
    /// The host on which the target normally runs.
    home: HostId,
}

/// The reason why a choice of disks cannot become a file system.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChoiceError {
    #[error("{rule}")]
    InvalidName { rule: &'static str },
    #[error("a file system or a draft with this name already exists")]
    NameInUse,
    #[error("choose at most {MAX_DISKS} disks")]
    TooManyDisks,
    #[error("choose at least one MDT, at least one OST and at most one MGT")]
    InvalidRoles,
    #[error("the disk {serial:?} is chosen twice")]
    RepeatedDisk { serial: String },
    #[error("the disk {serial:?} cannot be used: {source}")]
    UnusableDisk { serial: String, source: DiskError },
    #[error(
        "the MGT's hosts already run the MGS of {owner}, and a server can run only one; choose no MGT, so \
         that the new file system shares that MGS"
    )]
    SecondMgt { owner: String },
    #[error(
        "the new file system must share the MGS of {owner}, which is not running; create or start {owner} \
         first"
    )]
    MgsNotRunning { owner: String },
    #[error(
        "{host} already runs an MGS, and a server can run only one; first import the file system of that \
         MGS with `ctool fs import`"
    )]
    UnconfiguredMgs { host: HostId },
    #[error("{host} reports no NIDs; start LNet on it")]
    NoNids { host: HostId },
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum DiskError {
    #[error("it belongs to the target {target}")]
    Configured { target: String },
    #[error("{reason}")]
    NotFree { reason: String },
    #[error("the host {:?} does not report it", home.as_str())]
    NotOnHomeHost { home: HostId },
}

struct NewTarget<'a> {
    name: String,
    choice: &'a DiskChoice,
    device: &'a Device,
    /// The home host, and then the hosts that see the disk under the same path.
    hosts: Vec<&'a HostId>,
}

impl NewTarget<'_> {
    fn can_run_on_any(&self, hosts: &[HostId]) -> bool {
        hosts.iter().any(|host| self.hosts.contains(&host))
    }
}

/// Checks a choice of disks, and returns the text of the new file system's file, without writing it. The
/// targets of each role are numbered in the order of `choices`. The surveys must include signatures.
pub(crate) fn draft(site: Site<'_>, name: &str, choices: &[DiskChoice]) -> Result<Draft, ChoiceError> {
    check_fsname(name).map_err(|rule| ChoiceError::InvalidName { rule })?;
    if site.config.file_systems.contains_key(name) || site.mounts().any(|mount| mount.system == Some(name)) {
        return Err(ChoiceError::NameInUse);
    }
    check_choices(choices)?;

    let mut targets = Vec::new();
    for role in [Role::Mgt, Role::Mdt, Role::Ost] {
        for (choice, index) in choices.iter().filter(|choice| choice.role == role).zip(0..) {
            let target = new_target(site, choice, short_name(role, index));
            targets.push(
                target
                    .map_err(|source| ChoiceError::UnusableDisk { serial: choice.serial.clone(), source })?,
            );
        }
    }

    // Normally the first target, which is the MGT or else MDT0000, holds the MGS. But a server can run only
    // one MGS. So if the same hosts already have an MGS, the new file system shares it. `check_choices` has
    // made sure that there is a target.
    let mgs_owner = owner_of_mgs_to_share(site, &targets[0])?;

    let mut warnings = site.unresponsive_host_warnings();
    for target in targets.iter().filter(|target| target.hosts.len() == 1) {
        warnings.push(format!("{} cannot fail over: no other host has {}", target.name, target.device.path));
    }
    warnings.extend(mgs_owner.map(|owner| format!("{name} shares the MGS of {}", owner.name)));
    Ok(Draft { text: render_yaml(site, name, &targets, mgs_owner)?, warnings, extends: false })
}

fn check_choices(choices: &[DiskChoice]) -> Result<(), ChoiceError> {
    if choices.len() > MAX_DISKS {
        return Err(ChoiceError::TooManyDisks);
    }
    let count = |role| choices.iter().filter(|choice| choice.role == role).count();
    if count(Role::Mdt) == 0 || count(Role::Ost) == 0 || count(Role::Mgt) > 1 {
        return Err(ChoiceError::InvalidRoles);
    }
    let mut serials = BTreeSet::new();
    match choices.iter().find(|choice| !serials.insert(&choice.serial)) {
        Some(repeated) => Err(ChoiceError::RepeatedDisk { serial: repeated.serial.clone() }),
        None => Ok(()),
    }
}

fn new_target<'a>(site: Site<'a>, choice: &'a DiskChoice, name: String) -> Result<NewTarget<'a>, DiskError> {
    let serial = Some(&choice.serial);
    let mut configured = site.config.file_systems.values().flat_map(|system| &system.targets);
    if let Some(owner) = configured.find(|target| target.serial.as_ref() == serial) {
        return Err(DiskError::Configured { target: owner.name.clone() });
    }

    let devices =
        site.responding_hosts().flat_map(|(host, survey)| survey.devices.iter().map(move |one| (host, one)));
    let views: Vec<_> = devices.filter(|(_, device)| device.serial.as_ref() == serial).collect();
    if let Some(reason) = why_not_free(&views) {
        return Err(DiskError::NotFree { reason });
    }

    let Some(&(home, device)) = views.iter().find(|(host, _)| **host == choice.home) else {
        return Err(DiskError::NotOnHomeHost { home: choice.home.clone() });
    };
    let partners = views.iter().filter(|(host, other)| *host != home && other.path == device.path);
    let hosts = [home].into_iter().chain(partners.map(|(host, _)| *host)).collect();
    Ok(NewTarget { name, choice, device, hosts })
}

/// Returns the file system whose MGS already runs on the hosts of `first`, the target that would otherwise
/// hold the new MGS. A server can run only one (`server_start_mgs` in `lustre/target/tgt_mount.c`).
fn owner_of_mgs_to_share<'a>(
    site: Site<'a>,
    first: &NewTarget<'_>,
) -> Result<Option<&'a FileSystem>, ChoiceError> {
    let mut with_own_mgs =
        site.config.file_systems.values().filter(|system| system.targets.contains(&system.mgs));
    let mut mounted_mgses = site.mounts().filter(|mount| mount.is_mgs());

    let Some(owner) = with_own_mgs.find(|system| first.can_run_on_any(&system.mgs.hosts)) else {
        return match mounted_mgses.find(|mount| first.can_run_on_any(&site.possible_hosts(mount))) {
            Some(mount) => Err(ChoiceError::UnconfiguredMgs { host: mount.host.clone() }),
            None => Ok(None),
        };
    };
    if first.choice.role == Role::Mgt {
        return Err(ChoiceError::SecondMgt { owner: owner.name.clone() });
    }

    // Without a running MGS, the disks would be formatted, but the targets could not register.
    if !mounted_mgses.any(|mount| owner.mgs.hosts.contains(mount.host)) {
        return Err(ChoiceError::MgsNotRunning { owner: owner.name.clone() });
    }
    Ok(Some(owner))
}

/// Returns the text of the file. `targets` must begin with the MGT, or else with the first MDT. `mgs_owner`
/// is the file system whose MGS is shared, if any. Fails if no NIDs are known for a host.
fn render_yaml(
    site: Site<'_>,
    name: &str,
    targets: &[NewTarget<'_>],
    mgs_owner: Option<&FileSystem>,
) -> Result<String, ChoiceError> {
    let mut lines = vec![format!("name: {}", scalar(name))];
    lines.extend(mgs_owner.map(|owner| format!("mgs: {}", scalar(&owner.name))));

    // Formatting a target needs the NIDs of its own hosts and of the MGS's hosts.
    lines.push("nids:".to_owned());
    let mut hosts: BTreeSet<_> = targets.iter().flat_map(|target| target.hosts.iter().copied()).collect();
    hosts.extend(mgs_owner.iter().flat_map(|owner| &owner.mgs.hosts));
    for host in hosts {
        lines.push(nids_line(site, host)?);
    }

    lines.push("targets:".to_owned());
    for (position, target) in targets.iter().enumerate() {
        lines.push(format!("- name: {}", target.name));
        // Without an MGT or a shared MGS, the first MDT holds the MGS.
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

/// Formats the NIDs of a host: those that another file system has configured, or else those that it reports.
fn nids_line(site: Site<'_>, host: &HostId) -> Result<String, ChoiceError> {
    let configured = site.config.file_systems.values().find_map(|system| system.nids.get(host));
    let nids = configured.map_or(site.nids(host), Vec::as_slice);
    if nids.is_empty() {
        return Err(ChoiceError::NoNids { host: host.clone() });
    }
    Ok(format!("  {}: {}", scalar(host.as_str()), list(nids.iter().map(String::as_str))))
}

fn list<'a>(items: impl Iterator<Item = &'a str>) -> String {
    format!("[{}]", items.map(scalar).collect::<Vec<_>>().join(", "))
}
