//! `halo`: a HALO-compatible command line for the HA manager.

use std::process::ExitCode;

fn main() -> ExitCode {
    coordinatool::client::ha::halo_main(std::env::args_os())
}
