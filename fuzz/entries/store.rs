//! Fuzzes the readers of the embedded store and the redis store.

use coordinatool_hsm_protocol::store_op::StoreOp;
use coordinatool_hsm_store::journal::{Journal, JournalOptions};
use coordinatool_hsm_store::memory_disk::{Crash, MemoryDisk};
use coordinatool_hsm_store::record::{
    FIRST_FRAME, Kind, SegmentHead, decode, push_frame, push_payload, scan,
};
use coordinatool_hsm_store::segments::Segments;

/// The segment header that the corpus was generated for.
pub const HEAD: SegmentHead = SegmentHead { id: 1, nonce: 7 };

/// Checks that a valid record payload survives a round trip. The first byte selects the record kind.
pub fn record(data: &[u8]) {
    let Some((kind, payload)) = data.split_first() else { return };
    let kind = [Kind::Put, Kind::Assign, Kind::Unassign, Kind::Remove][usize::from(*kind % 4)];
    let Ok(record) = decode(kind, payload) else { return };
    let mut again = Vec::new();
    assert_eq!(push_payload(&record.op, record.sequence, &mut again), kind);
    assert_eq!(again, payload);
}

/// Checks that recovery terminates for any bytes after a segment header, and that the journal is writable
/// afterwards.
pub fn segment(data: &[u8]) {
    let mut bytes = HEAD.encode();
    bytes.extend_from_slice(data);
    let found = scan(&HEAD, &bytes);
    let mut at = FIRST_FRAME;
    for frame in &found.frames {
        assert!(frame.offset as usize >= at && frame.end() <= bytes.len().next_multiple_of(8));
        at = frame.end();
    }
    assert!(found.damaged.iter().all(|(start, end)| start < end && *end <= bytes.len()));

    let mut disk = MemoryDisk::default();
    disk.create(HEAD.id, bytes.len() as u32 + 512, &bytes).unwrap();
    let mut first = Vec::new();
    let mut journal = Journal::new(disk, JournalOptions { segment_bytes: 2048, seed: 1 });
    let recovery = journal.recover(&mut |item, mover| first.push((item, mover))).unwrap();
    assert_eq!(recovery.requests as usize, first.len());
    // Removing all recovered requests must leave none after another recovery.
    for (item, _) in &first {
        journal.append(&[StoreOp::Remove { key: item.key() }]).unwrap();
    }
    journal.sync().unwrap();
    let mut disk = journal.into_disk();
    disk.crash(Crash::Nothing);
    let mut journal = Journal::new(disk, JournalOptions { segment_bytes: 2048, seed: 1 });
    let recovery =
        journal.recover(&mut |item, _| panic!("{item:?} was recovered after its removal")).unwrap();
    assert!(recovery.quarantined.is_empty(), "the same damage is quarantined twice");
}

/// Fuzzes redis hash entries. The input is the field, a newline and the value.
///
/// An accepted value must survive a round trip. It may be written to the hash shared with the C coordinatool
/// only if that program can read it.
pub fn redis_value(data: &[u8]) {
    use coordinatool_hsm_store::redis::released::{read_item, read_mover};
    use coordinatool_hsm_store::redis::values::{Place, item_text, place_of};

    let cut = data.iter().position(|byte| *byte == b'\n').unwrap_or(data.len());
    let field = &data[..cut];
    let text = data.get(cut + 1..).unwrap_or_default();
    if let Ok(mover) = read_mover(text) {
        assert!(!mover.is_empty() && mover.len() <= 1024);
    }
    if let Some((cookie, fid)) = coordinatool_hsm_store::redis::names::parse_field(field) {
        assert_eq!(coordinatool_hsm_store::redis::names::field(cookie, fid).as_bytes(), field);
    }
    for own in [false, true] {
        let Ok(item) = read_item(own, field, text) else { continue };
        let place = place_of(&item);
        let again = item_text(&item);
        let field = place.field(&item.key());
        assert_eq!(read_item(place == Place::Own, field.as_bytes(), &again).as_ref(), Ok(&item));
        if let Place::Shared(_) = place {
            // The C coordinatool must be able to read the full data and a nonzero archive id.
            let value: serde_json::Value = serde_json::from_slice(&again).unwrap();
            assert!(value["hal_archive_id"].as_i64().is_some_and(|id| id != 0));
            assert_eq!(value["hai_data"].as_str().map(str::as_bytes), Some(&*item.data));
        }
    }
}

/// Checks that reading a redis spill file terminates and that each operation survives a round trip.
pub fn redis_spill(data: &[u8]) {
    use coordinatool_hsm_store::redis::spill::SpillFile;

    let mut bytes = HEAD.encode();
    bytes.extend_from_slice(data);
    let length = bytes.len();
    let file = SpillFile::parse(HEAD.id, bytes).unwrap();
    assert!(file.damaged.iter().all(|(start, end)| start < end && *end <= length));
    for op in (0..file.len()).filter_map(|frame| file.op(frame)) {
        if let StoreOp::Note { .. } = op {
            continue;
        }
        let mut payload = Vec::new();
        let kind = push_payload(&op, 0, &mut payload);
        assert_eq!(decode(kind, &payload).unwrap().op, op);
    }
}

/// Fuzzes the commit stamp in redis, which any redis client could have modified.
pub fn redis_stamp(data: &[u8]) {
    use coordinatool_hsm_store::redis::meta::CommitStamp;
    use coordinatool_hsm_store::redis::names::validate_namespace;

    let text = String::from_utf8_lossy(data);
    if let Some(stamp) = CommitStamp::parse(&text) {
        assert_eq!(CommitStamp::parse(&stamp.to_string()), Some(stamp));
    }
    if validate_namespace(&text).is_ok() {
        assert!(!text.contains(['\n', '\r', '\0']));
    }
}

/// Checks that a redis URL selects TLS only by its scheme, and that an error never quotes the URL.
pub fn redis_url(data: &[u8]) {
    use coordinatool_hsm_store::redis::Url;

    const SECRET: &str = "made-up-secret";
    let text = String::from_utf8_lossy(data);
    if let Ok(url) = Url::parse(&text) {
        assert!(!url.host.is_empty() && !url.host.starts_with('/'));
        assert!(url.tls || !text.starts_with("rediss:"));
        assert!(!url.tls || !text.starts_with("redis:"));
    }
    let error = Url::parse(&format!("redis://user:{SECRET}@{text}")).expect_err("a password is rejected");
    assert!(!error.to_string().contains(SECRET));
}

const KINDS: [Kind; 10] = [
    Kind::Put,
    Kind::Assign,
    Kind::Unassign,
    Kind::Remove,
    Kind::Commit,
    Kind::Seal,
    Kind::CleanStop,
    Kind::Spill,
    Kind::Snapshot,
    Kind::SnapshotEnd,
];

/// Wraps the input in frames with valid checksums. Each frame is given as one byte for the kind, two bytes
/// for the length, and the payload. An unknown kind inserts the payload without a frame.
fn frames(mut data: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    while let [kind, low, high, rest @ ..] = data {
        let length = usize::from(u16::from_le_bytes([*low, *high & 0x0f])).min(rest.len());
        let (payload, after) = rest.split_at(length);
        data = after;
        match KINDS.get(usize::from(*kind)) {
            Some(kind) => push_frame(&HEAD, (FIRST_FRAME + out.len()) as u32, *kind, payload, &mut out),
            None => {
                out.extend_from_slice(payload);
                out.resize(out.len().next_multiple_of(8), 0);
            }
        }
    }
    out
}

/// Like [`segment`], but with valid checksums, so that the fuzzer reaches the record parser.
pub fn store_frames(data: &[u8]) {
    segment(&frames(data));
}

/// Like [`redis_spill`], but with valid checksums, so that the fuzzer reaches the record parser.
pub fn spill_frames(data: &[u8]) {
    redis_spill(&frames(data));
}
