//! Drafts a new file system, or additional OSTs for an existing one, on free devices.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::file_system::device::Device;
use coordinatool_ha_api::file_system::{Draft, Role};
use coordinatool_ha_api::ids::HostId;

use super::Registered;
use super::free::{self, FreeDevice};
use super::pools::{self, PoolLayout};
use super::text::Text;
use crate::file_system::FileSystem;
use crate::file_system::names::{MAX_INDEX, parse_target, short_name};
use crate::file_system::site::Site;

/// Drafts targets on the `wanted` hosts, or on all hosts if `wanted` is empty. The surveys must include
/// signatures.
///
/// # Errors
/// Returns the reasons why no draft is possible, one per line.
pub fn from_devices(
    site: Site<'_>,
    name: &str,
    wanted: &[HostId],
    registered: &Registered,
) -> Result<Draft, Vec<String>> {
    draft(site, name, wanted, registered, None)
}

/// Like [`from_devices`], with one new ZFS pool for each target.
///
/// # Errors
/// Returns the reasons why no draft is possible, one per line.
pub fn from_devices_on_zfs(
    site: Site<'_>,
    name: &str,
    wanted: &[HostId],
    registered: &Registered,
    layout: &PoolLayout,
) -> Result<Draft, Vec<String>> {
    draft(site, name, wanted, registered, Some(layout))
}

/// Drafts the file system `name` on the free devices of the `wanted` hosts, or of all hosts if `wanted` is
/// empty. If it is already configured, the draft has only additional OSTs. `registered` are the targets that
/// the MGS lists, whose indexes are not reused. `layout` selects ZFS pools in place of ldiskfs. An error has
/// one reason per line.
fn draft(
    site: Site<'_>,
    name: &str,
    wanted: &[HostId],
    registered: &Registered,
    layout: Option<&PoolLayout>,
) -> Result<Draft, Vec<String>> {
    let existing = site.config.file_systems.get(name).map(|system| &**system);
    let is_new = existing.is_none();
    if is_new && site.mounts().any(|mount| mount.system == Some(name)) {
        return Err(vec![format!("{name} is already mounted; run `ctool fs import {name}` first")]);
    }

    let mut warnings = site.unresponsive_host_warnings();
    let (mut free, mut skipped) = free::find(site, |host| wanted.is_empty() || wanted.contains(host));
    if free.is_empty() {
        return Err([vec!["no device is free".to_owned()], warnings, skipped].concat());
    }

    // Sort the devices by their hosts, and then by path. Shorter paths come first, so that `sdz` comes before
    // `sdaa`.
    free.sort_by_key(|one| (one.hosts.clone(), one.device.path.len(), &one.device.path));
    if is_new {
        move_mdt_device_to_front(&mut free, layout);
    }

    // With ZFS, each target gets a pool of several devices. From here on, `free` has one device per target,
    // which for a pool is its first disk.
    let mut pools = Vec::new();
    if let Some(layout) = layout {
        pools = match pools::arrange(free, layout, is_new, &mut skipped) {
            Ok(pools) => pools,
            Err(error) => return Err([vec![error.to_string()], warnings, skipped].concat()),
        };
        free = pools.iter().map(|pool| pool.disks[0].clone()).collect();
    } else if existing.is_some_and(|system| system.targets.iter().any(|target| target.zpool().is_some())) {
        warnings.push(format!(
            "{name} has targets on ZFS, but the new targets in this draft use ldiskfs; for ZFS, pass \
             --zfs LAYOUT"
        ));
    }

    // A server can run only one MGS. So if an existing MGS may run on the hosts of the new MDT, the new file
    // system shares that MGS.
    let mut mgs_owner = existing;
    if is_new {
        mgs_owner = owner_of_mgs_to_share(site, &free[0].hosts, &mut warnings);
        if free.len() == 1 {
            let why = if layout.is_some() { "too few devices are free" } else { "only one device is free" };
            warnings.push(format!("{name} has no OST: {why}"));
        }
    }

    let Some(target_names) = name_targets(site, existing, registered, free.len()) else {
        return Err(vec![format!("{name} has too few OST indexes left above its highest index")]);
    };
    let nids = nids_to_configure(site, hosts_without_nids(&free, mgs_owner, existing))?;
    warnings.extend(free.iter().zip(&target_names).flat_map(|(one, name)| failover_warnings(one, name)));

    let mut text = Text::default();
    if is_new {
        write_heading_of_new(&mut text, name, mgs_owner, &warnings);
    } else {
        write_heading_of_extension(&mut text, name, &warnings);
    }
    text.nids(&nids);

    let hosts = balanced_hosts(site, &free);
    // Unless an existing MGS is used, MDT0000 is also the MGS.
    let first_is_mgs = mgs_owner.is_none();
    if layout.is_some() {
        pools::write(&mut text, name, &target_names, &pools, &hosts, first_is_mgs);
    } else {
        write_targets(&mut text, &target_names, &free, &hosts, first_is_mgs);
    }

    if !skipped.is_empty() {
        text.comments(["Skipped devices:"]);
        text.comments(skipped.iter().map(|line| format!("  {line}")));
    }
    Ok(Draft { text: text.0, warnings, extends: !is_new })
}

/// Returns the names of `count` new targets, or `None` if too few OST indexes are left. A new file system
/// starts with MDT0000, and all other targets are OSTs.
fn name_targets(
    site: Site<'_>,
    existing: Option<&FileSystem>,
    registered: &Registered,
    count: usize,
) -> Option<Vec<String>> {
    let (mdt, first_ost) = match existing {
        Some(system) => (None, next_ost_index(site, system, registered)),
        None => (Some(short_name(Role::Mdt, 0)), 0),
    };
    let osts = (first_ost..=MAX_INDEX).map(|index| short_name(Role::Ost, index));
    let names: Vec<String> = mdt.into_iter().chain(osts).take(count).collect();
    if names.len() == count { Some(names) } else { None }
}

/// Returns the hosts whose NIDs the draft must add. Formatting a target requires the NIDs of its own hosts
/// and of the MGS's hosts.
fn hosts_without_nids<'a>(
    devices: &[FreeDevice<'a>],
    mgs_owner: Option<&'a FileSystem>,
    existing: Option<&FileSystem>,
) -> BTreeSet<&'a HostId> {
    let mut hosts: BTreeSet<&HostId> = devices.iter().flat_map(|device| device.hosts.clone()).collect();
    hosts.extend(mgs_owner.into_iter().flat_map(|system| &system.mgs.hosts));
    if let Some(system) = existing {
        hosts.retain(|host| !system.nids.contains_key(*host));
    }
    hosts
}

/// Chooses the smallest usable device for the MDT. A shared disk is preferred: on a local disk, one server's
/// failure would stop the whole file system.
fn move_mdt_device_to_front(free: &mut [FreeDevice<'_>], layout: Option<&PoolLayout>) {
    let best = (0..free.len()).min_by_key(|index| {
        let FreeDevice { hosts, device, .. } = &free[*index];
        let is_too_small = layout.is_some() && device.size < pools::MIN_DISK_BYTES;
        (is_too_small, hosts.len() == 1, device.size)
    });
    if let Some(best) = best {
        free[..=best].rotate_right(1);
    }
}

fn write_heading_of_new(text: &mut Text, name: &str, mgs_owner: Option<&FileSystem>, warnings: &[String]) {
    text.comments([format!(
        "Review this file and remove the devices that {name} should not use: `ctool fs create {name}` \
         FORMATS all of them."
    )]);
    text.comments(warnings);

    text.top_level_key("name", name);
    if let Some(owner) = mgs_owner {
        text.top_level_key("mgs", &owner.name);
    }
}

fn write_heading_of_extension(text: &mut Text, name: &str, warnings: &[String]) {
    text.comments([format!(
        "Add this to the configuration file of {name}. `ctool fs extend {name}` then FORMATS these devices."
    )]);
    text.comments(warnings);
}

/// Returns the hosts of each new target. Its home is the candidate host that has the fewest targets so far.
fn balanced_hosts(site: Site<'_>, free: &[FreeDevice<'_>]) -> Vec<Vec<HostId>> {
    let mut homes: BTreeMap<&HostId, usize> = BTreeMap::new();
    let present = site.config.file_systems.values().flat_map(|system| &system.targets);
    present.filter_map(|target| target.hosts.first()).for_each(|home| *homes.entry(home).or_default() += 1);

    let mut all = Vec::new();
    for FreeDevice { hosts, .. } in free {
        let home = (0..hosts.len()).min_by_key(|at| homes.get(hosts[*at])).unwrap_or(0);
        *homes.entry(hosts[home]).or_default() += 1;
        all.push(hosts[home..].iter().chain(&hosts[..home]).copied().cloned().collect());
    }
    all
}

fn write_targets(
    text: &mut Text,
    names: &[String],
    free: &[FreeDevice<'_>],
    hosts: &[Vec<HostId>],
    first_is_mgs: bool,
) {
    text.line("targets:");
    for (number, ((name, FreeDevice { serial, device, .. }), hosts)) in
        names.iter().zip(free).zip(hosts).enumerate()
    {
        text.begin_target(name, Some(&describe(device, hosts)), first_is_mgs && number == 0);
        text.hosts(hosts);
        text.key_of_entry("device", &device.path);
        text.key_of_entry("serial", serial);
        text.line("  format: true");
    }
}

/// Describes a device for a comment.
pub(super) fn describe(device: &Device, hosts: &[HostId]) -> String {
    let mut parts = vec![format!("{:.1} GiB", device.size as f64 / f64::from(1 << 30))];
    parts.extend(device.model.clone());
    if hosts.len() == 1 {
        parts.push("no failover".to_owned());
    }
    parts.join(", ")
}

/// Returns a file system whose MGS may run on `hosts`, so that the new file system can share it. A server can
/// run only one MGS (`server_start_mgs` in `lustre/target/tgt_mount.c`).
fn owner_of_mgs_to_share<'a>(
    site: Site<'a>,
    hosts: &[&HostId],
    warnings: &mut Vec<String>,
) -> Option<&'a FileSystem> {
    let mut owners = site.config.file_systems.values().filter(|system| system.targets.contains(&system.mgs));
    if let Some(owner) = owners.find(|system| system.mgs.hosts.iter().any(|host| hosts.contains(&host))) {
        return Some(owner);
    }

    // The new file system cannot share an MGS that is not in the configuration. Warn about such an MGS,
    // because its host cannot run a second MGS.
    let mut mounted = site.mounts().filter(|mount| mount.is_mgs());
    if let Some(mgs) = mounted.find(|mgs| site.possible_hosts(mgs).iter().any(|host| hosts.contains(&host))) {
        warnings.push(format!(
            "{} already runs an MGS, and a server can run only one; import that file system with \
             `ctool fs import`, and share its MGS with `mgs: NAME`",
            mgs.host
        ));
    }
    None
}

/// Returns the OST index above all indexes in the configuration, on the MGS and in device labels. Gaps are
/// not reused, because they may belong to retired OSTs.
fn next_ost_index(site: Site<'_>, system: &FileSystem, registered: &Registered) -> u16 {
    let devices = site.responding_hosts().flat_map(|(_, survey)| &survey.devices);
    let labels = devices.filter_map(|device| Some(&device.signature.as_ref()?.label));
    let labels = labels.chain(site.mounts().map(|mount| &mount.target.label));
    let names = system.targets.iter().map(|target| &target.name).chain(registered.keys()).chain(labels);

    // Before the first mount and after a writeconf, a label has another character in place of `-`. The MGS
    // does not list such a target.
    let names: Vec<String> = names.map(|name| name.replace([':', '=', '+'], "-")).collect();
    let own = names
        .iter()
        .filter_map(|name| parse_target(name))
        .filter(|(of, role, _)| (*of, *role) == (Some(&system.name), Role::Ost));
    own.map(|(.., index)| index + 1).max().unwrap_or(0)
}

/// Returns the NIDs of each host: those configured for another file system, or else all NIDs that the host
/// reports.
fn nids_to_configure<'a>(
    site: Site<'a>,
    hosts: BTreeSet<&'a HostId>,
) -> Result<Vec<(&'a HostId, &'a [String])>, Vec<String>> {
    let mut all = Vec::new();
    let mut errors = Vec::new();
    for host in hosts {
        let configured = site.config.file_systems.values().find_map(|system| system.nids.get(host));
        let nids = configured.map_or(site.nids(host), Vec::as_slice);
        if nids.is_empty() {
            errors
                .push(format!("{host} reports no NIDs; start LNet on it (`modprobe lnet; lctl network up`)"));
        }
        all.push((host, nids));
    }
    if errors.is_empty() { Ok(all) } else { Err(errors) }
}

fn failover_warnings(free: &FreeDevice<'_>, name: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    for (host, device) in &free.elsewhere {
        warnings.push(format!(
            "{name} cannot fail over to {host}, where its device is named {}; give the device the same \
             name on all hosts",
            device.path
        ));
    }
    if let Some(file) = free.serial.strip_prefix("loop:")
        && free.hosts.len() > 1
    {
        warnings.push(format!("{name} can fail over only if {file} is the same file on all its hosts"));
    }
    warnings
}
