//! `fs` and `site`: file systems as wholes.

pub mod drafts;
pub mod drain;
pub mod orders;
mod show;

use clap::Subcommand;
use coordinatool_cli_common::api::Api;

use self::drafts::ImportOptions;
use super::Outcome;

/// Commands of `fs`.
#[derive(Debug, Subcommand)]
pub enum FsCommand {
    /// Show the file systems: those of the configuration, drafts, and what is only found mounted
    List {
        /// All of it as JSON
        #[arg(long)]
        json: bool,
    },
    /// Show the targets of a file system
    Show {
        /// The file system
        name: String,
        /// All of it as JSON
        #[arg(long)]
        json: bool,
    },
    /// Put a file system that is mounted into the configuration; shows its file and asks first
    Import(ImportOptions),
    /// What changes a file system.
    #[command(flatten)]
    Order(orders::FsOrder),
}

/// Carries a command out.
pub async fn run(api: &Api, command: FsCommand) -> Outcome {
    match command {
        FsCommand::List { json } => show::run(api, None, json).await,
        FsCommand::Show { name, json } => show::run(api, Some(&name), json).await,
        FsCommand::Import(options) => drafts::import(api, options).await.unwrap_or_else(|outcome| outcome),
        FsCommand::Order(order) => orders::run(api, order).await,
    }
}
