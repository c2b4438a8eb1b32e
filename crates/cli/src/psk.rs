//! `ctool psk`: pre-shared keys, with which the HSM daemon and its movers and clients authenticate each
//! other.

use std::process::ExitCode;

use coordinatool_cli_common::console::{print_error, say};
use coordinatool_tls::mover::{Psk, psk};

use crate::options::tree::PskCommand;

/// Creates a key file or reads one, and prints the id of the key. The key itself is never printed.
pub(crate) fn run(command: &PskCommand) -> ExitCode {
    let result = match command {
        PskCommand::New { file } => psk::create(file).map(|id| {
            format!(
                "{}: key {id}; copy this file to the hosts of the daemon and of all movers (owner root, \
                 mode 0600), and set psk_file on each of these hosts",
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
