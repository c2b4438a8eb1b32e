//! The commands that other programs run, so that `ctool` does not contain the archive, S3 and database code.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use coordinatool_cli_common::console::print_error;

pub(crate) const MOVER: &str = "coordinatool-mover";
pub(crate) const POLICY_ENGINE: &str = "coordinatool-policy";

/// Returns what to run for the program `name`.
pub(crate) fn path(name: &str) -> PathBuf {
    // Prefer the program of the same installation. The `PATH` of cron lacks /usr/sbin.
    let own = std::env::current_exe().unwrap_or_default();
    [own.with_file_name(name), own.with_file_name("../sbin").join(name)]
        .into_iter()
        .find(|path| path.is_absolute() && path.is_file())
        .unwrap_or_else(|| name.into())
}

/// Replaces this process with the program `name`, which gets `args`.
pub(crate) fn exec_with(name: &str, args: &[OsString]) -> ExitCode {
    let error = Command::new(path(name)).args(args).exec();
    print_error(&format!("cannot run {name}: {error}; use this command on a node where {name} is installed"));
    ExitCode::FAILURE
}
