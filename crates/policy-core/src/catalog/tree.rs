//! Gives each entry of a catalog its paths.
//!
//! The entries were read from Lustre at different times, and a catalog can be forged. So a parent can be
//! missing, directories can form a cycle, and two directories can have the same name. A directory that gets
//! no position in the tree for such a reason is an *orphan*. A file is an orphan if none of its names can be
//! placed in the tree.

use std::cmp::Reverse;

use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::time::Timestamp;
use rustc_hash::FxHashMap;

use super::entry::MAX_NAME_BYTES;
use super::{Catalog, CatalogEntry, CatalogError};
use crate::Fid;
use crate::file::{Attributes, FileType, Link};
use crate::paths::{self, MAX_DEPTH};
use crate::ports::CatalogStore;

/// The directory at the top that holds each orphan as `FID.NAME`.
pub const ORPHANS_DIRECTORY: &str = "lost+found.catalog";
/// The names at the top that belong to Lustre or coordinatool. The index has none of them.
const RESERVED_NAMES: [&str; 3] = [".lustre", ".coordinatool", ".coordinatool-policy"];

/// The directories of a catalog. Every path is relative to the root, and consists of valid names. Each of its
/// ancestors is in [`Self::directories`] or is [`ORPHANS_DIRECTORY`], so no path leads through a symbolic
/// link of the catalog.
#[derive(Debug)]
pub struct Tree {
    /// Each directory follows its parent. The root is the first.
    nodes: Vec<Node>,
    positions: FxHashMap<Fid, usize>,
    /// The position of [`ORPHANS_DIRECTORY`], if there is an orphan.
    orphans: Option<usize>,
    others: Amount,
    first_fids_of_mdts: Vec<Fid>,
}

#[derive(Debug)]
struct Node {
    entry: CatalogEntry,
    parent: usize,
    name: Vec<u8>,
    depth: usize,
}

/// The directories that have no place yet, by the FID of their parent.
type Unplaced = FxHashMap<Fid, Vec<CatalogEntry>>;

const ROOT: usize = 0;
/// Each MDT takes its FIDs from ranges of this many sequences (`LUSTRE_SEQ_SUPER_WIDTH`).
const SEQUENCES_PER_MDT: u64 = 1 << 30;
/// The limit on ranges of FIDs. Each range gets a reader, which holds a part of each layer in memory.
const MAX_RANGES: usize = 64;

impl Tree {
    /// Reads and thereby checks the whole catalog. Memory grows with the number of directories.
    pub fn read(catalog: &Catalog, store: &dyn CatalogStore) -> Result<Self, CatalogError> {
        let mut directories = Vec::new();
        let mut others = Amount::default();
        let mut firsts: Vec<Fid> = Vec::new();
        for entry in catalog.entries(store) {
            let entry = entry?;
            let range = entry.fid.seq / SEQUENCES_PER_MDT;
            let is_new_range = firsts.last().is_none_or(|first| first.seq / SEQUENCES_PER_MDT != range);
            if is_new_range && firsts.len() < MAX_RANGES {
                firsts.push(entry.fid);
            }

            if entry.is_directory() {
                directories.push(entry);
            } else {
                others.add_file(entry.attributes.size);
            }
        }

        Ok(Self { others, first_fids_of_mdts: firsts, ..Self::from_directories(directories) })
    }

    /// Returns the lowest FID in each range that Lustre has given to an MDT, in ascending order.
    pub(super) fn first_fids_of_mdts(&self) -> &[Fid] {
        &self.first_fids_of_mdts
    }

    /// Returns the directories with their paths, each after its parent. The first is the root, whose path is
    /// empty. If the catalog lacks the root, a private directory with the zero FID stands in for it.
    ///
    /// [`ORPHANS_DIRECTORY`] is also a private directory with the zero FID. It is included only if a
    /// *directory* is an orphan; see [`Self::orphans_directory`].
    pub fn directories(
        &self,
    ) -> impl DoubleEndedIterator<Item = (Vec<u8>, &CatalogEntry)> + ExactSizeIterator {
        self.nodes.iter().enumerate().map(|(position, node)| (self.path_at(position), &node.entry))
    }

    /// The attributes for [`ORPHANS_DIRECTORY`]. Only root may enter it, because an orphan has lost the
    /// protection of its ancestors.
    pub fn orphans_directory() -> Attributes {
        Attributes { file_type: FileType::Directory, permissions: 0o700, links: 2, ..Attributes::default() }
    }

    /// The number and size of the entries that are not directories.
    pub fn others(&self) -> Amount {
        self.others
    }

    /// Returns the paths of an entry, at least one. A name is left out if it is reserved, or if its directory
    /// is not in the tree. An orphan has one path in [`ORPHANS_DIRECTORY`]. Two files can have the same path,
    /// if one was replacing the other while the catalog was written.
    pub fn paths(&self, entry: &CatalogEntry) -> Vec<Vec<u8>> {
        if entry.is_directory()
            && let Some(position) = self.positions.get(&entry.fid)
        {
            return vec![self.path_at(*position)];
        }

        let mut found = Vec::new();
        for Link { parent, name } in &entry.names {
            if let Some(&parent) = self.positions.get(parent)
                && !is_reserved(parent, name)
            {
                let mut path = self.path_at(parent);
                paths::push(&mut path, name);
                found.push(path);
            }
        }

        if found.is_empty() {
            found.push([ORPHANS_DIRECTORY.as_bytes(), b"/", &orphan_name(entry)].concat());
        }
        found
    }

    /// Places the directories that the root leads to, and then the orphans with their descendants.
    pub(crate) fn from_directories(directories: Vec<CatalogEntry>) -> Self {
        let mut root = None;
        let mut unplaced = Unplaced::default();
        let mut parents = FxHashMap::default();
        for entry in directories {
            if entry.names.is_empty() && root.is_none() {
                root = Some(entry);
                continue;
            }
            let parent = entry.names.first().map(|link| link.parent).unwrap_or_default();
            parents.insert(entry.fid, parent);
            unplaced.entry(parent).or_default().push(entry);
        }

        let mut tree = Self {
            nodes: Vec::new(),
            positions: FxHashMap::default(),
            orphans: None,
            others: Amount::default(),
            first_fids_of_mdts: Vec::new(),
        };
        tree.push(root.unwrap_or_else(stand_in), ROOT, Vec::new());
        tree.place_descendants(ROOT, &mut unplaced);

        // First place the directories whose parent is missing, so that the trees below them stay whole. Each
        // directory that remains after that is part of a cycle, or lies below a cycle.
        let mut groups: Vec<Fid> = unplaced.keys().copied().collect();
        groups.sort_unstable_by_key(|parent| (parents.contains_key(parent), *parent));
        for parent in groups {
            let first = tree.nodes.len();
            for entry in unplaced.remove(&parent).unwrap_or_default() {
                tree.push_orphan(entry);
            }
            tree.place_descendants(first, &mut unplaced);
        }
        tree
    }

    /// Appends the descendants of all nodes from the position `first` on.
    fn place_descendants(&mut self, first: usize, unplaced: &mut Unplaced) {
        let mut parent = first;
        while let Some(node) = self.nodes.get(parent) {
            let is_too_deep = node.depth >= MAX_DEPTH;
            let fid = node.entry.fid;
            let mut children =
                if fid.is_zero() { Vec::new() } else { unplaced.remove(&fid).unwrap_or_default() };

            // Of two directories with the same name, the one that changed last keeps the name.
            children.sort_by(|one, other| name_order(one).cmp(&name_order(other)));
            let mut previous_name = Vec::new();
            for child in children {
                let name = first_name(&child).to_vec();
                if name == previous_name || is_too_deep || is_reserved(parent, &name) {
                    self.push_orphan(child);
                } else {
                    previous_name.clone_from(&name);
                    self.push(child, parent, name);
                }
            }
            parent += 1;
        }
    }

    fn push_orphan(&mut self, entry: CatalogEntry) {
        let orphans = match self.orphans {
            Some(position) => position,
            None => self.push(stand_in(), ROOT, ORPHANS_DIRECTORY.into()),
        };
        self.orphans = Some(orphans);

        let name = orphan_name(&entry);
        self.push(entry, orphans, name);
    }

    fn push(&mut self, entry: CatalogEntry, parent: usize, name: Vec<u8>) -> usize {
        let position = self.nodes.len();
        if !entry.fid.is_zero() {
            self.positions.insert(entry.fid, position);
        }
        let depth = self.nodes.get(parent).map_or(0, |parent| parent.depth + 1);
        self.nodes.push(Node { entry, parent, name, depth });
        position
    }

    fn path_at(&self, mut position: usize) -> Vec<u8> {
        let mut names = Vec::new();
        while position != ROOT {
            let node = &self.nodes[position];
            names.push(node.name.as_slice());
            position = node.parent;
        }

        names.reverse();
        names.join(&b'/')
    }
}

/// Returns whether a name must not be created in the directory at the position `parent`.
fn is_reserved(parent: usize, name: &[u8]) -> bool {
    let mut reserved = RESERVED_NAMES.iter().chain(&[ORPHANS_DIRECTORY]);
    parent == ROOT && reserved.any(|reserved| reserved.as_bytes() == name)
}

fn stand_in() -> CatalogEntry {
    CatalogEntry { attributes: Tree::orphans_directory(), is_partial: true, ..CatalogEntry::default() }
}

fn first_name(entry: &CatalogEntry) -> &[u8] {
    entry.names.first().map_or(&[], |link| &link.name)
}

fn name_order(entry: &CatalogEntry) -> (&[u8], Reverse<Timestamp>, Reverse<Fid>) {
    (first_name(entry), Reverse(entry.attributes.ctime), Reverse(entry.fid))
}

fn orphan_name(entry: &CatalogEntry) -> Vec<u8> {
    let mut name = [entry.fid.file_name().as_bytes(), b".", first_name(entry)].concat();
    name.truncate(MAX_NAME_BYTES);
    name
}
