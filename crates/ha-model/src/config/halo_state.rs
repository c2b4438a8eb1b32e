//! Imports HALO's state file (as of HALO commit a0fa0b9), so that operators' decisions carry over.
//!
//! Each line has four tab-separated fields: `YYYY-mm-ddTHH:MM:SS.nnnnnnnnn`, the event, its object and a
//! comment. The time is local but has no zone, so it is read as UTC; only the history displays it. For each
//! object, the last line in file order wins. HALO sorts by time instead, which gives the wrong order when
//! daylight saving time ends.

use std::collections::BTreeMap;

use crate::ids::{FenceId, GroupId, HostId};
use crate::state::record::{EVENTS, Event, GroupFlags, HostFlags, Record};

/// The result of importing a state file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Imported {
    /// Records to apply to an empty state. They set the complete flags of the groups and hosts that they
    /// name.
    pub records: Vec<Record>,
    /// Damaged lines and other notes for the operator.
    pub warnings: Vec<String>,
}

const EVENT_KINDS: &[&str] = &["manage", "unmanage", "activate", "deactivate", "fence", "reset", "clear"];
/// Maximum length of a name or comment.
const MAX_FIELD: usize = 4096;
/// Maximum number of damaged lines that are reported individually.
const MAX_WARNINGS: usize = 50;

struct Line<'a> {
    at: i64,
    event: &'a str,
    object: &'a str,
    comment: String,
}

/// Imports a state file, skipping damaged records. Times in the future are clamped to `now` (wall clock,
/// nanoseconds).
pub fn import(text: &[u8], now: i64) -> Imported {
    let mut imported = Imported::default();
    let text = String::from_utf8_lossy(text);
    let lines = lines(&text, now, &mut imported.warnings);
    if lines.is_empty() {
        return imported;
    }
    imported
        .warnings
        .insert(0, "the times in HALO's state file have no time zone and are read as UTC".to_owned());
    let mut unmanaged: BTreeMap<&str, bool> = BTreeMap::new();
    let mut deactivated: BTreeMap<&str, bool> = BTreeMap::new();
    let mut fenced: BTreeMap<&str, Option<&Line<'_>>> = BTreeMap::new();
    let mut history = Vec::new();
    for line in &lines {
        match line.event {
            "manage" | "unmanage" => {
                unmanaged.insert(line.object, line.event == "unmanage");
            }
            "activate" | "deactivate" => {
                deactivated.insert(line.object, line.event == "deactivate");
            }
            "fence" | "reset" => {
                fenced.insert(line.object, Some(line).filter(|_| line.event == "fence"));
            }
            _ => {}
        }
        history.push(match line.event {
            "clear" => Record::EventsCleared { at: line.at },
            event => Record::Event(Event {
                at: line.at,
                event: event.to_owned(),
                object: line.object.to_owned(),
                host: None,
                by: "HALO".to_owned(),
                comment: Some(line.comment.clone()).filter(|comment| !comment.is_empty()),
            }),
        });
    }
    imported.records.extend(history.drain(history.len().saturating_sub(EVENTS)..));
    for group in unmanaged.iter().filter(|(_, unmanaged)| **unmanaged).map(|(group, _)| GroupId::from(*group))
    {
        let flags = GroupFlags { unmanaged: true, ..GroupFlags::default() };
        imported.records.push(Record::GroupFlags { group, flags });
    }
    for host in
        deactivated.iter().filter(|(_, deactivated)| **deactivated).map(|(host, _)| HostId::from(*host))
    {
        let flags = HostFlags { deactivated: true, ..HostFlags::default() };
        imported.records.push(Record::HostFlags { host, flags });
    }
    let fences = fenced.iter().filter_map(|(host, line)| Some((*host, (*line)?)));
    for (number, (host, line)) in (1..).zip(fences) {
        let id = FenceId(number);
        let host = HostId::from(host);
        let at = line.at;
        let reason = format!("fenced by HALO: {}", line.comment);
        let reason = reason.trim_end_matches(": ").to_owned();
        imported.records.push(Record::FenceIntent {
            id,
            host: host.clone(),
            action: "off".to_owned(),
            until: at,
            automatic: true,
            reason,
            at,
        });
        let result = "imported from HALO's state file".to_owned();
        imported.records.push(Record::FenceResult { id, host, success: true, result, at });
    }
    imported
}

/// Returns all valid records of the file, and adds warnings for the rest.
fn lines<'a>(text: &'a str, now: i64, warnings: &mut Vec<String>) -> Vec<Line<'a>> {
    let mut lines: Vec<Line<'a>> = Vec::new();
    let mut damaged = 0_usize;
    let mut warn = |number: usize, warning: &str| {
        damaged += 1;
        if damaged <= MAX_WARNINGS {
            warnings.push(format!("line {number}: {warning}"));
        }
    };
    for (number, text) in (1..).zip(text.split('\n')) {
        let mut rest = text.strip_suffix('\r').unwrap_or(text);
        if rest.trim().is_empty() {
            continue;
        }
        if rest.contains('\u{fffd}') {
            warn(number, "replaced bytes that are not valid UTF-8");
        }
        // A truncated record has no newline, so the next record is on the same line.
        loop {
            let next =
                (1..rest.len()).find(|at| rest.is_char_boundary(*at) && starts_with_record(&rest[*at..]));
            let (one, after) = rest.split_at(next.unwrap_or(rest.len()));
            match record(one, now) {
                Ok(line) => lines.push(line),
                // HALO does not escape comments, so a comment can span several lines.
                Err(_) if !lines.is_empty() && time(one).is_none() && !is_truncated_time(one) => {
                    warn(number, "treated as a continuation of the previous comment");
                    if let Some(last) =
                        lines.last_mut().filter(|last| last.comment.len() + one.len() < MAX_FIELD)
                    {
                        last.comment.push(' ');
                        last.comment.push_str(one.trim());
                    }
                }
                Err(message) => warn(number, &message),
            }
            if next.is_some() {
                warn(number, "two records on one line");
            }
            rest = after;
            if rest.is_empty() {
                break;
            }
        }
    }
    if damaged > MAX_WARNINGS {
        warnings.push(format!("and {} more warnings", damaged - MAX_WARNINGS));
    }
    lines
}

/// Returns whether `text` starts with a record: a timestamp and a known event.
fn starts_with_record(text: &str) -> bool {
    // This cheap test rejects most positions before the timestamp is parsed.
    text.as_bytes().get(4) == Some(&b'-')
        && time(text).is_some_and(|(_, rest)| {
            rest.strip_prefix('\t')
                .and_then(|rest| rest.split_once('\t'))
                .is_some_and(|(event, _)| EVENT_KINDS.contains(&event))
        })
}

fn record(text: &str, now: i64) -> Result<Line<'_>, String> {
    if is_truncated_time(text) {
        return Err("truncated record".to_owned());
    }
    let (at, rest) = time(text).ok_or("invalid record: the line does not start with a timestamp")?;
    let mut fields =
        rest.strip_prefix('\t').ok_or("invalid record: missing tab after the timestamp")?.splitn(3, '\t');
    let event = fields.next().unwrap_or_default();
    let object = fields.next().unwrap_or_default().trim();
    if !EVENT_KINDS.contains(&event) {
        let event: String = event.chars().take(40).collect();
        return Err(format!("unknown event {event:?}"));
    }
    if object.is_empty() || object.len() > MAX_FIELD {
        return Err(format!("{event} record without a valid host or group name"));
    }
    let comment = fields.next().unwrap_or_default().trim().chars().take(MAX_FIELD).collect();
    Ok(Line { at: at.min(now), event, object, comment })
}

const TIME_TEMPLATE: &str = "0000-00-00T00:00:00";

/// Returns whether `byte` is valid at this position of a timestamp.
fn fits_time((place, byte): (usize, u8)) -> bool {
    match TIME_TEMPLATE.as_bytes().get(place) {
        Some(b'0') => byte.is_ascii_digit(),
        Some(b'T') => byte == b'T' || byte == b' ',
        Some(other) => byte == *other,
        None => false,
    }
}

/// Returns whether `text` is only the first part of a timestamp.
fn is_truncated_time(text: &str) -> bool {
    text.len() < TIME_TEMPLATE.len() && text.bytes().enumerate().all(fits_time)
}

/// Parses the timestamp at the start of `text`. Returns nanoseconds since the Unix epoch, and the remaining
/// text.
fn time(text: &str) -> Option<(i64, &str)> {
    let date = text.get(..TIME_TEMPLATE.len())?;
    let mut rest = text.get(TIME_TEMPLATE.len()..)?;
    if !date.bytes().enumerate().all(fits_time) {
        return None;
    }
    let number = |from: usize, to: usize| date.get(from..to)?.parse::<i64>().ok();
    let year = number(0, 4)?;
    let month = number(5, 7)?;
    let day = number(8, 10)?;
    let hour = number(11, 13)?;
    let minute = number(14, 16)?;
    let second = number(17, 19)?;
    if !(1..=12).contains(&month) || !(1..=31).contains(&day) || hour > 23 || minute > 59 || second > 60 {
        return None;
    }
    let mut nanos = 0;
    if let Some(part) = rest.strip_prefix('.') {
        let digits = part.bytes().take_while(u8::is_ascii_digit).count();
        nanos = format!("{:0<9.9}", &part[..digits]).parse().ok()?;
        rest = &part[digits..];
    }
    let seconds = days(year, month, day) * 86_400 + hour * 3600 + minute * 60 + second;
    Some((seconds.checked_mul(1_000_000_000)?.checked_add(nanos)?, rest))
}

/// Returns the days since 1970-01-01 in the Gregorian calendar. The calculation starts the year in March, so
/// that a leap day is the last day.
fn days(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let month = (month + 9) % 12;
    year * 365 + year.div_euclid(4) - year.div_euclid(100)
        + year.div_euclid(400)
        + (month * 153 + 2) / 5
        + day
        - 719_469
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::record::State;

    const NOW: i64 = 1_800_000_000_000_000_000;

    fn state(text: &[u8]) -> (State, Vec<String>) {
        let imported = import(text, NOW);
        let mut state = State::default();
        imported.records.iter().for_each(|record| state.apply(record));
        (state, imported.warnings)
    }

    #[test]
    fn times_are_taken_as_utc() {
        let table = [
            ("1970-01-01T00:00:00", Some(0)),
            ("1970-01-01T00:00:01.5", Some(1_500_000_000)),
            ("2026-11-20T23:20:49.698872423", Some(1_795_216_849_698_872_423)),
            ("2024-02-29 12:00:00", Some(1_709_208_000_000_000_000)),
            ("2026-13-01T00:00:00", None),
            ("2026-11-20", None),
            ("éééééééééééééé", None),
        ];
        for (text, at) in table {
            assert_eq!(time(text).map(|(at, _)| at), at, "{text}");
        }
        assert_eq!(time("9999-12-31T23:59:59"), None, "this time overflows an i64 of nanoseconds");
    }

    #[test]
    fn last_record_in_file_order_wins() {
        let text = b"2026-10-25T02:30:00.1\tunmanage\tpool1\tmaintenance\n\
            2026-10-25T02:10:00.1\tmanage\tpool1\t\n\
            2026-10-25T02:11:00\tunmanage\tpool2\twith\ttab\n\
            2026-10-25T02:12:00\tdeactivate\tb\t\n\
            2026-10-25T02:13:00\tdeactivate\ta\t\n\
            2026-10-25T02:14:00\tactivate\ta\n\
            2026-10-25T02:15:00\tfence\ta\tit was silent\n\
            2026-10-25T02:16:00\tfence\tb\t\n\
            2026-10-25T02:17:00\treset\tb\t\n";
        let (state, warnings) = state(text);
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(!state.groups.contains_key("pool1") && state.groups["pool2"].unmanaged);
        assert!(!state.hosts.contains_key("a") && state.hosts["b"].deactivated);
        let fences = &state.fences["a"];
        assert!(!state.fences.contains_key("b") && fences.len() == 1);
        assert!(
            fences[0].automatic && fences[0].result.as_ref().is_some_and(|result| result.0),
            "{fences:?}"
        );
        assert_eq!(state.events.len(), 9);
        let comment_of = |number: usize| state.events[number].comment.as_deref();
        assert_eq!(
            (comment_of(0), comment_of(1), comment_of(2)),
            (Some("maintenance"), None, Some("with\ttab"))
        );
    }

    #[test]
    fn only_damaged_records_are_lost() {
        let good = "2026-11-20T10:00:00\tunmanage\tpool1\tx\n";
        let table: &[(&str, &str, usize)] = &[
            ("2026-11-20T10:00:00\tunmana", "line 2: unknown event", 1),
            ("2026-11-20T10:00:00", "line 2: invalid record", 1),
            ("2026-1", "line 2: truncated record", 1),
            ("20 disks\n", "line 2: treated as a continuation", 1),
            ("\n\n2026-11-20T10:00:00\tfence\n", "line 4: fence record without", 1),
            ("second line of a comment\n", "line 2: treated as a continuation", 1),
            ("2026-11-20T10:00:00\texplode\th1\t\n", "line 2: unknown event \"explode\"", 1),
            (
                "2026-11-20T10:00:00\tfence\th1\tcu2026-11-20T10:00:01\tfence\th2\t\n",
                "line 2: two records",
                3,
            ),
            ("2026-11-20T10:00:00\tfe2026-11-20T10:00:01\tfence\th2\t\n", "line 2: unknown event", 2),
        ];
        for (damage, warning, events) in table {
            let (state, warnings) = state(format!("{good}{damage}").as_bytes());
            assert!(warnings.iter().any(|line| line.starts_with(warning)), "{damage:?}: {warnings:?}");
            assert!(state.groups["pool1"].unmanaged, "{damage:?}");
            assert_eq!(state.events.len(), *events, "{damage:?}");
        }
        let (bad, warnings) = state(b"\xff\xfe\n2026-11-20T10:00:00\tdeactivate\th\xff\t\n");
        assert!(warnings.iter().any(|line| line.contains("UTF-8")) && bad.hosts.len() == 1, "{warnings:?}");
        assert_eq!(import(b"", NOW), Imported::default());
    }

    #[test]
    fn cleared_events_are_hidden() {
        let text = b"2026-11-20T10:00:00\tfence\ta\t\n2026-11-20T10:00:01\tclear\tevents\t\n";
        let (state, _) = state(text);
        assert_eq!(state.events_cleared, state.events[0].at + 1_000_000_000);
        // A `clear` with a future timestamp must not hide new events.
        let imported = import(b"2100-01-01T00:00:00\tclear\tevents\t\n", NOW);
        assert_eq!(imported.records, [Record::EventsCleared { at: NOW }]);
    }
}
