use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use coordinatool_policy_api::time::Uptime;
use coordinatool_policy_core::Step;
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::documents::{self, IndexerState};
use coordinatool_policy_core::ports::{Index, Transaction};
use coordinatool_policy_index::journal::{Error, FILE_NAME, Writer, format};
use coordinatool_policy_index::{Database, Journal};
use harness::{poll, wait_limit};
use tempfile::{TempDir, tempdir};

use crate::support::{activate, all_deleted, commit, deleted, fid, sqlite};

struct Site(TempDir);

impl Site {
    /// Returns an index named `old`, whose one record is in the journal.
    fn start() -> (Self, Database, Writer) {
        let site = Self(tempdir().unwrap());
        let index = site.index("old");
        let mut writer = site.writer(&index).unwrap();
        drain(&mut writer).unwrap();
        add(&index, 1);
        drain(&mut writer).unwrap();
        (site, index, writer)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn file(&self) -> PathBuf {
        self.path("journal").join(FILE_NAME)
    }

    fn index(&self, name: &str) -> Database {
        activate(&sqlite(&self.path(name)))
    }

    fn writer(&self, index: &Database) -> Result<Writer, Error> {
        Writer::recover(index.clone(), &self.path("journal"), "testfs")
    }

    /// Returns the records that a new index would get.
    fn recovered(&self) -> Vec<Deleted> {
        let directory = tempdir().unwrap();
        let index = activate(&sqlite(directory.path()));
        self.writer(&index).unwrap();
        all_deleted(&index)
    }
}

fn drain(writer: &mut Writer) -> Result<(), Error> {
    while writer.step()? == Step::Busy {}
    Ok(())
}

fn add(index: &Database, number: u32) {
    commit(index, |change| change.add_deleted = vec![deleted(number, "a")]);
}

fn restarted(number: u32) -> Deleted {
    Deleted { uptime: Uptime(0), ..deleted(number, "a") }
}

#[test]
fn changes_by_the_engine_and_by_commands_are_recovered() {
    let (site, index, mut writer) = Site::start();
    add(&index, 2);
    drain(&mut writer).unwrap();
    let copy = CopyState::Migrated(fid(9));
    index.swap_copy_state(fid(2), CopyState::Kept, Some(copy)).unwrap();
    Database::open(&sqlite(&site.path("old")))
        .unwrap()
        .swap_copy_state(fid(1), CopyState::Kept, None)
        .unwrap();
    drain(&mut writer).unwrap();
    assert_eq!(site.recovered(), [Deleted { copy, ..restarted(2) }]);
}

#[test]
fn a_crash_after_any_step_neither_loses_records_nor_restarts_grace_periods() {
    for steps in 0..5 {
        let (site, index, _) = Site::start();
        let mut writer = site.writer(&index).unwrap();
        add(&index, 2);
        for _ in 0..steps {
            writer.step().unwrap();
        }
        std::mem::forget(writer);
        assert_eq!(site.recovered()[0], restarted(1));
        index.swap_copy_state(fid(1), CopyState::Kept, None).unwrap();
        drain(&mut site.writer(&index).unwrap()).unwrap();
        assert_eq!(all_deleted(&index), [deleted(2, "a")]);
        assert_eq!(site.recovered(), [restarted(2)]);
        assert_eq!(fs::read_dir(site.path("journal")).unwrap().count(), 1);
    }
}

#[test]
fn an_index_from_a_backup_gets_the_later_records() {
    let (site, index, mut writer) = Site::start();
    let state = IndexerState { uptime: Uptime(9000), ..IndexerState::default() };
    documents::commit(&index, IndexerState::KEY, &state, Transaction::default()).unwrap();
    fs::create_dir(site.path("backup")).unwrap();
    let connection = rusqlite::Connection::open(site.path("old/index.sqlite")).unwrap();
    connection.execute("VACUUM INTO $1", [site.path("backup/index.sqlite").to_str()]).unwrap();
    add(&index, 2);
    drain(&mut writer).unwrap();
    let restored = site.index("backup");
    drain(&mut site.writer(&restored).unwrap()).unwrap();
    assert_eq!(
        all_deleted(&restored),
        [1, 2].map(|number| Deleted { uptime: state.uptime, ..deleted(number, "a") })
    );

    add(&index, 3);
    assert!(matches!(drain(&mut writer), Err(Error::OtherEngine)));
    assert_eq!(site.recovered(), [1, 2].map(restarted));
}

#[test]
fn the_journal_is_compacted() {
    let (site, index, mut writer) = Site::start();
    for number in 2..50 {
        commit(&index, |change| change.add_deleted = vec![deleted(number, "x".repeat(100_000))]);
        drain(&mut writer).unwrap();
        index.swap_copy_state(fid(number), CopyState::Kept, None).unwrap();
    }
    drain(&mut writer).unwrap();
    assert!(fs::metadata(site.file()).unwrap().len() < 2 << 20);
    assert_eq!(site.recovered(), [restarted(1)]);
}

#[test]
fn an_interrupted_recovery_is_repeated() {
    let (site, index, mut writer) = Site::start();
    commit(&index, |change| change.add_deleted = (2..=4200).map(|number| deleted(number, "a")).collect());
    drain(&mut writer).unwrap();
    let mut bytes = fs::read(site.file()).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(site.file(), &bytes).unwrap();
    let new = site.index("new");
    let Err(Error::Damaged { offset }) = site.writer(&new) else { panic!("the damage was not noticed") };
    assert!(!all_deleted(&new).is_empty());
    fs::write(site.file(), &bytes[..offset as usize]).unwrap();
    drain(&mut site.writer(&new).unwrap()).unwrap();
    assert_eq!(site.recovered().len(), 4199);
}

#[test]
fn every_damaged_byte_is_noticed_but_a_torn_append_is_ignored() {
    let (site, index, mut writer) = Site::start();
    let first_end = fs::read(site.file()).unwrap().len();
    add(&index, 2);
    drain(&mut writer).unwrap();
    let bytes = fs::read(site.file()).unwrap();
    let read = |bytes: &[u8]| {
        let (_, mut reader) = format::Reader::open(bytes)?;
        std::iter::from_fn(|| reader.next_record().transpose()).collect::<Result<Vec<_>, Error>>()
    };
    for offset in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[offset] ^= 0x10;
        assert!(matches!(read(&damaged), Err(Error::Damaged { .. } | Error::NoHeader)), "byte {offset}");
    }
    for length in first_end..bytes.len() {
        assert_eq!(read(&bytes[..length]).unwrap(), [(fid(1), Some(deleted(1, "a")))]);
    }
}

#[test]
fn untrusted_journals_are_refused() {
    let (site, index, _) = Site::start();
    let foreign = Writer::recover(site.index("new"), &site.path("journal"), "otherfs");
    assert!(matches!(foreign, Err(Error::OtherFileSystem(identity)) if identity == "testfs"));

    let mut newer = Vec::new();
    format::write_header(
        &format::Header { version: 3, file_system: "testfs".into(), generation: 1 },
        &mut newer,
    )
    .unwrap();
    fs::write(site.file(), newer).unwrap();
    assert!(matches!(site.writer(&index), Err(Error::Version(3))));

    fs::set_permissions(site.path("journal"), Permissions::from_mode(0o777)).unwrap();
    assert!(matches!(site.writer(&index), Err(Error::NotPrivate)));
}

#[test]
fn an_outage_is_reported_and_loses_no_commit() {
    let (site, index, _) = Site::start();
    let journal = Journal::start(index.clone(), &site.path("journal"), "testfs").unwrap();
    fs::rename(site.path("journal"), site.path("lost")).unwrap();
    add(&index, 2);
    assert!(poll(wait_limit(), || journal.error()).unwrap().contains("No such file"));
    add(&index, 3);
    fs::create_dir(site.path("journal")).unwrap();
    fs::set_permissions(site.path("journal"), Permissions::from_mode(0o700)).unwrap();
    poll(wait_limit(), || journal.error().is_none().then_some(())).unwrap();
    assert_eq!(site.recovered(), [1, 2, 3].map(restarted));
}
