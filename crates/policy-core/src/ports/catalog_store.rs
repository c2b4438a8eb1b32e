//! The files of the catalogs in one destination.

use super::Result;

/// Names are relative to the directory of all catalogs. An unreachable destination is an error, and never
/// appears empty.
pub trait CatalogStore {
    /// Stores a file durably. It appears whole or not at all. After an error it may exist.
    fn put(&self, name: &str, content: &[u8]) -> Result<()>;

    fn get(&self, name: &str) -> Result<Option<Vec<u8>>>;

    /// Returns the files at any depth below `directory`, which ends with a slash, in any order.
    fn list(&self, directory: &str) -> Result<Vec<CatalogFile>>;

    /// Succeeds if the file does not exist.
    fn delete(&self, name: &str) -> Result<()>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CatalogFile {
    pub name: String,
    pub bytes: u64,
}

/// A destination to which the engine writes catalogs.
pub trait CatalogDestination: CatalogStore {
    /// Returns the id of the mounted file system. Fails unless the destination is available, and belongs to
    /// that file system.
    fn check_owner(&self) -> Result<u128>;
}
