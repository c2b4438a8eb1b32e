//! The configuration logs of an MGS (`lustre/mgs/mgs_llog.c`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use rustix::io::Errno;
use serde::{Deserialize, Serialize};

use crate::disk::{MDT, Mountdata, NO_PRIMNODE, UPDATE, VIRGIN, WRITECONF};

/// The name of the log that `set_param -P` writes.
pub const PARAMS: &str = "params";

/// The data that an MGS stores on its disk.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Mgs {
    pub logs: BTreeMap<String, Vec<Section>>,
    /// The registered targets, whose indexes are in use.
    pub targets: BTreeSet<String>,
}

/// The records between a start marker and an end marker. Cancelled records keep their index numbers.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Section {
    pub cancelled: bool,
    pub entry: Entry,
}

/// The content of a section.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Entry {
    /// Records that are only printed, never interpreted.
    Setup(Vec<String>),
    /// A target and the hosts on which clients and MDTs try to reach it.
    Connection {
        target: String,
        nodes: Vec<String>,
    },
    Setting(Setting),
}

/// A permanent parameter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// The pattern of the parameter names that this setting applies to on a host.
    pub pattern: String,
    pub value: String,
    /// The record as `llog_print` shows it.
    pub record: String,
}

impl Mgs {
    /// Registers a target that starts on a host with the given NIDs. Returns whether its configuration logs
    /// were written (`mgs_target_reg` in `lustre/mgs/mgs_handler.c`).
    pub fn register(&mut self, data: &Mountdata, nids: &[String]) -> Result<bool, Errno> {
        let name = data.name();
        let partners = data.nodes("failover.node");
        let mut writeconf = data.has(WRITECONF);
        if !data.has(VIRGIN | WRITECONF | UPDATE) {
            if self.logs.contains_key(&client_log(&data.fsname)) {
                return if self.targets.contains(&name) { Ok(false) } else { Err(Errno::NOENT) };
            }
            writeconf = true;
        } else if !data.has(NO_PRIMNODE)
            && partners.iter().flat_map(|node| node.split(',')).any(|nid| nids.iter().any(|own| own == nid))
        {
            return Err(Errno::ADDRNOTAVAIL);
        }
        if writeconf && data.has(MDT) && data.index == Some(0) {
            self.logs.retain(|log, _| fsname(log) != data.fsname);
            self.targets.retain(|target| fsname(target) != data.fsname);
        }
        let is_new = self.targets.insert(name.clone());
        if !is_new && data.has(VIRGIN) && !writeconf {
            return Err(Errno::ADDRINUSE);
        }
        if !writeconf && !data.has(VIRGIN) {
            self.change_nodes(&name, |nodes| nodes.extend(partners.iter().cloned()));
            return Ok(false);
        }
        self.write_own_log(data);
        // If the target was already registered, its sections in the logs of the clients and MDTs stay
        // unchanged, including its NIDs (`mgs_write_log_target`).
        if is_new {
            self.announce(data, [nids.join(",")].into_iter().chain(partners).collect());
        }
        Ok(true)
    }

    fn write_own_log(&mut self, data: &Mountdata) {
        let name = data.name();
        self.logs.remove(&name);
        if !data.has(MDT) {
            let attach = format!("attach, device: {name}, type: obdfilter, UUID: {name}_UUID");
            let setup = format!("setup, device: {name}, UUID: dev, node: type, options: f");
            return self.add(&name, Entry::Setup(vec![attach, setup]));
        }
        let lov = format!("{name}-mdtlov");
        self.add(&name, set_up(&lov, "lov"));
        let records = vec![
            format!("attach, device: {name}, type: mdt, UUID: {name}_UUID"),
            format!("new_profile, name: {name}, lov: {lov}"),
            format!(
                "setup, device: {name}, UUID: {name}_UUID, node: {}, options: {lov}, failout: f",
                index(&name)
            ),
        ];
        self.add(&name, Entry::Setup(records));
        let others = self.connections(&client_log(&data.fsname)).filter(|(target, _)| *target != name);
        let others: Vec<_> = others.map(|(target, nodes)| (target.to_owned(), nodes.to_vec())).collect();
        for (target, nodes) in others {
            self.add(&name, Entry::Connection { target, nodes });
        }
    }

    /// Adds a new target to the logs of the clients and the MDTs.
    fn announce(&mut self, data: &Mountdata, nodes: Vec<String>) {
        let target = data.name();
        let client = client_log(&data.fsname);
        if !self.logs.contains_key(&client) {
            let lov = format!("{}-clilov", data.fsname);
            let lmv = format!("{}-clilmv", data.fsname);
            self.add(&client, set_up(&lov, "lov"));
            self.add(&client, set_up(&lmv, "lmv"));
            self.add(
                &client,
                Entry::Setup(vec![format!("new_profile, name: {client}, lov: {lov}, lmv: {lmv}")]),
            );
        }
        for log in self.mdts(&data.fsname).into_iter().chain([client]).filter(|log| *log != target) {
            self.add(&log, Entry::Connection { target: target.clone(), nodes: nodes.clone() });
        }
    }

    fn add(&mut self, log: &str, entry: Entry) {
        self.logs.entry(log.to_owned()).or_default().push(Section { cancelled: false, entry });
    }

    pub fn change_nodes(&mut self, name: &str, change: impl Fn(&mut Vec<String>)) {
        for section in self.logs.values_mut().flatten() {
            match &mut section.entry {
                Entry::Connection { target, nodes } if target == name => change(nodes),
                _ => {}
            }
        }
    }

    /// Cancels a log's records for a parameter, then adds the setting unless `delete` is set
    /// (`mgs_wlp_lcfg`). Returns whether a record was added. An unchanged value is not written again, so no
    /// host applies it again.
    pub fn set(&mut self, log: &str, setting: &Setting, delete: bool) -> bool {
        if !delete && self.settings(log).any(|present| present == setting) {
            return false;
        }
        for section in self.logs.get_mut(log).into_iter().flatten() {
            section.cancelled |=
                matches!(&section.entry, Entry::Setting(old) if old.pattern == setting.pattern);
        }
        if !delete {
            self.add(log, Entry::Setting(setting.clone()));
        }
        !delete
    }

    /// Cancels the setting with this record index. Returns whether such a setting existed.
    pub fn cancel(&mut self, log: &str, index: usize) -> bool {
        let Some((_, line)) = self.print(log).into_iter().find(|(at, _)| *at == index) else { return false };
        let found =
            self.settings(log).find(|setting| line.ends_with(&format!("{} }}", setting.record))).cloned();
        found.inspect(|setting| _ = self.set(log, setting, true)).is_some()
    }

    /// Returns the names of the MDT logs of a file system.
    pub fn mdts(&self, system: &str) -> Vec<String> {
        self.logs.keys().filter(|log| fsname(log) == system && is_mdt(log)).cloned().collect()
    }

    fn entries(&self, log: &str) -> impl Iterator<Item = &Entry> + use<'_> {
        let sections = self.logs.get(log).into_iter().flatten();
        sections.filter(|section| !section.cancelled).map(|section| &section.entry)
    }

    pub fn settings(&self, log: &str) -> impl Iterator<Item = &Setting> + use<'_> {
        self.entries(log).filter_map(|entry| if let Entry::Setting(it) = entry { Some(it) } else { None })
    }

    pub fn has_setting(&self, log: &str, pattern: &str) -> bool {
        self.settings(log).any(|setting| setting.pattern == pattern)
    }

    /// Returns the targets that a reader of `log` connects to, each with its hosts.
    pub fn connections(&self, log: &str) -> impl Iterator<Item = (&str, &[String])> + use<'_> {
        self.entries(log).filter_map(|entry| match entry {
            Entry::Connection { target, nodes } => Some((target.as_str(), nodes.as_slice())),
            _ => None,
        })
    }

    /// Returns the records of a log with their indexes, as `llog_print` shows them.
    pub fn print(&self, log: &str) -> Vec<(usize, String)> {
        self.records(log, false)
    }

    /// Like [`Self::print`], but includes markers and cancelled records, as `llog_print --raw` does.
    pub fn print_raw(&self, log: &str) -> Vec<(usize, String)> {
        self.records(log, true)
    }

    fn records(&self, log: &str, is_raw: bool) -> Vec<(usize, String)> {
        // `CM_*` in `lustre_cfg.h`.
        const START: u8 = 0x1;
        const END: u8 = 0x2;
        const SKIP: u8 = 0x4;
        let mut printed = Vec::new();
        let mut index = 0;
        for section in self.logs.get(log).into_iter().flatten() {
            let records = match &section.entry {
                Entry::Setup(records) => records.clone(),
                Entry::Connection { target, nodes } => connection(log, target, nodes),
                Entry::Setting(setting) => vec![setting.record.clone()],
            };
            let marker = |flag: u8| {
                let (flags, cancel_time) = if section.cancelled { (flag | SKIP, 1) } else { (flag, 0) };
                let text = format!(
                    "marker, flags: {flags:#04x}, version: 2.17.57.0, createtime: 1, canceltime: {cancel_time}"
                );
                (text, is_raw)
            };
            let records = records.into_iter().map(|record| (record, is_raw || !section.cancelled));
            for (record, is_shown) in [marker(START)].into_iter().chain(records).chain([marker(END)]) {
                index += 1;
                if is_shown {
                    printed.push((index, format!("- {{ index: {index}, event: {record} }}")));
                }
            }
        }
        printed
    }
}

pub fn client_log(fsname: &str) -> String {
    format!("{fsname}-client")
}

/// Returns the file system name in the name of a target or log.
pub fn fsname(name: &str) -> &str {
    name.rsplit_once('-').map_or("", |(fsname, _)| fsname)
}

pub fn is_mdt(name: &str) -> bool {
    name.rsplit_once('-').is_some_and(|(_, own)| own.starts_with("MDT"))
}

pub fn index(target: &str) -> u16 {
    let digits = target.get(target.len().saturating_sub(4)..).unwrap_or_default();
    u16::from_str_radix(digits, 16).unwrap_or_default()
}

/// Returns the name of the device through which an MDT connects to another target.
pub fn proxy(mdt: &str, target: &str) -> String {
    format!("{target}-{}-MDT{:04x}", if is_mdt(target) { "osp" } else { "osc" }, index(mdt))
}

fn set_up(device: &str, kind: &str) -> Entry {
    let attach = format!("attach, device: {device}, type: {kind}, UUID: {device}_UUID");
    Entry::Setup(vec![attach, format!("setup, device: {device}, UUID: ")])
}

fn connection(log: &str, target: &str, nodes: &[String]) -> Vec<String> {
    let system = fsname(target);
    let (device, kind, owner) = match (is_mdt(log), is_mdt(target)) {
        (true, true) => (proxy(log, target), "osp", format!("{log}-mdtlov")),
        (true, false) => (proxy(log, target), "osc", format!("{log}-mdtlov")),
        (false, true) => (format!("{target}-mdc"), "mdc", format!("{system}-clilmv")),
        (false, false) => (format!("{target}-osc"), "osc", format!("{system}-clilov")),
    };
    let mut records = Vec::new();
    for (number, nids) in nodes.iter().enumerate() {
        let node = nids.split(',').next().unwrap_or_default();
        records.extend(
            nids.split(',').map(|nid| format!("add_uuid, nid: {nid}({:#x}), node: {node}", nid_number(nid))),
        );
        if number == 0 {
            records.push(format!("attach, device: {device}, type: {kind}, UUID: {owner}_UUID"));
            records.push(format!("setup, device: {device}, UUID: {target}_UUID, node: {node}"));
        } else {
            records.push(format!("add_conn, device: {device}, node: {node}"));
        }
    }
    let place = format!("{target}_UUID, index: {}, gen: 1", index(target));
    records.push(match kind {
        "osc" => format!("add_osc, device: {owner}, ost: {place}"),
        "osp" => format!("add_mdc, device: {owner}, mdt: {place}"),
        _ => format!("add_mdc, device: {owner}, mdt: {place}, UUID: {device}_UUID"),
    });
    records
}

/// Encodes a NID as a number: network type, network number and address.
fn nid_number(nid: &str) -> u64 {
    let (address, network) = nid.split_once('@').unwrap_or_default();
    let (kind, number) =
        network.strip_prefix("o2ib").map_or((2, network.trim_start_matches("tcp")), |it| (5, it));
    let address = address.parse().map_or(0, Ipv4Addr::to_bits);
    kind << 48 | u64::from(number.parse::<u16>().unwrap_or(0)) << 32 | u64::from(address)
}
