//! Tests of the choice of a copy, and of the tree without a catalog. The simulator runs whole recoveries.

use coordinatool_policy_api::time::Timestamp;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_EXISTS};

use super::Preference::{self, Latest, OfCatalog, OnlyOfCatalog};
use super::from_copies::{ArchivedFile, tree_of};
use super::version::{Age, choose, may_be_later_in_other_archive, newest};
use crate::Fid;
use crate::file::{ArchiveId, Attributes, CopyReference, Hsm};
use crate::ports::{CopyRecord, OldCopies, OldCopy, Result, StoredCopy};

const ARCHIVED: u32 = HS_EXISTS | HS_ARCHIVED;
/// The second in which the file of the catalog was written and archived.
const CATALOGED: u64 = 100;

struct Copies {
    latest: Option<OldCopy>,
    restorable: Option<OldCopy>,
}

impl OldCopies for Copies {
    fn is_intact(&self, _: Fid, _: &Attributes, _: &OldCopy) -> Result<bool> {
        Ok(true)
    }

    fn latest(&self, _: Fid, _: &Attributes) -> Result<Vec<OldCopy>> {
        Ok(Vec::from_iter(self.latest.clone()))
    }

    fn restorable(&self, _: Fid, _: &Attributes) -> Result<Option<OldCopy>> {
        Ok(self.restorable.clone())
    }

    fn attach(&self, _: &OldCopy, _: Fid) -> Result<()> {
        Ok(())
    }
}

/// Each version is named by the second in which it was written and archived.
fn version(second: u64) -> CopyReference {
    CopyReference {
        generation: second * 1_000_000_000,
        size: 10,
        checksum: second,
        mtime: Timestamp(second as i64),
    }
}

fn copy(second: u64) -> OldCopy {
    let CopyReference { generation, size, checksum, mtime } = version(second);
    let record = CopyRecord::Present { generation, checksum };
    OldCopy {
        has_squashed_owner: false,
        is_of_unknown_file_system: false,
        holds_only_zeros: false,
        has_unexplained_change: false,
        stored: StoredCopy { archive: ArchiveId(1), size, record, mtime, uid: 0, gid: 0 },
        origin: Vec::new(),
    }
}

fn file(flags: u32) -> Attributes {
    let CopyReference { size, mtime, .. } = version(CATALOGED);
    let reference = if flags == 0 { None } else { Some(version(CATALOGED)) };
    Attributes {
        size,
        mtime,
        ctime: mtime,
        hsm: Hsm { flags, ..Hsm::default() },
        reference,
        ..Attributes::default()
    }
}

fn chosen(file: &Attributes, copies: &Copies, preference: Preference) -> Option<(i64, Age)> {
    let (copy, age) = choose(copies, Fid::default(), file, preference).unwrap().copy?;
    Some((copy.stored.mtime.0, age))
}

#[test]
fn every_version_but_that_of_the_catalog_is_reported() {
    for (flags, latest, restorable, preference, expected) in [
        (ARCHIVED, Some(100), None, Latest, Some((100, Age::Same))),
        (ARCHIVED | HS_DIRTY, Some(100), None, Latest, Some((100, Age::Older))),
        // The file was removed, or archived again, after the catalog.
        (ARCHIVED, None, Some(100), Latest, Some((100, Age::Same))),
        (ARCHIVED, None, None, Latest, None),
        (ARCHIVED, Some(200), Some(100), Latest, Some((200, Age::Newer))),
        (ARCHIVED, Some(200), Some(100), OfCatalog, Some((100, Age::Same))),
        (ARCHIVED, Some(200), None, OfCatalog, Some((200, Age::Newer))),
        (ARCHIVED, Some(200), None, OnlyOfCatalog, None),
        // The archive has been restored from a backup.
        (ARCHIVED, Some(50), None, Latest, Some((50, Age::Older))),
        // The file was first archived after the catalog, or an earlier file has had its FID.
        (0, Some(100), None, Latest, Some((100, Age::Same))),
        (0, Some(200), None, Latest, Some((200, Age::Newer))),
        (0, Some(50), Some(50), Latest, None),
    ] {
        let copies = Copies { latest: latest.map(copy), restorable: restorable.map(copy) };
        assert_eq!(chosen(&file(flags), &copies, preference), expected, "{flags} {latest:?} {preference:?}");
    }
}

#[test]
fn another_archive_counts_only_with_a_copy_from_after_the_catalog() {
    // Another copytool has archived the file again in archive 2, with an earlier mtime and without a new reference.
    let mut moved = file(ARCHIVED);
    (moved.hsm.archive, moved.mtime, moved.ctime) = (ArchiveId(2), Timestamp(50), Timestamp(150));
    let mut own = copy(50);
    (own.stored.archive, own.stored.record) = (ArchiveId(2), CopyRecord::Missing { checksum_of_zeros: 0 });

    for (second, expected) in [(CATALOGED, 2), (120, 2), (200, 1)] {
        let latest = newest(vec![own.clone(), copy(second)], &moved).unwrap();
        assert_eq!(latest.stored.archive, ArchiveId(expected), "{second}");
    }

    // The copy of another copytool has only an mtime, which is before the catalog's ctime here.
    let mut later = own.clone();
    (later.stored.archive, later.stored.mtime) = (ArchiveId(3), Timestamp(60));
    later.is_of_unknown_file_system = true;
    let copies = Copies { latest: Some(later), restorable: Some(own) };
    assert!(choose(&copies, Fid::default(), &moved, Latest).unwrap().ignores_later_data);

    let only_stale = Copies { latest: Some(copy(CATALOGED)), restorable: None };
    assert_eq!(chosen(&moved, &only_stale, Latest), Some((100, Age::Unknown)));
}

#[test]
fn an_overwritten_copy_of_another_copytool_is_not_taken_for_that_of_the_catalog() {
    let cataloged = Attributes { reference: None, ..file(ARCHIVED) };
    for (second, age) in [(CATALOGED, Age::Same), (50, Age::Unknown)] {
        let mut only = copy(second);
        only.stored.record = CopyRecord::Missing { checksum_of_zeros: 0 };
        let copies = Copies { latest: Some(only.clone()), restorable: Some(only) };
        assert_eq!(chosen(&cataloged, &copies, OfCatalog), Some((second as i64, age)));

        // The file has only been touched, because Lustre still has it as archived.
        assert_eq!(chosen(&cataloged, &copies, Preference::OfPresentState), Some((second as i64, Age::Same)));
    }
}

#[test]
fn a_future_mtime_does_not_hide_a_later_copy_of_our_mover() {
    let mut cataloged = file(ARCHIVED);
    (cataloged.hsm.archive, cataloged.mtime, cataloged.reference) = (ArchiveId(2), Timestamp(900), None);
    let mut own = copy(900);
    (own.stored.archive, own.stored.record) = (ArchiveId(2), CopyRecord::Missing { checksum_of_zeros: 0 });

    for (second, is_listed) in [(50, false), (200, true)] {
        assert_eq!(may_be_later_in_other_archive(copy(second).stored, Some(&own), &cataloged), is_listed);
    }
}

#[test]
fn a_copy_that_can_belong_to_another_file_is_not_taken_for_a_later_version() {
    let mut of_other_user = copy(200);
    of_other_user.stored.uid = 7;
    assert_eq!(chosen(&file(0), &Copies { latest: Some(of_other_user), restorable: None }, Latest), None);

    // The file was extracted with an old mtime, after another copytool had written the copy.
    let mut left_over = copy(50);
    left_over.stored.record = CopyRecord::Missing { checksum_of_zeros: 0 };
    let extracted = Attributes { mtime: Timestamp(10), ..file(0) };
    assert_eq!(chosen(&extracted, &Copies { latest: Some(left_over), restorable: None }, Latest), None);
}

#[test]
fn the_size_and_the_mtime_do_not_prove_that_a_copy_belongs_to_a_file_that_was_never_archived() {
    // The file was copied in with its old mtime, after an earlier file with its FID had been archived.
    let copied_in = |flags| Attributes { ctime: Timestamp(500), reference: None, ..file(flags) };
    let recorded = copy(CATALOGED).stored;
    let unrecorded = StoredCopy { record: CopyRecord::Missing { checksum_of_zeros: 0 }, ..recorded };
    let later = StoredCopy { record: copy(500).stored.record, ..recorded };
    for (flags, stored, expected) in [
        (0, recorded, None),
        (0, unrecorded, Some(Age::Unknown)),
        (HS_EXISTS, recorded, Some(Age::Unknown)),
        (HS_EXISTS, StoredCopy { uid: 7, ..unrecorded }, None),
        (0, StoredCopy { uid: 7, ..later }, None),
        (0, later, Some(Age::Same)),
    ] {
        let copy = Some(OldCopy { stored, ..copy(CATALOGED) });
        let copies = Copies { latest: copy.clone(), restorable: copy };
        let age = chosen(&copied_in(flags), &copies, Latest).map(|(_, age)| age);
        assert_eq!(age, expected, "{flags} {stored:?}");
    }
}

#[test]
fn the_owner_of_a_copy_does_not_count_if_the_storage_has_chosen_it() {
    let of_user = Attributes { uid: 7, ctime: Timestamp(500), reference: None, ..file(HS_EXISTS) };
    for (has_squashed_owner, expected) in [(false, None), (true, Some(Age::Unknown))] {
        let copy = Some(OldCopy { has_squashed_owner, ..copy(CATALOGED) });
        let copies = Copies { latest: copy.clone(), restorable: copy };
        assert_eq!(chosen(&of_user, &copies, Latest).map(|(_, age)| age), expected);
    }
}

#[test]
fn a_copy_of_an_unknown_file_system_is_trusted_only_with_the_size_and_the_mtime_of_the_catalog() {
    for (flags, second, uid, expected) in [
        (ARCHIVED, CATALOGED, 0, Some(Age::Same)),
        (ARCHIVED, 50, 0, Some(Age::Unknown)),
        (ARCHIVED | HS_DIRTY, 50, 0, Some(Age::Unknown)),
        (ARCHIVED, 200, 0, Some(Age::Unknown)),
        (0, 200, 0, Some(Age::Unknown)),
        (ARCHIVED, 50, 7, None),
        (ARCHIVED, 200, 7, None),
    ] {
        let record = CopyRecord::Missing { checksum_of_zeros: 0 };
        let stored = StoredCopy { record, uid, ..copy(second).stored };
        let copy = Some(OldCopy { stored, is_of_unknown_file_system: true, ..copy(second) });
        let copies = Copies { latest: copy.clone(), restorable: copy };
        let age = chosen(&Attributes { reference: None, ..file(flags) }, &copies, Latest).map(|(_, age)| age);
        assert_eq!(age, expected, "{flags} {second} {uid}");
    }
}

#[test]
fn a_placeholder_gets_the_copy_of_its_rebind() {
    let zeros = OldCopy { holds_only_zeros: true, ..copy(CATALOGED) };
    let empty = OldCopy { stored: StoredCopy { size: 0, ..zeros.stored }, ..zeros.clone() };
    for (latest, preference, expected) in [
        (copy(50), Latest, (50, Age::Unknown)),
        (copy(50), OfCatalog, (100, Age::Same)),
        (zeros.clone(), Latest, (100, Age::Same)),
    ] {
        for placeholder in [&zeros, &empty] {
            let copies = Copies { latest: Some(latest.clone()), restorable: Some(placeholder.clone()) };
            assert_eq!(chosen(&file(ARCHIVED), &copies, preference), Some(expected), "{preference:?}");
        }
    }
}

#[test]
fn an_empty_placeholder_gets_the_copy_of_its_rebind_without_the_trash() {
    let reference = Some(CopyReference { size: 0, ..version(CATALOGED) });
    for flags in
        [ARCHIVED | lustreapi_sys::abi::HS_RELEASED, ARCHIVED, ARCHIVED | lustreapi_sys::abi::HS_DIRTY]
    {
        let placeholder = Attributes { size: 0, reference, ..file(flags) };
        for second in [50, CATALOGED] {
            let copies = Copies { latest: Some(copy(second)), restorable: None };
            assert_eq!(chosen(&placeholder, &copies, Latest), Some((second as i64, Age::Unknown)));
        }
    }
}

#[test]
fn a_rejected_copy_that_may_have_later_data_is_noticed() {
    let empty = Attributes { size: 0, ..file(0) };
    for (file, second, uid, is_noticed) in [
        (file(ARCHIVED), 200, 1234, true),
        (file(ARCHIVED), 200, 0, false),
        (file(ARCHIVED), 50, 1234, false),
        (file(ARCHIVED), CATALOGED, 1234, false),
        (empty.clone(), 200, 1234, true),
        (empty, 50, 0, true),
    ] {
        let mut latest = copy(second);
        latest.stored.uid = uid;
        let copies = Copies { latest: Some(latest), restorable: Some(copy(CATALOGED)) };
        let choice = choose(&copies, Fid::default(), &file, Latest).unwrap();
        assert_eq!(choice.ignores_later_data, is_noticed, "{} {second} {uid}", file.size);
    }
}

#[test]
fn a_truncated_object_is_no_older_version() {
    // The object's key still has the generation and the checksum, and its metadata is lost.
    let mut truncated = copy(CATALOGED);
    truncated.stored = StoredCopy { size: 5, mtime: Timestamp(0), ..truncated.stored };
    assert_eq!(chosen(&file(ARCHIVED), &Copies { latest: Some(truncated), restorable: None }, Latest), None);
}

#[test]
fn a_truncated_copy_of_another_copytool_is_not_used() {
    let mut truncated = copy(CATALOGED);
    truncated.stored =
        StoredCopy { size: 5, record: CopyRecord::Missing { checksum_of_zeros: 0 }, ..truncated.stored };
    let file = Attributes { reference: None, ..file(ARCHIVED) };
    assert_eq!(chosen(&file, &Copies { latest: Some(truncated), restorable: None }, Latest), None);
}

#[test]
fn copies_with_invalid_or_contested_paths_become_orphans() {
    let paths = ["home/a/f", "home/a/f", "home/b/g", "home/b", "../x", "/etc/x", ".lustre/x"];
    let files = (1..).zip(paths).map(|(number, path)| ArchivedFile {
        fid: Fid::new(9, number, 0),
        path: Some(path.into()),
        attributes: Attributes { uid: if number < 3 { 7 } else { 8 }, ..Attributes::default() },
    });
    let (tree, mut entries) = tree_of(files.collect(), Timestamp(0));

    entries.sort_by_key(|entry| entry.fid);
    let found: Vec<_> =
        entries.iter().map(|entry| String::from_utf8(tree.paths(entry).remove(0)).unwrap()).collect();
    assert_eq!(found[1..3], ["home/a/f", "home/b/g"]);
    assert_eq!(found.iter().filter(|path| path.starts_with("lost+found.catalog/0x")).count(), 5, "{found:?}");

    let owner_of = |wanted: &str| {
        let (_, directory) = tree.directories().find(|(path, _)| path == wanted.as_bytes()).unwrap();
        (directory.attributes.uid, directory.attributes.permissions)
    };
    assert_eq!(["home", "home/a", "home/b"].map(owner_of), [(0, 0o700), (7, 0o700), (8, 0o700)]);
}
