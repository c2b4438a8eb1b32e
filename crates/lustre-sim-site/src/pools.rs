//! ZFS pools, their datasets, and the partitions that ZFS makes on a whole disk. Paths in comments refer to OpenZFS
//! 2.1.
//!
//! Partitions and datasets are files like disks. Their "serials" are `SERIAL-part1` and `POOL+DATASET`. A site can
//! have only one pool of each name.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::control::link;
use crate::disk::Disk;
use crate::site::Site;

/// The signature of a partition with ZFS labels.
pub const MEMBER: &str = "zfs_member";
/// The numbers and GPT types of the partitions of a whole disk (`zpool_label_disk`).
pub const PARTITIONS: [(u32, &str); 2] =
    [(1, "6a898cc3-1dd2-11b2-99a6-080020736631"), (9, "6a945a3b-1dd2-11b2-99a6-080020736631")];
/// The file that contains a host's hostid. The path is relative to the host's root.
pub const HOSTID_FILE: &str = "proc/sys/kernel/spl/hostid";

const PARTITION_BYTES: u64 = 8 << 20;
const DATASET_BYTES: u64 = 1 << 30;

/// A committed pool: one whose creation has completed.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Pool {
    pub disks: Vec<PoolDisk>,
    pub properties: BTreeMap<String, String>,
    /// The host that imported the pool last, or `None` if that host has exported the pool since.
    pub owner: Option<String>,
}

/// A disk of a pool.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct PoolDisk {
    pub serial: String,
    /// `data`, or a keyword such as `log` or `spare`.
    pub class: String,
}

impl PoolDisk {
    /// Returns whether the pool needs this disk. A pool can be imported without its cache and spare disks.
    pub fn is_needed(&self) -> bool {
        !matches!(self.class.as_str(), "cache" | "spare")
    }
}

/// Returns the serial of a partition.
pub fn partition(disk: &str, number: u32) -> String {
    format!("{disk}-part{number}")
}

/// Returns the serial of a dataset.
pub fn dataset_serial(name: &str) -> String {
    name.replace('/', "+")
}

pub fn is_dataset(serial: &str) -> bool {
    serial.contains('+')
}

impl Site {
    fn pool_path(&self, name: &str) -> PathBuf {
        self.directory.join("pools").join(name)
    }

    pub fn pool(&self, name: &str) -> io::Result<Option<Pool>> {
        match fs::read(self.pool_path(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            bytes => Ok(Some(serde_json::from_slice(&bytes?)?)),
        }
    }

    pub fn save_pool(&self, name: &str, pool: &Pool) -> io::Result<()> {
        fs::write(self.pool_path(name), serde_json::to_vec(pool)?)
    }

    /// Returns the name of the pool whose labels are on a disk. Ignores a pool whose creation never
    /// completed.
    pub fn pool_on(&self, serial: &str) -> io::Result<Option<String>> {
        if self.disk(serial)?.kind.as_deref() != Some("gpt")
            || !self.disk_path(&partition(serial, 1)).exists()
        {
            return Ok(None);
        }

        let name = self.disk(&partition(serial, 1))?.label;
        let pool = if name.is_empty() { None } else { self.pool(&name)? };
        let is_member = pool.is_some_and(|pool| pool.disks.iter().any(|disk| disk.serial == serial));
        Ok(is_member.then_some(name))
    }

    /// Returns the hosts that have imported a pool.
    pub fn importers(&self, pool: &str) -> Vec<&str> {
        let hosts = self.hosts.iter().filter(|(_, machine)| machine.pools.contains_key(pool));
        hosts.map(|(host, _)| host.as_str()).collect()
    }

    /// Returns whether a host has imported the pool of `name`, which is a pool or a dataset.
    pub fn has_imported(&self, host: &str, name: &str) -> bool {
        self.importers(name.split('/').next().unwrap_or_default()).contains(&host)
    }

    /// Returns the hosts that have imported a pool with this disk.
    pub fn importers_of_disk(&self, serial: &str) -> io::Result<Vec<&str>> {
        let mut hosts = Vec::new();
        for (host, machine) in &self.hosts {
            for name in machine.pools.keys() {
                if self.pool(name)?.is_some_and(|pool| pool.disks.iter().any(|disk| disk.serial == serial)) {
                    hosts.push(host.as_str());
                }
            }
        }
        Ok(hosts)
    }

    pub fn hostid(&self, host: &str) -> u32 {
        let text = fs::read_to_string(self.root(host).join(HOSTID_FILE)).unwrap_or_default();
        u32::from_str_radix(text.trim(), 16).unwrap_or(0)
    }

    /// Returns the names of the datasets of a pool, except its root dataset.
    pub fn datasets(&self, pool: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(self.directory.join("datasets"))? {
            names.push(entry?.file_name().to_string_lossy().replace('+', "/"));
        }
        names.retain(|name| name.starts_with(&format!("{pool}/")));
        names.sort();
        Ok(names)
    }

    pub fn create_dataset(&self, name: &str, properties: BTreeMap<String, String>) -> io::Result<()> {
        let path = self.disk_path(&dataset_serial(name));
        File::create(&path)?.set_len(DATASET_BYTES)?;
        Disk { kind: Some("zfs".to_owned()), properties, ..Disk::default() }.write(&path)
    }

    /// Writes the partition table of ZFS, with empty partitions.
    pub fn write_partitions(&self, serial: &str) -> io::Result<()> {
        for (number, _) in PARTITIONS {
            File::create(self.disk_path(&partition(serial, number)))?.set_len(PARTITION_BYTES)?;
        }
        Disk { kind: Some("gpt".to_owned()), ..Disk::default() }.write(&self.disk_path(serial))
    }

    /// Updates the partitions that a host's kernel has for a disk. Other hosts keep their old view.
    pub fn read_partitions(&mut self, host: &str, serial: &str) -> io::Result<()> {
        if serial.contains("-part") {
            return Ok(());
        }

        let root = self.root(host);
        let has_table = self.disk(serial)?.kind.as_deref() == Some("gpt");
        let Some(disk) = self.device_name(host, serial) else { return Ok(()) };
        let disk_number = fs::read_to_string(root.join("sys/block").join(&disk).join("dev"))?;
        let minor: u32 = disk_number.trim().trim_start_matches("8:").parse().unwrap_or(0);

        for (number, _) in PARTITIONS {
            let part = partition(serial, number);
            let name = format!("{disk}{number}");
            let block = root.join("sys/block").join(&disk).join(&name);
            let links = [root.join("dev").join(&name), root.join(format!("dev/disk/by-id/wwn-0x{part}"))];

            if has_table && self.disk_path(&part).exists() {
                fs::create_dir_all(block.join("holders"))?;
                fs::write(block.join("partition"), format!("{number}\n"))?;
                fs::write(block.join("size"), format!("{}\n", PARTITION_BYTES / 512))?;
                fs::write(block.join("dev"), format!("8:{}\n", minor + number))?;
                link(&Path::new("../../../partitions").join(&part), &links[0])?;
                link(&Path::new("../..").join(&name), &links[1])?;
                self.machine(host).devices.insert(name, part);
            } else if self.machine(host).devices.remove(&name).is_some() {
                fs::remove_dir_all(block)?;
                links.iter().try_for_each(fs::remove_file)?;
            }
        }
        self.save(host)
    }

    /// Returns the name in `/dev` that a disk or partition has on a host.
    pub fn device_name(&self, host: &str, serial: &str) -> Option<String> {
        let mut devices = self.hosts.get(host)?.devices.iter();
        devices.find(|(_, own)| *own == serial).map(|(name, _)| name.clone())
    }

    /// Updates the host's `/proc/spl/kstat/zfs`, so that it has one directory for each imported pool.
    pub fn write_pool_statistics(&self, host: &str) -> io::Result<()> {
        let directory = self.root(host).join("proc/spl/kstat/zfs");
        fs::create_dir_all(&directory)?;
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            if !self.has_imported(host, &entry.file_name().to_string_lossy()) {
                fs::remove_dir(entry.path())?;
            }
        }

        let mut pools = self.hosts.get(host).into_iter().flat_map(|machine| machine.pools.keys());
        pools.try_for_each(|pool| fs::create_dir_all(directory.join(pool)))
    }
}
