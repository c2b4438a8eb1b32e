//! `coordinatool-agent`: the HA agent, which runs on each Lustre server.

use std::process::ExitCode;

fn main() -> ExitCode {
    coordinatool::agent::main()
}
