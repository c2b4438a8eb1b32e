//! Fast parser for `queue` messages in the exact formatting that our command line writes. These messages make
//! up most of the daemon's input. A message with any other formatting, or with an invalid item, falls back to
//! the general JSON parser.

use super::item;
use super::text::Text;
use crate::action::ActionItem;
use crate::message::{Message, Queue};
use crate::wire::request::MAX_NAME_BYTES;

/// Lower bound on the encoded size of an item.
const MIN_ITEM_BYTES: usize = 256;

/// Parses a `queue` in the standard formatting.
///
/// Returns `None` for any other message or formatting, and if any item is invalid. The caller must then use
/// the general parser.
pub(super) fn message(object: &[u8]) -> Option<Message> {
    let mut text = Text::new(object);
    let mut has_command = false;
    let mut fsname = None;
    let mut items = None;

    text.consume("{")?;
    loop {
        // Leave duplicate members to the general parser, where the last one wins.
        if text.consume("\"hsm_action_items\": [").is_some() {
            if items.replace(list(&mut text)?).is_some() {
                return None;
            }
        } else if text.consume("\"fsname\": ").is_some() {
            let name = text.string().filter(|name| name.len() <= MAX_NAME_BYTES)?;
            if fsname.replace(name.to_owned()).is_some() {
                return None;
            }
        } else {
            text.consume("\"command\": \"queue\"")?;
            has_command = true;
        }
        if text.consume(", ").is_none() {
            break;
        }
    }

    text.consume_last("}")?;
    if !has_command {
        return None;
    }
    Some(Message::Queue(Queue { fsname, items, bad_items: 0 }))
}

/// Parses the items after a list's opening bracket, and the closing bracket.
fn list(text: &mut Text<'_>) -> Option<Vec<ActionItem>> {
    let mut items = Vec::with_capacity(text.rest().len() / MIN_ITEM_BYTES);
    if text.consume("]").is_some() {
        return Some(items);
    }
    loop {
        items.push(item::item_members::<true>(text)?);
        text.consume("}")?;
        if text.consume(", ").is_none() {
            break;
        }
    }
    text.consume("]")?;
    Some(items)
}

#[cfg(test)]
mod tests {
    use lustreapi_sys::Fid;

    use super::super::tests::EDGE_CASES;
    use super::*;
    use crate::action::Action;
    use crate::wire::client::QueueWriter;
    use crate::wire::request::parse_any;

    fn item_with(data: &[u8]) -> ActionItem {
        ActionItem {
            action: Action::Restore,
            fid: Fid::new(0x2_0000_5223, 0xffff_1cce, 0),
            dfid: Fid::new(0x2_0000_5223, 4, 1),
            extent_offset: 7,
            extent_length: u64::MAX,
            cookie: 0x617d_23ef,
            gid: 9,
            archive_id: 2,
            flags: 1,
            data: data.into(),
            timestamp: 0,
            extra: "".into(),
        }
    }

    fn queue(fsname: Option<&str>, data: &[&[u8]]) -> String {
        let mut out = Vec::new();
        let mut writer = QueueWriter::begin(fsname, &mut out);
        for data in data {
            writer.item(&item_with(data), &mut out);
        }
        writer.end(&mut out);
        String::from_utf8(out).unwrap()
    }

    /// Asserts that the fast path, if it accepts `text`, agrees with the general parser. Returns whether it
    /// accepted `text`.
    fn check_parsers_agree(text: &str) -> bool {
        let found = message(text.as_bytes());
        let quick = found.is_some();
        if quick {
            assert_eq!(found, parse_any(text.as_bytes(), |_, _, _| ()).ok(), "{text}");
        }
        quick
    }

    #[test]
    fn command_line_messages_use_the_fast_path() {
        let all: [&[&[u8]]; 4] = [&[], &[b""], &[b"tag=n0"], &[b"a, b]}", "\u{e9}\u{1f600}".as_bytes()]];
        for data in all {
            for fsname in [None, Some("testfs0")] {
                assert!(check_parsers_agree(&queue(fsname, data)));
            }
        }
        let usual = queue(None, &[b"tag=n0"]);
        let last = usual
            .replace(", \"hai_data\": \"tag=n0\"", "")
            .replace("9, \"hal", "9, \"hai_data\": \"t\", \"hal");
        assert!(last != usual && check_parsers_agree(&last));
        let first =
            usual.replace(", \"command\": \"queue\"", "").replace("{\"hsm", "{\"command\": \"queue\", \"hsm");
        assert!(first != usual && check_parsers_agree(&first));
    }

    /// Substitutes each edge-case value for each value in the message.
    #[test]
    fn fast_and_general_parsers_agree() {
        let usual = queue(Some("testfs0"), &[b"one", b"two"]);
        let mut quick = 0;
        let mut all = 0;
        for (at, _) in usual.match_indices("\": ") {
            let value = at + 3;
            let len = usual[value..].find([',', '}']).unwrap();
            for new in EDGE_CASES {
                all += 1;
                quick += usize::from(check_parsers_agree(&format!(
                    "{}{new}{}",
                    &usual[..value],
                    &usual[value + len..]
                )));
            }
        }
        assert!(quick > 200 && all > 2 * quick, "the fast path accepted {quick} of {all} inputs");
    }

    #[test]
    fn other_formatting_falls_back_to_the_general_parser() {
        let usual = queue(Some("testfs0"), &[b"one", b"two"]);
        let long = "n".repeat(MAX_NAME_BYTES + 1);
        let others = [
            usual.replace(": ", ":"),
            usual.replace(", \"command\": \"queue\"", ""),
            usual.replace("\"queue\"", "\"status\""),
            usual.replace("\"hal_archive_id\": 2", "\"hal_archive_id\": 0"),
            usual.replace("\"hai_action\": 21", "\"hai_action\": 23"),
            usual.replace("\"one\"", "\"one\", \"hai_data_b64\": \"AA==\""),
            usual.replace("\"one\"", "\"one\", \"timestamp\": 5"),
            usual.replace("testfs0", &long),
            format!("{usual} "),
            usual[..usual.len() - 1].to_owned(),
        ];
        for text in others {
            assert!(text != usual && message(text.as_bytes()).is_none(), "{text}");
        }
    }

    #[test]
    fn a_truncated_message_is_not_parsed() {
        let usual = queue(Some("testfs0"), &[b"one", b"two"]);
        for cut in 0..usual.len() {
            assert_eq!(message(&usual.as_bytes()[..cut]), None, "{cut}");
        }
    }
}
