//! What the hosts of a site have in memory, in `SITE/state.json`. Who reads or changes that, or a disk, holds `SITE/lock`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use crate::disk::Disk;

pub const STATE: &str = "state.json";
/// Below the root of a host that does not have [`DEFAULT_VERSION`].
pub const VERSION_FILE: &str = "sys/fs/lustre/version";
const DEFAULT_VERSION: &str = "2.17.57";

/// A site, locked.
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
    /// Serials of its disks, by their names below `/dev`.
    pub devices: BTreeMap<String, String>,
    pub mounts: Vec<Mount>,
    /// Parameters that were set since their device came up.
    pub values: BTreeMap<String, String>,
}

/// A mounted target or client.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Mount {
    pub source: String,
    pub point: String,
    pub options: String,
    /// Of its disk; a client has none.
    pub serial: Option<String>,
    /// The MDT or OST that it serves.
    pub target: Option<String>,
    /// Whether it runs an MGS.
    pub is_mgs: bool,
    pub fsname: String,
    /// Where it looks for its MGS.
    pub mgs_nodes: Vec<String>,
    /// The serial of the disk of that.
    pub mgs: String,
    /// Tells it from all others of the site.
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

    /// Stores the state, and shows the mounts of a host in its `/proc/self/mountinfo`.
    pub fn save(&self, host: &str) -> io::Result<()> {
        replace(&self.directory.join(STATE), &serde_json::to_string(&self.hosts)?)?;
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

    /// The version of Lustre on a host.
    pub fn version(&self, host: &str) -> String {
        let stored = fs::read_to_string(self.root(host).join(VERSION_FILE));
        stored.map_or_else(|_| DEFAULT_VERSION.to_owned(), |version| version.trim().to_owned())
    }

    /// The same as major, minor and patch number.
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

    /// Those of all hosts.
    pub fn all_mounts(&self) -> impl Iterator<Item = (&str, &Mount)> {
        let hosts = self.hosts.iter();
        hosts.flat_map(|(host, machine)| machine.mounts.iter().map(move |mount| (host.as_str(), mount)))
    }

    /// The hosts that have a disk mounted.
    pub fn users(&self, serial: &str) -> Vec<&str> {
        let mounts = self.all_mounts().filter(|(_, mount)| mount.serial.as_deref() == Some(serial));
        mounts.map(|(host, _)| host).collect()
    }

    /// Whether one of these NIDs is a host's.
    pub fn answers(&self, host: &str, nodes: &[String]) -> bool {
        let mut nids = nodes.iter().flat_map(|node| node.split(','));
        nids.any(|nid| self.nids(host).iter().any(|own| own == nid))
    }

    /// The serial of the disk of the MGS that answers at one of these NIDs.
    pub fn find_mgs(&self, nodes: &[String]) -> Option<String> {
        let found = self.all_mounts().find(|(host, mount)| mount.is_mgs && self.answers(host, nodes));
        found.map(|(_, mount)| mount.mgs.clone())
    }

    /// The mount of a target, if it answers at one of these NIDs.
    pub fn find_target(&self, name: &str, nodes: &[String]) -> Option<(&str, &Mount)> {
        self.all_mounts()
            .find(|(host, mount)| mount.target.as_deref() == Some(name) && self.answers(host, nodes))
    }

    pub fn disk_path(&self, serial: &str) -> PathBuf {
        self.directory.join("disks").join(serial)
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

    /// In KiB.
    pub fn size(&self, serial: &str) -> io::Result<u64> {
        Ok(fs::metadata(self.disk_path(serial))?.len() / 1024)
    }
}

impl Mount {
    /// What the names of a client's devices end with.
    pub fn instance(&self) -> String {
        format!("ffff8881{:08x}", self.number << 11)
    }

    /// What servers know a client by.
    pub fn uuid(&self) -> String {
        format!("{:08x}-8292-433e-b05e-5b08419ff6f6", self.number)
    }
}

/// Writes a file at once, for those who read it without the lock.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let new = path.with_extension("new");
    fs::write(&new, text)?;
    fs::rename(new, path)
}
