//! Rebinds: which copy they take, and which files may get it.

use rustix::fs::{XattrFlags, setxattr};

use super::*;
use crate::Residence;
use crate::posix::record::{self, Record};

const OTHER: Fid = Fid::new(FID.seq, 7, 0);
const PLACEHOLDER_MTIME: i64 = MTIME + 5;

impl Site {
    /// Archives a new file for the first time, and releases it.
    fn release_new_file(&self, fid: Fid, data: &[u8], mtime: i64) {
        let file = file_with(data);
        let mut first = Metadata { was_archived: false, ..metadata(&file) };
        first.attributes.mtime = mtime;
        let version = self.archive.store(fid, &file, &first, &|| Ok(()), &Control::default()).unwrap();

        let size = if data.is_empty() { None } else { Some(version.size) };
        let expected = Expected { size, mtime: Some(mtime), reference: Some(version), ..Expected::default() };
        self.files.put(fid, CopyState::Current, expected);
    }

    fn rebind_by_command(&self, old: Fid, new: Fid) -> Result<()> {
        let control = Control::default();
        self.archive.plan_rebind(old, new, RebindMode::Command, &control)?.run(&control)
    }

    fn read_living_file(&self, fid: Fid) -> Result<String> {
        let expected = self.files.inspect(fid)?.unwrap().expected;
        let file = file_with(b"");
        self.archive.find_restore_sources(fid, &expected)?.restore(&file, &Control::default())?;
        Ok(std::io::read_to_string(file).unwrap())
    }
}

/// Stores a copy for [`OTHER`], and returns its version.
fn store_other(site: &Site, data: &[u8]) -> Version {
    let file = file_with(data);
    site.archive.store(OTHER, &file, &metadata(&file), &|| Ok(()), &Control::default()).unwrap()
}

#[test]
fn a_rebind_replaces_only_a_placeholder() {
    // The columns: the content of the new FID's copy, whether a living file has archived it, and the result.
    let cases: [(&[u8], bool, bool); 6] = [
        (b"", true, true),
        (&[0; 3], true, true),
        (&[0; 4], true, false),
        (b"one", true, true),
        (b"own", true, false),
        (b"old", false, false),
    ];
    for (data, is_living, is_accepted) in cases {
        let site = Site::new(1);
        site.store(b"one");
        let reference = Some(store_other(&site, data));
        if is_living {
            let size = Some(data.len() as u64).filter(|size| *size > 0);
            site.files.put(OTHER, CopyState::Current, Expected { size, reference, ..sized(0) });
        }

        let result = site.archive.rebind_deleted_file(FID, OTHER, &Expected::default(), &Control::default());
        assert_eq!(result.is_ok(), is_accepted, "{data:?} {result:?}");
        assert_eq!(fs::read(site.roots[0].path(OTHER)).unwrap(), if is_accepted { b"one" } else { data });
        assert_eq!(site.copy(0).exists(), !is_accepted);
        if is_accepted {
            let reference = site.files.inspect(OTHER).unwrap().unwrap().expected.reference;
            assert_eq!(reference.unwrap().checksum, Checksum::of(b"one"));
        }
    }
}

#[test]
fn a_rebind_compares_the_content_of_other_tools_copies() {
    for (data, is_accepted) in [(b"one", true), (b"own", false)] {
        let site = Site::new(1);
        replace(&site.copy(0), b"one", MTIME);
        replace(&site.roots[0].path(OTHER), data, MTIME);
        assert_eq!(
            site.archive.rebind_deleted_file(FID, OTHER, &Expected::default(), &Control::default()).is_ok(),
            is_accepted
        );
    }
}

#[test]
fn a_living_file_keeps_the_copy_that_is_rebound_to_another() {
    let site = Site::new(1);
    site.archive_file(b"one");
    site.archive.rebind_deleted_file(FID, OTHER, &Expected::default(), &Control::default()).unwrap();
    assert_eq!([site.copy(0), site.roots[0].path(OTHER)].map(|path| fs::read(path).unwrap()), [b"one"; 2]);
}

#[test]
fn an_imported_file_keeps_its_copy_but_an_empty_placeholder_gives_it_up() {
    for is_empty in [false, true] {
        let site = Site::new(1);
        replace(&site.copy(0), b"one", MTIME);
        site.files.put(FID, CopyState::Current, Expected { mtime: Some(MTIME + 1), ..Expected::default() });
        site.files.set_residence(FID, Residence { is_released: true, is_empty });
        site.release_new_file(OTHER, b"", PLACEHOLDER_MTIME);

        site.rebind_by_command(FID, OTHER).unwrap();
        assert_eq!(site.copy(0).exists(), !is_empty);
        assert_eq!(site.read_living_file(OTHER).unwrap(), "one");
    }
}

#[test]
fn a_read_decides_between_two_records_of_one_archive() {
    for (damaged, mode) in [(0, RebindMode::Undelete), (1, RebindMode::Undelete), (1, RebindMode::Command)] {
        let site = Site::new(2);
        site.store(b"one");
        let version = site.roots[0].stat(FID).unwrap().unwrap().version.unwrap();
        let record =
            Record { version: Version { checksum: Checksum::of(b"two"), ..version }, identity: None };
        setxattr(site.copy(damaged), record::XATTR, record.to_string().as_bytes(), XattrFlags::empty())
            .unwrap();
        site.release_new_file(OTHER, b"", PLACEHOLDER_MTIME);

        let control = Control::default();
        site.archive.plan_rebind(FID, OTHER, mode, &control).unwrap().run(&control).unwrap();
        assert_eq!(site.read_living_file(OTHER).unwrap(), "one");
    }
}

#[test]
fn the_reference_of_a_deleted_file_decides_between_damaged_copies() {
    let site = Site::new(2);
    site.release_new_file(FID, b"one", MTIME);
    let last_state = site.files.inspect(FID).unwrap().unwrap().expected;
    site.files.delete(FID);
    replace(&site.copy(0), b"bad", MTIME + 9);
    site.files.put(OTHER, CopyState::None, Expected::default());

    let control = Control::default();
    assert!(site.archive.rebind_deleted_file(FID, OTHER, &Expected::default(), &control).is_err());
    site.archive.rebind_deleted_file(FID, OTHER, &last_state, &control).unwrap();
    assert_eq!(site.files.inspect(OTHER).unwrap().unwrap().expected.reference, last_state.reference);

    site.files.put(OTHER, CopyState::Current, last_state);
    assert_eq!(site.read_living_file(OTHER).unwrap(), "one");
}

#[test]
fn a_copy_with_the_wrong_length_is_neither_imported_nor_given_to_an_empty_placeholder() {
    let site = Site::new(1);
    site.store(b"one");
    fs::File::options().write(true).open(site.copy(0)).unwrap().set_len(2).unwrap();
    assert!(matches!(site.roots[0].import(&site.copy(0), OTHER), Err(Error::Damaged(_))));

    // Without a record, only the living file has the right length.
    replace(&site.copy(0), b"on", MTIME);
    site.files.put(FID, CopyState::Current, sized(3));
    site.release_new_file(OTHER, b"", PLACEHOLDER_MTIME);
    assert!(site.rebind_by_command(FID, OTHER).is_err());
}

#[test]
fn a_placeholder_is_not_restored_from_a_trash_that_it_reached_before_the_rebind() {
    let site = Site::new(1);
    replace(&site.copy(0), b"one", MTIME);
    replace(&site.roots[0].path(OTHER), &[0; 3], PLACEHOLDER_MTIME);
    site.files.put(OTHER, CopyState::Current, Expected { mtime: Some(PLACEHOLDER_MTIME), ..sized(3) });
    site.archive.remove(OTHER).unwrap();

    site.rebind_by_command(FID, OTHER).unwrap();
    assert_eq!(site.read_living_file(OTHER).unwrap(), "one");

    site.archive.remove(OTHER).unwrap();
    assert_ne!(site.read_living_file(OTHER).ok().as_deref(), Some("\0\0\0"));
}

#[test]
fn a_placeholder_is_not_restored_after_a_rebind() {
    let site = Site::new(1);
    site.store(b"one");
    replace(&site.roots[0].path(OTHER), &[0; 3], MTIME + 5);
    site.files.put(OTHER, CopyState::Current, Expected { mtime: Some(MTIME + 5), ..sized(3) });
    site.archive.rebind_deleted_file(FID, OTHER, &Expected::default(), &Control::default()).unwrap();
    site.archive.remove(OTHER).unwrap();

    let expected = site.files.inspect(OTHER).unwrap().unwrap().expected;
    let restored = site
        .archive
        .find_restore_sources(OTHER, &expected)
        .and_then(|located| located.restore(&file_with(b""), &Control::default()));
    assert!(restored.is_err_and(|error| error.is_missing_or_damaged()));
}

#[test]
fn a_rebind_takes_the_copy_that_a_placeholder_has_displaced() {
    for (new, placeholder) in [(OTHER, &[][..]), (OTHER, &[0; 3]), (FID, &[]), (FID, &[0; 3])] {
        let site = Site::new(2);
        site.store(b"one");
        for fid in [FID, OTHER] {
            site.release_new_file(fid, placeholder, PLACEHOLDER_MTIME);
        }

        // The second call repeats one whose end the administrator has not seen.
        for _ in 0..2 {
            site.rebind_by_command(FID, new).unwrap();
            site.empty_trash();
            assert_eq!(site.read_living_file(new).unwrap(), "one");
        }
    }
}

#[test]
fn the_copy_of_a_placeholder_is_never_rebound() {
    let site = Site::new(1);
    for fid in [FID, OTHER] {
        site.release_new_file(fid, b"", PLACEHOLDER_MTIME);
    }
    assert!(site.rebind_by_command(FID, OTHER).is_err());
}

#[test]
fn the_size_and_mtime_of_the_placeholder_choose_between_the_files_of_one_fid() {
    for (mtime, want) in [(MTIME, Some("one")), (MTIME + 1, Some("two")), (PLACEHOLDER_MTIME, None)] {
        let site = Site::new(1);
        site.store(b"one");
        site.release_new_file(FID, b"two", MTIME + 1);
        site.release_new_file(OTHER, &[0; 3], mtime);

        assert_eq!(site.rebind_by_command(FID, OTHER).is_ok(), want.is_some());
        site.empty_trash();
        assert_eq!(site.read_living_file(OTHER).unwrap(), want.unwrap_or("\0\0\0"));
        assert_eq!(site.read_living_file(FID).unwrap(), "two");
        assert_eq!(site.roots[0].other_copies(FID).unwrap().len(), 1);
    }
}

#[test]
fn an_undelete_takes_the_copy_of_the_last_file_with_the_fid() {
    let site = Site::new(1);
    site.store(b"one");
    site.release_new_file(FID, &[0; 3], MTIME);
    site.files.delete(FID);

    site.archive.rebind_deleted_file(FID, OTHER, &Expected::default(), &Control::default()).unwrap();
    assert_eq!(fs::read(site.roots[0].path(OTHER)).unwrap(), [0; 3]);

    // The displaced copy does not take the place of the one that has left.
    let third = Fid::new(FID.seq, 8, 0);
    site.release_new_file(third, b"", PLACEHOLDER_MTIME);
    assert!(site.rebind_by_command(FID, third).is_err());
}

#[test]
fn a_file_that_is_not_released_gets_no_copy() {
    // The columns: the state of the new file, and whether it has data.
    let cases = [
        (CopyState::None, true),
        (CopyState::None, false),
        (CopyState::Outdated, true),
        (CopyState::Outdated, false),
        (CopyState::Current, true),
        (CopyState::Current, false),
    ];
    for (state, has_data) in cases {
        let site = Site::new(1);
        site.store(b"one");
        site.files.put(OTHER, state, Expected::default());
        site.files.set_residence(OTHER, Residence { is_released: false, is_empty: !has_data });

        assert!(site.rebind_by_command(FID, OTHER).is_err(), "{state:?} {has_data}");
        assert!(site.copy(0).exists());
    }
}

#[test]
fn a_placeholder_is_not_restored_from_a_destination_that_lacks_the_copy() {
    for placeholder in [&[][..], &[0; 3]] {
        let site = Site::new(2);
        replace(&site.copy(0), b"one", MTIME);
        site.release_new_file(OTHER, placeholder, PLACEHOLDER_MTIME);

        site.rebind_by_command(FID, OTHER).unwrap();
        assert_eq!(site.read_living_file(OTHER).unwrap(), "one");
        assert!(!site.roots[1].path(OTHER).exists());
    }
}

#[test]
fn a_rebind_that_was_interrupted_in_its_remove_keeps_both_new_copies() {
    let site = Site::new(2);
    site.archive_file(b"one");
    site.release_new_file(OTHER, b"", PLACEHOLDER_MTIME);
    site.rebind_by_command(FID, OTHER).unwrap();
    site.files.delete(FID);
    site.roots[0].remove(FID).unwrap();

    site.rebind_by_command(FID, OTHER).unwrap();
    assert!(site.roots.iter().all(|root| root.path(OTHER).exists()));
}

#[test]
fn the_reference_of_an_undeleted_file_checks_a_copy_that_has_lost_its_record() {
    let site = Site::new(1);
    site.store(b"one");
    let empty = Expected { mtime: Some(PLACEHOLDER_MTIME), ..Expected::default() };
    site.files.put(OTHER, CopyState::None, empty);
    site.archive.rebind_deleted_file(FID, OTHER, &Expected::default(), &Control::default()).unwrap();

    // The undelete gives the file the size and the mtime of the copy.
    let reference = site.files.inspect(OTHER).unwrap().unwrap().expected.reference;
    site.files.put(OTHER, CopyState::Current, Expected { reference, ..sized(3) });
    for (data, is_restored) in [(b"one", true), (b"bad", false)] {
        replace(&site.roots[0].path(OTHER), data, MTIME);
        assert_eq!(site.read_living_file(OTHER).is_ok(), is_restored);
    }
}
