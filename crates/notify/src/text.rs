//! Formats a notification as an email, or as an Alertmanager webhook payload.
//!
//! In a message, `alerts` are the new or changed alerts, `over` are those that have cleared, and `happened`
//! are one-time events. `more` counts the events that were left out.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coordinatool_alert::Severity;
use coordinatool_alert::notices::{NoticeMessage, NotifiedAlert, NotifiedEvent};
use coordinatool_alert::receiver::Topic;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use super::{AlertExtras, Notification};

const MAX_SUBJECT_CHARS: usize = 120;
const MAX_MAIL_LINE_BYTES: usize = 900;
/// The end time that Alertmanager gives an alert that is still firing.
const NEVER: &str = "0001-01-01T00:00:00Z";

fn severity_name(severity: Severity) -> &'static str {
    match severity {
        Severity::Critical => "critical",
        Severity::Warning => "warning",
    }
}

/// Returns a one-line summary: the most urgent item, and the number of other items.
fn subject(message: &NoticeMessage) -> String {
    let count = message.alerts.len() + message.happened.len() + message.more;
    let (summary, others) = match (message.alerts.first(), message.happened.first(), message.over.first()) {
        (Some(alert), ..) => {
            (format!("{}: {}: {}", severity_name(alert.severity), alert.object, alert.text), count - 1)
        }
        (None, Some(event), _) => (format!("{} {}", event.object, event.text), count - 1),
        (None, None, Some(alert)) => {
            (format!("resolved: {}: {}", alert.object, alert.text), message.over.len() - 1)
        }
        (None, None, None) => (String::new(), 0),
    };

    let short: String =
        summary.chars().map(|c| if c.is_control() { ' ' } else { c }).take(MAX_SUBJECT_CHARS).collect();
    let more = if others > 0 { format!(" (+{others})") } else { String::new() };
    format!("[{}] {short}{more}", message.cluster)
}

fn local_time(at: i64) -> String {
    let time = Timestamp::from_nanosecond(at.into()).unwrap_or_default();
    time.to_zoned_datetime(TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S").to_string()
}

/// Formats the text of a mail: the new alerts, the failovers and fencings, and then the alerts that have
/// cleared. Times are in the local time zone.
fn body(Notification { message, origin, extras }: &Notification) -> String {
    let mut lines = Vec::new();
    for alert in &message.alerts {
        lines.push(format!("{}  {}", local_time(alert.since), alert_line(alert)));
        if let Some(command) = &alert.command {
            lines.push(format!("    suggested command: {command}"));
        }
        lines.extend(link_line(extras.get(alert)));
    }

    for event in &message.happened {
        lines.push(format!("{}  {} {}", local_time(event.at), event.object, event.text));
    }
    if message.more > 0 {
        lines.push(format!("and {} more; to list them, run: ctool ha events", message.more));
    }

    for alert in &message.over {
        lines.push(format!("resolved: {}", alert_line(alert)));
        lines.extend(link_line(extras.get(alert)));
    }
    lines.push(String::new());
    lines.push(origin.footer.clone());

    // Some texts come from HA agents. Replace control characters, so that such a text cannot add lines.
    lines.iter().map(|line| line.replace(char::is_control, " ") + "\n").collect()
}

fn link_line(extras: Option<&AlertExtras>) -> Option<String> {
    let link = &extras?.link;
    if link.is_empty() { None } else { Some(format!("    details: {link}")) }
}

fn alert_line(alert: &NotifiedAlert) -> String {
    format!("{} {}: {}", severity_name(alert.severity), alert.object, alert.text)
}

/// Encodes a header value. Text that is not ASCII becomes RFC 2047 encoded words that are short enough for
/// one line each.
fn header(text: &str) -> String {
    if text.is_ascii() {
        return text.to_owned();
    }
    let letters: Vec<char> = text.chars().collect();
    letters.chunks(10).map(encoded_word).collect::<Vec<_>>().join("\n ")
}

fn encoded_word(letters: &[char]) -> String {
    format!("=?utf-8?B?{}?=", STANDARD.encode(letters.iter().collect::<String>()))
}

pub(crate) fn mail(notification: &Notification, to: &[String], from: Option<&str>) -> String {
    mail_of(&subject(&notification.message), body(notification), to, from)
}

/// Formats an email for `sendmail -t`. The body is base64-encoded if it has overlong lines or non-ASCII
/// characters.
pub(crate) fn mail_of(subject: &str, body: String, to: &[String], from: Option<&str>) -> String {
    let is_plain = body.is_ascii() && body.lines().all(|line| line.len() <= MAX_MAIL_LINE_BYTES);
    let (encoding, body) = if is_plain {
        ("7bit", body)
    } else {
        let encoded = STANDARD.encode(body);
        let lines = encoded.as_bytes().chunks(76).map(String::from_utf8_lossy);
        ("base64", lines.fold(String::new(), |all, line| all + &line + "\n"))
    };

    let from = from.map(|from| format!("From: {from}\n")).unwrap_or_default();
    format!(
        "{from}To: {}\nSubject: {}\nAuto-Submitted: auto-generated\nMIME-Version: 1.0\n\
         Content-Type: text/plain; charset=utf-8\nContent-Transfer-Encoding: {encoding}\n\n{body}",
        to.join(", "),
        header(subject)
    )
}

/// Formats the JSON that Alertmanager posts to webhook receivers (version 4; see its `webhook_config`).
/// One-time events, such as a failover, have the same start and end time.
pub(crate) fn webhook(notification: &Notification) -> String {
    let Notification { message, origin, .. } = notification;

    let mut alerts = Vec::new();
    for alert in &message.alerts {
        alerts.push(WebhookAlert::of_alert(alert, notification).to_json(&message.cluster, "firing", NEVER));
    }
    for event in &message.happened {
        alerts.push(WebhookAlert::of_event(event).to_json(&message.cluster, "firing", &utc_time(event.at)));
    }

    // The whole message counts as resolved only if nothing in it is firing.
    let status = if alerts.is_empty() { "resolved" } else { "firing" };
    let now = Timestamp::now().to_string();
    for alert in &message.over {
        alerts.push(WebhookAlert::of_alert(alert, notification).to_json(&message.cluster, "resolved", &now));
    }

    let common_labels = json!({"cluster": message.cluster});
    json!({
        "version": "4",
        "receiver": "coordinatool",
        "status": status,
        "groupKey": format!("coordinatool:{}", message.cluster),
        "truncatedAlerts": message.more,
        "groupLabels": common_labels,
        "commonLabels": common_labels,
        "commonAnnotations": {"summary": subject(message)},
        "externalURL": origin.url,
        "alerts": alerts,
    })
    .to_string()
}

/// An element of `alerts` in a webhook payload.
struct WebhookAlert<'a> {
    name: &'a str,
    /// `None` for an event, and for an alert that is not the HA manager's.
    kind: Option<&'a str>,
    severity: Severity,
    object: &'a str,
    text: &'a str,
    command: Option<&'a str>,
    /// In nanoseconds since the Unix epoch.
    started_at: i64,
    extras: Option<&'a AlertExtras>,
}

impl<'a> WebhookAlert<'a> {
    fn of_alert(alert: &'a NotifiedAlert, notification: &'a Notification) -> Self {
        Self {
            name: notification.origin.alert_name,
            kind: alert.kind,
            severity: alert.severity,
            object: &alert.object,
            text: &alert.text,
            command: alert.command.as_deref(),
            started_at: alert.since,
            extras: notification.extras.get(alert),
        }
    }

    fn of_event(event: &'a NotifiedEvent) -> Self {
        Self {
            name: if event.topic == Topic::Fencing { "Fencing" } else { "Failover" },
            kind: None,
            severity: Severity::Warning,
            object: &event.object,
            text: &event.text,
            command: None,
            started_at: event.at,
            extras: None,
        }
    }

    /// Formats the alert for the payload. Its fingerprint depends on its name, severity, object and text, but
    /// not on `status`, so the firing and the resolved form of an alert have the same one.
    fn to_json(&self, cluster: &str, status: &str, ends_at: &str) -> Value {
        let Self { name, object, text, .. } = self;
        let severity = severity_name(self.severity);
        let fingerprint = crc32fast::hash(format!("{name}\0{severity}\0{object}\0{text}").as_bytes());

        let mut annotations = json!({"summary": format!("{object}: {text}")});
        if let Some(command) = self.command {
            annotations["command"] = command.into();
        }

        let mut labels =
            json!({"alertname": name, "severity": severity, "object": object, "cluster": cluster});
        if let Some(kind) = self.kind {
            labels["kind"] = kind.into();
        }
        for (name, value) in self.extras.iter().flat_map(|extras| &extras.labels) {
            labels[name] = value.as_str().into();
        }

        json!({
            "labels": labels,
            "annotations": annotations,
            "generatorURL": self.extras.map_or("", |extras| &extras.link),
            "fingerprint": format!("{fingerprint:016x}"),
            "status": status,
            "startsAt": utc_time(self.started_at),
            "endsAt": ends_at,
        })
    }
}

fn utc_time(nanoseconds: i64) -> String {
    Timestamp::from_nanosecond(nanoseconds.into()).unwrap_or_default().to_string()
}

/// Returns a curl configuration (`-K`) that posts `json` to `url`.
pub(crate) fn curl_configuration(
    url: &str,
    authorization: Option<&str>,
    json: &str,
    timeout: Duration,
) -> String {
    let mut lines = format!(
        "url = {}\nheader = \"Content-Type: application/json\"\ndata-raw = {}\nmax-time = {}\n\
         fail\nsilent\nshow-error\ngloboff\noutput = \"/dev/null\"\n",
        quoted(url),
        quoted(json),
        timeout.as_secs()
    );
    if let Some(authorization) = authorization {
        lines += &format!("header = {}\n", quoted(&format!("Authorization: {authorization}")));
    }
    lines
}

/// Quotes a value for a curl configuration.
fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Origin;

    fn notification(text: &str) -> Notification {
        Notification { message: message(text), origin: Origin::ha_manager(), extras: Default::default() }
    }

    fn message(text: &str) -> NoticeMessage {
        let alert = |object: &str| NotifiedAlert {
            severity: Severity::Critical,
            object: object.to_owned(),
            text: text.to_owned(),
            command: Some("ctool ha reset oss1".to_owned()),
            since: 1_000_000_000,
            kind: Some("fence_device_distrusted"),
        };
        let event = NotifiedEvent {
            topic: Topic::Fencing,
            object: "oss1".into(),
            text: "powered off: it is".into(),
            at: 0,
        };
        NoticeMessage {
            cluster: "lab".to_owned(),
            alerts: vec![alert("oss1")],
            over: vec![alert("oss2")],
            happened: vec![event],
            more: 0,
        }
    }

    #[test]
    fn the_subject_shows_the_most_urgent_alert() {
        let mail = mail(&notification("it is lost"), &["a@x".to_owned(), "root".to_owned()], Some("ha@x"));
        assert!(
            mail.starts_with("From: ha@x\nTo: a@x, root\nSubject: [lab] critical: oss1: it is lost (+1)\n"),
            "{mail}"
        );
        assert!(mail.contains("\n    suggested command: ctool ha reset oss1\n"), "{mail}");
        assert!(mail.contains("\nresolved: critical oss2: it is lost\n"), "{mail}");
    }

    /// Alert texts can come from agents, so they must not be able to inject headers or lines.
    #[test]
    fn alert_text_cannot_inject_headers() {
        let mail = mail(&notification("x\nBcc: all@x\r\n\r\né"), &["root".to_owned()], None);
        let (head, body) = mail.split_once("\n\n").expect("body");
        assert!(!head.contains("\nBcc") && head.is_ascii(), "{head}");
        let body = STANDARD.decode(body.replace('\n', "")).expect("base64");
        assert!(String::from_utf8_lossy(&body).contains("x Bcc: all@x    é"));
    }

    #[test]
    fn the_webhook_payload_has_alertmanagers_format() {
        let value: Value = serde_json::from_str(&webhook(&notification("it is \"lost\""))).expect("JSON");
        assert_eq!((&value["version"], &value["status"]), (&json!("4"), &json!("firing")));
        let first = &value["alerts"][0];
        assert_eq!(first["startsAt"], "1970-01-01T00:00:01Z");
        assert_eq!(first["labels"]["object"], "oss1");
        assert_eq!(first["labels"]["kind"], "fence_device_distrusted");
        let states: Vec<&Value> =
            value["alerts"].as_array().expect("alerts").iter().map(|alert| &alert["status"]).collect();
        assert_eq!(states, ["firing", "firing", "resolved"]);
    }

    #[test]
    fn firing_and_resolved_alerts_have_their_link_and_labels() {
        let mut notification = notification("it is lost");
        for alert in [&notification.message.alerts[0], &notification.message.over[0]] {
            let link = format!("https://web/{}", alert.object);
            let labels = [("file_system", "scratch".to_owned())].into();
            notification.extras.insert(alert.clone(), AlertExtras { link, labels });
        }

        let value: Value = serde_json::from_str(&webhook(&notification)).expect("JSON");
        let mail = mail(&notification, &["root".to_owned()], None);

        for (index, link) in [(0, "https://web/oss1"), (2, "https://web/oss2")] {
            assert_eq!(value["alerts"][index]["generatorURL"], link);
            assert_eq!(value["alerts"][index]["labels"]["file_system"], "scratch");
            assert!(mail.contains(link), "{mail}");
        }
    }

    #[test]
    fn the_curl_configuration_is_escaped() {
        let request = curl_configuration(
            "http://x/{a}",
            Some("Bearer \"s"),
            "{\"a\":\"\\n\"}",
            Duration::from_secs(30),
        );
        assert!(request.contains("\ndata-raw = \"{\\\"a\\\":\\\"\\\\n\\\"}\"\n"), "{request}");
        assert!(request.ends_with("\nheader = \"Authorization: Bearer \\\"s\"\n"), "{request}");
    }
}
