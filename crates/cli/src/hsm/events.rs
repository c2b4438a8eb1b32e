//! `ctool hsm events`: streams the daemon's events.

use std::num::NonZeroU64;
use std::time::Duration;

use coordinatool_cli_common::api::{Api, ApiError};
use coordinatool_cli_common::console::{print, print_error};
use coordinatool_cli_common::table::{columns, folded};
use coordinatool_cli_common::text::{count, moment, one_line};
use coordinatool_hsm_core::ops::{Event, EventKind, Select, Severity};

use super::options::EventsOptions;
use super::render::errno;
use super::selection::{file, query};
use super::{Run, Stop};

/// The width of the timestamp. Continuation lines are indented by this much.
const INDENT: usize = 21;
/// Delay before reconnecting to a broken event stream.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// Formats an event as one line: time, kind and subject.
fn line(event: &Event) -> String {
    let mover = event.mover.as_deref().map(one_line).unwrap_or_default();
    let what = &event.what;
    let words = match event.kind {
        EventKind::Request => {
            let fid = event.fid.unwrap_or_default();
            let cookie = event.cookie.unwrap_or_default();
            let action = event.action.as_deref().unwrap_or("");
            let archive = event.archive_id.unwrap_or_default();
            let place = match (&**what, mover.is_empty()) {
                (_, true) => String::new(),
                ("sent", _) => format!(" to {mover}"),
                ("requeued", _) => format!(" from {mover}"),
                ("claimed", _) => format!(" by {mover}"),
                _ => format!(" on {mover}"),
            };
            let status = event.status.filter(|status| *status != 0);
            let status = status.map(|status| format!(", {}", errno(status))).unwrap_or_default();
            format!("{what:<11} {action} {fid} for archive {archive}, cookie {cookie}{place}{status}")
        }
        EventKind::Mover => {
            let more = match (&**what, event.until, event.limit) {
                (_, Some(until), _) => format!(" until {}", moment(until)),
                (_, _, Some(limit)) => format!(" to {}", count(u64::from(limit), "request")),
                ("limited", _, None) => " (limit removed)".to_owned(),
                _ => String::new(),
            };
            format!("{what:<11} mover {mover}{more}")
        }
        EventKind::Alert => {
            let alert = event.alert.clone().unwrap_or_default();
            let severity = if alert.severity == Severity::Critical { "CRITICAL" } else { "WARNING" };
            format!("{what:<11} {severity} {}: {}", alert.kind, one_line(&alert.text))
        }
        EventKind::End => format!("{:<11} {}", "end", one_line(event.text.as_deref().unwrap_or(""))),
    };
    format!("{}  {words}\n", moment(event.at))
}

/// Prints events as they occur, and reconnects after a restart or a takeover.
pub async fn events(api: &Api, options: &EventsOptions) -> Run {
    let mut more = Vec::new();
    let mut add = |name, value: Option<String>| more.extend(value.map(|value| (name, value)));
    add("kind", (!options.kind.is_empty()).then(|| options.kind.join(",")));
    add("fid", options.file.as_deref().map(file).transpose()?.map(|fid| fid.to_string()));
    add("mover", options.mover.clone());
    add("failed", options.failed.then(|| "true".to_owned()));
    let path = format!("/api/v1/hsm/events{}", query(&Select::default(), &more));
    let mut was_connected = false;
    let mut warned = false;
    let mut left = options.count.map_or(u64::MAX, NonZeroU64::get);
    loop {
        let each = |data: &str| {
            let event: Event =
                serde_json::from_str(data).map_err(|error| ApiError::Strange(error.to_string()))?;
            (was_connected, warned) = (true, false);
            if event.kind == EventKind::End {
                print_error(event.text.as_deref().unwrap_or("the daemon closed the event stream"));
            }
            let shown = match options.plain.json {
                true => data.to_owned(),
                false => folded(line(&event).trim_end(), INDENT, columns()),
            };
            print(&(shown + "\n"));
            left -= 1;
            if left == 0 {
                std::process::exit(0);
            }
            Ok(())
        };
        match api.follow(&path, each).await {
            Ok(()) | Err(ApiError::Lost(_)) => {}
            // The daemon was reachable earlier, so it is probably restarting, or a standby is taking over.
            Err(error) if was_connected && error.is_temporary() => {}
            Err(error) => return Err(Stop::from(error)),
        }
        was_connected = true;
        if !std::mem::replace(&mut warned, true) {
            print_error("lost the connection to the HSM daemon; reconnecting");
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_hsm_core::ops::Alert;

    use super::*;

    #[test]
    fn each_event_is_formatted_as_one_line() {
        let words = |event: Event| line(&event).trim_end().split_once("  ").unwrap().1.to_owned();
        let request = Event {
            what: "sent".into(),
            fid: Some("0x1:0x2:0x0".parse().unwrap()),
            cookie: Some("0x10".parse().unwrap()),
            action: Some("ARCHIVE".into()),
            archive_id: Some(2),
            mover: Some("m0".into()),
            ..Event::default()
        };
        let want = "sent        ARCHIVE [0x1:0x2:0x0] for archive 2, cookie 0x10 to m0";
        assert_eq!(words(request.clone()), want);
        let failed = words(Event { what: "done".into(), status: Some(5), ..request.clone() });
        assert!(failed.ends_with("cookie 0x10 on m0, EIO: I/O error"), "{failed}");
        assert!(words(Event { what: "done".into(), status: Some(0), ..request }).ends_with("on m0"));
        let mover = Event {
            kind: EventKind::Mover,
            what: "limited".into(),
            mover: Some("m0".into()),
            ..Event::default()
        };
        assert_eq!(words(mover.clone()), "limited     mover m0 (limit removed)");
        assert_eq!(words(Event { limit: Some(1), ..mover }), "limited     mover m0 to 1 request");
        let alert = Alert { kind: "locked".into(), text: "a\nb".into(), ..Alert::default() };
        assert_eq!(words(Event::of_alert(0, &alert, false)), "cleared     CRITICAL locked: a; b");
        assert_eq!(words(Event::of_end(0, "slow", "missed".into())), "end         missed");
    }
}
