//! The ports [`CatalogStore`] and [`CatalogDestination`], on one destination.

use std::collections::BTreeSet;

use coordinatool_archive::{Adopt, Archive, CatalogFiles, Destination, check_not_handed_over};
use coordinatool_policy_core::ports::{CatalogDestination, CatalogFile, CatalogStore, Error, Result};

use super::{Destinations, archive_error};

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
        self.files()?.put_file(name, content).map_err(archive_error)
    }

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        self.files()?.get_file(name).map_err(archive_error)
    }

    fn list(&self, directory: &str) -> Result<Vec<CatalogFile>> {
        let files = self.files()?.list_files(directory).map_err(archive_error)?;
        Ok(files.into_iter().map(|(name, bytes)| CatalogFile { name, bytes }).collect())
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.files()?.delete_file(name).map_err(archive_error)
    }
}

/// A destination of the mounted file system.
#[derive(Clone, Copy)]
pub struct OwnedCatalogs<'a> {
    archive: &'a Archive,
    /// The position of the destination in `archive`.
    index: usize,
}

impl OwnedCatalogs<'_> {
    fn store(&self) -> DestinationCatalogs<'_> {
        DestinationCatalogs(&*self.archive.destinations()[self.index])
    }

    /// Returns the catalogs for writing. Fails if the destination was handed over to another file system,
    /// because a new catalog would omit the files that were deleted from this file system since the
    /// hand-over.
    fn store_to_change(&self) -> Result<DestinationCatalogs<'_>> {
        check_not_handed_over(self.store().0).map_err(archive_error)?;
        Ok(self.store())
    }
}

impl CatalogDestination for OwnedCatalogs<'_> {
    fn check_owner(&self) -> Result<u128> {
        // As in a mover, the probe records this file system as the owner of a destination that has none,
        // unless the copies in the destination seem to come from another file system.
        self.archive.probe_destination(self.index, Adopt::IfItHoldsCopies).map_err(archive_error)?;

        let DestinationCatalogs(destination) = self.store_to_change()?;
        match destination.owner().map_err(archive_error)? {
            Some(owner) => Ok(owner.0),
            None => Err(Error::Archive(format!(
                "cannot create {}; make the destination writable for the policy engine",
                destination.owner_location()
            ))),
        }
    }
}

impl CatalogStore for OwnedCatalogs<'_> {
    fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        self.store_to_change()?.put(name, content)
    }

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        self.store().get(name)
    }

    fn list(&self, directory: &str) -> Result<Vec<CatalogFile>> {
        self.store().list(directory)
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.store_to_change()?.delete(name)
    }
}

impl Destinations {
    /// Returns each name once, although several archive ids can share a destination.
    pub fn destination_names(&self) -> Vec<String> {
        let destinations = self.archives.values().flat_map(Archive::destinations);
        let names: BTreeSet<_> = destinations.map(|destination| destination.name().to_owned()).collect();
        names.into_iter().collect()
    }

    pub fn owned_catalogs(&self, name: &str) -> Option<OwnedCatalogs<'_>> {
        self.archives.values().find_map(|archive| {
            let index = archive.destinations().iter().position(|destination| destination.name() == name)?;
            Some(OwnedCatalogs { archive, index })
        })
    }
}
