//! Tests the stored reports, the history, and the blocks in the rows.

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_policy_api::index::Scan;
use coordinatool_policy_api::survey::history::{DailySum, DailyUsage};
use coordinatool_policy_api::survey::profiles::OwnerKind;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::allocation::Allocation;
use coordinatool_policy_core::config::{self, NoAccounts};
use coordinatool_policy_core::documents;
use coordinatool_policy_core::documents::IndexerState;
use coordinatool_policy_core::file::{Attributes, Entry, FileType, Row};
use coordinatool_policy_core::ports::{Change, Clock, Index, Queue, Transaction};
use coordinatool_policy_core::survey::history::load_day;
use coordinatool_policy_core::survey::report::Report;
use coordinatool_policy_core::survey::{LARGE_INDEX_FILES, Survey};
use coordinatool_policy_core::{Fid, Step};
use coordinatool_policy_index::Database;

use crate::conformance::Site;
use crate::support::{activate, all_rows, commit, fid, sqlite};

const DAY: i64 = 86_400;
const NOW: Timestamp = Timestamp(1_800_000_000);
const ROOT: u32 = 1;
const DIRECTORY: u32 = 2;

struct FixedClock(Timestamp);

impl Clock for FixedClock {
    fn now(&self) -> Now {
        Now { mono: Mono::default(), wall: Wall(self.0.0 * 1_000_000_000) }
    }
}

fn survey(index: &Database, now: Timestamp) {
    let config = config::parse("mount: /m\nchangelog_user: none", &NoAccounts).unwrap().config;
    let mut survey = Survey::new(Vec::new());
    while survey.step(&config, index, &FixedClock(now)).unwrap() == Step::Busy {}
}

fn end_scan(index: &Database) {
    let state = IndexerState { completed_scan: Some(Scan::default()), ..IndexerState::default() };
    documents::commit(index, IndexerState::KEY, &state, Transaction::default()).unwrap();
}

fn row(number: u32, parent: Fid, name: &[u8], attributes: Attributes) -> Row {
    Row { entry: Entry { fid: fid(number), parent, name: name.into(), attributes }, ..Row::default() }
}

/// A directory with three files, which have one user and one kind of allocation each.
fn rows() -> Vec<Row> {
    let directory = Attributes { file_type: FileType::Directory, ..Attributes::default() };
    let mut rows = vec![
        row(ROOT, Fid::default(), b"", directory.clone()),
        row(DIRECTORY, fid(ROOT), b"\xff", directory),
    ];
    for (uid, allocation) in
        (3..).zip([Allocation::Unknown, Allocation::Provisional(512), Allocation::Final(4096)])
    {
        let file =
            Attributes { uid, gid: 9, size: 1 << uid, allocation, ctime: NOW, ..Attributes::default() };
        rows.push(row(uid, fid(DIRECTORY), format!("f{uid}").as_bytes(), file));
    }
    rows
}

fn history(index: &Database, kind: OwnerKind, now: Timestamp) -> Vec<DailyUsage> {
    DailyUsage::kept_days(now).filter_map(|day| load_day(index, kind, day).unwrap()).collect()
}

fn fill(index: &Database) {
    commit(index, |transaction| transaction.put_rows = rows());
    end_scan(index);
    survey(index, NOW);
}

/// Checks an index that [`fill`] has written.
pub fn check_filled(index: &Database) {
    assert_eq!(all_rows(index), rows());

    let Report { profiles, largest, .. } = Report::load(index).unwrap().unwrap();
    assert_eq!((profiles.time, profiles.complete, profiles.total.all.bytes), (NOW, true, 56));
    assert_eq!((profiles.total.allocated_bytes(), profiles.total.known_allocated_bytes), (None, 4608));
    assert_eq!((profiles.by_group.owners[0].id, profiles.by_project.unknown.all.files), (9, 3));
    assert_eq!((largest[0].path.as_deref(), largest[0].allocated_bytes), (Some(&b"\xff/f5"[..]), Some(4096)));

    let [mut day] = <[_; 1]>::try_from(history(index, OwnerKind::User, NOW)).unwrap();
    let owners: Vec<_> = day.owners.iter().map(|owner| (owner.id, owner.sum.allocated_bytes)).collect();
    assert_eq!(owners, [(5, Some(4096)), (4, Some(512)), (3, None)]);
    day.keep_only(&[3]);
    assert_eq!(day.others, DailySum { files: 2, bytes: 48, allocated_bytes: Some(4608) });
}

pub fn a_survey_is_stored_with_its_day(site: &Site<'_>) {
    let index = activate(&site.location);
    fill(&index);
    check_filled(&index);
}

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
