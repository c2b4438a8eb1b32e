//! Tests of the journal's on-disk format.

use super::*;

fn item(data: &[u8]) -> ActionItem {
    ActionItem {
        action: Action::Restore,
        fid: Fid::new(u64::MAX, 2, 3),
        dfid: Fid::new(4, 5, u32::MAX),
        extent_offset: 6,
        extent_length: u64::MAX,
        cookie: 7,
        gid: 8,
        archive_id: 9,
        flags: 10,
        data: data.into(),
        timestamp: i64::MAX,
        extra: "\"x\":1".into(),
    }
}

fn ops() -> Vec<StoreOp> {
    let key = item(b"").key();
    vec![
        StoreOp::Put(item(b"\xfftag=\0")),
        StoreOp::Assign { key, mover: "m\u{e9}".into() },
        StoreOp::Unassign { key },
        StoreOp::Remove { key },
    ]
}

#[test]
fn records_round_trip_and_truncated_ones_are_rejected() {
    for op in ops() {
        let mut payload = Vec::new();
        let kind = push_payload(&op, 77, &mut payload);
        assert_eq!(payload.len(), payload_len(&op));
        let record = decode(kind, &payload).unwrap();
        assert_eq!(record.op, op);
        assert_eq!(key_of(&payload), Some(item(b"").key()));
        if kind == Kind::Put {
            assert_eq!((record.sequence, sequence_of(&payload)), (77, Some(77)));
        }
        for cut in 0..payload.len() {
            let short = decode(kind, &payload[..cut]);
            // Only an assignment can be truncated and still decode, because the mover id has no length field.
            assert_eq!(
                short.is_ok(),
                kind == Kind::Assign && (cut == 24 || cut == 25),
                "{kind:?} cut at {cut}"
            );
        }
    }
    assert!(decode(Kind::Commit, &[0; 24]).is_err());
}

#[test]
fn heads_survive_one_damaged_copy() {
    let head = SegmentHead { id: 5, nonce: 99 };
    let bytes = head.encode();
    assert_eq!(bytes.len(), FIRST_FRAME);
    for at in 0..FIRST_FRAME {
        let mut bad = bytes.clone();
        bad[at] ^= 0x40;
        assert_eq!(SegmentHead::decode(5, &bad), HeadFound::Good(head), "byte {at}");
    }
    assert_eq!(SegmentHead::decode(6, &bytes), HeadFound::Bad);
    assert_eq!(SegmentHead::decode(5, &bytes[..20]), HeadFound::Bad);
    assert_eq!(SegmentHead::decode(5, &[0; FIRST_FRAME]), HeadFound::Bad);
    let mut newer = bytes;
    for start in [0, SECOND_HEAD] {
        newer[start + 8] = 2;
        let crc = crc32fast::hash(&newer[start..start + HEAD_LEN - 4]);
        newer[start + HEAD_LEN - 4..start + HEAD_LEN].copy_from_slice(&crc.to_le_bytes());
    }
    assert_eq!(SegmentHead::decode(5, &newer), HeadFound::Newer(2));
}

/// Builds a segment with one batch for each kind of record, followed by free space. Also returns the end of
/// the frames.
fn segment(head: &SegmentHead) -> (Vec<u8>, usize) {
    let mut bytes = head.encode();
    for op in ops() {
        let mut payload = Vec::new();
        let kind = push_payload(&op, 1, &mut payload);
        let at = bytes.len() as u32;
        push_frame(head, at, kind, &payload, &mut bytes);
        let at = bytes.len() as u32;
        push_frame(head, at, Kind::Commit, b"", &mut bytes);
    }
    let end = bytes.len();
    bytes.resize(end + 256, 0);
    (bytes, end)
}

#[test]
fn a_damaged_byte_costs_at_most_one_frame() {
    let head = SegmentHead { id: 1, nonce: 2 };
    let (bytes, end) = segment(&head);
    let whole = scan(&head, &bytes);
    assert_eq!((whole.frames.len(), whole.end, whole.clean_rest), (8, end, true));
    assert!(whole.damaged.is_empty());
    for at in FIRST_FRAME..end {
        let mut bad = bytes.clone();
        bad[at] ^= 1;
        let found = scan(&head, &bad);
        let lost = whole.frames.iter().filter(|f| !found.frames.contains(f)).count();
        assert!(lost <= 1 && found.frames.len() + lost == 8, "byte {at}: {found:?}");
        // Damage is reported for every frame except the last, which no end of batch follows.
        let in_last = at >= whole.frames[7].offset as usize;
        assert_eq!(found.damaged.len(), usize::from(lost == 1 && !in_last), "byte {at}");
    }
}

#[test]
fn an_unfinished_write_ends_the_segment() {
    let head = SegmentHead { id: 1, nonce: 2 };
    let (bytes, end) = segment(&head);
    let whole = scan(&head, &bytes);
    for cut in FIRST_FRAME..end {
        let mut torn = bytes.clone();
        torn[cut..].fill(0);
        let found = scan(&head, &torn);
        assert!(found.damaged.is_empty(), "cut at {cut}");
        assert!(whole.frames.starts_with(&found.frames), "cut at {cut}");
        // A frame survives the cut if the bytes that were cut off were zeros anyway.
        assert!(found.frames.iter().all(|f| torn[..f.end()] == bytes[..f.end()]));
    }
}

/// A damaged record contains `hai_data` that looks like frames.
#[test]
fn data_is_never_taken_for_a_frame() {
    let head = SegmentHead { id: 1, nonce: 2 };
    let mut fake = Vec::new();
    for offset in (FIRST_FRAME as u32..FIRST_FRAME as u32 + 512).step_by(8) {
        // The attacker knows everything except the nonce.
        push_frame(&SegmentHead { id: 1, nonce: 3 }, offset, Kind::Commit, b"", &mut fake);
    }
    let mut payload = Vec::new();
    let kind = push_payload(&StoreOp::Put(item(&fake)), 1, &mut payload);
    let mut bytes = head.encode();
    push_frame(&head, FIRST_FRAME as u32, kind, &payload, &mut bytes);
    let at = bytes.len() as u32;
    push_frame(&head, at, Kind::Commit, b"", &mut bytes);
    for damaged in [FIRST_FRAME + 5, FIRST_FRAME + 40] {
        let mut bad = bytes.clone();
        bad[damaged] ^= 0xff;
        let found = scan(&head, &bad);
        assert_eq!(found.frames.len(), 1, "only the real commit frame may be found");
        assert_eq!(found.damaged, [(FIRST_FRAME, at as usize)]);
    }
}
