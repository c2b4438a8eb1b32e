//! `ctool fs storage`: runs an action of a storage plugin.

use std::path::Path;

use coordinatool_base::error::{Context, Result};
use coordinatool_cli_common::api::Api;
use coordinatool_system::files::read_whole;
use serde_json::{Map, Value};

use crate::commands::confirmation;
use crate::commands::submit::CommandRequest;
use crate::options::StorageOptions;
use crate::outcome::Outcome;

const MAX_SECRET_BYTES: u64 = 16 << 10;

/// Reads the secret from `file` and removes trailing line breaks.
fn read_secret((name, file): (String, String)) -> Result<(String, Value)> {
    // Do not print the file name: a user who misunderstands the option passes the secret itself.
    let operation = format!("cannot read the file for --secret {name}");
    let bytes = read_whole(Path::new(&file), MAX_SECRET_BYTES).context(&operation)?;
    let text = String::from_utf8(bytes).context(&operation)?;
    Ok((name, text.trim_end_matches(['\r', '\n']).into()))
}

/// Shows the plugin's plan, prompts for confirmation, and runs the action.
pub(crate) async fn run(api: &Api, options: StorageOptions) -> Outcome {
    let secrets: Map<_, _> = match options.secret.into_iter().map(read_secret).collect() {
        Ok(secrets) => secrets,
        Err(error) => return Outcome::usage(&error),
    };
    let request = CommandRequest::host(&options.host, "storage")
        .with("plugin", options.plugin)
        .with("action", options.action)
        .with("component", options.component)
        .with("arguments", Value::from_iter(options.arguments))
        .with("secrets", secrets);
    confirmation::prompt_and_submit(api, request, options.asking).await
}
