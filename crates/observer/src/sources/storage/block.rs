//! Builds storage components from `/sys/block`: disks and their enclosures, partitions, multipath devices, md
//! arrays and LVM volumes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use coordinatool_base::wwid::plain_wwid;
use coordinatool_observer_api::storage::{Component, ComponentState};

use super::{SECTOR, entries, text};

/// Returns all block components by id, which is the kernel name. `failed_paths` has the device numbers of the
/// paths that multipath has marked as failed.
///
/// Devices of size 0 are left out, unless they have failed.
pub(crate) fn components(block: &Path, failed_paths: &BTreeSet<&str>) -> BTreeMap<String, Component> {
    let mut all = BTreeMap::new();
    for name in entries(block) {
        for component in device_with_parts(&block.join(&name), &name, failed_paths) {
            all.insert(component.id.clone(), component);
        }
    }
    join_nvme_paths(&mut all);

    // The health of these devices depends on their members. Each is taken out of the map while it is updated,
    // because the update needs the map.
    for id in all.keys().cloned().collect::<Vec<_>>() {
        let Some(mut device) = all.remove(&id) else { continue };
        match device.kind.as_str() {
            "multipath" => set_multipath_health(&mut device, &all),
            "raid" => set_array_health(&mut device, &block.join(&id).join("md"), &mut all),
            _ => {}
        }
        all.insert(id, device);
    }

    // This needs the final health of each disk.
    for (id, device) in &mut all {
        count_scsi_errors(device, &block.join(id));
    }
    all
}

/// Returns a block device with its partitions and its enclosure, or nothing if the device is unused.
fn device_with_parts(directory: &Path, name: &str, failed_paths: &BTreeSet<&str>) -> Vec<Component> {
    let mut device = device(directory, name);
    let is_failed_path = text(directory, "dev").is_some_and(|number| failed_paths.contains(&*number));
    if is_failed_path && !is_failed(&device) {
        device.set_state(ComponentState::Failed, "multipath marked this path as failed");
    }

    // Skip empty devices, such as unused loop devices. Keep failed disks, which can also report size 0.
    if !device.attributes.contains_key("bytes") && !is_failed(&device) {
        return Vec::new();
    }

    let mut components: Vec<_> = partitions(directory, name).collect();
    components.extend(enclosure(directory, &mut device));
    components.push(device);
    components
}

/// `ioerr_cnt` counts every SCSI command with a non-zero result (`scsi_complete` in drivers/scsi/scsi_lib.c),
/// including the optional commands that a healthy disk rejects when it is probed. It is reported as I/O
/// errors only for an unhealthy disk.
fn count_scsi_errors(disk: &mut Component, directory: &Path) {
    let count = text(directory, "device/ioerr_cnt");
    let count = count.and_then(|count| u64::from_str_radix(count.strip_prefix("0x")?, 16).ok());
    disk.count("rejected_commands", count);
    if matches!(disk.state, Some(ComponentState::Degraded | ComponentState::Failed)) {
        disk.count("io_errors", count);
    }
}

fn is_failed(component: &Component) -> bool {
    component.state == Some(ComponentState::Failed)
}

fn number(directory: &Path, file: &str) -> Option<u64> {
    text(directory, file)?.parse().ok()
}

fn component_with_size(directory: &Path, name: &str, kind: &str) -> Component {
    let mut component = Component { name: Some(format!("/dev/{name}")), ..Component::new(name, kind) };
    let sectors = number(directory, "size").filter(|sectors| *sectors > 0);
    component.describe("bytes", sectors.map(|sectors| sectors.saturating_mul(SECTOR)));
    component
}

/// Describes one block device from its `directory` in `/sys/block`. The health is only that of its own
/// `device/state`. `components` derives the health of multipath devices and arrays later.
fn device(directory: &Path, name: &str) -> Component {
    // The creator of a device mapper device puts a prefix before the UUID: `mpath-` (multipathd), `LVM-`, or
    // `part1-` (kpartx).
    let uuid = text(directory, "dm/uuid").unwrap_or_default();
    let (creator, mapped_id) = uuid.split_once('-').unwrap_or_default();
    let kind = match creator {
        "mpath" => "multipath",
        "LVM" => "logical volume",
        _ if creator.starts_with("part") => "partition",
        _ if directory.join("dm").exists() => "mapped device",
        _ if directory.join("md").exists() => "raid",
        _ => "disk",
    };

    let mut device = component_with_size(directory, name, kind);
    if let Some(mapped_name) = text(directory, "dm/name") {
        device.name = Some(format!("/dev/mapper/{mapped_name}"));
    }
    device.depends_on = entries(&directory.join("slaves"));

    // The UUID of a multipath device contains the WWID of its paths. SCSI and NVMe disks have their WWID in
    // different sysfs files.
    let wwid = text(directory, "device/wwid").or_else(|| text(directory, "wwid"));
    device.wwid =
        plain_wwid(if kind == "multipath" { mapped_id } else { wwid.as_deref().unwrap_or_default() });
    device.describe("model", text(directory, "device/model"));
    device.describe("serial", text(directory, "device/serial").or_else(|| text(directory, "serial")));

    if let Some(state) = text(directory, "device/state") {
        let health = health_of_disk(&state);
        // The kernel's name of the state describes the problem.
        device.set_state(health, state);
    }
    device
}

/// The state names come from `sdev_states` in drivers/scsi/scsi_sysfs.c and `nvme_sysfs_show_state` in
/// drivers/nvme/host.
fn health_of_disk(state: &str) -> ComponentState {
    match state {
        "offline" | "transport-offline" | "dead" => ComponentState::Failed,
        "blocked" | "connecting" | "resetting" => ComponentState::Degraded,
        _ => ComponentState::Ok,
    }
}

fn partitions<'a>(directory: &'a Path, disk: &'a str) -> impl Iterator<Item = Component> + use<'a> {
    let names = entries(directory).into_iter();
    names.filter(move |name| name.starts_with(disk) && directory.join(name).join("partition").exists()).map(
        move |name| Component {
            depends_on: vec![disk.to_owned()],
            ..component_with_size(&directory.join(&name), &name, "partition")
        },
    )
}

/// Returns a disk's enclosure, and adds the slot and the dependency to the disk. The `ses` driver links a
/// disk to its slot, which is a subdirectory of the enclosure (`enclosure_add_links`,
/// drivers/misc/enclosure.c). The slot's status is not read, because each read sends a command to the
/// enclosure.
fn enclosure(directory: &Path, disk: &mut Component) -> Option<Component> {
    let device = directory.join("device");
    let links = entries(&device);
    let (link, slot) = links.iter().find_map(|link| Some((link, link.strip_prefix("enclosure_device:")?)))?;
    let id = text(&device.join(link), "../id")?;
    let enclosure =
        Component { name: Some(id.clone()), ..Component::new(format!("enclosure:{id}"), "enclosure") };
    disk.describe("slot", Some(slot.trim()));
    disk.depends_on.push(enclosure.id.clone());
    Some(enclosure)
}

/// Links NVMe namespaces to their paths. With native NVMe multipath, `nvme0c2n1` is the path to `nvme0n1`
/// through controller 2 (`nvme_alloc_ns`, drivers/nvme/host/core.c).
fn join_nvme_paths(all: &mut BTreeMap<String, Component>) {
    let namespace = |path: &String| {
        let (subsystem, rest) = path.strip_prefix("nvme")?.split_once('c')?;
        Some((format!("nvme{subsystem}n{}", rest.split_once('n')?.1), path.clone()))
    };
    for (namespace, path) in all.keys().filter_map(namespace).collect::<Vec<_>>() {
        if let Some(namespace) = all.get_mut(&namespace) {
            "multipath".clone_into(&mut namespace.kind);
            namespace.depends_on.push(path);
        }
    }
}

fn set_multipath_health(device: &mut Component, all: &BTreeMap<String, Component>) {
    let paths = device.depends_on.len();
    let failed = device.depends_on.iter().filter(|path| all.get(*path).is_some_and(is_failed)).count();
    let health = match failed {
        _ if failed == paths => ComponentState::Failed,
        0 => ComponentState::Ok,
        _ => ComponentState::Degraded,
    };
    let problem = if paths == 0 {
        "no paths remain".to_owned()
    } else {
        format!("{failed} of {paths} paths have failed")
    };
    device.set_state(health, problem);
    device.count("working_paths", Some((paths - failed) as u64));
}

/// Sets the health of an md array and its members. The files are described in the kernel's
/// Documentation/admin-guide/md.rst.
fn set_array_health(array: &mut Component, md: &Path, all: &mut BTreeMap<String, Component>) {
    mark_faulty_members(array, md, all);

    let level = text(md, "level");
    let action = text(md, "sync_action").filter(|action| action != "idle");
    let missing = number(md, "degraded").unwrap_or(0);
    if missing > 0 {
        let health = if missing > tolerated_failures(level.as_deref()) {
            ComponentState::Failed
        } else {
            ComponentState::Degraded
        };
        let rebuild = if action.as_deref() == Some("recover") { "; rebuild in progress" } else { "" };
        let disks = number(md, "raid_disks").unwrap_or(missing);
        array.set_state(health, format!("{missing} of {disks} disks missing{rebuild}"));
    } else if text(md, "array_state").is_some_and(|state| state == "broken") {
        array.set_state(ComponentState::Failed, "broken");
    } else {
        array.set_state(ComponentState::Ok, "");
    }

    array.describe("level", level);
    array.describe("action", action);
    array.count("mismatches", number(md, "mismatch_cnt"));
}

/// A member that has already failed keeps its own, more specific problem.
fn mark_faulty_members(array: &Component, md: &Path, all: &mut BTreeMap<String, Component>) {
    for id in &array.depends_on {
        let state = text(md, &format!("dev-{id}/state")).unwrap_or_default();
        if state.split(',').any(|word| word == "faulty")
            && let Some(member) = all.get_mut(id)
            && !is_failed(member)
        {
            member.set_state(ComponentState::Failed, format!("marked faulty in {}", array.id));
        }
    }
}

fn tolerated_failures(raid_level: Option<&str>) -> u64 {
    match raid_level {
        Some("raid4" | "raid5") => 1,
        Some("raid6") => 2,
        // No limit for the other levels. In a mirror, md never removes the last working disk.
        _ => u64::MAX,
    }
}
