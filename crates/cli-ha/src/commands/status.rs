//! `ctool ha status` and `ctool ha hastat`.

use std::io::{self, IsTerminal};
use std::time::Duration;

use coordinatool_base::error::Result;
use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::print;
use coordinatool_cli_common::table::{columns, screen};
use coordinatool_cli_common::text;
use coordinatool_ha_api::status::Status;
use serde::Deserialize;

use crate::options::StatusOptions;
use crate::outcome::Outcome;
use crate::output;

/// The refresh interval of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// Prints the status once, or repeatedly with `--watch`.
pub async fn run(api: &Api, options: &StatusOptions) -> Outcome {
    if !options.watch {
        match fetch_and_render(api, options).await {
            Ok(text) => print(&text),
            Err(error) => return Outcome::failed(error),
        }
        return Outcome::Done;
    }

    // An error does not end the watch, because the manager may only be restarting.
    let is_terminal = io::stdout().is_terminal();
    loop {
        let text = fetch_and_render(api, options).await.unwrap_or_else(|error| format!("{error}\n"));
        print(&if options.json { text } else { screen(&text, is_terminal) });
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

pub(crate) async fn hastat(api: &Api) -> Outcome {
    match api.get::<Status>("/api/v1/ha/status").await {
        Ok(status) => print(&output::hastat::render(status.groups)),
        Err(error) => return Outcome::failed(error),
    }
    Outcome::Done
}

/// Renders a status that was fetched as untyped JSON, with the default options.
///
/// # Errors
/// Fails if `status` is not a valid status.
pub fn render_json(status: &serde_json::Value) -> Result<String, ApiError> {
    let status = Status::deserialize(status).map_err(|error| ApiError::Strange(error.to_string()))?;
    Ok(output::status::render(&status, text::now(), &StatusOptions::default(), columns()))
}

async fn fetch_and_render(api: &Api, options: &StatusOptions) -> Result<String> {
    let path = "/api/v1/ha/status";
    if options.json {
        // Pass the JSON through untyped, so that fields from a newer manager are kept.
        let status: serde_json::Value = api.get(path).await?;
        return Ok(if options.watch { format!("{status}\n") } else { format!("{status:#}\n") });
    }

    let status: Status = api.get(path).await?;
    Ok(output::status::render(&status, text::now(), options, columns()))
}
