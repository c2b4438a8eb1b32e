//! The names of catalogs and of their files.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub(super) const MANIFESTS: &str = "manifests/";
const MANIFEST_SUFFIX: &str = ".json.gz";
const EXPIRY_SUFFIX: &str = ".expired";
pub(super) const SEAL_SUFFIX: &str = ".sealed";

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this is not the name of a catalog")]
pub struct InvalidName;

/// The file system that a catalog describes. An engine writes and deletes only the catalogs of its own
/// source.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceId {
    /// The id that the movers store in Lustre and in each destination.
    pub file_system_id: u128,
    /// The CRC-32 of the identity that the policy engine stores in Lustre. The checksum distinguishes a new
    /// file system from a lost one, even if an administrator has given both the same `file_system_id`.
    pub identity_checksum: u32,
}

impl SourceId {
    pub fn new(file_system_id: u128, identity: &str) -> Self {
        Self { file_system_id, identity_checksum: crc32fast::hash(identity.as_bytes()) }
    }

    pub fn manifests_directory(self) -> String {
        format!("{MANIFESTS}{self}/")
    }

    pub(super) fn parts_directory(self) -> String {
        format!("parts/{self}/")
    }

    pub(super) fn series_of_part(self, file: &str) -> Option<u32> {
        file.strip_prefix(&self.parts_directory())?.split_once('/')?.0.parse().ok()
    }

    pub(super) fn series_directory(self, series: u32) -> String {
        format!("{}{series:06}/", self.parts_directory())
    }
}

impl fmt::Display for SourceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}-{:08x}", self.file_system_id, self.identity_checksum)
    }
}

impl FromStr for SourceId {
    type Err = InvalidName;

    fn from_str(text: &str) -> Result<Self, InvalidName> {
        let (id, checksum) = text.split_once('-').ok_or(InvalidName)?;
        let source = Self {
            file_system_id: u128::from_str_radix(id, 16).map_err(|_| InvalidName)?,
            identity_checksum: u32::from_str_radix(checksum, 16).map_err(|_| InvalidName)?,
        };
        if source.to_string() == text { Ok(source) } else { Err(InvalidName) }
    }
}

/// `SOURCE/SERIES-NUMBER-NONCE`. The catalogs of one source sort from the oldest to the newest, whatever the
/// clocks have shown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct CatalogId {
    pub source: SourceId,
    /// A *series* is a full catalog, and the incremental ones that build on it.
    pub series: u32,
    /// Zero for the full catalog.
    pub number: u32,
    /// A random number. It keeps an engine that has been replaced from overwriting a catalog of its
    /// successor.
    pub nonce: u64,
}

impl CatalogId {
    pub fn is_full(self) -> bool {
        self.number == 0
    }

    pub fn manifest_file(self) -> String {
        format!("{MANIFESTS}{self}{MANIFEST_SUFFIX}")
    }

    pub(super) fn from_manifest_file(file: &str) -> Option<Self> {
        file.strip_prefix(MANIFESTS)?.strip_suffix(MANIFEST_SUFFIX)?.parse().ok()
    }

    /// Returns the name of the *seal*, an empty file that protects the parts of this full catalog from
    /// deletion. Once the seal exists, the catalog's manifest can appear at any time.
    pub(super) fn seal_file(self) -> String {
        format!("{}{:016x}{SEAL_SUFFIX}", self.source.series_directory(self.series), self.nonce)
    }

    /// Returns the name of the *expiry mark*, an empty file. It withdraws all series of this source that are
    /// older than the series of `self`.
    pub(super) fn expiry_file(self) -> String {
        format!("{MANIFESTS}{self}{EXPIRY_SUFFIX}")
    }

    pub(super) fn from_expiry_file(file: &str) -> Option<Self> {
        file.strip_prefix(MANIFESTS)?.strip_suffix(EXPIRY_SUFFIX)?.parse().ok()
    }
}

impl fmt::Display for CatalogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:06}-{:06}-{:016x}", self.source, self.series, self.number, self.nonce)
    }
}

impl FromStr for CatalogId {
    type Err = InvalidName;

    fn from_str(text: &str) -> Result<Self, InvalidName> {
        let (source, name) = text.split_once('/').ok_or(InvalidName)?;
        let (series, rest) = name.split_once('-').ok_or(InvalidName)?;
        let (number, nonce) = rest.split_once('-').ok_or(InvalidName)?;
        let id = Self {
            source: source.parse()?,
            series: series.parse().map_err(|_| InvalidName)?,
            number: number.parse().map_err(|_| InvalidName)?,
            nonce: u64::from_str_radix(nonce, 16).map_err(|_| InvalidName)?,
        };
        if id.to_string() == text { Ok(id) } else { Err(InvalidName) }
    }
}

impl TryFrom<String> for CatalogId {
    type Error = InvalidName;

    fn try_from(text: String) -> Result<Self, InvalidName> {
        text.parse()
    }
}

impl From<CatalogId> for String {
    fn from(id: CatalogId) -> Self {
        id.to_string()
    }
}
