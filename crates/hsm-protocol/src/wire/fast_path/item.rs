//! Fast parser for items in the exact formatting of the C coordinatool and our programs: with spaces
//! (`SPACED`) on the wire, without them in redis.

use lustreapi_sys::Fid;

use super::text::Text;
use crate::action::{Action, ActionItem};
use crate::wire::item::label;

pub(super) fn fid<const SPACED: bool>(text: &mut Text<'_>) -> Option<Fid> {
    let seq = text.number(label!(first "f_seq"))?.as_u64_bits()?;
    let oid = text.number(label!("f_oid"))?.as_u32_bits()?;
    let ver = text.number(label!("f_ver"))?.as_u32_bits()?;
    text.consume("}")?;
    Some(Fid::new(seq, oid, ver))
}

/// Parses the mandatory members of an item, without consuming the closing brace.
///
/// Returns `None` unless the members have exactly the expected order and formatting. That does not mean that
/// the item is invalid: the caller must then use the general parser. `label!` is the text in front of a
/// member's value, such as `, "hai_fid": `.
pub(super) fn item_members<const SPACED: bool>(text: &mut Text<'_>) -> Option<ActionItem> {
    let action = Action::from_hsma(text.number(label!(first "hai_action"))?.as_u32_bits()?)?;

    text.consume(label!("hai_fid"))?;
    let before_fid = text.rest();
    // The cookie and the archive id are filled in below. The data FID starts as a copy of the FID.
    let mut item = ActionItem::new(action, fid::<SPACED>(text)?, 0, 0);
    let fid_text = &before_fid[..before_fid.len() - text.rest().len()];
    text.consume(label!("hai_dfid"))?;
    // The data FID usually equals the FID, and then it need not be parsed again.
    if text.consume(fid_text).is_none() {
        item.dfid = fid::<SPACED>(text)?;
    }

    item.extent_offset = text.number(label!("hai_extent_offset"))?.as_u64_bits()?;
    item.extent_length = text.number(label!("hai_extent_length"))?.as_u64_bits()?;
    item.cookie = text.number(label!("hai_cookie"))?.as_u64_bits()?;
    item.gid = text.number(label!("hai_gid"))?.as_u64_bits()?;

    // Some writers put `hai_data` before the list-level members `hal_archive_id` and `hal_flags`.
    let early_data = match text.consume(label!("hai_data")) {
        Some(()) => Some(text.string()?),
        None => None,
    };
    item.archive_id = u32::try_from(text.number(label!("hal_archive_id"))?.signed()?).ok()?;
    item.flags = text.number(label!("hal_flags"))?.as_u64_bits()?;
    let data = match early_data {
        Some(data) => data,
        None => {
            text.consume(label!("hai_data"))?;
            text.string()?
        }
    };
    item.data = data.as_bytes().into();

    // Leave cancels and archive id 0 to the general parser, which has the rules for them.
    if action == Action::Cancel || item.archive_id == 0 {
        return None;
    }
    Some(item)
}

/// Parses an item in the standard redis formatting.
pub fn stored(all: &[u8]) -> Option<ActionItem> {
    let mut text = Text::new(all);
    let mut item = item_members::<false>(&mut text)?;
    // Leave negative timestamps to the general parser, which treats them as missing.
    item.timestamp = text.number(",\"timestamp\":")?.signed().filter(|timestamp| *timestamp >= 0)?;
    text.consume_last("}")?;
    Some(item)
}

#[cfg(test)]
mod tests {
    use super::super::tests::EDGE_CASES;
    use super::*;
    use crate::wire::item::{Accept, parse_item};

    const TEXT: &str = concat!(
        r#"{"hai_action":22,"hai_fid":{"f_seq":8589935618,"f_oid":6,"f_ver":0},"#,
        r#""hai_dfid":{"f_seq":8589935618,"f_oid":6,"f_ver":0},"hai_extent_offset":0,"#,
        r#""hai_extent_length":-1,"#,
        r#""hai_cookie":1795216998,"hai_gid":0,"hal_archive_id":1,"hal_flags":0,"hai_data":"tag=x","#,
        r#""timestamp":1795217070090059667}"#
    );

    fn slow(text: &[u8]) -> Option<ActionItem> {
        parse_item(text, Accept::Requests).ok()?.ok()
    }

    #[test]
    fn items_stored_by_c_use_the_fast_path() {
        assert!(stored(TEXT.as_bytes()).is_some());
        assert_eq!(stored(TEXT.as_bytes()), slow(TEXT.as_bytes()));
    }

    /// Substitutes each edge-case value for each number and for the string.
    #[test]
    fn fast_and_general_parsers_agree() {
        let mut places = Vec::new();
        let mut at = 0;
        while let Some(found) = TEXT[at..].find("\":") {
            let from = at + found + 2;
            let len = TEXT[from..].find([',', '}']).unwrap();
            if !TEXT[from..].starts_with('{') {
                places.push(from..from + len);
            }
            at = from;
        }
        assert_eq!(places.len(), 15);
        let mut fast_path_hits = 0;
        for place in places {
            for value in EDGE_CASES.iter().map(|value| value.as_bytes()).chain([&b"\"\xff\""[..]]) {
                let text = [&TEXT.as_bytes()[..place.start], value, &TEXT.as_bytes()[place.end..]].concat();
                if let Some(found) = stored(&text) {
                    fast_path_hits += 1;
                    assert_eq!(Some(found), slow(&text), "{}", String::from_utf8_lossy(&text));
                }
            }
        }
        assert!(fast_path_hits > 100, "{fast_path_hits}");
    }

    #[test]
    fn other_formatting_falls_back_to_the_general_parser() {
        for end in 0..TEXT.len() {
            assert_eq!(stored(&TEXT.as_bytes()[..end]), None);
        }
        let others = [
            TEXT.replace(",\"timestamp\":1795217070090059667", ""),
            TEXT.replace("\"hai_gid\":0", "\"hai_gid\":0,\"more\":1"),
            TEXT.replace(":0", ": 0"),
            format!("{TEXT} "),
        ];
        for text in others {
            assert_eq!(stored(text.as_bytes()), None, "{text}");
        }
    }
}
