//! File identifiers.

use std::fmt;
use std::str::FromStr;

use crate::abi::lu_fid;

/// A Lustre file identifier, which consists of a sequence, an object id within that sequence, and a version.
///
/// It is displayed in Lustre's `DFID` format, `[0x200000402:0x1:0x0]`, and parsed with or without the
/// brackets.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Fid {
    /// Sequence (`f_seq`).
    pub seq: u64,
    /// Object id (`f_oid`).
    pub oid: u32,
    /// Version (`f_ver`).
    pub ver: u32,
}

impl Fid {
    /// Creates a FID from its parts.
    pub const fn new(seq: u64, oid: u32, ver: u32) -> Self {
        Self { seq, oid, ver }
    }

    /// Returns the file's name under `.lustre/fid`, which is the FID without brackets.
    pub fn file_name(&self) -> String {
        format!("{:#x}:{:#x}:{:#x}", self.seq, self.oid, self.ver)
    }

    /// Returns whether all parts are zero. No file has this FID.
    pub const fn is_zero(&self) -> bool {
        self.seq == 0 && self.oid == 0 && self.ver == 0
    }
}

impl From<lu_fid> for Fid {
    fn from(f: lu_fid) -> Self {
        Self { seq: f.f_seq, oid: f.f_oid, ver: f.f_ver }
    }
}

impl From<Fid> for lu_fid {
    fn from(f: Fid) -> Self {
        Self { f_seq: f.seq, f_oid: f.oid, f_ver: f.ver }
    }
}

impl fmt::Display for Fid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{:#x}:{:#x}:{:#x}]", self.seq, self.oid, self.ver)
    }
}

impl fmt::Debug for Fid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(feature = "serde")]
impl serde::Serialize for Fid {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(feature = "serde")]
impl<'de> serde::Deserialize<'de> for Fid {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(feature = "serde")]
impl schemars::JsonSchema for Fid {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Fid".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({"type": "string", "description": "A Lustre FID, such as `[0x200000401:0x1:0x0]`."})
    }
}

/// The error for text that is not a valid FID.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a FID: expected [0xSEQ:0xOID:0xVER]")]
pub struct ParseFidError(String);

impl FromStr for Fid {
    type Err = ParseFidError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse_fid(text).ok_or_else(|| ParseFidError(text.chars().take(64).collect()))
    }
}

/// Parses `SEQ:OID:VER`, with or without square brackets.
fn parse_fid(text: &str) -> Option<Fid> {
    let bare = match text.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']')?,
        None => text,
    };

    let mut parts = bare.split(':');
    let seq = parse_part(parts.next()?)?;
    let oid = parse_part(parts.next()?)?.try_into().ok()?;
    let ver = parse_part(parts.next()?)?.try_into().ok()?;
    if parts.next().is_some() {
        return None;
    }
    Some(Fid { seq, oid, ver })
}

fn parse_part(part: &str) -> Option<u64> {
    match part.strip_prefix("0x").or_else(|| part.strip_prefix("0X")) {
        Some(digits) if !digits.starts_with('+') => u64::from_str_radix(digits, 16).ok(),
        // glibc's `%#x` prints zero as `0`.
        None if part == "0" => Some(0),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prints_and_parses_as_lustre_does() {
        let cases = [
            ("[0x200000402:0x1:0x0]", Some(Fid::new(0x2_0000_0402, 1, 0))),
            ("0x200000402:0x80000001:0x0", Some(Fid::new(0x2_0000_0402, 0x8000_0001, 0))),
            ("[0x200000402:0x1:0]", Some(Fid::new(0x2_0000_0402, 1, 0))),
            ("[0x200000402:0x1:0x0", None),
            ("[0x200000402:0x1]", None),
            ("[0x200000402:0x1:0x0:0x0]", None),
            ("[0x200000402:0x100000000:0x0]", None),
            ("[0x+1:0x1:0x0]", None),
            ("[200000402:1:0]", None),
            ("", None),
        ];
        for (text, want) in cases {
            assert_eq!(text.parse::<Fid>().ok(), want, "{text}");
        }
        assert_eq!(Fid::new(0x2_0000_0402, 1, 0).to_string(), "[0x200000402:0x1:0x0]");
        assert_eq!(Fid::new(0x2_0000_0402, 1, 0).file_name(), "0x200000402:0x1:0x0");
    }
}
