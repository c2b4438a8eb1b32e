//! What the demos have in common: their options, steps that tell what happens, commands with what they print, and a shell to
//! try things in.

mod progress;
mod shell;
mod users;

use std::process::{Command, ExitCode};

pub use progress::Step;
pub use shell::{Shell, end_with_everything, is_ending};
pub use users::{PROJECTS, Users};

/// Runs the demo behind a script in `tests` as its command line says: `tell` is told whether to show `details` at the end,
/// `open` opens a shell.
pub fn run(script: &str, details: &str, tell: fn(bool) -> ExitCode, open: fn() -> ExitCode) -> ExitCode {
    let usage = format!(
        "Usage: tests/{script} [-v | --shell]\n  -v       list {details} at the end\n  --shell  open a shell to try \
         commands in\nSet COORDINATOOL_KEEP_LOGS=1 to keep its files and logs."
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
    shell::end_with_everything().expect("signals can be caught");
    verbose.map_or_else(open, tell)
}

/// Shows a command of an administrator, and what it prints.
pub fn show(typed: &str, command: &mut Command) {
    println!("\n$ {typed}");
    command.status().expect("the client was built");
    println!();
}
