//! The command line of `ctool fs storage`.

use clap::Args;
use coordinatool_base::error::Result;

use super::common::ConfirmOptions;

/// Options of `ctool fs storage`.
#[derive(Debug, Args)]
pub struct StorageOptions {
    /// Server on which the plugin is installed
    pub host: String,
    /// File name of the plugin
    pub plugin: String,
    /// Action to run, such as locate or replace
    pub action: String,
    /// Id of the hardware component to act on
    pub component: String,
    /// Arguments for the action; they are recorded in the history
    #[arg(value_name = "NAME=VALUE", value_parser = parse_assignment)]
    pub arguments: Vec<(String, String)>,
    /// Read an argument from a file of at most 16 KiB; it is neither recorded nor shown (repeatable)
    #[arg(long, value_name = "NAME=FILE", value_parser = parse_assignment)]
    pub secret: Vec<(String, String)>,
    #[command(flatten)]
    pub asking: ConfirmOptions,
}

fn parse_assignment(text: &str) -> Result<(String, String)> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("the value must start with NAME=".into()),
    }
}
