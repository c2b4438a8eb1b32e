//! The format of the state file: a header, a snapshot of the state, and the records since the snapshot. The
//! detail of an event is a separate line, which comes after the snapshot or record that contains the event.

use std::borrow::Cow;

use coordinatool_ha_api::events::{Event, EventDetail};
use serde::{Deserialize, Serialize};

use super::event_details::EventKey;
use super::{EventDetails, Record, State};
use crate::records;

/// The format version that this program writes.
pub const FORMAT: u32 = 1;

/// One line of the file. The enum is externally tagged, because serde cannot deserialize the state's integer
/// map keys inside an internally tagged enum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line<'a> {
    /// The first line.
    Header {
        /// See [`FORMAT`].
        format: u32,
    },
    /// A snapshot of all earlier records.
    State { state: Box<Cow<'a, State>> },
    /// A change after the snapshot.
    Record {
        change: Cow<'a, Record>,
        /// If set, this record is applied instead of `change`. It holds record types that earlier versions do
        /// not have. Those versions ignore this field, but would report an unknown type in `change` as
        /// damage.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        newer: Option<Box<Record>>,
    },
}

impl<'a> Line<'a> {
    fn of(record: &'a Record) -> Self {
        match record {
            Record::AbsentHost { .. } => {
                Self::Record { change: Cow::Owned(no_change()), newer: Some(Box::new(record.clone())) }
            }
            _ => Self::Record { change: Cow::Borrowed(record), newer: None },
        }
    }
}

/// A line with the detail of one event. When it is parsed as a [`Line`], the result is a record that changes
/// nothing. Every version therefore accepts the line, and an unreadable detail does not count as damage.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum DetailLine<'a> {
    Record { detail_of: EventKey, detail: Cow<'a, EventDetail>, change: Record },
}

/// How the JSON of a [`DetailLine`] begins.
const DETAIL_PREFIX: &[u8] = br#"{"record":{"detail_of":"#;

/// Returns a record that has no effect. It refers to a host with an empty name, which cannot exist.
fn no_change() -> Record {
    Record::Alive { host: "".into() }
}

/// The result of reading a state file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovered {
    /// The state built from all readable lines.
    pub state: State,
    /// A description of the lost data. A torn last line is not damage, because it was never acknowledged as
    /// durable.
    pub damage: Option<String>,
}

/// Encodes a new file with a header and a snapshot.
///
/// # Errors
/// Fails if the state cannot be serialized as JSON, which does not happen with a valid [`State`].
pub fn file(state: &State) -> Result<Vec<u8>, serde_json::Error> {
    let mut bytes = records::line(&Line::Header { format: FORMAT })?;
    records::append(&mut bytes, &Line::State { state: Box::new(Cow::Borrowed(state)) })?;
    Ok(bytes)
}

/// Encodes records to append to the file.
///
/// # Errors
/// See [`file()`].
pub fn lines(changes: &[Record]) -> Result<Vec<u8>, serde_json::Error> {
    let mut bytes = Vec::new();
    for change in changes {
        records::append(&mut bytes, &Line::of(change))?;
    }
    Ok(bytes)
}

/// Like [`file()`], with the details of the state's events.
///
/// # Errors
/// See [`file()`].
pub fn file_with_details(state: &State, details: &EventDetails) -> Result<Vec<u8>, serde_json::Error> {
    let mut bytes = file(state)?;
    for event in &state.events {
        append_detail(&mut bytes, event, details)?;
    }
    Ok(bytes)
}

/// Like [`lines`], with the details of the events among `changes`.
///
/// # Errors
/// See [`file()`].
pub fn lines_with_details(changes: &[Record], details: &EventDetails) -> Result<Vec<u8>, serde_json::Error> {
    let mut bytes = lines(changes)?;
    for change in changes {
        if let Record::Event(event) = change {
            append_detail(&mut bytes, event, details)?;
        }
    }
    Ok(bytes)
}

fn append_detail(
    bytes: &mut Vec<u8>,
    event: &Event,
    details: &EventDetails,
) -> Result<(), serde_json::Error> {
    let Some(detail) = details.of(event) else { return Ok(()) };
    let detail_of = EventKey::of(event);
    records::append(
        bytes,
        &DetailLine::Record { detail_of, detail: Cow::Borrowed(detail), change: no_change() },
    )
}

/// Returns the details of events in a file's content. Damaged lines are skipped, because [`read`] reports
/// them.
pub fn read_details(bytes: &[u8]) -> EventDetails {
    const CHECKSUM_BYTES: usize = "00000000 ".len();

    let mut details = EventDetails::default();
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        // Parse no other line, because the snapshot can be megabytes long.
        if !line.get(CHECKSUM_BYTES..).is_some_and(|json| json.starts_with(DETAIL_PREFIX)) {
            continue;
        }
        if let Some(DetailLine::Record { detail_of, detail, .. }) = records::read(line).records.pop() {
            details.insert_by_key(detail_of, detail.into_owned());
        }
    }
    details
}

/// Like [`read`], but with the name and the error type that earlier releases have published.
///
/// # Errors
/// Returns the text of [`UnsupportedFormat`].
pub fn recover(bytes: &[u8]) -> Result<Recovered, String> {
    read(bytes).map_err(|error| error.to_string())
}

/// A state file that a newer version has written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the state file has format {format}, but this version supports only formats up to {FORMAT}")]
pub struct UnsupportedFormat {
    pub format: u32,
}

/// Rebuilds the state from a file's content. Damaged lines are skipped and reported in `damage`, so the state
/// may then be incomplete.
///
/// # Errors
/// Fails if the file has a newer format version.
pub fn read(bytes: &[u8]) -> Result<Recovered, UnsupportedFormat> {
    let lines = records::read::<Line>(bytes);

    let mut state = State::default();
    let mut has_snapshot = false;
    for line in lines.records {
        match line {
            Line::Header { format } if format > FORMAT => return Err(UnsupportedFormat { format }),
            Line::Header { .. } => {}
            Line::State { state: snapshot } => {
                state = snapshot.into_owned();
                has_snapshot = true;
            }
            // A record type that earlier releases lack is stored in `newer`, which they ignore. `change` is
            // then only a placeholder without effect.
            Line::Record { change, newer } => state.apply(newer.as_deref().unwrap_or(&change)),
        }
    }

    // Every file is written with a snapshot, so a file without one has lost its beginning.
    let mut damage = lines.damaged;
    if !has_snapshot {
        damage.push("the snapshot at the beginning of the state file is missing".to_owned());
    }
    let damage = if damage.is_empty() { None } else { Some(damage.join("; ")) };
    Ok(Recovered { state, damage })
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_api::ids::{Epoch, ManagerId};

    use super::*;

    fn changes() -> Vec<Record> {
        vec![
            Record::Reign { manager: ManagerId(7), epoch: Epoch(3) },
            Record::Command {
                id: coordinatool_ha_api::ids::CommandId(1),
                what: "w".to_owned(),
                by: "b".to_owned(),
                reason: None,
                at: 5,
                progress: coordinatool_ha_api::command::Progress::Done { result: "r".to_owned() },
            },
            Record::HostSeen { host: "b".into() },
        ]
    }

    fn whole() -> (State, Vec<u8>) {
        let mut state = State::default();
        state.apply(&changes()[0]);
        let mut bytes = file(&state).unwrap();
        bytes.extend(lines(&changes()[1..]).unwrap());
        for change in &changes()[1..] {
            state.apply(change);
        }
        (state, bytes)
    }

    #[test]
    fn state_round_trips() {
        let (state, bytes) = whole();
        assert_eq!(recover(&bytes), Ok(Recovered { state: state.clone(), damage: None }));
        // The next run rewrites the file as a single snapshot.
        let again = file(&state).unwrap();
        assert_eq!(recover(&again), Ok(Recovered { state, damage: None }));
    }

    #[test]
    fn truncation_after_the_snapshot_is_not_damage() {
        let (_, bytes) = whole();
        let snapshot: usize = bytes.split_inclusive(|byte| *byte == b'\n').take(2).map(<[u8]>::len).sum();
        for cut in 0..bytes.len() {
            let found = recover(&bytes[..cut]).unwrap();
            assert_eq!(found.damage.is_some(), cut < snapshot, "cut at {cut}");
            assert!(found.state.epoch == Epoch(3) || cut < snapshot);
        }
    }

    #[test]
    fn a_flipped_byte_before_the_last_line_is_damage() {
        let (state, bytes) = whole();
        let last = bytes.len() - lines(&changes()[2..]).unwrap().len();
        for at in 0..last {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            let found = recover(&flipped).unwrap();
            assert!(found.damage.is_some() || found.state == state, "byte {at}");
        }
    }

    #[test]
    fn earlier_versions_read_the_facts_about_an_absent_host_as_no_change() {
        #[derive(Deserialize)]
        #[serde(rename_all = "snake_case")]
        enum EarlierLine {
            Record { change: Record },
        }
        let facts = crate::state::AbsentHost { shutdown: Some(["disk".into()].into()), ..Default::default() };
        let line = lines(&[Record::AbsentHost { host: "b".into(), facts: facts.clone() }]).unwrap();
        let (state, bytes) = whole();
        assert_eq!(recover(&[bytes, line.clone()].concat()).unwrap().state.absent_hosts["b"], facts);
        let EarlierLine::Record { change } = records::read(&line).records.remove(0);
        let mut earlier = state.clone();
        earlier.apply(&change);
        assert_eq!(earlier, state);
    }

    fn lost_event(at: i64) -> Event {
        let event = "lost".to_owned();
        Event { at, event, object: "b".to_owned(), host: None, by: "manager".to_owned(), comment: None }
    }

    #[test]
    fn details_are_stored_in_snapshots_and_records_without_changing_the_state() {
        let mut details = EventDetails::default();
        details.insert(&lost_event(1), EventDetail::Silence { silent_ms: 8001 });
        details.insert(&lost_event(2), EventDetail::Silence { silent_ms: 8002 });
        let (mut state, _) = whole();
        state.apply(&Record::Event(lost_event(1)));
        let later = [Record::Event(lost_event(2)), Record::Event(lost_event(3))];

        let bytes =
            [file_with_details(&state, &details).unwrap(), lines_with_details(&later, &details).unwrap()]
                .concat();
        let without = [file(&state).unwrap(), lines(&later).unwrap()].concat();

        assert_eq!(read_details(&bytes), details);
        assert_eq!(read_details(&without), EventDetails::default());
        // `read` has no code for details, so it reads them as earlier versions do.
        assert_eq!(read(&bytes), read(&without));
    }

    #[test]
    fn the_stored_form_of_a_detail_is_read_and_an_unreadable_one_is_no_damage() {
        let line = |at, detail| {
            let key = format!(r#"{{"at":{at},"event":"lost","object":"b"}}"#);
            let change = r#"{"record":"alive","host":""}"#;
            let json = format!(r#"{{"record":{{"detail_of":{key},"detail":{detail},"change":{change}}}}}"#);
            format!("{:08x} {json}\n", crc32fast::hash(json.as_bytes())).into_bytes()
        };
        let (state, mut bytes) = whole();
        bytes.extend(line(1, r#"{"kind":"silence","silent_ms":8001}"#));
        bytes.extend(line(2, r#"{"kind":"silence"}"#));

        let details = read_details(&bytes);

        assert_eq!(details.of(&lost_event(1)), Some(&EventDetail::Silence { silent_ms: 8001 }));
        assert_eq!(details.of(&lost_event(2)), None);
        assert_eq!(read(&bytes), Ok(Recovered { state, damage: None }));
    }

    #[test]
    fn newer_formats_are_refused() {
        let bytes = records::line(&Line::Header { format: FORMAT + 1 }).unwrap();
        assert_eq!(read(&bytes), Err(UnsupportedFormat { format: FORMAT + 1 }));
    }
}
