//! `ctool`: the command line for HSM and high availability. The packages install it as a link to
//! `coordinatool-client`, which is the same program.

use std::process::ExitCode;

fn main() -> ExitCode {
    coordinatool::client::program(std::env::args_os())
}
