//! Identifies the machine that an IPMI BMC controls, by its UUID.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use coordinatool_ha_model::config::{FenceDevice, IPMI_AGENTS};
use coordinatool_ha_model::fencing::{DeviceAnswer, guid_of_ipmitool};
use coordinatool_system::fence_path::AgentPath;
use coordinatool_system::process_tree::{self, Program};

use super::input::DeviceParameters;
use super::{MAX_OUTPUT_BYTES, failure};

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

/// Queries a BMC for the UUID of its machine, which shows whether the device controls the right host. Returns
/// [`DeviceAnswer::Unsupported`] if the device has no UUID, or if the query would expose a secret. This runs
/// `ipmitool` instead of the fence agent, so only the variants of `fence_ipmilan` are supported, and only if
/// `ipmitool` is installed.
pub(super) async fn identify(
    path: &AgentPath,
    device: &FenceDevice,
    parameters: &DeviceParameters,
    timeout: Duration,
) -> DeviceAnswer {
    let Some((_, default_interface)) = IPMI_AGENTS.iter().find(|(name, _)| *name == device.agent) else {
        return DeviceAnswer::Unsupported;
    };

    let ipmitool = match parameters.value(&["ipmitool_path"]) {
        Some(given) => PathBuf::from(given),
        None => match path.find("ipmitool") {
            Ok(found) => found,
            Err(_) => return DeviceAnswer::Unsupported,
        },
    };
    let Some((arguments, password)) = ipmitool_arguments(parameters, default_interface) else {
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

    match process_tree::run(program, timeout).await {
        Ok(run) if run.status.success() => {
            guid_of_ipmitool(&run.output.text()).map_or(DeviceAnswer::Unsupported, DeviceAnswer::Uuid)
        }
        Ok(run) => DeviceAnswer::Failed(failure(&run, parameters)),
        Err(error) => DeviceAnswer::Failed(error.to_string()),
    }
}

/// Returns the arguments for ipmitool and the password for its standard input. Returns `None` if the
/// configured parameters cannot be passed safely, for example without exposing a secret.
fn ipmitool_arguments(
    parameters: &DeviceParameters,
    default_interface: &str,
) -> Option<(Vec<OsString>, String)> {
    // This function can pass only a plain password to ipmitool. These parameters supply a secret in some
    // other form.
    if parameters.has_any(&["password_script", "passwd_script", "hexadecimal_kg"]) {
        return None;
    }
    // The address is the only required parameter.
    if !parameters.has_any(ADDRESS_PARAMETERS) {
        return None;
    }

    let interface = match parameters.value(&["lanplus"]) {
        Some("1" | "yes" | "on" | "true") => "lanplus",
        Some(_) => "lan",
        None => default_interface,
    };
    let mut arguments = vec!["-I", interface];
    for (option, names) in IPMITOOL_OPTIONS {
        let Some((value, is_secret)) = parameters.get(names) else { continue };
        // A secret must not be on the command line, which every user can read. A value that starts with `-`
        // would look like an option to ipmitool.
        if is_secret || value.starts_with('-') {
            return None;
        }
        arguments.extend([option, value]);
    }

    // `-f` names the file with the password, and `mc guid` prints the UUID.
    arguments.extend(["-f", "/dev/stdin", "mc", "guid"]);
    let password = parameters.value(&["password", "passwd"]).unwrap_or_default();
    Some((arguments.into_iter().map(OsString::from).collect(), password.to_owned()))
}
