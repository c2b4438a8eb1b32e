//! Every later version must read the samples of formats 1 to 3 (tests/data/formats/README.md).

use std::process::Command;

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::rule::RuleState;
use coordinatool_policy_api::survey::usage::Usage;
use coordinatool_policy_api::time::Uptime;
use coordinatool_policy_core::allocation::Allocation;
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::documents;
use coordinatool_policy_core::documents::{Controls, Cursor, IndexerState};
use coordinatool_policy_core::ports::{Change, Index, Queue};
use coordinatool_policy_core::survey::report::Report;
use coordinatool_policy_core::survey::{USAGE_KEY, load_usage};
use coordinatool_policy_index::Database;
use coordinatool_policy_index::journal::Writer;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tempfile::TempDir;

use crate::conformance::{deferral, every_change};
use crate::support::{
    activate, all_deleted, all_rows, assert_index_error, assert_message, deleted, fid, former_name,
    logged_deletion, row, row_with_xattrs, sqlite,
};

/// The first object id of the constructed values.
const FIRST: u32 = 100_000;
const QUEUES: [Queue; 4] =
    [Queue::Changes, Queue::Directories, Queue::FailedChanges, Queue::FailedDirectories];

fn unpack() -> TempDir {
    unpack_format(1)
}

fn unpack_format(version: u32) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let sample =
        format!("{}/../../tests/data/formats/policy-index-{version}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    assert!(
        Command::new("tar").args(["-xzf", &sample, "-C"]).arg(directory.path()).status().unwrap().success()
    );
    directory
}

fn deleted_files(uptime: Uptime) -> Vec<Deleted> {
    use CopyState::{Absent, Kept, Migrated, Removing, Undeleting};
    let states = [Absent, Kept, Removing, Undeleting(fid(1)), Migrated(fid(2))];
    (2 * FIRST..)
        .zip(states)
        .map(|(number, copy)| Deleted { copy, uptime, ..deleted(number, "a/b") })
        .collect()
}

#[test]
fn tables_are_read() {
    let directory = unpack();
    let index = activate(&sqlite(directory.path()));
    let rows = all_rows(&index);
    assert!((FIRST..FIRST + 20).all(|number| rows.contains(&row(number, 7))));
    assert_eq!(all_deleted(&index), deleted_files(Uptime(600)));
    assert_eq!(index.deferrals("sample", fid(0), fid(9)).unwrap(), [deferral(1, 2)]);
    for (skipped, queue) in QUEUES.into_iter().enumerate() {
        assert_eq!(index.peek(queue, usize::MAX).unwrap().pop().unwrap().changes, every_change()[skipped..]);
    }
}

#[test]
fn the_journal_is_recognized_by_its_index_and_fills_a_new_one() {
    let directory = unpack();
    let own = activate(&sqlite(directory.path()));
    let new = activate(&sqlite(&directory.path().join("new")));
    let identity = documents::load::<IndexerState>(&own, IndexerState::KEY).unwrap().file_system;
    for (index, uptime) in [(own, Uptime(600)), (new, Uptime(0))] {
        Writer::recover(index.clone(), &directory.path().join("journal"), &identity).unwrap();
        assert_eq!(all_deleted(&index), deleted_files(uptime));
    }
}

#[test]
fn a_command_reads_an_older_index_but_does_not_change_it() {
    let directory = unpack();
    let index = Database::open(&sqlite(directory.path())).unwrap();
    assert_eq!(all_deleted(&index), deleted_files(Uptime(600)));
    assert_eq!(index.notices_after(None, fid(0)).unwrap(), []);
    assert_index_error(index.add_undeleted(&row(1, 7)));
}

#[test]
fn the_error_for_an_older_index_gives_the_fix() {
    let directory = unpack();
    let index = Database::open(&sqlite(directory.path())).unwrap();
    assert_message(index.add_undeleted(&row(1, 7)), "restart coordinatool-policy");
}

fn deleted_files_of_format_2(uptime: Uptime) -> Vec<Deleted> {
    let states = [(1, CopyState::Undeleted(fid(8))), (2, CopyState::HardLinkOf(fid(9)))];
    states.map(|(number, copy)| Deleted { copy, uptime, ..logged_deletion(number, "a/b") }).to_vec()
}

fn changes_of_format_2() -> Vec<Change> {
    vec![
        Change::Written(fid(1)),
        Change::AccessChanged(fid(2)),
        Change::OwnerChanged(fid(3)),
        Change::Unlinked(fid(4)),
    ]
}

#[test]
fn the_additions_of_format_2_are_read() {
    let directory = unpack_format(2);
    let index = activate(&sqlite(directory.path()));
    assert_eq!(all_rows(&index), [row_with_xattrs(3), row(4, 7)]);
    assert_eq!(all_deleted(&index), deleted_files_of_format_2(Uptime(600)));
    assert_eq!(index.former_names(&[fid(1)]).unwrap(), [former_name(1, 300)]);
    assert_eq!(index.peek(Queue::PathSearches, 1).unwrap()[0].changes, changes_of_format_2());

    let new = activate(&sqlite(&directory.path().join("new")));
    Writer::recover(new.clone(), &directory.path().join("journal"), "testfs").unwrap();
    assert_eq!(all_deleted(&new), deleted_files_of_format_2(Uptime(0)));
}

#[test]
fn the_additions_of_format_3_are_read() {
    let directory = unpack_format(3);
    crate::reports::check_filled(&activate(&sqlite(directory.path())));
}

#[test]
fn the_blocks_of_format_1_are_unknown_and_it_has_no_report() {
    let directory = unpack();
    let index = Database::open(&sqlite(directory.path())).unwrap();
    assert!(all_rows(&index).iter().all(|row| row.entry.attributes.allocation == Allocation::Unknown));
    assert_eq!(load_usage(&index).unwrap().unwrap().by_user.top[0].tally.allocated_bytes, None);
    assert_eq!(Report::load(&index), Ok(None));
}

#[test]
fn documents_lose_no_field() {
    let directory = unpack();
    let index = activate(&sqlite(directory.path()));
    assert_is_read::<IndexerState>(&index, IndexerState::KEY);
    assert_is_read::<Controls>(&index, Controls::KEY);
    assert_is_read::<Cursor>(&index, &Cursor::key(MdtIndex(1)));
    assert_is_read::<RuleState>(&index, &RuleState::key("make-space"));
    assert_is_read::<Usage>(&index, USAGE_KEY);
}

/// A renamed field would silently get its default, so parsing alone proves nothing.
fn assert_is_read<T: Serialize + DeserializeOwned + Default>(index: &Database, key: &str) {
    let stored = serde_json::from_str(&index.document(key).unwrap().unwrap()).unwrap();
    let read = serde_json::to_value(documents::load::<T>(index, key).unwrap()).unwrap();
    assert!(includes(&read, &stored), "{stored}\nwas read as\n{read}");
}

fn includes(read: &Value, stored: &Value) -> bool {
    match stored {
        Value::Object(fields) => fields.iter().all(|(name, value)| includes(&read[name], value)),
        Value::Array(values) => values.iter().enumerate().all(|(at, value)| includes(&read[at], value)),
        _ => read == stored,
    }
}
