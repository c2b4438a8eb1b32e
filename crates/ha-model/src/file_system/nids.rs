//! Supports changing the NIDs of a file system: checks the precondition of `lctl replace_nids`, and
//! determines which NIDs are in effect.

use super::FileSystem;
use super::names::is_same_nid;
use super::site::Site;
use crate::ids::{CommandId, HostId};

/// Describes the Lustre mounts in the output of `lctl dl`, except the targets that have one of these labels.
///
/// `lctl replace_nids` fails while the MGS's host has any other Lustre device (`only_mgs_is_running` in
/// `lustre/mgs/mgs_llog.c`). A target has one `osd-*` device, and a client mount has one `lov` device.
pub fn other_mounts(device_list: &str, own_labels: &[&str]) -> Vec<String> {
    let describe = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, _, "lov", name, ..] => Some(format!("a client mount of {}", name.split_once("-clilov")?.0)),
        [_, _, kind, name, ..] if kind.starts_with("osd-") => {
            let label = name.strip_suffix("-osd").unwrap_or(name);
            (!own_labels.contains(&label)).then(|| label.to_owned())
        }
        _ => None,
    };
    let mut mounts: Vec<String> = device_list.lines().filter_map(describe).collect();
    mounts.sort();
    mounts.dedup();
    mounts
}

/// The configured NIDs of a file system are not, or may not be, the ones in effect.
#[derive(Debug)]
pub struct Mismatch {
    /// The mount source that clients need now, if it is known.
    pub source: Option<String>,
    /// The explanation for the operator.
    pub warning: String,
}

/// Compares the configured NIDs with those of the servers and the mounted targets. `unfinished` is a `ctool
/// fs nids` command that has not rewritten all targets yet; its new configuration applies from the moment the
/// command starts.
pub fn mismatch(site: Site<'_>, system: &FileSystem, unfinished: Option<CommandId>) -> Option<Mismatch> {
    let name = &system.name;
    let configured_source = system.source()?;
    let configured = |host: &HostId| system.nids.get(host).map_or(&[][..], Vec::as_slice);
    let lacks_a_nid = |host: &HostId| {
        let present = site.nids(host);
        let is_present = |nid: &String| present.iter().any(|other| is_same_nid(nid, other));
        !present.is_empty() && !configured(host).iter().all(is_present)
    };
    let is_configured = |nid: &str| {
        nid == "0@lo" || system.mgs.hosts.iter().flat_map(configured).any(|other| is_same_nid(nid, other))
    };
    let mounts: Vec<_> = site.mounts().filter(|mount| mount.system == Some(name)).collect();
    let outdated = mounts
        .iter()
        .find(|mount| !mount.target.mgs_nodes.iter().flat_map(|node| node.split(',')).all(is_configured));

    let (source, cause) = if let Some(mount) = outdated {
        let nodes = mount.target.mgs_nodes.join(":");
        (Some(format!("{nodes}:/{name}")), format!("{} uses the MGS at {nodes}", mount.target.label))
    } else if let Some(host) = system.nids.keys().find(|host| lacks_a_nid(host)) {
        let in_effect = |host| if lacks_a_nid(host) { site.nids(host) } else { configured(host) }.join(",");
        let nodes: Vec<String> =
            system.mgs.hosts.iter().map(in_effect).filter(|node| !node.is_empty()).collect();
        (
            Some(format!("{}:/{name}", nodes.join(":"))),
            format!("{host} has the NIDs {}", site.nids(host).join(", ")),
        )
    } else {
        // Only a mounted target shows which NIDs are written on the disks.
        let source = (!mounts.is_empty()).then_some(configured_source);
        (source, format!("command {} has not rewritten all targets", unfinished?))
    };
    let warning = format!(
        "the configured NIDs of {name} are not in effect: {cause}. Run `ctool fs nids {name}`, or \
             restore the old NIDs in the file system's configuration file and reload"
    );
    Some(Mismatch { source, warning })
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
