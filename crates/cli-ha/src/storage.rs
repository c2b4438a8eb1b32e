//! `ctool fs storage`: runs an action of a storage plugin.

use std::path::Path;

use clap::Args;
use coordinatool_cli_common::api::Api;
use coordinatool_system::files::read_whole;
use serde_json::{Map, Value};

use super::Outcome;
use super::act::Order;
use super::options::Asking;
use crate::confirmation;

const MAX_SECRET_BYTES: u64 = 16 << 10;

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
    #[arg(value_name = "NAME=VALUE", value_parser = pair)]
    pub arguments: Vec<(String, String)>,
    /// Read an argument from a file of at most 16 KiB; it is neither recorded nor shown (repeatable)
    #[arg(long, value_name = "NAME=FILE", value_parser = pair)]
    pub secret: Vec<(String, String)>,
    #[command(flatten)]
    pub asking: Asking,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) =
        text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("the value must start with NAME=")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Reads the secret from `file` and removes trailing line breaks.
fn read_secret((name, file): (String, String)) -> Result<(String, Value), String> {
    // Do not print the file name: a user who misunderstands the option passes the secret itself.
    let failed = |why: String| format!("cannot read the file for --secret {name}: {why}");
    let bytes = read_whole(Path::new(&file), MAX_SECRET_BYTES).map_err(|error| failed(error.to_string()))?;
    let text = String::from_utf8(bytes).map_err(|error| failed(error.to_string()))?;
    Ok((name, text.trim_end_matches(['\r', '\n']).into()))
}

/// Shows the plugin's plan, prompts for confirmation, and runs the action.
pub(super) async fn run(api: &Api, options: StorageOptions) -> Outcome {
    let secrets: Map<_, _> = match options.secret.into_iter().map(read_secret).collect() {
        Ok(secrets) => secrets,
        Err(error) => return Outcome::usage(&error),
    };
    let order = Order::host(&options.host, "storage")
        .with("plugin", options.plugin)
        .with("action", options.action)
        .with("component", options.component)
        .with("arguments", Value::from_iter(options.arguments))
        .with("secrets", secrets);
    confirmation::confirm(api, order, options.asking).await
}
