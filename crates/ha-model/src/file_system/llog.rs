//! Parses the configuration logs of an MGS, as printed by `lctl --device MGS llog_print LOG`.
//!
//! A record is one line, such as `- { index: 11, event: set_param, device: general, parameter:
//! osc.*.max_dirty_mb, value: 128 }`. This looks like YAML, but values are not quoted
//! (`class_config_yaml_output` in `lustre/obdclass/obd_config.c`; event and field names are in
//! `lcfg_data_table` in `lustre_cfg.h`). Only parameters contain free text, and they come last. Other lines
//! are ignored.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::file_system::parameters::Method;

/// The log that `set_param -P` writes to. All file systems of an MGS share it.
pub const PARAMS: &str = "params";

/// Returns the `lctl` arguments that print a log.
pub fn print(log: &str) -> Vec<String> {
    ["--device", "MGS", "llog_print", log].map(str::to_owned).into()
}

/// Returns the `lctl` arguments that list the logs.
pub fn list() -> Vec<String> {
    ["--device", "MGS", "llog_catlist"].map(str::to_owned).into()
}

/// Extracts the log names from the output of the [`list`] command.
pub fn names(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(|line| line.trim().strip_prefix("config_log: "))
}

/// A record that sets a parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Assignment<'a> {
    /// The record's index in the log, for `lctl llog_cancel`.
    pub index: u32,
    /// The command that wrote the record.
    pub method: Method,
    /// The device that a `conf_param` applies to. Empty for `sys.` parameters.
    pub device: &'a str,
    /// For example `osc.*.max_dirty_mb`. For `conf_param`, the name has no device: `osc.max_dirty_mb`.
    pub name: &'a str,
    /// The value as the administrator entered it.
    pub value: &'a str,
}

/// One line of a log.
struct Record<'a> {
    fields: &'a str,
    /// The rest of the line after `parameter: `.
    parameter: Option<&'a str>,
}

impl<'a> Record<'a> {
    fn read(line: &'a str) -> Option<Self> {
        let body = line.trim().strip_prefix("- { ")?.strip_suffix(" }")?;
        Some(match body.split_once(", parameter: ") {
            Some((fields, parameter)) => Self { fields, parameter: Some(parameter) },
            None => Self { fields: body, parameter: None },
        })
    }

    fn field(&self, name: &str) -> Option<&'a str> {
        self.fields.split(", ").find_map(|field| field.strip_prefix(name)?.strip_prefix(": "))
    }

    /// Returns the parameter that this record sets, with its value and the `lctl` method that has set it.
    /// Returns `None` for any other record.
    fn assignment(&self) -> Option<Assignment<'a>> {
        // `security` records also have a parameter, but it is a rule and not a setting.
        if !matches!(self.field("event")?, "set_param" | "conf_param" | "set_timeout" | "set_ldlm_timeout") {
            return None;
        }
        let parameter = self.parameter?;
        let index = self.field("index")?.parse().ok()?;
        let device = self.field("device").unwrap_or_default();

        // `set_param -P` writes `NAME, value: VALUE`, and `conf_param` writes `NAME=VALUE`. The event name
        // does not tell them apart, because Lustre 2.10 labels `conf_param` records as `set_param`.
        if let Some((name, value)) = parameter.split_once(", value: ")
            && !name.contains('=')
        {
            return Some(Assignment { index, method: Method::SetParam, device, name, value });
        }

        // The record of `sys.jobid_var` contains its value twice (`mgs_write_log_sys` in
        // `lustre/mgs/mgs_llog.c`).
        let (name, value) = parameter.split_once('=')?;
        let value = match value.split_once(", value: ") {
            Some((first, second)) if first == second => first,
            _ => value,
        };
        Some(Assignment { index, method: Method::ConfParam, device, name, value })
    }
}

/// Converts the output of `llog_print --raw` to that of `llog_print`, by keeping only the records in sections
/// that are not cancelled (`llog_get_marker_cfg_flags` in `lustre/obdclass/obd_config.c`).
pub fn active_records(raw: &str) -> String {
    // From `lustre_cfg.h`.
    const CM_START: u32 = 0x01;
    const CM_SKIP: u32 = 0x04;
    let mut active = String::new();
    let mut is_active = false;
    for line in raw.lines() {
        match Record::read(line).filter(|record| record.field("event") == Some("marker")) {
            Some(marker) => {
                let flags = marker.field("flags").and_then(|flags| flags.strip_prefix("0x"));
                let flags = flags.and_then(|digits| u32::from_str_radix(digits, 16).ok());
                is_active = flags.is_some_and(|flags| flags & (CM_START | CM_SKIP) == CM_START);
            }
            None if is_active => active.extend([line, "\n"]),
            None => {}
        }
    }
    active
}

/// Returns the index of the last record in `text`.
pub fn last_index(text: &str) -> Option<u32> {
    text.lines().rev().find_map(|line| Record::read(line)?.field("index")?.parse().ok())
}

/// Returns the records of a log that set parameters, oldest first.
pub fn assignments(text: &str) -> impl Iterator<Item = Assignment<'_>> {
    text.lines().filter_map(Record::read).filter_map(|record| record.assignment())
}

/// Returns the targets of a client log that are deactivated permanently (`mgs_write_log_param` in
/// `lustre/mgs/mgs_llog.c`).
pub fn deactivated_targets(text: &str) -> BTreeSet<&str> {
    let mut deactivated = BTreeSet::new();
    for setting in assignments(text).filter(|setting| matches!(setting.name, "osc.active" | "mdc.active")) {
        let Some((target, _)) = setting.device.rsplit_once('-') else { continue };
        if setting.value == "0" {
            deactivated.insert(target);
        } else {
            deactivated.remove(target);
        }
    }
    deactivated
}

/// Returns the MDTs and OSTs in a client log by name, such as `testfs0-OST0005`. Each has its NIDs in the
/// order in which clients try them.
pub fn targets(text: &str) -> BTreeMap<String, Vec<String>> {
    let mut nids_by_node: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let mut target_by_device: BTreeMap<&str, &str> = BTreeMap::new();
    let mut nids_by_target: BTreeMap<String, Vec<String>> = BTreeMap::new();

    // `add_uuid` gives a node a NID. `setup` creates the client's device for a target and connects it to a
    // first node, and `add_conn` connects that device to a further node.
    for record in text.lines().filter_map(Record::read) {
        let Some(node) = record.field("node") else { continue };
        let target = match (record.field("event"), record.field("device")) {
            (Some("add_uuid"), _) => {
                // A small (4-byte address) NID is followed by its numeric form:
                // `10.0.0.1@tcp(0x200000a000001)`.
                let nid = record.field("nid").and_then(|nid| nid.split('(').next());
                nids_by_node.entry(node).or_default().extend(nid);
                continue;
            }
            (Some("setup"), Some(device)) => {
                let uuid = record.field("UUID");
                let Some(target) = uuid.and_then(|uuid| uuid.strip_suffix("_UUID")) else { continue };
                target_by_device.insert(device, target);
                target
            }
            (Some("add_conn"), Some(device)) => {
                let Some(target) = target_by_device.get(device) else { continue };
                target
            }
            _ => continue,
        };

        let target_nids = nids_by_target.entry(target.to_owned()).or_default();
        for nid in nids_by_node.get(node).into_iter().flatten() {
            if !target_nids.iter().any(|known| known == nid) {
                target_nids.push((*nid).to_owned());
            }
        }
    }
    nids_by_target
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nids(text: &str) -> Vec<String> {
        targets(text).into_iter().map(|(name, nids)| format!("{name} {}", nids.join(" "))).collect()
    }

    #[test]
    fn a_real_clients_log_names_its_targets() {
        let log = include_str!("../../../../tests/data/lustre/llog_print.client.txt");
        let expected = [
            "testfs0-MDT0000 192.168.77.1@tcp",
            "testfs0-MDT0001 192.168.77.1@tcp",
            "testfs0-OST0000 192.168.77.1@tcp 192.168.77.2@tcp",
            "testfs0-OST0001 192.168.77.2@tcp 192.168.77.1@tcp",
            "testfs0-OST0005 192.168.77.1@tcp 192.168.77.2@tcp",
        ];
        assert_eq!(nids(log), expected);
        assert_eq!(assignments(log).count(), 0);
    }

    #[test]
    fn a_node_may_have_several_nids_and_large_ones() {
        let log = "- { index: 1, event: add_uuid, nid: 10.0.0.1@o2ib(0x500000a000001), node: 10.0.0.1@o2ib }
            - { index: 2, event: add_uuid, node: 10.0.0.1@o2ib, nid: fd00::1@tcp }
            - { index: 3, event: setup, device: a-OST000a-osc, UUID: a-OST000a_UUID, node: 10.0.0.1@o2ib }
            - { index: 4, event: add_conn, device: a-OST000b-osc, node: 10.0.0.1@o2ib }";
        assert_eq!(nids(log), ["a-OST000a 10.0.0.1@o2ib fd00::1@tcp"]);
    }

    #[test]
    fn the_last_record_decides_whether_a_target_is_deactivated() {
        let log = "- { index: 1, event: conf_param, device: a-OST0000-osc, parameter: osc.active=0 }
            - { index: 2, event: conf_param, device: a-OST0001-osc, parameter: osc.active=0 }
            - { index: 3, event: conf_param, device: a-OST0000-osc, parameter: osc.active=1 }
            - { index: 4, event: conf_param, device: a-OST0002-osc, parameter: osc.checksums=0 }
            - { index: 5, event: conf_param, device: a-MDT0001-mdc, parameter: mdc.active=0 }";
        assert_eq!(deactivated_targets(log), ["a-MDT0001", "a-OST0001"].into());
    }

    #[test]
    fn a_real_log_of_parameters_is_read() {
        let log = include_str!("../../../../tests/data/lustre/llog_print.params.txt");
        let found: Vec<_> = assignments(log).map(|found| (found.name, found.value)).collect();
        assert_eq!((found.len(), found[1]), (5, ("mdt.*.hsm.max_requests", "1000")));
    }

    #[test]
    fn values_are_free_text_in_every_form() {
        for (record, expected) in [
            (
                "set_param, device: general, parameter: a.*.b, value: x, value: {y: z=1} }",
                "SetParam general a.*.b x, value: {y: z=1} }",
            ),
            ("set_param, device: general, parameter: a, value: ", "SetParam general a "),
            (
                "conf_param, device: a-OST0000-osc, parameter: osc.active=0",
                "ConfParam a-OST0000-osc osc.active 0",
            ),
            (
                "set_param, device: a-MDT0000, parameter: mdt.nosquash_nids=1@tcp, 2@tcp",
                "ConfParam a-MDT0000 mdt.nosquash_nids 1@tcp, 2@tcp",
            ),
            ("set_timeout, num: 0x000028, parameter: sys.timeout=40", "ConfParam  sys.timeout 40"),
            ("conf_param, parameter: sys.jobid_var=JOB, value: JOB", "ConfParam  sys.jobid_var JOB"),
            ("security, device: a, parameter: srpc.flavor.default=krb5p", ""),
            ("set_param, device: general", ""),
        ] {
            let line = format!("- {{ index: 2, event: {record} }}");
            let found =
                assignments(&line).map(|a| format!("{:?} {} {} {}", a.method, a.device, a.name, a.value));
            assert_eq!(found.collect::<String>(), expected);
        }
    }
}
