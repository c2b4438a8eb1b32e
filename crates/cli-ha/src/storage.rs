//! `storage`: a storage plugin changes something.

use std::path::Path;

use clap::Args;
use coordinatool_cli_common::api::Api;
use coordinatool_system::files::read_whole;
use serde_json::{Map, Value};

use super::Outcome;
use super::act::Order;
use super::options::Asking;
use crate::confirmation;

/// No secret is longer, in bytes.
const MAX_SECRET: u64 = 16 << 10;

/// `storage`.
#[derive(Debug, Args)]
pub struct StorageOptions {
    /// The server that has the plugin
    pub host: String,
    /// The name of its file there
    pub plugin: String,
    /// What it is to do: locate, replace, ...
    pub action: String,
    /// The id of one of its components
    pub component: String,
    /// Further arguments; they are kept in the history
    #[arg(value_name = "NAME=VALUE", value_parser = pair)]
    pub arguments: Vec<(String, String)>,
    /// An argument that is neither stored nor shown, from a file (repeatable)
    #[arg(long, value_name = "NAME=FILE", value_parser = pair)]
    pub secret: Vec<(String, String)>,
    /// How it is done.
    #[command(flatten)]
    pub asking: Asking,
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').filter(|(name, _)| !name.is_empty()).ok_or("it lacks NAME=")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// The text of a file, without the end of its last line.
fn read_secret((name, file): (String, String)) -> Result<(String, Value), String> {
    // The file is not named: who mistakes this option has put the secret in its place.
    let failed = |why: String| format!("the file of --secret {name} cannot be read: {why}");
    let bytes = read_whole(Path::new(&file), MAX_SECRET).map_err(|error| failed(error.to_string()))?;
    let text = String::from_utf8(bytes).map_err(|error| failed(error.to_string()))?;
    Ok((name, text.trim_end_matches(['\r', '\n']).into()))
}

/// Shows the plugin's plan, asks, and has it carried out.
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
