//! The command line of the service.

use std::path::PathBuf;

use clap::{ArgAction, Parser};
use coordinatool_policy_core::config::{DEFAULT_PATH, PATH_ENV};

/// Archive, release, mirror and migrate the files of a Lustre file system by rules
#[derive(Debug, Parser)]
#[command(name = crate::PROGRAM, version = coordinatool_base::VERSION)]
#[command(after_help = "Use `ctool policy` to check a policy file and to control the engine.")]
pub struct Options {
    /// The policy file
    #[arg(long, value_name = "FILE", env = PATH_ENV, default_value = DEFAULT_PATH)]
    pub policy: PathBuf,
    /// Also log each file that a rule processes or skips
    #[arg(short, long, action = ArgAction::Count)]
    pub verbose: u8,
}
