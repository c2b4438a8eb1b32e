//! The entry points of the HA commands, with shell completion added.

use std::ffi::OsString;
use std::process::ExitCode;

use super::complete;

/// The program `coordinatool-client ha`: arguments from `ha` on.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    coordinatool_cli_ha::main(args, complete::script)
}

/// The program `halo`.
pub fn halo_main(args: impl Iterator<Item = OsString>) -> ExitCode {
    let mut args = args.peekable();
    let name = args.next();
    if args.peek().is_some_and(|word| word == complete::ASK) {
        return complete::answer(complete::halo(), args.skip(1));
    }
    coordinatool_cli_ha::halo::main(name.into_iter().chain(args))
}
