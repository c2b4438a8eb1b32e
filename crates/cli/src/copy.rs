//! `ctool copy`. The mover runs these commands, so that `ctool` does not contain the archive and S3 code.

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use coordinatool_cli_common::console::print_error;

const MOVER: &str = "coordinatool-mover";

/// Replaces this process with the mover, which gets the same arguments.
pub(crate) fn run() -> ExitCode {
    // Prefer the mover of the same installation. The `PATH` of cron lacks /usr/sbin.
    let own = std::env::current_exe().unwrap_or_default();
    let program = [own.with_file_name(MOVER), own.with_file_name("../sbin").join(MOVER)]
        .into_iter()
        .find(|path| path.is_absolute() && path.is_file())
        .unwrap_or_else(|| MOVER.into());
    let error = Command::new(program).args(std::env::args_os().skip(1)).exec();
    print_error(&format!(
        "cannot run {MOVER}: {error}; use `ctool copy` on a node where the mover is installed"
    ));
    ExitCode::FAILURE
}
