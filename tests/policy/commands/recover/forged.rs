//! A recovery from a catalog that no file system could have produced.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;

use coordinatool_archive::posix::{Options, Posix};
use coordinatool_archive::{Adopt, Destination, FileSystemId};
use coordinatool_policy::archives::DestinationCatalogs;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::catalog::{
    CatalogEntry, CatalogId, LayerWriter, Manifest, SourceId, SpecialFile,
};
use coordinatool_policy_core::file::{Attributes, FileType, Link, ORIGIN};
use rustix::fs::getxattr;

use super::{Site, attributes_below, start_testbed};

fn entry(number: u32, parent: u32, name: &str, file_type: FileType) -> CatalogEntry {
    let link = Link { parent: Fid::new(9, parent, 0), name: name.into() };
    CatalogEntry {
        fid: Fid::new(9, number, 0),
        names: if name.is_empty() { Vec::new() } else { vec![link] },
        attributes: Attributes { file_type, permissions: 0o755, links: 1, ..Attributes::default() },
        ..CatalogEntry::default()
    }
}

fn write_catalog(destination: &Posix, entries: Vec<CatalogEntry>) {
    destination.probe(Adopt::EvenIfEmpty).unwrap();
    destination.set_owner(FileSystemId(7)).unwrap();

    let store = DestinationCatalogs(destination);
    let id = CatalogId { source: SourceId::new(7, ""), series: 1, ..CatalogId::default() };
    let mut writer = LayerWriter::new(id, 0);
    for entry in entries {
        writer.add(entry.into(), &store).unwrap();
    }
    let layers = vec![writer.finish(&store).unwrap()];
    Manifest { version: 1, id, layers, ..Manifest::default() }.write(&store).unwrap();
}

#[test]
fn a_forged_catalog_reaches_nothing_outside_the_target_and_grants_no_privilege() {
    let Some(bed) = start_testbed("recover-forged") else { return };
    let [root, outside] = ["forged", "outside"].map(|name| bed.directory().join(name));
    fs::create_dir(&root).unwrap();
    fs::create_dir(&outside).unwrap();

    let link_outside = |number, name| {
        let mut link = entry(number, 1, name, FileType::Symlink);
        link.attributes.link_target = outside.as_os_str().as_bytes().to_vec();
        link
    };
    let mut setuid = entry(7, 1, "setuid", FileType::File);
    setuid.attributes.permissions = 0o6755;
    for name in ["security.capability", ORIGIN, FileSystemId::XATTR] {
        setuid.attributes.saved_xattrs.values.push((name.to_owned(), b"forged".to_vec()));
    }
    let special = Some(SpecialFile::CharacterDevice { major: 1, minor: 3 });
    let entries = vec![
        entry(1, 0, "", FileType::Directory),
        // A link has the name of a directory, and another one is the parent of a file.
        link_outside(2, "both"),
        entry(3, 1, "both", FileType::Directory),
        entry(4, 3, "file", FileType::File),
        link_outside(5, "link"),
        entry(6, 5, "file", FileType::File),
        setuid,
        CatalogEntry { special, ..entry(8, 1, "device", FileType::Special) },
        entry(9, 1, ".coordinatool-policy", FileType::Directory),
        entry(10, 9, "planted", FileType::File),
    ];
    write_catalog(&Posix::new(&root, Options::default()), entries);

    let archive = root.display().to_string();
    let site = Site::successor(&bed, &[&archive]);
    let (_, listed) = site.recover(&format!("--from {archive} ."), 1);
    assert!(attributes_below(&outside).is_empty());
    assert!(site.path("both/file").is_file() && !site.path(".coordinatool-policy/planted").exists());
    assert!(listed["device"]["reason"] == "device" && !site.path("device").exists());
    assert_eq!(site.path("setuid").metadata().unwrap().mode() & 0o7777, 0o755);
    for name in ["security.capability", ORIGIN, FileSystemId::XATTR] {
        assert!(getxattr(site.path("setuid"), name, &mut [0; 64]).is_err(), "{name}");
    }
    site.run(&format!("recover --from {archive} .coordinatool-policy/inside"), 2);
}
