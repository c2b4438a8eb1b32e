//! Formats HSM requests as text, so that the command line and the web UI show the same descriptions.

mod errno;

use std::time::Duration;

use coordinatool_base::duration::{ago, span};
use coordinatool_base::text::one_line;

pub use self::errno::errno;
use crate::{AtMdt, Attempt, Daemon, DaemonRole, Data, Ended, Explanation, Failover, FileReport, Mover};

/// The maximum number of characters of request data in a table cell.
const MAX_DATA_CHARS: usize = 40;

/// Returns a mover's state as one word. A mover that can get requests is `busy` or `idle`. `Mover::state`
/// returns `waiting` for a mover that waits for more work. That word is not used here, because such a mover
/// may also be running requests.
pub fn mover_state(mover: &Mover) -> &'static str {
    let is_restricted = mover.quarantined.is_some() || mover.drained || mover.on_probation || mover.limited;
    if !mover.connected || is_restricted {
        mover.state()
    } else if mover.running.sum() > 0 {
        "busy"
    } else {
        "idle"
    }
}

/// Formats request data on one line, truncating it if it is long.
pub fn data(data: &Data) -> String {
    let line = one_line(&data.text);
    match line.char_indices().nth(MAX_DATA_CHARS) {
        Some((end, _)) => format!("{}...", &line[..end]),
        None => line,
    }
}

/// Formats a duration that the API gives in milliseconds.
pub fn milliseconds(time: u64) -> String {
    span(Duration::from_millis(time))
}

/// Formats the time between two timestamps in nanoseconds. Durations under 10 s are shown with tenths of a
/// second.
pub fn took(from: i64, to: i64) -> String {
    let time = Duration::from_nanos(to.saturating_sub(from).max(0).unsigned_abs());
    if time.as_secs() < 10 { format!("{:.1} s", time.as_secs_f64()) } else { span(time) }
}

/// Returns the name of a daemon's role in a failover group.
pub fn daemon_role(role: DaemonRole) -> &'static str {
    match role {
        DaemonRole::Active => "active",
        DaemonRole::Standby => "standby",
    }
}

/// Describes a daemon's problem or temporary state. The result is empty in normal operation.
pub fn daemon_note(failover: &Failover, daemon: &Daemon) -> String {
    match (&daemon.problem, daemon.role) {
        (Some(problem), _) => one_line(problem),
        (None, DaemonRole::Active) if !failover.serving => "recovering the queue".to_owned(),
        (None, DaemonRole::Active) if failover.removes_held => "holding remove requests".to_owned(),
        (None, _) => String::new(),
    }
}

/// Explains the state of the requests of a file. `moment` formats a time, given in nanoseconds since the
/// epoch.
pub fn report(report: &FileReport, name: &str, moment: fn(i64) -> String) -> String {
    let mut out = String::new();
    let fid = report.fid.to_string();
    let title = if name.parse() == Ok(report.fid) { fid } else { format!("{} {fid}", one_line(name)) };

    if report.requests.is_empty() {
        match &report.at_mdt {
            Some(at_mdt) => waits_at_mdt(at_mdt, &title, &mut out),
            None => out.push_str(&format!("{title}: the coordinator has no request for this file\n")),
        }
    }
    for explanation in &report.requests {
        explain(explanation, &title, report.now, moment, &mut out);
    }

    if !report.history.is_empty() {
        out.push_str("  completed requests:\n");
        for ended in &report.history {
            out.push_str(&format!("    {}\n", ended_line(ended, report.now)));
        }
    }
    out
}

/// Describes a request that the MDT has but the coordinator does not.
fn waits_at_mdt(at: &AtMdt, title: &str, out: &mut String) {
    let action = one_line(&at.action);
    if at.started {
        let text = "was sent to a copytool, but the coordinator does not have it; if that lasts, an \
             administrator can recover it with `ctool hsm reconcile`, and `ctool hsm status` shows what prevents that";
        return out.push_str(&format!("{title}: {action} {text}\n"));
    }

    out.push_str(&format!(
        "{title}: {action} is waiting at its MDT and has not been delivered to the coordinator\n"
    ));
    for obstacle in &at.obstacles {
        out.push_str(&format!("  possible cause: {}\n", one_line(obstacle)));
    }
    if at.obstacles.is_empty() {
        out.push_str(
            "  possible cause: the MDT's coordinator is disabled, max_requests is reached, or no \
                 copytool serves the archive; an administrator can check that on the MDS with \
                 `lctl get_param mdt.*.hsm_control mdt.*.hsm.max_requests mdt.*.hsm.agents`\n",
        );
    }
}

/// Describes one request: its state, the reasons for it, and its details.
///
/// `title` names the file. `now` is in nanoseconds since the epoch, and `format_time` formats such a time.
fn explain(
    explanation: &Explanation,
    title: &str,
    now: i64,
    format_time: fn(i64) -> String,
    out: &mut String,
) {
    let request = &explanation.request;
    out.push_str(&format!(
        "{title}: {} for archive {}, cookie {}, {} for {}\n",
        one_line(&request.action),
        request.archive_id,
        request.cookie,
        one_line(&request.state),
        milliseconds(request.age_ms)
    ));

    add_reasons(explanation, now, format_time, out);

    if let Some(position) = explanation.position {
        let about = if position.exact { "" } else { "about " };
        out.push_str(&format!("  position: {about}{} ahead in a queue of {}\n", position.ahead, position.of));
    }
    if let Some(tag) = &explanation.tag {
        out.push_str(&format!("  batch: {}\n", data(tag)));
    }
    if !request.data.text.is_empty() {
        out.push_str(&format!("  data: {}\n", one_line(&request.data.text)));
    }

    add_notes(explanation, out);
    for attempt in &explanation.attempts {
        out.push_str(&format!("  failed attempt: {}\n", attempt_line(attempt, now)));
    }
}

/// Adds a line for each reason. If a reason lasts until a time in the future, the line also shows that time.
fn add_reasons(explanation: &Explanation, now: i64, format_time: fn(i64) -> String, out: &mut String) {
    // The first reason is the most important one.
    let mut label = if explanation.request.state == "running" { "now" } else { "waiting" };
    for reason in &explanation.reasons {
        let until = match reason.until {
            Some(until) if until > now => format!(" (until {})", format_time(until)),
            _ => String::new(),
        };
        out.push_str(&format!("  {label}: {}{until}\n", one_line(&reason.text)));
        label = "also";
    }
}

/// Adds a line for each unusual condition of a request.
fn add_notes(explanation: &Explanation, out: &mut String) {
    match explanation.cancel.as_str() {
        "waiting" => out.push_str("  a cancel will be sent to the mover the next time it asks for work\n"),
        "sent" => out.push_str("  a cancel was sent to the mover\n"),
        _ => {}
    }
    if explanation.redelivered {
        out.push_str(
            "  the MDT delivered the request again while it was running; it will be rerun if the mover \
             fails\n",
        );
    }
    if !explanation.durable {
        out.push_str("  the request is not in the store and would be lost if the daemon crashed\n");
    }
}

fn attempt_line(attempt: &Attempt, now: i64) -> String {
    format!(
        "{} ago on {}, {} after {}",
        ago(now, attempt.failed),
        one_line(&attempt.mover),
        errno(attempt.errno),
        took(attempt.sent, attempt.failed)
    )
}

/// Formats the outcome of a completed request, with its error if it failed.
pub fn result(ended: &Ended) -> String {
    match (ended.outcome.as_str(), ended.status) {
        ("done", 0) => "done".to_owned(),
        ("done", status) => format!("failed with {}", errno(status)),
        (outcome, 0) => one_line(outcome),
        (outcome, status) => format!("{} ({})", one_line(outcome), errno(status)),
    }
}

fn ended_line(ended: &Ended, now: i64) -> String {
    let mover = ended.mover.as_deref().map(|mover| format!(" on {}", one_line(mover))).unwrap_or_default();
    format!(
        "{} ago: {} for archive {}, {}{mover}",
        ago(now, ended.ended),
        one_line(&ended.action),
        ended.archive_id,
        result(ended)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Position, Reason, Request};

    #[test]
    fn an_explanation_starts_with_the_reason() {
        let request = Request {
            fid: "0x1:0x2:0x0".parse().unwrap(),
            cookie: "0x10".parse().unwrap(),
            action: "ARCHIVE".into(),
            archive_id: 2,
            state: "queued".into(),
            age_ms: 90_000,
            data: Data { text: "tag=a\u{1b}[2J".into(), base64: None },
            ..Request::default()
        };
        let reason = Reason { kind: "no_mover".into(), text: "no mover".into(), ..Reason::default() };
        let explanation = Explanation {
            request,
            position: Some(Position { ahead: 3, of: 9, exact: false }),
            reasons: vec![reason],
            cancel: "none".into(),
            durable: true,
            ..Explanation::default()
        };
        let fid = "0x1:0x2:0x0".parse().unwrap();
        let file = FileReport { fid, now: 0, requests: vec![explanation], ..FileReport::default() };
        let want = "/mnt/f [0x1:0x2:0x0]: ARCHIVE for archive 2, cookie 0x10, queued for 1 min 30 s\n\
            \x20 waiting: no mover\n  position: about 3 ahead in a queue of 9\n  data: tag=a [2J\n";
        assert_eq!(report(&file, "/mnt/f", |at| at.to_string()), want);
        let nothing = FileReport { fid, ..FileReport::default() };
        assert_eq!(
            report(&nothing, "[0x1:0x2:0x0]", |at| at.to_string()),
            "[0x1:0x2:0x0]: the coordinator has no request for this file\n"
        );
    }

    #[test]
    fn results_name_errors() {
        let of =
            |outcome: &str, status| result(&Ended { outcome: outcome.into(), status, ..Ended::default() });
        assert_eq!(of("done", 0), "done");
        assert!(of("done", 5).starts_with("failed with EIO"), "{}", of("done", 5));
        assert_eq!(of("done", 524), "failed with errno 524");
        assert!(of("cancelled", 125).starts_with("cancelled (ECANCELED"));
    }

    #[test]
    fn long_data_is_cut_between_characters() {
        let long = Data { text: "é".repeat(50), base64: None };
        assert_eq!(data(&long), format!("{}...", "é".repeat(40)));
    }
}
