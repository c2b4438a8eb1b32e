//! The log lines of all servers. The web UI keeps its own copy, because the most important lines are those
//! of a server that no longer responds.

pub mod explain;
mod file;
pub(crate) mod search;
pub(crate) mod store;

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use coordinatool_observer_api::logs::Line;
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use self::file::LogFile;
use self::store::Store;

/// The memory for the lines of all servers together.
const MAX_BYTES: usize = 32 << 20;

/// The result of one poll of a server.
#[derive(Debug)]
pub(crate) struct Update {
    pub server: String,
    pub lines: Vec<Line>,
    /// The reasons why the server's log may be incomplete.
    pub problems: Vec<String>,
}

/// The log lines of all servers. They are not part of the site's snapshot, so a log storm neither makes the
/// alert rules run nor refreshes other pages.
#[derive(Debug)]
pub(crate) struct Logs {
    store: RwLock<Store>,
    file: Mutex<LogFile>,
    revision: AtomicU64,
}

impl Logs {
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        let mut store = Store::new(MAX_BYTES);
        let file = LogFile::open(directory, &mut store)?;
        Ok(Self { store: store.into(), file: file.into(), revision: AtomicU64::new(0) })
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Store> {
        self.store.read()
    }

    pub(crate) fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    /// Blocks on disk I/O. If writing fails, the lines stay in memory and the next call writes them.
    pub(crate) fn add(&self, updates: &[Update]) -> io::Result<()> {
        let mut new = Vec::new();
        for Update { server, lines, problems } in updates {
            let mut store = self.store.write();
            store.set_problems(server, problems.clone());
            for line in lines {
                if store.insert(server, line.clone()) {
                    new.push((server.as_str(), line));
                }
            }
        }
        self.revision.fetch_add(1, Ordering::Release);
        self.file.lock().save(&new, &self.read())
    }
}
