//! Encodes requests in the format of the C coordinatool, and decides which requests the C coordinatool can
//! read.

use std::string::FromUtf8Error;

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::wire::fast_path;
use coordinatool_hsm_protocol::wire::item::ItemError;
use coordinatool_hsm_protocol::wire::item::{Accept, ItemStyle, parse_item, write_item};
use lustreapi_sys::Fid;

use super::names::Hash;
use crate::redis::names;

const MAX_MOVER_ID_BYTES: usize = 1024;

/// Why a field of a redis hash cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum ValueError {
    #[error("not JSON: {0}")]
    NotJson(#[source] serde_json::Error),
    #[error(transparent)]
    NotARequest(ItemError),
    #[error("the field name does not match the request; expected {expected}")]
    WrongFieldName { expected: String },
    #[error("the field name is not a cookie followed by a FID")]
    MalformedFieldName,
    #[error("the request is stored in the wrong hash")]
    WrongHash,
    #[error("the mover id is empty")]
    EmptyMoverId,
    #[error("the mover id is too long ({bytes} bytes)")]
    MoverIdTooLong { bytes: usize },
    #[error("the mover id is not valid UTF-8")]
    MoverIdNotText,
    #[error(transparent)]
    NoteNotText(#[from] FromUtf8Error),
}

/// Where a request is stored in redis.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// The request is in the hashes that are shared with the C coordinatool. The field name consists of the
    /// request's cookie and this data FID.
    Shared(Fid),
    /// The request is in the hashes that the C coordinatool does not use. The field name consists of the
    /// request's cookie and FID.
    Own,
}

impl Place {
    /// Returns the default place of a request. A request is stored there if its data FID equals its FID and
    /// the C coordinatool can read the request.
    pub fn usual(key: &RequestKey) -> Self {
        Self::Shared(key.fid)
    }

    /// Returns the request hash and the assignment hash of this place.
    pub(super) fn hashes(self) -> (Hash, Hash) {
        match self {
            Self::Shared(_) => (Hash::Requests, Hash::Assigned),
            Self::Own => (Hash::OwnRequests, Hash::OwnAssigned),
        }
    }

    /// Returns the cookie and FID that form the name of a request's hash field, if the request is stored in
    /// this `Place`.
    pub fn field_of(self, key: &RequestKey) -> (u64, Fid) {
        match self {
            Self::Shared(dfid) => (key.cookie, dfid),
            Self::Own => (key.cookie, key.fid),
        }
    }

    /// Returns the name of the hash field that a request has if it is stored in this `Place`.
    pub fn field(self, key: &RequestKey) -> String {
        let (cookie, fid) = self.field_of(key);
        names::field(cookie, fid)
    }
}

/// Returns where a request must be stored.
///
/// The C coordinatool 0.4 fails to start if a request has no archive id (`hai did not contain archive_id`).
/// It also requires JSON strings to be UTF-8. It can read all numbers, because it treats negative numbers as
/// unsigned.
pub fn place_of(item: &ActionItem) -> Place {
    // Most data is ASCII, which is faster to check.
    let text = item.data.is_ascii() || std::str::from_utf8(&item.data).is_ok();
    let readable = item.archive_id != 0 && text;
    // A request must not use the field name that is reserved for [`names::CANARY`].
    let canary = item.cookie == u64::MAX && item.dfid == Fid::new(u64::MAX, u32::MAX, u32::MAX);
    if readable && !canary { Place::Shared(item.dfid) } else { Place::Own }
}

/// Encodes a request as compact JSON. Data that is not text is preserved exactly.
pub fn item_text(item: &ActionItem) -> Vec<u8> {
    let mut text = Vec::with_capacity(384 + item.data.len() + item.extra.len());
    write_item_text(item, &mut text);
    text
}

/// Appends the JSON of a request to `text`.
pub fn write_item_text(item: &ActionItem, text: &mut Vec<u8>) {
    write_item(item, ItemStyle { binary_data: true, ..ItemStyle::STORED }, text);
}

/// Returns whether the C coordinatool can read this mover id. It truncates strings at a NUL byte.
pub fn mover_is_readable(mover: &str) -> bool {
    !mover.contains('\0')
}

/// Parses a request from one of the two request hashes, and checks that it has the correct field name.
pub(super) fn parse_request(hash: Hash, field: &[u8], text: &[u8]) -> Result<ActionItem, ValueError> {
    let item = match fast_path::item::stored(text) {
        Some(item) => item,
        None => parse_item(text, Accept::Requests)
            .map_err(ValueError::NotJson)?
            .map_err(ValueError::NotARequest)?,
    };

    let fid = if hash == Hash::OwnRequests { item.fid } else { item.dfid };
    if field != names::field_bytes(item.cookie, fid) {
        return Err(ValueError::WrongFieldName { expected: names::field(item.cookie, fid) });
    }
    Ok(item)
}

/// Parses the value of an assignment.
pub(super) fn parse_mover_id(text: &[u8]) -> Result<&str, ValueError> {
    match std::str::from_utf8(text) {
        Ok("") => Err(ValueError::EmptyMoverId),
        Ok(id) if id.len() > MAX_MOVER_ID_BYTES => Err(ValueError::MoverIdTooLong { bytes: id.len() }),
        Ok(id) => Ok(id),
        Err(_) => Err(ValueError::MoverIdNotText),
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_hsm_protocol::action::Action;

    use super::*;
    use crate::redis::released::{read_item, read_mover};

    /// Captured from a real redis, written by the C coordinatool 0.4.
    const FIELD: &str = "000000006b00d66600000002000004020000000600000000";
    const TEXT: &str = concat!(
        r#"{"hai_action":22,"hai_fid":{"f_seq":8589935618,"f_oid":6,"f_ver":0},"#,
        r#""hai_dfid":{"f_seq":8589935618,"f_oid":6,"f_ver":0},"hai_extent_offset":0,"hai_extent_length":-1,"#,
        r#""hai_cookie":1795216998,"hai_gid":0,"hal_archive_id":1,"hal_flags":0,"hai_data":"","#,
        r#""timestamp":1795217070090059667}"#
    );

    fn remove() -> ActionItem {
        let fid = Fid::new(0x2_0000_0402, 6, 0);
        ActionItem {
            timestamp: 1_795_217_070_090_059_667,
            ..ActionItem::new(Action::Remove, fid, 0x6b00_d666, 1)
        }
    }

    #[test]
    fn c_value_round_trips_byte_for_byte() {
        let item = read_item(false, FIELD.as_bytes(), TEXT.as_bytes()).unwrap();
        assert_eq!(item, remove());
        assert_eq!(String::from_utf8(item_text(&item)).unwrap(), TEXT);
        let place = place_of(&item);
        assert_eq!((place, place.field(&item.key())), (Place::Shared(item.fid), FIELD.to_owned()));
    }

    #[test]
    fn requests_unreadable_by_c_are_stored_separately_and_round_trip() {
        let volatile = Fid::new(0x2_0000_0500, 1, 0);
        let canary = Fid::new(u64::MAX, u32::MAX, u32::MAX);
        assert_eq!(names::field(u64::MAX, canary), names::CANARY);
        let cases = [
            (ActionItem { cookie: u64::MAX, dfid: canary, ..remove() }, Place::Own),
            (ActionItem { archive_id: 0, ..remove() }, Place::Own),
            (ActionItem { data: b"\xff\0tag".as_slice().into(), ..remove() }, Place::Own),
            (ActionItem { data: b"x\0y".as_slice().into(), ..remove() }, Place::Shared(remove().fid)),
            (ActionItem { dfid: volatile, ..remove() }, Place::Shared(volatile)),
            (ActionItem { cookie: u64::MAX, gid: u64::MAX, flags: u64::MAX, ..remove() }, {
                Place::Shared(remove().fid)
            }),
            (ActionItem { extra: r#""x":[1,"y"]"#.into(), ..remove() }, Place::Shared(remove().fid)),
        ];
        for (item, place) in cases {
            assert_eq!(place_of(&item), place, "{item:?}");
            let field = place.field(&item.key());
            let text = item_text(&item);
            let back = read_item(place == Place::Own, field.as_bytes(), &text);
            assert_eq!(back.as_ref(), Ok(&item), "{}", String::from_utf8_lossy(&text));
        }
    }

    #[test]
    fn invalid_values_are_explained() {
        let cases = [
            (FIELD, "", "not JSON"),
            (FIELD, "[]", "not a JSON object"),
            (FIELD, r#"{"hai_action":22}"#, "`hai_fid` is missing"),
            ("1", TEXT, FIELD),
        ];
        for (field, text, want) in cases {
            let error = read_item(false, field.as_bytes(), text.as_bytes()).unwrap_err();
            assert!(error.contains(want), "{error}");
        }
        assert_eq!(read_mover(b"mover1"), Ok("mover1"));
        for bad in [&b""[..], b"\xff", &[b'x'; 1025]] {
            assert!(read_mover(bad).is_err());
        }
    }
}
