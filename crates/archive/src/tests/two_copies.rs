use super::*;

fn good_copies(site: &Site) -> usize {
    let findings = site.archive.verify(FID, &Expected::default(), Depth::Checksum, &Control::default());
    findings.iter().filter(|finding| finding.result.is_ok()).count()
}

#[test]
fn a_restore_uses_the_good_copy_and_repairs_the_other() {
    let site = Site::new(2);
    // Zeros are not written, so they reveal data that a failed attempt has left in the target.
    site.store(&[0; 3]);
    for (index, damage) in [(0, Some("bad")), (0, Some("")), (0, None), (1, Some("")), (1, None)] {
        let path = site.copy(index);
        damage.map_or_else(|| fs::remove_file(&path), |data| fs::write(&path, data)).unwrap();
        assert_eq!(good_copies(&site), 1);
        assert_eq!(site.restore(sized(3)).unwrap(), [0; 3]);
        assert_eq!(good_copies(&site), 2);
    }
}

#[test]
fn an_unavailable_destination_stops_archives_but_is_no_data_loss() {
    let site = Site::new(2);
    site.store(b"one");
    site.unmount(1);
    assert!(matches!(site.store_if(b"two", &|| Ok(())), Err(Error::Unavailable(_))));
    assert!(matches!(site.archive.remove(FID), Err(Error::Unavailable(_))));
    assert_eq!(site.restore(sized(3)).unwrap(), b"one");
    fs::write(site.copy(0), b"bad").unwrap();
    assert!(matches!(site.restore(sized(3)), Err(Error::Unavailable(_))));
}

#[test]
fn after_a_failure_of_the_second_destination_both_still_hold_the_referenced_version() {
    let site = Site::new(2);
    let expected = site.archive_file(b"one");
    let before = site.archive.stat(FID);
    let unchanged = || if site.archive.stat(FID) == before { Ok(()) } else { Err(Error::Changed) };
    assert_eq!(site.store_if(b"two", &unchanged).err(), Some(Error::Changed));

    let findings = site.archive.verify(FID, &expected, Depth::Checksum, &Control::default());
    assert!(findings.iter().all(|finding| finding.result.is_ok()), "{findings:?}");
    assert_eq!(site.restore(expected).unwrap(), b"one");
}

#[test]
fn an_outdated_copy_is_never_restored() {
    for outdated in [0, 1] {
        let site = Site::new(2);
        let backup = site.directory.path().join("backup");
        site.store(b"one");
        fs::hard_link(site.copy(outdated), &backup).unwrap();
        let Version { generation, checksum, .. } = site.store(b"two");
        let stamp = Some(Stamp { generation, checksum });
        let revert = || {
            fs::remove_file(site.copy(outdated)).unwrap();
            fs::hard_link(&backup, site.copy(outdated)).unwrap();
        };
        revert();
        assert_eq!(site.restore(sized(3)).unwrap(), b"two");
        revert();
        fs::write(site.copy(1 - outdated), b"bad").unwrap();
        assert!(site.restore(sized(3)).unwrap_err().is_missing_or_damaged());
        fs::remove_file(site.copy(1 - outdated)).unwrap();
        assert!(site.restore(Expected { stamp, ..sized(3) }).unwrap_err().is_missing_or_damaged());
    }
}

#[test]
fn the_mtime_decides_between_our_copy_and_another_tools() {
    // Our copy holds "one" from MTIME. The columns: the other tool's data, its mtime, the file's mtime, the
    // result.
    let cases = [
        ("two", MTIME + 1, MTIME + 1, Some("two")),
        ("tw", MTIME + 1, MTIME + 1, None),
        ("old", MTIME - 1, MTIME, Some("one")),
        ("one", MTIME, MTIME + 2, Some("one")),
        ("on", MTIME, MTIME, Some("one")),
        ("two", MTIME, MTIME, None),
        ("two", MTIME + 1, MTIME + 2, None),
        ("tw", MTIME + 1, MTIME + 2, None),
    ];
    for index in [0, 1] {
        for case @ (data, their_mtime, mtime, want) in cases {
            for has_reference in [false, true] {
                let site = Site::with(2, Format::V2, true);
                let version = site.store(b"one");
                replace(&site.copy(index), data.as_bytes(), their_mtime);

                let reference = has_reference.then_some(version);
                let restored = site.restore(Expected { mtime: Some(mtime), reference, ..sized(3) });
                assert_eq!(
                    restored.ok().as_deref(),
                    want.map(str::as_bytes),
                    "{index} {case:?} {reference:?}"
                );
            }
        }
    }
}

#[test]
fn without_the_first_destination_the_second_copy_needs_the_files_mtime() {
    let site = Site::new(2);
    site.store(b"one");
    site.unmount(0);
    assert_eq!(site.restore(sized(3)).unwrap(), b"one");
    assert!(matches!(
        site.restore(Expected { mtime: Some(MTIME + 1), ..sized(3) }),
        Err(Error::Unavailable(_))
    ));
}

#[test]
fn the_reference_decides_if_both_copies_have_lost_their_records_and_times() {
    let site = Site::new(2);
    let expected = site.archive_file(b"one");
    replace(&site.copy(0), b"one", MTIME + 1);
    replace(&site.copy(1), b"one", MTIME + 2);
    assert_eq!(site.restore(expected).unwrap(), b"one");
}

#[test]
fn a_repaired_copy_has_the_mtime_of_its_version() {
    let site = Site::new(2);
    let reference = Some(Version { mtime: MTIME - 1, ..site.store(b"one") });
    fs::remove_file(site.copy(1)).unwrap();
    site.restore(Expected { reference, ..sized(3) }).unwrap();
    assert_eq!(site.roots[1].stat(FID).unwrap().unwrap().attributes.mtime, MTIME - 1);
}
