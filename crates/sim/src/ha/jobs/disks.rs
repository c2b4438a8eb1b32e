//! Disks as they truly are, and the MGS that keeps its logs on one of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use coordinatool_ha_model::file_system::device::{Device, MountedTarget, Signature, Survey};
use coordinatool_ha_model::file_system::format::{Content, INDEX_IN_USE, MGS};
use coordinatool_ha_model::jobs::task::Printed;

use super::story::{NEIGHBOUR, SYSTEM};
use crate::ha::machines::Thing;
use crate::ha::world::World;

/// The exit codes of `mount.lustre` are errors' numbers.
const ENOENT: i32 = 2;
pub(super) const EIO: i32 = 5;
const ENODEV: i32 = 19;
pub(super) const EADDRINUSE: i32 = INDEX_IN_USE as i32;

/// A disk.
#[derive(Debug, Clone, Default)]
pub(super) struct Disk {
    pub(super) serial: String,
    /// All paths that lead to it.
    pub(super) paths: Vec<Thing>,
    pub(super) seen_by: BTreeSet<usize>,
    /// A host that sees a blank disk of its own in its place.
    pub(super) twin_on: Option<usize>,
    /// Of its file system: `fs:OST0001` when it is new, `fs=OST0001` after a writeconf, else `fs-OST0001`.
    pub(super) label: Option<String>,
    /// The arguments with which `mkfs.lustre` has come to its end.
    pub(super) mountdata: Option<Vec<String>>,
    /// It was mounted, so users may have written to it.
    pub(super) has_data: bool,
    /// It is a target of the file system that was mounted: high availability may start it.
    pub(super) is_made: bool,
    /// A host that uses it without a file system, until it goes down.
    pub(super) held_by: Option<usize>,
    /// The targets that the MGS on it knows, each with the serial of its disk.
    pub(super) registered: BTreeMap<String, String>,
}

impl Disk {
    /// Its label once it is registered.
    pub(super) fn name(&self) -> Option<String> {
        self.label.as_ref().map(|label| label.replace([':', '='], "-"))
    }

    fn is_mgs(&self) -> bool {
        self.mountdata.iter().flatten().any(|argument| argument == "--mgs")
    }

    fn signature(&self) -> Option<Signature> {
        self.label.clone().map(|label| Signature { kind: "ext4".to_owned(), label })
    }
}

impl World {
    /// The disk behind a path.
    pub(in crate::ha) fn disk_at(&self, path: &str) -> Option<usize> {
        self.jobs.disks.iter().position(|disk| disk.paths.iter().any(|own| own == path))
    }

    /// Under which path a disk is mounted on a host.
    pub(super) fn mounted_as(&self, host: usize, disk: usize) -> Option<&Thing> {
        self.jobs.disks[disk].paths.iter().find(|path| self.hosts[host].active.contains_key(*path))
    }

    /// Whether a host that works has a disk mounted.
    pub(super) fn is_served(&self, disk: usize) -> bool {
        (0..self.hosts.len()).any(|host| self.hosts[host].answers() && self.mounted_as(host, disk).is_some())
    }

    /// How a host uses a disk.
    pub(super) fn use_of(&self, host: usize, disk: usize) -> Option<String> {
        let is_held = self.jobs.disks[disk].held_by == Some(host);
        let mounted = self.mounted_as(host, disk).map(|path| format!("{path} is mounted"));
        mounted.or_else(|| is_held.then(|| "held by dm-3".to_owned()))
    }

    /// What a host finds at `path`.
    pub(super) fn content(&self, host: usize, disk: usize, path: &str) -> Content {
        let found = &self.jobs.disks[disk];
        if found.twin_on == Some(host) {
            return Content::default();
        }
        Content {
            signature: found.signature(),
            has_unknown_data: found.label.is_none() && found.has_data,
            has_mountdata: found.mountdata.is_some(),
            in_use: self.use_of(host, disk),
            is_mounted: self.hosts[host].active.contains_key(path),
        }
    }

    pub(super) fn survey(&self, host: usize, signatures: bool) -> Survey {
        // Where addresses change, its administrator has given it the new one already.
        let nids = self.jobs.story.last.iter().filter_map(|system| system.nids.get(&self.hosts[host].id));
        let mut survey = Survey { nids: nids.flatten().cloned().collect(), ..Survey::default() };
        let seen = self.jobs.disks.iter().enumerate().filter(|(_, disk)| disk.seen_by.contains(&host));
        for (number, disk) in seen {
            survey.devices.push(Device {
                serial: Some(disk.serial.clone()),
                path: disk.paths[0].clone(),
                in_use: self.use_of(host, number),
                signature: disk.signature().filter(|_| signatures),
                ..Device::default()
            });
            survey.targets.extend(self.mounted_as(host, number).map(|path| MountedTarget {
                label: disk.name().unwrap_or_default(),
                is_mgs: disk.is_mgs(),
                device: path.clone(),
                serial: Some(disk.serial.clone()),
                ..MountedTarget::default()
            }));
        }
        survey
    }

    /// The disk of the MGS, mounted or not.
    pub(super) fn mgt(&self) -> Option<usize> {
        self.jobs.disks.iter().position(Disk::is_mgs)
    }

    /// A target that is being mounted reports to the MGS (`mgs_target_reg` in `lustre/mgs/mgs_handler.c`, `mgs_set_index` in
    /// `lustre/mgs/mgs_llog.c`). What it says of itself is in its label (`parse_ldd` in `lustre/utils/mount_lustre.c`).
    pub(super) fn register(&mut self, disk: usize, writeconf: bool) -> Result<(), i32> {
        let Disk { serial, label: Some(label), mountdata: Some(_), .. } = &self.jobs.disks[disk] else {
            return Err(ENODEV);
        };
        let is_new = label.contains(':');
        let writeconf = writeconf || label.contains('=');
        let serial = serial.clone();
        let name = self.jobs.disks[disk].name().unwrap_or_default();
        if name == MGS {
            return Ok(());
        }
        let Some(mgt) = self.mgt().filter(|mgt| *mgt == disk || self.is_served(*mgt)) else {
            // It has a copy of its log.
            return if is_new || writeconf { Err(EIO) } else { Ok(()) };
        };
        match (self.jobs.disks[mgt].registered.contains_key(&name), is_new) {
            _ if writeconf && name.ends_with("MDT0000") => {
                let erased = std::mem::take(&mut self.jobs.disks[mgt].registered);
                self.judge_erasure(erased.into_values().filter(|other| *other != serial));
            }
            _ if writeconf => {}
            (true, true) => return Err(EADDRINUSE),
            (true, false) => return Ok(()),
            (false, true) => {}
            (false, false) => return Err(ENOENT),
        }
        self.jobs.disks[mgt].registered.insert(name.clone(), serial.clone());
        self.judge_registration(name, serial);
        Ok(())
    }

    /// The last thing that `mount.lustre` does.
    pub(super) fn relabel(&mut self, disk: usize) {
        self.jobs.disks[disk].label = self.jobs.disks[disk].name();
    }

    /// A resource agent mounts something. Whether that works.
    pub(in crate::ha) fn can_mount(&mut self, host: usize, path: &str) -> bool {
        let Some(disk) = self.disk_at(path) else { return true };
        if self.hosts[host].active.contains_key(path) {
            return true;
        }
        let works = self.use_of(host, disk).is_none() && self.register(disk, false).is_ok();
        if works {
            self.relabel(disk);
        }
        works
    }

    /// `lctl`, as far as jobs call it.
    pub(super) fn lctl(&self, host: usize, arguments: &[String]) -> Printed {
        let failed = |code, errors: &str| Printed { code, output: String::new(), errors: errors.to_owned() };
        if arguments == ["list_nids"] {
            return Printed {
                code: 0,
                output: self.survey(host, false).nids.join("\n"),
                errors: String::new(),
            };
        }
        let Some(mgt) = self.mgt().filter(|mgt| self.mounted_as(host, *mgt).is_some()) else {
            return failed(ENODEV, "No device found for name MGS: Invalid argument");
        };
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let registered = &self.jobs.disks[mgt].registered;
        let log = match arguments[..] {
            ["--device", "MGS", "llog_print", log] => log,
            ["--device", "MGS", "llog_catlist"] => {
                let output = registered.keys().map(|name| format!("config_log: {name}\n")).collect();
                return Printed { code: 0, output, errors: String::new() };
            }
            _ => return failed(1, "this call is not simulated"),
        };
        if registered.is_empty() || log.strip_suffix("-client") != Some(SYSTEM) {
            return failed(ENOENT, "OBD_IOC_LLOG_PRINT failed: No such file or directory");
        }
        let mut output = String::new();
        for (number, (name, serial)) in registered.iter().enumerate() {
            let disk =
                self.jobs.disks.iter().find(|disk| disk.serial == serial.trim_start_matches(NEIGHBOUR));
            let arguments = disk.into_iter().flat_map(|disk| disk.mountdata.iter().flatten());
            let mut nodes = arguments.filter_map(|one| one.strip_prefix("--servicenode="));
            let node = nodes.next().unwrap_or("10.9.9.9@tcp");
            let (client, all, role) =
                if name.contains("-MDT") { ("mdc", "clilmv", "mdt") } else { ("osc", "clilov", "ost") };
            let at = 20 * number + 14;
            let index = u16::from_str_radix(&name[name.len() - 4..], 16).unwrap_or(0);
            let device = format!("{name}-{client}");
            let all = format!("{SYSTEM}-{all}");
            let mut records = vec![
                format!("add_uuid, nid: {node}(0x20000c0a84d01), node: {node}"),
                format!("attach, device: {device}, type: {client}, UUID: {all}_UUID"),
                format!("setup, device: {device}, UUID: {name}_UUID, node: {node}"),
            ];
            for partner in nodes {
                records.push(format!("add_uuid, nid: {partner}(0x20000c0a84d02), node: {partner}"));
                records.push(format!("add_conn, device: {device}, node: {partner}"));
            }
            records.push(format!("add_{client}, device: {all}, {role}: {name}_UUID, index: {index}, gen: 1"));
            for (at, record) in (at..).zip(records) {
                let _ = writeln!(output, "- {{ index: {at}, event: {record} }}");
            }
        }
        Printed { code: 0, output, errors: String::new() }
    }
}
