//! The content of a mock disk, stored as one JSON line at the start of a sparse file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::mgs::Mgs;
use crate::nids::split_nodes;

// `LDD_F_*` in `include/uapi/linux/lustre/lustre_disk.h`.
pub const MDT: u32 = 0x1;
pub const OST: u32 = 0x2;
pub const MGS: u32 = 0x4;
pub const NEED_INDEX: u32 = 0x10;
pub const VIRGIN: u32 = 0x20;
pub const UPDATE: u32 = 0x40;
pub const WRITECONF: u32 = 0x100;
pub const NO_PRIMNODE: u32 = 0x1000;

/// The maximum length of the JSON line.
const MAX_JSON_BYTES: u64 = 1 << 20;

/// The content of a disk. The default value is a blank disk.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Disk {
    /// The signature type as `blkid` reports it.
    pub kind: Option<String>,
    pub label: String,
    pub mountdata: Option<Mountdata>,
    /// The configuration logs, on the disk of an MGS.
    pub mgs: Mgs,
    /// The serial of the disk of the MGS with which this target last registered. That MGS's logs serve as the
    /// target's local copy of the logs.
    pub registered_with: Option<String>,
    /// The files that have an object on this target, as paths within their file system.
    pub objects: BTreeSet<String>,
    /// The properties of a ZFS dataset, except those of Lustre.
    pub properties: BTreeMap<String, String>,
}

/// The target's configuration, which Lustre stores in `CONFIGS/mountdata`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mountdata {
    pub flags: u32,
    pub fsname: String,
    pub index: Option<u16>,
    pub mount_options: String,
    pub parameters: Vec<(String, String)>,
    pub comment: String,
}

impl Disk {
    /// Reads a disk. Content that cannot be parsed is treated as a blank disk.
    pub fn read(path: &Path) -> io::Result<Self> {
        let mut reader = BufReader::new(File::open(path)?.take(MAX_JSON_BYTES));
        let mut line = Vec::new();
        if reader.fill_buf()?.starts_with(b"{") {
            reader.read_until(b'\n', &mut line)?;
        }
        Ok(serde_json::from_slice(&line).unwrap_or_default())
    }

    pub fn write(&self, path: &Path) -> io::Result<()> {
        let line = serde_json::to_string(self)? + "\n";
        if line.len() as u64 > MAX_JSON_BYTES {
            return Err(io::ErrorKind::StorageFull.into());
        }
        OpenOptions::new().write(true).open(path)?.write_all(line.as_bytes())
    }

    /// Returns the mountdata as Lustre's programs see it. They take the `VIRGIN` and `WRITECONF` flags from
    /// the label alone (`parse_ldd` in `lustre/utils/mount_lustre.c`).
    pub fn target(&self) -> Option<Mountdata> {
        let mut data = self.mountdata.clone()?;
        data.flags &= !(VIRGIN | WRITECONF);
        data.flags |= match self.label.chars().rev().nth(7) {
            Some(':') => VIRGIN,
            Some('=') => WRITECONF,
            _ => 0,
        };
        Some(data)
    }
}

impl Mountdata {
    pub fn has(&self, flags: u32) -> bool {
        self.flags & flags != 0
    }

    /// Returns the target's name, such as `fs-OST0005` or `MGS`.
    pub fn name(&self) -> String {
        self.name_with('-')
    }

    /// Returns the disk label, like `server_make_name` in `include/uapi/linux/lustre/lustre_disk.h`.
    pub fn label(&self) -> String {
        let marks = [(WRITECONF, '='), (VIRGIN, ':')];
        self.name_with(marks.iter().find(|(flag, _)| self.has(*flag)).map_or('-', |(_, mark)| *mark))
    }

    fn name_with(&self, mark: char) -> String {
        if !self.has(MDT | OST) {
            return "MGS".to_owned();
        }
        let kind = if self.has(MDT) { "MDT" } else { "OST" };
        format!("{}{mark}{kind}{:04x}", self.fsname, self.index.unwrap_or(u16::MAX))
    }

    /// Returns the hosts in the parameter `mgsnode` or `failover.node`, each as a comma-separated list of
    /// NIDs.
    pub fn nodes(&self, key: &str) -> Vec<String> {
        let values = self.parameters.iter().filter(|(name, _)| name == key);
        values.flat_map(|(_, value)| split_nodes(value)).map(str::to_owned).collect()
    }
}
