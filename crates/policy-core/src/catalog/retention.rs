//! Chooses the files of the series that are no longer kept.

use std::time::Duration;

use coordinatool_policy_api::time::Timestamp;

use super::listing::Listing;
use super::{CatalogError, CatalogId, Manifest, SourceId};
use crate::ports::{CatalogStore, Result};

/// One damaged series must not leave a destination without any catalog.
const MIN_KEPT_SERIES: u64 = 2;

#[derive(Debug, Clone, Copy)]
pub(super) struct Retention {
    pub keep: Duration,
    pub full_interval: Duration,
}

/// The steps that delete the series that are no longer kept.
#[derive(Debug, Default)]
pub(super) struct Expiry {
    /// The expiry mark that must be stored before any file is deleted. `None` if it is there already.
    pub mark: Option<String>,
    pub files: Vec<String>,
}

impl Retention {
    /// Returns the steps that delete the expired series, without performing them. `nonce` makes the name of a
    /// new expiry mark unique.
    pub(super) fn plan_expiry(
        self,
        source: SourceId,
        nonce: u64,
        now: Timestamp,
        store: &dyn CatalogStore,
    ) -> Result<Expiry> {
        let listing = Listing::read(store, &source.manifests_directory())?;
        let marked = listing.first_series(source);
        let oldest_kept = self.oldest_kept_series(&listing.catalogs(), now, store)?.unwrap_or(marked);

        let expired = listing.manifests.iter().filter(|id| id.series < oldest_kept);
        let mut files: Vec<String> = expired.map(|id| id.manifest_file()).collect();
        for file in store.list(&source.parts_directory())? {
            if source.series_of_part(&file.name).is_some_and(|series| series < oldest_kept) {
                files.push(file.name);
            }
        }
        if files.is_empty() {
            return Ok(Expiry::default());
        }

        let superseded_marks = listing.expiry_marks.iter().filter(|mark| mark.series < oldest_kept);
        files.extend(superseded_marks.map(|mark| mark.expiry_file()));

        let id = CatalogId { source, series: oldest_kept, number: 0, nonce };
        let mark = if oldest_kept > marked { Some(id.expiry_file()) } else { None };
        Ok(Expiry { mark, files })
    }

    /// Returns the series that describes the file system as it was `keep` ago, or `None` if all must be kept.
    ///
    /// The returned series must be old enough, and enough later series must exist. If only the age were
    /// tested, a clock that is ahead would cause the history to be deleted. If only the later series were
    /// counted, a burst of full catalogs would have the same effect.
    fn oldest_kept_series(
        self,
        catalogs: &[CatalogId],
        now: Timestamp,
        store: &dyn CatalogStore,
    ) -> Result<Option<u32>> {
        let min_series =
            self.keep.as_secs().div_ceil(self.full_interval.as_secs().max(1)).max(MIN_KEPT_SERIES);
        let mut kept = 0;
        for series in catalogs.chunk_by(|one, other| one.series == other.series).rev() {
            let Some(full) = series.iter().rfind(|id| id.is_full()) else { continue };
            let manifest = match Manifest::read(store, *full) {
                Ok(manifest) => manifest,
                Err(CatalogError::Store(error)) => return Err(error),
                Err(CatalogError::Damaged { .. } | CatalogError::NewerFormat { .. }) => continue,
            };

            kept += 1;
            if kept >= min_series && now.since(manifest.written) >= self.keep {
                return Ok(Some(full.series));
            }
        }
        Ok(None)
    }
}
