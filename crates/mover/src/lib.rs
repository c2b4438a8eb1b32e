//! `coordinatool-mover`: copies files between Lustre and their archives for the coordinator.
//!
//! `service` holds the connection to the coordinator and starts a thread for each request. `worker` runs one
//! request. `maintenance` has the modes that need no coordinator, such as `--import`. `audit` runs
//! `ctool copy`.
//!
//! This crate is internal to coordinatool. Its interface can change in any version.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod attempt;
mod audit;
mod availability;
mod bucket_test;
pub mod destinations;
mod event_fifo;
mod lease;
pub mod maintenance;
pub mod options;
mod service;
pub mod worker;

use std::fmt::Display;
use std::path::Path;
use std::process::ExitCode;

use clap::Parser;
use coordinatool_base::config::Problem;
use coordinatool_lustre::mount::Mount;
use coordinatool_mover_link::Config;
use coordinatool_system::logging::{self, Logging};
use coordinatool_system::service::{EXIT_USAGE, Failure};
use options::{Mode, Options};

const PROGRAM: &str = "coordinatool-mover";

pub fn main() -> ExitCode {
    if let Some(code) = audit::run_if_requested().or_else(bucket_test::run_if_requested) {
        return code;
    }

    let options = match Options::try_parse() {
        Ok(options) => options,
        Err(error) => {
            let _ = error.print();
            return if error.use_stderr() { EXIT_USAGE.into() } else { ExitCode::SUCCESS };
        }
    };

    let (code, message) = match run(&options) {
        Ok(()) => return ExitCode::SUCCESS,
        Err(Failure::User(problems)) => (EXIT_USAGE.into(), problems.join("; ")),
        Err(Failure::System(error)) => (ExitCode::FAILURE, error),
    };
    eprintln!("{PROGRAM}: {message}");
    code
}

fn load_config() -> Result<Config, Problem> {
    Config::load(
        |name| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned()),
        |_, warning| eprintln!("{PROGRAM}: {warning}"),
    )
}

/// An error in the options or the configuration, which a restart would only repeat.
fn user_failure(error: impl Display) -> Failure {
    Failure::User(vec![error.to_string()])
}

/// An error that a restart may fix.
fn system_failure(error: impl Display) -> Failure {
    Failure::System(error.to_string())
}

fn run(options: &Options) -> Result<(), Failure> {
    let mode = options.mode().map_err(user_failure)?;
    let config = load_config().map_err(user_failure)?;

    let _flush = logging::Flush;
    Logging::start(config.verbosity.moved(i32::from(options.verbose) - i32::from(options.quiet)));
    logging::exit_on_panic();

    let mut locations = options.destinations.resolve(&config).map_err(user_failure)?;
    options.apply_to(&mut locations.posix).map_err(user_failure)?;

    match mode {
        Mode::Serve { mount } => service::run(options, &config, &locations, mount),
        Mode::Adopt { mount } => maintenance::adopt(options, &locations, mount),
        Mode::HandOver { mount } => maintenance::hand_over(options, &locations, mount),
        Mode::Import { source, target, mount } => {
            maintenance::import(options, &locations, source, target, mount)
        }
        Mode::Rebind { operands, mount } => maintenance::rebind(options, &locations, operands, mount),
        Mode::MaxSequence { mount } => maintenance::max_sequence(&locations, mount),
        Mode::Upgrade => maintenance::upgrade(options, &locations),
    }
}

/// Opens the root of a Lustre file system.
fn open_mount(path: &Path) -> Result<Mount, Failure> {
    let mount = Mount::open(path, None).map_err(system_failure)?;
    // Without `.lustre/fid`, every file would appear deleted. The mover would then accept a REMOVE for a
    // released file.
    match path.join(".lustre/fid").metadata() {
        Ok(_) => Ok(mount),
        Err(error) => Err(Failure::System(format!(
            "cannot open files by FID in {}: {error}; run as root, and give the mount point of the whole \
             file system",
            path.display()
        ))),
    }
}
