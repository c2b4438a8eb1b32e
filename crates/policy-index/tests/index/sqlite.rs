use std::fs;
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicBool, Ordering};

use coordinatool_policy_index::Database;
use tempfile::tempdir;

use crate::conformance::{CASES, Site};
use crate::support::{activate, all_rows, assert_index_error, assert_message, commit, row, sqlite};

#[test]
fn conforms() {
    for case in CASES {
        let directory = tempdir().unwrap();
        let path = directory.path().join("index.sqlite");
        let sql = |sql: &str| rusqlite::Connection::open(&path).unwrap().execute_batch(sql).unwrap();
        case(&Site { location: sqlite(directory.path()), sql: &sql });
    }
}

#[test]
fn files_are_private() {
    let directory = tempdir().unwrap();
    let _index = activate(&sqlite(directory.path()));
    let modes =
        fs::read_dir(&directory).unwrap().map(|file| file.unwrap().metadata().unwrap().mode() & 0o777);
    assert_eq!(modes.collect::<Vec<_>>(), [0o600; 4]);
}

#[test]
fn a_damaged_file_is_refused_and_kept() {
    let directory = tempdir().unwrap();
    let path = directory.path().join("index.sqlite");
    fs::write(&path, [7; 8192]).unwrap();
    assert_index_error(Database::activate(&sqlite(directory.path())));
    assert_eq!(fs::read(path).unwrap(), [7; 8192]);
}

#[test]
fn the_error_for_a_damaged_file_names_it() {
    let directory = tempdir().unwrap();
    fs::write(directory.path().join("index.sqlite"), [7; 8192]).unwrap();
    assert_message(Database::activate(&sqlite(directory.path())), "index.sqlite: it is damaged");
}

#[test]
fn overlapping_reads_do_not_make_the_log_grow() {
    let directory = tempdir().unwrap();
    let index = activate(&sqlite(directory.path()));
    commit(&index, |change| change.put_rows = (1..1000).map(|number| row(number, 7)).collect());
    let finished = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while !finished.load(Ordering::Relaxed) {
                    all_rows(&index);
                }
            });
        }
        let writer = scope.spawn(|| {
            for letter in 'a'..='z' {
                commit(&index, |change| {
                    change.put_documents = vec![("key".into(), letter.to_string().repeat(6 << 20))]
                });
            }
        });
        let result = writer.join();
        finished.store(true, Ordering::Relaxed);
        result.unwrap();
    });
    assert!(fs::metadata(directory.path().join("index.sqlite-wal")).unwrap().len() < 100 << 20);
}
