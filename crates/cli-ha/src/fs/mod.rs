//! `ctool fs` and `ctool site`: commands that act on whole file systems or on all servers.

pub mod drafts;
pub mod drain;
pub mod orders;
mod show;

use clap::Subcommand;
use coordinatool_cli_common::api::Api;

use self::drafts::ImportOptions;
use super::Outcome;

/// The subcommands that `ctool fs` shares with its older form `ha fs`.
#[derive(Debug, Subcommand)]
pub enum FsCommand {
    /// List configured, drafted and mounted file systems
    ///
    /// Hosts that do not respond within three seconds are reported.
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show a file system's targets with their states, hosts and devices
    Show {
        /// Name of the file system
        name: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Add a running file system to the configuration
    ///
    /// The command drafts ha.d/NAME.yaml from the mounted targets, shows it, prompts, writes it and reloads
    /// the manager. With --dry-run it only shows the draft. A target that already has a resource keeps it; a
    /// ZFS target must have one beforehand. Every other target gets its current host as home, and may fail
    /// over to the hosts that see its serial number under the same path. Nothing is changed on the servers.
    Import(ImportOptions),
    #[command(flatten)]
    Order(orders::FsOrder),
}

/// Runs an `fs` subcommand.
pub async fn run(api: &Api, command: FsCommand) -> Outcome {
    match command {
        FsCommand::List { json } => show::run(api, None, json).await,
        FsCommand::Show { name, json } => show::run(api, Some(&name), json).await,
        FsCommand::Import(options) => drafts::import(api, options).await.unwrap_or_else(|outcome| outcome),
        FsCommand::Order(order) => orders::run(api, order).await,
    }
}
