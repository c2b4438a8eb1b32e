//! Entry point of the simulator binary; see `coordinatool-sim --help`.

use std::process::ExitCode;

fn main() -> ExitCode {
    coordinatool_sim::cli::main()
}
