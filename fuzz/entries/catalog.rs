//! The reader of catalogs.

use std::collections::BTreeSet;

use coordinatool_policy_core::catalog::{
    Catalog, CatalogId, Manifest, MemoryStore, ORPHANS_DIRECTORY, Part, Tree,
};
use coordinatool_policy_core::paths;
use coordinatool_policy_core::ports::CatalogStore;

/// The input is tried as a manifest, compressed and not, and as the lines of layers that are separated by
/// NULs. The checksums are right, because they would reject almost every mutated input.
pub fn catalog(data: &[u8]) {
    let id = CatalogId::default();
    let store = MemoryStore::default();
    for manifest in [data.to_vec(), gzip(data)] {
        store.put(&id.manifest_file(), &manifest).unwrap();
        check_paths(&store, id);
    }

    let mut layers = Vec::new();
    for (number, text) in data.split(|byte| *byte == 0).enumerate() {
        let file = format!("parts/{}/000000/{number}.jsonl.gz", id.source);
        let content = gzip(text);
        store.put(&file, &content).unwrap();

        let lines = text.split_inclusive(|byte| *byte == b'\n').count() as u64;
        layers.push(vec![Part {
            file,
            bytes: content.len() as u64,
            crc32: crc32fast::hash(&content),
            lines,
        }]);
    }
    Manifest { version: 1, id, layers, ..Manifest::default() }.write(&store).unwrap();
    check_paths(&store, id);
}

/// Each path must consist of plain names, and lead only through directories of the catalog.
fn check_paths(store: &MemoryStore, id: CatalogId) {
    let Ok(catalog) = Catalog::open(store, id) else { return };
    let Ok(tree) = Tree::read(&catalog, store) else { return };

    let mut directories = BTreeSet::new();
    for (path, _) in tree.directories() {
        assert!(directories.is_empty() || directories.contains(paths::split(&path).0));
        assert!(directories.insert(path));
    }
    directories.insert(ORPHANS_DIRECTORY.into());

    for entry in catalog.entries(store) {
        let entry = entry.unwrap();
        for path in tree.paths(&entry) {
            let (directory, name) = paths::split(&path);
            let is_root = path.is_empty() && entry.is_directory();
            assert!(is_root || !matches!(name, b"" | b"." | b".."));
            assert!(directories.contains(directory) && !path.contains(&0) && !path.starts_with(b"/"));
            assert!(!matches!(&path[..], b".lustre" | b".coordinatool" | b".coordinatool-policy"));
        }
    }
}

/// Returns a gzip file with uncompressed blocks (RFC 1952, and section 3.2.4 of RFC 1951).
fn gzip(text: &[u8]) -> Vec<u8> {
    const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
    const EMPTY_LAST_BLOCK: [u8; 5] = [1, 0, 0, 0xff, 0xff];

    let mut file = HEADER.to_vec();
    for block in text.chunks(u16::MAX.into()) {
        let length = block.len() as u16;
        file.push(0);
        file.extend(length.to_le_bytes());
        file.extend((!length).to_le_bytes());
        file.extend(block);
    }

    file.extend(EMPTY_LAST_BLOCK);
    file.extend(crc32fast::hash(text).to_le_bytes());
    file.extend((text.len() as u32).to_le_bytes());
    file
}
