//! `ctool hsm status` and `ctool hsm top`.

use std::io::{self, IsTerminal};
use std::time::Duration;

use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::print;
use coordinatool_cli_common::table::{columns, screen};
use coordinatool_hsm_api::Top;
use serde_json::Value;

use super::failover::{STATUS_TAKEOVER_TIMEOUT, query_status};
use crate::options::hsm::{StatusOptions, TopOptions};
use crate::outcome::{CommandError, CommandResult, Outcome, print_json};
use crate::output::status::{loads, render_status};

/// The refresh interval of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(2);

/// Prints the status once, or repeatedly with `--watch`.
pub async fn status(api: &Api, options: StatusOptions) -> CommandResult {
    let terminal = io::stdout().is_terminal();
    loop {
        let status = query_status(api, STATUS_TAKEOVER_TIMEOUT).await.map_err(CommandError::from);
        if options.plain.json {
            print_json(&status?)?;
        } else {
            let shown = status.and_then(|status| render_status(&status, columns()));
            let text = match shown {
                // Keep watching while the daemon restarts.
                Err(error) if options.watch => format!("{}\n", error.message()),
                other => other?,
            };
            print(&if options.watch { screen(&text, terminal) } else { text });
        }

        if !options.watch {
            return Ok(Outcome::Done);
        }
        tokio::time::sleep(WATCH_INTERVAL).await;
    }
}

/// Prints the load tables. On a terminal, refreshes them until interrupted.
pub async fn top(api: &Api, options: &TopOptions) -> CommandResult {
    let path = format!("/api/v1/hsm/top?tags={}", options.tags);
    if options.plain.json {
        let all: Value = api.get(&path).await?;
        print_json(&all)?;
        return Ok(Outcome::Done);
    }
    if options.once || !io::stdout().is_terminal() {
        let top: Top = api.get(&path).await?;
        print(&loads(&top, columns()));
        return Ok(Outcome::Done);
    }

    // If a query fails, show the error instead of the tables and continue. The daemon may be restarting.
    loop {
        let text = match api.get::<Top>(&path).await {
            Ok(top) => loads(&top, columns()),
            Err(error) => format!("{}\n", CommandError::from(error).message()),
        };
        print(&screen(&text, true));
        tokio::time::sleep(options.interval.max(Duration::from_millis(100))).await;
    }
}
