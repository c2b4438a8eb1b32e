//! Output, error messages and the async runtime of a command.

use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::OnceLock;

use crate::progress::suspend;

/// The name under which the program was called. Set it before printing any error.
pub static PROGRAM: OnceLock<&str> = OnceLock::new();

/// Returns the name under which the program was called.
pub fn program_name() -> &'static str {
    PROGRAM.get_or_init(|| "coordinatool-client")
}

/// Replaces control characters other than tab and newline, so that text from a server cannot send escape
/// sequences to the terminal.
pub fn plain(text: &str) -> String {
    text.replace(|letter: char| crate::text::controls_terminal(letter) && !"\t\n".contains(letter), " ")
}

/// Prints an error or warning to standard error, prefixed with the program name.
pub fn print_error(message: &str) {
    // A failed write to standard error cannot be reported.
    let _ = suspend(|| writeln!(io::stderr(), "{}: {}", program_name(), plain(message)));
}

/// Like [`print()`], and appends a newline.
pub fn say(line: &str) {
    print(&format!("{line}\n"));
}

/// Prints to standard output. Exits with 1 if the write fails, for example because `head` closed the pipe.
pub fn print(text: &str) {
    let written = suspend(|| {
        let mut out = io::stdout().lock();
        out.write_all(text.as_bytes()).and_then(|()| out.flush())
    });
    if written.is_err() {
        std::process::exit(1);
    }
}

/// Runs a command on a single-threaded runtime and returns its exit code.
pub fn run_async(work: impl Future<Output = impl Into<ExitCode>>) -> ExitCode {
    match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(work).into(),
        Err(error) => {
            print_error(&format!("cannot start the async runtime: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Prints clap's output. Returns exit code 0 for `--help` and `--version`, and 2 for a usage error.
pub fn usage(error: &clap::Error) -> ExitCode {
    let _ = error.print();
    if error.use_stderr() { ExitCode::from(2) } else { ExitCode::SUCCESS }
}

/// Formats the examples at the end of a command's help. Each is a description and a command line.
pub fn examples(examples: &[(&str, &str)]) -> String {
    let examples: Vec<String> =
        examples.iter().map(|(description, line)| format!("  # {description}\n  {line}")).collect();
    format!("Examples:\n{}", examples.join("\n\n"))
}
