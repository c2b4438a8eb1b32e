//! Identifies the machine that a BMC controls, by its UUID.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use coordinatool_ha_io::process_tree::{self, Program};
use coordinatool_ha_model::config::FenceDevice;
use coordinatool_ha_model::fencing::{DeviceAnswer, guid_of_ipmitool};
use coordinatool_system::fence_path::AgentPath;

use super::input::DeviceParameters;
use super::{MAX_OUTPUT_BYTES, failure};

/// The fence agents that are variants of `fence_ipmilan`, and whether each defaults to `lanplus`
/// (fence-agents 4.12).
pub(super) const IPMI_AGENTS: [(&str, bool); 7] = [
    ("fence_ipmilan", false),
    ("fence_ipmilanplus", true),
    ("fence_idrac", false),
    ("fence_imm", false),
    ("fence_ilo3", true),
    ("fence_ilo4", true),
    ("fence_ilo5", true),
];

const ADDRESS_PARAMETERS: &[&str] = &["ip", "ipaddr"];
/// The options of ipmitool, each with the names of the fence device's parameter that gives its value.
const IPMITOOL_OPTIONS: [(&str, &[&str]); 7] = [
    ("-H", ADDRESS_PARAMETERS),
    ("-p", &["ipport"]),
    ("-U", &["username", "login"]),
    ("-C", &["cipher"]),
    ("-A", &["auth"]),
    ("-L", &["privlvl"]),
    ("-t", &["target"]),
];

/// Queries a BMC for the UUID of its machine. Returns [`DeviceAnswer::Unsupported`] if the device has no
/// UUID, or if the query would expose a secret. This runs `ipmitool` instead of the fence agent, so only the
/// variants of `fence_ipmilan` are supported, and only if `ipmitool` is installed.
pub(super) async fn identify(
    path: &AgentPath,
    device: &FenceDevice,
    parameters: &DeviceParameters,
    limit: Duration,
) -> DeviceAnswer {
    let Some((_, lanplus)) = IPMI_AGENTS.iter().find(|(name, _)| *name == device.agent) else {
        return DeviceAnswer::Unsupported;
    };

    let ipmitool = match parameters.get(&["ipmitool_path"]) {
        Some((given, _)) => PathBuf::from(given),
        None => match path.find("ipmitool") {
            Ok(found) => found,
            Err(_) => return DeviceAnswer::Unsupported,
        },
    };
    let Some((arguments, password)) = arguments(parameters, *lanplus) else {
        return DeviceAnswer::Unsupported;
    };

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
        Ok(run) => DeviceAnswer::Failed(failure(&run, parameters)),
        Err(error) => DeviceAnswer::Failed(error.to_string()),
    }
}

/// Returns the arguments for ipmitool and the password for its standard input. Returns `None` if the
/// configured parameters cannot be passed safely, for example without exposing a secret.
fn arguments(parameters: &DeviceParameters, defaults_to_lanplus: bool) -> Option<(Vec<OsString>, String)> {
    if parameters.get(&["password_script", "passwd_script", "hexadecimal_kg"]).is_some() {
        return None;
    }

    let uses_lanplus = match parameters.get(&["lanplus"]) {
        Some((text, _)) => matches!(text, "1" | "yes" | "on" | "true"),
        None => defaults_to_lanplus,
    };
    let mut arguments = vec!["-I", if uses_lanplus { "lanplus" } else { "lan" }];

    // The address is the only required parameter.
    parameters.get(ADDRESS_PARAMETERS)?;
    for (option, names) in IPMITOOL_OPTIONS {
        let Some((value, is_secret)) = parameters.get(names) else { continue };
        // Every user can read a command line, and ipmitool must not take a value for an option.
        if is_secret || value.starts_with('-') {
            return None;
        }
        arguments.extend([option, value]);
    }

    arguments.extend(["-f", "/dev/stdin", "mc", "guid"]);
    let password = parameters.get(&["password", "passwd"]).map_or("", |(password, _)| password);
    Some((arguments.into_iter().map(OsString::from).collect(), password.to_owned()))
}
