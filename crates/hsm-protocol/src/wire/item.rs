//! The JSON form of one request (`hsm_action_item`), used in `queue`, `ehlo`, `recv` replies and redis.
//!
//! Items are always written with every field, in the order that the C server uses for requests from Lustre.
//! For an item submitted through `queue`, the C server preserves the sender's order instead. Parsers ignore
//! the order.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use coordinatool_base::json::{ObjectWriter, push_int, push_string};
use lustreapi_sys::Fid;
use serde::de::{DeserializeSeed, Deserializer, MapAccess};
use serde_json::value::RawValue;

use super::layout;
use super::value::{Any, Integer, Member, Number, Text, next, parse_complete, skip};
use crate::action::{Action, ActionItem};

/// Selects the items that the parser accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Accept {
    /// The requests that peers may submit: archive, restore and remove. Each must have the member
    /// `hal_archive_id`, and only a `REMOVE` may set it to 0.
    Requests,
    /// Any item that a server may send, including cancel requests. `hal_archive_id` and `hal_flags` are
    /// optional.
    Anything,
}

/// The reason why an item is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ItemError {
    #[error("the item is not a JSON object")]
    NotAnObject,
    #[error("`{0}` is missing")]
    Missing(&'static str),
    #[error("`{field}` is not {expected}")]
    WrongType { field: &'static str, expected: &'static str },
    #[error("`hai_action` {0} is not an action that can be queued")]
    BadAction(u32),
    /// An unknown member has a value that the C programs cannot parse, such as an integer beyond 64 bits.
    /// Echoing it to a C mover would break that mover's connection.
    #[error("the unknown member `{0}` has a value that the C coordinatool cannot parse")]
    Unreadable(String),
    /// The archive id is missing, or is 0 for an action other than `REMOVE`.
    #[error("`hal_archive_id` is missing or zero")]
    NoArchiveId,
}

/// Formatting options for an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ItemStyle {
    /// Use the separators `", "` and `": "`, as on the wire. Otherwise use `","` and `":"`, as the C server
    /// does in redis.
    pub spaced: bool,
    /// Add `hai_data_b64` with the exact user data if that data is not UTF-8 and so does not fit in
    /// `hai_data`.
    pub binary_data: bool,
}

impl ItemStyle {
    /// The style for a peer that may not support our extensions.
    pub const WIRE: Self = Self { spaced: true, binary_data: false };
    /// For messages between our own programs. It is also safe with the C server, which preserves and echoes
    /// unknown members.
    pub const WIRE_EXACT: Self = Self { spaced: true, binary_data: true };
    /// The format that the C server uses in redis.
    pub const STORED: Self = Self { spaced: false, binary_data: false };
}

/// Expands to the text that precedes a member's value, with or without spaces depending on `SPACED`. The
/// `first` form also opens the object.
macro_rules! label {
    (first $key:literal) => {
        if SPACED { concat!("{\"", $key, "\": ") } else { concat!("{\"", $key, "\":") }
    };
    ($key:literal) => {
        if SPACED { concat!(", \"", $key, "\": ") } else { concat!(",\"", $key, "\":") }
    };
}
pub(super) use label;

#[inline(always)]
fn number(label: &str, value: i64, out: &mut Vec<u8>) {
    out.extend_from_slice(label.as_bytes());
    push_int(out, value);
}

/// Appends `{"f_seq":..,"f_oid":..,"f_ver":..}` with signed values, as the C coordinatool does.
pub(super) fn write_fid<const SPACED: bool>(fid: Fid, out: &mut Vec<u8>) {
    number(label!(first "f_seq"), fid.seq as i64, out);
    number(label!("f_oid"), i64::from(fid.oid as i32), out);
    number(label!("f_ver"), i64::from(fid.ver as i32), out);
    out.push(b'}');
}

/// Appends the numeric members of an item. This is the daemon's hottest output path, so labels are constants
/// that include their separators, and the data FID's text is copied from the FID's if they are equal.
fn write_numbers<const SPACED: bool>(item: &ActionItem, out: &mut Vec<u8>) {
    number(label!(first "hai_action"), i64::from(item.action.hsma()), out);
    out.extend_from_slice(label!("hai_fid").as_bytes());
    let first = out.len();
    write_fid::<SPACED>(item.fid, out);
    let end = out.len();
    out.extend_from_slice(label!("hai_dfid").as_bytes());
    if item.dfid == item.fid {
        out.extend_from_within(first..end);
    } else {
        write_fid::<SPACED>(item.dfid, out);
    }
    number(label!("hai_extent_offset"), item.extent_offset as i64, out);
    number(label!("hai_extent_length"), item.extent_length as i64, out);
    number(label!("hai_cookie"), item.cookie as i64, out);
    number(label!("hai_gid"), item.gid as i64, out);
    number(label!("hal_archive_id"), i64::from(item.archive_id), out);
    number(label!("hal_flags"), item.flags as i64, out);
}

/// Appends an item. `timestamp` is omitted if it is 0.
pub fn write_item(item: &ActionItem, style: ItemStyle, out: &mut Vec<u8>) {
    let numbers = if style.spaced { write_numbers::<true> } else { write_numbers::<false> };
    numbers(item, out);
    let mut object = ObjectWriter::inside(out, style.spaced);
    object.string("hai_data", &item.data);
    if style.binary_data && std::str::from_utf8(&item.data).is_err() {
        object.string("hai_data_b64", BASE64.encode(&item.data).as_bytes());
    }
    if !item.extra.is_empty() {
        let layout = if style.spaced { layout::spaced } else { layout::compact };
        layout(item.extra.as_bytes(), object.separate());
    }
    object.int_or_nothing("timestamp", item.timestamp).end();
}

/// Parses one item from its JSON text, as the C server stores it in redis.
///
/// The outer error means invalid JSON, and the inner error means an invalid item.
pub fn parse_item(json: &[u8], accept: Accept) -> Result<Result<ActionItem, ItemError>, serde_json::Error> {
    parse_complete(json, ItemSeed(accept))
}

/// The members of a FID object, not yet validated.
#[derive(Debug, Default)]
pub(super) struct FidFields {
    seq: Number,
    oid: Number,
    ver: Number,
    unknown: bool,
}

impl<'de> Member<'de> for FidFields {
    fn parse_member<A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<(), A::Error> {
        let field = match key {
            "f_seq" => &mut self.seq,
            "f_oid" => &mut self.oid,
            "f_ver" => &mut self.ver,
            _ => {
                self.unknown = true;
                return skip(map);
            }
        };
        *field = next(map, Integer)?;
        Ok(())
    }
}

impl FidFields {
    /// Returns the FID if the object has exactly these three members, as the C coordinatool requires. A value
    /// that overflows its 32-bit field is rejected; the C coordinatool truncates it and so refers to the
    /// wrong file.
    pub(super) fn fid(self) -> Option<Fid> {
        if self.unknown {
            return None;
        }
        Some(Fid::new(self.seq.as_u64_bits()?, self.oid.as_u32_bits()?, self.ver.as_u32_bits()?))
    }
}

/// Parses the next value as a FID. Returns `None` if it is not a valid FID.
pub(super) fn next_fid<'de, A: MapAccess<'de>>(map: &mut A) -> Result<Option<Fid>, A::Error> {
    Ok(next(map, FidFields::default())?.and_then(FidFields::fid))
}

/// A member of an item.
#[derive(Debug, Default)]
enum Field<T> {
    #[default]
    Missing,
    Invalid,
    Valid(T),
}

impl<T> Field<T> {
    /// Wraps a member that is present. `value` is `None` if it is invalid.
    fn of(value: Option<T>) -> Self {
        value.map_or(Self::Invalid, Self::Valid)
    }
}

/// The members of an item parsed so far. If a member appears twice, the last one wins, as with jansson.
#[derive(Debug, Default)]
struct ItemFields {
    action: Field<u32>,
    fid: Field<Fid>,
    dfid: Field<Fid>,
    extent_offset: Field<u64>,
    extent_length: Field<u64>,
    cookie: Field<u64>,
    gid: Field<u64>,
    data: Field<Box<[u8]>>,
    base64_data: Field<Box<[u8]>>,
    archive_id: Field<u32>,
    flags: u64,
    timestamp: i64,
    extra: String,
    /// The key of an unknown member that the C coordinatool could not read back from redis.
    unreadable_key: Option<String>,
}

impl<'de> Member<'de> for ItemFields {
    /// Parses the value of one member. An invalid value is only recorded here, and `into_item` rejects it
    /// later, so that one invalid item does not fail the whole message. Unknown members are kept.
    fn parse_member<A: MapAccess<'de>>(&mut self, key: &str, map: &mut A) -> Result<(), A::Error> {
        match key {
            "hai_action" => self.action = Field::of(next(map, Integer)?.as_u32_bits()),
            "hai_fid" => self.fid = Field::of(next_fid(map)?),
            "hai_dfid" => self.dfid = Field::of(next_fid(map)?),
            "hai_extent_offset" => self.extent_offset = Field::of(next(map, Integer)?.as_u64_bits()),
            "hai_extent_length" => self.extent_length = Field::of(next(map, Integer)?.as_u64_bits()),
            "hai_cookie" => self.cookie = Field::of(next(map, Integer)?.as_u64_bits()),
            "hai_gid" => self.gid = Field::of(next(map, Integer)?.as_u64_bits()),
            "hai_data" => self.data = Field::of(next(map, Text)?.map(Into::into)),
            "hai_data_b64" => {
                let text = next(map, Text)?;
                self.base64_data =
                    Field::of(text.and_then(|t| BASE64.decode(t.as_bytes()).ok()).map(Vec::into));
            }

            // The C coordinatool treats a non-integer as 0 in these three members.
            "hal_archive_id" => {
                let number = next(map, Integer)?;
                let id = number.signed().and_then(|id| u32::try_from(id).ok());
                self.archive_id = if number.is_integer() { Field::of(id) } else { Field::Valid(0) };
            }
            "hal_flags" => self.flags = next(map, Integer)?.as_u64_bits().unwrap_or(0),
            "timestamp" => self.timestamp = next(map, Integer)?.signed().unwrap_or(0).max(0),

            _ => self.keep_unknown_member(key, map.next_value()?),
        }
        Ok(())
    }
}

fn required<T>(value: Field<T>, field: &'static str, expected: &'static str) -> Result<T, ItemError> {
    match value {
        Field::Missing => Err(ItemError::Missing(field)),
        Field::Invalid => Err(ItemError::WrongType { field, expected }),
        Field::Valid(value) => Ok(value),
    }
}

impl ItemFields {
    /// Appends a member to `extra`. The C server also passes unknown members on to its movers.
    fn keep_unknown_member(&mut self, key: &str, value: &RawValue) {
        if key.contains('\0') || !layout::readable_by_c(value.get()) {
            self.unreadable_key = Some(key.chars().take(64).collect());
            return;
        }

        let mut text = std::mem::take(&mut self.extra).into_bytes();
        if !text.is_empty() {
            text.push(b',');
        }
        push_string(&mut text, key.as_bytes());
        text.push(b':');
        layout::compact(value.get().as_bytes(), &mut text);
        // This cannot fail, because every appended part is UTF-8.
        self.extra = String::from_utf8(text).unwrap_or_default();
    }

    /// Validates the parsed members and builds the item. `Accept::Requests` also rejects a cancel, a missing
    /// archive id, and archive id 0 for any action except a REMOVE. With `Accept::Anything`, a missing
    /// archive id becomes 0.
    fn into_item(self, accept: Accept) -> Result<ActionItem, ItemError> {
        if let Some(key) = self.unreadable_key {
            return Err(ItemError::Unreadable(key));
        }

        const FID: &str = "an object of f_seq, f_oid and f_ver";
        const INT: &str = "an integer";
        let action_number = required(self.action, "hai_action", INT)?;
        let action = Action::from_hsma(action_number).ok_or(ItemError::BadAction(action_number))?;
        let fid = required(self.fid, "hai_fid", FID)?;
        let dfid = required(self.dfid, "hai_dfid", FID)?;
        let extent_offset = required(self.extent_offset, "hai_extent_offset", INT)?;
        let extent_length = required(self.extent_length, "hai_extent_length", INT)?;
        let cookie = required(self.cookie, "hai_cookie", INT)?;
        let gid = required(self.gid, "hai_gid", INT)?;

        // `hai_data` is required even if `hai_data_b64` has the exact bytes, because the C programs read only
        // `hai_data`.
        let text = required(self.data, "hai_data", "a string")?;
        let data = match self.base64_data {
            Field::Missing => text,
            exact => required(exact, "hai_data_b64", "base64")?,
        };

        let archive_id = match self.archive_id {
            Field::Missing => None,
            id => Some(required(id, "hal_archive_id", "an archive id")?),
        };
        if accept == Accept::Requests {
            if action == Action::Cancel {
                return Err(ItemError::BadAction(action_number));
            }
            // The MDT uses archive id 0 for a REMOVE of an unlinked file.
            if archive_id.is_none() || archive_id == Some(0) && action != Action::Remove {
                return Err(ItemError::NoArchiveId);
            }
        }

        Ok(ActionItem {
            action,
            fid,
            dfid,
            extent_offset,
            extent_length,
            cookie,
            gid,
            archive_id: archive_id.unwrap_or(0),
            flags: self.flags,
            data,
            timestamp: self.timestamp,
            extra: self.extra.into(),
        })
    }
}

/// Deserializes an item nested in a message.
#[derive(Clone, Copy)]
pub(super) struct ItemSeed(pub(super) Accept);

impl<'de> DeserializeSeed<'de> for ItemSeed {
    type Value = Result<ActionItem, ItemError>;

    fn deserialize<D: Deserializer<'de>>(self, d: D) -> Result<Self::Value, D::Error> {
        let fields = Any(ItemFields::default()).deserialize(d)?;
        Ok(fields.ok_or(ItemError::NotAnObject).and_then(|fields| fields.into_item(self.0)))
    }
}
