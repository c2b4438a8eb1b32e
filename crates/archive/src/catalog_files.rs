//! The place in a destination where the policy engine keeps its catalogs of the namespace.

use rustix::io::Errno;

use crate::{Error, Result};

/// The largest file that [`CatalogFiles::get_file`] returns.
pub const MAX_CATALOG_FILE_BYTES: u64 = 64 << 20;

/// Stores and reads catalog files, whose names are relative paths. No call checks which file system owns the
/// destination, so that the catalogs of a lost file system can be read. Calls fail with
/// [`Error::Unavailable`] if the destination is unreachable or has no marker.
pub trait CatalogFiles: Send + Sync {
    /// Stores a file durably. It appears whole or not at all.
    fn put_file(&self, name: &str, content: &[u8]) -> Result<()>;

    fn get_file(&self, name: &str) -> Result<Option<Vec<u8>>>;

    /// Returns the names and lengths of the files at any depth below `directory`, which ends with a slash.
    fn list_files(&self, directory: &str) -> Result<Vec<(String, u64)>>;

    /// Succeeds if the file does not exist.
    fn delete_file(&self, name: &str) -> Result<()>;
}

/// Rejects a name that could lead out of the directory of the catalogs.
pub fn check_catalog_name(name: &str) -> Result<()> {
    let mut components = name.strip_suffix('/').unwrap_or(name).split('/');
    if components.any(|component| matches!(component, "" | "." | "..")) {
        return Err(Error::other(Errno::INVAL, format!("{name:?} is not the name of a catalog file")));
    }
    Ok(())
}
