//! The reference on a Lustre file, and the restores that it decides.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;

use super::*;
use crate::reference::{self, References, Replacement, Xattrs};

#[derive(Default)]
pub(super) struct Attributes(RefCell<BTreeMap<String, Vec<u8>>>);

impl Xattrs for Attributes {
    fn names(&self) -> io::Result<Vec<OsString>> {
        Ok(self.0.borrow().keys().map(OsString::from).collect())
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        Ok(self.0.borrow().get(name).cloned())
    }

    fn create(&self, name: &str, value: &[u8]) -> io::Result<()> {
        if self.0.borrow().contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        self.0.borrow_mut().insert(name.to_owned(), value.to_vec());
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.borrow_mut().remove(name);
        Ok(())
    }
}

/// Attributes that keep cleared names, as a real file does.
#[derive(Default)]
struct SharedFile {
    attributes: Attributes,
    /// Another mover stores this reference just after the next listing.
    concurrent_archive: Cell<Option<Version>>,
}

impl SharedFile {
    fn refer_to(&self, version: Version) {
        assert_eq!(reference::store_and_refer(self, FID, |_| Ok(version)), Ok(version));
    }
}

impl Xattrs for SharedFile {
    fn names(&self) -> io::Result<Vec<OsString>> {
        let names = self.attributes.names();
        if let Some(version) = self.concurrent_archive.take() {
            self.refer_to(version);
        }
        names
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        self.attributes.get(name)
    }

    fn create(&self, name: &str, value: &[u8]) -> io::Result<()> {
        self.attributes.create(name, value)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.attributes.remove(name)
    }

    fn clear(&self, name: &str) -> io::Result<()> {
        self.attributes.0.borrow_mut().entry(name.to_owned()).and_modify(Vec::clear);
        Ok(())
    }
}

fn version(number: u64) -> Version {
    Version { generation: Generation(number), size: 3, checksum: Checksum(number), mtime: MTIME }
}

#[test]
fn a_late_reference_never_becomes_current() {
    for later_archives in 1..=11 {
        let file = Attributes::default();
        let read = || References::read(&file, FID).unwrap();
        let stalled = read();
        for number in 1..=later_archives {
            assert_eq!(read().replace(&file, FID, version(number)), Ok(Replacement::Done));
        }
        assert_eq!(file.names().unwrap().len(), 1);

        let _ = stalled.replace(&file, FID, version(100)).unwrap();
        assert_eq!(read().current(), Some(version(later_archives)));
    }
}

#[test]
fn the_previous_reference_stays_readable_for_a_running_backup() {
    let file = SharedFile::default();
    for number in 1..=3 {
        file.refer_to(version(number));
    }
    assert_eq!(file.names().unwrap(), ["trusted.coordinatool.copy.2", "trusted.coordinatool.copy.3"]);
    assert_eq!(file.get("trusted.coordinatool.copy.2").unwrap(), Some(Vec::new()));
}

#[test]
fn a_reference_that_is_replaced_while_it_is_read_does_not_count_as_missing() {
    let file = SharedFile::default();
    file.refer_to(version(1));
    file.concurrent_archive.set(Some(version(2)));
    assert_eq!(References::read(&file, FID).unwrap().current(), Some(version(2)));
}

#[test]
fn a_mover_learns_that_a_stalled_one_has_taken_its_number() {
    let file = Attributes::default();
    let [stalled, running] = [(); 2].map(|()| References::read(&file, FID).unwrap());
    assert_eq!(stalled.replace(&file, FID, version(1)), Ok(Replacement::Done));
    assert_eq!(running.replace(&file, FID, version(2)), Ok(Replacement::Overtaken));
}

#[test]
fn references_of_format_1_are_read_and_those_of_other_files_ignored() {
    let sample = include_bytes!("../../../../tests/data/formats/copy-records-1/reference");
    let file = Attributes::default();
    file.create("trusted.coordinatool.copy.1", sample).unwrap();
    let other = reference::encode(Fid::new(FID.seq, 7, 0), version(1));
    file.create("trusted.coordinatool.copy.2", other.as_bytes()).unwrap();

    let current = References::read(&file, FID).unwrap().current().unwrap();
    assert_eq!((current.size, current.checksum), (9, Checksum::of(b"123456789")));
    assert_eq!(reference::encode(FID, current).as_bytes(), sample);

    file.create("trusted.coordinatool.copy.3", b"[0x200000401:0x10002:0x0] 2 future").unwrap();
    assert!(References::read(&file, FID).is_err());
}

#[test]
fn the_empty_reference_from_a_backup_counts_as_missing_and_is_replaced() {
    let file = Attributes::default();
    file.create("trusted.coordinatool.copy.1", b"").unwrap();

    let references = References::read(&file, FID).unwrap();
    assert_eq!(references.current(), None);
    assert_eq!(references.replace(&file, FID, version(2)), Ok(Replacement::Done));
    assert_eq!(file.names().unwrap(), ["trusted.coordinatool.copy.2"]);
}

#[test]
fn only_the_referenced_bytes_are_restored() {
    type Change = fn(&Site);
    let cases: [(&str, Change, Option<&str>); 6] = [
        ("moved without xattrs", |site| replace(&site.copy(0), b"two", MTIME), Some("two")),
        ("moved without xattrs or times", |site| replace(&site.copy(0), b"two", MTIME + 9), Some("two")),
        ("moved without xattrs, and damaged", |site| replace(&site.copy(0), b"twX", MTIME), None),
        ("moved without times, and damaged", |site| replace(&site.copy(0), b"twX", MTIME + 9), None),
        (
            "restored from a backup",
            |site| fs::rename(site.root(0).join("backup"), site.copy(0)).unwrap(),
            None,
        ),
        (
            "a later version, whose reference was lost with the MDT",
            |site| {
                site.store(b"new");
                fs::remove_dir_all(site.root(0).join(MARKER).join("trash")).unwrap();
            },
            None,
        ),
    ];
    for (name, change, want) in cases {
        let site = Site::new(1);
        site.store(b"one");
        fs::hard_link(site.copy(0), site.root(0).join("backup")).unwrap();
        let expected = site.archive_file(b"two");
        change(&site);

        match (site.restore(expected), want) {
            (Ok(data), Some(want)) => assert_eq!(data, want.as_bytes(), "{name}"),
            (Err(error), None) => assert!(error.is_missing_or_damaged(), "{name}: {error}"),
            (result, _) => panic!("{name}: {result:?}"),
        }
    }
}

/// Gives a copy new bytes and no record, and keeps its mtime, as a backup without xattrs can.
fn replace_with_same_mtime(path: &Path, data: &[u8]) {
    let mtime = path.metadata().unwrap().modified().unwrap();
    replace(path, data, MTIME);
    File::open(path).unwrap().set_modified(mtime).unwrap();
}

#[test]
fn our_copy_without_its_record_is_checked_even_if_the_file_has_its_mtime() {
    for (data, is_restored) in [(b"two", true), (b"one", false)] {
        let site = Site::new(1);
        let expected = site.archive_file(b"two");
        replace_with_same_mtime(&site.copy(0), data);

        // A user has set the file's mtime to that of the copy.
        let reference = expected.reference.map(|reference| Version { mtime: MTIME + 5, ..reference });
        assert_eq!(site.restore(Expected { reference, ..expected }).is_ok(), is_restored);
    }
}

#[test]
fn the_reference_verifies_a_copy_whose_record_is_damaged() {
    for (data, is_restored) in [(b"one", true), (b"bad", false)] {
        let site = Site::new(1);
        let expected = site.archive_file(b"one");
        replace_with_same_mtime(&site.copy(0), data);
        site.copy(0).as_path().create(posix::record::XATTR, b"garbage").unwrap();

        assert_eq!(site.restore(expected).is_ok(), is_restored);
    }
}

#[test]
fn the_reference_verifies_a_copy_whose_record_has_a_wrong_digit() {
    for (data, is_removed_late) in [(b"one", false), (b"one", true), (b"bad", false), (b"bad", true)] {
        let site = Site::new(1);
        let expected = site.archive_file(b"one");
        let right = expected.reference.unwrap();
        let version = Version { checksum: Checksum(right.checksum.0 ^ 0x10), ..right };
        let record = posix::record::Record { version, identity: None }.to_string();
        replace_with_same_mtime(&site.copy(0), data);
        site.copy(0).as_path().create(posix::record::XATTR, record.as_bytes()).unwrap();
        if is_removed_late {
            site.archive.remove(FID).unwrap();
        }

        let findings = site.archive.verify(FID, &expected, Depth::Checksum, &Control::default());
        assert_eq!([findings[0].result.is_ok(), site.restore(expected).is_ok()], [data == b"one"; 2]);
    }
}

#[test]
fn a_damaged_record_does_not_outdate_the_intact_copy_of_the_other_destination() {
    let site = Site::new(2);
    let right = site.archive_file(b"one").reference.unwrap();
    let earlier = Version { generation: Generation(right.generation.0 - 1), ..right };
    let damaged = Version { checksum: Checksum(right.checksum.0 ^ 0x10), ..right };
    for (index, data, version) in [(0, b"one", earlier), (1, b"bad", damaged)] {
        let record = posix::record::Record { version, identity: None }.to_string();
        replace(&site.copy(index), data, MTIME);
        site.copy(index).as_path().create(posix::record::XATTR, record.as_bytes()).unwrap();
    }

    assert_eq!(site.restore(Expected { reference: Some(right), ..sized(3) }).unwrap(), b"one");
}

#[test]
fn an_upgrade_moves_a_copy_whose_record_is_damaged() {
    let site = Site::new(1);
    let expected = site.archive_file(b"one");
    replace_with_same_mtime(&site.copy(0), b"one");
    site.copy(0).as_path().create(posix::record::XATTR, b"garbage").unwrap();

    let v2 = Posix::new(site.root(0), Options { format: Some(Format::V2), ..Options::default() });
    assert_eq!(v2.upgrade(), Ok(1));
    assert_eq!(site.restore(expected).unwrap(), b"one");
}

#[test]
fn a_reference_that_another_tool_has_outdated_does_not_block_its_copy() {
    // The columns: the other tool's data, and the mtime that the file had then and has now.
    for (data, mtime) in [("two", MTIME + 1), ("two", MTIME - 1), ("longer", MTIME)] {
        for is_removed_late in [false, true] {
            let site = Site::new(1);
            let reference = site.archive_file(b"one").reference;
            // Our copy is in the trash, where the reference would find it.
            site.archive.remove(FID).unwrap();
            replace(&site.copy(0), data.as_bytes(), mtime);
            if is_removed_late {
                site.archive.remove(FID).unwrap();
            }

            let expected = Expected { mtime: Some(mtime), reference, ..sized(data.len()) };
            assert_eq!(site.restore(expected).unwrap(), data.as_bytes(), "{data} {mtime} {is_removed_late}");
        }
    }
}

#[test]
fn without_evidence_neither_the_other_tools_copy_nor_ours_is_restored() {
    // The file was changed within one second, or a user has set its mtime after the other tool's archive.
    for (their_mtime, mtime) in [(MTIME, MTIME), (MTIME + 1, MTIME + 2)] {
        for is_removed_late in [false, true] {
            let site = Site::new(1);
            let expected = Expected { mtime: Some(mtime), ..site.archive_file(b"one") };
            site.archive.remove(FID).unwrap();
            replace(&site.copy(0), b"two", their_mtime);
            if is_removed_late {
                site.archive.remove(FID).unwrap();
            }
            assert!(site.restore(expected).is_err(), "{their_mtime} {is_removed_late}");
        }
    }
}

#[test]
fn a_copy_that_carries_the_reference_is_newer_than_it() {
    let site = Site::new(1);
    let expected = site.archive_file(b"one");
    replace(&site.copy(0), b"two", MTIME);
    let copy = site.roots[0].stat(FID).unwrap().unwrap();

    let accepts_new_data = |copied_reference| {
        let candidates =
            selection::judge_copies(vec![Ok(CopyInfo { copied_reference, ..copy.clone() })], &expected);
        candidates[0].as_ref().unwrap().check(Checksum::of(b"two")).is_ok()
    };
    assert!(accepts_new_data(expected.reference));
    assert!(!accepts_new_data(Some(version(1))));
}

#[test]
fn a_later_stamp_outdates_the_reference() {
    let site = Site::new(1);
    let expected = site.archive_file(b"one");
    let Version { generation, checksum, .. } = site.store(b"two");
    assert_eq!(
        site.restore(Expected { stamp: Some(Stamp { generation, checksum }), ..expected }).unwrap(),
        b"two"
    );
}

#[test]
fn a_restore_gives_a_reference_to_a_file_that_our_mover_has_archived() {
    let site = Site::new(1);
    let new_reference = |expected: Expected| {
        let file = file_with(b"");
        let restored = site
            .archive
            .find_restore_sources(FID, &expected)
            .unwrap()
            .restore(&file, &Control::default())
            .unwrap();
        restored.new_reference(&Metadata { reference: expected.reference, ..metadata(&file) })
    };

    let reference = Some(site.store(b"one"));
    assert_eq!(new_reference(sized(3)), reference);
    assert_eq!(new_reference(Expected { reference, ..sized(3) }), None);

    replace(&site.copy(0), b"longer", MTIME);
    assert_eq!(new_reference(sized(6)), None);
    let renewed = new_reference(Expected { reference, ..sized(6) }).unwrap();
    assert_eq!(renewed.checksum, Checksum::of(b"longer"));
}

#[test]
fn our_own_later_copy_never_outdates_the_reference() {
    // The MDT returns from a backup, in which the file already had the mtime of its next version.
    let site = Site::new(1);
    let expected = site.archive_file(b"one");
    site.store(b"two");
    let reference = expected.reference.map(|reference| Version { mtime: MTIME - 1, ..reference });
    assert_eq!(site.restore(Expected { reference, ..expected }).unwrap(), b"one");
}

#[test]
fn two_archives_after_a_generation_from_the_future_get_different_ones() {
    let future = Some(Generation(u64::MAX / 2));
    let [first, second] = [1, 2]
        .map(|seconds| Generation::of_archive(future, SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)));
    assert!(first != second && Some(first.min(second)) > future);
}
