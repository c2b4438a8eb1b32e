//! Lists a server's block devices and how they are used, without opening any of them.

mod serial;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fs;
use std::path::Path;

use coordinatool_ha_model::file_system::device::{Device, DeviceName, MountedTarget};
use coordinatool_system::block::{SECTOR, entries, text};

use crate::mounts::{Mount, unescape};
use crate::root::Root;

const BY_ID: &str = "/dev/disk/by-id";
/// Prefixes of the `by-id` links that contain a world wide id. These links are preferred.
const WWID_LINK_PREFIXES: [&str; 3] = ["wwn-", "nvme-eui.", "md-uuid-"];

/// A disk, a partition or a mapped device.
#[derive(Debug)]
pub(super) struct Block {
    /// The kernel's name: `sda1`, `dm-3`.
    name: String,
    /// `MAJOR:MINOR`.
    number: String,
    /// The result of [`Root::device_number`] for the device file.
    node: Option<String>,
    pub path: String,
    serial: Option<String>,
    size: u64,
    model: Option<String>,
    pub is_read_only: bool,
    is_multipath: bool,
    /// See [`is_private`].
    is_private: bool,
    /// For a partition, the kernel name of its disk.
    disk: Option<String>,
    /// The kernel names of the devices that are stacked on this one.
    holders: Vec<String>,
    /// For a loop device, its backing file.
    backing_file: Option<String>,
}

impl Block {
    /// Reads a device from its sysfs `directory`. `links` maps device numbers to their names in [`BY_ID`].
    fn read(root: &Root, directory: &Path, links: &HashMap<String, Vec<String>>) -> Option<Self> {
        let name = directory.file_name()?.to_str()?.to_owned();
        // Skip the hidden path devices of native NVMe multipath.
        let number = text(directory, "dev").filter(|_| text(directory, "hidden").as_deref() != Some("1"))?;
        let sectors: u64 = text(directory, "size")?.parse().ok().filter(|sectors| *sectors > 0)?;
        let file = format!("/dev/{}", name.replace('!', "/"));
        let node = root.device_number(Path::new(&file));
        let links = node.as_ref().and_then(|node| links.get(node)).map_or(&[][..], Vec::as_slice);
        let link =
            links.iter().min_by_key(|link| !WWID_LINK_PREFIXES.iter().any(|kind| link.starts_with(kind)));
        // `mount.lustre` uses the `/dev/mapper` name of a mapped device, and `lustre/Lustre` compares names
        // as text.
        let mapped = text(directory, "dm/name").map(|name| format!("/dev/mapper/{name}"));
        let uuid = text(directory, "dm/uuid").unwrap_or_default();
        let model: Vec<_> =
            ["device/vendor", "device/model"].iter().filter_map(|file| text(directory, file)).collect();
        Some(Self {
            path: mapped.or_else(|| Some(format!("{BY_ID}/{}", link?))).unwrap_or(file),
            serial: serial::of(directory, links),
            size: sectors.saturating_mul(SECTOR),
            model: directory.join("device/model").exists().then(|| model.join(" ")),
            is_read_only: text(directory, "ro").as_deref() == Some("1"),
            is_multipath: uuid.starts_with("mpath-"),
            is_private: is_private(&uuid),
            disk: None,
            holders: entries(&directory.join("holders")),
            backing_file: text(directory, "loop/backing_file"),
            name,
            number,
            node,
        })
    }

    fn is_same(&self, other: &Self) -> bool {
        self.name == other.name || (self.serial.is_some() && self.serial == other.serial)
    }
}

/// Returns whether a mapped device with this UUID is internal to LVM or Stratis, such as a thin pool. Such a
/// device may have no holder, and `blkid` never reports its content (`sysfs_devno_is_dm_private` in
/// util-linux).
fn is_private(uuid: &str) -> bool {
    uuid.strip_prefix("LVM-").is_some_and(|id| id.contains('-')) || uuid.starts_with("stratis-1-private")
}

/// A snapshot of all block devices and their uses.
#[derive(Debug)]
pub(super) struct Devices<'a> {
    root: &'a Root,
    blocks: Vec<Block>,
    /// Each mount, with the index of its device in `blocks`.
    mounts: Vec<(Mount, Option<usize>)>,
    /// Uses that are neither a mount nor a holder (swap, loop devices, ZFS pools), with the index of the device in
    /// `blocks`.
    other_uses: Vec<(usize, String)>,
}

impl<'a> Devices<'a> {
    /// Takes the snapshot. Fails if the mount table cannot be read.
    pub fn read(root: &'a Root) -> Result<Self, String> {
        let mountinfo =
            root.mountinfo().map_err(|error| format!("cannot read /proc/self/mountinfo: {error}"))?;
        let mut all = Self { root, blocks: blocks(root), mounts: Vec::new(), other_uses: Vec::new() };
        // Resolve only paths in /dev. Any other path may be on a hung network file system.
        let index = |all: &Self, file: &str| file.starts_with("/dev/").then(|| all.index_of(file)).flatten();
        for mount in mountinfo.lines().filter_map(Mount::parse) {
            let by_number = all.blocks.iter().position(|block| block.number == mount.device);
            let index = by_number.or_else(|| index(&all, &mount.source));
            all.mounts.push((mount, index));
        }
        let swaps = fs::read_to_string(root.path("/proc/swaps")).unwrap_or_default();
        let swaps = swaps.lines().filter_map(|line| line.split_whitespace().next());
        let swaps =
            swaps.filter_map(|file| Some((index(&all, &unescape(file))?, "it is swap space".to_owned())));
        let loops = all.blocks.iter().filter_map(|block| {
            Some((index(&all, block.backing_file.as_ref()?)?, format!("held by {}", block.name)))
        });
        all.other_uses = swaps.chain(loops).collect();
        Ok(all)
    }

    /// Adds the disks of imported ZFS pools, given as pairs of a pool and a path.
    pub fn with_pools(mut self, disks: &[(String, String)]) -> Self {
        // Resolve only paths in /dev. A pool may also use a file on a hung network file system.
        for (pool, path) in disks.iter().filter(|(_, path)| path.starts_with("/dev/")) {
            if let Some(index) = self.index_of(path) {
                self.other_uses.push((index, format!("it belongs to the imported pool {pool}")));
            }
        }
        self
    }

    /// Returns the partitions that the kernel has for a disk.
    pub fn partitions_of(&self, disk: &Block) -> Vec<&Block> {
        self.blocks.iter().filter(|block| block.disk.as_ref() == Some(&disk.name)).collect()
    }

    /// Returns all devices except the individual paths of multipath devices and the partitions of those
    /// paths.
    pub fn listed(&self) -> Vec<Device> {
        let listed = self.blocks.iter().filter(|block| self.multipath_above(block).is_none());
        let device = |block: &Block| Device {
            serial: block.serial.clone(),
            path: block.path.clone(),
            size: block.size,
            model: block.model.clone(),
            in_use: self.in_use(block),
            signature: None,
        };
        listed.map(device).collect()
    }

    /// Returns the mounted Lustre targets.
    pub fn targets(&self) -> Vec<MountedTarget> {
        let target = |(mount, index): &(Mount, Option<usize>)| {
            let mut target = mount.target()?;
            if let Some(block) = index.map(|index| &self.blocks[index]) {
                (target.device, target.serial) = (block.path.clone(), block.serial.clone());
            }
            Some(target)
        };
        self.mounts.iter().filter_map(target).collect()
    }

    /// Returns the device at `path`. Fails unless it has the expected `serial`.
    pub fn find(&self, DeviceName { serial, path }: &DeviceName) -> Result<&Block, String> {
        let found = self.index_of(path).map(|index| &self.blocks[index]);
        let mismatch = match found.map(|block| (block, &block.serial)) {
            Some((block, Some(own))) if own == serial => return Ok(block),
            Some((_, Some(own))) => format!("{path} has the serial {own}, not {serial}"),
            Some((_, None)) => format!("{path} has no serial, but the serial {serial} is expected"),
            None => format!("there is no block device {path}"),
        };
        let mut listed = self.blocks.iter().filter(|block| self.multipath_above(block).is_none());
        Err(match listed.find(|block| block.serial.as_ref() == Some(serial)) {
            Some(block) => {
                format!("{mismatch}; on this host, the device with the serial {serial} is {}", block.path)
            }
            None => mismatch,
        })
    }

    /// Describes how a device is in use, under any of its names. Returns `None` if it is unused.
    pub fn in_use(&self, block: &Block) -> Option<String> {
        let partitions = || {
            let mut disks = self.blocks.iter().filter_map(|other| self.named(other.disk.as_ref()?));
            disks.any(|disk| disk.is_same(block)).then(|| "it has partitions".to_owned())
        };
        let of_disk =
            || Some(format!("its disk is in use ({})", self.use_of(self.named(block.disk.as_ref()?)?)?));
        let path =
            || Some(format!("it belongs to the multipath device {}", self.multipath_above(block)?.path));
        let private = || block.is_private.then(|| "it is an internal volume of LVM or Stratis".to_owned());
        self.use_of(block).or_else(partitions).or_else(of_disk).or_else(path).or_else(private)
    }

    /// Returns whether the device is mounted on `point`, under any of its names.
    pub fn is_mounted_on(&self, block: &Block, point: &str) -> bool {
        let real = |point| self.root.path(point).canonicalize().ok();
        self.mounts_of(block).any(|mount| {
            Path::new(&mount.point) == Path::new(point) || real(point) == Some(self.root.path(&mount.point))
        })
    }

    /// Describes a use of the whole device, ignoring its multipath device and its partitions.
    fn use_of(&self, block: &Block) -> Option<String> {
        let mounted = self.mounts_of(block).next().map(|mount| format!("mounted on {}", mount.point));
        let other = || self.other_uses.iter().find(|(index, _)| self.blocks[*index].is_same(block));
        let held = || {
            let mut holders =
                self.blocks.iter().filter(|one| one.is_same(block)).flat_map(|one| &one.holders);
            holders.find_map(|name| match self.named(name) {
                Some(holder) if holder.is_multipath || holder.disk.is_some() => None,
                holder => Some(format!("held by {}", holder.map_or(name, |holder| &holder.path))),
            })
        };
        mounted.or_else(|| other().map(|(_, how)| how.clone())).or_else(held)
    }

    fn mounts_of(&self, block: &Block) -> impl Iterator<Item = &Mount> {
        let is_of = |index: usize| self.blocks[index].is_same(block);
        self.mounts.iter().filter(move |(_, index)| index.is_some_and(is_of)).map(|(mount, _)| mount)
    }

    /// Returns the multipath device of which this device, or this partition's disk, is a path.
    fn multipath_above(&self, block: &Block) -> Option<&Block> {
        let disk = block.disk.as_ref().and_then(|disk| self.named(disk)).unwrap_or(block);
        disk.holders.iter().filter_map(|name| self.named(name)).find(|holder| holder.is_multipath)
    }

    fn named(&self, name: &str) -> Option<&Block> {
        let index = self.blocks.binary_search_by(|block| block.name.as_str().cmp(name)).ok()?;
        Some(&self.blocks[index])
    }

    fn index_of(&self, path: &str) -> Option<usize> {
        let number = self.root.device_number(Path::new(path))?;
        self.blocks.iter().position(|block| block.number == number || block.node.as_ref() == Some(&number))
    }
}

/// Reads all block devices, sorted by name.
fn blocks(root: &Root) -> Vec<Block> {
    let mut links: HashMap<String, Vec<String>> = HashMap::new();
    for link in entries(&root.path(BY_ID)) {
        if let Some(number) = root.device_number(&Path::new(BY_ID).join(&link)) {
            links.entry(number).or_default().push(link);
        }
    }
    let sys = root.path("/sys/block");
    let partition = |directory: &Path, disk: &str, number: &str| {
        let serial = Block::read(root, &sys.join(disk), &links).and_then(|disk| disk.serial);
        let serial = serial.map(|serial| format!("{serial}-part{number}"));
        Some(Block { serial, disk: Some(disk.to_owned()), ..Block::read(root, directory, &links)? })
    };
    let mut blocks = Vec::new();
    for name in entries(&sys) {
        let directory = sys.join(&name);
        // kpartx creates the partitions of a mapped device. Their UUID is the parent's UUID with a prefix
        // such as `part1-`.
        let uuid = text(&directory, "dm/uuid").unwrap_or_default();
        let number = uuid.strip_prefix("part").and_then(|rest| rest.split_once('-'));
        blocks.extend(match (number, &entries(&directory.join("slaves"))[..]) {
            (Some((number, _)), [disk]) => partition(&directory, disk, number),
            _ => Block::read(root, &directory, &links),
        });
        for below in entries(&directory).iter().filter(|below| below.starts_with(&name)) {
            let below = directory.join(below);
            blocks.extend(text(&below, "partition").and_then(|number| partition(&below, &name, &number)));
        }
    }
    blocks.sort_by(|a, b| a.name.cmp(&b.name));
    blocks
}
