//! Chooses the files of the series that are no longer kept.

use std::time::Duration;

use super::reader::list_below;
use super::{CatalogError, CatalogId, Manifest, SourceId};
use crate::ports::{CatalogStore, Result};
use crate::time::Timestamp;

/// One damaged series must not leave a destination without any catalog.
const MIN_KEPT_SERIES: u64 = 2;

#[derive(Debug, Clone, Copy)]
pub(super) struct Retention {
    pub keep: Duration,
    pub full_interval: Duration,
}

impl Retention {
    /// Returns the files to delete, in the order of their deletion. A catalog is deleted before the manifests
    /// and parts that it builds on, so an interruption leaves only readable ones.
    pub(super) fn expired_files(
        self,
        source: SourceId,
        now: Timestamp,
        store: &dyn CatalogStore,
    ) -> Result<Vec<String>> {
        let catalogs = list_below(store, &source.manifests_directory())?;
        let Some(oldest_kept) = self.oldest_kept_series(&catalogs, now, store)? else {
            return Ok(Vec::new());
        };

        let expired = catalogs.iter().rev().filter(|id| id.series < oldest_kept);
        let mut files: Vec<String> = expired.map(|id| id.manifest_file()).collect();
        for file in store.list(&source.parts_directory())? {
            if source.series_of_part(&file.name).is_some_and(|series| series < oldest_kept) {
                files.push(file.name);
            }
        }
        Ok(files)
    }

    /// Returns the series that has the state of `keep` ago, or `None` if all must be kept.
    ///
    /// Both the age and the number of the later series must suffice. By age alone, a clock that is ahead
    /// would delete the history. By number alone, a burst of full catalogs would.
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
