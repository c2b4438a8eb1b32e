//! The *catalog*: a description of the whole namespace, stored in each destination of the archive, from which
//! a lost file system can be rebuilt. `docs/internals/catalog-format.md` describes the stored files.
//!
//! To read one, choose an id from [`list`], open the [`Catalog`], and read its [`Tree`]. The engine runs one
//! [`Writer`] per destination, and [`trim_queue`].

mod draft;
mod entry;
mod freshness;
mod id;
mod line;
mod listing;
mod manifest;
mod memory;
mod part;
mod reader;
mod retention;
mod state;
#[cfg(test)]
mod tests;
mod tree;
mod writer;

pub use self::entry::{CatalogEntry, DirectoryLayout, SpecialFile};
pub use self::id::{CatalogId, InvalidName, SourceId};
pub use self::listing::list;
pub use self::manifest::{Layer, Manifest, Part};
pub use self::memory::MemoryStore;
pub use self::part::{Item, LayerWriter};
pub use self::reader::{Catalog, Entries};
pub use self::state::{CatalogState, Published, trim_queue};
pub use self::tree::{ORPHANS_DIRECTORY, Tree};
pub use self::writer::{FULL_INTERVAL, Ports, Settings, Writer};
use crate::{Fid, ports};

/// Why a catalog cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CatalogError {
    /// The destination has failed. The catalog may be intact.
    #[error(transparent)]
    Store(#[from] ports::Error),
    #[error("the catalog file {file} is damaged: {damage}")]
    Damaged { file: String, damage: Damage },
    #[error("the catalog file {file} has format {version}; upgrade coordinatool")]
    NewerFormat { file: String, version: u64 },
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    #[error("it is missing")]
    Missing,
    #[error("its length or checksum is wrong")]
    Checksum,
    #[error("it exceeds a size limit of the catalog format")]
    TooLarge,
    /// The text is from the gzip or JSON parser.
    #[error("{0}")]
    Syntax(String),
    #[error("it names a file that does not belong to this catalog")]
    ForeignFile,
    #[error("the entry {0} is invalid")]
    InvalidEntry(Fid),
    #[error("the entry {0} is out of order")]
    Unordered(Fid),
    #[error("its number of entries differs from the one in its manifest")]
    EntryCount,
}

impl Damage {
    fn syntax(error: impl ToString) -> Self {
        Self::Syntax(error.to_string())
    }

    fn in_file(self, file: &str) -> CatalogError {
        CatalogError::Damaged { file: file.to_owned(), damage: self }
    }
}
