//! Identifies the machine that a BMC controls, by its UUID.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use coordinatool_ha_io::process_tree::{self, Program};
use coordinatool_ha_model::config::FenceDevice;
use coordinatool_ha_model::fencing::{DeviceAnswer, guid_of_ipmitool};
use coordinatool_system::fence_path::AgentPath;

use super::input::Values;
use super::{MAX_OUTPUT_BYTES, failure};

/// The fence agents that are variants of `fence_ipmilan`, and whether each defaults to `lanplus`
/// (fence-agents 4.12).
pub const IPMI_AGENTS: [(&str, bool); 7] = [
    ("fence_ipmilan", false),
    ("fence_ipmilanplus", true),
    ("fence_idrac", false),
    ("fence_imm", false),
    ("fence_ilo3", true),
    ("fence_ilo4", true),
    ("fence_ilo5", true),
];

/// Queries a BMC for the UUID of its machine. Returns [`DeviceAnswer::Unsupported`] if the device has no
/// UUID, or if the query would expose a secret.
pub async fn identify(
    path: &AgentPath,
    device: &FenceDevice,
    values: &Values,
    limit: Duration,
) -> DeviceAnswer {
    let Some((_, lanplus)) = IPMI_AGENTS.iter().find(|(name, _)| *name == device.agent) else {
        return DeviceAnswer::Unsupported;
    };
    let ipmitool = match values.get(&["ipmitool_path"]) {
        Some((given, _)) => PathBuf::from(given),
        None => match path.find("ipmitool") {
            Ok(found) => found,
            Err(_) => return DeviceAnswer::Unsupported,
        },
    };
    let Some((arguments, password)) = arguments(values, *lanplus) else { return DeviceAnswer::Unsupported };
    let input = format!("{password}\n").into_bytes();
    let program = Program {
        path: &ipmitool,
        arguments: &arguments,
        environment: &[],
        input,
        max_output_bytes: MAX_OUTPUT_BYTES,
        changes_state: false,
    };
    match process_tree::run(program, limit).await {
        Ok(run) if run.status.success() => {
            guid_of_ipmitool(&run.output.text()).map_or(DeviceAnswer::Unsupported, DeviceAnswer::Uuid)
        }
        Ok(run) => DeviceAnswer::Failed(failure(&run, values)),
        Err(error) => DeviceAnswer::Failed(error.to_string()),
    }
}

/// Returns the arguments for ipmitool and the password for its standard input. Returns `None` if the
/// configured parameters cannot be passed safely, for example without exposing a secret.
fn arguments(values: &Values, lanplus: bool) -> Option<(Vec<OsString>, String)> {
    let lanplus =
        values.get(&["lanplus"]).map_or(lanplus, |(text, _)| matches!(text, "1" | "yes" | "on" | "true"));
    let mut arguments =
        vec!["-I", if lanplus { "lanplus" } else { "lan" }, "-H", plain(values, &["ip", "ipaddr"])??];
    for (option, names) in [
        ("-p", &["ipport"][..]),
        ("-U", &["username", "login"]),
        ("-C", &["cipher"]),
        ("-A", &["auth"]),
        ("-L", &["privlvl"]),
        ("-t", &["target"]),
    ] {
        if let Some(value) = plain(values, names)? {
            arguments.extend([option, value]);
        }
    }
    let has_unsupported_secret =
        values.get(&["password_script", "passwd_script", "hexadecimal_kg"]).is_some();
    let looks_like_option = arguments.iter().skip(1).step_by(2).any(|value| value.starts_with('-'));
    if has_unsupported_secret || looks_like_option {
        return None;
    }
    arguments.extend(["-f", "/dev/stdin", "mc", "guid"]);
    let password = values.get(&["password", "passwd"]).map_or("", |(password, _)| password);
    Some((arguments.into_iter().map(OsString::from).collect(), password.to_owned()))
}

/// Looks up an optional parameter for use on a command line. The outer `None` means that the parameter is a
/// secret.
fn plain<'a>(values: &'a Values, names: &[&str]) -> Option<Option<&'a str>> {
    match values.get(names) {
        Some((_, true)) => None,
        Some((text, false)) => Some(Some(text)),
        None => Some(None),
    }
}
