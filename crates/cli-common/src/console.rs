//! How subcommands print, complain and end.

use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::OnceLock;

/// What errors begin with.
pub static PROGRAM: OnceLock<&str> = OnceLock::new();

/// Lines that cannot steer a terminal: they may quote what a program on a server has printed.
pub fn plain(text: &str) -> String {
    text.replace(|letter: char| letter.is_control() && !"\t\n".contains(letter), " ")
}

/// Says why something failed; nobody can be told if that does not work.
pub fn complain(message: &str) {
    let message = plain(message);
    let _ = writeln!(io::stderr(), "{}: {message}", PROGRAM.get_or_init(|| "coordinatool-client"));
}

/// Prints a line. A reader that has gone away (`| head`) ends the program, as it would by SIGPIPE.
pub fn say(line: &str) {
    print(&format!("{line}\n"));
}

/// See [`say`].
pub fn print(text: &str) {
    let mut out = io::stdout().lock();
    if out.write_all(text.as_bytes()).and_then(|()| out.flush()).is_err() {
        std::process::exit(1);
    }
}

/// Runs a subcommand to its end.
pub fn run_async(work: impl Future<Output = impl Into<ExitCode>>) -> ExitCode {
    match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(work).into(),
        Err(error) => {
            complain(&format!("cannot begin: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Help and version end well, everything else with 2.
pub fn usage(error: &clap::Error) -> ExitCode {
    let _ = error.print();
    if error.use_stderr() { ExitCode::from(2) } else { ExitCode::SUCCESS }
}
