//! The `storage` source: block devices, ZFS pools and Lustre mounts, which together link each disk to its
//! target.

mod block;

use std::fs;
use std::path::Path;

use coordinatool_observer_api::source_name;
use coordinatool_observer_api::storage::{Component, Device, Mount, Pool, Storage};
use coordinatool_system::block::{SECTOR, entries, text};
use coordinatool_system::mount_table;
use serde_json::{Value, json};

use super::command::{is_installed, output_of};
use crate::component;
use crate::formats::{multipath, zpool};
use crate::metrics::Metrics;
use crate::parameters::Parameters;

/// Adds the storage metrics and returns the JSON of this source.
///
/// Runs `zpool` and `dmsetup` if they are installed and needed. They always query this host, whatever `root`
/// is.
pub(crate) fn read(parameters: &Parameters, root: &Path, metrics: &mut Metrics) -> Value {
    let block = root.join("sys/block");
    let devices: Vec<Device> = entries(&block).into_iter().filter_map(|name| device(&block, name)).collect();
    let mounts = fs::read(root.join("proc/self/mounts")).unwrap_or_default();
    let pools =
        zpools(&optional_output(parameters, "zpool", &["list", "-Hp", "-o", "name,size,free,health"]));

    // Run the other programs only on a server that has something for them to report.
    // multipathd gives its devices a UUID that starts with `mpath-`.
    let mut multipath_status = String::new();
    if devices.iter().filter_map(|device| device.wwid.as_ref()).any(|id| id.starts_with("mpath-")) {
        multipath_status = optional_output(parameters, "dmsetup", &["status", "--target", "multipath"]);
    }
    let mut pool_status = String::new();
    if !pools.is_empty() {
        pool_status = optional_output(parameters, "zpool", &["status", "-P"]);
    }

    // A vdev depends on the block device that its path leads to.
    let block_devices = block::components(&block, &multipath::failed_paths(&multipath_status).collect());
    let zfs = zpool::components(&pool_status, |path| {
        kernel_name(root, path).filter(|name| block_devices.contains_key(name))
    });
    let components: Vec<Component> = block_devices.into_values().chain(zfs).collect();
    let mounted = super::targets::mounted_devices(parameters);
    let holds_target = |one: &Component| one.kind == "pool" || mounted.iter().any(|device| one.holds(device));
    component::measure(&components, source_name::STORAGE, holds_target, metrics);

    let mut facts = json!(Storage { devices, mounts: lustre_mounts(&mounts), pools });
    facts["components"] = json!(components);
    facts
}

/// Returns a name such as `sdb1` for a path such as `/dev/disk/by-vdev/a0-part1`.
fn kernel_name(root: &Path, path: &str) -> Option<String> {
    let real = root.join(path.strip_prefix('/')?).canonicalize().ok()?;
    Some(real.file_name()?.to_str()?.to_owned())
}

/// Returns the output of an optional program. It is empty if the program is not installed or fails.
fn optional_output(parameters: &Parameters, program: &str, arguments: &[&str]) -> String {
    if !is_installed(program) {
        return String::new();
    }
    output_of(program, arguments).unwrap_or_else(|error| {
        // The ZFS tools can be installed on a server that does not use ZFS (`libzfs_error_init` in OpenZFS).
        if !error.message.contains("ZFS modules") {
            parameters.note_problem(error.to_string());
        }
        String::new()
    })
}

fn device(block: &Path, name: String) -> Option<Device> {
    let directory = block.join(&name);
    let text = |file| text(&directory, file);
    // Skip empty devices, such as unused loop devices.
    let sectors: u64 = text("size")?.parse().ok().filter(|sectors| *sectors > 0)?;
    Some(Device {
        mapped_as: text("dm/name").map(|name| format!("/dev/mapper/{name}")),
        bytes: sectors.saturating_mul(SECTOR),
        model: text("device/model"),
        wwid: text("device/wwid").or_else(|| text("wwid")).or_else(|| text("dm/uuid")),
        consists_of: entries(&directory.join("slaves")),
        name,
    })
}

/// Returns the Lustre target and client mounts in the content of `/proc/self/mounts`.
pub(crate) fn lustre_mounts(table: &[u8]) -> Vec<Mount> {
    let mut found = Vec::new();
    for mount in mount_table::parse_mounts(table) {
        if mount.kind.starts_with("lustre") {
            let source = mount.source.to_string_lossy().into_owned();
            found.push(Mount { source, path: mount.point.to_string_lossy().into_owned() });
        }
    }
    found
}

fn zpools(text: &str) -> Vec<Pool> {
    text.lines().filter_map(zpool).collect()
}

/// Parses a line of `zpool list -Hp -o name,size,free,health`.
fn zpool(line: &str) -> Option<Pool> {
    let mut columns = line.split('\t');
    Some(Pool {
        name: columns.next()?.to_owned(),
        bytes: columns.next()?.parse().ok(),
        free_bytes: columns.next()?.parse().ok(),
        health: columns.next()?.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_block_devices_and_mounts() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join("sys/block").join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("sda/size", "2048\n");
        write("sda/device/model", "VIRTUAL DISK    \n");
        write("sda/device/wwid", "naa.600\n");
        write("loop0/size", "0\n");
        write("dm-0/size", "2048\n");
        write("dm-0/dm/name", "mpatha\n");
        write("dm-0/slaves/sda", "");
        fs::create_dir_all(root.path().join("proc/self")).unwrap();
        fs::write(
            root.path().join("proc/self/mounts"),
            "/dev/dm-0 /mnt/a\\040b lustre ro 0 0\n/dev/sdb / ext4 rw 0 0\n",
        )
        .unwrap();
        let found = read(&Parameters::below(root.path()), root.path(), &mut Metrics::default());
        assert_eq!(
            found["devices"],
            json!([
                { "name": "dm-0", "mapped_as": "/dev/mapper/mpatha", "bytes": 1 << 20, "model": null,
                    "wwid": null, "consists_of": ["sda"] },
                { "name": "sda", "mapped_as": null, "bytes": 1 << 20, "model": "VIRTUAL DISK",
                    "wwid": "naa.600", "consists_of": [] },
            ])
        );
        assert_eq!(found["mounts"], json!([{ "source": "/dev/dm-0", "path": "/mnt/a b" }]));
    }

    #[test]
    fn parses_zpool_list() {
        let pools = zpools("ost0\t1000\t400\tONLINE\nost1\t-\t-\tFAULTED\n");
        assert_eq!((&*pools[0].name, pools[0].bytes, pools[0].free_bytes), ("ost0", Some(1000), Some(400)));
        assert_eq!((&*pools[1].health, pools[1].bytes), ("FAULTED", None));
    }
}
