//! Tests of device discovery against a mock sysfs tree.

use super::*;

/// Each line has a directory under `/sys/block` and its files. Names and ids are in the format of Linux 6.1.
const SERVER: &str = "\
sda device/wwid=naa.5000c500a1b2c3d1 device/vendor=SEAGATE device/model=ST8000
sdb device/wwid=naa.5000c500a1b2c3d2
sdc device/wwid=naa.5000c500a1b2c3d2
sdd device/wwid=naa.33333330000007d0 holders/dm-0=
sde device/wwid=naa.33333330000007d0 holders/dm-0=
dm-0 dm/name=mpatha dm/uuid=mpath-333333330000007d0 slaves/sdd= slaves/sde=
sdf device/wwid=t10.ATA~~~QEMU~HARDDISK~QM1\\0\\0 holders/dm-1=
sdf/sdf1 partition=1
dm-1 dm/name=mpathb dm/uuid=mpath-QEMU_HARDDISK_QM1 slaves/sdf= holders/dm-2=
dm-2 dm/name=mpathb1 dm/uuid=part1-mpath-QEMU_HARDDISK_QM1 slaves/dm-1=
sdg device/wwid=eui.0000000000000000 holders/md0=
md0 md/uuid=0a1b2c3d-0000-1111-2222-333344445555 holders/dm-3=
dm-3 dm/name=vg-mdt0 dm/uuid=LVM-H2Wz slaves/md0=
nvme1c0n1 wwid=nvme.1b36-4e31-00000001 hidden=1
nvme1n1 wwid=nvme.1b36-4e31-00000001
nvme1n1/nvme1n1p1 partition=1
nvme1n1/nvme1n1p2 partition=2
vda serial=disk7
vda/vda1 partition=1
vdb serial=
loop0 loop/backing_file=/dev/vdb loop/offset=512
loop1 size=0
dm-4 dm/name=vg-thin dm/uuid=LVM-H2Wy-pool
sdh device/wwid=naa.600a098000f63a1b000012ab5e4f0c11 holders/dm-5=
dm-5 dm/name=by-wwn dm/uuid=mpath-0x600a098000f63a1b slaves/sdh=
vdc serial=0x5000C500A1B2C3D7";

fn server() -> (tempfile::TempDir, Root) {
    let directory = tempfile::tempdir().unwrap();
    let root = Root(directory.path().to_owned());
    let write = |path: &str, text: &str| {
        fs::create_dir_all(root.path(path).parent().unwrap()).unwrap();
        fs::write(root.path(path), text).unwrap();
    };
    for (minor, line) in SERVER.lines().enumerate() {
        let line = line.replacen(' ', &format!(" dev=8:{minor} size=2048 "), 1);
        let (name, files) = line.split_once(' ').unwrap();
        write(&format!("/dev/{}", name.rsplit('/').next().unwrap()), "");
        for (file, text) in files.split(' ').filter_map(|file| file.split_once('=')) {
            write(&format!("/sys/block/{name}/{file}"), &text.replace('~', " "));
        }
    }
    for (link, name) in
        [("disk/by-id/scsi-35", "sda"), ("disk/by-id/wwn-0x5", "sda"), ("mapper/mpatha", "dm-0")]
    {
        let link = root.path("/dev").join(link);
        fs::create_dir_all(link.parent().unwrap()).unwrap();
        std::os::unix::fs::symlink(root.path("/dev").join(name), link).unwrap();
    }
    write("/proc/swaps", "Filename\tType\n/dev/nvme1n1p2   partition\t8\n");
    write(
        "/proc/self/mountinfo",
        "28 1 8:17 / / rw - ext4 /dev/root rw\n\
         40 28 0:61 / /mnt/ost0 ro - lustre /dev/sdc ro,svname=fs-OST0000\n\
         41 28 0:62 / /mnt/ost1 ro - lustre tank/ost1 ro,svname=fs-OST0001\n",
    );
    (directory, root)
}

/// `ha.d` gets its serials from the list, and a target does not start if a probe reports another one.
#[test]
fn a_probe_finds_the_listed_serial_of_each_device() {
    let (_directory, root) = server();
    let of_mapped_partition = serial_at(&root, Path::new("/dev/dm-2"));
    assert_eq!(of_mapped_partition.as_deref(), Some("t10.ATA_QEMU_HARDDISK_QM1-part1"));

    for Block { name, serial, .. } in read_all_blocks(&root) {
        assert_eq!(serial_at(&root, Path::new(&device_file(&name))), serial, "{name}");
    }
}

#[test]
fn each_device_has_its_serial_its_best_path_and_its_use() {
    let (_directory, root) = server();
    let devices = Devices::read(&root).unwrap();
    let line = |Device { path, serial, in_use, .. }: Device| {
        format!("{path} | {} | {}", serial.unwrap_or_default(), in_use.as_deref().unwrap_or("free"))
    };
    assert_eq!(
        devices.listed().into_iter().map(line).collect::<Vec<_>>(),
        [
            "/dev/mapper/mpatha | 33333330000007d0 | free",
            "/dev/mapper/mpathb | t10.ATA_QEMU_HARDDISK_QM1 | it has partitions",
            "/dev/mapper/mpathb1 | t10.ATA_QEMU_HARDDISK_QM1-part1 | free",
            "/dev/mapper/vg-mdt0 | LVM-H2Wz | free",
            "/dev/mapper/vg-thin | LVM-H2Wy-pool | it is an internal volume of LVM or Stratis",
            "/dev/mapper/by-wwn | 600a098000f63a1b000012ab5e4f0c11 | free",
            "/dev/loop0 | loop:/dev/vdb+512 | free",
            "/dev/md0 | md-0a1b2c3d000011112222333344445555 | held by /dev/mapper/vg-mdt0",
            "/dev/nvme1n1 | nvme.1b36-4e31-00000001 | it has partitions",
            "/dev/nvme1n1p1 | nvme.1b36-4e31-00000001-part1 | free",
            "/dev/nvme1n1p2 | nvme.1b36-4e31-00000001-part2 | it is swap space",
            "/dev/disk/by-id/wwn-0x5 | 5000c500a1b2c3d1 | free",
            "/dev/sdb | 5000c500a1b2c3d2 | mounted on /mnt/ost0",
            "/dev/sdc | 5000c500a1b2c3d2 | mounted on /mnt/ost0",
            "/dev/sdg |  | held by /dev/md0",
            "/dev/vda | disk7 | mounted on /",
            "/dev/vda1 | disk7-part1 | its disk is in use (mounted on /)",
            "/dev/vdb |  | held by loop0",
            "/dev/vdc | 5000c500a1b2c3d7 | free",
        ]
    );
    let sda = &devices.listed()[11];
    assert_eq!((sda.size, sda.model.as_deref()), (1 << 20, Some("SEAGATE ST8000")));
    let targets: Vec<_> =
        devices.targets().into_iter().map(|target| (target.device, target.serial)).collect();
    assert_eq!(targets, [("/dev/sdc".into(), Some("5000c500a1b2c3d2".into())), ("tank/ost1".into(), None)]);
}

#[test]
fn device_at_the_path_must_have_the_expected_serial() {
    let (_directory, root) = server();
    let devices = Devices::read(&root).unwrap();
    for (path, serial, expected) in [
        ("/dev/dm-0", "33333330000007d0", "Ok(None)"),
        ("/dev/sdd", "33333330000007d0", "it belongs to the multipath device /dev/mapper/mpatha"),
        (
            "/dev/sda",
            "33333330000007d0",
            "c3d1, not 33333330000007d0; on this host, the device with the serial 33333330000007d0 \
                 is /dev/mapper/mpatha",
        ),
        ("/dev/vdb", "x", "/dev/vdb has no serial"),
        ("/dev/sdz", "x", "there is no block device /dev/sdz"),
        ("dev/sda", "5000c500a1b2c3d1", "there is no block device dev/sda"),
    ] {
        let found = devices.find(&DeviceName { serial: serial.to_owned(), path: path.to_owned() });
        let found =
            format!("{:?}", found.map(|block| devices.in_use(block)).map_err(|error| error.to_string()));
        assert!(found.contains(expected), "{path}: {found}");
    }
}

#[test]
fn unreadable_mount_table_is_an_error() {
    let (_directory, root) = server();
    fs::remove_file(root.path("/proc/self/mountinfo")).unwrap();
    assert!(Devices::read(&root).is_err());
}
