//! The agent's intent file: a durable record of each state-changing operation, written before the operation
//! starts.
//!
//! A separate thread appends and syncs, so that a hung disk delays neither heartbeats nor results.
//!
//! The record `Over` holds the result of an operation. In all records, the field `order` is the operation's
//! id.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use coordinatool_ha_api::ids::{BootId, Epoch, OperationId};
use coordinatool_ha_core::agent::{Event, IntentRecord};
use coordinatool_ha_model::records;
use coordinatool_system::files::{lock_directory, read_up_to};
use coordinatool_system::records_file::RecordsFile;
use tokio::sync::mpsc::UnboundedSender;

use crate::disk_reserve::DiskReserve;

/// The file is compacted when it grows beyond this size, or beyond twice its size after the last compaction
/// if that is more.
const MIN_COMPACTION_BYTES: u64 = 1 << 20;
/// The agent never writes a file this large.
const MAX_FILE_BYTES: u64 = 1 << 28;
/// The maximum number of records that share one sync.
const MAX_BATCH_RECORDS: usize = 256;

/// The open intent file, and the lock on its directory.
#[derive(Debug)]
pub(crate) struct Intents {
    path: PathBuf,
    /// `None` until the file has been rewritten, which a full disk can prevent.
    file: Option<RecordsFile>,
    boot: BootId,
    /// The records that the next compaction starts from.
    relevant_records: Vec<IntentRecord>,
    compaction_threshold_bytes: u64,
    _lock: File,
}

impl Intents {
    /// Locks `directory` and opens the intent file in it, creating both if needed. The file is rewritten with
    /// only the records that are still relevant in this `boot`, and those are also returned.
    ///
    /// # Errors
    /// Fails if another agent uses the directory, or if the file cannot be read.
    pub(crate) fn open(directory: &Path, boot: &BootId) -> io::Result<(Self, Vec<IntentRecord>)> {
        let lock = lock_directory(directory, |_| "another agent is using this directory".to_owned())
            .map_err(|error| with_path(directory, error))?;

        let path = directory.join("intents");
        let bytes = match File::open(&path).and_then(|file| read_up_to(file, MAX_FILE_BYTES)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            bytes => bytes.map_err(|error| with_path(&path, error))?,
        };

        // A damaged record does not fail the start. The agent continues with the remaining records.
        let read = records::read::<IntentRecord>(&bytes);
        for place in &read.damaged {
            tracing::error!("{} is damaged at {place}; the record on that line is lost", path.display());
        }

        let relevant_records = compact(read.records, boot);
        let mut intents = Self {
            path,
            file: None,
            boot: boot.clone(),
            relevant_records: relevant_records.clone(),
            compaction_threshold_bytes: 0,
            _lock: lock,
        };

        // After a write error, log it and keep running. An exit of the agent would get its healthy host
        // fenced. An agent that cannot store records only refuses new epochs and the operations that change
        // something.
        if let Err(error) = intents.rewrite_once_and_get_file() {
            tracing::error!(
                "cannot write {}: {error}; no start, stop or job step can run until the file can be written",
                intents.path.display()
            );
        }
        Ok((intents, relevant_records))
    }

    /// Rewrites the file before its first use, because it may end with a torn record.
    fn rewrite_once_and_get_file(&mut self) -> io::Result<&mut RecordsFile> {
        let file = match self.file.take() {
            Some(file) => file,
            None => {
                let file = RecordsFile::create(&self.path, &lines(&self.relevant_records)?)?;
                self.compaction_threshold_bytes = compaction_threshold(&file);
                file
            }
        };
        Ok(self.file.insert(file))
    }

    /// Appends the records and syncs them. After an error, nothing has been appended, and the earlier records
    /// are intact.
    fn append(&mut self, batch: &[IntentRecord]) -> io::Result<()> {
        self.rewrite_once_and_get_file()?.append(&lines(batch)?)?;
        self.relevant_records.extend_from_slice(batch);

        if let Some(file) = &mut self.file
            && file.length() > self.compaction_threshold_bytes
        {
            self.relevant_records = compact(std::mem::take(&mut self.relevant_records), &self.boot);
            if let Err(error) = lines(&self.relevant_records).and_then(|bytes| file.replace(&bytes)) {
                tracing::warn!("cannot compact {}: {error}", self.path.display());
            }
            self.compaction_threshold_bytes = compaction_threshold(file);
        }
        Ok(())
    }

    /// Starts the writer thread, which stores records in the order in which they are sent.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub(crate) fn start(self, events: UnboundedSender<Event>) -> io::Result<mpsc::Sender<IntentRecord>> {
        let (sender, records) = mpsc::channel();
        let reserve = DiskReserve::open(&self.path.with_extension("reserve"));
        let writer = Writer { intents: self, reserve, events, completed: 0 };
        std::thread::Builder::new().name("intents".to_owned()).spawn(move || writer.run(&records))?;
        Ok(sender)
    }
}

/// The state of the writer thread.
struct Writer {
    intents: Intents,
    reserve: DiskReserve,
    events: UnboundedSender<Event>,
    /// The number of records that the thread has processed, including those that it failed to store.
    completed: u64,
}

impl Writer {
    fn run(mut self, records: &mpsc::Receiver<IntentRecord>) {
        while let Ok(first) = records.recv() {
            let mut batch = vec![first];
            batch.extend(records.try_iter().take(MAX_BATCH_RECORDS - 1));
            self.store(&batch);
        }
    }

    fn store(&mut self, batch: &[IntentRecord]) {
        // An agent that starts on a full disk reports that at once, and the alert comes before any failover.
        let result = if self.intents.file.is_some() {
            self.reserve.write_with(|| self.intents.append(batch))
        } else {
            self.intents.append(batch)
        };
        match result {
            // A `Stored` event can report an error only for its last record, so retry the records
            // individually.
            Err(error) if batch.len() > 1 => {
                tracing::debug!("cannot write several records at once, retrying them one by one: {error}");
                for record in batch.chunks(1) {
                    self.store(record);
                }
            }
            result => self.report(batch.len(), result),
        }
    }

    fn report(&mut self, records: usize, result: io::Result<()>) {
        let error = result.err().map(|error| with_path(&self.intents.path, error).to_string());
        if let Some(error) = &error {
            tracing::error!("cannot record an operation on disk, so the operation will not run: {error}");
        }

        self.completed += records as u64;
        let _ = self.events.send(Event::Stored { count: self.completed, error });
    }
}

fn with_path(path: &Path, error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

fn compaction_threshold(compacted: &RecordsFile) -> u64 {
    MIN_COMPACTION_BYTES.max(2 * compacted.length())
}

/// Returns the records that a restarted agent needs: the registration of the highest epoch, so that it keeps
/// rejecting older managers, and the operations of this boot that it still tracks, in their original order.
fn compact(all: Vec<IntentRecord>, boot: &BootId) -> Vec<IntentRecord> {
    let mut registration: Option<(Epoch, IntentRecord)> = None;
    let mut operations: BTreeMap<OperationId, Vec<IntentRecord>> = BTreeMap::new();
    let mut arrival_order = Vec::new();

    for record in all {
        match &record {
            // `Sealed` records that a manager has registered its epoch. Of two registrations with the same
            // epoch, the first one counts.
            IntentRecord::Sealed { epoch, .. } => {
                if registration.as_ref().is_none_or(|(highest, _)| highest < epoch) {
                    registration = Some((*epoch, record));
                }
            }
            // An operation of an earlier boot cannot still be running.
            IntentRecord::Intent(intent) if intent.boot != *boot => {}
            IntentRecord::Intent(intent) => {
                arrival_order.push(intent.order);
                operations.insert(intent.order, vec![record]);
            }
            // Keep the result of a finished operation together with its intent, until a `Forgotten` record
            // removes both.
            IntentRecord::Over { order: operation_id, .. } => {
                if let Some(records) = operations.get_mut(operation_id) {
                    records.push(record);
                }
            }
            IntentRecord::Forgotten { order: operation_id } => {
                operations.remove(operation_id);
            }
        }
    }

    let mut kept = Vec::from_iter(registration.map(|(_, record)| record));
    for operation_id in arrival_order {
        kept.extend(operations.remove(&operation_id).unwrap_or_default());
    }
    kept
}

fn lines(records: &[IntentRecord]) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for record in records {
        bytes.extend(records::line(record)?);
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use coordinatool_ha_api::ids::{ManagerId, ManagerRun};
    use coordinatool_ha_api::ocf::Outcome;
    use coordinatool_ha_core::agent::Intent;
    use coordinatool_ha_model::protocol::{Action, Operation, ResourceSpec};

    use super::*;

    fn operation_id(number: u64) -> OperationId {
        OperationId { epoch: Epoch(1), run: ManagerRun(1), number }
    }

    fn intent(number: u64, boot: &str) -> IntentRecord {
        let resource = ResourceSpec { id: "r".into(), kind: "a/b".into(), parameters: Default::default() };
        let operation = Operation { resource, action: Action::Start, timeout_ms: None };
        IntentRecord::Intent(Intent { order: operation_id(number), boot: boot.into(), operation })
    }

    fn registration(epoch: u64) -> IntentRecord {
        let epoch = Epoch(epoch);
        let manager = ManagerId(1);
        let run = ManagerRun(1);
        IntentRecord::Sealed { epoch, manager, run, cluster: "c".into(), batch: None }
    }

    #[test]
    fn compaction_keeps_highest_epoch_and_unacknowledged_operations() {
        let over =
            |number| IntentRecord::Over { order: operation_id(number), outcome: Some(Outcome::Exited(0)) };
        let forgotten = |number| IntentRecord::Forgotten { order: operation_id(number) };
        let all = vec![
            registration(3),
            intent(1, "old"),
            intent(2, "now"),
            over(2),
            intent(3, "now"),
            over(3),
            registration(4),
            registration(2),
            forgotten(3),
            intent(4, "now"),
            over(1),
        ];
        assert_eq!(
            compact(all, &"now".into()),
            [registration(4), intent(2, "now"), over(2), intent(4, "now")]
        );
    }

    #[test]
    fn intents_survive_reopening_and_the_directory_is_locked() {
        let directory = tempfile::tempdir().unwrap();
        let boot = "now".into();
        let (mut intents, relevant_records) = Intents::open(directory.path(), &boot).unwrap();
        assert!(relevant_records.is_empty());
        intents.append(&[registration(1), intent(1, "now")]).unwrap();
        assert_eq!(Intents::open(directory.path(), &boot).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        drop(intents);
        let path = directory.path().join("intents");
        let mut bytes = fs::read(&path).unwrap();
        bytes.extend(b"torn");
        fs::write(&path, bytes).unwrap();
        let (mut intents, relevant_records) = Intents::open(directory.path(), &boot).unwrap();
        assert_eq!(relevant_records, [registration(1), intent(1, "now")]);
        intents.compaction_threshold_bytes = 1;
        intents.append(&[IntentRecord::Forgotten { order: operation_id(1) }]).unwrap();
        intents.append(&[intent(2, "now")]).unwrap();
        drop(intents);
        assert_eq!(Intents::open(directory.path(), &boot).unwrap().1, [registration(1), intent(2, "now")]);
    }

    /// The sample has a finished start, and a stop that was hanging when the agent was killed.
    #[test]
    fn intents_of_earlier_versions_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let sample = include_bytes!("../../../tests/data/formats/agent-intents");
        fs::write(directory.path().join("intents"), sample).unwrap();
        let boot = "00004eea-0000-4000-8000-000000000000".into();
        let (_, relevant_records) = Intents::open(directory.path(), &boot).unwrap();
        let [IntentRecord::Sealed { epoch, cluster, .. }, IntentRecord::Intent(stop)] = &relevant_records[..]
        else {
            panic!("{relevant_records:?}")
        };
        assert_eq!((epoch.0, cluster.as_str(), &stop.boot), (1, "lustre", &boot));
        assert_eq!((stop.order.number, stop.operation.resource.id.as_str()), (102, "g1"));
    }
}
