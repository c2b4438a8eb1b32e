//! Derives a tree from the paths and attributes of the copies, for an archive without a catalog.
//!
//! A copy has the path that its file had when it was archived, but no attributes of the directories in
//! that path.

use std::cmp::Reverse;

use coordinatool_policy_api::time::Timestamp;
use rustc_hash::{FxHashMap, FxHashSet};

use crate::Fid;
use crate::catalog::{CatalogEntry, Tree};
use crate::file::{Attributes, FileType, Link, ROOT_UID};

/// The FID sequence of the directories that this module invents. Real FIDs never have this sequence.
const DIRECTORY_SEQUENCE: u64 = 0;
const ROOT: usize = 0;
/// Directories are created private. Their former modes are unknown, and may have been all that kept other
/// users from reading the files in them.
const PRIVATE_MODE: u16 = 0o700;
const ROOT_MODE: u16 = 0o755;
/// The name for a file without a usable path. It appears after the FID in the directory of the orphans.
const NO_NAME: &[u8] = b"unnamed";

/// The path and the attributes that are stored with one copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchivedFile {
    pub fid: Fid,
    /// Relative to the root, and not validated.
    pub path: Option<Vec<u8>>,
    pub attributes: Attributes,
}

/// Returns the directories and the files of a catalog that has each of `files` once.
///
/// A directory is private. It belongs to the owner of the files below it, or to root if they have several
/// owners, and is then marked as partial. Of several files with the same path, the one that changed last
/// keeps it. The others become orphans, as do files without a valid path.
pub fn tree_of(mut files: Vec<ArchivedFile>, now: Timestamp) -> (Tree, Vec<CatalogEntry>) {
    files.sort_by_key(|file| Reverse((file.attributes.mtime, file.fid)));

    let mut directories = Directories::new(now);
    let mut entries = Vec::new();
    for ArchivedFile { fid, path, attributes } in files {
        let mut entry = CatalogEntry { fid, attributes, ..CatalogEntry::default() };
        let link = path.and_then(|path| directories.add_parents(&path, &entry.attributes));
        entry.names = vec![link.unwrap_or_else(|| Link { parent: Fid::default(), name: NO_NAME.to_vec() })];
        entries.push(entry);
    }

    // If a directory and a file have the same path, the directory keeps the path, because it can contain
    // several files. The file becomes an orphan.
    let mut taken: FxHashSet<(Fid, Vec<u8>)> = directories.positions.into_keys().collect();
    for link in entries.iter_mut().flat_map(|entry| &mut entry.names) {
        if !taken.insert((link.parent, link.name.clone())) {
            link.parent = Fid::default();
        }
    }

    (Tree::from_directories(directories.entries), entries)
}

struct Directories {
    entries: Vec<CatalogEntry>,
    /// The position of each directory, keyed by its parent's FID and its name.
    positions: FxHashMap<(Fid, Vec<u8>), usize>,
    now: Timestamp,
}

impl Directories {
    fn new(now: Timestamp) -> Self {
        let mut directories = Self { entries: Vec::new(), positions: FxHashMap::default(), now };
        directories.push(Vec::new(), Attributes { permissions: ROOT_MODE, ..Attributes::default() });
        directories
    }

    fn push(&mut self, names: Vec<Link>, access: Attributes) -> usize {
        let position = self.entries.len();
        let attributes =
            Attributes { file_type: FileType::Directory, atime: self.now, mtime: self.now, ..access };
        let fid = Fid::new(DIRECTORY_SEQUENCE, position as u32 + 1, 0);
        self.entries.push(CatalogEntry { fid, names, attributes, ..CatalogEntry::default() });
        position
    }

    /// Adds the directories of the path of `file`, and returns its last name. Returns `None` for an invalid
    /// path.
    fn add_parents(&mut self, path: &[u8], file: &Attributes) -> Option<Link> {
        let names: Vec<&[u8]> = path.split(|byte| *byte == b'/').collect();
        if !names.iter().all(|name| CatalogEntry::is_valid_name(name)) {
            return None;
        }
        let (last_name, directory_names) = names.split_last()?;

        let mut parent = self.entries[ROOT].fid;
        for name in directory_names {
            let key = (parent, name.to_vec());
            let position = match self.positions.get(&key) {
                Some(position) => *position,
                None => {
                    let access = Attributes {
                        uid: file.uid,
                        gid: file.gid,
                        permissions: PRIVATE_MODE,
                        ..Attributes::default()
                    };
                    self.push(vec![Link { parent, name: name.to_vec() }], access)
                }
            };
            self.positions.insert(key, position);

            let directory = &mut self.entries[position];
            if directory.attributes.uid != file.uid {
                directory.attributes.uid = ROOT_UID;
                directory.attributes.gid = ROOT_UID;
                directory.is_partial = true;
            }
            parent = directory.fid;
        }
        Some(Link { parent, name: last_name.to_vec() })
    }
}
