//! The program `coordinatool`: starts the HSM daemon, the HA manager or the web UI, according to its
//! arguments.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::ExitCode;

#[cfg(feature = "daemon")]
use coordinatool_ha_manager::process::main as ha_manager;
use coordinatool_hsm_daemon::locator::phobos;
use coordinatool_hsm_daemon::options::{self, Command};

/// Runs the selected program until it is stopped. The exit code is 0 after a clean stop, 1 if it cannot start
/// or gets a second stop signal, 69 if another daemon serves the file system, and 70 after a panic.
pub fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    match arguments.next().unwrap_or_default().to_str() {
        Some("ha-manager") => {
            return ha_manager(std::iter::once("coordinatool ha-manager".into()).chain(arguments));
        }
        Some(phobos::COMMAND) => {
            let words: Vec<_> = arguments.map(|word| word.to_string_lossy().into_owned()).collect();
            return phobos::main(&words);
        }
        // `web` is the subcommand, unless it is the relative path of a Lustre mount point.
        Some("web") if !Path::new("web/.lustre").exists() => return web(),
        _ => {}
    }

    let options = match options::parse(std::env::args_os()) {
        Command::Run(options) => *options,
        Command::Print(text) => {
            print!("{text}");
            return ExitCode::SUCCESS;
        }
        Command::Fail(text) => {
            eprint!("{text}");
            return ExitCode::FAILURE;
        }
    };

    if options.is_ha_only() {
        let arguments = options.ha_arguments().unwrap_or_default();
        return ha_manager(std::iter::once("coordinatool".into()).chain(arguments));
    }
    coordinatool_hsm_daemon::run(&options)
}

/// Executes the web UI. It is a separate program, so that browsers cannot reach code that touches Lustre or
/// that fences hosts.
fn web() -> ExitCode {
    let program = std::env::current_exe().unwrap_or_default().with_file_name("coordinatool-web");
    let error = std::process::Command::new(&program).args(std::env::args_os().skip(2)).exec();
    eprintln!(
        "coordinatool: cannot run {}: {error}; install the package coordinatool-web",
        program.display()
    );
    ExitCode::FAILURE
}

#[cfg(not(feature = "daemon"))]
fn ha_manager(_: impl Iterator<Item = std::ffi::OsString>) -> ExitCode {
    eprintln!("coordinatool: this build has no HA manager; rebuild it with the cargo feature `daemon`");
    ExitCode::FAILURE
}
