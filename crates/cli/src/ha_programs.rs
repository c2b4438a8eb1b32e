//! Entry points for the HA commands, which add shell completion to those of `coordinatool-cli-ha`.

use std::ffi::OsString;
use std::process::ExitCode;

use crate::complete;
use crate::router::{self, Program};

/// Runs `coordinatool-client ha`. The first of `args` is ignored. This function is part of the released Rust
/// interface, so it must remain.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    router::run(Program::Client, std::iter::once("ha".into()).chain(args.skip(1)).collect())
}

/// Runs the program `halo`. `args` starts with the program name.
pub fn halo_main(args: impl Iterator<Item = OsString>) -> ExitCode {
    let mut args = args.peekable();
    let name = args.next();
    if args.peek().is_some_and(|word| word == complete::ASK) {
        return complete::answer(complete::halo(), args.skip(1));
    }
    coordinatool_cli_ha::halo::main(name.into_iter().chain(args))
}
