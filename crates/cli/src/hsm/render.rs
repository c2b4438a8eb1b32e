//! Renders requests and movers as text. `columns` is always the terminal width; see [`table`].
//!
//! [`table`]: coordinatool_cli_common::table

use coordinatool_cli_common::text::{Table, ago, count, moment, one_line, size};
use coordinatool_hsm_core::ops::{DeadLetter, Ended, FileReport, History, Mover, Request};
pub use coordinatool_hsm_text::{data, errno};
use coordinatool_hsm_text::{milliseconds, result, took};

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
    coordinatool_hsm_text::report(report, name, moment)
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
    let row = |ended: &Ended| {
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
    };
    table(header, history.iter().map(row), columns)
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
    let row = |mover: &Mover| {
        let archives: Vec<String> = mover.archive_ids.iter().map(ToString::to_string).collect();
        let slots: Vec<String> =
            mover.slots.iter().map(|slot| slot.as_ref().map_or_else(|| "-".to_owned(), data)).collect();
        let running = [mover.running.restore, mover.running.remove, mover.running.archive];
        let used = |kind: usize| match mover.most[kind] {
            Some(most) => format!("{}/{most}", running[kind]),
            None => running[kind].to_string(),
        };
        [
            one_line(&mover.id),
            mover.state().to_owned(),
            if archives.is_empty() { "any".to_owned() } else { archives.join(",") },
            used(0),
            used(1),
            used(2),
            if mover.own_queue > 0 { mover.own_queue.to_string() } else { String::new() },
            mover.done.sum().to_string(),
            mover.failed.to_string(),
            slots.join(" "),
            note(mover, now),
        ]
    };
    table(header, movers.iter().map(row), columns)
}

fn note(mover: &Mover, now: i64) -> String {
    let mut notes = Vec::new();
    if let Some(since) = mover.away_since.filter(|_| !mover.connected) {
        let until = mover.away_until.filter(|until| *until > now && mover.running.sum() > 0);
        let keeps =
            until.map(|until| format!(", grace period ends in {}", ago(until, now))).unwrap_or_default();
        notes.push(format!("disconnected for {}{keeps}", ago(now, since)));
    }
    if let Some(report) = &mover.report {
        notes.extend(report.unavailable.iter().map(|one| format!("{} is unavailable", one.location)));
        if report.bytes_per_second > 0 {
            notes.push(format!("{}/s", size(report.bytes_per_second)));
        }
        if report.checksum_failures > 0 {
            notes.push(count(report.checksum_failures, "checksum failure"));
        }
    }
    if let Some(until) = mover.quarantined {
        notes.push(format!("quarantine ends in {}", ago(until, now)));
    }
    if mover.drained && mover.state() != "drained" {
        notes.push("drained".to_owned());
    }
    if let Some(limit) = mover.limit {
        notes.push(format!("limited to {}", count(u64::from(limit), "request")));
    }
    if mover.cancels > 0 {
        notes.push(format!("{} to be sent", count(mover.cancels, "cancel")));
    }
    if let Some(most) = mover.errors.iter().max_by_key(|error| error.count).filter(|_| mover.failed > 0) {
        notes.push(format!("{} failed with {}", most.count, errno(most.errno)));
    }
    if mover.recent_errors > 0 {
        notes.push(format!("{} recently", count(u64::from(mover.recent_errors), "error")));
    }
    notes.join("; ")
}

/// Renders a table of failed requests.
pub fn letters(letters: &[DeadLetter], now: i64, columns: usize) -> String {
    let header = ["FAILED", "FID", "COOKIE", "ACTION", "ARCHIVE", "MOVER", "TIMES", "ERROR", "NEXT", "DATA"];
    let row = |letter: &DeadLetter| {
        let next = match (letter.asking, letter.retry, letter.refused) {
            _ if letter.missing.is_some() => {
                format!("NO COPY of {}", one_line(letter.missing.as_deref().unwrap_or_default()))
            }
            (true, _, _) => "resubmitting".to_owned(),
            (_, Some(retry), _) => format!("retry in {}", ago(retry, now)),
            (_, None, Some(refused)) => format!("rejected by the MDT: {}", errno(refused)),
            (_, None, None) => "no automatic retry".to_owned(),
        };
        [
            format!("{} ago", ago(now, letter.failed)),
            letter.fid.to_string(),
            letter.cookie.to_string(),
            one_line(&letter.action),
            letter.archive_id.to_string(),
            one_line(&letter.mover),
            letter.failures.to_string(),
            errno(letter.errno),
            next,
            data(&letter.data),
        ]
    };
    table(header, letters.iter().map(row), columns)
}
