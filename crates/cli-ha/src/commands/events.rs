//! `ctool ha events` and `ctool ha history`.

use std::time::Duration;

use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::print_error;
use coordinatool_cli_common::text::now;
use coordinatool_ha_api::events::Event;
use coordinatool_ha_api::status::Status;
use coordinatool_http_client::address::segment;

use crate::options::EventsOptions;
use crate::outcome::Outcome;
use crate::output::events::{print_event, print_failures};

/// Delay before reconnecting to a broken event stream.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

fn path(object: Option<&str>, since: Option<i64>, limit: Option<u64>) -> String {
    let parts = [
        object.map(|object| format!("object={}", segment(object))),
        since.map(|since| format!("since={since}")),
        limit.map(|limit| format!("limit={limit}")),
    ];
    let query = parts.into_iter().flatten().collect::<Vec<_>>().join("&");
    format!("/api/v1/ha/events{}{query}", if query.is_empty() { "" } else { "?" })
}

/// Prints past events, and with `--follow` also new ones.
pub async fn run(api: &Api, options: &EventsOptions) -> Outcome {
    // The manager returns the events that are later than `since`.
    let since = options.since.map(|time| now().saturating_sub(nanoseconds(time)));
    let object = options.object.as_deref();
    let mut last_event_ns = since.unwrap_or_else(now);

    match api.get::<Vec<Event>>(&path(object, since, options.limit)).await {
        Ok(events) => {
            for event in &events {
                print_event(event, options.json);
                last_event_ns = last_event_ns.max(event.at);
            }
        }
        Err(error) => return Outcome::failed(error),
    }

    if !options.follow {
        return Outcome::Done;
    }
    follow(api, object, last_event_ns, options.json).await
}

fn nanoseconds(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

/// Prints the events after `last_event_ns` as they occur, and reconnects if the manager restarts. With
/// `object`, prints only the events that concern it. Returns only after an error other than a lost
/// connection.
async fn follow(api: &Api, object: Option<&str>, mut last_event_ns: i64, json: bool) -> Outcome {
    let mut has_warned = false;
    loop {
        // A new stream starts after the last event that was received, so that no event is lost.
        let path = format!("/api/v1/ha/events/stream?since={last_event_ns}");
        let stream = api.follow(&path, |data| {
            let event: Event =
                serde_json::from_str(data).map_err(|error| ApiError::Strange(error.to_string()))?;
            last_event_ns = last_event_ns.max(event.at);
            has_warned = false;
            if object.is_none_or(|object| concerns(&event, object)) {
                print_event(&event, json);
            }
            Ok(())
        });

        match stream.await {
            // The manager has stopped or is restarting.
            Ok(()) | Err(ApiError::Lost(_) | ApiError::NoManager { .. }) => {}
            Err(error) => return Outcome::failed(error),
        }

        // Warn once per outage, not for each attempt. An event ends the outage.
        if !has_warned {
            print_error("lost the connection to the HA manager; reconnecting");
            has_warned = true;
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

fn concerns(event: &Event, object: &str) -> bool {
    event.object == object || event.host.as_ref().is_some_and(|host| host.as_str() == object)
}

/// Prints all stored events of a resource, group or host, followed by its uncleared failures.
pub async fn history(api: &Api, object: &str, json: bool) -> Outcome {
    let events = api.get::<Vec<Event>>(&path(Some(object), Some(0), None)).await;
    let status = api.get::<Status>("/api/v1/ha/status").await;
    let (events, status) = match (events, status) {
        (Ok(events), Ok(status)) => (events, status),
        (Err(error), _) | (_, Err(error)) => return Outcome::failed(error),
    };

    for event in &events {
        print_event(event, json);
    }
    if json {
        return Outcome::Done;
    }

    // An object that was removed from the configuration may still have events.
    if events.is_empty() && !has_object(&status, object) {
        return Outcome::failed(format!(
            "no resource, group or host is named '{object}', and no event mentions it"
        ));
    }
    print_failures(&status, object);
    Outcome::Done
}

fn has_object(status: &Status, name: &str) -> bool {
    let mut resources = status.groups.iter().flat_map(|group| &group.resources);
    resources.any(|resource| resource.id.as_str() == name)
        || status.groups.iter().any(|group| group.id.as_str() == name)
        || status.hosts.iter().any(|host| host.id.as_str() == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_escaped() {
        assert_eq!(path(None, None, None), "/api/v1/ha/events");
        assert_eq!(path(Some("a&b"), Some(5), Some(2)), "/api/v1/ha/events?object=a%26b&since=5&limit=2");
    }
}
