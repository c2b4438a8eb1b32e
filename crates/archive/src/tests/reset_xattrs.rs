//! Files whose reference or origin a tool has deleted or set back.

use super::*;

const NEVER_ARCHIVED_AGAIN: i64 = 0;
const CHANGED_JUST_NOW: i64 = i64::MAX;

/// Archives a version whose data version is `number`, and whose mtime is `MTIME + mtime`.
fn store(site: &Site, data: &[u8], number: u64, mtime: i64) -> Version {
    let file = file_with(data);
    let mut metadata = Metadata { data_version: Some(DataVersion(number)), ..metadata(&file) };
    metadata.attributes.mtime += mtime;
    site.archive.store(FID, &file, &metadata, &|| Ok(()), &Control::default()).unwrap()
}

fn released(reference: Option<Version>, data_version: u64, mtime: i64, ctime: i64) -> Expected {
    let inode = InodeState { ctime, archived_version: Some(DataVersion(data_version)), is_released: true };
    Expected { mtime: Some(MTIME + mtime), reference, inode: Some(inode), ..sized(3) }
}

#[test]
fn the_strongest_evidence_decides_between_the_reference_and_a_later_copy() {
    const RESTORED_SINCE: u64 = 9;
    for destinations in [1, 2] {
        let site = Site::new(destinations);
        let old = Some(store(&site, b"one", 1, 1));
        store(&site, b"two", 2, 2);

        for (reference, data_version, mtime, ctime, wanted) in [
            (old, 2, 1, CHANGED_JUST_NOW, Some("two")),
            (old, RESTORED_SINCE, 2, CHANGED_JUST_NOW, Some("two")),
            (old, RESTORED_SINCE, 1, CHANGED_JUST_NOW, None),
            (old, RESTORED_SINCE, 7, CHANGED_JUST_NOW, None),
            (None, 2, 1, CHANGED_JUST_NOW, Some("two")),
            (None, RESTORED_SINCE, 7, CHANGED_JUST_NOW, Some("two")),
            (None, RESTORED_SINCE, 1, CHANGED_JUST_NOW, None),
            // The MDT was restored from a backup.
            (old, 1, 2, CHANGED_JUST_NOW, Some("one")),
            (None, 1, 2, CHANGED_JUST_NOW, Some("one")),
            (old, RESTORED_SINCE, 7, NEVER_ARCHIVED_AGAIN, Some("one")),
            (old, RESTORED_SINCE, 2, NEVER_ARCHIVED_AGAIN, None),
        ] {
            let expected = released(reference, data_version, mtime, ctime);
            assert_eq!(site.restore(expected).ok().as_deref(), wanted.map(str::as_bytes), "{expected:?}");

            let findings = site.archive.verify(FID, &expected, Depth::Checksum, &Control::default());
            assert!(
                findings.iter().all(|finding| finding.result.is_ok() == wanted.is_some()),
                "{findings:?}"
            );
        }
    }
}

#[test]
fn the_trash_deletes_nothing_on_the_word_of_a_doubtful_reference() {
    for (data_version, remaining) in [(2, &[][..]), (9, &["one", "two"])] {
        let site = Site::new(1);
        let old = store(&site, b"one", 1, 1);
        store(&site, b"two", 2, 2);
        site.archive.remove(FID).unwrap();
        let expected = released(Some(old), data_version, 2, CHANGED_JUST_NOW);
        site.files.put(FID, CopyState::Current, expected);

        site.empty_trash();
        assert_eq!(site.trash(), remaining);
        assert_eq!(site.restore(expected).unwrap(), b"two");
    }
}

#[test]
fn a_new_version_outranks_the_copies_that_an_old_reference_does_not_know() {
    let site = Site::new(1);
    let old = store(&site, b"one", 1, 1);
    let future = SystemTime::now() + Duration::from_secs(3600);
    let ahead = Site { archive: open(&site.roots, &site.files).with_clock(move || future), ..site };
    let later = store(&ahead, b"two", 2, 2);

    let file = file_with(b"new");
    let metadata = Metadata { reference: Some(old), ..metadata(&file) };
    let archive = open(&ahead.roots, &ahead.files);
    assert!(
        archive.store(FID, &file, &metadata, &|| Ok(()), &Control::default()).unwrap().generation
            > later.generation
    );
}

#[test]
fn an_origin_from_a_backup_does_not_hide_the_later_version_of_a_recovered_file() {
    let site = Site::new(1);
    let (file, earlier_fid) = (file_with(b"old"), Fid::new(FID.seq, 7, 0));
    site.archive.store(earlier_fid, &file, &metadata(&file), &|| Ok(()), &Control::default()).unwrap();
    let copy = site.roots[0].stat(earlier_fid).unwrap().unwrap();
    let origin = Some(Origin::of_copy(Some(FileSystemId(1)), &copy));
    store(&site, b"new", 2, 2);

    for (data_version, mtime, wanted) in
        [(0, 0, Some("old")), (2, 0, Some("new")), (9, 2, Some("new")), (9, 0, None)]
    {
        let expected = Expected { origin, ..released(None, data_version, mtime, CHANGED_JUST_NOW) };
        assert_eq!(site.restore(expected).ok().as_deref(), wanted.map(str::as_bytes), "{expected:?}");
    }
}

#[test]
fn a_reset_reference_does_not_select_the_origin_if_the_later_copy_has_no_data_version() {
    let site = Site::new(1);
    let (file, earlier_fid) = (file_with(b"old"), Fid::new(FID.seq, 7, 0));
    site.archive.store(earlier_fid, &file, &metadata(&file), &|| Ok(()), &Control::default()).unwrap();
    let copy = site.roots[0].stat(earlier_fid).unwrap().unwrap();
    let origin = Some(Origin::of_copy(Some(FileSystemId(1)), &copy));
    site.store(b"new");

    let expected = Expected { origin, ..released(copy.version, 9, 0, CHANGED_JUST_NOW) };
    assert!(matches!(site.restore(expected), Err(Error::Other { errno: libc::ENOTUNIQ, .. })));
}

#[test]
fn a_lost_id_is_taken_from_the_archive_only_if_a_reference_names_one_of_its_copies() {
    for (state, has_reference, is_taken) in
        [(CopyState::Current, true, true), (CopyState::Current, false, false), (CopyState::None, true, false)]
    {
        let site = Site::new(1);
        let expected = site.archive_file(b"one");
        site.files.put(FID, state, if has_reference { expected } else { sized(3) });
        site.files.lose_id();

        assert_eq!(open(&site.roots, &site.files).probe(Adopt::IfItHoldsCopies).is_ok(), is_taken);
        let id = if is_taken { StoredId::Known(FileSystemId(1)) } else { StoredId::Missing };
        assert_eq!(site.files.id(), Ok(id));
    }
}

#[test]
fn a_reference_from_a_wrong_clock_neither_hides_nor_destroys_an_older_right_copy() {
    // The columns: the file's data version and mtime, and the result of a restore. No evidence is left for a
    // restore after the data version has changed, but the copy stays.
    for (data_version, mtime, wanted) in [(1, 1, Some("one")), (1, 7, None), (9, 1, Some("two"))] {
        let site = Site::new(1);
        store(&site, b"one", 1, 1);
        let stale = store(&site, b"two", 2, 2);
        let expected = released(Some(stale), data_version, mtime, CHANGED_JUST_NOW);
        site.files.put(FID, CopyState::Current, expected);

        site.empty_trash();
        assert_eq!(site.trash(), ["one"], "{expected:?}");
        assert_eq!(site.restore(expected).ok().as_deref(), wanted.map(str::as_bytes), "{expected:?}");
    }
}

#[test]
fn zeros_that_replace_the_zeros_of_another_tool_are_no_sign_of_a_rebind() {
    let site = Site::new(1);
    store(&site, &[0; 3], 1, 0);
    let first = site.roots[0].stat(FID).unwrap().unwrap();
    rustix::fs::removexattr(&first.location, posix::record::DATA_VERSION_XATTR).unwrap();
    site.archive.remove(FID).unwrap();

    replace(&site.copy(0), &[0; 3], MTIME);
    let reference = store(&site, &[0; 3], 2, 0);
    assert_eq!(site.restore(released(Some(reference), 9, 0, CHANGED_JUST_NOW)).unwrap(), [0; 3]);
}

/// Without xattrs, a crash can move a copy to the trash and leave its record behind.
#[test]
fn a_copy_without_its_record_is_not_taken_for_that_of_another_tool() {
    const RESTORED_SINCE: u64 = 9;
    for (without_record, is_reference_reset, wanted) in [("one", false, Some("two")), ("two", true, None)] {
        let site = Site::with(1, Format::V2, false);
        let old = store(&site, b"one", 1, 1);
        let new = store(&site, b"two", 2, 2);
        site.archive.remove(FID).unwrap();
        for Trashed { copy, .. } in site.roots[0].trashed(FID).unwrap() {
            if fs::read(&copy.location).unwrap() == without_record.as_bytes() {
                fs::remove_file(copy.location + ".sum").unwrap();
            }
        }

        // In the first case, a user has touched the file, so that its mtime identifies no copy.
        let (reference, mtime) = if is_reference_reset { (old, 2) } else { (new, 7) };
        let restored = site.restore(released(Some(reference), RESTORED_SINCE, mtime, CHANGED_JUST_NOW));
        assert_eq!(restored.ok().as_deref(), wanted.map(str::as_bytes), "{without_record}");
    }
}
