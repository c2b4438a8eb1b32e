//! Translates between the names of `lctl conf_param`, such as `scratch-OST0003.osc.max_dirty_mb`, and those
//! of `get_param` (`mgs_write_log_param` in `lustre/mgs/mgs_llog.c`).

use coordinatool_ha_api::file_system::parameter_patterns::{
    SQUASH_PARAMETERS, covers, overlap, partial_name,
};

use super::name::with_devices;
use crate::file_system::llog::Assignment;

/// The numeric `sys.` parameters. The only other one is `jobid_var` (`mgs_write_log_sys`).
const SYS_NUMBERS: [&str; 7] =
    ["timeout", "ldlm_timeout", "at_min", "at_max", "at_extra", "at_early_margin", "at_history"];

/// Subsystems that are set per target. Columns: the name for `conf_param`, the name for `get_param`, the
/// target type, and the suffix that follows the target's name in device names.
const BY_TARGET: [(&str, &str, &str, &str); 8] = [
    ("osc", "osc", "-OST", "-*"),
    ("mdc", "mdc", "-MDT", "-*"),
    ("mdt", "mdt", "-MDT", ""),
    ("mdd", "mdd", "-MDT", ""),
    ("lov", "lod", "-MDT", "-*"),
    ("lod", "lod", "-MDT", "-*"),
    ("ost", "obdfilter", "-OST", ""),
    ("osd", "osd-*", "-", ""),
];

/// Returns the target name at the start of a device or log name.
pub(super) fn target<'a>(device: &'a str, system: &str) -> Option<&'a str> {
    let own = device.strip_prefix(system)?;
    let index = own.strip_prefix("-MDT").or_else(|| own.strip_prefix("-OST"))?.get(..4)?;
    if !index.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return None;
    }
    Some(&device[..system.len() + "-MDT0000".len()])
}

/// Returns the name that was passed to `lctl conf_param` to create `record`. Returns `None` if the record is
/// only a copy that the MGS made for another device.
pub(super) fn of_record(record: &Assignment, system: &str) -> Option<String> {
    let device = match record.name.split_once('.')? {
        ("llite", leaf) if SQUASH_PARAMETERS.contains(&leaf) => return None,
        ("mdt", leaf) if SQUASH_PARAMETERS.contains(&leaf) => system,
        ("sys" | "quota" | "llite", _) => system,
        _ => target(record.device, system)?,
    };
    Some(format!("{device}.{}", record.name))
}

/// Translates a `conf_param` name to a `get_param` name.
pub(super) fn translate(name: &str, system: &str) -> Option<String> {
    let (device, short) = name.split_once('.')?;
    let (subsystem, leaf) = short.split_once('.')?;
    if device == system {
        return Some(if subsystem == "sys" { leaf.to_owned() } else { with_devices(short, system) });
    }
    let (_, subsystem, _, ending) = BY_TARGET.iter().find(|(own, ..)| *own == subsystem)?;
    Some(format!("{subsystem}.{}{ending}.{leaf}", target(device, system)?))
}

/// Returns the `conf_param` names that set a parameter on these targets. The list is empty if `conf_param`
/// cannot set it.
pub(super) fn names(name: &str, system: &str, targets: &[String]) -> Vec<String> {
    for quota in ["quota.mdt", "quota.ost"] {
        let full_name = with_devices(quota, system);
        if full_name == name || partial_name(&full_name).is_some_and(|partial| partial == name) {
            return vec![format!("{system}.{quota}")];
        }
    }

    // The first three match arms handle parameters that `conf_param` can set only for the whole file system.
    // For these parameters, `name` must cover all devices.
    match name.splitn(3, '.').collect::<Vec<_>>()[..] {
        [leaf] if leaf == "jobid_var" || SYS_NUMBERS.contains(&leaf) => vec![format!("{system}.sys.{leaf}")],
        ["llite", _, leaf] => {
            let is_for_all = covers(name, &with_devices(&format!("llite.{leaf}"), system));
            if is_for_all { vec![format!("{system}.llite.{leaf}")] } else { Vec::new() }
        }
        ["mdt" | "*", _, leaf] if SQUASH_PARAMETERS.contains(&leaf) => {
            let is_for_all = covers(name, &format!("mdt.{system}-*.{leaf}"));
            if is_for_all { vec![format!("{system}.mdt.{leaf}")] } else { Vec::new() }
        }
        [subsystem, devices, leaf] => names_by_target(subsystem, devices, leaf, system, targets),
        _ => Vec::new(),
    }
}

/// Returns one `conf_param` name for each target that has a device which matches the pattern `devices`.
fn names_by_target(
    subsystem: &str,
    devices: &str,
    leaf: &str,
    system: &str,
    targets: &[String],
) -> Vec<String> {
    let row = BY_TARGET.iter().find(|(_, get_param_name, ..)| covers(get_param_name, subsystem));
    let Some((conf_param_name, _, target_type, suffix)) = row else { return Vec::new() };

    targets
        .iter()
        .filter(|target| target.strip_prefix(system).is_some_and(|rest| rest.starts_with(target_type)))
        .filter(|target| overlap(devices, &format!("{target}{suffix}")))
        .map(|target| format!("{target}.{conf_param_name}.{leaf}"))
        .collect()
}

/// Returns whether `conf_param -d` fails with `EINVAL` for this name. It sends an empty value, which
/// `mgs_write_log_sys` parses as a number before it checks for emptiness (since 2.13, commit 30239b4aec).
pub(super) fn cannot_be_deleted(name: &str) -> bool {
    name.split_once(".sys.").is_some_and(|(_, leaf)| SYS_NUMBERS.contains(&leaf))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_between_both_forms() {
        let targets = ["fs-MDT0000", "fs-OST0000", "fs-OST000a"].map(str::to_owned);
        for (name, expected) in [
            ("timeout", "fs.sys.timeout"),
            ("bulk_timeout", ""),
            ("osc.fs-*.max_dirty_mb", "fs-OST0000.osc.max_dirty_mb fs-OST000a.osc.max_dirty_mb"),
            ("osc.fs-OST000a*.max_dirty_mb", "fs-OST000a.osc.max_dirty_mb"),
            ("llite.fs-*.statahead_max", "fs.llite.statahead_max"),
            ("mdt.fs-*.hsm.max_requests", "fs-MDT0000.mdt.hsm.max_requests"),
            ("*.fs-*.root_squash", "fs.mdt.root_squash"),
            ("mdt.fs-MDT0000.root_squash", ""),
            ("lod.fs-*.qos_maxage", "fs-MDT0000.lov.qos_maxage"),
            ("obdfilter.fs-OST0000.brw_size", "fs-OST0000.ost.brw_size"),
            ("osd-*.fs-*.quota_slave_dt.enabled", "fs.quota.ost"),
            ("ost.OSS.ost_io.threads_max", ""),
        ] {
            let found = names(name, "fs", &targets);
            assert_eq!(found.join(" "), expected);
            assert!(found.iter().all(|own| covers(name, &translate(own, "fs").unwrap())), "{name}");
        }
    }
}
