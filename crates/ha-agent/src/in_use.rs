//! Checks directly whether a resource's storage is mounted or imported on this machine.
//!
//! The result overrides a resource agent that reports "not running" or a successful stop. `lustre/Lustre`
//! compares device names as text, and `heartbeat/ZFS` reports a faulted pool as "not running".

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use coordinatool_ha_model::file_system::format::MGS;
use coordinatool_ha_model::protocol::{ProbeFact, ResourceSpec};
use coordinatool_ha_model::storage;
use coordinatool_system::program;
use coordinatool_system::program::RunError;
use tokio::time::{Instant, sleep};

use super::labels::{check_label, label_of};
use super::mounts::Mount;
use super::multi_mount::file_system_uuid;
use super::pools::{self, PoolState};
use super::root::{MountpointError, Root};
use super::runner::environment;
use super::task::devices::serial_at;

const ZPOOL_TIMEOUT: Duration = Duration::from_secs(10);
/// The kernel asks a virtio disk for its serial at each read, which can hang.
const SERIAL_TIMEOUT: Duration = Duration::from_secs(2);

/// Describes how a resource's storage is in use here, such as `/dev/mapper/ost0 is mounted on /mnt/ost0`.
/// Returns `None` if it is not in use.
pub(crate) async fn in_use(root: &Root, resource: &ResourceSpec) -> Option<String> {
    if let Some(pool) = storage::pool(resource)
        && let Some(how) = pool_in_use(root, pool).await
    {
        return Some(how);
    }
    let Some(mount) = mounted(root, resource).await else {
        return match hidden_mount(root, resource).await {
            Some(how) => Some(how),
            None => mounted_copy(root, resource).await,
        };
    };

    // A dataset that is mounted as an ordinary file system is not a Lustre target. `lustre/Lustre` could
    // never unmount it, which would get the host fenced. The pool's own resource keeps other hosts away from
    // it.
    if resource.kind == "lustre/Lustre" && mount.kind == "zfs" {
        return None;
    }
    Some(format!("{} is mounted on {}", mount.source, mount.point))
}

/// Describes a mount of the same target from another disk, such as a snapshot, on the target's mount point. This needs
/// no configured label, so it also covers MGTs and the targets in `ha.yaml`.
async fn mounted_copy(root: &Root, resource: &ResourceSpec) -> Option<String> {
    let (owned_root, owned_resource) = (root.clone(), resource.clone());
    let checked =
        tokio::task::spawn_blocking(move || check_mountpoint_of(&owned_root, &owned_resource)).await;
    let Ok(Err(MountpointError::Occupied { mountpoint, device: occupant })) = checked else { return None };

    let device = storage::device(resource)?;
    if file_system_uuid(root, device).await? != file_system_uuid(root, &occupant).await? {
        return None;
    }
    Some(format!("{occupant} is mounted on {mountpoint}, and has the same file system UUID as {device}"))
}

/// Describes a target that the kernel still has mounted, although this process's mount table does not show its device.
async fn hidden_mount(root: &Root, resource: &ResourceSpec) -> Option<String> {
    if !storage::is_target(resource) {
        return None;
    }

    let (root, device) = (root.clone(), storage::device(resource)?.to_owned());
    let label = label_of(resource).map(str::to_owned);
    let describe = move || {
        // The device's name may now lead to a copy of the target, or to a new node of a disk that has returned. All
        // separate MGTs have the same label, so theirs counts only if the devices cannot be compared.
        if let Some(label) = label
            && let Some(source) = source_of_target(&root, &label)
            && (label != MGS || is_missing(&root, &device) || is_missing(&root, &source))
        {
            return Some(format!("the kernel still has {source} mounted as {label}"));
        }

        if !is_mounted_in_kernel(&root, &root.path(path_of(&device))).ok()? {
            return None;
        }
        Some(format!(
            "the kernel still has {device} mounted: look for another mount namespace, or for an open file \
             after `umount -l`"
        ))
    };
    tokio::task::spawn_blocking(describe).await.ok()?
}

/// Returns the device from which the target with this label is mounted. Sysfs still has it after a lazy unmount
/// (`mntdev_show` in `lustre/osd-ldiskfs/osd_lproc.c`).
fn source_of_target(root: &Root, label: &str) -> Option<String> {
    let mounts = root.mountinfo().unwrap_or_default();
    let mut targets = mounts.lines().filter_map(Mount::parse).filter_map(|mount| mount.target());
    if let Some(target) = targets.find(|target| target.label == label) {
        return Some(target.device);
    }

    let device = fs::read_to_string(root.path(format!("/sys/fs/lustre/osd-ldiskfs/{label}/mntdev"))).ok()?;
    Some(device.trim_end().to_owned())
}

/// Each mounted file system has a directory in sysfs (`ext4_register_sysfs` in Linux's `fs/ext4/sysfs.c`). That
/// includes the mounts that `mountinfo` does not show: those in other namespaces, those that were detached
/// lazily, and Lustre's internal mount of a target.
pub(crate) fn is_mounted_in_kernel(root: &Root, device: &Path) -> io::Result<bool> {
    let node = fs::canonicalize(device)?;
    let name = node.file_name().unwrap_or_default();
    Ok(["/sys/fs/ldiskfs", "/sys/fs/ext4"].iter().any(|mounts| root.path(mounts).join(name).exists()))
}

/// Waits up to `limit` until the kernel has released a target that is no longer in the mount table.
pub(crate) async fn wait_for_end_of_unmount(root: &Root, resource: &ResourceSpec, limit: Duration) {
    let deadline = Instant::now() + limit;
    while Instant::now() < deadline
        && hidden_mount(root, resource).await.is_some()
        && mounted(root, resource).await.is_none()
    {
        sleep(Duration::from_millis(100)).await;
    }
}

/// Returns the mount that may be a resource's, even if its device is mounted under another name.
async fn mounted(root: &Root, resource: &ResourceSpec) -> Option<Mount> {
    mounted_as(root, resource, None).await
}

/// Returns the mount that a resource's operations may act on. A target with another label is left alone, although it still
/// prevents the proof of a stop: the resource's name could be wrong.
pub(crate) async fn own_mount(root: &Root, resource: &ResourceSpec) -> Option<Mount> {
    mounted_as(root, resource, label_of(resource).map(str::to_owned)).await
}

/// `label` applies only to a mount that cannot be identified by its device.
async fn mounted_as(root: &Root, resource: &ResourceSpec, label: Option<String>) -> Option<Mount> {
    let root = root.clone();
    let device = storage::device(resource)?.to_owned();
    let point =
        if storage::is_target(resource) { storage::mountpoint(resource).map(str::to_owned) } else { None };
    let find = move || {
        let mounts = root.mountinfo().ok()?;
        let found = find_mount(&mounts, &device, |path| root.device_number(path));

        // A disk that drops off the bus stays mounted, but udev removes its node and its links. If the disk
        // returns, the links lead to a new node.
        found.or_else(|| {
            let mount =
                find_target_on(&root, &mounts, &point?).filter(|mount| mount.source.starts_with("/dev/"))?;
            if mount.target().zip(label).is_some_and(|(found, label)| found.label != label) {
                return None;
            }
            (is_missing(&root, &device) || is_missing(&root, &mount.source)).then_some(mount)
        })
    };
    // Use a blocking thread: a hung file system must not delay heartbeats.
    tokio::task::spawn_blocking(find).await.ok()?
}

/// Describes why a mount does not serve the resource's target. Resource agents report any mount as running.
pub(crate) async fn out_of_service(root: &Root, resource: &ResourceSpec) -> Option<String> {
    let mount = own_mount(root, resource).await?;
    let target = mount.target()?;

    if let Err(wrong) = check_label(resource, &mount.source, &target.label) {
        return Some(wrong.to_string());
    }

    // The kernel removes a node in /dev together with its disk. A missing link of udev would prove nothing.
    if Path::new(&mount.source).parent() == Some(Path::new("/dev")) && is_missing(root, &mount.source) {
        return Some(format!("{} is mounted from {}, which no longer exists", target.label, mount.source));
    }

    // These options are left from manual work (`server_fill_super` in `lustre/target/tgt_mount.c`). The kernel shows
    // `nosvc` for every separate MGT.
    let harmful: &[&str] =
        if target.label == MGS { &["nomgs", "rdonly_dev"] } else { &["nosvc", "nomgs", "rdonly_dev"] };
    let is_configured = |option: &str| {
        resource.parameters.values().any(|value| value.split([',', ' ']).any(|word| word.ends_with(option)))
    };
    let option =
        mount.options.split(',').find(|option| harmful.contains(option) && !is_configured(option))?;
    Some(format!("{} is mounted with the option {option}", target.label))
}

/// Returns what this host has under the name of a Lustre target's block device.
pub(crate) async fn device_of_target(root: &Root, resource: &ResourceSpec) -> Option<ProbeFact> {
    if !storage::is_target(resource) {
        return None;
    }

    let (root, device) = (root.clone(), storage::device(resource)?.to_owned());
    let find = move || {
        if is_missing(&root, &device) {
            return Some(ProbeFact::NoDevice);
        }
        root.device_number(&path_of(&device)).map(ProbeFact::Device)
    };
    tokio::task::spawn_blocking(find).await.ok()?
}

pub(crate) async fn serial_of_target(root: &Root, resource: &ResourceSpec) -> Option<ProbeFact> {
    let (root, path) = (root.clone(), path_of(storage::device(resource)?));
    if !storage::is_target(resource) || !path.is_absolute() {
        return None;
    }

    let read = tokio::task::spawn_blocking(move || serial_at(&root, &path));
    tokio::time::timeout(SERIAL_TIMEOUT, read).await.ok()?.ok()?.map(ProbeFact::Serial)
}

/// Returns whether this agent creates the resource's mount point before a start.
pub(crate) fn wants_mountpoint_made(resource: &ResourceSpec) -> bool {
    resource.parameters.get("make_mountpoint").is_some_and(|value| value == "true")
}

/// Returns whether the start of a target would fail because of its mount point. Either another target is mounted there,
/// or the directory is missing, which Lustre's resource agent does not create.
pub(crate) async fn lacks_mountpoint(root: &Root, resource: &ResourceSpec) -> bool {
    let (root, resource) = (root.clone(), resource.clone());
    let check = move || {
        let Some(point) = storage::mountpoint(&resource) else { return false };
        let must_exist = resource.kind == "lustre/Lustre" && !wants_mountpoint_made(&resource);
        (must_exist && is_missing(&root, point))
            || matches!(check_mountpoint_of(&root, &resource), Err(MountpointError::Occupied { .. }))
    };
    tokio::task::spawn_blocking(check).await.unwrap_or(false)
}

/// Applies [`check_mountpoint_is_free`] to a resource, if that is a target.
pub(crate) fn check_mountpoint_of(root: &Root, resource: &ResourceSpec) -> Result<(), MountpointError> {
    match (storage::mountpoint(resource), storage::device(resource)) {
        (Some(point), Some(device)) if storage::is_target(resource) => {
            check_mountpoint_is_free(root, point, device)
        }
        _ => Ok(()),
    }
}

/// Fails if a target other than `device` is mounted on `point`. A second mount would hide that target. Its monitor and
/// its stop would then fail, and the host would be fenced.
pub(crate) fn check_mountpoint_is_free(
    root: &Root,
    point: &str,
    device: &str,
) -> Result<(), MountpointError> {
    let mounts = root.mountinfo()?;
    let Some(occupant) = find_target_on(root, &mounts, point) else { return Ok(()) };
    if find_mount(&mounts, device, |path| root.device_number(path)).as_ref() == Some(&occupant) {
        return Ok(());
    }
    Err(MountpointError::Occupied { mountpoint: point.to_owned(), device: occupant.source })
}

/// Returns false for the name of a dataset.
fn is_missing(root: &Root, device: &str) -> bool {
    let path = path_of(device);
    path.is_absolute() && !root.path(path).exists()
}

fn find_target_on(root: &Root, mounts: &str, point: &str) -> Option<Mount> {
    // The mount table has resolved paths, so its own mount points need no lookup, which could hang.
    let wanted = root.path(point).canonicalize().unwrap_or_else(|_| root.path(point));
    let mut mounts = mounts.lines().filter_map(Mount::parse);
    mounts.find(|mount| mount.target().is_some() && root.path(&mount.point) == wanted)
}

/// Finds the mount of a block device by its device number, or of a dataset by its name. `device_number`
/// returns the device number of a path that is a block device.
fn find_mount(mounts: &str, device: &str, device_number: impl Fn(&Path) -> Option<String>) -> Option<Mount> {
    let wanted = device_number(&path_of(device));
    mounts.lines().filter_map(Mount::parse).find(|mount| match &wanted {
        // A mounted Lustre target has an anonymous device number, so check the mount source too.
        Some(wanted) => {
            mount.device == *wanted
                || mount.source.starts_with("/dev/")
                    && device_number(Path::new(&mount.source)).as_ref() == Some(wanted)
        }
        None => mount.source == device && matches!(mount.kind.as_str(), "lustre" | "zfs"),
    })
}

/// Converts a tag such as `UUID=...`, which mount(8) and `heartbeat/Filesystem` accept, to its udev link.
/// Returns a plain path unchanged.
pub(crate) fn path_of(device: &str) -> PathBuf {
    let tags = [
        ("UUID=", "uuid"),
        ("LABEL=", "label"),
        ("PARTUUID=", "partuuid"),
        ("PARTLABEL=", "partlabel"),
        ("-U", "uuid"),
        ("-L", "label"),
    ];
    let tagged = tags.iter().find_map(|(tag, kind)| Some((kind, device.strip_prefix(tag)?)));
    match tagged {
        Some((kind, value)) => {
            Path::new("/dev/disk").join(format!("by-{kind}")).join(value.trim().trim_matches('"'))
        }
        None => device.into(),
    }
}

async fn pool_in_use(root: &Root, pool: &str) -> Option<String> {
    match pools::state(root, pool) {
        Some(PoolState::NotImported) => None,
        Some(PoolState::Suspended) => Some(format!("pool {pool} is imported (SUSPENDED)")),
        Some(PoolState::Imported(health)) => Some(format!("pool {pool} is imported ({health})")),
        None => listed_pool(pool).await,
    }
}

async fn listed_pool(pool: &str) -> Option<String> {
    let mut command = program::command("zpool");
    command.args(["list", "-H", "-o", "name,health"]).env_clear().envs(environment());
    let pools = match program::output(&mut command, ZPOOL_TIMEOUT).await {
        Err(RunError::Timeout) => {
            return Some(format!("cannot check whether pool {pool} is imported: `zpool list` timed out"));
        }
        // If `zpool` cannot be run, assume that there are no pools.
        pools => pools.ok()?,
    };
    let (_, health) =
        pools.lines().filter_map(|line| line.split_once('\t')).find(|(name, _)| *name == pool)?;
    Some(format!("pool {pool} is imported ({})", health.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MOUNTS: &str = "\
28 1 254:0 / / rw,relatime - ext4 /dev/vda rw
40 28 0:61 / /mnt/ost0 ro - lustre /dev/mapper/ost0 ro,svname=fs-OST0000
41 28 0:62 / /mnt/ost\\0401 ro shared:7 - lustre tank/ost1 ro,svname=fs-OST0001
42 28 0:63 / /home rw - nfs 10.8.0.5:/home rw
43 28 0:64 / /tmp rw - tmpfs tank/ost2 rw
";

    #[tokio::test]
    async fn an_ordinary_mount_of_a_dataset_is_not_a_running_target() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root(directory.path().to_owned());
        fs::create_dir_all(root.path("/proc/self")).unwrap();
        let mounts = format!("{MOUNTS}44 28 0:65 / /tank/home rw - zfs tank/home rw\n");
        fs::write(root.path("/proc/self/mountinfo"), mounts).unwrap();

        for (kind, dataset, expected) in [
            ("lustre/Lustre", "tank/ost1", true),
            ("lustre/Lustre", "tank/home", false),
            ("site/dataset", "tank/home", true),
        ] {
            let parameters = [("target".to_owned(), dataset.to_owned())].into();
            let resource = ResourceSpec { id: "r".into(), kind: kind.to_owned(), parameters };
            assert_eq!(in_use(&root, &resource).await.is_some(), expected, "{kind} {dataset}");
        }
    }

    #[tokio::test]
    async fn a_target_whose_link_is_gone_is_found_on_its_mount_point() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root(directory.path().to_owned());
        fs::create_dir_all(root.path("/proc/self")).unwrap();
        fs::write(root.path("/proc/self/mountinfo"), MOUNTS).unwrap();

        for (point, expected) in [("/mnt/ost0", true), ("/mnt/ost2", false), ("/home", false)] {
            let parameters = [("target", "/dev/disk/by-id/wwn-1"), ("mountpoint", point)];
            let parameters = parameters.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let resource = ResourceSpec { id: "r".into(), kind: "lustre/Lustre".to_owned(), parameters };
            assert_eq!(in_use(&root, &resource).await.is_some(), expected, "{point}");
            assert_eq!(device_of_target(&root, &resource).await, Some(ProbeFact::NoDevice));

            assert!(lacks_mountpoint(&root, &resource).await);
            fs::create_dir_all(root.path(point)).unwrap();
            let is_occupied = point == "/mnt/ost0";
            assert_eq!(lacks_mountpoint(&root, &resource).await, is_occupied, "{point}");
        }

        // The stop of a target from `ha.d` does not unmount another one, and proves nothing either.
        for (name, generated, expected) in
            [("fs-OST0000", "true", true), ("new-OST0000", "true", false), ("new-OST0000", "false", true)]
        {
            let parameters = [
                ("target", "/dev/disk/by-id/wwn-1"),
                ("mountpoint", "/mnt/ost0"),
                ("make_mountpoint", generated),
            ];
            let parameters = parameters.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let resource = ResourceSpec { id: name.into(), kind: "lustre/Lustre".to_owned(), parameters };
            assert_eq!(own_mount(&root, &resource).await.is_some(), expected, "{name} {generated}");
            assert!(in_use(&root, &resource).await.is_some(), "{name} {generated}");
        }

        // The mount point can be a link, and the target can be mounted elsewhere, or outside of the mount table.
        std::os::unix::fs::symlink("mnt", root.path("/link")).unwrap();
        for label in ["fs-OST0007", "MGS"] {
            let directory = root.path("/sys/fs/lustre/osd-ldiskfs").join(label);
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join("mntdev"), "/dev/sdh\n").unwrap();
        }
        for (name, point, expected) in [
            ("r", "/link/ost0", true),
            ("fs-OST0000", "/mnt/ost2", true),
            ("fs-OST0007", "/mnt/ost2", true),
            ("fs-MGT", "/mnt/ost2", true),
            ("fs-OST0008", "/mnt/ost2", false),
        ] {
            let parameters =
                [("target", "/dev/disk/by-id/wwn-1"), ("mountpoint", point), ("make_mountpoint", "true")];
            let parameters = parameters.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let resource = ResourceSpec { id: name.into(), kind: "lustre/Lustre".to_owned(), parameters };
            assert_eq!(in_use(&root, &resource).await.is_some(), expected, "{name}");
        }

        // The disk is back under a new node. If the old node exists too, it belongs to another disk, and only
        // the label shows that it has the same target.
        let parameters = [("target", "/dev/sdc"), ("mountpoint", "/mnt/ost0")];
        let parameters = parameters.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let resource = ResourceSpec { id: "r".into(), kind: "lustre/Lustre".to_owned(), parameters };
        let parameters = [("target", "/dev/sdc"), ("mountpoint", "/mnt/ost2"), ("make_mountpoint", "true")];
        let parameters = parameters.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let mounted_elsewhere = ResourceSpec { id: "fs-OST0000".into(), parameters, ..resource.clone() };
        fs::create_dir_all(root.path("/dev/mapper")).unwrap();
        for (node, expected) in [("/dev/sdc", true), ("/dev/mapper/ost0", false)] {
            fs::write(root.path(node), "").unwrap();
            assert!(in_use(&root, &mounted_elsewhere).await.is_some(), "{node}");
            assert_eq!(in_use(&root, &resource).await.is_some(), expected, "{node}");
        }
    }

    #[tokio::test]
    async fn a_mount_without_its_service_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root(directory.path().to_owned());
        fs::create_dir_all(root.path("/proc/self")).unwrap();

        for (shown, configured, expected) in [
            ("svname=fs-MDT0000,mgs", "", false),
            ("svname=fs-MDT0000,nosvc,mgs", "", true),
            ("svname=fs-MDT0000,nomgs,mgs", "", true),
            ("svname=fs-MDT0000,nomgs,mgs", "-o acl,nomgs", false),
            ("svname=fs-MDT0000,rdonly_dev,mgs", "", true),
            ("svname=MGS,nosvc,mgs", "", false),
        ] {
            let mounts = format!("41 28 0:62 / /mnt/m ro - lustre tank/m ro,{shown}\n");
            fs::write(root.path("/proc/self/mountinfo"), mounts).unwrap();
            let parameters = [("target", "tank/m"), ("mountpoint", "/mnt/m"), ("mountoptions", configured)];
            let parameters = parameters.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let resource = ResourceSpec { id: "r".into(), kind: "lustre/Lustre".to_owned(), parameters };
            assert_eq!(out_of_service(&root, &resource).await.is_some(), expected, "{shown} {configured}");
        }
    }

    #[tokio::test]
    async fn a_mount_of_a_lost_disk_or_of_another_target_is_out_of_service() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root(directory.path().to_owned());
        fs::create_dir_all(root.path("/proc/self")).unwrap();
        fs::create_dir_all(root.path("/dev")).unwrap();
        fs::write(root.path("/dev/sdb"), "").unwrap();

        for (device, label, expected) in [
            ("/dev/sdb", "fs-OST0000", false),
            ("/dev/sdb", "fs-OST0001", true),
            ("tank/ost1", "fs-OST0001", true),
            ("/dev/sdc", "fs-OST0000", true),
            ("/dev/mapper/renamed", "fs-OST0000", false),
        ] {
            let mounts = format!("41 28 0:62 / /mnt/o ro - lustre {device} ro,svname={label}\n");
            fs::write(root.path("/proc/self/mountinfo"), mounts).unwrap();
            let parameters = [("target", device), ("mountpoint", "/mnt/o"), ("make_mountpoint", "true")];
            let parameters = parameters.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            let resource =
                ResourceSpec { id: "fs-OST0000".into(), kind: "lustre/Lustre".to_owned(), parameters };
            assert_eq!(out_of_service(&root, &resource).await.is_some(), expected, "{device} {label}");
        }
    }

    #[tokio::test]
    async fn a_target_is_in_use_until_the_kernel_has_released_it() {
        let directory = tempfile::tempdir().unwrap();
        let root = Root(directory.path().to_owned());
        for path in ["/proc/self", "/dev/mapper", "/sys/fs/ldiskfs/dm-7"] {
            fs::create_dir_all(root.path(path)).unwrap();
        }
        for path in ["/proc/self/mountinfo", "/dev/dm-7"] {
            fs::write(root.path(path), "").unwrap();
        }
        std::os::unix::fs::symlink("../dm-7", root.path("/dev/mapper/ost7")).unwrap();
        let parameters = [("target".to_owned(), "/dev/mapper/ost7".to_owned())].into();
        let resource = ResourceSpec { id: "r".into(), kind: "lustre/Lustre".to_owned(), parameters };

        let parameters = [("device", "/dev/mapper/ost7"), ("fstype", "lustre")];
        let parameters = parameters.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let of_other_kind =
            ResourceSpec { id: "r".into(), kind: "heartbeat/Filesystem".to_owned(), parameters };
        assert!(in_use(&root, &of_other_kind).await.is_some());

        wait_for_end_of_unmount(&root, &resource, Duration::from_millis(1)).await;
        assert!(in_use(&root, &resource).await.is_some(), "the wait must end although the mount stays");

        let release = async {
            sleep(Duration::from_millis(50)).await;
            fs::remove_dir(root.path("/sys/fs/ldiskfs/dm-7")).unwrap();
        };
        let stop = async {
            wait_for_end_of_unmount(&root, &resource, Duration::from_secs(60)).await;
            in_use(&root, &resource).await
        };
        assert_eq!(tokio::join!(release, stop).1, None);
    }

    #[test]
    fn mount_is_found_under_any_device_name() {
        let number = |path: &Path| {
            let number = match path.to_str()? {
                "/dev/vda" | "/dev/disk/by-uuid/12-34" => "254:0",
                "/dev/mapper/ost0" | "/dev/dm-3" | "/dev/vg/ost0" | "/dev/disk/by-label/ost0" => "253:3",
                "/dev/sdz" => "8:90",
                _ => return None,
            };
            Some(number.to_owned())
        };
        for (device, point) in [
            ("/dev/vg/ost0", Some("/mnt/ost0")),
            ("/dev/dm-3", Some("/mnt/ost0")),
            ("LABEL=ost0", Some("/mnt/ost0")),
            ("-L ost0", Some("/mnt/ost0")),
            ("UUID=12-34", Some("/")),
            ("/dev/sdz", None),
            ("/dev/gone", None),
            ("tank/ost1", Some("/mnt/ost 1")),
            ("tank/ost2", None),
            ("tank", None),
        ] {
            let found = find_mount(MOUNTS, device, number).map(|mount| mount.point);
            assert_eq!(found.as_deref(), point, "{device}");
        }
        assert!(
            find_mount("", "/dev/sdz", number).is_none() && find_mount("1 2 3 - x", "x", number).is_none()
        );
    }
}
