//! Drafts a new file system, or additional OSTs for an existing one, on free devices.

use std::collections::{BTreeMap, BTreeSet};

use super::free::{self, Free};
use super::pools::{self, PoolLayout};
use super::text::Text;
use super::{Draft, Registered};
use crate::file_system::device::Device;
use crate::file_system::names::{MAX_INDEX, parse_target, short_name};
use crate::file_system::site::Site;
use crate::file_system::{FileSystem, Role};
use crate::ids::HostId;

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

    // The first warnings name the hosts that have not answered.
    let mut warnings = site.silences();
    let (mut free, mut skipped) = free::find(site, |host| wanted.is_empty() || wanted.contains(host));
    if free.is_empty() {
        return Err([vec!["no device is free".to_owned()], warnings, skipped].concat());
    }
    free.sort_by_key(|one| (one.hosts.clone(), one.device.path.len(), &one.device.path));
    if is_new {
        move_mdt_device_to_front(&mut free, layout);
    }

    // From here on, the first disk of a pool stands for its target.
    let mut pools = Vec::new();
    if let Some(layout) = layout {
        pools = match pools::arrange(free, layout, is_new, &mut skipped) {
            Ok(pools) => pools,
            Err(error) => return Err([vec![error.to_string()], warnings, skipped].concat()),
        };
        free = pools.iter().map(|pool| pool.disks[0].clone()).collect();
    } else if existing.is_some_and(|system| system.targets.iter().any(|target| target.zpool().is_some())) {
        warnings
            .push(format!("{name} has targets on ZFS, but these are ldiskfs; for ZFS, pass --zfs LAYOUT"));
    }

    // A new file system starts with MDT0000. All other devices become OSTs.
    let mut target_names = Vec::new();
    let mut mgs_owner = existing;
    if is_new {
        target_names.push(short_name(Role::Mdt, 0));
        mgs_owner = shared_mgs(site, &free[0].hosts, &mut warnings);
        if free.len() == 1 {
            let why = if layout.is_some() { "too few devices are free" } else { "only one device is free" };
            warnings.push(format!("{name} has no OST: {why}"));
        }
    }
    let first_index = existing.map_or(0, |system| next_index(site, system, registered));
    target_names.extend((first_index..=MAX_INDEX).map(|index| short_name(Role::Ost, index)).take(free.len()));
    if target_names.len() < free.len() {
        return Err(vec![format!("{name} has too few OST indexes left above its highest index")]);
    }

    // Formatting a target requires the NIDs of its hosts and of the MGS's hosts.
    let mut hosts_without_nids: BTreeSet<&HostId> = free.iter().flat_map(|one| one.hosts.clone()).collect();
    hosts_without_nids.extend(mgs_owner.into_iter().flat_map(|system| &system.mgs.hosts));
    if let Some(system) = existing {
        hosts_without_nids.retain(|host| !system.nids.contains_key(*host));
    }
    let nids = nids(site, hosts_without_nids)?;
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
    let with_mgs = mgs_owner.is_none();
    if layout.is_some() {
        pools::write(&mut text, name, &target_names, &pools, &hosts, with_mgs);
    } else {
        write_targets(&mut text, &target_names, &free, &hosts, with_mgs);
    }

    if !skipped.is_empty() {
        text.comments(["Skipped devices:"]);
        text.comments(skipped.iter().map(|line| format!("  {line}")));
    }
    Ok(Draft { text: text.0, warnings, extends: !is_new })
}

/// Chooses the smallest usable device for the MDT. A shared disk is preferred: on a local disk, one server's
/// failure would stop the whole file system.
fn move_mdt_device_to_front(free: &mut [Free<'_>], layout: Option<&PoolLayout>) {
    let best = (0..free.len()).min_by_key(|index| {
        let Free { hosts, device, .. } = &free[*index];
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

    text.top("name", name);
    if let Some(owner) = mgs_owner {
        text.top("mgs", &owner.name);
    }
}

fn write_heading_of_extension(text: &mut Text, name: &str, warnings: &[String]) {
    text.comments([format!(
        "Add this to the configuration file of {name}. `ctool fs extend {name}` then FORMATS these devices."
    )]);
    text.comments(warnings);
}

/// Returns the hosts of each new target. Its home is the candidate host that has the fewest targets so far.
fn balanced_hosts(site: Site<'_>, free: &[Free<'_>]) -> Vec<Vec<HostId>> {
    let mut homes: BTreeMap<&HostId, usize> = BTreeMap::new();
    let present = site.config.file_systems.values().flat_map(|system| &system.targets);
    present.filter_map(|target| target.hosts.first()).for_each(|home| *homes.entry(home).or_default() += 1);

    let mut all = Vec::new();
    for Free { hosts, .. } in free {
        let home = (0..hosts.len()).min_by_key(|at| homes.get(hosts[*at])).unwrap_or(0);
        *homes.entry(hosts[home]).or_default() += 1;
        all.push(hosts[home..].iter().chain(&hosts[..home]).copied().cloned().collect());
    }
    all
}

fn write_targets(
    text: &mut Text,
    names: &[String],
    free: &[Free<'_>],
    hosts: &[Vec<HostId>],
    with_mgs: bool,
) {
    text.line("targets:");
    for (number, ((name, Free { serial, device, .. }), hosts)) in
        names.iter().zip(free).zip(hosts).enumerate()
    {
        text.target(name, Some(&describe(device, hosts)), with_mgs && number == 0);
        text.hosts(hosts);
        text.key("device", &device.path);
        text.key("serial", serial);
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
fn shared_mgs<'a>(site: Site<'a>, hosts: &[&HostId], warnings: &mut Vec<String>) -> Option<&'a FileSystem> {
    let mut owners = site.config.file_systems.values().filter(|system| system.targets.contains(&system.mgs));
    if let Some(owner) = owners.find(|system| system.mgs.hosts.iter().any(|host| hosts.contains(&host))) {
        return Some(owner);
    }

    // An MGS that is not in the configuration cannot be shared, but is in the way too.
    let mut mounted = site.mounts().filter(|mount| mount.is_mgs());
    if let Some(mgs) = mounted.find(|mgs| site.hosts(mgs).iter().any(|host| hosts.contains(&host))) {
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
fn next_index(site: Site<'_>, system: &FileSystem, registered: &Registered) -> u16 {
    let devices = site.answers().flat_map(|(_, survey)| &survey.devices);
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
fn nids<'a>(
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

fn failover_warnings(free: &Free<'_>, name: &str) -> Vec<String> {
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
