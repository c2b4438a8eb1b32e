use std::os::unix::fs::MetadataExt;
use std::process::Command;

use super::*;

#[test]
fn copies_have_the_names_and_attributes_of_lhsmtool_posix() {
    for (format, directory) in [(Format::V1, "0002/0001/0401/0000/0002/0000"), (Format::V2, "0403")] {
        let site = Site::with(1, format, true);
        site.store(b"one");
        let relative = Path::new(directory).join("0x200000401:0x10002:0x0");
        let copy = site.root(0).join(&relative);
        assert_eq!(fs::read(&copy).unwrap(), b"one");
        assert_eq!(fs::read(copy.with_extension("lov")).unwrap(), b"layout");
        assert_eq!(
            site.root(0).join("shadow/dir/file").read_link().unwrap(),
            Path::new("../..").join(relative)
        );
        let stat = copy.metadata().unwrap();
        assert_eq!((stat.mode() & 0o7777, stat.mtime()), (0o640, MTIME));
        assert_eq!(rustix::fs::getxattr(&copy, "user.a", &mut [0; 8]), Ok(1));
        assert_eq!(
            site.archive.find_restore_sources(FID, &sized(3)).unwrap().layout(),
            Ok(Some(b"layout".to_vec()))
        );
        assert_eq!([site.archive.remove(FID), site.archive.remove(FID)], [Ok(true), Ok(false)]);
        assert_eq!(copy.parent().unwrap().read_dir().unwrap().count(), 0);
    }
}

#[test]
fn files_of_any_size_come_back() {
    let site = Site::new(1);
    let pattern = [b"0123456".repeat(20_000), vec![0; 140_000]].concat().repeat(35);
    for size in [0, 1, 4096, 280_000, 1 << 20, (2 << 20) + 1, (8 << 20) + 12_345] {
        site.store(&pattern[..size]);
        assert!(site.restore(sized(size)).unwrap() == pattern[..size], "{size}");
        let version = site.roots[0].stat(FID).unwrap().unwrap().version.unwrap();
        assert_eq!(version.checksum, Checksum::of(&pattern[..size]));
    }
    assert_eq!(site.delete_leftovers(), 0);
}

#[test]
fn holes_are_neither_read_nor_written() {
    let site = Site::new(1);
    let file = file_with(b"start");
    file.write_all_at(b"middle", (50 << 30) - 3).and_then(|()| file.set_len(100 << 30)).unwrap();
    let control = Control::default();
    site.archive.store(FID, &file, &metadata(&file), &|| Ok(()), &control).unwrap();
    let target = file_with(b"");
    site.archive.find_restore_sources(FID, &sized(100 << 30)).unwrap().restore(&target, &control).unwrap();
    assert!(control.transferred_bytes() < 16 << 20);
    for file in [target, File::open(site.copy(0)).unwrap()] {
        let mut middle = [0; 6];
        file.read_exact_at(&mut middle, (50 << 30) - 3).unwrap();
        let stat = file.metadata().unwrap();
        assert_eq!((&middle, stat.len()), (b"middle", 100 << 30));
        assert!(stat.blocks() < 2048);
    }
}

#[test]
fn damage_is_told_from_a_rewrite_by_another_tool() {
    fn move_and_rot(path: &Path) {
        let moved = path.with_extension("moved");
        assert!(Command::new("cp").arg("-a").args([path, &moved]).status().unwrap().success());
        fs::write(&moved, b"two").unwrap();
        File::open(&moved).unwrap().set_modified(path.metadata().unwrap().modified().unwrap()).unwrap();
        fs::rename(moved, path).unwrap();
    }
    type Change = fn(&Path);
    let cases: [(&str, Change, i64, bool); 9] = [
        ("flipped", |path| fs::write(path, b"two").unwrap(), MTIME, false),
        ("flipped, file touched", |path| fs::write(path, b"two").unwrap(), MTIME + 5, false),
        ("cut", |path| fs::write(path, b"on").unwrap(), MTIME, false),
        ("extended", |path| fs::write(path, b"one\0").unwrap(), MTIME, false),
        ("moved, then bit rot", move_and_rot, MTIME, false),
        ("replaced and cut", |path| replace(path, b"tw", MTIME), MTIME, false),
        ("replaced within the second", |path| replace(path, b"two", MTIME), MTIME, true),
        ("inode reused", |path| (0..2).for_each(|_| replace(path, b"two", MTIME)), MTIME, true),
        ("rewritten in place", |path| write_in_place(path, b"two", MTIME + 5), MTIME + 5, true),
    ];
    for xattrs in [true, false] {
        for (name, change, mtime, is_good) in cases {
            let site = Site::with(1, Format::V2, xattrs);
            site.store(b"one");
            change(&site.copy(0));
            match site.restore(Expected { mtime: Some(mtime), ..sized(3) }) {
                Ok(data) if is_good => assert_eq!(data, b"two"),
                Err(Error::Damaged(_)) if !is_good => {}
                result => panic!("{name}, xattrs {xattrs}: {result:?}"),
            }
        }
    }
}

#[test]
fn a_file_that_changes_during_its_archive_keeps_its_copy() {
    for xattrs in [true, false] {
        let site = Site::with(1, Format::V2, xattrs);
        site.store(b"one");
        let first = site.archive.stat(FID);
        assert_eq!(site.store_if(b"torn", &|| Err(Error::Changed)).err(), Some(Error::Changed));
        assert_eq!(site.archive.stat(FID), first);
        assert_eq!(site.delete_leftovers(), 0);
    }
}

#[test]
fn the_staged_files_of_a_crashed_mover_are_deleted_when_they_are_old() {
    let site = Site::new(1);
    site.store(b"one");
    fs::write(site.root(0).join(MARKER).join("2/0x200000401:0x10002:0x0_0000000000000001.new"), "t").unwrap();
    assert_eq!(site.roots[0].clean(Duration::from_secs(3600)), Ok(0));
    assert_eq!(site.delete_leftovers(), 1);
    assert_eq!(site.restore(sized(3)).unwrap(), b"one");
}

#[test]
fn a_stalled_mover_cannot_undo_its_successors_archive() {
    let site = Site::new(1);
    assert!(site.store_if(b"old", &|| site.store_if(b"one", &|| Ok(())).map(drop)).is_err());
    assert_eq!(site.restore(sized(3)).unwrap(), b"one");
    assert_eq!(site.delete_leftovers(), 0);
}

#[test]
fn an_unmounted_archive_is_unavailable_and_stays_empty() {
    let site = Site::new(1);
    assert!(matches!(site.restore(sized(3)), Err(Error::Missing(_))));
    site.unmount(0);
    for error in [
        site.restore(sized(3)).err(),
        site.store_if(b"one", &|| Ok(())).err(),
        site.archive.remove(FID).err(),
        site.roots[0].list(None, 1).err(),
        site.archive.probe(Adopt::IfItHoldsCopies).err(),
    ] {
        assert!(matches!(error, Some(Error::Unavailable(_))), "{error:?}");
    }
    assert_eq!(site.root(0).read_dir().unwrap().count(), 0);

    replace(&site.copy(0), b"one", MTIME);
    site.files.put(FID, CopyState::Current, sized(3));
    for (adopt, is_marked) in [(Adopt::Never, false), (Adopt::IfItHoldsCopies, true)] {
        site.archive.probe(adopt).unwrap();
        assert_eq!(site.root(0).join(MARKER).exists(), is_marked);
    }
}

#[test]
fn mixed_formats_are_listed_and_upgraded() {
    let site = Site::with(1, Format::V2, true);
    let fids: Vec<_> = (1..=9).map(|n| Fid::new(FID.seq, n * 0x100, 0)).collect();
    let formats: [&[Format]; 3] = [&[Format::V1], &[Format::V2], &[Format::V1, Format::V2]];
    for (fid, formats) in fids.iter().zip(formats.into_iter().cycle()) {
        for format in formats {
            replace(&site.root(0).join(format.path(*fid)), b"one", MTIME);
        }
    }
    let mut listed = Vec::new();
    for _ in 0..=fids.len() {
        listed.extend(site.roots[0].list(listed.last().copied(), 1).unwrap());
    }
    listed.sort();
    assert_eq!(listed, fids);
    assert_eq!(site.roots[0].upgrade(), Ok(3));
    assert!(fids.iter().all(|fid| site.roots[0].path(*fid).exists()));
}

#[test]
fn a_new_copy_replaces_one_in_the_other_format() {
    let site = Site::new(1);
    let old = site.root(0).join(Format::V2.path(FID));
    replace(&old, b"one", MTIME);
    assert_eq!(site.restore(sized(3)).unwrap(), b"one");
    site.store(b"two");
    assert_eq!(site.restore(sized(3)).unwrap(), b"two");
    assert!(!old.exists());
    assert_eq!(site.trash(), ["one"]);
}

#[test]
fn rebind_and_import_keep_the_checksum_and_the_layout() {
    for xattrs in [true, false] {
        let site = Site::with(1, Format::V2, xattrs);
        let other = Fid::new(FID.seq, 7, 0);
        site.store(b"one");
        let before = site.archive.stat(FID);
        site.archive.rebind_deleted_file(FID, other, &Expected::default(), &Control::default()).unwrap();
        assert!(matches!(
            site.archive.rebind_deleted_file(FID, other, &Expected::default(), &Control::default()),
            Err(Error::Missing(_))
        ));
        site.roots[0].import(&site.roots[0].path(other), FID).unwrap();
        assert_eq!(site.archive.stat(FID), before);
        assert!(site.copy(0).with_extension("lov").exists());
    }
}

#[test]
fn records_of_format_1_are_read() {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/formats/copy-records-1");
    let sample = |name| fs::read(samples.join(name)).unwrap();
    let stamp = Stamp::decode(FID, &sample("stamp")).unwrap().unwrap();
    assert_eq!(Stamp::decode(Fid::default(), &sample("stamp")), Ok(None));
    let version = Version { generation: stamp.generation, size: 9, checksum: stamp.checksum, mtime: MTIME };
    let site = Site::new(1);
    let copy = site.copy(0);
    let stored = || site.roots[0].stat(FID).map(|copy| copy.unwrap().version);

    replace(&copy, b"123456789", MTIME);
    fs::write(copy.with_extension("sum"), sample("sum")).unwrap();
    File::open(&copy)
        .unwrap()
        .set_modified(SystemTime::UNIX_EPOCH + Duration::new(MTIME as u64, 5000))
        .unwrap();
    assert_eq!(stored(), Ok(Some(version)));

    let with_xattr = |value: &[u8]| {
        rustix::fs::setxattr(&copy, "user.ctool", value, rustix::fs::XattrFlags::empty()).unwrap();
        stored()
    };
    assert!(matches!(with_xattr(b"2 future"), Err(Error::Other { .. })));
    assert!(matches!(with_xattr(b"1 9"), Err(Error::Damaged(_))));
    assert_eq!(with_xattr(&sample("xattr")), Ok(Some(version)));
    assert_eq!(site.restore(sized(9)).unwrap(), b"123456789");

    rustix::fs::setxattr(&copy, "user.ctool.data", &sample("data-version"), rustix::fs::XattrFlags::empty())
        .unwrap();
    let data_version = site.roots[0].stat(FID).unwrap().unwrap().data_version;
    assert_eq!(data_version, Some(DataVersion(0xa1b2_c3d4_e5f6_0718)));
}

#[test]
fn a_root_serves_one_file_system() {
    let site = Site::new(1);
    site.store(b"one");
    let [home, scratch] = ["home", "scratch"].map(|name| site.roots[0].clone().for_file_system(name));
    scratch.probe(Adopt::Never).unwrap();
    home.probe(Adopt::IfItHoldsCopies).unwrap();
    for error in [scratch.stat(FID).err(), scratch.remove(FID).err(), scratch.probe(Adopt::EvenIfEmpty).err()]
    {
        assert!(matches!(error, Some(Error::Unavailable(_))), "{error:?}");
    }
    assert!(home.stat(FID).unwrap().is_some());
}

#[test]
fn the_error_for_the_root_of_another_file_system_names_the_owner() {
    let site = Site::new(1);
    let [home, scratch] = ["home", "scratch"].map(|name| site.roots[0].clone().for_file_system(name));
    home.probe(Adopt::IfItHoldsCopies).unwrap();

    for error in [scratch.stat(FID).err(), scratch.remove(FID).err(), scratch.probe(Adopt::EvenIfEmpty).err()]
    {
        assert!(error.unwrap().to_string().contains("belongs to the file system home"));
    }
}

#[test]
fn only_a_new_archive_gets_format_v2_and_all_movers_follow_the_marker() {
    let open = |root: &Path, format, adopt| {
        let posix = Posix::new(root, Options { format, ..Options::default() });
        posix.probe(adopt).unwrap();
        posix
    };
    for (has_copies, configured, expected) in
        [(false, None, Format::V2), (false, Some(Format::V1), Format::V1), (true, None, Format::V1)]
    {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        if has_copies {
            replace(&root.join(Format::V1.path(FID)), b"one", MTIME);
        }
        assert_eq!(open(root, configured, Adopt::EvenIfEmpty).path(FID), root.join(expected.path(FID)));
        assert_eq!(open(root, None, Adopt::Never).path(FID), root.join(expected.path(FID)));

        for format in [Format::V1, Format::V2] {
            open(root, Some(format), Adopt::Never).upgrade().unwrap();
            assert_eq!(open(root, None, Adopt::Never).path(FID), root.join(format.path(FID)));
        }
    }
}

#[test]
fn the_owner_of_a_copy_may_always_read_it() {
    let site = Site::new(1);
    let file = file_with(b"one");
    let mut metadata = metadata(&file);
    metadata.attributes.mode = 0o020;
    site.archive.store(FID, &file, &metadata, &|| Ok(()), &Control::default()).unwrap();
    assert_eq!(site.copy(0).metadata().unwrap().mode() & 0o7777, 0o420);
}
