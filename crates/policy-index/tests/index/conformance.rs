//! The contract of `Index`. Each case runs on both databases.

use std::sync::atomic::{AtomicU32, Ordering};

use coordinatool_policy_api::time::{Timestamp, Uptime};
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::config::IndexLocation;
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::file::Row;
use coordinatool_policy_core::ports::{Change, Deferral, Error, Index, Queue, Transaction};
use coordinatool_policy_core::purge::{Notice, Publication};
use coordinatool_policy_core::time::RecordTime;
use coordinatool_policy_index::Database;

use crate::support::{
    activate, all_deleted, all_pages, all_rows, assert_index_error, assert_message, commit, deleted, fid,
    former_name, logged_deletion, row, row_with_xattrs,
};

/// An empty database.
pub struct Site<'a> {
    pub location: IndexLocation,
    pub sql: &'a dyn Fn(&str),
}

pub const CASES: &[fn(&Site<'_>)] = &[
    rows_are_listed_in_fid_order,
    rows_are_replaced_moved_and_dropped,
    deleted_files_are_listed_by_path,
    deleted_files_are_listed_by_directory,
    copy_states_change_only_from_the_expected_state,
    an_update_keeps_the_state_of_the_copy,
    former_names_are_kept_until_their_cutoff,
    a_command_adds_the_row_of_an_undeleted_file,
    queues_keep_their_order,
    deferrals_belong_to_one_rule,
    a_file_has_one_notice,
    the_sample_of_a_notice_is_read,
    crate::reports::a_survey_is_stored_with_its_day,
    a_failed_commit_changes_nothing,
    only_one_engine_is_active,
    commands_neither_create_nor_commit,
    unknown_databases_are_refused,
    errors_name_their_cause,
    many_threads_share_the_connections,
    a_busy_writer_does_not_starve_another,
];

fn children(index: &Database, parent: u32) -> Vec<Row> {
    all_pages(|last: Option<&Row>| {
        let mut page = Vec::new();
        let after = last.map(|row| row.entry.fid).unwrap_or_default();
        index.children_after(fid(parent), after, &mut page).unwrap();
        page
    })
}

fn rows_are_listed_in_fid_order(site: &Site<'_>) {
    let index = activate(&site.location);
    let empty_bytes = index.size_bytes().unwrap();
    let mut rows: Vec<_> = (1..2500).map(|number| row(number, number % 2)).collect();
    rows.last_mut().unwrap().entry.fid = Fid::new(u64::MAX, u32::MAX, u32::MAX);
    commit(&index, |change| change.put_rows = rows.iter().rev().cloned().collect());
    assert_eq!(all_rows(&index), rows);
    rows.retain(|row| row.entry.parent == fid(1));
    assert_eq!(children(&index, 1), rows);
    assert!(index.size_bytes().unwrap() > empty_bytes);
}

fn rows_are_replaced_moved_and_dropped(site: &Site<'_>) {
    let index = activate(&site.location);
    commit(&index, |change| change.put_rows = vec![row(1, 7), row(2, 7)]);
    let mut renamed = row(1, 7);
    renamed.entry.name = b"new".to_vec();
    commit(&index, |change| {
        change.put_rows = vec![row(2, 9), renamed.clone(), row(2, 8), row(3, 7)];
        change.drop_rows = vec![fid(3), fid(4)];
    });
    let found = index.rows(&[2, 3, 1, 2].map(fid)).unwrap();
    assert_eq!(found, [Some(row(2, 8)), None, Some(renamed.clone()), Some(row(2, 8))]);
    assert_eq!(children(&index, 7), [renamed]);
    assert_eq!(children(&index, 8), [row(2, 8)]);
    assert_eq!(index.rows(&[]).unwrap(), []);
}

fn deleted_files_are_listed_by_path(site: &Site<'_>) {
    let index = activate(&site.location);
    // Random bytes keep PostgreSQL from compressing the path until it fits into an index entry.
    let long: Vec<_> = harness::Random::new(1).bytes(4000).into_iter().map(|byte| byte | 0x80).collect();
    let mut paths: Vec<Vec<u8>> = ["a/c", "a0", "a.txt", "a", "a/b/c", "ab", "%"].map(Vec::from).into();
    paths.extend([b"/z", b"/y", b".x"].map(|suffix| [&long[..], suffix].concat()));
    paths.extend(vec![b"a/b".to_vec(); 1100]);
    let mut files: Vec<_> = (1..).zip(paths).map(|(number, path)| deleted(number, path)).collect();
    files.push(Deleted { path: None, ..deleted(5000, "") });
    commit(&index, |change| change.add_deleted = files.clone());
    assert_eq!(all_deleted(&index), files);
    files.pop();
    files.sort_by_key(|file| (file.path.clone(), file.fid));
    for top in [&b""[..], b"a", b"a/b", b"%", b"missing", &long] {
        let mut expected = files.clone();
        expected.retain(|file| {
            top.is_empty() || matches!(file.path.as_ref().unwrap().strip_prefix(top), Some([] | [b'/', ..]))
        });
        assert!(
            all_pages(|last| index.deleted_below(top, last).unwrap()) == expected,
            "{}",
            top.escape_ascii()
        );
    }
}

fn deleted_files_are_listed_by_directory(site: &Site<'_>) {
    let index = activate(&site.location);
    // The encoded FIDs have different lengths, and one directory needs several pages.
    let parents = [fid(1), fid(2), fid(300), Fid::new(u64::MAX, u32::MAX, 0)];
    let parent_of = |number: u32| parents[if number < 30 { number as usize % 4 } else { 1 }];
    let files: Vec<_> =
        (1..1200).map(|number| Deleted { parent: parent_of(number), ..deleted(number, "a/b") }).collect();
    commit(&index, |change| change.add_deleted = files.clone());

    for parent in parents.into_iter().chain([fid(3)]) {
        let mut found = Vec::new();
        index.for_each_deleted_in(parent, |file| found.push(file.fid)).unwrap();
        found.sort();
        let expected: Vec<_> =
            files.iter().filter(|file| file.parent == parent).map(|file| file.fid).collect();
        assert_eq!(found, expected, "{parent}");
    }
}

fn copy_states_change_only_from_the_expected_state(site: &Site<'_>) {
    let index = activate(&site.location);
    let absent = Deleted { copy: CopyState::Absent, ..deleted(2, "b") };
    commit(&index, |change| change.add_deleted = vec![deleted(1, "first"), deleted(1, "second"), absent]);
    commit(&index, |change| {
        change.add_deleted = vec![deleted(1, "third")];
        change.expire_deleted = vec![fid(1), fid(2)];
    });
    assert_eq!(index.deleted(&[fid(2), fid(1)]).unwrap(), [None, Some(deleted(1, "first"))]);
    let command = Database::open(&site.location).unwrap();
    let undeleting = CopyState::Undeleting(fid(9));
    assert!(command.swap_copy_state(fid(1), CopyState::Kept, Some(undeleting)).unwrap());
    assert!(!index.swap_copy_state(fid(1), CopyState::Kept, Some(CopyState::Removing)).unwrap());
    assert!(!index.swap_copy_state(fid(1), CopyState::Undeleting(fid(8)), None).unwrap());
    assert_eq!(all_deleted(&index)[0].copy, undeleting);
    assert!(command.swap_copy_state(fid(1), undeleting, None).unwrap());
    assert_eq!(all_deleted(&index), []);
}

fn an_update_keeps_the_state_of_the_copy(site: &Site<'_>) {
    let index = activate(&site.location);
    let copy = CopyState::HardLinkOf(fid(9));
    commit(&index, |change| change.add_deleted = vec![Deleted { copy, ..deleted(1, "preliminary") }]);
    commit(&index, |change| {
        change.update_deleted = vec![logged_deletion(1, "final"), logged_deletion(2, "absent")]
    });
    assert_eq!(all_deleted(&index), [Deleted { copy, ..logged_deletion(1, "final") }]);
}

fn former_names_are_kept_until_their_cutoff(site: &Site<'_>) {
    let index = activate(&site.location);
    let names =
        [(1, 255), (1, 256), (1, 256), (2, 300), (3, 300)].map(|(number, time)| former_name(number, time));
    commit(&index, |change| change.add_former_names = names.to_vec());
    assert_eq!(index.former_names(&[fid(1), fid(2), fid(4)]).unwrap().len(), 3);

    commit(&index, |change| change.forget_names_before = Some(RecordTime(256)));
    assert_eq!(index.former_names(&[fid(1)]).unwrap(), [former_name(1, 256)]);
}

fn a_command_adds_the_row_of_an_undeleted_file(site: &Site<'_>) {
    let index = activate(&site.location);
    commit(&index, |change| change.put_rows = vec![row(1, 5), row(2, 5)]);
    Database::open(&site.location).unwrap().add_undeleted(&row_with_xattrs(1)).unwrap();
    assert_eq!(all_rows(&index), [row_with_xattrs(1), row(2, 5)]);
    assert_eq!(index.peek(Queue::Changes, 1).unwrap()[0].changes, [Change::ReadAgain(fid(1))]);
}

/// The changes of format 1.
pub fn every_change() -> Vec<Change> {
    vec![
        Change::ReadAgain(fid(1)),
        Change::Restored(fid(2)),
        Change::LastLinkRemoved { fid: fid(3), had_copy: false },
        Change::LastLinkRemoved { fid: fid(4), had_copy: true },
        Change::Migrated { old: fid(5), new: fid(6) },
    ]
}

fn queues_keep_their_order(site: &Site<'_>) {
    let index = activate(&site.location);
    commit(&index, |change| {
        change.push = vec![(Queue::Changes, every_change()), (Queue::Directories, every_change())];
        change.push.extend((1..=1100).map(|number| (Queue::Changes, vec![Change::ReadAgain(fid(number))])));
    });
    let peek = |min_changes| index.peek(Queue::Changes, min_changes).unwrap();
    assert_eq!([1, 5, 6, 9999].map(|min_changes| peek(min_changes).len()), [1, 1, 2, 1101]);
    assert_eq!(peek(1)[0].changes, every_change());
    let following = index.peek_after(Queue::Changes, peek(1)[0].id, 2).unwrap();
    assert_eq!(following, peek(7)[1..]);
    commit(&index, |change| change.pop = vec![peek(1)[0].id]);
    assert_eq!(peek(1)[0].changes, [Change::ReadAgain(fid(1))]);
    let queues = [Queue::Changes, Queue::Directories, Queue::FailedChanges];
    assert_eq!(queues.map(|queue| index.queue_size(queue).unwrap().changes), [1100, 5, 0]);
}

pub fn deferral(number: u32, attempts: u32) -> Deferral {
    Deferral { fid: fid(number), until: Timestamp(99), attempts, reason: "é\0".to_owned() }
}

fn deferrals_belong_to_one_rule(site: &Site<'_>) {
    let index = activate(&site.location);
    for rule in ["a", "b", "c"] {
        commit(&index, |change| {
            change.put_deferrals = (1..=5).map(|number| (rule.into(), deferral(number, 1))).collect()
        });
    }
    commit(&index, |change| {
        change.clear_deferrals = vec!["c".into()];
        change.drop_deferrals = vec![("a".into(), fid(2)), ("b".into(), fid(3))];
        change.put_deferrals = vec![("a".into(), deferral(4, 2)), ("a".into(), deferral(4, 3))];
    });
    let of = |rule| index.deferrals(rule, fid(1), fid(4)).unwrap();
    assert_eq!(of("a"), [deferral(3, 1), deferral(4, 3)]);
    assert_eq!(of("b"), [deferral(2, 1), deferral(4, 1)]);
    assert_eq!(of("c"), []);
}

fn notice(rule: &str, number: u32, owner: u32) -> Notice {
    Notice { fid: fid(number), rule: rule.to_owned(), owner, size: 4096, ..Notice::default() }
}

fn a_file_has_one_notice(site: &Site<'_>) {
    let index = activate(&site.location);
    commit(&index, |change| {
        change.put_notices = vec![notice("a", 1, 7), notice("a", 2, 8), notice("a", 3, 7), notice("c", 4, 7)];
    });
    let publication = Some(Publication { due: Timestamp(99), end: Uptime(5) });
    let published = Notice { publication, ..notice("b", 3, 7) };
    commit(&index, |change| {
        change.clear_notices = vec!["c".into()];
        change.drop_notices = vec![("a".into(), fid(1)), ("b".into(), fid(2))];
        change.put_notices = vec![notice("b", 3, 9), published.clone()];
    });

    assert_eq!(index.notices(&[fid(3), fid(1)]).unwrap(), [Some(published.clone()), None]);
    assert_eq!(index.notices_after(None, fid(1)).unwrap(), [notice("a", 2, 8), published.clone()]);
    assert_eq!(index.notices_after(Some(7), fid(1)).unwrap(), [published]);
    assert_eq!(index.notices_after(None, fid(3)).unwrap(), []);
}

fn the_sample_of_a_notice_is_read(site: &Site<'_>) {
    let index = activate(&site.location);
    commit(&index, |change| change.put_notices = vec![notice("a", 1, 7)]);
    let hex = include_str!("../../../../tests/data/formats/purge-notice-1.txt").trim();
    (site.sql)(&match site.location {
        IndexLocation::Sqlite(_) => format!("UPDATE notices SET data = x'{hex}'"),
        IndexLocation::Postgres { .. } => format!("UPDATE notices SET data = decode('{hex}', 'hex')"),
    });

    let publication = Some(Publication { due: Timestamp(1_800_000_000), end: Uptime(604_801) });
    let expected = Notice { last_use: Timestamp(1_700_000_000), publication, ..notice("a", 1, 7) };
    assert_eq!(index.notices(&[fid(1)]).unwrap(), [Some(expected)]);
}

fn a_failed_commit_changes_nothing(site: &Site<'_>) {
    let index = activate(&site.location);
    let put_documents = vec![("key".into(), "1".into()), ("key".into(), "\"é\"".into())];
    let transaction = Transaction { put_rows: vec![row(1, 7)], put_documents, ..Transaction::default() };
    (site.sql)("ALTER TABLE documents RENAME TO hidden");
    assert_message(index.commit(&transaction), "documents");
    assert_eq!(all_rows(&index), []);
    assert!(Database::activate(&site.location).unwrap().is_none());
    (site.sql)("ALTER TABLE hidden RENAME TO documents");
    assert_eq!(index.document("key").unwrap(), None);
    index.commit(&transaction).unwrap();
    assert_eq!(index.document("key").unwrap().unwrap(), "\"é\"");
}

fn only_one_engine_is_active(site: &Site<'_>) {
    let first = activate(&site.location);
    assert!(Database::activate(&site.location).unwrap().is_none());
    commit(&first, |change| change.put_rows = vec![row(1, 7)]);
    drop(first);
    let second = activate(&site.location);
    assert_eq!(all_rows(&second), [row(1, 7)]);
    (site.sql)("UPDATE policy_index SET epoch = 1");
    assert_eq!(second.commit(&Transaction::default()), Err(Error::Superseded));
    assert_eq!(second.swap_copy_state(fid(1), CopyState::Kept, None), Err(Error::Superseded));
}

fn commands_neither_create_nor_commit(site: &Site<'_>) {
    for _ in 0..2 {
        assert_index_error(Database::open(&site.location));
    }
    activate(&site.location);
    assert_index_error(Database::open(&site.location).unwrap().commit(&Transaction::default()));
}

/// Changes that make an index unusable, each with a part of the resulting error.
const UNKNOWN_DATABASES: [(&str, &str); 2] =
    [("UPDATE policy_index SET version = 4", "version 4"), ("DROP TABLE policy_index", "another program")];

fn try_to_activate(site: &Site<'_>) -> Result<Database, Error> {
    harness::poll(harness::wait_limit(), || Database::activate(&site.location).transpose()).unwrap()
}

fn unknown_databases_are_refused(site: &Site<'_>) {
    activate(&site.location);
    for (sql, _) in UNKNOWN_DATABASES {
        (site.sql)(sql);
        assert_index_error(Database::open(&site.location));
        assert_index_error(try_to_activate(site));
    }
}

fn errors_name_their_cause(site: &Site<'_>) {
    assert_message(Database::open(&site.location), "does not exist yet");

    activate(&site.location);
    let commit = Database::open(&site.location).unwrap().commit(&Transaction::default());
    assert_message(commit, "only the active engine");

    for (sql, cause) in UNKNOWN_DATABASES {
        (site.sql)(sql);
        assert_message(Database::open(&site.location), cause);
        assert_message(try_to_activate(site), cause);
    }
}

fn many_threads_share_the_connections(site: &Site<'_>) {
    let index = &activate(&site.location);
    commit(index, |change| change.put_rows = (1..=110).map(|number| row(number, 7)).collect());
    let start = std::sync::Barrier::new(110);
    std::thread::scope(|scope| {
        for _ in 0..110 {
            scope.spawn(|| {
                start.wait();
                assert_eq!(all_rows(index).len(), 110);
            });
        }
    });
}

fn a_busy_writer_does_not_starve_another(site: &Site<'_>) {
    const TURNS: u32 = 20;
    let index = activate(&site.location);
    let large =
        Transaction { put_rows: (1..500).map(|number| row(number, 7)).collect(), ..Transaction::default() };
    let large_commits = AtomicU32::new(0);
    std::thread::scope(|scope| {
        let other = scope.spawn(|| {
            harness::poll(harness::wait_limit(), || {
                (large_commits.load(Ordering::Relaxed) > 0).then_some(())
            });
            for _ in 0..TURNS {
                commit(&index, |change| change.enqueue(Queue::Changes, &every_change()));
            }
        });
        while !other.is_finished() {
            index.commit(&large).unwrap();
            assert!(large_commits.fetch_add(1, Ordering::Relaxed) < 10 * TURNS);
        }
    });
}
