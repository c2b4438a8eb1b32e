//! The state that real hosts would keep in memory. The mock site stores it in `SITE/state.json`. A program
//! must hold `SITE/lock` to read or change this state or a disk.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use crate::disk::Disk;
use crate::pools::is_dataset;

pub const STATE: &str = "state.json";
/// The file, relative to a host's root, that overrides [`DEFAULT_VERSION`].
pub const VERSION_FILE: &str = "sys/fs/lustre/version";
const DEFAULT_VERSION: &str = "2.15.8";

/// A site whose lock this process holds.
#[derive(Debug)]
pub struct Site {
    pub directory: PathBuf,
    pub hosts: BTreeMap<String, Machine>,
    _lock: File,
}

/// A server or client.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Machine {
    pub nids: Vec<String>,
    /// Maps device names in `/dev` to disk serials.
    pub devices: BTreeMap<String, String>,
    pub mounts: Vec<Mount>,
    /// The values of the parameters that were set after the start of their Lustre device.
    pub values: BTreeMap<String, String>,
    /// The imported ZFS pools, each with its property `cachefile`.
    pub pools: BTreeMap<String, String>,
}

/// A mounted target or client.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Mount {
    pub source: String,
    pub point: String,
    pub options: String,
    /// The serial of the mounted disk, or `None` for a client.
    pub serial: Option<String>,
    /// The name of the MDT or OST that this mount serves.
    pub target: Option<String>,
    /// Whether this mount runs an MGS.
    pub is_mgs: bool,
    pub fsname: String,
    /// The hosts on which this mount tries to reach its MGS.
    pub mgs_nodes: Vec<String>,
    /// The serial of the MGS's disk.
    pub mgs: String,
    /// A number that is unique among the site's mounts.
    pub number: usize,
}

impl Site {
    pub fn open(directory: &Path) -> io::Result<Self> {
        let lock = File::create(directory.join("lock"))?;
        flock(&lock, FlockOperation::LockExclusive)?;
        let hosts = match fs::read(directory.join(STATE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            state => serde_json::from_slice(&state?)?,
        };
        Ok(Self { directory: directory.to_owned(), hosts, _lock: lock })
    }

    /// Saves the state and writes the host's mounts to its `/proc/self/mountinfo`.
    pub fn save(&self, host: &str) -> io::Result<()> {
        replace(&self.directory.join(STATE), &serde_json::to_string(&self.hosts)?)?;
        self.write_pool_statistics(host)?;
        let mut lines = String::from("1 0 254:0 / / rw,relatime - ext4 /dev/root rw\n");
        for Mount { number, point, source, options, serial, .. } in self.mounts(host) {
            let id = number + 100;
            let point = point.replace('\\', "\\134").replace(' ', "\\040");
            let mode = if serial.is_some() { "ro" } else { "rw" };
            lines += &format!("{id} 1 0:{id} / {point} {mode} - lustre {source} {mode},{options}\n");
        }
        replace(&self.root(host).join("proc/self/mountinfo"), &lines)
    }

    pub fn root(&self, host: &str) -> PathBuf {
        self.directory.join("hosts").join(host)
    }

    /// Returns a host's Lustre version.
    pub fn version(&self, host: &str) -> String {
        let stored = fs::read_to_string(self.root(host).join(VERSION_FILE));
        stored.map_or_else(|_| DEFAULT_VERSION.to_owned(), |version| version.trim().to_owned())
    }

    /// Returns a host's Lustre version as major, minor and patch numbers.
    pub fn version_numbers(&self, host: &str) -> [u32; 3] {
        let version = self.version(host);
        let mut numbers = version.split('.').map(|number| number.parse().unwrap_or_default());
        [(); 3].map(|()| numbers.next().unwrap_or_default())
    }

    pub fn machine(&mut self, host: &str) -> &mut Machine {
        self.hosts.entry(host.to_owned()).or_default()
    }

    pub fn nids(&self, host: &str) -> &[String] {
        self.hosts.get(host).map_or(&[], |machine| &machine.nids)
    }

    pub fn mounts(&self, host: &str) -> &[Mount] {
        self.hosts.get(host).map_or(&[], |machine| &machine.mounts)
    }

    /// Returns the mounts of all hosts, each with its host's name.
    pub fn all_mounts(&self) -> impl Iterator<Item = (&str, &Mount)> {
        let hosts = self.hosts.iter();
        hosts.flat_map(|(host, machine)| machine.mounts.iter().map(move |mount| (host.as_str(), mount)))
    }

    /// Returns the hosts on which a disk is mounted.
    pub fn mounting_hosts(&self, serial: &str) -> Vec<&str> {
        let mounts = self.all_mounts().filter(|(_, mount)| mount.serial.as_deref() == Some(serial));
        mounts.map(|(host, _)| host).collect()
    }

    /// Returns whether `host` has one of the NIDs in `nodes`.
    pub fn has_any_nid(&self, host: &str, nodes: &[String]) -> bool {
        let mut nids = nodes.iter().flat_map(|node| node.split(','));
        nids.any(|nid| self.nids(host).iter().any(|own| own == nid))
    }

    /// Returns the disk serial of the MGS that runs at one of the NIDs in `nodes`.
    pub fn find_mgs(&self, nodes: &[String]) -> Option<String> {
        let found = self.all_mounts().find(|(host, mount)| mount.is_mgs && self.has_any_nid(host, nodes));
        found.map(|(_, mount)| mount.mgs.clone())
    }

    /// Returns the host and mount of a target, if it runs at one of the NIDs in `nodes`.
    pub fn find_target(&self, name: &str, nodes: &[String]) -> Option<(&str, &Mount)> {
        self.all_mounts()
            .find(|(host, mount)| mount.target.as_deref() == Some(name) && self.has_any_nid(host, nodes))
    }

    /// Returns the file of a disk, a partition or a dataset.
    pub fn disk_path(&self, serial: &str) -> PathBuf {
        let directory = if is_dataset(serial) {
            "datasets"
        } else if serial.contains("-part") {
            "partitions"
        } else {
            "disks"
        };
        self.directory.join(directory).join(serial)
    }

    pub fn disk(&self, serial: &str) -> io::Result<Disk> {
        Disk::read(&self.disk_path(serial))
    }

    pub fn change_disk<T>(&self, serial: &str, change: impl FnOnce(&mut Disk) -> T) -> io::Result<T> {
        let mut disk = self.disk(serial)?;
        let changed = change(&mut disk);
        disk.write(&self.disk_path(serial))?;
        Ok(changed)
    }

    /// Returns a disk's size in KiB.
    pub fn size(&self, serial: &str) -> io::Result<u64> {
        Ok(fs::metadata(self.disk_path(serial))?.len() / 1024)
    }
}

impl Mount {
    /// Returns the suffix of a client's device names.
    pub fn instance(&self) -> String {
        format!("ffff8881{:08x}", self.number << 11)
    }

    /// Returns the UUID that identifies a client to the servers.
    pub fn uuid(&self) -> String {
        format!("{:08x}-8292-433e-b05e-5b08419ff6f6", self.number)
    }
}

/// Replaces a file atomically, because some readers do not hold the lock.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_extension("new");
    fs::write(&new, text)?;
    fs::rename(new, path)
}
