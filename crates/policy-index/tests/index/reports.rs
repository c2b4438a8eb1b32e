//! A small index with a stored report, for the tests of both databases.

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
use coordinatool_policy_core::ports::{Clock, Transaction};
use coordinatool_policy_core::survey::Survey;
use coordinatool_policy_core::survey::history::load_day;
use coordinatool_policy_core::survey::report::Report;
use coordinatool_policy_core::{Fid, Step};
use coordinatool_policy_index::Database;

use crate::conformance::Site;
use crate::support::{activate, all_rows, commit, fid};

pub const NOW: Timestamp = Timestamp(1_800_000_000);
const ROOT: u32 = 1;
pub const DIRECTORY: u32 = 2;

struct FixedClock(Timestamp);

impl Clock for FixedClock {
    fn now(&self) -> Now {
        Now { mono: Mono::default(), wall: Wall(self.0.0 * 1_000_000_000) }
    }
}

pub fn survey(index: &Database, now: Timestamp) {
    let config = config::parse("mount: /m\nchangelog_user: none", &NoAccounts).unwrap().config;
    let mut survey = Survey::new(Vec::new());
    while survey.step(&config, index, &FixedClock(now)).unwrap() == Step::Busy {}
}

pub fn end_scan(index: &Database) {
    let state = IndexerState { completed_scan: Some(Scan::default()), ..IndexerState::default() };
    documents::commit(index, IndexerState::KEY, &state, Transaction::default()).unwrap();
}

pub fn row(number: u32, parent: Fid, name: &[u8], attributes: Attributes) -> Row {
    Row { entry: Entry { fid: fid(number), parent, name: name.into(), attributes }, ..Row::default() }
}

/// A directory with three files, which have one user and one kind of allocation each.
pub fn rows() -> Vec<Row> {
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

pub fn history(index: &Database, kind: OwnerKind, now: Timestamp) -> Vec<DailyUsage> {
    DailyUsage::kept_days(now).filter_map(|day| load_day(index, kind, day).unwrap()).collect()
}

pub fn fill(index: &Database) {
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
