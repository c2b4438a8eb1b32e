//! Derives from a resource's parameters which storage it uses. The storage identifies the resource regardless
//! of its name and other parameters, and must never be in use on two servers.

use std::collections::BTreeMap;

use super::protocol::ResourceSpec;

coordinatool_ha_api::name_id! {
    /// The name of the storage that a resource uses, such as `pool tank` or `device /dev/sdb`. This is the
    /// name on the resource's hosts, and it does not depend on the resource's kind.
    StorageName
}

/// Parameters that name a device in any resource agent: `lustre/Lustre` and `site/...` (`target`), LLNL's
/// `lustre` (`dataset`), `heartbeat/Filesystem` (`device`).
const DEVICE_PARAMETERS: [&str; 3] = ["target", "dataset", "device"];
/// Parameters that select a part of a `pool`, such as `name` in `ceph/rbd`. A resource with one of them does
/// not use the whole pool.
const POOL_PART_PARAMETERS: [&str; 3] = ["name", "image", "volume"];
/// Resource agents (resource-agents 4.12) that share their device with other resources, or whose `device` or
/// `target` is not storage.
const SHARED_DEVICE_KINDS: [&str; 3] = ["heartbeat/sfex", "heartbeat/ICP", "heartbeat/symlink"];
/// Network file systems, which any number of hosts may mount (`CLUSTERSAFE` in `heartbeat/Filesystem` 4.12).
/// That list also has `lustre`, although it is the type of both clients and targets.
const NETWORK_FILE_SYSTEMS: [&str; 8] = ["nfs", "nfs4", "efs", "smbfs", "cifs", "glusterfs", "ceph", "cvfs"];

/// Returns the device that a resource uses: a block device (`/dev/mapper/ost0`, `UUID=...`) or a ZFS dataset
/// (`tank/ost0`).
pub fn device(spec: &ResourceSpec) -> Option<&str> {
    device_parameter(&spec.kind, &spec.parameters).map(|(_, value)| value)
}

/// Returns the directory on which a resource mounts its device.
pub fn mountpoint(spec: &ResourceSpec) -> Option<&str> {
    ["mountpoint", "directory"]
        .iter()
        .find_map(|name| spec.parameters.get(*name))
        .map(|path| path.trim_end_matches('/'))
}

/// Returns the ZFS pool that a resource imports.
pub fn pool(spec: &ResourceSpec) -> Option<&str> {
    pool_parameter(&spec.parameters)
}

/// Returns whether a resource mounts a network file system, which many hosts may do at the same time.
pub fn is_remote(spec: &ResourceSpec) -> bool {
    let parameters = &spec.parameters;
    let kind = parameters.get("fstype").is_some_and(|kind| NETWORK_FILE_SYSTEMS.contains(&kind.trim()));
    // A Lustre client mounts `NID:/FSNAME`. Anything else is a target, such as a label or a dataset.
    let named =
        DEVICE_PARAMETERS.iter().filter_map(|name| parameters.get(*name)).any(|value| names_server(value));
    let local = device(spec).is_some_and(|device| device.starts_with("/dev/"));
    spec.kind != "lustre/Lustre" && !local && (kind || named)
}

/// Returns whether a resource mounts a Lustre target.
pub fn is_target(spec: &ResourceSpec) -> bool {
    let mounts = spec.parameters.get("fstype").is_some_and(|kind| kind.trim() == "lustre");
    (mounts || spec.kind.to_ascii_lowercase().ends_with("/lustre")) && !is_remote(spec)
}

/// Returns whether a resource mounts a Lustre target or imports a ZFS pool.
pub fn is_target_or_pool(spec: &ResourceSpec) -> bool {
    is_target(spec) || pool(spec).is_some()
}

/// Returns whether resources of this kind share their device with other resources.
pub(super) fn is_used_jointly(kind: &str) -> bool {
    SHARED_DEVICE_KINDS.contains(&kind)
}

/// Returns the names of the parameters that identify a resource's storage. The list is empty if none does.
pub(super) fn identifying_parameters(kind: &str, parameters: &BTreeMap<String, String>) -> Vec<&'static str> {
    let device = device_parameter(kind, parameters).map(|(name, _)| name);
    device.into_iter().chain(pool_parameter(parameters).map(|_| "pool")).collect()
}

fn device_parameter<'a>(
    kind: &str,
    parameters: &'a BTreeMap<String, String>,
) -> Option<(&'static str, &'a str)> {
    if is_used_jointly(kind) {
        return None;
    }
    DEVICE_PARAMETERS.iter().find_map(|name| {
        let value = parameters.get(*name)?.trim().trim_end_matches('/');
        let fits = if *name == "dataset" { !value.is_empty() } else { is_device(value) };
        fits.then_some((*name, value))
    })
}

fn pool_parameter(parameters: &BTreeMap<String, String>) -> Option<&str> {
    let whole = !POOL_PART_PARAMETERS.iter().any(|part| parameters.contains_key(*part));
    parameters.get("pool").map(|pool| pool.trim()).filter(|pool| whole && !pool.is_empty())
}

/// Accepts `/dev/sda`, `UUID=...`, `-L ost0` and `tank/ost0`. Rejects `eth0`, `/srv/www`, `iqn...` and
/// `server:/home`.
fn is_device(value: &str) -> bool {
    let tagged = ["UUID=", "LABEL=", "PARTUUID=", "PARTLABEL=", "-U", "-L"];
    let dataset = || {
        let letter = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.:/ ".contains(&byte);
        value.contains('/')
            && value.starts_with(|first: char| first.is_ascii_alphabetic())
            && value.bytes().all(letter)
    };
    value.starts_with("/dev/")
        || tagged.iter().any(|tag| value.starts_with(tag))
        || (!names_server(value) && dataset())
}

/// Matches remote sources: `server:/home`, `10.1.0.1@tcp:/lustre`, `//server/share`, `http://...`.
fn names_server(value: &str) -> bool {
    value.starts_with("//") || value.contains(":/")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(kind: &str, parameters: &str) -> ResourceSpec {
        let pairs = parameters.split(", ").filter_map(|pair| pair.split_once(": "));
        ResourceSpec {
            id: "r".into(),
            kind: kind.to_owned(),
            parameters: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        }
    }

    #[test]
    fn storage_is_derived_from_parameters() {
        let check = |kind, parameters, named: (Option<&str>, Option<&str>, bool)| {
            let spec = spec(kind, parameters);
            assert_eq!((device(&spec), pool(&spec), is_remote(&spec)), named, "{kind} {parameters}");
        };
        for (kind, parameters, device) in [
            ("lustre/Lustre", "target: /dev/mapper/ost0, mountpoint: /mnt/ost0", Some("/dev/mapper/ost0")),
            ("lustre/Lustre", "target: tank/ost0, mountpoint: /mnt/ost0", Some("tank/ost0")),
            ("llnl/lustre", "dataset: tank/ost0, mountpoint: /mnt/ost0", Some("tank/ost0")),
            ("site/mount", "device: /dev/sdb1, target: /mnt/a", Some("/dev/sdb1")),
            ("site/mount", "device: UUID=12-34, directory: /a", Some("UUID=12-34")),
            ("site/address", "device: eth0, ip: 10.0.0.1", None),
            ("heartbeat/iscsi", "target: iqn.2026-01.example:a, portal: 10.0.0.1", None),
            ("heartbeat/symlink", "target: /srv/a, link: /b", None),
            ("heartbeat/sfex", "device: /dev/sdb1, index: 2", None),
            ("ceph/rbd", "pool: rbd, name: one", None),
            ("heartbeat/Filesystem", "device: /dev/sdb, directory: /l, fstype: lustre", Some("/dev/sdb")),
            ("heartbeat/Filesystem", "device: /dev/sdb, directory: /l, fstype: xfs", Some("/dev/sdb")),
        ] {
            check(kind, parameters, (device, None, false));
        }
        for target in ["-L fs-OST0000", "LABEL=fs-OST0000", "UUID=12-34", "tank/ost0", "/srv/ost0.img"] {
            let spec =
                spec("heartbeat/Filesystem", &format!("device: {target}, directory: /l, fstype: lustre"));
            assert!(is_target(&spec) && !is_remote(&spec), "{target}");
        }
        check("llnl/zpool", "pool: tank, import_options: -f", (None, Some("tank"), false));
        for remote in [
            "device: 10.8.0.5:/home, directory: /home, fstype: nfs",
            "device: //server/share, directory: /s, fstype: cifs",
            "device: volume, directory: /s, fstype: glusterfs",
            "device: 10.1.0.1@tcp:/lustre, directory: /l, fstype: lustre",
        ] {
            check("heartbeat/Filesystem", remote, (None, None, true));
        }
    }
}
