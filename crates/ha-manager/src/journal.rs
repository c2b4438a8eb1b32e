//! The state file. A separate thread appends the engine's records, so that a hung disk blocks neither
//! heartbeats nor status requests.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use coordinatool_ha_api::ids::ManagerRun;
use coordinatool_ha_core::election::etcd;
use coordinatool_ha_core::election::readiness::Readiness;
use coordinatool_ha_core::engine::LostState;
use coordinatool_ha_model::state::{EventDetails, Record, State, log};
use coordinatool_system::files::{lock_directory, read_up_to};
use coordinatool_system::records_file::RecordsFile;

use crate::etcd::EtcdWarning;

/// The file is compacted when it exceeds both this size and twice its size after the last compaction.
const MIN_COMPACT_BYTES: u64 = 1 << 20;
/// The manager never writes a state file this large, so no more than this is read.
const MAX_FILE_BYTES: u64 = 1 << 30;
/// The stack size of the journal thread. It is small because the manager's memory is locked.
const STACK_BYTES: usize = 256 << 10;
/// The delay before a failed write is retried.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// The maximum number of queued commits that are added to one write.
const MAX_COMBINED_COMMITS: usize = 1000;

/// Name of the file in the state directory.
pub(crate) const FILE: &str = "state";

/// Work for the journal thread.
#[derive(Debug)]
pub(crate) enum Job {
    /// A commit number, its records, and the details of the events among them.
    Append(u64, Vec<Record>, EventDetails),
    /// The new content of the file, which includes all earlier commits. It is serialized from the engine's
    /// state, so that the journal thread needs no copy of the state.
    Compact(Vec<u8>),
}

/// A message to the event loop from the journal thread or from the etcd tasks.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Report {
    /// All commits up to and including this one are durable.
    Durable(u64),
    /// The file has grown enough to need a [`Job::Compact`].
    NeedsCompaction,
    /// Records cannot be stored, for this reason. The write is retried until it succeeds.
    CannotStore(String),
    /// The result of a request to etcd.
    EtcdResponse(Result<etcd::Response, etcd::Error>),
    /// The current warnings about etcd members.
    EtcdWarnings(Vec<EtcdWarning>),
    /// The results of the standbys' checks.
    StandbyReadiness(std::collections::BTreeMap<ManagerRun, Readiness>),
    /// This manager has lost the leadership, for this reason.
    LostLeadership(String),
}

/// The open state file, and the lock on its directory.
#[derive(Debug)]
pub(crate) struct Journal {
    file: RecordsFile,
    compact_at: u64,
    /// The event details that were read when the file was opened. The caller takes them out later.
    event_details: EventDetails,
    _lock: File,
}

impl Journal {
    /// Creates the directory if necessary, locks it, and reads the state file. A copy of a damaged file is
    /// saved, and the file is rewritten. If there is no file yet, the state starts with `initial_records`.
    /// The returned [`LostState`] tells the engine whether the file was missing or damaged.
    ///
    /// # Errors
    /// Fails if another manager uses the directory, a newer version wrote the file, an I/O error occurs, or
    /// `initial_records` fails.
    pub(crate) fn open(
        directory: &Path,
        initial_records: impl FnOnce() -> io::Result<Vec<Record>>,
    ) -> io::Result<(Self, State, LostState)> {
        let lock = lock(directory)?;
        let path = directory.join(FILE);

        let (state, event_details, lost_state) = match fs::metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let mut state = State::default();
                initial_records()?.iter().for_each(|record| state.apply(record));
                (state, EventDetails::default(), LostState::Absent)
            }
            Err(error) => return Err(with_path(&path, error)),
            Ok(_) => {
                let (found, event_details) = read(&path)?;
                (found.state, event_details, found.damage.map_or(LostState::No, LostState::Damaged))
            }
        };

        // Rewrite the file, because nothing can be appended after a torn or damaged record.
        let file = log::file_with_details(&state, &event_details)
            .map_err(io::Error::from)
            .and_then(|bytes| RecordsFile::create(&path, &bytes))
            .map_err(|error| with_path(&path, error))?;
        let compact_at = MIN_COMPACT_BYTES.max(2 * file.length());
        let journal = Self { file, compact_at, event_details, _lock: lock };
        Ok((journal, state, lost_state))
    }

    pub(crate) fn take_event_details(&mut self) -> EventDetails {
        std::mem::take(&mut self.event_details)
    }

    /// Appends the records, retrying until they are durable.
    fn append(&mut self, commit: u64, records: &[Record], details: &EventDetails, report: impl Fn(Report)) {
        while let Err(error) = log::lines_with_details(records, details)
            .map_err(io::Error::from)
            .and_then(|lines| self.file.append(&lines))
        {
            report(Report::CannotStore(with_path(self.file.path(), error).to_string()));
            std::thread::sleep(RETRY_DELAY);
        }
        report(Report::Durable(commit));

        // Request the compaction only once. `compact` sets the next threshold.
        if self.file.length() > self.compact_at {
            self.compact_at = u64::MAX;
            report(Report::NeedsCompaction);
        }
    }

    fn compact(&mut self, whole: &[u8]) {
        if let Err(error) = self.file.replace(whole) {
            tracing::warn!("cannot compact the state file {}: {error}", self.file.path().display());
        }
        self.compact_at = MIN_COMPACT_BYTES.max(2 * self.file.length());
    }

    /// Starts the journal thread. It makes commits durable in order, and combines queued commits into one
    /// write.
    ///
    /// # Errors
    /// Fails if the thread cannot be created.
    pub(crate) fn start(self, report: impl Fn(Report) + Send + 'static) -> io::Result<mpsc::Sender<Job>> {
        let (sender, jobs) = mpsc::channel();
        let thread = std::thread::Builder::new().name("journal".to_owned()).stack_size(STACK_BYTES);
        thread.spawn(move || self.run(&jobs, &report))?;
        Ok(sender)
    }

    fn run(mut self, jobs: &mpsc::Receiver<Job>, report: &impl Fn(Report)) {
        while let Ok(job) = jobs.recv() {
            match job {
                Job::Append(commit, records, details) => {
                    self.append_with_queued(commit, records, details, jobs, report)
                }
                Job::Compact(whole) => self.compact(&whole),
            }
        }
    }

    /// Appends a commit together with those that are already queued, so that they share one sync.
    fn append_with_queued(
        &mut self,
        mut commit: u64,
        mut records: Vec<Record>,
        mut details: EventDetails,
        jobs: &mpsc::Receiver<Job>,
        report: &impl Fn(Report),
    ) {
        for job in jobs.try_iter().take(MAX_COMBINED_COMMITS) {
            match job {
                Job::Append(later_commit, later_records, later_details) => {
                    commit = later_commit;
                    records.extend(later_records);
                    details.extend(later_details);
                }
                // The compacted content `whole` lacks the commits that are queued after this job. End the
                // batch here, so that those commits are appended after the compaction.
                Job::Compact(whole) => {
                    self.append(commit, &records, &details, report);
                    return self.compact(&whole);
                }
            }
        }
        self.append(commit, &records, &details, report);
    }
}

pub(super) fn with_path(path: &Path, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

pub(super) fn lock(directory: &Path) -> io::Result<File> {
    lock_directory(directory, |_| "another manager uses this directory".to_owned())
        .map_err(|error| with_path(directory, error))
}

/// Reads the state file. If it is damaged, saves a copy as `state.damaged.N`.
pub(super) fn read(path: &Path) -> io::Result<(log::Recovered, EventDetails)> {
    let read = File::open(path).and_then(|file| read_up_to(file, MAX_FILE_BYTES)).and_then(|bytes| {
        let found = log::read(&bytes).map_err(io::Error::other)?;
        if found.damage.is_some() {
            save_damaged_copy(path, &bytes)?;
        }
        Ok((found, log::read_details(&bytes)))
    });
    read.map_err(|error| with_path(path, error))
}

fn save_damaged_copy(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let aside =
        (0..1000).map(|number| path.with_extension(format!("damaged.{number}"))).find(|path| !path.exists());
    let Some(aside) = aside else { return Ok(()) };
    let mut file = OpenOptions::new().create_new(true).write(true).mode(0o600).open(&aside)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    tracing::error!("the state file {} is damaged; a copy was saved as {}", path.display(), aside.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_api::events::{Event, EventDetail};
    use coordinatool_ha_api::ids::{Epoch, ManagerId};

    use super::*;

    fn no_records() -> io::Result<Vec<Record>> {
        Ok(Vec::new())
    }

    #[test]
    fn imported_records_are_stored_and_imported_only_once() {
        let directory = tempfile::tempdir().unwrap();
        let failed = Journal::open(directory.path(), || Err(io::Error::other("unreadable"))).unwrap_err();
        assert_eq!(failed.to_string(), "unreadable");
        let (_, first, lost_state) = Journal::open(directory.path(), || Ok(vec![epoch_record(3)])).unwrap();
        assert_eq!((first.epoch, lost_state), (Epoch(3), LostState::Absent));
        let (_, second, lost_state) = Journal::open(directory.path(), || Ok(vec![epoch_record(9)])).unwrap();
        assert_eq!((second, lost_state), (first, LostState::No));
    }

    fn epoch_record(epoch: u64) -> Record {
        Record::Reign { manager: ManagerId(7), epoch: Epoch(epoch) }
    }

    #[test]
    fn states_survive() {
        let directory = tempfile::tempdir().unwrap();
        let (mut journal, state, lost_state) = Journal::open(directory.path(), no_records).unwrap();
        assert_eq!((state, lost_state), (State::default(), LostState::Absent));
        for epoch in 1..20 {
            journal.compact_at = if epoch % 3 == 0 { 1 } else { MIN_COMPACT_BYTES };
            let is_long = std::cell::Cell::new(false);
            journal.append(epoch, &[epoch_record(epoch)], &EventDetails::default(), |report| {
                is_long.set(report == Report::NeedsCompaction)
            });
            assert_eq!(is_long.get(), epoch % 3 == 0);
            if is_long.get() {
                journal.compact(&log::file(&State { epoch: Epoch(epoch), ..State::default() }).unwrap());
            }
        }
        assert!(
            Journal::open(directory.path(), no_records).unwrap_err().to_string().contains("another manager")
        );
        drop(journal);
        let path = directory.path().join(FILE);
        let mut bytes = fs::read(&path).unwrap();
        bytes.extend(b"torn");
        fs::write(&path, &bytes).unwrap();
        let (journal, state, lost_state) = Journal::open(directory.path(), no_records).unwrap();
        assert_eq!((state.epoch, lost_state), (Epoch(19), LostState::No));
        drop(journal);
        bytes[20] ^= 1;
        fs::write(&path, &bytes).unwrap();
        let (_, _, lost_state) = Journal::open(directory.path(), no_records).unwrap();
        assert!(matches!(lost_state, LostState::Damaged(_)));
        assert_eq!(fs::read(directory.path().join("state.damaged.0")).unwrap(), bytes);
    }

    #[test]
    fn the_details_of_events_survive_several_restarts() {
        let directory = tempfile::tempdir().unwrap();
        let kind = "lost".to_owned();
        let event = Event {
            at: 1,
            event: kind,
            object: "h0".into(),
            host: None,
            by: "manager".into(),
            comment: None,
        };
        let mut details = EventDetails::default();
        details.insert(&event, EventDetail::Silence { silent_ms: 8001 });

        let (mut journal, ..) = Journal::open(directory.path(), no_records).unwrap();
        journal.append(1, &[Record::Event(event)], &details, |_| {});
        drop(journal);

        // The first start reads the records, and the second the snapshot that the first has written.
        for _ in 0..2 {
            let (mut journal, _, lost_state) = Journal::open(directory.path(), no_records).unwrap();
            assert_eq!((&journal.take_event_details(), lost_state), (&details, LostState::No));
        }
    }

    #[test]
    fn batches_are_reported_in_order() {
        let directory = tempfile::tempdir().unwrap();
        let (journal, ..) = Journal::open(directory.path(), no_records).unwrap();
        let (reports, received) = mpsc::channel();
        let sender = journal.start(move |report| reports.send(report).unwrap()).unwrap();
        for number in 1..=50 {
            sender.send(Job::Append(number, vec![epoch_record(number)], EventDetails::default())).unwrap();
        }
        let mut last = 0;
        while last < 50 {
            let Report::Durable(number) = received.recv().unwrap() else {
                panic!("storing the commit must succeed")
            };
            assert!(number > last);
            last = number;
        }
    }
}
