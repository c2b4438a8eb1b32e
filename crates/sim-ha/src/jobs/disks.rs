//! The ground truth of the simulated disks, and a model of the MGS that stores its logs on one of them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use coordinatool_ha_api::file_system::device::{Device, MountedTarget, Signature, Survey};
use coordinatool_ha_model::file_system::format::{Content, INDEX_IN_USE, MGS};
use coordinatool_ha_model::jobs::task::Printed;

use super::plan::{FS_NAME, SAME_NIDS_PREFIX};
use super::pools::ZfsRole;
use crate::machines::Volume;
use crate::world::World;

/// `mount.lustre` exits with errno values.
const ENOENT: i32 = 2;
pub(super) const EIO: i32 = 5;
const ENODEV: i32 = 19;
pub(super) const EADDRINUSE: i32 = INDEX_IN_USE as i32;

#[derive(Debug, Clone, Default)]
pub(super) struct Disk {
    pub(super) serial: String,
    /// All device paths of the disk.
    pub(super) paths: Vec<Volume>,
    pub(super) seen_by: BTreeSet<usize>,
    /// A host that sees its own blank local disk in place of this one.
    pub(super) twin_on: Option<usize>,
    /// The file system label: `fs:OST0001` when new, `fs=OST0001` after a writeconf, otherwise `fs-OST0001`.
    pub(super) label: Option<String>,
    /// The arguments of the `mkfs.lustre` run that completed on this disk.
    pub(super) mountdata: Option<Vec<String>>,
    /// The disk has been mounted, so it may hold user data.
    pub(super) has_data: bool,
    /// The disk is a target of the file system and has been mounted, so the HA manager may start it.
    pub(super) in_service: bool,
    /// A host that holds the raw device open until that host goes down.
    pub(super) held_by: Option<usize>,
    /// The targets registered with the MGS on this disk, each with the serial of its disk.
    pub(super) registered: BTreeMap<String, String>,
    pub(super) zfs: ZfsRole,
}

impl Disk {
    /// Returns the label that the disk has after registration.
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
    /// Returns the index of the disk at a device path.
    pub(crate) fn disk_at(&self, path: &str) -> Option<usize> {
        self.jobs.disks.iter().position(|disk| disk.paths.iter().any(|own| own == path))
    }

    /// Returns the path under which a host has mounted a disk.
    pub(super) fn mounted_as(&self, host: usize, disk: usize) -> Option<&Volume> {
        self.jobs.disks[disk].paths.iter().find(|path| self.hosts[host].active.contains_key(*path))
    }

    /// Returns whether a responsive host has the disk mounted.
    pub(super) fn is_served(&self, disk: usize) -> bool {
        (0..self.hosts.len())
            .any(|host| self.hosts[host].is_responsive() && self.mounted_as(host, disk).is_some())
    }

    /// Describes how a host uses a disk, or returns `None` if it does not.
    pub(super) fn use_of(&self, host: usize, disk: usize) -> Option<String> {
        let is_held = self.jobs.disks[disk].held_by == Some(host);
        let mounted = self.mounted_as(host, disk).map(|path| format!("{path} is mounted"));
        mounted.or_else(|| is_held.then(|| "held by dm-3".to_owned()))
    }

    /// Returns the device contents as a host sees them at `path`.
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
        // In runs that change NIDs, the host is already configured with its new NID.
        let nids = self.jobs.plan.last.iter().filter_map(|system| system.nids.get(&self.hosts[host].id));
        let mut survey = Survey { nids: nids.flatten().cloned().collect(), ..Survey::default() };
        let seen = self.jobs.disks.iter().enumerate().filter(|(_, disk)| disk.seen_by.contains(&host));
        for (number, disk) in seen {
            let mut device = Device {
                serial: Some(disk.serial.clone()),
                path: disk.paths[0].clone(),
                in_use: self.use_of(host, number),
                signature: disk.signature().filter(|_| signatures),
                ..Device::default()
            };
            let partition = self.survey_partitions(host, number, &mut device);
            survey.devices.extend([device].into_iter().chain(partition));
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

    /// Returns the disk of the MGS, whether or not it is mounted.
    pub(super) fn mgt(&self) -> Option<usize> {
        self.jobs.disks.iter().position(Disk::is_mgs)
    }

    /// Registers a target with the MGS during a mount (`mgs_target_reg` in `lustre/mgs/mgs_handler.c`,
    /// `mgs_set_index` in `lustre/mgs/mgs_llog.c`). The label determines whether the target is new or needs a
    /// writeconf (`parse_ldd` in `lustre/utils/mount_lustre.c`).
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
            // Without the MGS, a registered target can still mount from its local copy of the configuration
            // log.
            return if is_new || writeconf { Err(EIO) } else { Ok(()) };
        };
        match (self.jobs.disks[mgt].registered.contains_key(&name), is_new) {
            _ if writeconf && name.ends_with("MDT0000") => {
                let erased = std::mem::take(&mut self.jobs.disks[mgt].registered);
                self.check_erasure(erased.into_values().filter(|other| *other != serial));
            }
            _ if writeconf => {}
            (true, true) => return Err(EADDRINUSE),
            (true, false) => return Ok(()),
            (false, true) => {}
            (false, false) => return Err(ENOENT),
        }
        self.jobs.disks[mgt].registered.insert(name.clone(), serial.clone());
        self.check_registration(name, serial);
        Ok(())
    }

    /// Writes the registered label, which is the last step of `mount.lustre`.
    pub(super) fn relabel(&mut self, disk: usize) {
        self.jobs.disks[disk].label = self.jobs.disks[disk].name();
    }

    /// Simulates a mount by a resource agent and returns whether it succeeds.
    pub(crate) fn can_mount(&mut self, host: usize, path: &str) -> bool {
        if let Some(pool) = self.pool_named(path) {
            self.jobs.pools[pool].abandoned_by = None;
            return self.finds_pool(host, pool);
        }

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

    /// Returns whether a disk of the jobs simulator has multi-mount protection. `mkfs.lustre` turns it on for
    /// a target with service nodes.
    pub(crate) fn was_formatted_with_protection(&self, path: &str) -> bool {
        let disk = self.disk_at(path).map(|disk| &self.jobs.disks[disk]);
        let mut arguments = disk.into_iter().flat_map(|disk| disk.mountdata.iter().flatten());
        arguments.any(|argument| argument.starts_with("--servicenode="))
    }

    /// Simulates the `lctl` calls that jobs use.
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
        if registered.is_empty() || log.strip_suffix("-client") != Some(FS_NAME) {
            return failed(ENOENT, "OBD_IOC_LLOG_PRINT failed: No such file or directory");
        }
        let mut output = String::new();
        for (number, (name, serial)) in registered.iter().enumerate() {
            let disk = self
                .jobs
                .disks
                .iter()
                .find(|disk| disk.serial == serial.trim_start_matches(SAME_NIDS_PREFIX));
            let arguments = disk.into_iter().flat_map(|disk| disk.mountdata.iter().flatten());
            let mut nodes = arguments.filter_map(|one| one.strip_prefix("--servicenode="));
            let node = nodes.next().unwrap_or("10.9.9.9@tcp");
            let (client, all, role) =
                if name.contains("-MDT") { ("mdc", "clilmv", "mdt") } else { ("osc", "clilov", "ost") };
            let at = 20 * number + 14;
            let index = u16::from_str_radix(&name[name.len() - 4..], 16).unwrap_or(0);
            let device = format!("{name}-{client}");
            let all = format!("{FS_NAME}-{all}");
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
