//! Code shared by the demos: option parsing, progress output, example commands and the interactive shell.

mod progress;
mod shell;
mod users;

use std::process::{Command, ExitCode};

pub use progress::Step;
pub use shell::{Shell, install_cleanup_handlers, is_ending};
pub use users::{PROJECTS, Users};

/// Parses the command line of the demo behind `tests/SCRIPT`. Calls `open` for `--shell`, and otherwise
/// `scripted`, whose argument is whether to list `details` at the end.
pub fn run(script: &str, details: &str, scripted: fn(bool) -> ExitCode, open: fn() -> ExitCode) -> ExitCode {
    let usage = format!(
        "Usage: tests/{script} [-v | --shell]\n  -v       list {details} at the end\n  --shell  \
             open a shell to try commands yourself\nSet COORDINATOOL_KEEP_LOGS=1 to keep the demo's \
             files and logs."
    );
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let verbose = match arguments.as_slice() {
        [] => Some(false),
        ["-v" | "--verbose"] => Some(true),
        ["--shell"] => None,
        ["-h" | "--help"] => {
            println!("{usage}");
            return ExitCode::SUCCESS;
        }
        _ => {
            eprintln!("{usage}");
            return ExitCode::from(2);
        }
    };
    shell::install_cleanup_handlers().expect("cannot install the signal handlers");
    verbose.map_or_else(open, scripted)
}

/// Prints `typed` after a shell prompt, then runs the command.
pub fn show(typed: &str, command: &mut Command) {
    println!("\n$ {typed}");
    command.status().expect("cannot run the client");
    println!();
}
