//! `ctool ha events` and `ctool ha history`.

use std::time::Duration;

use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::{print_error, say};
use coordinatool_cli_common::text::{moment, now, one_line};
use coordinatool_ha_model::state::Event;
use coordinatool_ha_model::status::{Failure, Status};
use coordinatool_http_client::address::segment;

use super::Outcome;
use super::options::EventsOptions;

/// Delay before reconnecting to a broken event stream.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// Formats an event as one line: time, kind, object and comment.
fn line(event: &Event) -> String {
    let mut line = format!("{}  {:<15} {}", moment(event.at), event.event, event.object);
    if let Some(host) = &event.host {
        line.push_str(&format!(" on {host}"));
    }
    if let Some(comment) = &event.comment {
        line.push_str(&format!(": {}", one_line(comment)));
    }
    if event.by != "manager" && !event.by.is_empty() {
        line.push_str(&format!(" (by {})", one_line(&event.by)));
    }
    line
}

fn show(event: &Event, json: bool) {
    if !json {
        say(&line(event));
    } else if let Ok(text) = serde_json::to_string(event) {
        say(&text);
    }
}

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
    let mut last = since.unwrap_or_else(now);
    match api.get::<Vec<Event>>(&path(object, since, options.limit)).await {
        Ok(events) => {
            for event in &events {
                show(event, options.json);
                last = last.max(event.at);
            }
        }
        Err(error) => return Outcome::failed(error),
    }
    if !options.follow {
        return Outcome::Done;
    }
    follow(api, object, last, options.json).await
}

fn nanoseconds(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

/// Prints events as they occur, and reconnects if the manager restarts.
async fn follow(api: &Api, object: Option<&str>, mut last: i64, json: bool) -> Outcome {
    let mut warned = false;
    loop {
        let path = format!("/api/v1/ha/events/stream?since={last}");
        let result = api
            .follow(&path, |data| {
                let event: Event =
                    serde_json::from_str(data).map_err(|error| ApiError::Strange(error.to_string()))?;
                last = last.max(event.at);
                let about = |name: &str| {
                    event.object == name || event.host.as_ref().is_some_and(|host| host.as_str() == name)
                };
                if object.is_none_or(about) {
                    show(&event, json);
                }
                warned = false;
                Ok(())
            })
            .await;
        match result {
            Ok(()) | Err(ApiError::Lost(_) | ApiError::NoManager { .. }) => {
                if !warned {
                    print_error("lost the connection to the HA manager; reconnecting");
                    warned = true;
                }
                tokio::time::sleep(RECONNECT_DELAY).await;
            }
            Err(error) => return Outcome::failed(error),
        }
    }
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
        show(event, json);
    }
    if json {
        return Outcome::Done;
    }
    let resources = || status.groups.iter().flat_map(|group| &group.resources);
    let known = resources().any(|resource| resource.id.as_str() == object)
        || status.groups.iter().any(|group| group.id.as_str() == object)
        || status.hosts.iter().any(|host| host.id.as_str() == object);
    if events.is_empty() && !known {
        return Outcome::failed(format!(
            "no resource, group or host is named '{object}', and no event mentions it"
        ));
    }
    let failures: Vec<_> = resources()
        .flat_map(|resource| resource.failures.iter().map(|failure| (&resource.id, failure)))
        .filter(|(resource, failure)| resource.as_str() == object || failure.host.as_str() == object)
        .collect();
    if !failures.is_empty() {
        say("\nFailures that have not been cleared:");
        for (resource, Failure { at, action, host, what, .. }) in failures {
            say(&format!("{}  {action} of {resource} on {host}: {}", moment(*at), one_line(what)));
        }
        say(&format!("clear them with `ctool ha clear {object}`"));
    }
    Outcome::Done
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_event_is_formatted_as_one_line() {
        let event = Event {
            at: 0,
            event: "failed".into(),
            object: "ost1".into(),
            host: Some("oss1".into()),
            by: "manager".into(),
            comment: Some("start: mount\nfailed".into()),
        };
        assert!(
            line(&event).ends_with("  failed          ost1 on oss1: start: mount; failed"),
            "{}",
            line(&event)
        );
        let event = Event { by: "root (uid 0)".into(), comment: None, host: None, ..event };
        assert!(line(&event).ends_with("  failed          ost1 (by root (uid 0))"), "{}", line(&event));
    }

    #[test]
    fn queries_are_escaped() {
        assert_eq!(path(None, None, None), "/api/v1/ha/events");
        assert_eq!(path(Some("a&b"), Some(5), Some(2)), "/api/v1/ha/events?object=a%26b&since=5&limit=2");
    }
}
