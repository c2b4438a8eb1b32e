//! The HSM daemon: the I/O, threads and timers around the pure coordinator core.
//!
//! One thread runs the core, the connections and the timers ([`shell`]). The following tasks have dedicated
//! threads, so that none of them can delay another: the store ([`committer`]), reading the kernel pipe and
//! reporting completions to Lustre ([`coordinatool_lustre`]), reverse DNS ([`names`]), reporting files
//! ([`reporting`]), HTTP ([`api`]), file attribute lookups ([`attributes`]) and free space monitoring
//! ([`space`]).
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

pub mod api;
pub mod attributes;
mod backlog;
mod check;
pub mod committer;
pub mod config;
pub mod connection;
pub mod daemon;
pub mod failover;
pub mod files;
pub mod ha_child;
pub mod handle;
pub mod handover;
mod host_checks;
pub mod inputs;
mod job_queue;
pub mod listener;
pub mod locator;
mod lookup_pool;
pub mod names;
pub mod options;
mod recent;
pub mod reconcile;
pub mod record;
pub mod released;
pub mod reporting;
pub mod restore_ahead;
pub mod security;
pub mod shell;
pub mod space;
pub mod stores;
pub mod transport;

use std::process::ExitCode;

use coordinatool_system::logging::{self, Logging};

use self::ha_child::HaChild;
use self::handover::Inherited;
use self::options::Options;

/// Runs the daemon until it is stopped. The exit code is 0 after a clean stop, 1 if the daemon cannot start
/// or gets a second stop signal, 69 if another daemon serves the file system, and 70 after a panic.
pub fn run(options: &Options) -> ExitCode {
    if options.check_config {
        return check::run(options);
    }

    // Take the previous run's descriptors before anything can fail: an unread kernel pipe blocks all
    // copytools.
    let passed = handover::Passed::take();
    let loaded = match config::load(options, &config::System) {
        Ok(loaded) => loaded,
        Err(problems) => {
            for problem in &problems.0 {
                eprintln!("coordinatool: {problem}");
            }
            // End the previous run's registration, or the MDTs would keep sending requests to it. The archive
            // ids do not matter, because `give_up` returns every mount root.
            daemon::end_registrations(Inherited::sort(passed, &[]).give_up());
            return ExitCode::FAILURE;
        }
    };

    let _flush = logging::Flush;
    let logging = Logging::start(loaded.settings.verbose);
    logging::exit_on_panic();
    let inherited = Inherited::sort(passed, &loaded.settings.hsm.archive_ids);

    // The HA manager starts before any mount is accessed, so that a hung Lustre cannot block it.
    let ha_manager = match start_ha_manager(options) {
        Ok(child) => child,
        Err(error) => {
            tracing::error!("cannot start the HA manager: {error}");
            daemon::end_registrations(inherited.give_up());
            return ExitCode::FAILURE;
        }
    };

    match daemon::run(options, loaded, &logging, ha_manager.as_ref(), inherited) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error}");
            ExitCode::from(error.exit_code())
        }
    }
}

/// Starts the HA manager if `--ha-config` is given.
fn start_ha_manager(options: &Options) -> std::io::Result<Option<HaChild>> {
    let Some(arguments) = options.ha_arguments() else { return Ok(None) };
    let socket = options.ha_socket.clone().unwrap_or_else(|| coordinatool_base::sockets::HA_SOCKET.into());
    HaChild::start(arguments, socket).map(Some)
}
