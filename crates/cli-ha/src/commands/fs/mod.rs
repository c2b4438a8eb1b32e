//! `ctool fs` and `ctool site`: commands that act on whole file systems or on all servers.

pub mod changes;
pub(crate) mod drafts;
mod drain;
mod show;

use coordinatool_cli_common::api::Api;

use crate::commands::{param, storage};
use crate::options::{FsCommand, FsSubcommand};
use crate::outcome::Outcome;

/// Runs a verb of `ctool fs`.
pub async fn run_subcommand(api: &Api, command: FsSubcommand) -> Outcome {
    match command {
        FsSubcommand::Common(command) => run(api, command).await,
        FsSubcommand::Discover { options, backend } => {
            drafts::discover(api, &options, backend.zfs.as_ref()).await
        }
        FsSubcommand::Param(options) => param::run(api, options).await,
        FsSubcommand::Storage(options) => storage::run(api, options).await,
    }
}

/// Runs a verb that `ha fs` also has.
pub async fn run(api: &Api, command: FsCommand) -> Outcome {
    match command {
        FsCommand::List { json } => show::run(api, None, json).await,
        FsCommand::Show { name, json } => show::run(api, Some(&name), json).await,
        FsCommand::Import(options) => drafts::import(api, options).await.unwrap_or_else(|outcome| outcome),
        FsCommand::Order(change) => changes::run(api, change).await,
    }
}
