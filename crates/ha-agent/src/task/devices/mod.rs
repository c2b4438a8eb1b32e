//! Lists a server's block devices and how they are used, without opening any of them.
//!
//! As in sysfs, a *holder* of a device is another device that is built on it, such as a multipath device.

mod serial;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};

use coordinatool_ha_api::file_system::device::{Device, MountedTarget};
use coordinatool_ha_model::file_system::device::{DeviceName, MountOptions};
use coordinatool_system::block::{SECTOR, entries, text};
use coordinatool_system::mount_table::unescape;

use crate::mounts::Mount;
use crate::root::{MountTableError, Root};

/// A disk of an imported ZFS pool.
#[derive(Debug)]
pub(super) struct PoolDisk {
    pub pool: String,
    pub path: String,
}

const SYS_BLOCK: &str = "/sys/block";
const BY_ID: &str = "/dev/disk/by-id";
/// Prefixes of the `by-id` links that contain a world wide id. These links are preferred.
const WWID_LINK_PREFIXES: [&str; 3] = ["wwn-", "nvme-eui.", "md-uuid-"];

/// The device at a path is not the one that a job step names.
#[derive(Debug, thiserror::Error)]
pub(super) enum WrongDevice {
    #[error("{path} has the serial {found}, not {expected}")]
    OtherSerial { path: String, found: String, expected: String },
    #[error("{path} has no serial, so it cannot be identified as the device with the serial {expected}")]
    NoSerial { path: String, expected: String },
    #[error("there is no block device {path}")]
    Missing { path: String },
    /// The error `source`, with the added fact that this host has the expected device under another path.
    #[error("{source}; on this host, the device with the serial {expected} is {actual_path}")]
    Elsewhere { source: Box<WrongDevice>, expected: String, actual_path: String },
}

/// The names in [`BY_ID`] of each device number.
type LinksByDevice = HashMap<String, Vec<String>>;

/// A disk, a partition or a mapped device.
#[derive(Debug)]
pub(super) struct Block {
    /// The kernel's name: `sda1`, `dm-3`.
    name: String,
    /// `MAJOR:MINOR`.
    number: String,
    /// The result of [`Root::device_number`] for the device file.
    device_file_number: Option<String>,
    pub path: String,
    serial: Option<String>,
    size: u64,
    model: Option<String>,
    pub is_read_only: bool,
    is_multipath: bool,
    /// See [`is_internal_volume`].
    is_internal_volume: bool,
    /// For a partition, the kernel name of its disk.
    disk: Option<String>,
    /// The kernel names of the devices that are stacked on this one.
    holders: Vec<String>,
    /// For a loop device, its backing file.
    backing_file: Option<String>,
}

impl Block {
    /// Reads a device from its sysfs `directory`. Returns `None` if it is hidden or has no size.
    fn read(root: &Root, directory: &Path, links: &LinksByDevice) -> Option<Self> {
        // With native NVMe multipath, each path has its own device, which the kernel marks as hidden.
        if text(directory, "hidden").as_deref() == Some("1") {
            return None;
        }
        let name = directory.file_name()?.to_str()?.to_owned();
        let number = text(directory, "dev")?;
        let sectors: u64 = text(directory, "size")?.parse().ok().filter(|sectors| *sectors > 0)?;

        let file = device_file(&name);
        let device_file_number = root.device_number(Path::new(&file));

        // The device's links in /dev/disk/by-id give it a stable path and a serial number.
        let links = device_file_number.as_ref().and_then(|number| links.get(number));
        let links = links.map_or(&[][..], Vec::as_slice);

        // Only a device-mapper device has a UUID. Its prefix names the subsystem that has created it.
        let mapper_uuid = text(directory, "dm/uuid").unwrap_or_default();
        Some(Self {
            path: stable_path(directory, links).unwrap_or(file),
            serial: serial::of(directory, links),
            size: sectors.saturating_mul(SECTOR),
            model: model(directory),
            is_read_only: text(directory, "ro").as_deref() == Some("1"),
            is_multipath: mapper_uuid.starts_with("mpath-"),
            is_internal_volume: is_internal_volume(&mapper_uuid),
            // `SysfsEntry::read` sets this for a partition.
            disk: None,
            holders: entries(&directory.join("holders")),
            backing_file: text(directory, "loop/backing_file"),
            name,
            number,
            device_file_number,
        })
    }

    fn is_same(&self, other: &Self) -> bool {
        self.name == other.name || (self.serial.is_some() && self.serial == other.serial)
    }
}

/// Returns the serial of the device at `path`. Unlike [`Devices::read`], it asks no other disk, which could hang.
pub(crate) fn serial_at(root: &Root, path: &Path) -> Option<String> {
    let wanted = root.device_number(path)?;
    let is_wanted = |entry: &SysfsEntry| {
        let name = entry.directory.file_name().unwrap_or_default().to_string_lossy();
        root.device_number(Path::new(&device_file(&name))).as_ref() == Some(&wanted)
    };
    sysfs_entries(root).into_iter().find(is_wanted)?.read(root, &links_by_device(root))?.serial
}

/// Returns the node in `/dev` of the device with this name in sysfs, which writes a `/` as `!`.
fn device_file(name: &str) -> String {
    format!("/dev/{}", name.replace('!', "/"))
}

/// Returns a path that is likely to be the same after a reboot and on other servers, if the device has one.
fn stable_path(directory: &Path, links: &[String]) -> Option<String> {
    // `mount.lustre` uses the `/dev/mapper` name of a mapped device, and `lustre/Lustre` compares names as
    // text.
    if let Some(name) = text(directory, "dm/name") {
        return Some(format!("/dev/mapper/{name}"));
    }

    let with_wwid =
        links.iter().find(|link| WWID_LINK_PREFIXES.iter().any(|prefix| link.starts_with(prefix)));
    Some(format!("{BY_ID}/{}", with_wwid.or(links.first())?))
}

/// Returns the vendor and the model of a disk.
fn model(directory: &Path) -> Option<String> {
    if !directory.join("device/model").exists() {
        return None;
    }
    let parts: Vec<_> =
        ["device/vendor", "device/model"].iter().filter_map(|file| text(directory, file)).collect();
    Some(parts.join(" "))
}

/// Returns whether a mapped device with this UUID is internal to LVM or Stratis, such as a thin pool. Such a
/// device may have no holder, and `blkid` never reports its content (`sysfs_devno_is_dm_private` in
/// util-linux).
fn is_internal_volume(uuid: &str) -> bool {
    uuid.strip_prefix("LVM-").is_some_and(|id| id.contains('-')) || uuid.starts_with("stratis-1-private")
}

/// A snapshot of all block devices and their uses.
#[derive(Debug)]
pub(super) struct Devices<'a> {
    root: &'a Root,
    blocks: Vec<Block>,
    /// Each mount, with the index of its device in `blocks`.
    mounts: Vec<(Mount, Option<usize>)>,
    /// Uses that are neither a mount nor a holder (swap, loop devices, ZFS pools), with the index of the
    /// device in `blocks`.
    other_uses: Vec<(usize, String)>,
}

impl<'a> Devices<'a> {
    /// Lists the block devices, and finds those that are mounted, swap space or behind a loop device, so that
    /// none of them is formatted. Fails if the mount table cannot be read.
    pub(crate) fn read(root: &'a Root) -> Result<Self, MountTableError> {
        let mountinfo = root.mountinfo()?;
        let mut devices =
            Self { root, blocks: read_all_blocks(root), mounts: Vec::new(), other_uses: Vec::new() };

        // Find the device of each mount by its number. A mounted Lustre target has an anonymous device
        // number, so its source path is resolved instead.
        for mount in mountinfo.lines().filter_map(Mount::parse) {
            let by_number = devices.blocks.iter().position(|block| block.number == mount.device);
            let index = by_number.or_else(|| devices.index_if_in_dev(&mount.source));
            devices.mounts.push((mount, index));
        }

        let swaps = fs::read_to_string(root.path("/proc/swaps")).unwrap_or_default();
        for file in swaps.lines().filter_map(|line| line.split_whitespace().next()) {
            if let Some(index) = devices.index_if_in_dev(&unescape(file.as_bytes()).to_string_lossy()) {
                devices.other_uses.push((index, "it is swap space".to_owned()));
            }
        }

        // A loop device is not listed as a holder of the device that backs it.
        for block in &devices.blocks {
            if let Some(index) = block.backing_file.as_ref().and_then(|file| devices.index_if_in_dev(file)) {
                devices.other_uses.push((index, format!("held by {}", block.name)));
            }
        }
        Ok(devices)
    }

    /// Adds the disks of imported ZFS pools.
    pub(crate) fn with_pools(mut self, disks: &[PoolDisk]) -> Self {
        for PoolDisk { pool, path } in disks {
            if let Some(index) = self.index_if_in_dev(path) {
                self.other_uses.push((index, format!("it belongs to the imported pool {pool}")));
            }
        }
        self
    }

    /// Returns the partitions that the kernel has for a disk.
    pub(crate) fn partitions_of(&self, disk: &Block) -> Vec<&Block> {
        self.blocks.iter().filter(|block| block.disk.as_ref() == Some(&disk.name)).collect()
    }

    /// Returns all devices except the individual paths of multipath devices and the partitions of those
    /// paths.
    pub(crate) fn listed(&self) -> Vec<Device> {
        self.without_multipath_paths()
            .map(|block| Device {
                serial: block.serial.clone(),
                path: block.path.clone(),
                size: block.size,
                model: block.model.clone(),
                in_use: self.in_use(block),
                signature: None,
            })
            .collect()
    }

    fn without_multipath_paths(&self) -> impl Iterator<Item = &Block> {
        self.blocks.iter().filter(|block| self.multipath_above(block).is_none())
    }

    /// Returns the mounted Lustre targets.
    pub(crate) fn targets(&self) -> Vec<MountedTarget> {
        let mut targets = Vec::new();
        for (mount, index) in &self.mounts {
            let Some(mut target) = mount.target() else { continue };
            if let Some(index) = *index {
                target.device.clone_from(&self.blocks[index].path);
                target.serial.clone_from(&self.blocks[index].serial);
            }
            targets.push(target);
        }
        targets
    }

    pub(crate) fn target_mount_options(&self) -> MountOptions {
        let targets = self.mounts.iter().map(|(mount, _)| mount).filter(|mount| mount.target().is_some());
        targets.map(|mount| (mount.point.clone(), mount.options.clone())).collect()
    }

    /// Returns the device at `path`. Fails unless it has the expected `serial`.
    pub(crate) fn find(&self, name: &DeviceName) -> Result<&Block, WrongDevice> {
        let path = name.path.clone();
        let expected = name.serial.clone();
        let error = match self.index_of(&path).map(|index| &self.blocks[index]) {
            Some(block) if block.serial.as_ref() == Some(&expected) => return Ok(block),
            Some(Block { serial: Some(found), .. }) => {
                WrongDevice::OtherSerial { path, found: found.clone(), expected }
            }
            Some(_) => WrongDevice::NoSerial { path, expected },
            None => WrongDevice::Missing { path },
        };

        match self.without_multipath_paths().find(|block| block.serial.as_ref() == Some(&name.serial)) {
            Some(block) => Err(WrongDevice::Elsewhere {
                source: Box::new(error),
                expected: name.serial.clone(),
                actual_path: block.path.clone(),
            }),
            None => Err(error),
        }
    }

    /// Describes how a device is in use, under any of its names. Returns `None` if it is unused.
    pub(crate) fn in_use(&self, block: &Block) -> Option<String> {
        if let Some(how) = self.use_of(block) {
            return Some(how);
        }

        // Writing to a disk destroys its partitions, and writing to a partition damages its disk.
        let mut partitioned_disks = self.blocks.iter().filter_map(|other| self.disk_of(other));
        if partitioned_disks.any(|disk| disk.is_same(block)) {
            return Some("it has partitions".to_owned());
        }
        if let Some(how) = self.disk_of(block).and_then(|disk| self.use_of(disk)) {
            return Some(format!("its disk is in use ({how})"));
        }

        if let Some(multipath) = self.multipath_above(block) {
            return Some(format!("it belongs to the multipath device {}", multipath.path));
        }
        if block.is_internal_volume {
            return Some("it is an internal volume of LVM or Stratis".to_owned());
        }
        None
    }

    /// Returns the disk of a partition.
    fn disk_of(&self, block: &Block) -> Option<&Block> {
        self.named(block.disk.as_ref()?)
    }

    /// Returns whether the device is mounted on `point`, under any of its names.
    pub(crate) fn is_mounted_on(&self, block: &Block, point: &str) -> bool {
        // The mount table has the mount point without symbolic links.
        self.mounts_of(block).any(|mount| {
            Path::new(&mount.point) == Path::new(point)
                || self.root.path(point).canonicalize().is_ok_and(|real| real == self.root.path(&mount.point))
        })
    }

    /// Describes a use of the whole device, ignoring its multipath device and its partitions.
    fn use_of(&self, block: &Block) -> Option<String> {
        if let Some(mount) = self.mounts_of(block).next() {
            return Some(format!("mounted on {}", mount.point));
        }
        if let Some((_, how)) = self.other_uses.iter().find(|(index, _)| self.blocks[*index].is_same(block)) {
            return Some(how.clone());
        }

        let same_devices = self.blocks.iter().filter(|other| other.is_same(block));
        for name in same_devices.flat_map(|other| &other.holders) {
            match self.named(name) {
                Some(holder) if holder.is_multipath || holder.disk.is_some() => {}
                Some(holder) => return Some(format!("held by {}", holder.path)),
                None => return Some(format!("held by {name}")),
            }
        }
        None
    }

    fn mounts_of(&self, block: &Block) -> impl Iterator<Item = &Mount> {
        let is_of = |index: usize| self.blocks[index].is_same(block);
        self.mounts.iter().filter(move |(_, index)| index.is_some_and(is_of)).map(|(mount, _)| mount)
    }

    /// Returns the multipath device of which this device, or this partition's disk, is a path.
    fn multipath_above(&self, block: &Block) -> Option<&Block> {
        let disk = self.disk_of(block).unwrap_or(block);
        disk.holders.iter().filter_map(|name| self.named(name)).find(|holder| holder.is_multipath)
    }

    fn named(&self, name: &str) -> Option<&Block> {
        let index = self.blocks.binary_search_by(|block| block.name.as_str().cmp(name)).ok()?;
        Some(&self.blocks[index])
    }

    /// Like [`Self::index_of`], but ignores a path outside `/dev`, which may be on a hung network file
    /// system.
    fn index_if_in_dev(&self, path: &str) -> Option<usize> {
        if path.starts_with("/dev/") { self.index_of(path) } else { None }
    }

    fn index_of(&self, path: &str) -> Option<usize> {
        let number = self.root.device_number(Path::new(path))?;
        self.blocks
            .iter()
            .position(|block| block.number == number || block.device_file_number.as_ref() == Some(&number))
    }
}

/// Reads all block devices, sorted by name. This includes partitions, and leaves out devices that are hidden
/// or have no size.
fn read_all_blocks(root: &Root) -> Vec<Block> {
    let links = links_by_device(root);
    let mut blocks: Vec<_> =
        sysfs_entries(root).iter().filter_map(|entry| entry.read(root, &links)).collect();

    // `Devices::named` uses a binary search.
    blocks.sort_by(|a, b| a.name.cmp(&b.name));
    blocks
}

/// The place of a block device in sysfs.
struct SysfsEntry {
    directory: PathBuf,
    partition: Option<Partition>,
}

impl SysfsEntry {
    fn read(&self, root: &Root, links: &LinksByDevice) -> Option<Block> {
        let block = Block::read(root, &self.directory, links)?;
        let Some(Partition { disk, number }) = &self.partition else { return Some(block) };

        let whole = Block::read(root, &root.path(SYS_BLOCK).join(disk), links);
        let serial = whole.and_then(|whole| whole.serial).map(|serial| serial::of_partition(&serial, number));
        Some(Block { serial, disk: Some(disk.clone()), ..block })
    }
}

fn sysfs_entries(root: &Root) -> Vec<SysfsEntry> {
    let sys_block = root.path(SYS_BLOCK);
    let mut found = Vec::new();

    for name in entries(&sys_block) {
        let directory = sys_block.join(&name);

        // The kernel's own partitions are subdirectories of their disk.
        for entry in entries(&directory).iter().filter(|entry| entry.starts_with(&name)) {
            let directory = directory.join(entry);
            if let Some(number) = text(&directory, "partition") {
                found.push(SysfsEntry {
                    directory,
                    partition: Some(Partition { disk: name.clone(), number }),
                });
            }
        }
        found.push(SysfsEntry { partition: Partition::of_kpartx(&directory), directory });
    }
    found
}

struct Partition {
    /// The kernel name of the partitioned device.
    disk: String,
    number: String,
}

impl Partition {
    /// Recognizes a partition that kpartx has created on a mapped device. sysfs lists it like a disk of its own.
    fn of_kpartx(directory: &Path) -> Option<Self> {
        // The UUID is that of the partitioned device, with a prefix such as `part1-`.
        let uuid = text(directory, "dm/uuid")?;
        let (number, _) = uuid.strip_prefix("part")?.split_once('-')?;
        let [disk] = entries(&directory.join("slaves")).try_into().ok()?;
        Some(Self { disk, number: number.to_owned() })
    }
}

fn links_by_device(root: &Root) -> LinksByDevice {
    let mut links = LinksByDevice::new();
    for link in entries(&root.path(BY_ID)) {
        if let Some(number) = root.device_number(&Path::new(BY_ID).join(&link)) {
            links.entry(number).or_default().push(link);
        }
    }
    links
}
