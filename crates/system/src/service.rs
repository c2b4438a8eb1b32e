//! The `main` function that the HA manager and the agent share: options, logging, signals and exit codes.

use std::process::ExitCode;

use coordinatool_base::config::Verbosity;
use tokio::signal::unix::{SignalKind, signal};

use super::logging::Logging;
use crate::logging;

/// `EX_USAGE`: an error that the user must fix. systemd does not restart the service after this exit code.
pub const EXIT_USAGE: u8 = 64;

/// The reason why a service cannot run.
#[derive(Debug)]
pub enum Failure {
    /// Configuration errors and other problems that the user must fix.
    User(Vec<String>),
    /// Any other failure. A restart may fix it.
    System(String),
}

impl From<String> for Failure {
    fn from(error: String) -> Self {
        Self::User(vec![error])
    }
}

/// Sets up logging, calls `run` with the parsed options, and returns the exit code. `name` precedes each
/// error message. A panic exits the process.
pub fn main<O>(
    name: &str,
    parsed: Result<O, clap::Error>,
    count_verbose_options: fn(&O) -> u8,
    run: fn(&O) -> Result<(), Failure>,
) -> ExitCode {
    let options = match parsed {
        Ok(options) => options,
        Err(error) => {
            // clap also returns `--help` and `--version` as errors, which it prints to standard output.
            let _ = error.print();
            return if error.use_stderr() { ExitCode::from(EXIT_USAGE) } else { ExitCode::SUCCESS };
        }
    };

    // When this guard is dropped, the log lines that are still queued are written.
    let _flush_on_return = logging::Flush;
    let _logging = Logging::start(match count_verbose_options(&options) {
        0 => Verbosity::Normal,
        1 => Verbosity::Info,
        _ => Verbosity::Debug,
    });
    logging::exit_on_panic();

    match run(&options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => report(name, failure),
    }
}

/// Prints a failure and returns its exit code.
fn report(program: &str, failure: Failure) -> ExitCode {
    match failure {
        Failure::User(problems) => {
            for problem in problems {
                eprintln!("{program}: {problem}");
            }
            ExitCode::from(EXIT_USAGE)
        }
        Failure::System(error) => {
            eprintln!("{program}: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns a future that waits for SIGTERM or SIGINT, and resolves to the signal's name.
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
