//! Tests the history of surveys, the sums of directories, and the blocks in the rows.

use coordinatool_policy_api::survey::profiles::OwnerKind;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::file::Attributes;
use coordinatool_policy_core::ports::{Change, Index, Queue};
use coordinatool_policy_core::survey::LARGE_INDEX_FILES;
use coordinatool_policy_core::survey::report::Report;

use crate::reports::{DIRECTORY, NOW, end_scan, fill, history, row, rows, survey};
use crate::support::{activate, commit, fid, sqlite};

const DAY: i64 = 86_400;

#[test]
fn the_history_has_the_complete_surveys_of_one_year() {
    let directory = tempfile::tempdir().unwrap();
    let index = activate(&sqlite(directory.path()));
    commit(&index, |transaction| transaction.put_rows = rows());
    survey(&index, Timestamp(NOW.0 - DAY));
    end_scan(&index);

    let at = |day: i64| Timestamp(NOW.0 + day * DAY);
    let times = |now| history(&index, OwnerKind::Group, now).iter().map(|day| day.time).collect::<Vec<_>>();
    for time in [at(0), Timestamp(NOW.0 + 1), at(1), at(2)] {
        survey(&index, time);
    }
    assert_eq!(times(at(2)), [Timestamp(NOW.0 + 1), at(1), at(2)]);

    // This survey takes the place of the one a year before it.
    survey(&index, at(367));
    assert_eq!(times(at(367)), [at(2), at(367)]);
    assert_eq!(times(at(2)), [Timestamp(NOW.0 + 1), at(2)]);
}

#[test]
fn provisional_blocks_are_read_again_after_the_writeback() {
    let directory = tempfile::tempdir().unwrap();
    let index = activate(&sqlite(directory.path()));
    fill(&index);
    assert_eq!(index.peek(Queue::Changes, 1).unwrap(), []);

    survey(&index, Timestamp(NOW.0 + 60));
    assert_eq!(index.peek(Queue::Changes, 9).unwrap()[0].changes, [Change::ReadAgain(fid(4))]);
}

#[test]
fn a_large_index_has_sums_for_as_many_levels_of_directories_as_fit() {
    const SUBDIRECTORIES: u32 = 25_000;
    let directory = tempfile::tempdir().unwrap();
    let index = activate(&sqlite(directory.path()));
    let mut all = rows();
    for number in 100..100 + SUBDIRECTORIES {
        all.push(row(number, fid(DIRECTORY), number.to_string().as_bytes(), all[0].entry.attributes.clone()));
    }
    for number in 0..LARGE_INDEX_FILES as u32 {
        all.push(row(1_000_000 + number, fid(100 + number % SUBDIRECTORIES), b"f", Attributes::default()));
    }
    all.push(row(99, fid(98), b"orphan", Attributes::default()));
    commit(&index, |transaction| transaction.put_rows = all);
    survey(&index, NOW);

    let directories = Report::load(&index).unwrap().unwrap().directories;
    let files: Vec<_> = directories.totals.iter().map(|(path, sum)| (&path[..], sum.all.files)).collect();
    assert_eq!(files, [(&b"\xff"[..], LARGE_INDEX_FILES + 3)]);
    assert_eq!((directories.depth, directories.unknown.all.files), (1, 1));
}
