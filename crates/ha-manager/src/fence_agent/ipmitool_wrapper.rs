//! An ipmitool wrapper that keeps BMC passwords out of the process list.
//!
//! `fence_ipmilan` passes the password to ipmitool as an argument (fence-agents 4.12), where every user can
//! see it until ipmitool overwrites it. The fence agent therefore gets a dummy password, and this program as
//! its `ipmitool_path`. When called that way, this program executes the real ipmitool with a password file
//! that exists only in the manager's memory.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use coordinatool_ha_model::config::{FenceDevice, IPMI_AGENTS};
use coordinatool_system::fence_path::AgentPath;
use rustix::fs::{MemfdFlags, memfd_create};

use super::input::DeviceParameters;

/// The environment variable with the path of the real ipmitool.
const IPMITOOL_VARIABLE: &str = "COORDINATOOL_IPMITOOL";
/// The environment variable with the path of the password file.
const PASSWORD_FILE_VARIABLE: &str = "COORDINATOOL_IPMITOOL_PASSWORD";
const PASSWORD_PARAMETERS: &[&str] = &["password", "passwd"];
/// With any of these, a site has its own way of running ipmitool or of supplying the password.
const SITE_SPECIFIC_PARAMETERS: &[&str] =
    &["ipmitool_path", "password_script", "passwd_script", "use_sudo", "sudo"];
/// The options of ipmitool 1.8 that take a value.
const OPTIONS_WITH_VALUE: &[u8] = b"IoHdPfUpCLAtTmzSlbBekyORND";

/// The parameters and environment variables that a fence agent gets instead of the password. The password
/// file exists until this is dropped.
pub(crate) struct IpmitoolWrapper {
    pub overrides: BTreeMap<String, String>,
    pub environment: Vec<(&'static str, OsString)>,
    _password: File,
}

/// Keeps an IPMI password out of the process list. The fence agent gets a dummy password, and this program in
/// place of ipmitool. This program then passes the real password to ipmitool in an in-memory file.
///
/// Returns `None` if the device has no IPMI password, if the site has its own way to run ipmitool or to
/// supply the password, or if either program cannot be used. The fence agent then gets the configured
/// parameters unchanged.
pub(crate) fn prepare(
    path: &AgentPath,
    device: &FenceDevice,
    parameters: &DeviceParameters,
) -> io::Result<Option<IpmitoolWrapper>> {
    let is_ipmi = IPMI_AGENTS.iter().any(|(name, _)| *name == device.agent);
    if !is_ipmi || parameters.has_any(SITE_SPECIFIC_PARAMETERS) {
        return Ok(None);
    }
    let Some(password) = parameters.value(PASSWORD_PARAMETERS) else { return Ok(None) };
    let Some(wrapper) = wrapper_program(path) else { return Ok(None) };
    let Ok(ipmitool) = path.find("ipmitool") else { return Ok(None) };

    // ipmitool opens the in-memory file through this process's entry in `/proc`.
    let mut file = File::from(memfd_create("password", MemfdFlags::CLOEXEC)?);
    writeln!(file, "{password}")?;
    let file_name = format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
    let environment =
        vec![(IPMITOOL_VARIABLE, ipmitool.into_os_string()), (PASSWORD_FILE_VARIABLE, file_name.into())];

    // Give the fence agent the dummy password `-` instead of the real one.
    let mut overrides: BTreeMap<String, String> =
        parameters.names(PASSWORD_PARAMETERS).map(|name| (name.to_owned(), "-".to_owned())).collect();
    overrides.insert("ipmitool_path".to_owned(), wrapper.to_owned());
    Ok(Some(IpmitoolWrapper { overrides, environment, _password: file }))
}

/// Returns the path of this program, if a fence agent can call it as the wrapper.
fn wrapper_program(path: &AgentPath) -> Option<&str> {
    // The fence agent splits the command line like a shell, so the path must not contain special characters.
    let program = path.stand_in()?.to_str()?;
    let is_plain = program.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-+".contains(&byte));
    if is_plain { Some(program) } else { None }
}

/// Executes the real ipmitool if a fence agent called this program as the wrapper. Call this first in the
/// daemon's `main`.
///
/// Returns `None` on a normal start, and an exit code if ipmitool cannot be executed.
pub fn exec_ipmitool_if_called_as_wrapper() -> Option<ExitCode> {
    let ipmitool = std::env::var_os(IPMITOOL_VARIABLE)?;
    let file = std::env::var_os(PASSWORD_FILE_VARIABLE)?;
    let arguments = arguments(std::env::args_os().skip(1), file);
    let error = Command::new(&ipmitool).args(arguments).exec();
    eprintln!("cannot run {}: {error}", Path::new(&ipmitool).display());
    Some(ExitCode::FAILURE)
}

/// Rewrites the arguments of ipmitool so that it reads the password from `file`.
fn arguments(given: impl IntoIterator<Item = OsString>, file: OsString) -> Vec<OsString> {
    let mut arguments = vec!["-f".into(), file];
    let mut given = given.into_iter();
    while let Some(argument) = given.next() {
        match argument.as_bytes() {
            b"-E" => {}
            b"-P" | b"-f" => {
                given.next();
            }
            [b'-', option] if OPTIONS_WITH_VALUE.contains(option) => {
                arguments.push(argument);
                arguments.extend(given.next());
            }
            [b'-', ..] => arguments.push(argument),
            _ => {
                arguments.push(argument);
                arguments.extend(given.by_ref());
            }
        }
    }
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_is_replaced_by_its_file() {
        for (given, wanted) in [
            (
                "-I lanplus -H bmc1 -p 623 -U -P -P - -C 3 -L ADMINISTRATOR -N 2 chassis power status",
                "-f F -I lanplus -H bmc1 -p 623 -U -P -C 3 -L ADMINISTRATOR -N 2 chassis power status",
            ),
            ("-P -", "-f F"),
            ("-P", "-f F"),
            ("-E -v -f x chassis -P x", "-f F -v chassis -P x"),
            ("", "-f F"),
        ] {
            let given = given.split_whitespace().map(OsString::from);
            let wanted: Vec<OsString> = wanted.split_whitespace().map(OsString::from).collect();
            assert_eq!(arguments(given, "F".into()), wanted);
        }
    }
}
