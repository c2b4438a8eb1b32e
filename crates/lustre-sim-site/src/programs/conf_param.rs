//! Determines the records that `lctl conf_param` writes, and their logs (`mgs_write_log_param` in
//! `lustre/mgs/mgs_llog.c`).

use rustix::io::Errno;

use crate::mgs::{self, Mgs, Setting};

/// Parameters that are set for all MDTs together and copied to the clients.
pub const SQUASH: [&str; 2] = ["root_squash", "nosquash_nids"];

/// Returns the logs and settings for `DEVICE.KIND.NAME=VALUE`. Like the real `lctl`, it ignores an unknown
/// kind.
pub fn settings(logs: &Mgs, operand: &str, delete: bool) -> Result<Vec<(String, Setting)>, Errno> {
    let (key, value) = operand.split_once('=').or(delete.then_some((operand, ""))).ok_or(Errno::INVAL)?;
    let (device, parameter) = key.split_once('.').ok_or(Errno::INVAL)?;
    let (kind, name) = parameter.split_once('.').unwrap_or_default();
    let is_target = logs.targets.contains(device);
    let system = if is_target { mgs::fsname(device) } else { device };
    let client = mgs::client_log(system);
    if !logs.logs.contains_key(&client) {
        return Err(Errno::INVAL);
    }
    // Builds a setting for `log`. `device` is the name used in that log, and `directory` is the pattern of
    // the parameter's directory.
    let setting = |log: &str, device: &str, directory: &str| {
        let record = format!("conf_param, device: {device}, parameter: {parameter}={value}");
        (log.to_owned(), Setting { pattern: format!("{directory}.{name}"), value: value.to_owned(), record })
    };
    let own = |kind: &str| vec![setting(device, device, &format!("{kind}.{device}*"))];
    Ok(match (kind, is_target) {
        ("sys", _) => {
            let setting = global(name, if delete { "" } else { value })?;
            let all = logs.logs.keys().filter(|log| mgs::fsname(log) == system);
            all.map(|log| (log.clone(), setting.clone())).collect()
        }
        ("quota", _) => quota(logs, system, name, if delete { "none" } else { value })?,
        ("llite", _) | ("mdt", true) if SQUASH.contains(&name) => return Err(Errno::INVAL),
        ("llite", false) => vec![setting(&client, &client, &format!("llite.{system}-*"))],
        ("osc" | "mdc", true) => {
            let mut all =
                vec![setting(&client, &format!("{device}-{kind}"), &format!("{kind}.{device}-{kind}-*"))];
            for mdt in logs.mdts(system).iter().filter(|_| kind == "osc") {
                let proxy = mgs::proxy(mdt, device);
                all.push(setting(mdt, &proxy, &format!("osp.{proxy}")));
            }
            all
        }
        ("llite", true) | ("osc" | "mdc", false) => return Err(Errno::INVAL),
        ("mdt", false) => {
            let mut all: Vec<_> =
                logs.mdts(system).iter().map(|mdt| setting(mdt, mdt, &format!("mdt.{mdt}"))).collect();
            if SQUASH.contains(&name) {
                let (log, mut copy) = setting(&client, &client, &format!("llite.{system}-*"));
                copy.record = copy.record.replace("parameter: mdt.", "parameter: llite.");
                all.push((log, copy));
            }
            all
        }
        ("lov", true) => vec![setting(device, &format!("{device}-mdtlov"), &format!("lod.{device}-mdtlov"))],
        ("mdt" | "mdd" | "lod", true) => own(kind),
        ("ost", true) => own("obdfilter"),
        ("osd", true) => own("osd-ldiskfs"),
        ("mdd" | "lod" | "ost" | "osd", false) => return Err(Errno::NODEV),
        _ => Vec::new(),
    })
}

/// Returns a quota setting for the log of every target (`mgs_write_log_quota`).
fn quota(logs: &Mgs, system: &str, pool: &str, value: &str) -> Result<Vec<(String, Setting)>, Errno> {
    let directory = match pool {
        _ if value != "none" && !value.contains(['u', 'g', 'p']) => return Err(Errno::INVAL),
        "mdt" => "quota_slave_md",
        "ost" => "quota_slave_dt",
        _ => return Err(Errno::INVAL),
    };
    let setting = Setting {
        pattern: format!("osd-*.{system}-*.{directory}.enabled"),
        value: value.to_owned(),
        record: format!("conf_param, device: {system}, parameter: quota.{pool}={value}"),
    };
    let targets = logs.targets.iter().filter(|target| mgs::fsname(target) == system);
    Ok(targets.map(|log| (log.clone(), setting.clone())).collect())
}

/// Returns a `sys.*` setting (`mgs_write_log_sys`). Numeric parameters cannot be deleted, because Lustre
/// requires a number even for deletion.
fn global(name: &str, value: &str) -> Result<Setting, Errno> {
    let numbered =
        |event| value.parse::<u32>().map(|it| format!("{event}, num: {it:#08x}")).or(Err(Errno::INVAL));
    let event = match name {
        "timeout" => numbered("set_timeout")?,
        "ldlm_timeout" => numbered("set_ldlm_timeout")?,
        "at_min" | "at_max" | "at_extra" | "at_early_margin" | "at_history" => numbered("conf_param")?,
        "jobid_var" => "conf_param".to_owned(),
        _ => return Err(Errno::INVAL),
    };
    let record = format!("{event}, parameter: sys.{name}={value}");
    Ok(Setting { pattern: name.to_owned(), value: value.to_owned(), record })
}
