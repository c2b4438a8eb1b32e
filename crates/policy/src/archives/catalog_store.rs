//! The [`CatalogStore`] port, on one destination.

use coordinatool_archive::{CatalogFiles, Destination};
use coordinatool_policy_core::ports::{CatalogFile, CatalogStore, Error, Result};

use super::archive_error;

/// Does not check which file system owns the destination.
#[derive(Clone, Copy)]
pub struct DestinationCatalogs<'a>(pub &'a dyn Destination);

impl DestinationCatalogs<'_> {
    fn files(&self) -> Result<&dyn CatalogFiles> {
        let files = self.0.catalog_files();
        files.ok_or_else(|| Error::Archive(format!("{} cannot hold catalogs", self.0.name())))
    }
}

impl CatalogStore for DestinationCatalogs<'_> {
    fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        self.files()?.put(name, content).map_err(archive_error)
    }

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        self.files()?.get(name).map_err(archive_error)
    }

    fn list(&self, directory: &str) -> Result<Vec<CatalogFile>> {
        let files = self.files()?.list(directory).map_err(archive_error)?;
        Ok(files.into_iter().map(|(name, bytes)| CatalogFile { name, bytes }).collect())
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.files()?.delete(name).map_err(archive_error)
    }
}
