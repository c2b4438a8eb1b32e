//! A message as a mail, and as what Alertmanager sends to its webhook receivers.

use std::fmt::Write;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coordinatool_ha_model::config::Topic;
use coordinatool_ha_model::notices::Message;
use coordinatool_ha_model::status::{Alert, Severity};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::{Value, json};

fn word(severity: Severity) -> &'static str {
    match severity {
        Severity::Critical => "critical",
        Severity::Warning => "warning",
    }
}

/// What is most urgent in a line.
fn subject(message: &Message) -> String {
    let count = message.alerts.len() + message.happened.len() + message.more;
    let (what, left) = match (message.alerts.first(), message.happened.first(), message.over.first()) {
        (Some(alert), ..) => {
            (format!("{}: {}: {}", word(alert.severity), alert.object, alert.text), count - 1)
        }
        (None, Some(happening), _) => (format!("{} {}", happening.object, happening.text), count - 1),
        (None, None, Some(alert)) => {
            (format!("over: {}: {}", alert.object, alert.text), message.over.len() - 1)
        }
        (None, None, None) => (String::new(), 0),
    };
    const LONGEST: usize = 120;
    let short: String = what.chars().map(|c| if c.is_control() { ' ' } else { c }).take(LONGEST).collect();
    let more = if left > 0 { format!(" (+{left})") } else { String::new() };
    format!("[{}] {short}{more}", message.cluster)
}

fn moment(at: i64) -> String {
    let time = Timestamp::from_nanosecond(at.into()).unwrap_or_default();
    time.to_zoned_datetime(TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S").to_string()
}

fn body(message: &Message) -> String {
    let mut out = String::new();
    // Writing to a String does not fail.
    let mut line = |text: String| {
        let _ = writeln!(out, "{}", text.replace(|c: char| c.is_control(), " "));
    };
    let alert = |alert: &Alert| format!("{} {}: {}", word(alert.severity), alert.object, alert.text);
    for new in &message.alerts {
        line(format!("{}  {}", moment(new.since), alert(new)));
        if let Some(command) = &new.command {
            line(format!("    what helps: {command}"));
        }
    }
    for happening in &message.happened {
        line(format!("{}  {} {}", moment(happening.at), happening.object, happening.text));
    }
    if message.more > 0 {
        line(format!("and {} more: coordinatool-client ha events", message.more));
    }
    for over in &message.over {
        line(format!("over: {}", alert(over)));
    }
    line(String::new());
    line("coordinatool-client ha status".to_owned());
    out
}

/// A header's text; what is not ASCII is encoded (RFC 2047), in parts that are short enough.
fn header(text: &str) -> String {
    if text.is_ascii() {
        return text.to_owned();
    }
    let letters: Vec<char> = text.chars().collect();
    let part = |part: &[char]| format!("=?utf-8?B?{}?=", STANDARD.encode(part.iter().collect::<String>()));
    letters.chunks(10).map(part).collect::<Vec<_>>().join("\n ")
}

/// A mail for `sendmail -t`. Lines that no mail may have, and letters beyond ASCII, are encoded.
pub fn mail(message: &Message, to: &[String], from: Option<&str>) -> String {
    const LONGEST_LINE: usize = 900;
    let body = body(message);
    let plain = body.is_ascii() && body.lines().all(|line| line.len() <= LONGEST_LINE);
    let (encoding, body) = if plain {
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
        header(&subject(message))
    )
}

/// What Alertmanager posts to webhook receivers, version 4 (its `webhook_config`). What happened and is over began and ended
/// at one moment.
pub fn webhook(message: &Message) -> String {
    let time = |at: i64| Timestamp::from_nanosecond(at.into()).unwrap_or_default().to_string();
    const NEVER: &str = "0001-01-01T00:00:00Z";
    let one = |name: &str, severity: &str, object: &str, text: &str, command: Option<&String>| {
        let mut annotations = json!({"summary": format!("{object}: {text}")});
        if let Some(command) = command {
            annotations["command"] = command.as_str().into();
        }
        let identity = crc32fast::hash(format!("{name}\0{severity}\0{object}\0{text}").as_bytes());
        json!({
            "labels": {"alertname": name, "severity": severity, "object": object, "cluster": message.cluster},
            "annotations": annotations,
            "generatorURL": "",
            "fingerprint": format!("{identity:016x}"),
        })
    };
    let dated = |mut value: Value, status: &str, from: String, to: String| {
        value["status"] = status.into();
        value["startsAt"] = from.into();
        value["endsAt"] = to.into();
        value
    };
    let alert = |alert: &Alert, status: &str, to: String| {
        let value =
            one("HighAvailability", word(alert.severity), &alert.object, &alert.text, alert.command.as_ref());
        dated(value, status, time(alert.since), to)
    };
    let now = Timestamp::now().to_string();
    let mut alerts: Vec<Value> =
        message.alerts.iter().map(|new| alert(new, "firing", NEVER.to_owned())).collect();
    for happening in &message.happened {
        let name = if happening.topic == Topic::Fencing { "Fencing" } else { "Failover" };
        let value = one(name, "warning", &happening.object, &happening.text, None);
        alerts.push(dated(value, "firing", time(happening.at), time(happening.at)));
    }
    let status = if alerts.is_empty() { "resolved" } else { "firing" };
    alerts.extend(message.over.iter().map(|over| alert(over, "resolved", now.clone())));
    let common = json!({"cluster": message.cluster});
    json!({
        "version": "4",
        "receiver": "coordinatool",
        "status": status,
        "groupKey": format!("coordinatool:{}", message.cluster),
        "truncatedAlerts": message.more,
        "groupLabels": common,
        "commonLabels": common,
        "commonAnnotations": {"summary": subject(message)},
        "externalURL": "",
        "alerts": alerts,
    })
    .to_string()
}

/// What curl reads as its configuration (`-K`): a POST of JSON.
pub fn request(url: &str, authorization: Option<&str>, json: &str, patience: Duration) -> String {
    let quoted = |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let mut lines = format!(
        "url = {}\nheader = \"Content-Type: application/json\"\ndata-raw = {}\nmax-time = {}\n\
         fail\nsilent\nshow-error\ngloboff\noutput = \"/dev/null\"\n",
        quoted(url),
        quoted(json),
        patience.as_secs()
    );
    if let Some(authorization) = authorization {
        lines += &format!("header = {}\n", quoted(&format!("Authorization: {authorization}")));
    }
    lines
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_model::notices::Happening;
    use coordinatool_ha_model::status::AlertKind;

    use super::*;

    fn message(text: &str) -> Message {
        let alert = |object: &str| Alert {
            severity: Severity::Critical,
            object: object.to_owned(),
            text: text.to_owned(),
            command: Some("coordinatool-client ha reset oss1".to_owned()),
            since: 1_000_000_000,
            kind: AlertKind::FenceDeviceDistrusted,
        };
        let happening = Happening {
            topic: Topic::Fencing,
            object: "oss1".into(),
            text: "powered off: it is".into(),
            at: 0,
        };
        Message {
            cluster: "lab".to_owned(),
            alerts: vec![alert("oss1")],
            over: vec![alert("oss2")],
            happened: vec![happening],
            more: 0,
        }
    }

    #[test]
    fn a_mail_has_its_urgency_in_the_subject() {
        let mail = mail(&message("it is lost"), &["a@x".to_owned(), "root".to_owned()], Some("ha@x"));
        assert!(
            mail.starts_with("From: ha@x\nTo: a@x, root\nSubject: [lab] critical: oss1: it is lost (+1)\n"),
            "{mail}"
        );
        assert!(mail.contains("\n    what helps: coordinatool-client ha reset oss1\n"), "{mail}");
        assert!(mail.contains("\nover: critical oss2: it is lost\n"), "{mail}");
    }

    /// Texts come from agents: they never end a header or a line.
    #[test]
    fn no_text_becomes_a_header() {
        let mail = mail(&message("x\nBcc: all@x\r\n\r\né"), &["root".to_owned()], None);
        let (head, body) = mail.split_once("\n\n").expect("body");
        assert!(!head.contains("\nBcc") && head.is_ascii(), "{head}");
        let body = STANDARD.decode(body.replace('\n', "")).expect("base64");
        assert!(String::from_utf8_lossy(&body).contains("x Bcc: all@x    é"));
    }

    #[test]
    fn a_webhook_gets_what_alertmanager_sends() {
        let value: Value = serde_json::from_str(&webhook(&message("it is \"lost\""))).expect("JSON");
        assert_eq!((&value["version"], &value["status"]), (&json!("4"), &json!("firing")));
        let first = &value["alerts"][0];
        assert_eq!(first["startsAt"], "1970-01-01T00:00:01Z");
        assert_eq!(first["labels"]["object"], "oss1");
        let states: Vec<&Value> =
            value["alerts"].as_array().expect("alerts").iter().map(|alert| &alert["status"]).collect();
        assert_eq!(states, ["firing", "firing", "resolved"]);
    }

    #[test]
    fn a_request_is_one_value_a_line() {
        let request = request("http://x/{a}", Some("Bearer \"s"), "{\"a\":\"\\n\"}", Duration::from_secs(30));
        assert!(request.contains("\ndata-raw = \"{\\\"a\\\":\\\"\\\\n\\\"}\"\n"), "{request}");
        assert!(request.ends_with("\nheader = \"Authorization: Bearer \\\"s\"\n"), "{request}");
    }
}
