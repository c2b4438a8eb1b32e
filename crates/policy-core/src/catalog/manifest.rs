//! The manifest, which lists the parts of a catalog. It is written last, so a catalog without one does not
//! exist.

use std::io::{self, Read, Write};

use coordinatool_policy_api::time::Timestamp;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};

use super::{CatalogError, CatalogId, Damage};
use crate::ports::{self, CatalogStore};

pub(super) const VERSION: u64 = 1;
/// The maximum size of a decompressed manifest. It is enough to list the parts of a catalog with ten billion
/// files.
const MAX_JSON_BYTES: u64 = 256 << 20;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub version: u64,
    pub id: CatalogId,
    /// The catalog that this incremental catalog builds on. `None` in a full catalog.
    pub previous: Option<CatalogId>,
    pub fsname: String,
    pub written: Timestamp,
    /// The catalog has every change from before this time. It can also have later ones.
    pub current_until: Timestamp,
    /// The oldest first. Of several lines with the same FID, the one in the latest layer counts.
    pub layers: Vec<Layer>,
}

/// Parts whose lines are sorted by FID, and have each FID once.
pub type Layer = Vec<Part>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Part {
    /// Relative to the directory of all catalogs.
    pub file: String,
    /// The length and the CRC-32 of the compressed file.
    pub bytes: u64,
    pub crc32: u32,
    pub lines: u64,
}

#[derive(Deserialize)]
struct Versioned {
    version: u64,
}

impl Manifest {
    /// Reads and checks one manifest, without its parts or the manifests that it builds on.
    pub fn read(store: &dyn CatalogStore, id: CatalogId) -> Result<Self, CatalogError> {
        let file = id.manifest_file();
        let compressed = store.get(&file)?.ok_or_else(|| Damage::Missing.in_file(&file))?;
        let json = decompress(&compressed).map_err(|damage| damage.in_file(&file))?;

        // Read only the version first, because a later format can have entirely different fields.
        let unparsable = |error| Damage::syntax(error).in_file(&file);
        let Versioned { version } = serde_json::from_slice(&json).map_err(unparsable)?;
        if version > VERSION {
            return Err(CatalogError::NewerFormat { file, version });
        }

        let manifest: Self = serde_json::from_slice(&json).map_err(unparsable)?;
        if manifest.id != id || !manifest.names_only_own_files() {
            return Err(Damage::ForeignFile.in_file(&file));
        }
        Ok(manifest)
    }

    /// Makes the catalog visible. All its parts must have been stored.
    pub fn write(&self, store: &dyn CatalogStore) -> ports::Result<()> {
        let encode = || -> io::Result<Vec<u8>> {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
            encoder.write_all(&serde_json::to_vec(self)?)?;
            encoder.finish()
        };
        let file = self.id.manifest_file();
        let content =
            encode().map_err(|error| ports::Error::Archive(format!("cannot encode {file}: {error}")))?;
        store.put(&file, &content)
    }

    /// Returns whether the predecessor and all parts belong to this catalog's series. The predecessor must
    /// also have a lower number, so that the chain of predecessors ends at the full catalog.
    fn names_only_own_files(&self) -> bool {
        let id = self.id;
        let has_valid_predecessor = match self.previous {
            None => id.is_full(),
            Some(previous) => {
                (previous.source, previous.series) == (id.source, id.series) && previous.number < id.number
            }
        };

        let directory = id.source.series_directory(id.series);
        let mut parts = self.layers.iter().flatten();
        has_valid_predecessor && parts.all(|part| part.file.strip_prefix(&directory).is_some_and(is_plain))
    }
}

fn is_plain(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
}

/// The decoder checks the CRC-32 at the end of the gzip file.
fn decompress(compressed: &[u8]) -> Result<Vec<u8>, Damage> {
    let mut json = Vec::new();
    GzDecoder::new(compressed).take(MAX_JSON_BYTES).read_to_end(&mut json).map_err(Damage::syntax)?;
    if json.len() as u64 == MAX_JSON_BYTES { Err(Damage::TooLarge) } else { Ok(json) }
}
