//! The daemon: everything around the coordinator's core that touches the world.
//!
//! One thread runs the core, the connections and the timers ([`shell`]). Threads of their own are: the store
//! ([`committer`]), the reader of the kernel's pipe and the ends at Lustre ([`crate::lustre`]), names of peers ([`names`]),
//! reporting files ([`reporting`]), HTTP ([`api`]), looks at files ([`attributes`]) and at the file system ([`space`]); none of
//! them can delay another.

pub mod api;
pub mod attributes;
mod backlog;
mod check;
pub mod committer;
pub mod config;
pub mod connection;
pub mod daemon;
pub mod files;
#[cfg(feature = "daemon")]
pub mod ha;
pub mod ha_child;
mod handle;
mod host_checks;
pub mod inputs;
mod job_queue;
pub mod listener;
pub mod local_socket;
pub mod locator;
mod lookup_pool;
pub mod names;
pub mod options;
mod recent;
pub mod reconcile;
pub mod record;
pub mod reporting;
pub mod restore_ahead;
pub mod security;
pub mod shell;
pub mod space;
pub mod stores;
pub mod transport;

pub use crate::wire::outbox;

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::ExitCode;

#[cfg(feature = "daemon")]
use ha::process::main as ha_manager;
use options::Command;

use crate::system::handover::{self, Inherited};

/// The program: reads the command line and runs until told to stop. Exit code 0 after a clean stop, 1 when it cannot start
/// or is told twice to stop, 69 when another daemon serves the file system, 70 after a panic.
pub fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    match arguments.next().unwrap_or_default().to_str() {
        Some("ha-manager") => {
            return ha_manager(std::iter::once("coordinatool ha-manager".into()).chain(arguments));
        }
        Some(locator::phobos::COMMAND) => {
            let words: Vec<_> = arguments.map(|word| word.to_string_lossy().into_owned()).collect();
            return locator::phobos::main(&words);
        }
        // A file system may be mounted on a directory of that name.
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
    if options.check_config {
        return check::run(&options);
    }
    let passed = handover::Passed::take();
    let loaded = match config::load(&options, &config::System) {
        Ok(loaded) => loaded,
        Err(problems) => {
            for problem in &problems.0 {
                eprintln!("coordinatool: {problem}");
            }
            daemon::end_registrations(Inherited::sort(passed, &[]).give_up());
            return ExitCode::FAILURE;
        }
    };
    let _flush = crate::system::logging::Flush;
    let logging = crate::system::logging::Logging::start(loaded.settings.verbose);
    crate::system::logging::exit_on_panic();
    let inherited = Inherited::sort(passed, &loaded.settings.hsm.archive_ids);
    let socket = options.ha_socket.clone().unwrap_or_else(|| ha_child::SOCKET.into());
    let child =
        options.ha_arguments().map(|arguments| ha_child::HaChild::start(arguments, socket)).transpose();
    let child = match child {
        Ok(child) => child,
        Err(error) => {
            tracing::error!("the HA manager cannot be started: {error}");
            return ExitCode::FAILURE;
        }
    };
    match daemon::run(&options, loaded, &logging, child.as_ref(), inherited) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error}");
            ExitCode::from(error.exit_code())
        }
    }
}

/// Becomes the page, which is a program of its own: what browsers can reach has no code that touches Lustre or fences.
fn web() -> ExitCode {
    let program = std::env::current_exe().unwrap_or_default().with_file_name("coordinatool-web");
    let error = std::process::Command::new(&program).args(std::env::args_os().skip(2)).exec();
    eprintln!("coordinatool: {}: {error} (it is in the package coordinatool-web)", program.display());
    ExitCode::FAILURE
}

#[cfg(not(feature = "daemon"))]
fn ha_manager(_: impl Iterator<Item = std::ffi::OsString>) -> ExitCode {
    eprintln!("coordinatool: this build has no HA manager: that takes the feature `daemon`");
    ExitCode::FAILURE
}
