//! A copy of the records of deleted files outside the index's disk, because a scan cannot rebuild them.
//!
//! Each transaction that changes a record also queues its FID in the index, even in `ctool undelete` while
//! the engine is down. A thread appends the queued records to the journal. A full or hung Lustre therefore
//! delays no commit and costs no memory, and a crash loses no change.

pub mod format;
mod writer;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use coordinatool_policy_core::{Step, ports};
use parking_lot::Mutex;

pub use self::writer::{Error, Writer};
use crate::Database;

pub const FILE_NAME: &str = "deleted.journal";

const IDLE_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// A step that takes longer is reported as an error.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// How long dropping a [`Journal`] waits for its thread, which may hang in Lustre.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The thread that writes the journal. Dropping this stops it.
#[derive(Debug)]
pub struct Journal {
    path: PathBuf,
    health: Arc<Mutex<Health>>,
    /// Neither channel carries a message. Each signals by disconnecting.
    stop: Option<Sender<!>>,
    stopped: Mutex<Receiver<!>>,
}

#[derive(Debug)]
struct Health {
    last_step: Instant,
    error: Option<String>,
}

impl Journal {
    /// Recovers the records that a new or restored index lacks, and starts the thread. No worker may run
    /// before this has succeeded. `file_system` is the identity of the mounted file system.
    pub fn start(database: Database, directory: &Path, file_system: &str) -> ports::Result<Self> {
        let path = directory.join(FILE_NAME);
        let failure = |error| match error {
            Error::Index(error) => error,
            _ => ports::Error::Index(describe("open", &path, &error)),
        };
        let writer = Writer::recover(database, directory, file_system).map_err(failure)?;
        let health = Arc::new(Mutex::new(Health { last_step: Instant::now(), error: None }));
        let (stop, stop_receiver) = mpsc::channel();
        let (stopped_sender, stopped) = mpsc::channel();
        let thread_health = Arc::clone(&health);
        let thread = std::thread::Builder::new().name("journal".to_owned()).spawn(move || {
            run(writer, &thread_health, &stop_receiver);
            drop(stopped_sender);
        });
        thread.map_err(|error| failure(error.into()))?;
        Ok(Self { path, health, stop: Some(stop), stopped: Mutex::new(stopped) })
    }

    /// Returns why the journal is not current. Never waits for the file system.
    pub fn error(&self) -> Option<String> {
        let health = self.health.lock();
        if health.last_step.elapsed() > STALL_TIMEOUT {
            return Some(describe("write", &self.path, &"the file system or the index is not responding"));
        }
        health.error.clone()
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        self.stop = None;
        let _ = self.stopped.get_mut().recv_timeout(STOP_TIMEOUT);
    }
}

/// Copies changed records of deleted files from the index to the journal file, until `stop` is disconnected,
/// or until another engine has taken over. The time and the error of each step go to `health`, for the
/// status.
fn run(mut writer: Writer, health: &Mutex<Health>, stop: &Receiver<!>) {
    loop {
        let result = writer.step();
        let previous_error = health.lock().error.clone();
        let (error, pause) = match result {
            // Keep showing an earlier error until the rewrite has ended. Before that, it is unknown whether
            // there is space for the whole journal.
            Ok(Step::Busy) if writer.is_rewriting() => (previous_error.clone(), Duration::ZERO),
            Ok(Step::Busy) => (None, Duration::ZERO),
            Ok(Step::Idle) => (None, IDLE_INTERVAL),
            Err(Error::Index(ports::Error::Superseded)) => return,
            Err(error) => (Some(describe("write", &writer.path(), &error)), RETRY_INTERVAL),
        };

        // Log only changes, because a failed step is repeated.
        if error != previous_error {
            match &error {
                Some(error) => tracing::warn!("{error}"),
                None => tracing::info!("writing the journal of deleted files works again"),
            }
        }
        *health.lock() = Health { last_step: Instant::now(), error };

        // This is a sleep that ends early when the engine stops.
        if stop.recv_timeout(pause) == Err(RecvTimeoutError::Disconnected) {
            break;
        }
    }

    // Write the last changes, since the administrator may be about to replace the index. Use only half of the
    // time for which the engine waits for this thread.
    let deadline = Instant::now() + STOP_TIMEOUT / 2;
    while matches!(writer.step(), Ok(Step::Busy)) && Instant::now() < deadline {}
}

fn describe(operation: &str, path: &Path, cause: &dyn std::fmt::Display) -> String {
    format!("cannot {operation} the journal of deleted files {}: {cause}", path.display())
}
