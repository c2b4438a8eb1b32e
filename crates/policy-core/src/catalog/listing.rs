//! Finds the catalogs of a destination.
//!
//! A manifest does not count once an *expiry mark* has withdrawn its series. An engine that has been replaced
//! can store a manifest at any later time, even after the parts of its series have been deleted.

use super::id::MANIFESTS;
use super::{CatalogId, SourceId};
use crate::ports::{CatalogStore, Result};

/// Returns the catalogs of all file systems in a destination, sorted by source and then from old to new.
pub fn list(store: &dyn CatalogStore) -> Result<Vec<CatalogId>> {
    Ok(Listing::read(store, MANIFESTS)?.catalogs())
}

/// The files of a directory of manifests.
#[derive(Debug)]
pub(super) struct Listing {
    /// Sorted. Includes those of expired series.
    pub manifests: Vec<CatalogId>,
    /// See [`CatalogId::expiry_file`].
    pub expiry_marks: Vec<CatalogId>,
}

impl Listing {
    pub(super) fn read(store: &dyn CatalogStore, directory: &str) -> Result<Self> {
        let files = store.list(directory)?;
        let names = || files.iter().map(|file| file.name.as_str());
        let mut manifests: Vec<_> = names().filter_map(CatalogId::from_manifest_file).collect();
        manifests.sort_unstable();
        Ok(Self { manifests, expiry_marks: names().filter_map(CatalogId::from_expiry_file).collect() })
    }

    /// Returns the first series of `source` that has not expired.
    pub(super) fn first_series(&self, source: SourceId) -> u32 {
        let marks = self.expiry_marks.iter().filter(|mark| mark.source == source);
        marks.map(|mark| mark.series).max().unwrap_or_default()
    }

    pub(super) fn catalogs(&self) -> Vec<CatalogId> {
        self.manifests.iter().copied().filter(|id| id.series >= self.first_series(id.source)).collect()
    }
}
