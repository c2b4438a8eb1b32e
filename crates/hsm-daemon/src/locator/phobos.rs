//! The Phobos locator. `coordinatool locate-phobos LIBRARY COPIES` reads the same lines as any locator
//! program, and calls `phobos_locate` for each.
//!
//! The library runs in a separate process because it connects to a database and keeps hidden state, and a
//! crash or hang in it must not affect the daemon.

use std::io::{self, BufRead, Write};
use std::process::ExitCode;

use super::phobos_sys::Phobos;

/// The subcommand that runs the Phobos locator instead of the daemon.
pub const COMMAND: &str = "locate-phobos";

/// Returns the command line that runs the Phobos locator with this library.
pub fn command(library: &str, copies: bool) -> io::Result<Vec<String>> {
    let program = std::env::current_exe()?;
    let program = program.to_str().ok_or(io::ErrorKind::InvalidInput)?;
    let copies = if copies { "copies" } else { "no-copies" };
    Ok([program, COMMAND, library, copies].map(str::to_owned).to_vec())
}

/// Exit code when the library cannot be used.
pub const NO_LIBRARY: u8 = 3;

/// Responds to the queries on stdin until EOF.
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

    let mut out = io::stdout().lock();
    for query in io::stdin().lock().lines().map_while(Result::ok) {
        if respond(&phobos, &query, &mut out).and_then(|()| out.flush()).is_err() {
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

/// Writes the response to a line `FID ACTION ARCHIVE FOCUS OID`. After a failed lookup it writes no line,
/// which is how the daemon learns of the failure.
fn respond(phobos: &Phobos, query: &str, out: &mut impl Write) -> io::Result<()> {
    let mut words = query.splitn(5, ' ');
    let fid = words.next().unwrap_or_default();
    let focus = words.nth(2).filter(|&focus| focus != "-");
    let Some(oid) = words.next().filter(|&oid| oid != "-") else {
        eprintln!("coordinatool: cannot locate {fid}: the file has no Phobos object id");
        return Ok(());
    };

    match phobos.locate(oid, focus) {
        Ok(Some(host)) => writeln!(out, "{fid} - {host}"),
        Ok(None) => writeln!(out, "{fid}"),
        Err(error) => {
            eprintln!("coordinatool: Phobos cannot locate {fid} ({oid}): {error}");
            Ok(())
        }
    }
}
