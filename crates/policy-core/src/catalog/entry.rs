//! What a catalog stores about one file or directory.

use serde::{Deserialize, Serialize};

use crate::Fid;
use crate::allocation::Allocation;
use crate::file::{Attributes, Entry, FileType, Link};

/// `NAME_MAX` of Linux.
pub(super) const MAX_NAME_BYTES: usize = 255;
/// `PATH_MAX` of Linux, without the final NUL.
const MAX_LINK_TARGET_BYTES: usize = 4095;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CatalogEntry {
    /// The FID in the file system that the catalog describes. The file's copy is stored under it.
    pub fid: Fid,
    /// The names of the entry. The root has none, and any other directory has one. A file can have fewer
    /// names here than `attributes.links`, because Lustre records only as many names as fit in 4096 bytes.
    pub names: Vec<Link>,
    /// A catalog does not store `attributes.restored`. The size of a file can be the MDT's estimate.
    pub attributes: Attributes,
    pub directory: Option<DirectoryLayout>,
    pub special: Option<SpecialFile>,
    /// True if the details that the index lacks could not be read from Lustre: further names, `directory`,
    /// `special` and large xattrs.
    pub is_partial: bool,
}

/// Where a directory is stored, and what it passes on to new entries. An xattr that it lacks is empty.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirectoryLayout {
    pub mdt: u32,
    pub passes_on_project: bool,
    /// `trusted.lov`: the layout of new files.
    pub default_file_layout: Vec<u8>,
    /// `trusted.dmv`: the striping of new subdirectories.
    pub default_striping: Vec<u8>,
    /// `trusted.lmv`: the striping of the directory itself over several MDTs.
    pub striping: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum SpecialFile {
    Fifo,
    Socket,
    CharacterDevice { major: u32, minor: u32 },
    BlockDevice { major: u32, minor: u32 },
}

impl From<Entry> for CatalogEntry {
    fn from(entry: Entry) -> Self {
        let Entry { fid, parent, name, attributes } = entry;
        let names = if parent.is_zero() { Vec::new() } else { vec![Link { parent, name }] };
        Self {
            fid,
            names,
            attributes: Attributes { restored: None, allocation: Allocation::Unknown, ..attributes },
            ..Self::default()
        }
    }
}

impl CatalogEntry {
    pub fn is_directory(&self) -> bool {
        self.attributes.file_type == FileType::Directory
    }

    /// Returns whether a file system can have such an entry. Each name is then one component of a path.
    pub(super) fn is_valid(&self) -> bool {
        let attributes = &self.attributes;
        let has_right_name_count =
            if self.is_directory() { self.names.len() <= 1 } else { !self.names.is_empty() };
        let is_valid_xattr = |name: &str| (1..=MAX_NAME_BYTES).contains(&name.len()) && !name.contains('\0');

        !self.fid.is_zero()
            && has_right_name_count
            && self.names.iter().all(|link| Self::is_valid_name(&link.name))
            && attributes.permissions <= 0o7777
            && attributes.link_target.len() <= MAX_LINK_TARGET_BYTES
            && !attributes.link_target.contains(&0)
            && attributes.saved_xattrs.values.iter().all(|(name, _)| is_valid_xattr(name))
    }

    pub(crate) fn is_valid_name(name: &[u8]) -> bool {
        !matches!(name, b"" | b"." | b"..")
            && name.len() <= MAX_NAME_BYTES
            && !name.iter().any(|byte| matches!(byte, b'/' | 0))
    }
}
