//! `fs` and `site`: file systems as wholes.

pub mod drain;
pub mod orders;

use clap::Subcommand;

use super::Outcome;
use super::api::Api;

/// `fs`.
#[derive(Debug, Subcommand)]
pub enum FsCommand {
    /// What changes a file system.
    #[command(flatten)]
    Order(orders::FsOrder),
}

/// Carries out `fs`.
pub async fn run(api: &Api, command: FsCommand) -> Outcome {
    match command {
        FsCommand::Order(order) => orders::run(api, order).await,
    }
}
