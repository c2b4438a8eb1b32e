//! Imports HALO's state file (as of HALO commit a0fa0b9), so that operators' decisions carry over.
//!
//! Each line has four tab-separated fields: `YYYY-mm-ddTHH:MM:SS.nnnnnnnnn`, the event, its object and a
//! comment. The time is local but has no zone, so it is read as UTC; only the history displays it. For each
//! object, the last line in file order wins. HALO sorts by time instead, which gives the wrong order when
//! daylight saving time ends.

use std::collections::BTreeMap;
use std::fmt::Display;

use coordinatool_ha_api::events::{EVENTS, Event};
use coordinatool_ha_api::ids::{FenceId, GroupId, HostId};

use crate::state::record::{GroupFlags, HostFlags, Record};

/// The result of importing a state file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Imported {
    /// Records to apply to an empty state. A record for a group or host overwrites all flags of that group or
    /// host.
    pub records: Vec<Record>,
    /// Damaged lines and other notes for the operator.
    pub warnings: Vec<String>,
}

const EVENT_KINDS: &[&str] = &["manage", "unmanage", "activate", "deactivate", "fence", "reset", "clear"];
/// Maximum length of a name or comment.
const MAX_FIELD: usize = 4096;
/// Maximum number of damaged lines that are reported individually.
const MAX_WARNINGS: usize = 50;

/// The reason why a text is not a record.
#[derive(Debug, thiserror::Error)]
enum DamagedRecord {
    #[error("truncated record")]
    Truncated,
    #[error("invalid record: the line does not start with a timestamp")]
    NoTimestamp,
    #[error("invalid record: missing tab after the timestamp")]
    NoTab,
    #[error("unknown event {0:?}")]
    UnknownEvent(String),
    #[error("{0} record without a valid host or group name")]
    InvalidObject(String),
}

/// The warnings about damaged lines. Those beyond [`MAX_WARNINGS`] are only counted.
#[derive(Default)]
struct Warnings {
    messages: Vec<String>,
    omitted: usize,
}

impl Warnings {
    fn add(&mut self, line_number: usize, warning: impl Display) {
        if self.messages.len() < MAX_WARNINGS {
            self.messages.push(format!("line {line_number}: {warning}"));
        } else {
            self.omitted += 1;
        }
    }

    fn into_messages(mut self) -> Vec<String> {
        if self.omitted > 0 {
            self.messages.push(format!("and {} more warnings", self.omitted));
        }
        self.messages
    }
}

/// A record of HALO's state file.
struct Line<'a> {
    at: i64,
    event: &'a str,
    object: &'a str,
    comment: String,
}

/// Imports a state file, skipping damaged records. Times in the future are clamped to `now` (wall clock,
/// nanoseconds). Returns records for the history, and for the groups and hosts that are still unmanaged,
/// deactivated or fenced.
pub fn import(text: &[u8], now: i64) -> Imported {
    let text = String::from_utf8_lossy(text);
    let (lines, mut warnings) = parse_lines(&text, now);
    if lines.is_empty() {
        return Imported { records: Vec::new(), warnings };
    }
    warnings.insert(0, "the times in HALO's state file have no time zone and are read as UTC".to_owned());

    // The state keeps only the newest events.
    let mut records: Vec<Record> =
        lines[lines.len().saturating_sub(EVENTS)..].iter().map(history_record).collect();

    // HALO's file has only events, and no current state. An event such as `unmanage` stays in effect until
    // the opposite event follows.
    for line in still_in_effect(&lines, "unmanage", "manage") {
        let flags = GroupFlags { unmanaged: true, ..GroupFlags::default() };
        records.push(Record::GroupFlags { group: GroupId::from(line.object), flags });
    }
    for line in still_in_effect(&lines, "deactivate", "activate") {
        let flags = HostFlags { deactivated: true, ..HostFlags::default() };
        records.push(Record::HostFlags { host: HostId::from(line.object), flags });
    }
    for (number, line) in (1..).zip(still_in_effect(&lines, "fence", "reset")) {
        records.extend(fence_records(FenceId(number), line));
    }
    Imported { records, warnings }
}

/// Returns each object's last line with `event`, unless a line with `opposite` follows it. The result is
/// sorted by object.
fn still_in_effect<'a>(lines: &'a [Line<'a>], event: &str, opposite: &str) -> Vec<&'a Line<'a>> {
    let mut by_object = BTreeMap::new();
    for line in lines {
        if line.event == event {
            by_object.insert(line.object, line);
        } else if line.event == opposite {
            by_object.remove(line.object);
        }
    }
    by_object.into_values().collect()
}

fn history_record(line: &Line<'_>) -> Record {
    if line.event == "clear" {
        return Record::EventsCleared { at: line.at };
    }
    Record::Event(Event {
        at: line.at,
        event: line.event.to_owned(),
        object: line.object.to_owned(),
        host: None,
        by: "HALO".to_owned(),
        comment: Some(line.comment.clone()).filter(|comment| !comment.is_empty()),
    })
}

/// Returns the records of a completed automatic fencing, so that the host counts as fenced until an operator
/// runs `ctool ha reset`.
fn fence_records(id: FenceId, line: &Line<'_>) -> [Record; 2] {
    let host = HostId::from(line.object);
    let at = line.at;
    let reason = format!("fenced by HALO: {}", line.comment).trim_end_matches(": ").to_owned();
    let action = "off".to_owned();
    let result = "imported from HALO's state file".to_owned();
    [
        Record::FenceIntent { id, host: host.clone(), action, until: at, automatic: true, reason, at },
        Record::FenceResult { id, host, success: true, result, at },
    ]
}

/// Parses HALO's state file, which normally has one record per line. Returns all valid records, and warnings
/// about the rest. Times after `now` are clamped to it.
fn parse_lines(text: &str, now: i64) -> (Vec<Line<'_>>, Vec<String>) {
    let mut lines: Vec<Line<'_>> = Vec::new();
    let mut warnings = Warnings::default();
    for (number, text) in (1..).zip(text.split('\n')) {
        let mut rest = text.strip_suffix('\r').unwrap_or(text);
        if rest.trim().is_empty() {
            continue;
        }
        if rest.contains(char::REPLACEMENT_CHARACTER) {
            warnings.add(number, "replaced bytes that are not valid UTF-8");
        }

        // A truncated record has no newline, so the next record is on the same line.
        while !rest.is_empty() {
            let (record_text, following) = split_before_next_record(rest);
            match (parse_record(record_text, now), lines.last_mut()) {
                (Ok(line), _) => lines.push(line),
                // HALO does not escape comments, so a comment can span several lines.
                (Err(DamagedRecord::NoTimestamp), Some(previous)) => {
                    warnings.add(
                        number,
                        "the line has no timestamp, and is treated as a continuation of the previous \
                         comment",
                    );
                    if previous.comment.len() + record_text.len() < MAX_FIELD {
                        previous.comment.extend([" ", record_text.trim()]);
                    }
                }
                (Err(damage), _) => warnings.add(number, damage),
            }

            if !following.is_empty() {
                warnings.add(number, "two records on one line");
            }
            rest = following;
        }
    }
    (lines, warnings.into_messages())
}

fn split_before_next_record(text: &str) -> (&str, &str) {
    let next = (1..text.len()).find(|at| text.is_char_boundary(*at) && starts_with_record(&text[*at..]));
    text.split_at(next.unwrap_or(text.len()))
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

fn parse_record(text: &str, now: i64) -> Result<Line<'_>, DamagedRecord> {
    if is_truncated_time(text) {
        return Err(DamagedRecord::Truncated);
    }
    let (at, rest) = time(text).ok_or(DamagedRecord::NoTimestamp)?;
    let mut fields = rest.strip_prefix('\t').ok_or(DamagedRecord::NoTab)?.splitn(3, '\t');

    let event = fields.next().unwrap_or_default();
    if !EVENT_KINDS.contains(&event) {
        return Err(DamagedRecord::UnknownEvent(event.chars().take(40).collect()));
    }

    let object = fields.next().unwrap_or_default().trim();
    if object.is_empty() || object.len() > MAX_FIELD {
        return Err(DamagedRecord::InvalidObject(event.to_owned()));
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
    let (date, rest) = text.split_at_checked(TIME_TEMPLATE.len())?;
    let seconds = seconds_since_epoch(date)?;

    // The fraction is optional, and is padded or cut to nine digits.
    let (nanos, rest) = match rest.strip_prefix('.') {
        Some(fraction) => {
            let (digits, rest) = fraction.split_at(fraction.bytes().take_while(u8::is_ascii_digit).count());
            (format!("{digits:0<9.9}").parse().ok()?, rest)
        }
        None => (0, rest),
    };
    Some((seconds.checked_mul(1_000_000_000)?.checked_add(nanos)?, rest))
}

/// Parses a text in the form of [`TIME_TEMPLATE`].
fn seconds_since_epoch(date: &str) -> Option<i64> {
    if !date.bytes().enumerate().all(fits_time) {
        return None;
    }

    let numbers: Vec<i64> =
        date.split(['-', 'T', ' ', ':']).filter_map(|digits| digits.parse().ok()).collect();
    let [year, month, day, hour, minute, second] = numbers[..] else { return None };
    if !(1..=12).contains(&month) || !(1..=31).contains(&day) || hour > 23 || minute > 59 || second > 60 {
        return None;
    }
    Some(days(year, month, day) * 86_400 + hour * 3600 + minute * 60 + second)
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
            ("20 disks\n", "line 2: the line has no timestamp", 1),
            ("\n\n2026-11-20T10:00:00\tfence\n", "line 4: fence record without", 1),
            ("second line of a comment\n", "line 2: the line has no timestamp", 1),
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
