//! Fast parsers for the most frequent messages, in the exact formatting that the C library and our programs
//! write. Any other input falls back to the general JSON parser.

pub mod item;
mod queue;
mod text;

use self::text::Text;
use crate::message::{Done, Message, Recv};

/// Parses a `done`, `recv` or `queue` in the standard formatting.
pub(super) fn message(object: &[u8]) -> Option<Message> {
    match front(object) {
        Some((message, length)) => (length == object.len()).then_some(message),
        None => queue::message(object),
    }
}

/// Parses a complete `done` or `recv` in the standard formatting at the start of `bytes`. Returns the message
/// and its length.
pub(super) fn front(bytes: &[u8]) -> Option<(Message, usize)> {
    let mut text = Text::new(bytes);
    text.consume("{\"command\": \"")?;
    let message = match text.rest().first()? {
        b'd' => done(&mut text)?,
        b'r' => recv(&mut text)?,
        _ => return None,
    };
    Some((message, bytes.len() - text.rest().len()))
}

fn done(text: &mut Text<'_>) -> Option<Message> {
    let cookie = text.number("done\", \"hai_cookie\": ")?.as_u64_bits()?;
    text.consume(", \"hai_dfid\": ")?;
    let dfid = item::fid::<true>(text)?;
    let status = i32::try_from(text.number(", \"status\": ")?.signed()?).ok()?;
    text.consume("}")?;
    Some(Message::Done(Done { cookie, dfid, status }))
}

fn recv(text: &mut Text<'_>) -> Option<Message> {
    // A negative value means unlimited. A value beyond 32 bits falls back to the general parser.
    let limit = |value: i64| if value < 0 { Some(None) } else { u32::try_from(value).ok().map(Some) };
    let max_archive = limit(text.number("recv\", \"max_archive\": ")?.signed()?)?;
    let max_restore = limit(text.number(", \"max_restore\": ")?.signed()?)?;
    let max_remove = limit(text.number(", \"max_remove\": ")?.signed()?)?;
    let max_bytes = text.number(", \"max_bytes\": ")?.as_u64_bits()?;
    text.consume("}")?;
    Some(Message::Recv(Recv { max_archive, max_restore, max_remove, max_bytes }))
}

#[cfg(test)]
mod tests {
    use lustreapi_sys::Fid;

    use super::super::client::{write_done, write_recv};
    use super::super::decoder::{DecodeError, Decoder, Limits};
    use super::super::request::{next_known, parse_any};
    use super::*;

    /// Edge-case values on which the two parsers could disagree.
    pub(super) const EDGE_CASES: &[&str] = &[
        "0",
        "-0",
        "00",
        "01",
        "-1",
        "1",
        "7",
        "-5",
        "2147483647",
        "2147483648",
        "-2147483648",
        "-2147483649",
        "4294967295",
        "4294967296",
        "999999999999999999",
        "1000000000000000000",
        "9223372036854775807",
        "9223372036854775808",
        "-9223372036854775808",
        "18446744073709551615",
        "18446744073709551616",
        "1.0",
        "1e3",
        "",
        "-",
        "+1",
        " 1",
        "1 ",
        "\"1\"",
        "null",
        "20",
        "21",
        "22",
        "23",
        "\"a\\\"b\"",
        "\"\x01\"",
        "24",
        "true",
        "[]",
        "{}",
        "\"\"",
        "\"a\\u0000\"",
        "\"\\n\"",
        "\"\n\"",
        "\"\u{7f}\u{80}\"",
        "\"queue\"",
        "\"recv\"",
        "\"",
        "]",
        "}",
        "1, \"hai_gid\": 2",
        "1, \"x\": 2",
        "\"queue\", \"command\": \"recv\"",
        "[], \"hsm_action_items\": []",
        "[\"command\": \"queue\"",
        "\"\u{e9} t\"",
    ];

    fn done_text(cookie: &str, seq: &str, oid: &str, ver: &str, status: &str) -> String {
        format!(
            "{{\"command\": \"done\", \"hai_cookie\": {cookie}, \"hai_dfid\": {{\"f_seq\": {seq}, \
             \"f_oid\": {oid}, \"f_ver\": {ver}}}, \"status\": {status}}}"
        )
    }

    fn recv_text(numbers: [&str; 4]) -> String {
        let [archive, restore, remove, bytes] = numbers;
        format!(
            "{{\"command\": \"recv\", \"max_archive\": {archive}, \"max_restore\": {restore}, \
             \"max_remove\": {remove}, \"max_bytes\": {bytes}}}"
        )
    }

    #[test]
    fn mover_library_messages_use_the_fast_path() {
        let mut out = Vec::new();
        write_done(0x617d_23ef, Fid::new(0x2_0000_5223, 0xffff_1cce, 0), -5, &mut out);
        assert!(message(&out).is_some(), "{}", String::from_utf8_lossy(&out));
        out.clear();
        write_recv(-1, 16, 0, 1 << 20, &mut out);
        assert!(message(&out).is_some(), "{}", String::from_utf8_lossy(&out));
    }

    /// Substitutes each edge-case value for each number in each message.
    #[test]
    fn fast_and_general_parsers_agree() {
        let mut fast_path_hits = 0;
        let mut check = |text: String| {
            if let Some(found) = message(text.as_bytes()) {
                fast_path_hits += 1;
                assert_eq!(Some(found), parse_any(text.as_bytes(), |_, _, _| ()).ok(), "{text}");
            }
        };
        for number in EDGE_CASES {
            check(done_text(number, "1", "1", "1", "0"));
            check(done_text("1", number, "1", "1", "0"));
            check(done_text("1", "1", number, "1", "0"));
            check(done_text("1", "1", "1", number, "0"));
            check(done_text("1", "1", "1", "1", number));
            for place in 0..4 {
                let mut all = ["1"; 4];
                all[place] = number;
                check(recv_text(all));
            }
        }
        assert!(fast_path_hits > 50, "{fast_path_hits}");
    }

    /// Decodes a stream that arrives in two parts. `known` enables the fast path.
    fn found(stream: &[u8], cut: usize, limits: Limits, known: bool) -> (Vec<Message>, Option<DecodeError>) {
        let mut decoder = Decoder::new(limits);
        let mut messages = Vec::new();
        for part in [&stream[..cut], &stream[cut..]] {
            decoder.push(part);
            loop {
                if known && let Some(message) = next_known(&mut decoder) {
                    messages.push(message);
                    continue;
                }
                match decoder.next_object() {
                    Ok(Some(object)) => messages.extend(parse_any(object, |_, _, _| ()).ok()),
                    Ok(None) => break,
                    Err(error) => return (messages, Some(error)),
                }
            }
        }
        (messages, None)
    }

    #[test]
    fn the_fast_path_does_not_change_stream_decoding() {
        let done = done_text("7", "8589935617", "1", "0", "0");
        let recv = recv_text(["-1", "16", "0", "1048576"]);
        let status = "{\"command\": \"status\"}";
        let streams = [
            format!("{done}{recv}{done}{done}"),
            format!(" {done}\n{recv} {status}{done}"),
            format!("{recv}{done}x{done}"),
            format!("{done}}}{recv}"),
            format!("{}{done}", done.replace("\"status\": 0", "\"status\": 0, \"goes_on\": 1")),
        ];
        let all = Limits::default();
        let limits = [all, Limits { depth: 1, ..all }, Limits { message_bytes: recv.len(), ..all }];
        for (stream, limits) in streams.iter().flat_map(|stream| limits.map(|limits| (stream, limits))) {
            let want = found(stream.as_bytes(), 0, limits, false);
            for cut in 0..=stream.len() {
                assert_eq!(
                    found(stream.as_bytes(), cut, limits, true),
                    want,
                    "{stream} cut at {cut}, {limits:?}"
                );
            }
        }
    }

    #[test]
    fn other_formatting_falls_back_to_the_general_parser() {
        let done = done_text("1", "1", "1", "1", "0");
        let recv = recv_text(["1"; 4]);
        let others = [
            done.replace("\"status\": 0", "\"status\": 0, \"goes_on\": 1"),
            done.replace(", \"status\": 0", ""),
            done.replace(": ", ":"),
            done.replace("done", "recv"),
            recv.replace("recv", "done"),
            recv.replace("max_bytes", "max_byte"),
            recv.replace("\"max_bytes\": 1", "\"max_bytes\": 1, \"more\": 1"),
            format!("{done} "),
            "{\"command\": \"".to_owned(),
            "{\"command\": \"d".to_owned(),
            "{}".to_owned(),
            String::new(),
        ];
        for text in others {
            assert_eq!(message(text.as_bytes()), None, "{text}");
        }
    }
}
