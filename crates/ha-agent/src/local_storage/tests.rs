//! Tests against the mount table, the device nodes and the sysfs of a simulated machine.

use std::fs;
use std::time::Duration;

use coordinatool_ha_model::protocol::ProbeFact;
use tokio::time::sleep;

use super::in_use::{in_use, wait_for_end_of_unmount};
use super::mount_table::{find_mount, out_of_service, own_mount};
use super::*;

const MOUNTS: &str = "\
28 1 254:0 / / rw,relatime - ext4 /dev/vda rw
40 28 0:61 / /mnt/ost0 ro - lustre /dev/mapper/ost0 ro,svname=fs-OST0000
41 28 0:62 / /mnt/ost\\0401 ro shared:7 - lustre tank/ost1 ro,svname=fs-OST0001
42 28 0:63 / /home rw - nfs 10.8.0.5:/home rw
43 28 0:64 / /tmp rw - tmpfs tank/ost2 rw
";

fn machine() -> (tempfile::TempDir, Root) {
    let directory = tempfile::tempdir().unwrap();
    let root = Root(directory.path().to_owned());
    fs::create_dir_all(root.path("/proc/self")).unwrap();
    (directory, root)
}

fn spec(id: &str, kind: &str, parameters: &[(&str, &str)]) -> ResourceSpec {
    let parameters = parameters.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
    ResourceSpec { id: id.into(), kind: kind.to_owned(), parameters }
}

#[tokio::test]
async fn an_ordinary_mount_of_a_dataset_is_not_a_running_target() {
    let (_directory, root) = machine();
    let mounts = format!("{MOUNTS}44 28 0:65 / /tank/home rw - zfs tank/home rw\n");
    fs::write(root.path("/proc/self/mountinfo"), mounts).unwrap();

    for (kind, dataset, expected) in [
        ("lustre/Lustre", "tank/ost1", true),
        ("lustre/Lustre", "tank/home", false),
        ("site/dataset", "tank/home", true),
    ] {
        let parameters = [("target", dataset)];
        let resource = spec("r", kind, &parameters);
        assert_eq!(in_use(&root, &resource).await.is_some(), expected, "{kind} {dataset}");
    }
}

#[tokio::test]
async fn a_target_whose_link_is_gone_is_found_on_its_mount_point() {
    let (_directory, root) = machine();
    fs::write(root.path("/proc/self/mountinfo"), MOUNTS).unwrap();

    for (point, expected) in [("/mnt/ost0", true), ("/mnt/ost2", false), ("/home", false)] {
        let parameters = [("target", "/dev/disk/by-id/wwn-1"), ("mountpoint", point)];
        let resource = spec("r", "lustre/Lustre", &parameters);
        assert_eq!(in_use(&root, &resource).await.is_some(), expected, "{point}");
        assert_eq!(probe_facts::all(&root, &resource).await, [ProbeFact::NoDevice, ProbeFact::NoMountpoint]);

        fs::create_dir_all(root.path(point)).unwrap();
        let is_occupied = point == "/mnt/ost0";
        let facts = probe_facts::all(&root, &resource).await;
        assert_eq!(facts.contains(&ProbeFact::NoMountpoint), is_occupied, "{point}");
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
        let resource = spec(name, "lustre/Lustre", &parameters);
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
        let resource = spec(name, "lustre/Lustre", &parameters);
        assert_eq!(in_use(&root, &resource).await.is_some(), expected, "{name}");
    }

    // The disk is back under a new node. If the old node exists too, it belongs to another disk, and only
    // the label shows that it has the same target.
    let parameters = [("target", "/dev/sdc"), ("mountpoint", "/mnt/ost0")];
    let resource = spec("r", "lustre/Lustre", &parameters);
    let parameters = [("target", "/dev/sdc"), ("mountpoint", "/mnt/ost2"), ("make_mountpoint", "true")];
    let mounted_elsewhere = spec("fs-OST0000", "lustre/Lustre", &parameters);
    fs::create_dir_all(root.path("/dev/mapper")).unwrap();
    for (node, expected) in [("/dev/sdc", true), ("/dev/mapper/ost0", false)] {
        fs::write(root.path(node), "").unwrap();
        assert!(in_use(&root, &mounted_elsewhere).await.is_some(), "{node}");
        assert_eq!(in_use(&root, &resource).await.is_some(), expected, "{node}");
    }
}

#[tokio::test]
async fn a_mount_without_its_service_is_found() {
    let (_directory, root) = machine();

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
        let resource = spec("r", "lustre/Lustre", &parameters);
        assert_eq!(out_of_service(&root, &resource).await.is_some(), expected, "{shown} {configured}");
    }
}

#[tokio::test]
async fn a_mount_of_a_lost_disk_or_of_another_target_is_out_of_service() {
    let (_directory, root) = machine();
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
        let resource = spec("fs-OST0000", "lustre/Lustre", &parameters);
        assert_eq!(out_of_service(&root, &resource).await.is_some(), expected, "{device} {label}");
    }
}

#[tokio::test]
async fn a_target_is_in_use_until_the_kernel_has_released_it() {
    let (_directory, root) = machine();
    for path in ["/dev/mapper", "/sys/fs/ldiskfs/dm-7"] {
        fs::create_dir_all(root.path(path)).unwrap();
    }
    for path in ["/proc/self/mountinfo", "/dev/dm-7"] {
        fs::write(root.path(path), "").unwrap();
    }
    std::os::unix::fs::symlink("../dm-7", root.path("/dev/mapper/ost7")).unwrap();
    let parameters = [("target", "/dev/mapper/ost7")];
    let resource = spec("r", "lustre/Lustre", &parameters);

    let parameters = [("device", "/dev/mapper/ost7"), ("fstype", "lustre")];
    let of_other_kind = spec("r", "heartbeat/Filesystem", &parameters);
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
    assert!(find_mount("", "/dev/sdz", number).is_none() && find_mount("1 2 3 - x", "x", number).is_none());
}
