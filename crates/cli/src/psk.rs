//! `ctool psk`: pre-shared keys, with which the HSM daemon and its movers and clients authenticate each other.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Subcommand;
use coordinatool_cli_common::console::{print_error, say};
use coordinatool_tls::mover::{Psk, psk};

use crate::router::{self, Program};

/// The verbs of `ctool psk`.
#[derive(Debug, Subcommand)]
pub enum PskCommand {
    /// Write a new key to a file that only its owner can read
    New {
        /// File to create; an existing file is never overwritten
        file: PathBuf,
    },
    /// Check a key file and print the key's id, which is the same for every copy of the key
    Show {
        /// Key file to check
        file: PathBuf,
    },
}

pub(crate) fn run(command: &PskCommand) -> ExitCode {
    let result = match command {
        PskCommand::New { file } => psk::create(file).map(|id| {
            format!(
                "{}: key {id}; copy it to the daemon's host and every mover (owner root, mode 0600), and set \
                 psk_file there",
                file.display()
            )
        }),
        PskCommand::Show { file } => {
            Psk::read(file).map(|key| format!("{}: key {}", file.display(), key.id()))
        }
    };
    match result {
        Ok(text) => {
            say(&text);
            ExitCode::SUCCESS
        }
        Err(error) => {
            print_error(&error.to_string());
            ExitCode::FAILURE
        }
    }
}

/// Returns the clap definition of `psk`. Exported by earlier releases.
pub fn command() -> clap::Command {
    PskCommand::augment_subcommands(clap::Command::new("psk"))
}

/// Runs `psk`. The first of `args` is ignored. Exported by earlier releases.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    router::run(Program::Client, std::iter::once("psk".into()).chain(args.skip(1)).collect())
}
