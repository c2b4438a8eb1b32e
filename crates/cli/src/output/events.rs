//! Renders the events of `ctool hsm events`.

use coordinatool_cli_common::text::{count, moment, one_line};
use coordinatool_hsm_api::{Event, EventKind, Severity};

use super::tables::errno;

/// Formats an event as one line: time, kind and subject.
pub(crate) fn line(event: &Event) -> String {
    let (what, subject) = match event.kind {
        EventKind::Request => (&*event.what, request_subject(event)),
        EventKind::Mover => (&*event.what, mover_subject(event)),
        EventKind::Alert => (&*event.what, alert_subject(event)),
        EventKind::End => ("end", one_line(event.text.as_deref().unwrap_or(""))),
    };
    format!("{}  {what:<11} {subject}\n", moment(event.at))
}

fn request_subject(event: &Event) -> String {
    let action = event.action.as_deref().unwrap_or("");
    let fid = event.fid.unwrap_or_default();
    let archive = event.archive_id.unwrap_or_default();
    let cookie = event.cookie.unwrap_or_default();
    let mut text = format!("{action} {fid} for archive {archive}, cookie {cookie}");

    let mover = mover_id(event);
    if !mover.is_empty() {
        let preposition = match &*event.what {
            "sent" => "to",
            "requeued" => "from",
            "claimed" => "by",
            _ => "on",
        };
        text.push_str(&format!(" {preposition} {mover}"));
    }

    if let Some(status) = event.status.filter(|status| *status != 0) {
        text.push_str(&format!(", {}", errno(status)));
    }
    text
}

fn mover_subject(event: &Event) -> String {
    let mover = mover_id(event);
    if let Some(until) = event.until {
        format!("mover {mover} until {}", moment(until))
    } else if let Some(limit) = event.limit {
        format!("mover {mover} to {}", count(u64::from(limit), "request"))
    } else if event.what == "limited" {
        format!("mover {mover} (limit removed)")
    } else {
        format!("mover {mover}")
    }
}

fn alert_subject(event: &Event) -> String {
    let alert = event.alert.clone().unwrap_or_default();
    let severity = if alert.severity == Severity::Critical { "CRITICAL" } else { "WARNING" };
    format!("{severity} {}: {}", alert.kind, one_line(&alert.text))
}

fn mover_id(event: &Event) -> String {
    event.mover.as_deref().map(one_line).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use coordinatool_hsm_api::Alert;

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
