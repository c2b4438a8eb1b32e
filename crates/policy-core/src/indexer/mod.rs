//! Keeps the index current.
//!
//! The indexer commits each reading of Lustre before it starts the next, so an old reading can never replace
//! a newer one. The only other writer of rows is undelete, which also queues each of them to be read again.

mod completion;
mod deletions;
mod former_names;
mod last_path;
mod path_search;
mod refresh;
mod rows;
mod scan;
mod second_reading;

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::time::Uptime;

pub use self::completion::ScanXattrs;
use self::path_search::PathSearch;
use self::second_reading::SecondReadings;
use crate::Step;
use crate::documents;
use crate::documents::{Cursors, IndexerState};
use crate::ports::{Change, Clock, Error, FileSystem, Index, Queue, Result, Transaction};

/// The longest time between two commits of the uptime.
const UPTIME_INTERVAL: Duration = Duration::from_secs(2);
/// The time between two attempts to read a batch of unreadable files or directories.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug, Clone)]
pub struct Settings {
    /// A text that differs between any two file systems, even if they have the same name.
    pub file_system: String,
    /// The MDTs that have a changelog reader. Empty in scan-only mode.
    pub mdts: Vec<MdtIndex>,
    /// The time from the end of a scan to the start of the next.
    pub scan_interval: Option<Duration>,
    pub scan_xattrs: ScanXattrs,
}

#[derive(Clone, Copy)]
pub struct Ports<'a> {
    pub index: &'a dyn Index,
    pub file_system: &'a dyn FileSystem,
    pub clock: &'a dyn Clock,
}

#[derive(Debug)]
pub struct Indexer {
    settings: Settings,
    state: IndexerState,
    started: Mono,
    uptime_at_start: Uptime,
    next_retry: Mono,
    /// The deleted files whose directories have been looked up, and that wait for the changelog readers.
    path_search: Option<PathSearch>,
    second_readings: SecondReadings,
}

impl Indexer {
    /// Fails if the index belongs to another file system. No other worker may start until this call has
    /// succeeded. With the wrong file system, all indexed files would appear deleted, and their archive
    /// copies may be the only data left.
    pub fn new(settings: Settings, ports: Ports<'_>) -> Result<Self> {
        let mut state: IndexerState = documents::load(ports.index, IndexerState::KEY)?;
        state.check_file_system(&settings.file_system)?;
        state.file_system.clone_from(&settings.file_system);
        let now = ports.clock.now();
        state.queues_for_catalogs_since.get_or_insert(now.into());
        let started = now.mono;
        let mut indexer = Self {
            settings,
            uptime_at_start: state.uptime,
            state,
            started,
            next_retry: started,
            path_search: None,
            second_readings: SecondReadings::default(),
        };
        indexer.commit(ports, Transaction::default())?;
        Ok(indexer)
    }

    /// Does one piece of each kind of work: changed files, the scan, retries, and the paths of deleted files.
    ///
    /// Each piece commits its own changes to the index. Returns `Step::Busy` if more work is waiting.
    pub fn step(&mut self, ports: Ports<'_>) -> Result<Step> {
        // A cursor shows how far one changelog has been read. Load the cursors before reading the queue.
        // Every record up to the cursors is then in the queue, or has been applied. If this step empties the
        // queue, all these records have been applied.
        let cursors = Cursors::load(ports.index, &self.settings.mdts)?;
        let queued_until =
            cursors.0.values().map(|cursor| cursor.read_to_end_at).min().unwrap_or(self.state.uptime);
        let is_behind = self.process(Queue::Changes, ports)? >= Queue::Changes.batch_len();
        if !is_behind {
            self.state.changes_applied_until = queued_until;
        }

        // A scan first lists all directories, and then looks up the rows that it has not seen in any of them.
        self.start_scan_if_due(&cursors, ports)?;
        let listed = self.process_unless_stalled(Queue::Directories, ports)?;
        self.state.is_scan_stalled = listed.is_none();
        if listed == Some(0) || self.is_checking_unseen_rows() {
            self.check_unseen_rows(ports)?;
        }

        // Retry unreadable files, read recently changed directories a second time, find the paths of deleted
        // files, and delete the former names that no such path needs any more.
        self.retry_if_due(ports)?;
        self.read_directories_again(ports)?;
        self.advance_path_search(&cursors, ports)?;
        self.forget_old_names(&cursors, ports)?;

        // Every commit stores the engine's total uptime, by which grace periods are measured. It must advance
        // on an idle file system too.
        if self.uptime(ports).since(self.state.uptime) >= UPTIME_INTERVAL {
            self.commit(ports, Transaction::default())?;
        }
        let is_scanning = listed.is_some_and(|listed| listed > 0 || self.state.running_scan.is_some());
        Ok(if is_behind || is_scanning { Step::Busy } else { Step::Idle })
    }

    fn retry_if_due(&mut self, ports: Ports<'_>) -> Result<()> {
        if ports.clock.now().mono < self.next_retry {
            return Ok(());
        }
        let mut has_progressed = false;
        for queue in [Queue::FailedChanges, Queue::FailedDirectories] {
            let before = ports.index.queue_size(queue)?.changes;
            self.process_unless_stalled(queue, ports)?;
            has_progressed |= ports.index.queue_size(queue)?.changes < before;
        }
        if !has_progressed {
            self.next_retry = ports.clock.now().mono + RETRY_INTERVAL;
        }
        Ok(())
    }

    /// Returns `None` if a listing waits for a server. Its directories then stay in the queue, and the indexer continues
    /// with the changes on the other MDTs.
    fn process_unless_stalled(&mut self, queue: Queue, ports: Ports<'_>) -> Result<Option<usize>> {
        match self.process(queue, ports) {
            Err(error @ Error::Unresponsive(_)) => {
                self.state.last_error = Some(error.to_string());
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Processes the oldest changes of a queue, and returns their number.
    fn process(&mut self, queue: Queue, ports: Ports<'_>) -> Result<usize> {
        let batches = ports.index.peek(queue, queue.batch_len())?;
        if batches.is_empty() {
            return Ok(0);
        }
        let changes: Vec<Change> = batches.iter().flat_map(|batch| &batch.changes).copied().collect();
        let mut transaction = if matches!(queue, Queue::Directories | Queue::FailedDirectories) {
            self.list(&changes, ports)?
        } else {
            self.refresh(&changes, ports)?
        };
        self.second_readings.add(&transaction.put_rows, ports.clock.now().mono);
        transaction.pop = batches.iter().map(|batch| batch.id).collect();
        self.commit(ports, transaction)?;
        Ok(changes.len())
    }

    fn uptime(&self, ports: Ports<'_>) -> Uptime {
        self.uptime_at_start.plus(ports.clock.now().mono.since(self.started))
    }

    fn commit(&mut self, ports: Ports<'_>, transaction: Transaction) -> Result<()> {
        self.state.uptime = self.uptime(ports);
        self.state.updated = ports.clock.now().into();
        documents::commit(ports.index, IndexerState::KEY, &self.state, transaction)
    }
}

impl IndexerState {
    /// Fails unless the index is new or was built from the file system with this identity.
    pub fn check_file_system(&self, identity: &str) -> Result<()> {
        if self.file_system.is_empty() || self.file_system == identity {
            return Ok(());
        }
        Err(Error::Index(format!(
            "the index belongs to the file system with the identity {0}, but the mounted one has \
             {identity}; mount the right file system. If the right file system is mounted, but its \
             directory .coordinatool-policy was deleted, keep the index and run `ln -sfn {0} \
             MOUNT/.coordinatool-policy/identity`. Only a new file system needs a new index",
            self.file_system
        )))
    }
}
