//! Prints events and failures.

use coordinatool_cli_common::console::say;
use coordinatool_cli_common::text::{moment, one_line};
use coordinatool_ha_api::events::Event;
use coordinatool_ha_api::status::{Failure, Status};

/// Formats an event as one line: time, kind, object and comment.
fn line(event: &Event) -> String {
    let mut line = format!("{}  {:<15} {}", moment(event.at), event.event, event.object);
    if let Some(host) = &event.host {
        line.push_str(&format!(" on {host}"));
    }
    if let Some(comment) = &event.comment {
        line.push_str(&format!(": {}", one_line(comment)));
    }
    if !event.is_by_manager() && !event.by.is_empty() {
        line.push_str(&format!(" (by {})", one_line(&event.by)));
    }
    line
}

pub(crate) fn print_event(event: &Event, json: bool) {
    if !json {
        say(&line(event));
    } else if let Ok(text) = serde_json::to_string(event) {
        say(&text);
    }
}

/// Prints the uncleared failures of the resource or host `object`, if it has any.
pub(crate) fn print_failures(status: &Status, object: &str) {
    let mut failures = Vec::new();
    for resource in status.groups.iter().flat_map(|group| &group.resources) {
        for failure in &resource.failures {
            if resource.id.as_str() == object || failure.host.as_str() == object {
                failures.push((&resource.id, failure));
            }
        }
    }
    if failures.is_empty() {
        return;
    }

    say("\nFailures that have not been cleared:");
    for (resource, Failure { at, action, host, what, .. }) in failures {
        say(&format!("{}  {action} of {resource} on {host}: {}", moment(*at), one_line(what)));
    }
    say(&format!("clear them with `ctool ha clear {object}`"));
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
}
