//! `coordinatool-policy`: runs the policy engine, and the `ctool` commands that need its index or its API.
//!
//! This crate is internal to coordinatool. Its interface can change in any version.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod archives;
mod commands;
mod coordinator;
pub mod options;
mod service;
pub mod setup;

use std::process::ExitCode;

use clap::Parser;

use self::options::Options;

const PROGRAM: &str = "coordinatool-policy";

pub fn main() -> ExitCode {
    if let Some(code) = commands::run_if_requested() {
        return code;
    }
    // Runs and commands are logged at the level `info`, and always belong in the log.
    let verbosity = |options: &Options| options.verbose.saturating_add(1);
    coordinatool_system::service::main(PROGRAM, Options::try_parse(), verbosity, service::run)
}
