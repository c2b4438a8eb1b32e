use std::fmt::Display;
use std::path::Path;

use coordinatool_policy_api::file::OstIndex;
use coordinatool_policy_api::index::{MdtIndex, ScanNumber};
use coordinatool_policy_api::time::{Timestamp, Uptime};
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::config::IndexLocation;
use coordinatool_policy_core::deleted::{Accuracy, CopyState, Deleted, Evidence};
use coordinatool_policy_core::file::{ArchiveId, Attributes, Entry, FileType, Hsm, Link, Row, SavedXattrs};
use coordinatool_policy_core::layout::{Layout, Mirror, MirrorId};
use coordinatool_policy_core::ports::{Error, FormerName, Index, LostName, NameLoss, Position, Transaction};
use coordinatool_policy_core::time::RecordTime;
use coordinatool_policy_index::Database;

pub fn fid(number: u32) -> Fid {
    Fid::new(0x2_0000_0401, number, 0)
}

/// Sets every field of format 1. The optional ones vary, so that a reused buffer would show its previous
/// value.
pub fn row(number: u32, parent: u32) -> Row {
    let has = |bit: u32| number & (1 << bit) != 0;
    let mirror = |id: u32| Mirror {
        id: MirrorId(id as u16 + 1),
        stale: has(0),
        nosync: has(1),
        pools: (0..number % 3).map(|pool| format!("pool{pool}-{number}")).collect(),
        osts: (0..number % 5).map(|ost| OstIndex(ost * 100)).collect(),
    };
    let attributes = Attributes {
        file_type: [FileType::File, FileType::Directory, FileType::Symlink, FileType::Special]
            [number as usize % 4],
        permissions: 0o4751,
        uid: u32::MAX,
        gid: 100,
        project: has(0).then_some(0),
        links: 2,
        size: u64::MAX >> (number % 64),
        atime: Timestamp(i64::MIN),
        mtime: Timestamp(-1),
        ctime: Timestamp(1_800_000_000),
        restored: (number % 3 == 1).then_some(Timestamp(i64::MAX)),
        hsm: Hsm { flags: 9, archive: ArchiveId(33) },
        layout: (!number.is_multiple_of(7))
            .then(|| Layout { mirrors: (0..number % 3).map(mirror).collect() }),
        link_target: b"../".repeat(number as usize % 3),
        ..Attributes::default()
    };
    let name = [b"\xff'\n", number.to_string().as_bytes()].concat();
    Row {
        entry: Entry { fid: fid(number), parent: fid(parent), name, attributes },
        scan: ScanNumber(7),
        lacks_copy_since: has(2).then_some(Timestamp(5)),
    }
}

pub fn deleted(number: u32, path: impl AsRef<[u8]>) -> Deleted {
    Deleted {
        fid: fid(number),
        parent: fid(77),
        path: Some(path.as_ref().to_vec()),
        attributes: row(number, 77).entry.attributes,
        time: Timestamp(1_800_000_001),
        uptime: Uptime(600),
        copy: CopyState::Kept,
        ..Deleted::default()
    }
}

/// Also sets the fields that format 2 has added.
pub fn row_with_xattrs(number: u32) -> Row {
    let mut row = row(number, 7);
    let values = vec![("user.empty".to_owned(), Vec::new()), ("user.origin".to_owned(), b"\0\xff".to_vec())];
    row.entry.attributes.saved_xattrs = SavedXattrs { values, is_incomplete: true };
    row
}

/// Also sets the fields that format 2 has added.
pub fn logged_deletion(number: u32, path: &str) -> Deleted {
    Deleted {
        attributes: row_with_xattrs(number).entry.attributes,
        logged: Some(former_name(number, 300).until),
        evidence: Evidence::DeletionProven,
        accuracy: Accuracy::OwnerChanged,
        ..deleted(number, path)
    }
}

pub fn former_name(number: u32, time: u64) -> FormerName {
    let link = Link { parent: fid(77), name: b"\xffold".to_vec() };
    FormerName {
        lost: LostName { fid: fid(number), link, cause: NameLoss::DirectoryRemoved },
        mdt: MdtIndex(3),
        until: Position { index: u64::MAX - time, time: RecordTime(time) },
    }
}

pub fn sqlite(directory: &Path) -> IndexLocation {
    IndexLocation::Sqlite(directory.join("index.sqlite"))
}

/// Waits for the lock. PostgreSQL releases it shortly after a disconnect, and a process that another test is
/// starting can briefly inherit SQLite's.
pub fn activate(location: &IndexLocation) -> Database {
    harness::poll(harness::wait_limit(), || Database::activate(location).unwrap()).unwrap()
}

pub fn commit(index: &Database, fill: impl FnOnce(&mut Transaction)) {
    let mut transaction = Transaction::default();
    fill(&mut transaction);
    index.commit(&transaction).unwrap();
}

/// Concatenates pages. `next` gets the last element so far.
pub fn all_pages<T>(mut next: impl FnMut(Option<&T>) -> Vec<T>) -> Vec<T> {
    let mut all = Vec::new();
    loop {
        let page = next(all.last());
        if page.is_empty() {
            return all;
        }
        all.extend(page);
    }
}

pub fn all_rows(index: &Database) -> Vec<Row> {
    let mut page = Vec::new();
    all_pages(|last: Option<&Row>| {
        index.rows_after(last.map(|row| row.entry.fid).unwrap_or_default(), &mut page).unwrap();
        page.clone()
    })
}

pub fn all_deleted(index: &Database) -> Vec<Deleted> {
    all_pages(|last: Option<&Deleted>| {
        index.deleted_after(last.map(|file| file.fid).unwrap_or_default()).unwrap()
    })
}

/// Asserts that the index has refused a call, and that the cause is not another engine.
#[track_caller]
pub fn assert_index_error<T>(result: Result<T, Error>) {
    let error = result.err().expect("the call succeeded");
    assert!(matches!(error, Error::Index(_)), "{error:?}");
}

/// Only for tests of our messages, and for the messages of a database or of the TLS library.
#[track_caller]
pub fn assert_message<T>(result: Result<T, impl Display>, text: &str) {
    let error = result.err().expect("the call succeeded").to_string();
    assert!(error.contains(text), "{error}");
}
