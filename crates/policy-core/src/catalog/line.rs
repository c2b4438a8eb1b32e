//! The JSON form of an entry. It has types of its own, so that no change of the engine's types can change the
//! stored format.

use std::fmt::{self, Write};

use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_api::time::Timestamp;
use serde::de::{self, MapAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{CatalogEntry, Damage, DirectoryLayout, Item, SpecialFile};
use crate::Fid;
use crate::allocation::Allocation;
use crate::file::{ArchiveId, Attributes, CopyReference, FileType, Hsm, Link, SavedXattrs};
use crate::layout::{Layout, Mirror, MirrorId};

/// A field with its default value is left out.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Line {
    fid: Fid,
    #[serde(rename = "type")]
    kind: Option<Kind>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    names: Vec<Name>,
    #[serde(skip_serializing_if = "is_default")]
    mode: u16,
    #[serde(skip_serializing_if = "is_default")]
    uid: u32,
    #[serde(skip_serializing_if = "is_default")]
    gid: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    project: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    links: u32,
    #[serde(skip_serializing_if = "is_default")]
    size: u64,
    #[serde(skip_serializing_if = "is_default")]
    atime: i64,
    #[serde(skip_serializing_if = "is_default")]
    mtime: i64,
    #[serde(skip_serializing_if = "is_default")]
    ctime: i64,
    #[serde(skip_serializing_if = "is_default")]
    hsm_flags: u32,
    #[serde(skip_serializing_if = "is_default")]
    archive: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    copy: Option<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mirrors: Option<Vec<StoredMirror>>,
    #[serde(skip_serializing_if = "is_default")]
    target: Bytes,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    xattrs: Vec<(String, Bytes)>,
    #[serde(skip_serializing_if = "is_default")]
    lacks_xattrs: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    directory: Option<Directory>,
    #[serde(skip_serializing_if = "Option::is_none")]
    special: Option<SpecialFile>,
    #[serde(skip_serializing_if = "is_default")]
    partial: bool,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    File,
    Directory,
    Symlink,
    Special,
    Deleted,
}

#[derive(Debug, Serialize, Deserialize)]
struct Name {
    parent: Fid,
    name: Bytes,
}

#[derive(Debug, Serialize, Deserialize)]
struct Reference {
    generation: Hex64,
    checksum: Hex64,
    size: u64,
    mtime: i64,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct StoredMirror {
    #[serde(skip_serializing_if = "is_default")]
    id: u16,
    #[serde(skip_serializing_if = "is_default")]
    stale: bool,
    #[serde(skip_serializing_if = "is_default")]
    nosync: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pools: Vec<String>,
    osts: Vec<OstIndex>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Directory {
    mdt: u32,
    #[serde(skip_serializing_if = "is_default")]
    passes_on_project: bool,
    #[serde(skip_serializing_if = "is_default")]
    lov: Bytes,
    #[serde(skip_serializing_if = "is_default")]
    dmv: Bytes,
    #[serde(skip_serializing_if = "is_default")]
    lmv: Bytes,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl From<Item> for Line {
    fn from(item: Item) -> Self {
        let entry = match item {
            Item::Deleted(fid) => return Self { fid, kind: Some(Kind::Deleted), ..Self::default() },
            Item::Present(entry) => *entry,
        };

        let attributes = entry.attributes;
        let names = entry.names.into_iter().map(|link| Name { parent: link.parent, name: Bytes(link.name) });
        let xattrs = attributes.saved_xattrs.values.into_iter().map(|(name, value)| (name, Bytes(value)));
        Self {
            fid: entry.fid,
            kind: Some(match attributes.file_type {
                FileType::File => Kind::File,
                FileType::Directory => Kind::Directory,
                FileType::Symlink => Kind::Symlink,
                FileType::Special => Kind::Special,
            }),
            names: names.collect(),
            mode: attributes.permissions,
            uid: attributes.uid,
            gid: attributes.gid,
            project: attributes.project,
            links: attributes.links,
            size: attributes.size,
            atime: attributes.atime.0,
            mtime: attributes.mtime.0,
            ctime: attributes.ctime.0,
            hsm_flags: attributes.hsm.flags,
            archive: attributes.hsm.archive.0,
            copy: attributes.reference.map(Into::into),
            mirrors: attributes.layout.map(|layout| layout.mirrors.into_iter().map(Into::into).collect()),
            target: Bytes(attributes.link_target),
            xattrs: xattrs.collect(),
            lacks_xattrs: attributes.saved_xattrs.is_incomplete,
            directory: entry.directory.map(Into::into),
            special: entry.special,
            partial: entry.is_partial,
        }
    }
}

impl TryFrom<Line> for Item {
    type Error = Damage;

    /// Rejects an entry that no file system can have, such as one with a slash in its name.
    fn try_from(line: Line) -> Result<Self, Damage> {
        let file_type = match line.kind {
            None => return Err(Damage::InvalidEntry(line.fid)),
            Some(Kind::Deleted) => return Ok(Self::Deleted(line.fid)),
            Some(Kind::File) => FileType::File,
            Some(Kind::Directory) => FileType::Directory,
            Some(Kind::Symlink) => FileType::Symlink,
            Some(Kind::Special) => FileType::Special,
        };

        let xattrs = line.xattrs.into_iter().map(|(name, value)| (name, value.0));
        let attributes = Attributes {
            file_type,
            permissions: line.mode,
            uid: line.uid,
            gid: line.gid,
            project: line.project,
            links: line.links,
            size: line.size,
            atime: Timestamp(line.atime),
            mtime: Timestamp(line.mtime),
            ctime: Timestamp(line.ctime),
            restored: None,
            allocation: Allocation::Unknown,
            hsm: Hsm { flags: line.hsm_flags, archive: ArchiveId(line.archive) },
            layout: line.mirrors.map(|all| Layout { mirrors: all.into_iter().map(Into::into).collect() }),
            link_target: line.target.0,
            saved_xattrs: SavedXattrs { values: xattrs.collect(), is_incomplete: line.lacks_xattrs },
            reference: line.copy.map(Into::into),
        };

        let names = line.names.into_iter().map(|name| Link { parent: name.parent, name: name.name.0 });
        let entry = CatalogEntry {
            fid: line.fid,
            names: names.collect(),
            attributes,
            directory: line.directory.map(Into::into),
            special: line.special,
            is_partial: line.partial,
        };
        if entry.is_valid() { Ok(entry.into()) } else { Err(Damage::InvalidEntry(line.fid)) }
    }
}

impl From<CopyReference> for Reference {
    fn from(CopyReference { generation, size, checksum, mtime }: CopyReference) -> Self {
        Self { generation: Hex64(generation), checksum: Hex64(checksum), size, mtime: mtime.0 }
    }
}

impl From<Reference> for CopyReference {
    fn from(Reference { generation, checksum, size, mtime }: Reference) -> Self {
        Self { generation: generation.0, checksum: checksum.0, size, mtime: Timestamp(mtime) }
    }
}

impl From<Mirror> for StoredMirror {
    fn from(Mirror { id, stale, nosync, pools, osts }: Mirror) -> Self {
        Self { id: id.0, stale, nosync, pools, osts }
    }
}

impl From<StoredMirror> for Mirror {
    fn from(StoredMirror { id, stale, nosync, pools, osts }: StoredMirror) -> Self {
        Self { id: MirrorId(id), stale, nosync, pools, osts }
    }
}

impl From<DirectoryLayout> for Directory {
    fn from(layout: DirectoryLayout) -> Self {
        Self {
            mdt: layout.mdt,
            passes_on_project: layout.passes_on_project,
            lov: Bytes(layout.default_file_layout),
            dmv: Bytes(layout.default_striping),
            lmv: Bytes(layout.striping),
        }
    }
}

impl From<Directory> for DirectoryLayout {
    fn from(Directory { mdt, passes_on_project, lov, dmv, lmv }: Directory) -> Self {
        Self { mdt, passes_on_project, default_file_layout: lov.0, default_striping: dmv.0, striping: lmv.0 }
    }
}

/// A string of 16 hexadecimal digits. Many JSON tools round numbers above 2^53.
#[derive(Debug)]
struct Hex64(u64);

impl Serialize for Hex64 {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&format_args!("{:016x}", self.0))
    }
}

impl<'de> Deserialize<'de> for Hex64 {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        u64::from_str_radix(&String::deserialize(deserializer)?, 16).map(Self).map_err(de::Error::custom)
    }
}

/// A string if the bytes are UTF-8 without a NUL, and otherwise `{"hex": "..."}`.
#[derive(Debug, Default, PartialEq)]
struct Bytes(Vec<u8>);

const HEX_KEY: &str = "hex";

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Ok(text) = str::from_utf8(&self.0)
            && !text.contains('\0')
        {
            return serializer.serialize_str(text);
        }

        let mut digits = String::with_capacity(2 * self.0.len());
        for byte in &self.0 {
            write!(digits, "{byte:02x}").map_err(serde::ser::Error::custom)?;
        }
        let mut map = serializer.serialize_map(Some(1))?;
        map.serialize_entry(HEX_KEY, &digits)?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(BytesVisitor)
    }
}

struct BytesVisitor;

impl<'de> Visitor<'de> for BytesVisitor {
    type Value = Bytes;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string, or an object with hexadecimal digits in `hex`")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Bytes, E> {
        Ok(Bytes(text.as_bytes().to_vec()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Bytes, A::Error> {
        let bytes = match map.next_entry::<String, String>()? {
            Some((key, digits)) if key == HEX_KEY => parse_hex(&digits),
            _ => None,
        };
        bytes.map(Bytes).ok_or_else(|| de::Error::invalid_value(de::Unexpected::Map, &self))
    }
}

fn parse_hex(digits: &str) -> Option<Vec<u8>> {
    let (pairs, []) = digits.as_bytes().as_chunks::<2>() else { return None };
    let digit = |byte: u8| char::from(byte).to_digit(16);
    pairs.iter().map(|[high, low]| Some((digit(*high)? * 16 + digit(*low)?) as u8)).collect()
}
