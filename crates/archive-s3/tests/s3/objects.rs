//! The objects that each operation leaves in the bucket.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;

use coordinatool_archive::{Attributes, Error};

use super::*;

#[test]
fn an_object_holds_the_unchanged_bytes_and_survives_a_rebind() {
    let Some(site) = Site::start() else { return };
    let new = Fid { oid: 0x10, ..FID };
    for size in [0, 1, 100_000, 3 << 20, TWO_PARTS] {
        let data = content(size);
        site.store(FID, &data).unwrap().confirm().unwrap();
        assert!(site.server.get(&site.copies()[0]).unwrap() == data, "{size}");
        let metadata = site.server.metadata(&site.copies()[0]);

        site.store(new, b"replaced").unwrap().confirm().unwrap();
        site.archive.rebind(FID, new, &control()).unwrap();
        assert!(matches!(site.restore(FID), Err(Error::Missing(_))));
        assert!(site.restore(new).unwrap() == data, "{size}");
        assert_eq!(site.server.metadata(&site.copies()[0]), metadata);

        assert_eq!((site.archive.remove(new), site.archive.remove(new)), (Ok(true), Ok(false)));
        site.assert_empty();
    }
}

#[test]
fn the_previous_copy_stays_until_the_new_one_is_confirmed() {
    let Some(site) = Site::start() else { return };
    site.store(FID, b"one").unwrap().confirm().unwrap();
    site.store(FID, b"two").unwrap().roll_back().unwrap();
    assert_eq!(site.restore(FID).unwrap(), b"one");
    let delayed = site.store(FID, b"three").unwrap();
    let latest = site.store(FID, b"four").unwrap();
    assert_eq!(site.copies().len(), 3);
    delayed.confirm().unwrap();
    assert_eq!(site.restore(FID).unwrap(), b"four");

    let others = [2, 3].map(|oid| Fid { oid, ..FID });
    for fid in others {
        site.store(fid, b"").unwrap().confirm().unwrap();
    }
    assert_eq!(site.destination().list(None, 2).unwrap(), [FID, others[0]]);
    assert_eq!(site.destination().list(Some(FID), 9).unwrap(), others);
    assert_eq!(site.destination().list(Some(others[1]), 9).unwrap(), []);
    latest.confirm().unwrap();
    assert_eq!(site.copies().len(), 3);
}

#[test]
fn format_1_is_read_and_written() {
    let Some(site) = Site::start() else { return };
    let sample = include_str!("../../../../tests/data/formats/s3-objects-1.txt");
    for object in sample.split("\n\n") {
        let lines: Vec<String> = object.lines().map(str::to_owned).collect();
        site.server.put(&lines[0], lines[1].as_bytes(), &lines[2..]);
    }
    site.archive.probe(Adopt::Never).unwrap();
    assert_eq!(site.restore(FID).unwrap(), b"123456789");
    let attributes = Attributes { size: 9, mode: 0o100_640, uid: 7, gid: 8, atime: -1, mtime: 1_700_000_000 };
    let copy = site.destination().stat(FID).unwrap().unwrap();
    let layout = site.destination().layout(&copy).unwrap();
    assert_eq!((copy.attributes, layout.as_deref()), (attributes, Some(&b"lov"[..])));

    let path = Some(OsStr::from_bytes(b"run 7/\xff\n.h5").into());
    let metadata = Metadata { attributes, path, layout, ..Metadata::default() };
    drop(site.archive.store(FID, &source(b"123456789").0, &metadata, &|| Ok(()), &control()).unwrap());
    let keys = site.copies();
    assert_eq!(site.server.metadata(&keys[1]), site.server.metadata(&keys[0]));

    site.server.put("fs/coordinatool-archive", b"coordinatool S3 archive, format 2", &[]);
    assert!(site.archive.probe(Adopt::EvenIfEmpty).unwrap_err().to_string().contains("unknown format"));
}

#[test]
fn long_paths_wide_layouts_and_holes_are_kept() {
    let Some(site) = Site::start() else { return };
    let (file, mut metadata) = source(&[vec![0; 1 << 20], vec![1]].concat());
    metadata.path = Some("\u{e4}/".repeat(1300).into());
    metadata.layout = Some(content(48_032));
    site.archive.store(FID, &file, &metadata, &|| Ok(()), &control()).unwrap().confirm().unwrap();
    let new = Fid { oid: 2, ..FID };
    site.archive.rebind(FID, new, &control()).unwrap();
    assert_eq!(site.server.get(&format!("{}.path", site.copies()[0])).unwrap().len(), 3900);

    let located = site.archive.locate(new, &Expected::default()).unwrap();
    assert!(located.layout().unwrap() == metadata.layout);
    let target = tempfile::tempfile().unwrap();
    located.restore(&target, &control()).unwrap();
    assert!(target.metadata().unwrap().blocks() * 512 < 1 << 18);
    site.archive.remove(new).unwrap();
    site.assert_empty();
}

#[test]
fn damage_is_detected_even_without_metadata() {
    let Some(site) = Site::start() else { return };
    drop(site.store(FID, b"older").unwrap());
    drop(site.store(FID, b"right").unwrap());
    let key = &site.copies()[1];
    for metadata in [site.server.metadata(key), Vec::new()] {
        for damaged in ["wrong", "righ", "right\0", ""] {
            site.server.put(key, damaged.as_bytes(), &metadata);
            assert!(matches!(site.restore(FID), Err(Error::Damaged(_))), "{damaged}");
        }
        site.server.put(key, b"right", &metadata);
        assert_eq!(site.restore(FID).unwrap(), b"right");
    }
}

#[test]
fn a_small_file_needs_two_requests_in_each_direction() {
    let Some(site) = Site::start() else { return };
    let requests = || site.proxy.take_requests().iter().filter(|line| line.contains("0x2")).count();
    site.store(FID, &content(16 << 10)).unwrap().confirm().unwrap();
    assert_eq!(requests(), 2);
    site.restore(FID).unwrap();
    assert_eq!(requests(), 2);
}
