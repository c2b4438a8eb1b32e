//! Supports changing the NIDs of a file system: checks the precondition of `lctl replace_nids`, and
//! determines which NIDs are in effect.

use std::collections::BTreeSet;

use coordinatool_ha_api::file_system::device::MountedTarget;
use coordinatool_ha_api::ids::{CommandId, HostId};

use super::FileSystem;
use super::names::contains_nid;
use super::site::Site;

/// Describes the Lustre mounts in the output of `lctl dl`, except the targets that have one of these labels.
///
/// `lctl replace_nids` fails while the MGS's host has any other Lustre device (`only_mgs_is_running` in
/// `lustre/mgs/mgs_llog.c`). A target has one `osd-*` device, and a client mount has one `lov` device.
pub fn other_mounts(device_list: &str, own_labels: &[&str]) -> Vec<String> {
    let mut mounts = BTreeSet::new();
    for line in device_list.lines() {
        let [_index, _state, kind, name, ..] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            continue;
        };

        if kind == "lov"
            && let Some((system, _)) = name.split_once("-clilov")
        {
            mounts.insert(format!("a client mount of {system}"));
        }

        let label = name.strip_suffix("-osd").unwrap_or(name);
        if kind.starts_with("osd-") && !own_labels.contains(&label) {
            mounts.insert(label.to_owned());
        }
    }
    mounts.into_iter().collect()
}

/// The configured NIDs of a file system are not, or may not be, the ones in effect.
#[derive(Debug)]
pub struct Mismatch {
    /// The mount source that clients need now, if it is known.
    pub source: Option<String>,
    /// The explanation for the operator.
    pub warning: String,
}

impl Mismatch {
    fn new(name: &str, source: Option<String>, cause: &str) -> Self {
        let warning = format!(
            "the configured NIDs of {name} are not in effect: {cause}. Run `ctool fs nids {name}`, or \
             restore the old NIDs in the file system's configuration file and reload"
        );
        Self { source, warning }
    }
}

/// Checks that the configured NIDs are in effect, and returns the first mismatch found. Returns `None` if
/// there is no mismatch, or if no mount source is configured.
///
/// `unfinished` is a `ctool fs nids` command that has not rewritten all targets yet. The configuration
/// already has the new NIDs when such a command starts.
pub fn mismatch(site: Site<'_>, system: &FileSystem, unfinished: Option<CommandId>) -> Option<Mismatch> {
    let name = &system.name;
    let configured_source = system.source()?;
    let mounts: Vec<_> = site.mounts().filter(|mount| mount.system == Some(name)).collect();

    // If a target was mounted with MGS addresses that are not in the configuration, clients must use those
    // addresses too.
    if let Some(mount) = mounts.iter().find(|mount| !uses_configured_mgs(mount.target, system)) {
        let nodes = mount.target.mgs_nodes.join(":");
        let cause = format!("{} uses the MGS at {nodes}", mount.target.label);
        return Some(Mismatch::new(name, Some(format!("{nodes}:/{name}")), &cause));
    }

    if let Some(host) = system.nids.keys().find(|host| lacks_configured_nid(site, system, host)) {
        let cause = format!("{host} has the NIDs {}", site.nids(host).join(", "));
        return Some(Mismatch::new(name, Some(source_in_effect(site, system)), &cause));
    }

    if let Some(command) = unfinished {
        // Only a mounted target shows which NIDs are written on the disks.
        let source = if mounts.is_empty() { None } else { Some(configured_source) };
        return Some(Mismatch::new(
            name,
            source,
            &format!("command {command} has not rewritten the NIDs on all targets"),
        ));
    }
    None
}

fn configured_nids<'a>(system: &'a FileSystem, host: &HostId) -> &'a [String] {
    system.nids.get(host).map_or(&[], Vec::as_slice)
}

/// Returns whether all MGS addresses that a target was mounted with are in the configuration.
fn uses_configured_mgs(target: &MountedTarget, system: &FileSystem) -> bool {
    let configured: Vec<&String> =
        system.mgs.hosts.iter().flat_map(|host| configured_nids(system, host)).collect();
    let mut nids = target.mgs_nodes.iter().flat_map(|node| node.split(','));
    nids.all(|nid| nid == "0@lo" || contains_nid(configured.iter().copied(), nid))
}

/// Returns whether a host lacks one of its configured NIDs. Returns false if LNet is down on the host,
/// because the host's NIDs are unknown then.
fn lacks_configured_nid(site: Site<'_>, system: &FileSystem, host: &HostId) -> bool {
    let present = site.nids(host);
    !present.is_empty() && !configured_nids(system, host).iter().all(|nid| contains_nid(present, nid))
}

/// Returns the mount source with the NIDs that the hosts of the MGS have now.
fn source_in_effect(site: Site<'_>, system: &FileSystem) -> String {
    let mut nodes = Vec::new();
    for host in &system.mgs.hosts {
        let nids = if lacks_configured_nid(site, system, host) {
            site.nids(host)
        } else {
            configured_nids(system, host)
        };
        if !nids.is_empty() {
            nodes.push(nids.join(","));
        }
    }
    format!("{}:/{}", nodes.join(":"), system.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_and_foreign_targets_are_found_in_a_device_list() {
        let devices = "  0 UP osd-ldiskfs fs-MDT0000-osd fs-MDT0000-osd_UUID 11
  1 UP mgs MGS MGS 7
  4 UP lod fs-MDT0000-mdtlov fs-MDT0000-mdtlov_UUID 4
  9 UP osd-zfs fs-2-OST0001-osd fs-2-OST0001-osd_UUID 9
 21 UP lov fs-clilov-ffff88811e631000 0dff3b76-8292-433e-b05e-5b08419ff6f6 4
 28 UP lov fs-clilov-ffff88811adb1800 dce39cac-a96f-4d52-8870-fcfa2c603f9b 4
";
        assert_eq!(other_mounts(devices, &["fs-MDT0000"]), ["a client mount of fs", "fs-2-OST0001"]);
    }
}
