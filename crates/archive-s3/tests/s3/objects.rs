//! The objects that each operation leaves in the bucket.
//!
//! `servers` runs these tests.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;

use coordinatool_archive::{Attributes, Checksum, CopyState, Emptied, Error, RebindMode};

use super::*;

pub fn an_object_holds_the_unchanged_bytes_and_survives_a_rebind(site: &Site) {
    let new = Fid { oid: 0x10, ..FID };
    for size in [0, 1, 100_000, 3 << 20, TWO_PARTS] {
        let data = content(size);
        site.store(FID, &data).unwrap();
        assert!(site.server.get(&site.copies()[0]).unwrap() == data, "{size}");
        let metadata = site.server.metadata(&site.copies()[0]);

        site.store(new, b"").unwrap();
        site.archive.rebind_deleted_file(FID, new, &Expected::default(), &control()).unwrap();
        site.empty_trash();
        assert!(matches!(site.restore(FID), Err(Error::Missing(_))));
        assert!(site.restore(new).unwrap() == data, "{size}");
        assert_eq!(site.server.metadata(&site.copies()[0]), metadata);

        assert_eq!((site.archive.remove(new), site.archive.remove(new)), (Ok(true), Ok(false)));
        site.empty_trash();
        site.assert_empty();
    }
}

pub fn replaced_and_removed_copies_stay_until_no_file_needs_them(site: &Site) {
    let files = ModelFileSystem::new(FileSystemId(1));
    let destination =
        coordinatool_archive_s3::open(&site.server.url_through(site.proxy.address(), ""), "fs").unwrap();
    let archive = Archive::new(Box::new(destination), None, files.clone());
    let store = |content: &[u8], reference| {
        let (file, metadata) = source(content);
        Some(archive.store(FID, &file, &Metadata { reference, ..metadata }, &|| Ok(()), &control()).unwrap())
    };

    // The first copy belongs to an earlier file with the same FID.
    store(b"old", None);
    let reference = store(b"two", store(b"one", None));
    let expected =
        Expected { mtime: reference.map(|version| version.mtime), reference, ..Expected::default() };
    files.put(FID, CopyState::Current, expected);
    let empty_trash = || archive.empty_trash(0, std::time::Duration::ZERO);
    assert_eq!(empty_trash(), (Emptied { deleted: 1, reinstated: 0 }, Ok(())));

    assert_eq!(archive.remove(FID), Ok(true));
    assert_eq!(site.destination().stat(FID), Ok(None));
    assert_eq!(site.restore_expecting(FID, &expected).unwrap(), b"two");
    assert_eq!(empty_trash(), (Emptied { deleted: 0, reinstated: 1 }, Ok(())));
    assert_eq!(site.restore(FID).unwrap(), b"two");
    assert_eq!(site.server.get(&site.copies()[0]).unwrap(), b"old");

    let foreign =
        coordinatool_archive_s3::open(&site.server.url_through(site.proxy.address(), ""), "fs").unwrap();
    let foreign = Archive::new(Box::new(foreign), None, ModelFileSystem::new(FileSystemId(2)));
    assert!(matches!(foreign.remove(FID), Err(Error::Unavailable(_))));
}

pub fn the_copy_of_an_earlier_file_survives_a_remove_and_can_be_rebound(site: &Site) {
    let files = ModelFileSystem::new(FileSystemId(1));
    let archive = Archive::new(
        Box::new(coordinatool_archive_s3::open(&site.url(""), "fs").unwrap()),
        None,
        files.clone(),
    );
    let [other, third] = [2, 3].map(|oid| Fid { oid, ..FID });
    let rebind = |old, new| archive.plan_rebind(old, new, RebindMode::Command, &control())?.run(&control());
    for (fid, content) in [(FID, "one"), (other, "two"), (third, "three")] {
        site.store(fid, content.as_bytes()).unwrap();
    }

    // A new file system gives the FIDs to placeholders.
    for fid in [FID, other, third] {
        let version = site.store(fid, b"").unwrap();
        let expected =
            Expected { mtime: Some(version.mtime), reference: Some(version), ..Expected::default() };
        files.put(fid, CopyState::Current, expected);
    }
    rebind(FID, other).unwrap();
    rebind(FID, FID).unwrap();

    files.delete(third);
    assert_eq!([(); 2].map(|()| archive.remove(third)), [Ok(true), Ok(false)]);
    archive.empty_trash(0, std::time::Duration::ZERO).1.unwrap();

    assert_eq!([FID, other].map(|fid| site.restore(fid).unwrap()), [b"one"; 2]);
    assert_eq!(site.destination().list(None, 9).unwrap(), [FID, other]);
    for (fid, content) in [(other, "two"), (third, "three")] {
        let displaced = site.destination().other_copies(fid).unwrap();
        assert_eq!(
            site.destination().read(&displaced[0], None, &control()),
            Ok(Checksum::of(content.as_bytes()))
        );
    }
}

pub fn a_rebind_never_uses_the_key_of_a_copy_in_the_trash(site: &Site) {
    let other = Fid { oid: 2, ..FID };
    site.store(FID, b"one").unwrap();
    site.archive.rebind_deleted_file(FID, other, &Expected::default(), &control()).unwrap();
    let trashed = site.destination().trashed(FID).unwrap();

    // A mover has decided to delete the copy, and is delayed until after a rebind in the other direction.
    site.archive.rebind_deleted_file(other, FID, &Expected::default(), &control()).unwrap();
    site.destination().delete(&trashed[0]).unwrap();
    assert_eq!(site.restore(FID).unwrap(), b"one");
}

pub fn a_listing_names_each_file_once_and_omits_the_trash(site: &Site) {
    let fids = [1, 2, 3, 4].map(|oid| Fid { oid, ..FID });
    for fid in [FID].into_iter().chain(fids) {
        site.store(fid, b"").unwrap();
    }
    site.archive.remove(fids[1]).unwrap();

    assert_eq!(site.destination().list(None, 2).unwrap(), [FID, fids[2]]);
    assert_eq!(site.destination().list(Some(FID), 9).unwrap(), fids[2..]);
    assert_eq!(site.destination().list(Some(fids[3]), 9).unwrap(), []);
}

pub fn format_1_is_read_and_written(site: &Site) {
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
    let metadata = Metadata { attributes, path, layout, was_archived: true, ..Metadata::default() };
    site.archive.store(FID, &source(b"123456789").0, &metadata, &|| Ok(()), &control()).unwrap();
    let keys = site.copies();
    assert_eq!(site.server.metadata(&keys[1]), site.server.metadata(&keys[0]));

    site.server.put("fs/coordinatool-archive", b"coordinatool S3 archive, format 2", &[]);
    assert!(matches!(site.archive.probe(Adopt::EvenIfEmpty), Err(Error::Unavailable(_))));
}

pub fn long_paths_wide_layouts_and_holes_are_kept(site: &Site) {
    let (file, mut metadata) = source(&[vec![0; 1 << 20], vec![1]].concat());
    metadata.path = Some("\u{e4}/".repeat(1300).into());
    metadata.layout = Some(content(48_032));
    site.archive.store(FID, &file, &metadata, &|| Ok(()), &control()).unwrap();
    let new = Fid { oid: 2, ..FID };
    site.archive.rebind_deleted_file(FID, new, &Expected::default(), &control()).unwrap();
    site.empty_trash();
    assert_eq!(site.server.get(&format!("{}.path", site.copies()[0])).unwrap().len(), 3900);

    let located = site.archive.find_restore_sources(new, &Expected::default()).unwrap();
    assert!(located.layout().unwrap() == metadata.layout);
    let target = tempfile::tempfile().unwrap();
    located.restore(&target, &control()).unwrap();
    assert!(target.metadata().unwrap().blocks() * 512 < 1 << 18);
    site.archive.remove(new).unwrap();
    site.empty_trash();
    site.assert_empty();
}

pub fn damage_is_detected_even_without_metadata(site: &Site) {
    site.store(FID, b"older").unwrap();
    site.store(FID, b"right").unwrap();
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

pub fn a_small_file_needs_one_request_in_each_direction(site: &Site) {
    let requests = || site.proxy.take_requests().len();
    requests();

    let version = site.store(FID, &content(16 << 10)).unwrap();
    assert_eq!(requests(), 1);
    let expected = Expected { mtime: Some(version.mtime), reference: Some(version), ..Expected::default() };
    site.restore_expecting(FID, &expected).unwrap();
    assert_eq!(requests(), 1);
}

pub fn a_trash_pass_in_which_nothing_expires_needs_no_request_per_copy(site: &Site) {
    let requests_of_pass = || {
        site.proxy.take_requests();
        site.archive.empty_trash(0, std::time::Duration::from_secs(3600)).1.unwrap();
        site.proxy.take_requests().len()
    };
    let with_empty_trash = requests_of_pass();

    for fid in (1..=5).map(|oid| Fid { oid, ..FID }) {
        site.store(fid, b"removed").unwrap();
        site.archive.remove(fid).unwrap();
    }
    assert!(requests_of_pass() <= with_empty_trash);
}
