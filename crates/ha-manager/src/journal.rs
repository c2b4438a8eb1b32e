//! The state on disk: a thread appends what the engine records, so that a hung disk stops neither heartbeats nor status.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use coordinatool_ha_core::election::etcd;
use coordinatool_ha_core::engine::LostState;
use coordinatool_ha_model::state::{Record, State, log};
use coordinatool_system::files::{lock_directory, read_up_to};
use coordinatool_system::records_file::RecordsFile;

/// The file is written anew when it has grown beyond this, in bytes, or to twice the size it had then.
const COMPACT: u64 = 1 << 20;
/// Larger files are not ours.
const MAX_FILE: u64 = 1 << 30;
/// Of the thread, in bytes: all of it stays in memory.
const STACK: usize = 256 << 10;
/// When what could not be written is tried again.
const RETRY: Duration = Duration::from_millis(500);

/// Name of the file in the state directory.
pub const FILE: &str = "state";

/// What the thread is given.
#[derive(Debug)]
pub enum Job {
    /// A commit.
    Append(u64, Vec<Record>),
    /// A whole file with the sum of all commits before. It is made of the engine's state, which spares a second one in memory.
    Compact(Vec<u8>),
}

/// What the thread says, or the tasks that stand for etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Report {
    /// All batches up to this one are durable.
    Durable(u64),
    /// It is time for [`Job::Compact`].
    Long,
    /// Nothing can be stored now: why. It is tried again until it can.
    Failing(String),
    /// What came of a request to etcd.
    Answered(Result<etcd::Answer, etcd::Error>),
    /// What is wrong with members of etcd.
    Warnings(Vec<String>),
    /// This manager leads no more: why.
    Deposed(String),
}

/// The state directory, locked.
#[derive(Debug)]
pub struct Journal {
    file: RecordsFile,
    compact_at: u64,

    _lock: File,
}

impl Journal {
    /// Locks the directory, which is made if it is not there, and reads what is in it. A file that is damaged is kept aside.
    /// Where there is none yet, it begins with the records that `earlier` gives.
    ///
    /// # Errors
    /// When another manager uses it, a newer version wrote it, it cannot be used, or `earlier` fails.
    pub fn open(
        directory: &Path,
        earlier: impl FnOnce() -> io::Result<Vec<Record>>,
    ) -> io::Result<(Self, State, LostState)> {
        let lock = lock(directory)?;
        let path = directory.join(FILE);
        let (state, lost) = match fs::metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let mut state = State::default();
                earlier()?.iter().for_each(|record| state.apply(record));
                (state, LostState::Absent)
            }
            Err(error) => return Err(at(&path, error)),
            Ok(_) => {
                let found = read(&path)?;
                (found.state, found.damage.map_or(LostState::No, LostState::Damaged))
            }
        };
        let file =
            log::file(&state).map_err(io::Error::from).and_then(|bytes| RecordsFile::create(&path, &bytes));
        let file = file.map_err(|error| at(&path, error))?;
        let compact_at = COMPACT.max(2 * file.length());
        let journal = Self { file, compact_at, _lock: lock };
        Ok((journal, state, lost))
    }

    /// Returns once they are durable, however often that must be tried.
    fn append(&mut self, commit: u64, records: &[Record], report: impl Fn(Report)) {
        while let Err(error) =
            log::lines(records).map_err(io::Error::from).and_then(|lines| self.file.append(&lines))
        {
            report(Report::Failing(at(self.file.path(), error).to_string()));
            std::thread::sleep(RETRY);
        }
        report(Report::Durable(commit));
        if self.file.length() > self.compact_at {
            self.compact_at = u64::MAX;
            report(Report::Long);
        }
    }

    fn compact(&mut self, whole: &[u8]) {
        if let Err(error) = self.file.replace(whole) {
            tracing::warn!("{} is not written anew: {error}", self.file.path().display());
        }
        self.compact_at = COMPACT.max(2 * self.file.length());
    }

    /// Starts the thread. Batches are made durable in order, several at once where they wait.
    ///
    /// # Errors
    /// When there can be no thread.
    pub fn start(mut self, report: impl Fn(Report) + Send + 'static) -> io::Result<mpsc::Sender<Job>> {
        let (sender, receiver) = mpsc::channel::<Job>();
        std::thread::Builder::new().name("journal".to_owned()).stack_size(STACK).spawn(move || {
            let mut next = None;
            while let Some(job) = next.take().or_else(|| receiver.recv().ok()) {
                match job {
                    Job::Append(mut commit, mut records) => {
                        for job in receiver.try_iter().take(1000) {
                            let Job::Append(later, more) = job else {
                                next = Some(job);
                                break;
                            };
                            commit = later;
                            records.extend(more);
                        }
                        self.append(commit, &records, &report);
                    }
                    Job::Compact(whole) => self.compact(&whole),
                }
            }
        })?;
        Ok(sender)
    }
}

pub(super) fn at(path: &Path, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

pub(super) fn lock(directory: &Path) -> io::Result<File> {
    lock_directory(directory, |_| "another manager uses this directory".to_owned())
        .map_err(|error| at(directory, error))
}

/// A file that is damaged is kept aside.
pub(super) fn read(path: &Path) -> io::Result<log::Recovered> {
    let read = File::open(path).and_then(|file| read_up_to(file, MAX_FILE)).and_then(|bytes| {
        let found = log::recover(&bytes).map_err(io::Error::other)?;
        if found.damage.is_some() {
            keep_aside(path, &bytes)?;
        }
        Ok(found)
    });
    read.map_err(|error| at(path, error))
}

fn keep_aside(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let aside =
        (0..1000).map(|number| path.with_extension(format!("damaged.{number}"))).find(|path| !path.exists());
    let Some(aside) = aside else { return Ok(()) };
    let mut file = OpenOptions::new().create_new(true).write(true).mode(0o600).open(&aside)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    tracing::error!("{} is damaged: it is kept as {}", path.display(), aside.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_model::ids::{Epoch, ManagerId};

    use super::*;

    fn nothing() -> io::Result<Vec<Record>> {
        Ok(Vec::new())
    }

    #[test]
    fn what_was_before_is_read_once_and_at_once_durable() {
        let directory = tempfile::tempdir().unwrap();
        let failed = Journal::open(directory.path(), || Err(io::Error::other("unreadable"))).unwrap_err();
        assert_eq!(failed.to_string(), "unreadable");
        let (_, first, lost) = Journal::open(directory.path(), || Ok(vec![reign(3)])).unwrap();
        assert_eq!((first.epoch, lost), (Epoch(3), LostState::Absent));
        let (_, second, lost) = Journal::open(directory.path(), || Ok(vec![reign(9)])).unwrap();
        assert_eq!((second, lost), (first, LostState::No));
    }

    fn reign(epoch: u64) -> Record {
        Record::Reign { manager: ManagerId(7), epoch: Epoch(epoch) }
    }

    #[test]
    fn states_survive() {
        let directory = tempfile::tempdir().unwrap();
        let (mut journal, state, lost) = Journal::open(directory.path(), nothing).unwrap();
        assert_eq!((state, lost), (State::default(), LostState::Absent));
        for epoch in 1..20 {
            journal.compact_at = if epoch % 3 == 0 { 1 } else { COMPACT };
            let is_long = std::cell::Cell::new(false);
            journal.append(epoch, &[reign(epoch)], |report| is_long.set(report == Report::Long));
            assert_eq!(is_long.get(), epoch % 3 == 0);
            if is_long.get() {
                journal.compact(&log::file(&State { epoch: Epoch(epoch), ..State::default() }).unwrap());
            }
        }
        assert!(
            Journal::open(directory.path(), nothing).unwrap_err().to_string().contains("another manager")
        );
        drop(journal);
        let path = directory.path().join(FILE);
        let mut bytes = fs::read(&path).unwrap();
        bytes.extend(b"torn");
        fs::write(&path, &bytes).unwrap();
        let (journal, state, lost) = Journal::open(directory.path(), nothing).unwrap();
        assert_eq!((state.epoch, lost), (Epoch(19), LostState::No));
        drop(journal);
        bytes[20] ^= 1;
        fs::write(&path, &bytes).unwrap();
        let (_, _, lost) = Journal::open(directory.path(), nothing).unwrap();
        assert!(matches!(lost, LostState::Damaged(_)));
        assert_eq!(fs::read(directory.path().join("state.damaged.0")).unwrap(), bytes);
    }

    #[test]
    fn batches_are_reported_in_order() {
        let directory = tempfile::tempdir().unwrap();
        let (journal, ..) = Journal::open(directory.path(), nothing).unwrap();
        let (reports, received) = mpsc::channel();
        let sender = journal.start(move |report| reports.send(report).unwrap()).unwrap();
        for number in 1..=50 {
            sender.send(Job::Append(number, vec![reign(number)])).unwrap();
        }
        let mut last = 0;
        while last < 50 {
            let Report::Durable(number) = received.recv().unwrap() else { panic!("it can be stored") };
            assert!(number > last);
            last = number;
        }
    }
}
