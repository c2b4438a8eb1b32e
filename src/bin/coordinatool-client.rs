//! `coordinatool-client`: the command line, under the name and with the defaults of the C client.

use std::process::ExitCode;

fn main() -> ExitCode {
    coordinatool::client::program(std::env::args_os())
}
