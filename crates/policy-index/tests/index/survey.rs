//! Tests the core's survey and status on a real index.

use std::cell::Cell;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_policy_api::file::HsmState;
use coordinatool_policy_api::index::{Gap, MdtIndex, Scan};
use coordinatool_policy_api::status::EngineStatus;
use coordinatool_policy_api::survey::usage::Usage;
use coordinatool_policy_api::time::{Timestamp, Uptime};
use coordinatool_policy_core::config::{self, Config, NoAccounts};
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::documents;
use coordinatool_policy_core::documents::{Cursor, IndexerState};
use coordinatool_policy_core::file::{Attributes, Entry, FileType, Hsm, Row};
use coordinatool_policy_core::ports::{Change, Clock, Queue, Transaction};
use coordinatool_policy_core::survey::{Survey, load_usage};
use coordinatool_policy_core::{Fid, Step, status};
use coordinatool_policy_index::Database;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_NOARCHIVE, HS_RELEASED};

use crate::support::{activate, all_deleted, commit, deleted, fid, sqlite};

const DAY: u64 = 86_400;
const NOW: Timestamp = Timestamp(1_800_000_000);
const MDT: MdtIndex = MdtIndex(0);
const POLICY: &str = r#"
mount: /mnt/lustre
changelog_user: cl1
exclude: path under "scratch"
keep_deleted: 30d
unarchived_alert: 2d
rules:
  - {name: archive, action: archive, when: last_access > 5d, quiet: 1h}
"#;

/// The monotonic time advances by a second with each reading.
#[derive(Default)]
struct Ticks(Cell<Mono>);

impl Clock for Ticks {
    fn now(&self) -> Now {
        let mono = self.0.replace(self.0.get() + Duration::from_secs(1));
        Now { mono, wall: Wall(NOW.0 * 1_000_000_000) }
    }
}

fn config() -> Config {
    config::parse(POLICY, &NoAccounts).unwrap().config
}

fn survey(index: &Database) -> Usage {
    let mut survey = Survey::new(vec![MDT]);
    let config = config();
    let clock = Ticks::default();
    let mut steps = std::iter::repeat_with(|| survey.step(&config, index, &clock).unwrap());
    let busy = steps.position(|step| step == Step::Idle).unwrap();
    let rest = steps.take(1000).position(|step| step == Step::Busy).unwrap() + 1;
    assert_eq!(rest, 20 * busy);
    load_usage(index).unwrap().unwrap()
}

fn store(index: &Database, key: &str, document: &impl serde::Serialize) {
    documents::commit(index, key, document, Transaction::default()).unwrap();
}

#[test]
fn a_survey_tells_covered_and_overdue_data_apart() {
    let directory = tempfile::tempdir().unwrap();
    let index = activate(&sqlite(directory.path()));
    let root = fid(1000);
    let scratch = fid(1001);
    let mut rows = Vec::new();
    for (fid, parent, name) in [(root, Fid::default(), ""), (scratch, root, "scratch")] {
        let attributes = Attributes { file_type: FileType::Directory, size: 4096, ..Attributes::default() };
        rows.push(Row { entry: Entry { fid, parent, name: name.into(), attributes }, ..Row::default() });
    }
    // Each size is one bit, so a sum identifies its files.
    for (size, parent, flags, days) in [
        (1, root, 0, -1),
        (2, root, 0, 6),
        (4, root, 0, 8),
        (8, root, HS_ARCHIVED | HS_DIRTY, 30),
        (16, scratch, 0, 100),
        (32, root, HS_NOARCHIVE, 90),
        (64, root, HS_ARCHIVED, 365),
        (128, root, HS_ARCHIVED | HS_RELEASED, 5000),
    ] {
        let atime = Timestamp(NOW.0 - days * DAY as i64);
        let hsm = Hsm { flags, ..Hsm::default() };
        let attributes = Attributes { size: u64::from(size), atime, hsm, links: 2, ..Attributes::default() };
        let lacks_copy_since = attributes.lacks_copy().then_some(atime);
        let entry = Entry { fid: fid(size), parent, name: "file".into(), attributes };
        rows.push(Row { entry, lacks_copy_since, ..Row::default() });
    }
    commit(&index, |transaction| transaction.put_rows = rows);
    let Usage { headline, by_age, by_state, by_user, .. } = survey(&index);
    let parts = [headline.unarchived, headline.covered, headline.overdue];
    assert_eq!(parts.map(|part| part.amount.bytes), [63, 2 + 4 + 8, 4 + 8]);
    assert_eq!(parts.map(|part| part.oldest.unwrap().fid), [16, 8, 8].map(fid));
    assert_eq!(by_age.iter().map(|class| class.tally.bytes).collect::<Vec<_>>(), [1, 2, 4, 8, 48, 64, 128]);
    assert_eq!(by_state[&HsmState::Dirty].bytes, 8);
    let tally = by_user.top[0].tally;
    assert_eq!((tally.bytes, tally.released_bytes, tally.unarchived_bytes), (255, 128, 63));
}

#[test]
fn old_records_expire_unless_an_undelete_needs_them() {
    use CopyState::{Absent, Kept, Migrated, Removing};
    use FileType::{Directory, File, Symlink};
    let directory = tempfile::tempdir().unwrap();
    let index = activate(&sqlite(directory.path()));
    let tree = fid(1);
    let living = fid(1000);
    let records = [
        (Directory, 9, living, 11, Absent, 0, true),
        (File, 9, tree, 10, Kept, HS_ARCHIVED, true),
        (Symlink, 9, tree, 9, Absent, 0, true),
        (File, 0, tree, 10, Absent, 0, true),
        (File, 9, tree, 10, Absent, 0, false),
        (File, 0, living, 10, Absent, 0, false),
        (Directory, 9, living, 20, Absent, 0, false),
        (File, 9, living, 20, Removing, HS_ARCHIVED, true),
        (File, 9, living, 20, Migrated(living), HS_ARCHIVED, true),
        (File, 9, living, 20, Migrated(living), 0, false),
        (File, 9, living, 69, Absent, 0, false),
        (File, 9, living, 70, Absent, 0, true),
        // 13 and 14: another tree, deleted on the same day, without any copy.
        (Directory, 9, living, 10, Absent, 0, false),
        (Symlink, 9, fid(13), 10, Absent, 0, false),
        // 15 to 19: a tree with a copy in one of its two branches.
        (Directory, 9, living, 10, Absent, 0, true),
        (Directory, 9, fid(15), 10, Absent, 0, true),
        (File, 9, fid(16), 10, Kept, HS_ARCHIVED, true),
        (Directory, 9, fid(15), 10, Absent, 0, true),
        (File, 0, fid(18), 10, Absent, 0, true),
    ];
    let mut expected = Vec::new();
    for (number, (file_type, size, parent, day, copy, flags, is_kept)) in (1..).zip(records) {
        let hsm = Hsm { flags, ..Hsm::default() };
        let attributes = Attributes { file_type, size, hsm, ..Attributes::default() };
        let record = Deleted { parent, attributes, uptime: Uptime(day * DAY), copy, ..deleted(number, "a") };
        expected.extend(is_kept.then_some(record.fid));
        commit(&index, |transaction| transaction.add_deleted.push(record));
    }
    store(
        &index,
        IndexerState::KEY,
        &IndexerState { changes_applied_until: Uptime(100 * DAY), ..IndexerState::default() },
    );
    assert_eq!(survey(&index).headline.deleted_with_copy.files, 2);
    assert_eq!(all_deleted(&index).iter().map(|file| file.fid).collect::<Vec<_>>(), expected);
}

#[test]
fn numbers_from_an_incomplete_index_are_marked() {
    let directory = tempfile::tempdir().unwrap();
    let index = activate(&sqlite(directory.path()));
    let status = || status::load(EngineStatus::default(), &config().policy, &[MDT], &index, NOW).unwrap();
    let is_complete = || status().headline.unwrap().complete;
    let end_scan = |gaps| {
        let completed_scan = Some(Scan { gaps: [(MDT, gaps)].into(), ..Scan::default() });
        store(&index, IndexerState::KEY, &IndexerState { completed_scan, ..IndexerState::default() });
    };
    assert_eq!(status().headline, None);
    assert_eq!(
        status().rules[0].description,
        "archive files that are unchanged for 1 h, if last_access > 5d"
    );
    survey(&index);
    end_scan(0);
    assert!(!is_complete(), "the survey is older than the scan");
    survey(&index);
    assert!(is_complete());

    let last_gap = Some(Gap { time: NOW, number: 1, cause: "purged".into() });
    store(&index, &Cursor::key(MDT), &Cursor { gap_count: 1, last_gap, ..Cursor::default() });
    assert!(!is_complete() && status().changelogs[0].gap.is_some());
    end_scan(1);
    survey(&index);
    assert!(is_complete() && status().changelogs[0].gap.is_none());
    commit(&index, |transaction| transaction.enqueue(Queue::FailedDirectories, &[Change::ReadAgain(fid(1))]));
    assert!(!is_complete());
}
