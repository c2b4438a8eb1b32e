//! `ctool hsm events`: streams the daemon's events.

use std::time::Duration;

use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::{print, print_error};
use coordinatool_cli_common::table::{columns, folded};
use coordinatool_hsm_api::{Event, EventKind, Select};

use super::selection::{resolve_fid, url_query};
use crate::options::hsm::EventsOptions;
use crate::outcome::{CommandError, CommandResult};
use crate::output::events::line;

/// The width of the timestamp. Continuation lines are indented by this much.
const INDENT: usize = 21;
/// Delay before reconnecting to a broken event stream.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// Prints events as they occur, and reconnects after a restart or a takeover. After `--count` events, it
/// exits the process. It returns only with an error.
pub async fn events(api: &Api, options: &EventsOptions) -> CommandResult {
    let path = stream_path(options)?;
    let mut printed_count: u64 = 0;
    let mut stream = StreamState::NeverConnected;
    loop {
        let following = api.follow(&path, |data| {
            print_event(data, options)?;
            stream = StreamState::Receiving;
            printed_count += 1;
            // The callback can end `follow` only with an error, so exit here.
            if options.count.is_some_and(|count| printed_count == count.get()) {
                std::process::exit(0);
            }
            Ok(())
        });

        match following.await {
            // The stream has ended or broken.
            Ok(()) | Err(ApiError::Lost(_)) => {}
            // The daemon was reachable earlier, so it is probably restarting, or a standby is taking over.
            Err(error) if stream != StreamState::NeverConnected && error.is_temporary() => {}
            Err(error) => return Err(error.into()),
        }

        // Warn once per outage.
        if stream != StreamState::Reconnecting {
            stream = StreamState::Reconnecting;
            print_error("lost the connection to the HSM daemon; reconnecting");
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StreamState {
    NeverConnected,
    Receiving,
    /// The loss of the connection has been reported, and no event has arrived since.
    Reconnecting,
}

fn stream_path(options: &EventsOptions) -> Result<String, CommandError> {
    let mut parameters = Vec::new();
    if !options.kind.is_empty() {
        parameters.push(("kind", options.kind.join(",")));
    }
    if let Some(word) = &options.file {
        parameters.push(("fid", resolve_fid(word)?.to_string()));
    }
    parameters.extend(options.mover.clone().map(|mover| ("mover", mover)));
    if options.failed {
        parameters.push(("failed", "true".to_owned()));
    }
    Ok(format!("/api/v1/hsm/events{}", url_query(&Select::default(), &parameters)))
}

fn print_event(json: &str, options: &EventsOptions) -> Result<(), ApiError> {
    let event: Event = serde_json::from_str(json).map_err(|error| ApiError::Strange(error.to_string()))?;
    if event.kind == EventKind::End {
        print_error(event.text.as_deref().unwrap_or("the daemon closed the event stream"));
    }

    if options.plain.json {
        print(&format!("{json}\n"));
    } else {
        print(&(folded(line(&event).trim_end(), INDENT, columns()) + "\n"));
    }
    Ok(())
}
