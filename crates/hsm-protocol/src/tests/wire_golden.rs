//! Byte-for-byte comparisons with sessions recorded from a real C server (`tests/data/golden/`).

use crate::message::{Message, Reply, WorkList};
use crate::wire::{
    Accept, Decoder, ItemStyle, Limits, ServerMessage, layout, parse_item, parse_message, parse_message_with,
    parse_reply, write_item, write_reply, write_work,
};

const T0: &str = include_str!("../../../../tests/data/golden/t0-both-sides.txt");
const T1: &str = include_str!("../../../../tests/data/golden/t1-protocol-status-cancel-queue.txt");
const T2: &str = include_str!("../../../../tests/data/golden/t2-nonutf8-dup-partial.txt");
const T7: &str = include_str!("../../../../tests/data/golden/t7-batch-hostmapping.txt");
/// Traffic between the C server and the C library on a real Lustre 2.17, taken from the server's log.
const REAL: &str = include_str!("../../../../tests/data/golden/real-lustre-journal.txt");

/// Returns the server's replies in a session. They follow `S> ` in t0 and a label in the other transcripts.
fn answers(session: &str) -> impl Iterator<Item = &str> {
    session.lines().filter_map(|line| {
        let at = line.find("{\"")?;
        let (label, answer) = line.split_at(at);
        let ours = label.is_empty() || label == "S> " || label.ends_with(": ") && !label.starts_with("C>");
        // Skip redis dumps, whose items contain no spaces.
        (ours && answer.contains("\"command\": ")).then(|| answer.trim_end())
    })
}

fn text(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap()
}

/// Parses a reply and encodes it again with our encoder. Returns `None` for `status` replies.
fn rewritten(answer: &str) -> Option<String> {
    let mut out = Vec::new();
    let failed = |command, failure: &crate::wire::Failure| {
        let error: &'static str = Box::leak(failure.error.clone().into_boxed_str());
        Reply::Error { command, status: failure.status as i32, error }
    };
    let reply = match parse_reply(answer.as_bytes()).unwrap() {
        ServerMessage::Status(_) => return None,
        ServerMessage::Recv(Ok(list)) => {
            let work = WorkList {
                archive_id: list.archive_id,
                flags: list.flags,
                items: list.items,
                binary_data: false,
            };
            write_work(&work, &list.fsname, &mut out);
            return Some(text(out));
        }
        ServerMessage::Ehlo(Ok(ehlo)) => Reply::Ehlo(ehlo),
        ServerMessage::Done(Ok(())) => Reply::Done,
        ServerMessage::Lock(Ok(())) => Reply::Lock,
        ServerMessage::Queue { enqueued, skipped, failure } => {
            let (status, error) = failure.map_or((0, ""), |f| (f.status as i32, &*f.error.leak()));
            Reply::Queue { enqueued, skipped, status, error }
        }
        ServerMessage::Ehlo(Err(failure)) => failed("ehlo", &failure),
        ServerMessage::Recv(Err(failure)) => failed("recv", &failure),
        ServerMessage::Done(Err(failure)) => failed("done", &failure),
        ServerMessage::Lock(Err(failure)) => failed("lock", &failure),
        ServerMessage::Report(_) => panic!("unexpected report reply from the C server"),
        ServerMessage::Lease(lease) => panic!("unexpected lease reply from the C server: {lease:?}"),
    };
    write_reply(&reply, &mut out);
    Some(text(out))
}

#[test]
fn replies_match_the_c_server_byte_for_byte() {
    let mut seen = 0;
    for answer in answers(T1).chain(answers(T7)).chain(answers(T2)).filter(|a| a.ends_with('}')) {
        if let Some(ours) = rewritten(answer) {
            assert_eq!(ours, answer);
            seen += 1;
        }
    }
    assert_eq!(seen, 19, "wrong number of non-status replies in the sessions");
}

#[test]
fn a_c_session_on_a_real_lustre_is_reproduced() {
    let mut answered = 0;
    let mut asked = std::collections::BTreeMap::new();
    for line in REAL.lines() {
        if let Some(answer) = line.strip_prefix("S> ") {
            if let Some(ours) = rewritten(answer) {
                assert_eq!(ours, answer);
                answered += 1;
            }
            continue;
        }
        let bytes = line.strip_prefix("C> ").unwrap().as_bytes();
        let kind = match parse_message_with(bytes, |list, index, error| panic!("{list}[{index}]: {error}")) {
            Ok(Message::Ehlo(ehlo)) => match ehlo.hai_list {
                Some(items) if !items.is_empty() => "ehlo with work",
                _ => "ehlo",
            },
            Ok(Message::Recv(recv)) => {
                assert_eq!(recv.max_bytes, 1 << 20);
                "recv"
            }
            Ok(Message::Done(done)) => {
                assert_ne!(done.cookie, 0);
                "done"
            }
            Ok(Message::Queue(queue)) => {
                assert!(queue.items.is_some_and(|items| !items.is_empty()));
                "queue"
            }
            Ok(Message::Status { .. }) => "status",
            Ok(Message::Lock(Some(_))) => "lock",
            other => panic!("{line}: {other:?}"),
        };
        *asked.entry(kind).or_insert(0) += 1;
    }
    assert_eq!(answered, 30, "wrong number of non-status replies");
    let asked: Vec<_> = asked.into_iter().collect();
    assert_eq!(asked, [("done", 13), ("ehlo", 10), ("recv", 11), ("status", 6)]);
}

/// In t0 the items were submitted through `queue` with `hai_data` before `hal_archive_id`, and the C server
/// preserved that order. We always use the member order of items that the C server creates itself (t1, t7).
#[test]
fn queued_items_are_written_in_the_c_server_member_order() {
    let mut seen = 0;
    for answer in answers(T0) {
        let Some(ours) = rewritten(answer) else { continue };
        let tail = "\"hal_archive_id\": 2, \"hal_flags\": 0, ";
        let mut want = answer.to_owned();
        for data in ["\"hai_data\": \"\", ", "\"hai_data\": \"tag=a\", "] {
            want = want.replace(&format!("{data}{tail}"), &format!("{tail}{data}"));
        }
        assert_eq!(ours, want);
        seen += 1;
    }
    assert_eq!(seen, 9, "wrong number of non-status replies in t0");
}

#[test]
fn client_messages_of_session_t0_are_parsed() {
    let mut kinds = Vec::new();
    for line in T0.lines().filter_map(|line| line.strip_prefix("C> ")) {
        if !line.ends_with('}') {
            continue; // The transcript truncates the long message.
        }
        kinds.push(match parse_message(line.as_bytes()).unwrap() {
            Message::Ehlo(ehlo) => {
                assert_eq!((ehlo.id.as_deref(), ehlo.fsname.as_deref()), (Some("mover1"), Some("testfs")));
                assert_eq!(ehlo.archive_ids, [1, 2]);
                "ehlo"
            }
            Message::Queue(queue) => {
                let items = queue.items.unwrap();
                assert_eq!((items.len(), queue.bad_items), (1, 0));
                assert_eq!((&*items[0].data, items[0].extent_length), (&b"tag=a"[..], u64::MAX));
                "queue"
            }
            Message::Recv(_) => "recv",
            Message::Done(_) => "done",
            Message::Lock(Some(_)) => "lock",
            Message::Status { .. } => "status",
            other => panic!("{other:?}"),
        });
    }
    let want = "status ehlo queue recv status done lock status lock status recv lock";
    assert_eq!(kinds.join(" "), want);
}

/// The input is the output of `hgetall coordinatool_requests` on the C server's redis.
#[test]
fn items_in_redis_keep_their_bytes() {
    let items: Vec<&str> = T1.lines().filter(|line| line.starts_with("{\"hai_action\":")).collect();
    assert_eq!(items.len(), 7);
    for json in items {
        let item = parse_item(json.as_bytes(), Accept::Requests).unwrap().unwrap();
        let mut out = Vec::new();
        write_item(&item, ItemStyle::STORED, &mut out);
        assert_eq!(text(out), json);
    }
}

/// The expected text is the piped output of the C `coordinatool-client -v -v`, which jansson indents.
#[test]
fn indentation_matches_jansson() {
    let start = T1.find("{\n  \"command\": \"status\"").unwrap();
    let end = start + T1[start..].find("\n}Got status reply").unwrap() + 2;
    let shown = &T1[start..end];
    let mut wire = Vec::new();
    let mut again = Vec::new();
    layout::compact(shown.as_bytes(), &mut wire);
    layout::indented(&wire, &mut again);
    assert_eq!(text(again), shown);
}

#[test]
fn a_session_is_decoded_for_any_chunk_size() {
    let stream: String = answers(T1).chain(answers(T7)).collect();
    let want: Vec<&str> = answers(T1).chain(answers(T7)).collect();
    for size in [1, 2, 3, 7, 64, 1000, stream.len()] {
        let mut decoder = Decoder::new(Limits::default());
        let mut got = Vec::new();
        for piece in stream.as_bytes().chunks(size) {
            decoder.push(piece);
            while let Some(object) = decoder.next_object().unwrap() {
                got.push(text(object.to_vec()));
            }
        }
        assert_eq!(got, want, "chunk size {size}");
        assert_eq!(decoder.pending_bytes(), 0);
    }
}
