//! How the HA manager and the agent begin and end: options, logs, signals, exit codes.

use std::process::ExitCode;

use coordinatool_base::config::Verbosity;
use tokio::signal::unix::{SignalKind, signal};

use super::logging::Logging;
use crate::logging;

/// `EX_USAGE`: what the user has to change. The service manager does not try again.
pub const EXIT_USAGE: u8 = 64;

/// Why it cannot run.
#[derive(Debug)]
pub enum Failure {
    /// Problems of the configuration, and other things that the user has to change.
    User(Vec<String>),
    /// Anything else.
    System(String),
}

impl From<String> for Failure {
    fn from(error: String) -> Self {
        Self::User(vec![error])
    }
}

/// Runs a program with its command line; `verbose` counts its `-v`.
pub fn main<O>(
    name: &str,
    parsed: Result<O, clap::Error>,
    verbose: fn(&O) -> u8,
    run: fn(&O) -> Result<(), Failure>,
) -> ExitCode {
    let options = match parsed {
        Ok(options) => options,
        Err(error) => {
            let _ = error.print();
            return if error.use_stderr() { ExitCode::from(EXIT_USAGE) } else { ExitCode::SUCCESS };
        }
    };
    let _flush = logging::Flush;
    let _logging = Logging::start(match verbose(&options) {
        0 => Verbosity::Normal,
        1 => Verbosity::Info,
        _ => Verbosity::Debug,
    });
    logging::exit_on_panic();
    match run(&options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Failure::User(problems)) => {
            problems.iter().for_each(|problem| eprintln!("{name}: {problem}"));
            ExitCode::from(EXIT_USAGE)
        }
        Err(Failure::System(error)) => {
            eprintln!("{name}: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Waits for a signal that means to stop, and names it.
pub fn stop() -> std::io::Result<impl Future<Output = &'static str>> {
    let mut term = signal(SignalKind::terminate())?;
    let mut int = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = term.recv() => "SIGTERM",
            _ = int.recv() => "SIGINT",
        }
    })
}
