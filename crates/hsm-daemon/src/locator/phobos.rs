//! The Phobos locator. `coordinatool locate-phobos LIBRARY COPIES` reads the same lines as any locator
//! program, and calls `phobos_locate` for each.
//!
//! The library runs in a separate process because it connects to a database and keeps hidden state, and a
//! crash or hang in it must not affect the daemon.

use std::io::{BufRead, Write};
use std::process::ExitCode;

use super::phobos_sys::Phobos;

/// The subcommand that runs the Phobos locator instead of the daemon.
pub const COMMAND: &str = "locate-phobos";

/// Returns the command line that runs the Phobos locator with this library.
pub fn command(library: &str, copies: bool) -> std::io::Result<Vec<String>> {
    let program = std::env::current_exe()?;
    let program = program.to_str().ok_or(std::io::ErrorKind::InvalidInput)?;
    let copies = if copies { "copies" } else { "no-copies" };
    Ok([program, COMMAND, library, copies].map(str::to_owned).to_vec())
}

/// Exit code when the library cannot be used.
pub const NO_LIBRARY: u8 = 3;

/// Answers queries from stdin until EOF.
pub fn main(arguments: &[String]) -> ExitCode {
    let [library, copies] = arguments else {
        eprintln!("usage: coordinatool {COMMAND} LIBRARY copies|no-copies");
        return ExitCode::FAILURE;
    };
    let phobos = match Phobos::load(library, copies == "copies") {
        Ok(phobos) => phobos,
        Err(error) => {
            eprintln!("coordinatool: cannot load the Phobos library: {error}");
            return ExitCode::from(NO_LIBRARY);
        }
    };
    let mut out = std::io::stdout().lock();
    for line in std::io::stdin().lock().lines().map_while(Result::ok) {
        let mut words = line.splitn(5, ' ');
        let fid = words.next().unwrap_or_default();
        let focus = words.nth(2).filter(|&focus| focus != "-");
        let Some(oid) = words.next().filter(|&oid| oid != "-") else {
            eprintln!("coordinatool: cannot locate {fid}: the file has no Phobos object id");
            continue;
        };
        // The daemon treats a file without a response line as a failed lookup.
        let written = match phobos.locate(oid, focus) {
            Ok(Some(host)) => writeln!(out, "{fid} - {host}"),
            Ok(None) => writeln!(out, "{fid}"),
            Err(error) => {
                eprintln!("coordinatool: Phobos cannot locate {fid} ({oid}): {error}");
                Ok(())
            }
        };
        if written.and_then(|()| out.flush()).is_err() {
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}
