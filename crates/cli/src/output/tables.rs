//! Renders requests and movers as tables.

use coordinatool_cli_common::text::{Table, ago, count, moment, one_line, size};
pub use coordinatool_hsm_api::display::{data, errno};
use coordinatool_hsm_api::display::{milliseconds, result, took};
use coordinatool_hsm_api::{DeadLetter, Ended, FileReport, History, Mover, Request};

fn table<const N: usize>(
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
    columns: usize,
) -> String {
    let mut table = Table::new(&header);
    let mut out = String::new();
    rows.for_each(|row| table.row(row.into()));
    table.print(columns, &mut out);
    out
}

/// Renders a table of requests.
pub fn requests(requests: &[Request], columns: usize) -> String {
    let header = ["FID", "COOKIE", "ACTION", "ARCHIVE", "STATE", "MOVER", "AGE", "DATA"];
    table(header, requests.iter().map(request_row), columns)
}

fn request_row(request: &Request) -> [String; 8] {
    [
        request.fid.to_string(),
        request.cookie.to_string(),
        one_line(&request.action),
        request.archive_id.to_string(),
        one_line(&request.state),
        one_line(request.mover.as_deref().unwrap_or("")),
        milliseconds(request.age_ms),
        data(&request.data),
    ]
}

/// Formats a request with fixed column widths, for lists that are too long to measure first.
pub fn request_line(request: &Request) -> String {
    let [fid, cookie, action, archive, state, mover, age, data] = request_row(request);
    let line =
        format!("{fid:<30} {cookie:<12} {action:<8} {archive:>3}  {state:<9} {mover:<12} {age:>12}  {data}");
    line.trim_end().to_owned()
}

/// Returns the header for [`request_line`].
pub fn request_header() -> String {
    format!(
        "{:<30} {:<12} {:<8} {:>3}  {:<9} {:<12} {:>12}  {}",
        "FID", "COOKIE", "ACTION", "ID", "STATE", "MOVER", "AGE", "DATA"
    )
}

/// Explains the state of the requests of a file, with times in the local zone.
pub fn report(report: &FileReport, name: &str) -> String {
    coordinatool_hsm_api::display::report(report, name, moment)
}

/// Returns a user's name, or the uid if this host cannot resolve it.
fn user(uid: u32) -> String {
    let known = nix::unistd::User::from_uid(uid.into()).ok().flatten();
    known.map_or_else(|| uid.to_string(), |user| one_line(&user.name))
}

/// Renders a table of completed requests.
pub fn history(history: &[Ended], columns: usize) -> String {
    let header = [
        "ENDED", "FID", "COOKIE", "ACTION", "ARCHIVE", "USER", "SIZE", "MOVER", "WAITED", "RAN", "RESULT",
        "DATA",
    ];
    table(header, history.iter().map(history_row), columns)
}

fn history_row(ended: &Ended) -> [String; 12] {
    // If no mover received the request, its whole lifetime counts as waiting time.
    let sent = ended.sent.unwrap_or(ended.ended);
    [
        moment(ended.ended),
        ended.fid.to_string(),
        ended.cookie.to_string(),
        one_line(&ended.action),
        ended.archive_id.to_string(),
        ended.user.map(user).unwrap_or_default(),
        ended.size.map(size).unwrap_or_default(),
        one_line(ended.mover.as_deref().unwrap_or("")),
        took(ended.queued, sent),
        ended.sent.map(|sent| took(sent, ended.ended)).unwrap_or_default(),
        result(ended),
        data(&ended.data),
    ]
}

/// Returns a footer that states how much the in-memory history covers.
pub fn remembered(history: History, started: i64) -> String {
    let since = moment(started);
    format!(
        "(the in-memory history holds {} of at most {} requests, since {since})\n",
        history.kept, history.most
    )
}

/// Renders a table of movers.
pub fn movers(movers: &[Mover], now: i64, columns: usize) -> String {
    let header = [
        "MOVER", "STATE", "ARCHIVES", "RESTORE", "REMOVE", "ARCHIVE", "RESERVED", "DONE", "FAILED",
        "BATCHES", "NOTE",
    ];
    table(header, movers.iter().map(|mover| mover_row(mover, now)), columns)
}

fn mover_row(mover: &Mover, now: i64) -> [String; 11] {
    let archives: Vec<String> = mover.archive_ids.iter().map(ToString::to_string).collect();
    let slots: Vec<String> =
        mover.slots.iter().map(|slot| slot.as_ref().map_or_else(|| "-".to_owned(), data)).collect();
    let [max_restores, max_removes, max_archives] = mover.most;
    [
        one_line(&mover.id),
        coordinatool_hsm_api::display::mover_state(mover).to_owned(),
        if archives.is_empty() { "any".to_owned() } else { archives.join(",") },
        usage(mover.running.restore, max_restores),
        usage(mover.running.remove, max_removes),
        usage(mover.running.archive, max_archives),
        if mover.own_queue > 0 { mover.own_queue.to_string() } else { String::new() },
        mover.done.sum().to_string(),
        mover.failed.to_string(),
        slots.join(" "),
        mover_notes(mover, now).join("; "),
    ]
}

/// Formats a number of running requests with its limit: `2/8`.
fn usage(running: u64, limit: Option<u32>) -> String {
    match limit {
        Some(limit) => format!("{running}/{limit}"),
        None => running.to_string(),
    }
}

/// Returns the notes for a mover's row. Of its errors, only the most frequent one is named.
fn mover_notes(mover: &Mover, now: i64) -> Vec<String> {
    let mut notes: Vec<String> = disconnection_note(mover, now).into_iter().collect();

    // What the mover reports about itself.
    if let Some(report) = &mover.report {
        notes.extend(report.unavailable.iter().map(|one| format!("{} is unavailable", one.location)));
        if report.bytes_per_second > 0 {
            notes.push(format!("{}/s", size(report.bytes_per_second)));
        }
        if report.checksum_failures > 0 {
            notes.push(count(report.checksum_failures, "checksum failure"));
        }
    }

    // Note the restrictions on the mover. The column STATE shows only one state, so it may not show that the
    // mover is drained.
    if let Some(until) = mover.quarantined {
        notes.push(format!("quarantine ends in {}", time_until(until, now)));
    }
    if mover.drained && mover.state() != "drained" {
        notes.push("drained".to_owned());
    }
    if let Some(limit) = mover.limit {
        notes.push(format!("limited to {}", count(u64::from(limit), "request")));
    }

    // Note the cancels that have not been sent to the mover yet, and the mover's most frequent error.
    if mover.cancels > 0 {
        notes.push(format!("{} to be sent", count(mover.cancels, "cancel")));
    }
    if mover.failed > 0
        && let Some(most_frequent) = mover.errors.iter().max_by_key(|error| error.count)
    {
        notes.push(format!("{} failed with {}", most_frequent.count, errno(most_frequent.errno)));
    }
    if mover.recent_errors > 0 {
        notes.push(format!("{} recently", count(u64::from(mover.recent_errors), "error")));
    }
    notes
}

fn time_until(future: i64, now: i64) -> String {
    ago(future, now)
}

fn disconnection_note(mover: &Mover, now: i64) -> Option<String> {
    if mover.connected {
        return None;
    }
    let mut note = format!("disconnected for {}", ago(now, mover.away_since?));

    // The grace period matters only while the mover has requests.
    if let Some(until) = mover.away_until
        && until > now
        && mover.running.sum() > 0
    {
        note.push_str(&format!(", grace period ends in {}", time_until(until, now)));
    }
    Some(note)
}

/// Renders a table of failed requests.
pub fn failed_requests(requests: &[DeadLetter], now: i64, columns: usize) -> String {
    let header = ["FAILED", "FID", "COOKIE", "ACTION", "ARCHIVE", "MOVER", "TIMES", "ERROR", "NEXT", "DATA"];
    table(header, requests.iter().map(|request| failed_request_row(request, now)), columns)
}

fn failed_request_row(request: &DeadLetter, now: i64) -> [String; 10] {
    [
        format!("{} ago", ago(now, request.failed)),
        request.fid.to_string(),
        request.cookie.to_string(),
        one_line(&request.action),
        request.archive_id.to_string(),
        one_line(&request.mover),
        request.failures.to_string(),
        errno(request.errno),
        next_step(request, now),
        data(&request.data),
    ]
}

/// Describes what will happen to a failed request.
fn next_step(request: &DeadLetter, now: i64) -> String {
    if let Some(file) = &request.missing {
        format!("NO COPY of {}", one_line(file))
    } else if request.asking {
        "resubmitting".to_owned()
    } else if let Some(retry) = request.retry {
        format!("retry in {}", time_until(retry, now))
    } else if let Some(refusal) = request.refused {
        format!("rejected by the MDT: {}", errno(refusal))
    } else {
        "no automatic retry".to_owned()
    }
}
