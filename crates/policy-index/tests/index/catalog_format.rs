//! The stored catalog of `tests/data/formats`.

use std::fs;
use std::path::Path;

use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::catalog::{
    self, Catalog, CatalogEntry, DirectoryLayout, MemoryStore, SpecialFile, Tree,
};
use coordinatool_policy_core::file::{ArchiveId, Attributes, CopyReference, FileType, Hsm, SavedXattrs};
use coordinatool_policy_core::layout::{Layout, Mirror, MirrorId};
use coordinatool_policy_core::ports::CatalogStore;

pub(crate) fn load(store: &MemoryStore, directory: &Path, prefix: &str) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = format!("{prefix}{}", path.file_name().unwrap().to_str().unwrap());
        if path.is_dir() {
            load(store, &path, &format!("{name}/"));
        } else {
            store.put(&name, &fs::read(path).unwrap()).unwrap();
        }
    }
}

fn archived_file() -> Attributes {
    let pools = vec!["fast".to_owned()];
    let mirror = Mirror { id: MirrorId(1), stale: true, nosync: true, pools, osts: vec![OstIndex(3)] };
    let xattrs = vec![("user.text".to_owned(), b"yes".to_vec()), ("user.binary".to_owned(), vec![0, 0xff])];
    let mtime = Timestamp(1_700_000_000);
    let reference =
        CopyReference { generation: 0x1797_9cfe_362a_c001, size: 9, checksum: 0xae8b_1486_0a79_9888, mtime };
    Attributes {
        file_type: FileType::File,
        permissions: 0o640,
        uid: 1000,
        gid: 100,
        project: Some(7),
        links: 2,
        size: 9,
        atime: Timestamp(1_700_000_001),
        mtime,
        ctime: Timestamp(1_700_000_002),
        restored: None,
        allocation: Default::default(),
        hsm: Hsm { flags: 9, archive: ArchiveId(1) },
        layout: Some(Layout { mirrors: vec![mirror] }),
        link_target: Vec::new(),
        saved_xattrs: SavedXattrs { values: xattrs, is_incomplete: true },
        reference: Some(reference),
    }
}

#[test]
fn a_catalog_of_format_1_opens_whole() {
    let store = MemoryStore::default();
    load(&store, &Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/formats/catalog-1"), "");
    let [_full, incremental] = catalog::list(&store).unwrap()[..] else { panic!("expected two catalogs") };
    let catalog = Catalog::open(&store, incremental).unwrap();
    assert_eq!(catalog.manifest().fsname, "lustre");
    assert_eq!(catalog.manifest().current_until, Timestamp(1_700_000_695));

    let tree = Tree::read(&catalog, &store).unwrap();
    let entries: Vec<CatalogEntry> = catalog.entries(&store).map(Result::unwrap).collect();
    let paths: Vec<_> = entries.iter().flat_map(|entry| tree.paths(entry)).collect();
    let expected: [&[u8]; 6] = [b"", b"renamed", b"renamed/data", b"\xff", b"symlink", b"null"];
    assert_eq!(paths, expected);

    let layout = DirectoryLayout {
        mdt: 1,
        passes_on_project: true,
        default_file_layout: vec![0xd0, 0x0b, 0xd1, 0x0b],
        default_striping: vec![0xd0, 0x0c, 0xd3, 0x0c],
        striping: vec![0xd0, 0x0c, 0xd2, 0x0c],
    };
    assert_eq!(entries[1].directory, Some(layout));
    assert_eq!(entries[2].attributes, archived_file());
    assert_eq!(entries[3].attributes.link_target, b"renamed/data");
    assert_eq!(entries[4].special, Some(SpecialFile::CharacterDevice { major: 1, minor: 3 }));
    assert!(entries[0].is_partial);
}
