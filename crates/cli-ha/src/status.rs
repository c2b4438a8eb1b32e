//! `ctool ha status`.

use std::io::{self, IsTerminal};
use std::time::Duration;

use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::print;
use coordinatool_cli_common::table::{columns, screen};
use coordinatool_cli_common::text;
use coordinatool_ha_model::status::Status;
use serde::Deserialize;

use super::Outcome;
use super::options::StatusOptions;
use crate::overview;

/// The refresh interval of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// Prints the status once, or repeatedly with `--watch`.
pub async fn run(api: &Api, options: &StatusOptions) -> Outcome {
    let terminal = io::stdout().is_terminal();
    loop {
        let shown = show(api, options).await;
        if !options.watch {
            return match shown {
                Ok(text) => {
                    print(&text);
                    Outcome::Done
                }
                Err(error) => Outcome::failed(error),
            };
        }
        let text = shown.unwrap_or_else(|error| format!("{error}\n"));
        print(&if options.json { text } else { screen(&text, terminal) });
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

/// Renders a status that was fetched as untyped JSON, with the default options.
///
/// # Errors
/// Fails if `status` is not a valid status.
pub fn render_json(status: &serde_json::Value) -> Result<String, ApiError> {
    let status = Status::deserialize(status).map_err(|error| ApiError::Strange(error.to_string()))?;
    Ok(overview::render(&status, text::now(), &StatusOptions::default(), columns()))
}

async fn show(api: &Api, options: &StatusOptions) -> Result<String, String> {
    let path = "/api/v1/ha/status";
    if options.json {
        // Pass the JSON through untyped, so that fields from a newer manager are kept.
        let status: serde_json::Value = api.get(path).await.map_err(|error| error.to_string())?;
        let text = if options.watch { Ok(status.to_string()) } else { serde_json::to_string_pretty(&status) };
        return text.map(|text| text + "\n").map_err(|error| error.to_string());
    }
    let status: Status = api.get(path).await.map_err(|error| error.to_string())?;
    Ok(overview::render(&status, text::now(), options, columns()))
}
